// SPDX-License-Identifier: Apache-2.0
import { useMemo } from 'preact/hooks'
import { ask } from '../api'
import { count, duration, moment, plural, quoted, unknown } from '../format'
import { RedisCollections } from '../parts/collections'
import { Nothing, Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { every, idOf, isSlow, OneJob, remember, usualPool, type Job } from '../parts/job'
import { Bad, Page, Section, Warn } from '../parts/page'
import { Filter, Table } from '../parts/table'
import { filter, link, route } from '../router'

interface Worker {
  name: string
  pool: string
  slots: number
  jobs: number
  joined_at_ms: number
}

const order = ['failed', 'stopping', 'waiting', 'running', 'cancelled', 'finished']

export default function Streams() {
  const { name, query } = route.value
  return name ? <OneJob name={name} pool={query.get('pool') ?? usualPool} /> : <AllJobs />
}

const linkTo = (job: Job) => link('streams', job.name, { pool: job.pool === usualPool ? undefined : job.pool })
const firstLine = (error = '') => error.split('\n', 1)[0]!

function State({ job }: { job: Job }) {
  if (job.state === 'failed') return <Bad>failed</Bad>
  if (job.state === 'stopping') return <Warn>stopping</Warn>
  if (job.state === 'waiting') return <Warn>{job.failures ? 'restarts soon' : 'waits for a worker'}</Warn>
  if (job.stalled_on) return <Bad>stalled</Bad>
  return isSlow(job) ? <Warn>slow</Warn> : <>{job.state}</>
}

function sentenceOf(jobs: Job[], workers: Worker[] | null) {
  const failed = jobs.filter((job) => job.state === 'failed')
  if (failed.length) {
    return <><Bad>{plural(failed.length, 'job')}</Bad> {failed.length === 1 ? 'has' : 'have'} failed{failed.length === 1 && <>: <span class="named">{failed[0]!.name}</span></>}.</>
  }
  const stalled = jobs.filter((job) => job.stalled_on)
  if (stalled.length) {
    return <><Bad>{plural(stalled.length, 'job')}</Bad> {stalled.length === 1 ? <>is stalled: <span class="named">{stalled[0]!.name}</span> waits for <span class="named">{stalled[0]!.stalled_on}</span></> : 'are stalled'}.</>
  }
  const waiting = jobs.filter((job) => job.state === 'waiting').length
  if (waiting) {
    const why = workers && !workers.length ? 'because no worker runs' : 'for a worker or for a restart'
    return <><Warn>{plural(waiting, 'job')}</Warn> {waiting === 1 ? 'waits' : 'wait'}, {why}.</>
  }
  const slow = jobs.filter(isSlow)
  if (slow.length) return <><Warn>{plural(slow.length, 'job')}</Warn> {slow.length === 1 ? <>cannot keep up: <span class="named">{slow[0]!.name}</span></> : 'cannot keep up'}.</>
  const running = jobs.filter((job) => job.state === 'running').length
  return running ? `${plural(running, 'job')} ${running === 1 ? 'runs' : 'run'}.` : 'No job runs.'
}

function AllJobs() {
  const prefix = route.value.query.get('prefix') ?? ''
  const { data, refusal } = useFetched<{ jobs: Job[] }>((signal) => ask('/v1/jobs', { query: { prefix }, signal }), every, [prefix])
  const workers = useFetched<{ workers: Worker[] }>((signal) => ask('/v1/stream-workers', { signal }), every, []).data?.workers ?? null
  useMemo(() => data && remember(data.jobs), [data])
  const rows = useMemo(() => [...(data?.jobs ?? [])].sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state)), [data])
  return (
    <Page title="Streams" command={`quorate stream list${prefix ? ` ${quoted(prefix)}` : ''}`} sentence={data && sentenceOf(rows, workers)}>
      {(data || refusal) && <Filter value={prefix} onChange={(value) => filter('prefix', value)} placeholder="Filter by prefix" note={data && `${plural(rows.length, 'job')}, problems first`} />}
      {refusal && !data && <Refused refusal={refusal} listed="jobs" />}
      {data && (
        <>
          <Table
            label="Jobs"
            rows={rows}
            keyOf={idOf}
            empty={
              prefix ? (
                <Nothing text={<>No job starts with <b class="mono">{prefix}</b>.</>}>
                  <button class="link" onClick={() => filter('prefix', '')}>Clear the filter</button>
                </Nothing>
              ) : (
                <Nothing text="No jobs yet. A job is a SQL script that runs until its input ends." command="quorate stream submit job.sql" />
              )
            }
            columns={[
              { title: 'Job', class: 'half', cell: (job) => <a class="mono cut" href={linkTo(job)}>{job.name}</a> },
              { title: 'State', cell: (job) => <State job={job} /> },
              { title: 'Rows per second', number: true, cell: (job) => count(job.state === 'running' && job.checkpoint ? job.rows_per_second : null) },
              { title: 'Rows', number: true, wide: true, class: 'spare', cell: (job) => count(job.rows) },
              { title: 'Checkpoint', number: true, wide: true, cell: (job) => (job.checkpoint ? `${duration(job.checkpoint_age_ms)} ago` : unknown) },
              { title: 'Worker or error', wide: true, class: 'half', cell: (job) => (job.error && job.state !== 'running' ? <span class="cut">{firstLine(job.error)}</span> : <span class="mono cut">{job.worker ?? ''}</span>) },
            ]}
          />
          <Section title="Workers" note="processes that run jobs; start more on any host" />
          <Table
            label="Workers"
            rows={workers ?? []}
            keyOf={idOf}
            empty={workers ? <Nothing text="No worker runs." command="quorate stream worker" /> : ' '}
            columns={[
              { title: 'Worker', cell: (worker) => <span class="mono">{worker.name}</span> },
              { title: 'Pool', wide: true, cell: (worker) => worker.pool },
              { title: 'Jobs', number: true, cell: (worker) => `${count(worker.jobs)} of ${count(worker.slots)}` },
              { title: 'Since', number: true, wide: true, cell: (worker) => moment(worker.joined_at_ms) },
            ]}
          />
        </>
      )}
      {data && <RedisCollections type="stream" note="A Redis stream (XADD) is a key, not a job. Open one to see its entries and consumer groups." />}
    </Page>
  )
}
