// SPDX-License-Identifier: Apache-2.0
// The tasks of a run, and one of them: what it is to do, why it waits, and how each attempt ended.
import { useEffect, useMemo, useState } from 'preact/hooks'
import { ask, inPath } from '../api'
import { bytes, count, duration, quoted, text } from '../format'
import { toBytes } from '../keynames'
import { go, link } from '../router'
import { Act, type Action } from './action'
import { Refused } from './empty'
import { useFetched } from './fetched'
import { Bad, Section, Warn } from './page'
import { Table } from './table'

export interface Attempt {
  /** Three numbers: of the run, of the task, and of its batch. */
  attempt?: string
  verdict: string
  worker?: string
  started_at_ms?: number
  duration_ms?: number
  code?: number
  message?: string
  output?: string
  output_base64?: string
  output_size?: number
}
export interface Task extends Attempt {
  task: number
  name: string
  arguments?: string
  state: string
  sequence: number
  flaky?: boolean
  tries: number
  why?: string
  retry_in_ms?: number
  others?: Attempt[]
  payload?: string
  payload_base64?: string
  value?: string
  value_base64?: string
}
export interface RunName {
  name: string
  pool: string
}

export const every = 1000
export const usualPool = 'default'
export const pathOf = ({ name }: RunName) => `/v1/runs/${inPath(name)}`
export const poolFlag = ({ pool }: RunName) => (pool === usualPool ? '' : ` --pool ${quoted(pool)}`)
export const linkTo = ({ name, pool }: RunName, query = {}) => link('runs', name, { pool: pool === usualPool ? undefined : pool, ...query })
export const isBroken = (attempt: Attempt) => /^(failed|crashed|timed|lost)/.test(attempt.verdict)
const waits = (task: Task) => task.state !== 'running' && task.state !== 'ended'

const choices: Record<string, { title: string; has: (task: Task) => boolean; empty: string }> = {
  problems: { title: 'Problems', has: (task) => task.state === 'ended' && (task.flaky || isBroken(task)), empty: 'No task has failed.' },
  waiting: { title: 'Waiting', has: waits, empty: 'No task waits.' },
  running: { title: 'Running', has: (task) => task.state === 'running', empty: 'No task is running.' },
  all: { title: 'All', has: () => true, empty: 'There are no tasks.' },
}

const waitingMax = 500

/** The first tasks that wait. The events of a run do not have those that never began, nor why they wait. */
function useWaiting(run: RunName, isWanted: boolean): Task[] | null {
  return useFetched<Task[]>(async (signal) => {
    for (let after = 0; isWanted; ) {
      const page = await ask<{ tasks: Task[]; more: boolean; next: number }>(`${pathOf(run)}/tasks`, { query: { pool: run.pool, which: 'waiting', limit: waitingMax, after }, signal })
      if (page.tasks.length || !page.more) return page.tasks
      after = page.next
    }
    return []
  }, isWanted ? 2 * every : 0, [run.name, run.pool, isWanted]).data
}

const callOf = (task: Task) => (task.arguments ? `${task.name}(${task.arguments})` : task.name)
const whyOf = (task: Task) => (task.retry_in_ms ? `the next attempt is in ${duration(task.retry_in_ms)}` : (task.why ?? ''))

export interface TasksProps {
  run: RunName & { tasks: number; waiting: number; blocked: number }
  /** Those that have begun or ended. */
  tasks: Task[]
  which: string
  selected: number | null
  to: (change: Record<string, string>) => void
}

export function Tasks({ run, tasks, which, selected, to }: TasksProps) {
  const choice = choices[which] ?? choices.all!
  const total = choice === choices.all ? run.tasks : choice === choices.waiting ? run.waiting + run.blocked : 0
  const waiting = useWaiting(run, total > 0 && run.waiting + run.blocked > 0)
  const rows = useMemo(() => {
    const known = new Map(tasks.map((task) => [task.task, task]))
    for (const task of waiting ?? []) if (task.sequence >= (known.get(task.task)?.sequence ?? 0)) known.set(task.task, task)
    return [...known.values()].filter(choice.has).sort((a, b) => a.task - b.task)
  }, [tasks, waiting, choice])
  const where = (task: Task) => (waits(task) ? whyOf(task) : (task.worker ?? ''))
  return (
    <div>
      <Section
        title="Tasks"
        note={total > rows.length ? `${count(rows.length)} of ${count(total)}` : count(rows.length)}
        aside={
          <div class="choice small" role="group" aria-label="Tasks">
            {Object.entries(choices).map(([value, { title }]) => <button key={value} aria-pressed={which === value} onClick={() => to({ show: value, task: '' })}>{title}</button>)}
          </div>
        }
      />
      <Table
        label="Tasks"
        rows={rows}
        keyOf={(task) => String(task.task)}
        selected={(task) => task.task === selected}
        empty={total ? ' ' : choice.empty}
        columns={[
          { title: 'No.', number: true, class: 'narrow', cell: (task) => <span class="second">{task.task}</span> },
          { title: 'Result', class: 'narrow', cell: (task) => <Verdict task={task} /> },
          { title: 'Task', class: 'grow', cell: (task) => <button class="plain mono cut" title={callOf(task)} onClick={() => to({ task: String(task.task) })}>{callOf(task)}</button> },
          { title: choice === choices.waiting ? 'Why it waits' : 'Worker', wide: true, class: 'half', cell: (task) => <span class="second cut" title={where(task)}>{where(task)}</span> },
          ...(choice === choices.waiting ? [] : [{ title: 'Took', number: true, cell: (task: Task) => (task.state === 'ended' && task.attempt ? exact(task.duration_ms ?? 0) : '') }]),
        ]}
      />
    </div>
  )
}

