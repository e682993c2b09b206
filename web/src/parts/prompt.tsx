// SPDX-License-Identifier: Apache-2.0
// The command prompt. Its history stays in memory, because a command may contain a password. It never
// takes a command from the address of the page, which another site could choose.
import { signal } from '@preact/signals'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { ask, request, session, type Refusal } from '../api'
import { parseReply, printReply } from '../resp'
import { useFetched } from './fetched'
import { Section } from './page'

interface Entry {
  id: number
  keyspace: string
  command: string
  /** null while the command runs. */
  output: string | null
  isError?: boolean
}

const entriesKept = 50
const entries = signal<Entry[]>([])
/** Empty for the keyspace that the user gets after a login at the Redis port. */
const keyspace = signal('')
let nextId = 0

async function run(command: string, signal: AbortSignal) {
  const entry: Entry = { id: nextId++, keyspace: keyspace.value, command, output: null }
  entries.value = [...entries.value, entry].slice(-entriesKept)
  let result: Partial<Entry>
  try {
    const response = await request('/v1/redis', { method: 'POST', query: { keyspace: entry.keyspace }, body: command, signal })
    const reply = parseReply(new Uint8Array(await response.arrayBuffer()))
    result = { output: printReply(command, reply), isError: reply.kind === 'error' }
  } catch (error) {
    result = { output: signal.aborted ? 'Cancelled. The command may have been executed.' : `(error) ${(error as Refusal).message}`, isError: true }
  }
  entries.value = entries.value.map((each) => (each === entry ? { ...entry, ...result } : each))
}

const databases = Array.from({ length: 15 }, (_, i) => `db${i + 1}`)

export function Prompt() {
  const [line, setLine] = useState('')
  const [running, setRunning] = useState<AbortController | null>(null)
  const recalled = useRef(0) // how many commands back the arrow keys have gone
  const log = useRef<HTMLDivElement>(null)
  const { data } = useFetched<{ keyspaces: { name: string }[] }>((signal) => ask('/v1/keyspaces', { query: { limit: 1000 }, signal }), 0, [])
  const names = new Set(['default', ...(data?.keyspaces.map(({ name }) => name) ?? []), ...databases])
  const { controlled } = session.value
  if (!controlled) names.delete('default')
  useLayoutEffect(() => log.current?.scrollTo(0, log.current.scrollHeight), [entries.value])

  const onSubmit = async (event: Event) => {
    event.preventDefault()
    if (running || !line.trim()) return
    const controller = new AbortController()
    setRunning(controller)
    setLine('')
    recalled.current = 0
    await run(line, controller.signal)
    setRunning(null)
  }
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowUp: 1, ArrowDown: -1 }[event.key]
    if (!step) return
    event.preventDefault()
    recalled.current = Math.min(entries.value.length, Math.max(0, recalled.current + step))
    setLine(recalled.current ? entries.value.at(-recalled.current)!.command : '')
  }
  return (
    <>
      <Section
        title="Command prompt"
        note="runs one command at a time, with your permissions"
        aside={
          <label>
            Keyspace{' '}
            <select value={keyspace.value} onChange={(event) => (keyspace.value = event.currentTarget.value)}>
              <option value="">{controlled ? 'your home keyspace' : 'default'}</option>
              {[...names].map((name) => <option key={name}>{name}</option>)}
            </select>
          </label>
        }
      />
      <div class="card prompt">
        {entries.value.length > 0 && (
          <div ref={log} role="log" aria-label="Replies" tabIndex={0}>
            {entries.value.map(({ id, keyspace, command, output, isError }) => (
              <div key={id}>
                <pre class="second">{keyspace}&gt; {command}</pre>
                <pre class={isError ? 'reply bad' : 'reply'}>{output ?? '…'}</pre>
              </div>
            ))}
          </div>
        )}
        <form onSubmit={onSubmit}>
          <input
            data-filter
            aria-label="Redis command"
            placeholder="SET greeting hello"
            value={line}
            onInput={(event) => setLine(event.currentTarget.value)}
            onKeyDown={onKeyDown}
            spellcheck={false}
            autocapitalize="off"
            autocomplete="off"
          />
          {running ? <button key="cancel" type="button" class="button" onClick={() => running.abort()}>Cancel</button> : <button key="run" class="button main">Run</button>}
        </form>
      </div>
    </>
  )
}
