// SPDX-License-Identifier: Apache-2.0
// One key: its value, its versions while somebody looks, and everything that can be done with it.
import { signal } from '@preact/signals'
import { useEffect, useState } from 'preact/hooks'
import { ask, authorization, Refusal, request } from '../api'
import { keyspaceFlag, valueWord } from '../commands'
import { bytes, clock, count, duration, plural, prettyJson, quoted, text } from '../format'
import { nameOf, pathOf, shownName, toBytes, type Coded } from '../keynames'
import { Act, Command, type Action } from './action'
import { ConsumerGroups } from './consumers'
import { Elements, typeName, type Collection, type Place } from './elements'
import { Refused } from './empty'
import { seen, useFetched } from './fetched'

interface Value extends Coded, Partial<Collection> {
  value?: string
  value_base64?: string
  version: number
  modified: number
  bytes: number
  expires_at_ms: number | null
  ttl_ms: number | null
}

const noted = (key: string) => ({ 'Idempotency-Key': key })

export function newKey(keyspace: string, prefix: string, then: () => void): Action {
  const name = signal(prefix)
  const value = signal('')
  const ttl = signal('')
  return {
    title: 'Put a key',
    verb: 'Put the key',
    effect: 'Refused if the key exists.',
    fields: () => (
      <>
        <label class="field">Key<input value={name.value} onInput={(event) => (name.value = event.currentTarget.value)} autofocus spellcheck={false} /></label>
        <label class="field">Value<textarea rows={4} value={value.value} onInput={(event) => (value.value = event.currentTarget.value)} spellcheck={false} /></label>
        <label class="field">Expires after<input value={ttl.value} placeholder="30m; empty: never" onInput={(event) => (ttl.value = event.currentTarget.value)} /></label>
      </>
    ),
    command: () => `quorate kv put ${quoted(name.value || 'KEY')} ${valueWord(value.value)} --if-absent${ttl.value ? ` --ttl ${quoted(ttl.value)}` : ''}${keyspaceFlag(keyspace)}`,
    run: async (key) => {
      await ask(`/v1/kv/${pathOf(name.value)}`, { method: 'PUT', query: { keyspace, if_absent: true, ttl: ttl.value }, body: value.value, headers: noted(key) })
      then()
    },
  }
}

export function removeAll(keyspace: string, prefix: string, then: () => void): Action {
  return {
    title: 'Delete all',
    verb: 'Delete them',
    danger: true,
    confirm: prefix,
    effect: <>Deletes every key that begins with <b class="mono">{prefix}</b>. This cannot be undone.</>,
    command: `quorate kv delete-range ${quoted(prefix)}${keyspaceFlag(keyspace)}`,
    run: async () => {
      let deleted = 0
      for (let more = true; more; ) {
        const step = await ask<{ count: number; more: boolean }>('/v1/kv:delete_range', { method: 'POST', query: { keyspace }, json: { prefix, limit: 1000 } })
        deleted += step.count
        more = step.more
      }
      then()
      return `${plural(deleted, 'key')} ${deleted === 1 ? 'was' : 'were'} deleted.`
    },
  }
}

/** Before a watch that has ended begins again. */
const pause = 1000

interface Change extends Coded {
  type: string
  value?: string
  value_base64?: string
  key_type?: string
  value_omitted?: boolean
  count?: number
  version?: number
  at: number
}

/** What happens to a key from now on. A hidden tab does not watch, and gets what it has missed later. */
function useChanges(keyspace: string, name: string, onChange: () => void): Change[] {
  const [changes, setChanges] = useState<Change[]>([])
  useEffect(() => {
    setChanges([])
    let cursor = ''
    let connection = new AbortController()
    let isShown = true
    const take = (line: string) => {
      const change: Change & { cursor: string } = { ...JSON.parse(line), at: Date.now() }
      cursor = change.cursor
      if (!('revision' in change) || nameOf(change) !== name) return
      setChanges((before) => [change, ...before].slice(0, 50))
      onChange()
    }
    const read = async () => {
      connection = new AbortController()
      const query = new URLSearchParams({ keyspace, prefix: name, ...(cursor && { after: cursor }) })
      const response = await fetch(`/v1/kv:watch?${query}`, { headers: authorization(), signal: connection.signal })
      if (!response.ok || !response.body) return void (cursor = '') // it is too old
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
      for (let rest = ''; ; ) {
        const { value, done } = await reader.read()
        if (done) return
        const lines = (rest + value).split('\n')
        rest = lines.pop()!
        lines.forEach(take)
      }
    }
    const watch = async () => {
      while (isShown) {
        await seen()
        if (isShown) await read().catch(() => {})
        await new Promise((done) => setTimeout(done, pause))
      }
    }
    const hide = () => document.hidden && connection.abort()
    document.addEventListener('visibilitychange', hide)
    void watch()
    return () => {
      isShown = false
      connection.abort()
      document.removeEventListener('visibilitychange', hide)
    }
  }, [keyspace, name])
  return changes
}

