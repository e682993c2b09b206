// SPDX-License-Identifier: Apache-2.0
// One stream job: whether it keeps up, and if not, which step, partition or line of SQL is the reason.
import { signal } from '@preact/signals'
import { useMemo, useState } from 'preact/hooks'
import { ask, inPath } from '../api'
import { bottleneckOf, lineOf, reportedSteps, stepsOf, type Bottleneck, type Load, type Step } from '../flow'
import { bytes, clock, count, duration, latency, moment, plural, quoted, short, text, unknown, type Quantity } from '../format'
import { link } from '../router'
import { Act, type Action } from './action'
import { Chart } from './chart'
import { Nothing, Refused } from './empty'
import { Fact } from './fact'
import { useFetched } from './fetched'
import { Flow } from './flow'
import { History } from './history'
import { Amount, Bad, Page, Section, Warn } from './page'
import { extended, type Series } from './series'
import { Sql } from './sql'

export interface Job {
  name: string
  pool: string
  state: 'waiting' | 'running' | 'finished' | 'failed' | 'cancelled' | 'stopping'
  worker?: string
  attempt: number
  failures: number
  error?: string
  submitted_at_ms: number
  started_at_ms?: number
  ended_at_ms?: number
  checkpoint: number
  state_bytes: number
  checkpoint_at_ms?: number
  checkpoint_age_ms?: number
  rows: number
  /** Between the last two checkpoints: rows count once they are in one. */
  rows_per_second: number
  /** Of each table that it reads. */
  sources?: { name: string; rows: number }[]
  event_time_ms?: number
  event_time_lag_ms?: number
  /** Rows that the sources hold and the job has not read. */
  lag?: number
  /** Percent of the time in which its threads work, and in which it waits for its sinks and checkpoints. */
  busy?: number
  blocked?: number
  checkpoint_time_ms?: number
  /** The step that a running job waits for, if it makes no progress. */
  stalled_on?: string
  /** From when a record was sent until its rows were written. Missing until the job has processed one. */
  latency_p50_ms?: number
  latency_p95_ms?: number
  latency_p99_ms?: number
}

interface Partition {
  name: string
  event_time_ms?: number
  event_time_lag_ms?: number
  lag: number
}

interface Checkpoint {
  number: number
  age_ms: number
  /** Not known of the newest one. */
  took_ms?: number
  bytes: number
  whole: boolean
}

interface Details extends Job {
  savepoints: number[]
  interval_ms: number
  parallel: number
  script: string
  runner?: string
  /** The page of the job in Flink, as its worker reports it. */
  url?: string
  steps: Load[]
  /** The one that is furthest behind first. */
  partitions: Partition[]
  /** The newest last. */
  checkpoints: Checkpoint[]
}

export const every = 2000
export const usualPool = 'default'
export const idOf = (job: { name: string; pool: string }) => `${job.pool}\n${job.name}`
const isActive = (job: Job) => job.state === 'running' || job.state === 'waiting'

type Seen = Series<'rows_per_second' | 'delay_ms' | 'checkpoint_ms' | 'latency_p50_us' | 'latency_p95_us' | 'latency_p99_us'>

/** What any view has shown of the running jobs since the page was loaded. */
const allSeen = new Map<string, Seen>()

export function remember(jobs: Job[]) {
  for (const job of jobs.filter(({ state }) => state === 'running')) {
    const micros = (millis?: number) => (millis ? 1000 * millis : null)
    const values = {
      rows_per_second: job.checkpoint ? job.rows_per_second : null,
      delay_ms: job.event_time_lag_ms,
      checkpoint_ms: job.checkpoint_time_ms,
      latency_p50_us: micros(job.latency_p50_ms),
      latency_p95_us: micros(job.latency_p95_ms),
      latency_p99_us: micros(job.latency_p99_ms),
    }
    allSeen.set(idOf(job), extended(allSeen.get(idOf(job)), every, values))
  }
}

