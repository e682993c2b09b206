// SPDX-License-Identifier: Apache-2.0
import { useRef, useState } from 'preact/hooks'
import { ask } from '../api'
import { bytes, count, duration, moment, plural, quoted, text } from '../format'
import { Nothing, Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Bad, Page, Section, Warn } from '../parts/page'
import { broken, ended, OneRun, Progress, stuck, type Run } from '../parts/run'
import { Filter, Table } from '../parts/table'
import { every, linkTo, usualPool } from '../parts/task'
import { filter, go, link, route } from '../router'

interface Worker {
  name: string
  pool: string
  cpu: number
  cpu_used: number
  memory: number
  labels?: string[]
  status?: string
  attributes?: Record<string, string>
  draining: boolean
  running: number
  done: number
}

export default function Runs() {
  const { name, query } = route.value
  const pool = query.get('pool') ?? usualPool
  return name ? <OneRun key={idOf({ name, pool })} name={name} pool={pool} /> : <AllRuns />
}

const idOf = (row: { name: string; pool: string }) => `${row.pool}\n${row.name}`
const hasFailed = (run: Run) => run.outcome === 'failed' || run.outcome === 'timed_out'

function State({ run }: { run: Run }) {
  if (run.outcome === 'failed') return <Bad>failed</Bad>
  if (run.outcome === 'timed_out') return <Bad>took too long</Bad>
  if (run.outcome !== 'none') return <>{run.outcome}</>
  const failed = broken(run) > 0 && <Bad>, {count(broken(run))} failed</Bad>
  const why = run.waits?.[0]?.why
  if (stuck(run)) return <span class="cut" title={why}><Warn>stuck<span class="wide">: {why}</span></Warn>{failed}</span>
  return <span class="cut" title={why}>{run.running ? 'running' : run.waiting + run.blocked ? 'waiting' : 'idle'}{failed}</span>
}

const states: Record<string, { title: string; said: string }> = {
  all: { title: 'All', said: '' },
  running: { title: 'In progress', said: 'in progress' },
  failed: { title: 'Failed', said: 'with failures' },
  passed: { title: 'Passed', said: 'passed' },
  cancelled: { title: 'Cancelled', said: 'cancelled' },
}
/** The sentence counts failures among so many of the runs that have ended. */
const recent = 20

function sentenceOf(runs: Run[]) {
  const open = runs.filter((run) => run.state !== 'ended')
  const blocked = open.filter(stuck)
  const failed = open.reduce((sum, run) => sum + broken(run), 0)
  const last = runs.filter((run) => run.state === 'ended').slice(0, recent)
  const bad = last.filter(hasFailed).length
  if (!runs.length) return 'There are no runs.'
  return (
    <>
      {blocked.length ? <><Warn>{plural(blocked.length, 'run')} {blocked.length === 1 ? 'is' : 'are'} stuck</Warn>{blocked.length === 1 && `: ${stuck(blocked[0]!)!.why}`}.</>
        : open.length ? `${plural(open.length, 'run')} in progress.` : 'No run is in progress.'}
      {failed > 0 && <> <Bad>{plural(failed, 'task')}</Bad> failed so far.</>}
      {bad > 0 ? <> {last.length === 1 ? <>The last run <Bad>failed</Bad></> : <><Bad>{count(bad)}</Bad> of the last {count(last.length)} runs failed</>}.</>
        : !open.length && ` The last one ${last[0]!.outcome === 'passed' ? 'passed' : 'was cancelled'}.`}
    </>
  )
}

/** So many workers are listed at first, so that the runs stay in sight. */
const workersShown = 4

function Workers({ workers }: { workers: Worker[] | null }) {
  const [showsAll, showAll] = useState(false)
  const all = workers ?? []
  const sum = (name: 'cpu' | 'cpu_used') => count(all.reduce((sum, worker) => sum + worker[name], 0))
  return (
    <>
      <Section
        title="Workers"
        note={all.length ? `${count(all.length)}, with ${sum('cpu_used')} of ${sum('cpu')} CPUs in use` : 'processes that run tasks'}
        aside={all.length > workersShown && <button class="link" onClick={() => showAll(!showsAll)}>{showsAll ? 'Show fewer' : `Show all ${count(all.length)}`}</button>}
      />
      <Table
        label="Workers"
        rows={showsAll ? all : all.slice(0, workersShown)}
        keyOf={idOf}
        empty={workers ? <Nothing text="No worker runs." command="quorate worker" /> : ' '}
        columns={[
          { title: 'Worker', class: 'half', cell: (worker) => <span class="cut"><span class="mono">{worker.name}</span>{worker.draining && <span class="tag">takes no more tasks</span>}</span> },
          { title: 'Status', cell: (worker) => <span class="cut" title={attributesOf(worker)}>{worker.status ?? (worker.running ? 'busy' : 'idle')}</span> },
          { title: 'Pool', wide: true, cell: (worker) => worker.pool },
          { title: 'Labels', wide: true, class: 'spare half', cell: (worker) => <span class="second cut" title={labelsOf(worker)}>{labelsOf(worker)}</span> },
          { title: 'Running', number: true, cell: (worker) => count(worker.running) },
          { title: 'Done', number: true, cell: (worker) => count(worker.done) },
          { title: 'Processors', number: true, wide: true, cell: (worker) => `${count(worker.cpu_used)} of ${count(worker.cpu)}` },
          { title: 'Memory', number: true, wide: true, cell: (worker) => text(bytes(worker.memory || null)) },
        ]}
      />
    </>
  )
}