type Form = 'text' | 'json' | 'hex'

const decoded = (value: { value?: string; value_base64?: string }) =>
  value.value !== undefined ? new TextEncoder().encode(value.value) : toBytes(value.value_base64 ?? '')

function hex(data: Uint8Array): string {
  const lines: string[] = []
  for (let at = 0; at < Math.min(data.length, 4096); at += 8) {
    const part = [...data.slice(at, at + 8)]
    const codes = part.map((byte) => byte.toString(16).padStart(2, '0')).join(' ')
    const chars = part.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '.')).join('')
    lines.push(`${at.toString(16).padStart(4, '0')}  ${codes.padEnd(23)}  ${chars}`)
  }
  return lines.join('\n') + (data.length > 4096 ? `\n… ${count(data.length - 4096)} more bytes` : '')
}

const firstPage: Place[] = [{ before: 0 }]

export function KeyPanel({ keyspace, name, onGone, onChange, close }: {
  keyspace: string
  name: string
  onGone: () => void
  onChange: () => void
  close: string
}) {
  const path = `/v1/kv/${pathOf(name)}`
  const [asked, turnTo] = useState(firstPage)
  const { data, refusal, again } = useFetched<Value & { places: Place[] }>(
    async (signal) => ({ ...(await ask<Value>(path, { query: { keyspace, cursor: asked.at(-1)!.cursor }, signal })), places: asked }), 5000, [keyspace, name, asked])
  // A cursor is of no use when the key has got another type.
  useEffect(() => turnTo(firstPage), [data?.type, refusal?.status === 400])
  const changes = useChanges(keyspace, name, again)
  const [chosen, choose] = useState<Form | null>(null)
  const [draft, setDraft] = useState<{ text: string; modified: number } | null>(null)
  const json = prettyJson(data?.value)
  const form: Form = chosen ?? (data?.value === undefined ? 'hex' : json ? 'json' : 'text')
  const shown = !data ? '' : form === 'hex' ? hex(decoded(data)) : form === 'json' ? (json ?? data.value!) : (data.value ?? '')
  const flag = keyspaceFlag(keyspace)
  return (
    <section class="card panel key" aria-label={shownName(name)}>
      <div class="title"><h3 class="mono">{shownName(name)}</h3><a href={close} aria-label="Close">Close</a></div>
      {refusal && (refusal.code === 'not_found' ? <p>There is no such key any more.</p> : <Refused refusal={refusal} />)}
      {data && (
        <>
          <dl>
            {data.type && <><dt>Type</dt><dd>{typeName(data.type)}, {plural(data.count!, 'element')}</dd></>}
            <dt>Size</dt><dd>{text(bytes(data.bytes))}</dd>
            <dt>Version</dt><dd>{count(data.version)}, revision {count(data.modified)}</dd>
            <dt>Expires</dt><dd>{data.ttl_ms == null ? 'never' : `in ${duration(data.ttl_ms)}`}</dd>
          </dl>
          {draft ? (
            <Editor path={path} keyspace={keyspace} name={name} draft={draft} newest={data.modified} onText={(value) => setDraft({ ...draft, text: value })} onEnd={() => (setDraft(null), again(), onChange())} />
          ) : (
            <>
              {!data.type && (
                <div class="choice small" role="group" aria-label="Show as">
                  {(['text', 'json', 'hex'] as const).map((option) => (
                    <button key={option} aria-pressed={form === option} disabled={(option === 'json' && !json) || (option === 'text' && data.value === undefined)} onClick={() => choose(option)}>
                      {option === 'json' ? 'JSON' : option}
                    </button>
                  ))}
                </div>
              )}
              {data.type === 'stream' && <><ConsumerGroups keyspace={keyspace} name={name} /><h3>Entries</h3></>}
              {data.type ? <Elements key={data.places.length} of={data as Collection} places={data.places} onPlaces={turnTo} /> : <pre class="value" tabIndex={0} aria-label="Value">{shown}</pre>}
              <div class="buttons">
                {!data.type && <button class="button" disabled={data.value === undefined} onClick={() => setDraft({ text: form === 'json' ? shown : data.value!, modified: data.modified })}>Edit</button>}
                <Act of={expiry(path, keyspace, name, again)} />
                <Act
                  of={{
                    title: 'Delete',
                    verb: 'Delete the key',
                    danger: true,
                    effect: <>Deletes <b class="mono">{shownName(name)}</b>, {text(bytes(data.bytes))}.</>,
                    command: `quorate kv delete ${quoted(shownName(name))}${flag}`,
                    run: async (key) => {
                      await ask(path, { method: 'DELETE', query: { keyspace }, headers: noted(key) })
                      onGone()
                    },
                  }}
                />
              </div>
            </>
          )}
        </>
      )}
      <h3>Changes since you opened this key</h3>
      {changes.length ? (
        <ol class="changes">
          {changes.map((change, i) => (
            <li key={i}>
              <time>{clock(change.at, true)}</time>
              <span>{change.type === 'put' ? `version ${count(change.version)}` : <span class="warn">{change.type}</span>}</span>
              <span class="mono cut">{change.key_type ? `${typeName(change.key_type)}, ${plural(change.count!, 'element')}` : change.value_omitted ? '(partly changed)' : change.value ?? (change.value_base64 ? '(binary)' : '')}</span>
            </li>
          ))}
        </ol>
      ) : (
        <p class="second">None yet. <code>quorate kv watch {quoted(shownName(name))}{flag}</code></p>
      )}
    </section>
  )
}