function Charts({ job }: { job: Job }) {
  const delay = job.event_time_lag_ms
  const time = (millis: number | null): Quantity => ((millis ?? 0) < 60_000 ? latency(millis && 1000 * millis) : [duration(millis), ''])
  const times = { format: time, label: (millis: number) => text(time(millis)) }
  const latencies = { format: (micros: number | null) => time(micros && micros / 1000), label: (micros: number) => times.label(micros / 1000) }
  return (
    <History
      object={{ service: 'stream', name: job.name, pool: job.pool }}
      seen={allSeen.get(idOf(job))!}
      below={(line) =>
        job.latency_p99_ms != null && (
          <>
            <Chart {...line('latency_p50_us')} {...latencies} title="Latency of a record, median" brief="Median latency" />
            <Chart {...line('latency_p95_us')} {...latencies} title="Latency of a record, p95" brief="Latency, p95" />
            <Chart {...line('latency_p99_us')} {...latencies} title="Latency of a record, p99" brief="Latency, p99" />
          </>
        )
      }
    >
      {(line) => (
        <>
          <Chart {...line('rows_per_second')} title="Rows read per second" brief="Rows/s" format={(value) => [count(value), '']} label={short} />
          {delay != null && delay < delayMax && <Chart {...line('delay_ms')} {...times} title="Delay of event time" brief="Delay" />}
          <Chart {...line('checkpoint_ms')} {...times} title="Duration of a checkpoint" brief="Checkpoint" />
        </>
      )}
    </History>
  )
}

type Verb = 'cancel' | 'savepoint' | 'remove' | 'scale'

function actions(job: Details, again: () => void): Record<Verb, Action> {
  const path = `/v1/jobs/${inPath(job.name)}`
  const flags = job.pool === usualPool ? '' : ` --pool ${quoted(job.pool)}`
  const send = (verb: string, more: object = {}) => (key: string) =>
    ask<{ savepoint?: number }>(`${path}/${verb}`, { method: 'POST', json: { pool: job.pool, ...more }, headers: { 'Idempotency-Key': key } })
  const threads = signal(String(job.parallel))
  return {
    cancel: {
      title: 'Cancel',
      verb: 'Cancel the job',
      danger: true,
      effect: 'Ends the job. Its last checkpoint stays, so a new job can begin there.',
      command: `quorate stream cancel ${quoted(job.name)}${flags}`,
      run: async (key) => {
        await send('cancel')(key)
        again()
      },
    },
    savepoint: {
      title: 'Savepoint',
      verb: 'Keep the state',
      effect: 'Keeps the last checkpoint. A new job can begin with it, also one with a changed script.',
      command: `quorate stream savepoint ${quoted(job.name)}${flags}`,
      run: async (key) => {
        const { savepoint } = await send('savepoint')(key)
        again()
        return <>Savepoint {savepoint} was kept. Begin with it by <code>--from {job.name} --savepoint {savepoint}</code>.</>
      },
    },
    scale: {
      title: 'Scale',
      verb: 'Change it',
      effect: `The sources are read by ${plural(job.parallel, 'thread')}. The job stops, and goes on from its last checkpoint.`,
      fields: () => (
        <label class="field">
          Threads
          <input type="number" min="1" max="256" required value={threads.value} onInput={(event) => (threads.value = event.currentTarget.value)} autofocus />
        </label>
      ),
      command: () => `quorate stream rescale ${quoted(job.name)} ${threads.value}${flags}`,
      run: async (key) => {
        await send('rescale', { parallel: Number(threads.value) })(key)
        again()
      },
    },
    remove: {
      title: 'Remove',
      verb: 'Remove the job',
      danger: true,
      confirm: job.name,
      effect: `Forgets the job${job.checkpoint ? ', its last checkpoint' : ''}${job.savepoints.length ? ` and ${plural(job.savepoints.length, 'savepoint')}` : ''}. This cannot be undone.`,
      command: `quorate stream delete ${quoted(job.name)}${flags}`,
      run: async (key) => {
        await ask(path, { method: 'DELETE', query: { pool: job.pool }, headers: { 'Idempotency-Key': key } })
        again()
      },
    },
  }
}

/** What takes the results is the bottleneck, not the job itself. */
const isBlocked = (job: Job) => job.state === 'running' && (job.blocked ?? 0) >= 50
/** The server counts these, too: is_slow() of src/service/stream/answers.h. */
export const isSlow = (job: Job) => isBlocked(job) || (job.state === 'running' && (job.busy ?? 0) >= 90 && (job.lag ?? 0) > 0)

/** Event time of old data is far behind, and that is no delay. */
const delayMax = 86_400_000
/** Rows that were read a moment ago are in no result yet. */
const lateFrom = 5000