/** Tests take fractions of a second. */
const exact = (millis: number) => (millis < 10_000 ? `${(millis / 1000).toFixed(2)} s` : duration(millis))

function Verdict({ task }: { task: Task }) {
  if (task.state !== 'ended') return <span class="second">{task.state}</span>
  if (task.flaky) return <span class="tag warnb">flaky</span>
  const shown = task.verdict.replaceAll('_', ' ')
  return isBroken(task) ? <span class="tag badb">{shown}</span> : <span class="second">{shown}</span>
}

function retrying(run: RunName, task: Task): Action {
  return {
    title: 'Retry',
    verb: 'Retry the task',
    effect: <>Runs <b class="mono named">{callOf(task)}</b> once more, as a new run. Its verdict in this run stays, and tasks that needed it are not started.</>,
    command: `quorate runs retry ${quoted(run.name)} ${task.task}${poolFlag(run)}`,
    run: async (key) => {
      const retried = await ask<{ run: string }>(`${pathOf(run)}/retry`, { method: 'POST', json: { pool: run.pool, tasks: [task.task] }, headers: { 'Idempotency-Key': key } })
      go(linkTo({ name: retried.run, pool: run.pool }, { show: 'all', task: '1' }))
    },
  }
}

/** `hasClient`: its tasks need the files and the attention of the command that has submitted them. */
export function OneTask({ run, number, hasClient }: { run: RunName; number: number; hasClient: boolean }) {
  const { data, refusal } = useFetched<{ tasks: Task[] }>(
    (signal) => ask(`${pathOf(run)}/tasks`, { query: { pool: run.pool, details: true, payloads: !hasClient, after: number - 1, limit: 1 }, signal }), 2 * every, [run.name, run.pool, number])
  const task = data?.tasks.find((each) => each.task === number)
  const attempts = task ? [...(task.others ?? []), ...(task.attempt || task.state === 'ended' ? [task] : [])] : []
  const mayRetry = task && !hasClient && (task.verdict === 'cancelled' || isBroken(task)) && task.state === 'ended'
  return (
    <section aria-label={`Task ${number}`}>
      <Section title={`Task ${number}`} aside={mayRetry && <Act of={retrying(run, task)} />} />
      {refusal && !data && <Refused refusal={refusal} />}
      {task && (
        <div class="card output">
          <div>
            <p class="mono named">{callOf(task)}</p>
            <Payload task={task} />
          </div>
          {attempts.map((attempt, i) => (
            <div key={i}>
              <p class="second">
                {isBroken(attempt) ? <Bad>{attempt.verdict.replaceAll('_', ' ')}</Bad> : attempt.verdict === 'none' ? task.state : attempt.verdict.replaceAll('_', ' ')}
                {attempt.worker && ` on ${attempt.worker}`}{attempt.duration_ms !== undefined && `, ${exact(attempt.duration_ms)}`}
                {attempt.code ? `, exit code ${attempt.code}` : ''}
                {task.flaky && attempt === task && <Warn>, so it is flaky</Warn>}
              </p>
              <Output attempt={attempt} run={hasClient ? run.name : ''} name={task.name} />
            </div>
          ))}
          {waits(task) && <div><p>It waits{whyOf(task) && `: ${whyOf(task)}`}.</p></div>}
          {task.verdict === 'passed' && (task.value || task.value_base64) && (
            <div>
              <p class="second">{task.value ? 'It has returned' : `It has returned ${text(bytes(toBytes(task.value_base64!).length))} that are not text.`}</p>
              {task.value && <pre tabIndex={0}>{task.value}</pre>}
            </div>
          )}
        </div>
      )}
    </section>
  )
}

/** The payload is shown as it is. To parse it would round the large numbers among its arguments. */
function Payload({ task }: { task: Task }) {
  if (task.payload?.startsWith('{"pickle":')) return <p class="second below">The call is pickled, so only this summary of it can be shown.</p>
  const shown = task.payload ?? (task.payload_base64 && `(binary) ${task.payload_base64}`)
  return shown ? <pre class="second" tabIndex={0} aria-label="Payload">{shown}</pre> : null
}

/** Workers compress a long output with gzip. */
async function unpacked(base64: string): Promise<string> {
  const packed = toBytes(base64)
  const stream = new Blob([packed]).stream()
  return new Response(packed[0] === 0x1f && packed[1] === 0x8b ? stream.pipeThrough(new DecompressionStream('gzip')) : stream).text()
}

/** `run`: its name, if a command can fetch the whole output from the worker. */
function Output({ attempt, run, name }: { attempt: Attempt; run: string; name: string }) {
  const [decoded, setDecoded] = useState('')
  useEffect(() => {
    if (attempt.output_base64) unpacked(attempt.output_base64).then(setDecoded, () => setDecoded('(The output is damaged.)'))
  }, [attempt.output_base64])
  const output = attempt.output ?? (attempt.output_base64 ? decoded : '')
  const message = attempt.message && !output.includes(attempt.message) ? attempt.message : ''
  const shown = [message, output.trimEnd()].filter(Boolean).join('\n\n')
  const isCut = useMemo(() => output && (attempt.output_size ?? 0) > new Blob([output]).size, [output])
  if (!shown) return isBroken(attempt) && !attempt.output_base64 ? <p class="second below">It has written nothing.</p> : null
  return (
    <>
      <pre tabIndex={0}>{shown}</pre>
      {isCut && <p class="second below">The cluster has a part of {text(bytes(attempt.output_size))}.{run && <> All of it: <code>quorate test output {quoted(name)} {quoted(run)}</code></>}</p>}
    </>
  )
}