function expiry(path: string, keyspace: string, name: string, again: () => void): Action {
  const ttl = signal('')
  return {
    title: 'Expiry',
    verb: 'Change it',
    effect: 'Changes when the key expires, and nothing else.',
    fields: () => <label class="field">Expires after<input autofocus value={ttl.value} placeholder="30m; empty: never" onInput={(event) => (ttl.value = event.currentTarget.value)} /></label>,
    command: () => `quorate kv ${ttl.value ? `touch ${quoted(shownName(name))} --ttl ${quoted(ttl.value)}` : `persist ${quoted(shownName(name))}`}${keyspaceFlag(keyspace)}`,
    run: async (key) => {
      await ask(`${path}/touch`, { method: 'POST', query: { keyspace, ttl: ttl.value, persist: ttl.value ? undefined : true }, headers: noted(key) })
      again()
    },
  }
}

/** Writes only if nobody else has written since the value was read. */
function Editor({ path, keyspace, name, draft, newest, onText, onEnd }: {
  path: string
  keyspace: string
  name: string
  draft: { text: string; modified: number }
  newest: number
  onText: (text: string) => void
  onEnd: () => void
}) {
  const [refusal, refuse] = useState<Refusal | null>(null)
  const save = async () => {
    refuse(null)
    try {
      await request(path, { method: 'PUT', query: { keyspace, if_modified: draft.modified, keep_ttl: true }, body: draft.text })
      onEnd()
    } catch (error) {
      refuse(error as Refusal)
    }
  }
  return (
    <>
      <textarea aria-label="New value" rows={10} value={draft.text} onInput={(event) => onText(event.currentTarget.value)} autofocus spellcheck={false} />
      {newest !== draft.modified && <p class="warn">Somebody has changed the value since you began. Saving will be refused.</p>}
      <Command line={`quorate kv put ${quoted(shownName(name))} ${valueWord(draft.text)} --if-modified ${draft.modified} --keep-ttl${keyspaceFlag(keyspace)}`} />
      {refusal && <Refused refusal={refusal} />}
      <div class="buttons">
        <button class="button main" onClick={save}>Save</button>
        <button class="button" onClick={onEnd}>Cancel</button>
      </div>
    </>
  )
}