function Running({ job, steps, slow }: { job: Details; steps: Step[]; slow: Bottleneck | null }) {
  if (job.stalled_on) return <>The job is <Bad>stalled</Bad>: it waits for <span class="named">{job.stalled_on}</span>.</>
  const delay = job.event_time_lag_ms
  const late = delay !== undefined && delay < delayMax && `Results are ${text(latency(1000 * Math.max(0, delay)))} late.`
  const behind = (job.lag ?? 0) > 0 && `${plural(job.lag!, 'row')} ${job.lag === 1 ? 'is' : 'are'} not read yet.`
  const state = late || behind || 'The job keeps up with its sources.'
  if (isBlocked(job)) return <>{state} <Warn>It waits for what takes its results.</Warn></>
  if (!slow) return delay !== undefined && delay > lateFrom && late ? <Warn>{late}</Warn> : <>{state}</>
  const thread = steps[0]!.load!.busy.length > 1 ? `thread ${slow.thread + 1}` : 'its thread'
  return <>{state} <Warn><span class="named">{steps[slow.step]!.name}</span></Warn> is the bottleneck: {thread} is at {slow.busy} %.</>
}

function storyOf(job: Details, steps: Step[], slow: Bottleneck | null) {
  const ago = job.ended_at_ms ? ` ${duration(Date.now() - job.ended_at_ms)} ago.` : '.'
  switch (job.state) {
    case 'failed':
      return <>The job <Bad>failed</Bad>{ago}</>
    case 'waiting':
      return job.failures ? <>The job <Warn>restarts soon</Warn>. It has failed {job.failures === 1 ? 'once' : `${job.failures} times in a row`}.</> : <>The job <Warn>waits for a worker</Warn>.</>
    case 'running':
      return <Running job={job} steps={steps} slow={slow} />
    case 'stopping':
      return <>The job was cancelled, but it <Warn>may still run in Flink</Warn> until a worker has stopped it.</>
    default:
      return `${job.state === 'finished' ? 'The job finished' : 'The job was cancelled'}${ago}`
  }
}

const partitionsShown = 6

/** The slowest ones, and the others of each table as one row. */
function gathered(all: Partition[]): Partition[] {
  if (all.length <= partitionsShown) return all
  const rows = all.slice(0, partitionsShown - 1)
  const rest = new Map<string, Partition[]>()
  for (const partition of all.slice(rows.length)) {
    const table = partition.name.split('/', 1)[0]!
    rest.set(table, [...(rest.get(table) ?? []), partition])
  }
  for (const [table, more] of rest) {
    rows.push(more.length === 1 ? more[0]! : { ...more[0]!, name: `${table}, ${more.length} more`, lag: more.reduce((sum, { lag }) => sum + lag, 0) })
  }
  return rows
}

const timeOf = (millis: number | undefined) =>
  millis === undefined ? unknown : Math.abs(Date.now() - millis) < delayMax ? clock(millis, true) : moment(millis)

function Partitions({ all, running }: { all: Partition[]; running: boolean }) {
  const slowest = all.find((partition) => partition.event_time_ms !== undefined)
  const holds = all.length > 1 && slowest ? `, held by ${slowest.name}` : ''
  const hasDelay = slowest && (slowest.event_time_lag_ms ?? 0) < delayMax
  return (
    <div>
      <Section title="Watermark" note={slowest && `${timeOf(slowest.event_time_ms)}${holds}`} />
      <div class="card">
        {all.length ? (
          <table aria-label="Partitions">
            <thead><tr><th>Partition</th><th class="num wide">Event time</th>{hasDelay && <th class="num">Delay</th>}<th class="num">Unread rows</th></tr></thead>
            <tbody>
              {gathered(all).map((partition) => (
                <tr key={partition.name}>
                  <td class="grow"><span class="mono cut">{partition.name}</span></td>
                  <td class="num wide">{timeOf(partition.event_time_ms)}</td>
                  {hasDelay && (
                    <td class="num">
                      <Amount of={latency(partition.event_time_lag_ms === undefined ? null : 1000 * Math.max(0, partition.event_time_lag_ms))} class={partition === slowest && partition.event_time_lag_ms! > lateFrom ? 'warn' : ''} />
                    </td>
                  )}
                  <td class="num">{count(partition.lag)}</td>
                </tr>
              ))}
            </tbody>
          </table>
        ) : (
          <p class="empty">{running ? 'No source has event time.' : 'Only a job that runs has one.'}</p>
        )}
      </div>
    </div>
  )
}

const checkpointsShown = 6