const attributesOf = (worker: Worker) => Object.entries(worker.attributes ?? {}).map(([name, value]) => `${name}: ${value}`).join('\n')
const labelsOf = (worker: Worker) => (worker.labels ?? []).filter((label) => label !== worker.name).join(', ')

function AllRuns() {
  const { query } = route.value
  const [prefix, pool] = [query.get('prefix') ?? '', query.get('pool') ?? '']
  const which = Object.keys(states).find((state) => state !== 'all' && state === query.get('show'))
  const { data, refusal } = useFetched<{ runs: Run[]; more: boolean }>((signal) => ask('/v1/runs', { query: { prefix, pool, which, limit: 500 }, signal }), every, [prefix, pool, which])
  const workers = useFetched<{ workers: Worker[] }>((signal) => ask('/v1/workers', { query: { pool }, signal }), 2 * every, [pool]).data?.workers ?? null
  // A pool stays among the choices when the filter hides its runs.
  const pools = useRef(new Set<string>()).current
  for (const each of [{ pool }, ...(data?.runs ?? []), ...(workers ?? [])]) if (each.pool) pools.add(each.pool)
  const amount = data && `${plural(data.runs.length, 'run')}${data.more ? ' and more' : ''}`
  return (
    <Page
      title="Runs"
      command={`quorate runs list${prefix ? ` ${quoted(prefix)}` : ''}${pool ? ` --pool ${quoted(pool)}` : ''}${which ? ` --which ${which}` : ''}`}
      sentence={data && (which ? `${amount} ${states[which]!.said}.` : sentenceOf(data.runs))}
    >
      {data && <Workers workers={workers} />}
      {(data || refusal) && (
        <Filter value={prefix} onChange={(value) => filter('prefix', value)} placeholder="Filter by prefix" note={amount && `${amount}, newest first`}>
          <div class="choice" role="group" aria-label="State">
            {Object.entries(states).map(([value, { title }]) => <button key={value} aria-pressed={(which ?? 'all') === value} onClick={() => filter('show', value === 'all' ? '' : value)}>{title}</button>)}
          </div>
          {(pool || pools.size > 1) && (
            <select aria-label="Pool" value={pool} onChange={(event) => filter('pool', event.currentTarget.value)}>
              <option value="">All pools</option>
              {[...pools].sort().map((each) => <option key={each}>{each}</option>)}
            </select>
          )}
        </Filter>
      )}
      {refusal && !data && <Refused refusal={refusal} listed="runs" />}
      {data && (
        <Table
          label="Runs"
          rows={data.runs}
          keyOf={idOf}
          empty={
            prefix || pool || which ? (
              <Nothing text={pool || which ? 'No run matches the filter.' : <>No run starts with <b class="mono">{prefix}</b>.</>}>
                <button class="link" onClick={() => go(link('runs'), true)}>Clear the filter</button>
              </Nothing>
            ) : (
              <Nothing text="No runs yet. A run is a set of tasks, such as the tests of a project." command="quorate test pytest" />
            )
          }
          columns={[
            { title: 'Run', class: 'half', cell: (run) => <a class="mono cut" href={linkTo(run)}>{run.name}</a> },
            { title: 'Pool', wide: true, cell: (run) => run.pool },
            { title: 'State', class: 'half', cell: (run) => <State run={run} /> },
            { title: 'Progress', wide: true, cell: (run) => <Progress run={run} /> },
            { title: 'Tasks', number: true, cell: (run) => `${count(ended(run))} of ${count(run.tasks)}` },
            { title: 'Flaky', number: true, wide: true, class: 'spare', cell: (run) => (run.flaky ? <Warn>{count(run.flaky)}</Warn> : <span class="faint">0</span>) },
            { title: 'Started', number: true, wide: true, cell: (run) => moment(run.created_at_ms) },
            { title: 'Took', number: true, wide: true, cell: (run) => duration((run.ended_at_ms ?? Date.now()) - run.created_at_ms) },
          ]}
        />
      )}
    </Page>
  )
}