function Checkpoints({ job }: { job: Details }) {
  const interval = job.interval_ms < 1000 ? `${job.interval_ms} ms` : duration(job.interval_ms)
  return (
    <div>
      <Section title="Checkpoints" note={`every ${interval}, ${count(job.checkpoint)} so far`} />
      <div class="card">
        {job.checkpoints.length ? (
          <table aria-label="Checkpoints">
            <thead><tr><th>Number</th><th class="num">Age</th><th class="num">Took</th><th class="num">Written</th><th class="wide">State</th></tr></thead>
            <tbody>
              {job.checkpoints.slice(-checkpointsShown).reverse().map((checkpoint) => (
                <tr key={checkpoint.number}>
                  <td>{count(checkpoint.number)}</td>
                  <td class="num">{duration(checkpoint.age_ms)}</td>
                  <td class="num"><Amount of={latency(checkpoint.took_ms && 1000 * checkpoint.took_ms)} /></td>
                  <td class="num"><Amount of={bytes(checkpoint.bytes)} /></td>
                  <td class="second wide">{checkpoint.whole ? 'all' : 'changes'}</td>
                </tr>
              ))}
            </tbody>
          </table>
        ) : (
          <p class="empty">None is complete{isActive(job) && ' yet'}.</p>
        )}
      </div>
    </div>
  )
}

function Script({ script, slow }: { script: string; slow: number }) {
  const [whole, showWhole] = useState(false)
  const lines = script.trimEnd().split('\n').length
  return (
    <div>
      <Section
        title="SQL"
        note={slow >= 0 && 'amber: the bottleneck'}
        aside={lines > 12 && <button class="link" onClick={() => showWhole(!whole)}>{whole ? 'Less' : `All ${lines} lines`}</button>}
      />
      <Sql text={script.trimEnd()} marked={slow} whole={whole} />
    </div>
  )
}

export function OneJob({ name, pool }: { name: string; pool: string }) {
  const { data: job, refusal, again } = useFetched<Details>((signal) => ask(`/v1/jobs/${inPath(name)}`, { query: { pool }, signal }), every, [name, pool])
  useMemo(() => job && remember([job]), [job])
  const running = job?.state === 'running'
  const steps = useMemo(() => (!job ? [] : running && job.steps.length ? reportedSteps(job.script, job.steps, job.partitions) : stepsOf(job.script)), [job])
  const slow = useMemo(() => bottleneckOf(steps), [steps])
  const act = job && actions(job, again)
  const missing = refusal?.code === 'not_found'
  const holder = running && job.partitions.length > 1 && job.partitions[0]!.event_time_ms !== undefined && job.partitions[0]!.name.split('/', 1)[0]
  return (
    <Page
      name={name}
      title={<><a href={link('streams')}>Streams</a> / <span>{name}</span>{running && <small class="wide">running for {duration(Date.now() - job.started_at_ms!)}</small>}</>}
      command={`quorate stream status ${quoted(name)}${pool === usualPool ? '' : ` --pool ${quoted(pool)}`}`}
      aside={act && job && (
        <>
          {/^https?:/.test(job.url ?? '') && <a class="button" href={job.url} target="_blank" rel="noreferrer">Open in Flink</a>}
          {!job.runner && <Act of={act.savepoint} disabled={!job.checkpoint && ''} />}
          {isActive(job) && <Act of={act.scale} />}
          {isActive(job) ? <Act of={act.cancel} /> : job.state !== 'stopping' && <Act of={act.remove} />}
        </>
      )}
      sentence={missing ? 'There is no such job.' : job && storyOf(job, steps, slow)}
    >
      {refusal && !missing && !job && <Refused refusal={refusal} />}
      {missing && <Nothing text="A job exists from when it is submitted until it is removed." command={`quorate stream submit ${quoted(name)}.sql`} />}
      {job && (
        <>
          {job.error && <pre class="card error" tabIndex={0} aria-label="Last error">{job.error}</pre>}
          <Flow steps={steps} notes={holder ? { [holder]: 'holds the watermark' } : {}} slow={slow} blocked={isBlocked(job)} />
          {running && <Charts job={job} />}
          <div class="columns thirds">
            {!job.runner && <Partitions all={running ? job.partitions : []} running={running} />}
            <Checkpoints job={job} />
            <Script script={job.script} slow={slow ? lineOf(job.script, steps, slow.step) : -1} />
          </div>
          <dl class="card facts">
            <Fact title="Worker" value={job.worker ?? unknown} />
            <Fact title="Rows read" value={count(job.rows)} />
            <Fact title="Unread rows" value={count(running ? job.lag : null)} />
            <Fact title="State" value={job.checkpoint ? text(bytes(job.state_bytes)) : unknown} />
            <Fact title="Waits for its results" value={running && !job.runner && job.blocked !== undefined ? `${job.blocked} %` : unknown} warn={isBlocked(job)} />
            <Fact title="Savepoints" value={job.savepoints.join(', ') || 'none'} />
            <Fact title="Attempts" value={count(job.attempt)} warn={job.failures > 0} />
          </dl>
        </>
      )}
    </Page>
  )
}
