// SPDX-License-Identifier: Apache-2.0
import { signal } from '@preact/signals'
import type { ComponentChildren } from 'preact'
import { redisCli, redisUrl } from '../addresses'
import { ask } from '../api'
import { bytes, count, duration, latency, plural, short, text, unknown } from '../format'
import { longWaitMillis, nodesOf, problemOf, sentence } from '../health'
import { cacheHitRate } from '../hits'
import { copy } from '../keys'
import { cluster, events, minutes, node, seconds, type Cluster, type Event, type Node, type Service } from '../live'
import { Disk, Memory } from '../parts/capacity'
import { Chart, Spark } from '../parts/chart'
import { EventList } from '../parts/events'
import { useFetched } from '../parts/fetched'
import { Amount, Bad, Page, Section, Warn } from '../parts/page'
import { RedisFacts } from '../parts/redis'
import { link } from '../router'
import type { Lock } from '../waits'

const spans = [
  { name: '2 min', data: seconds, length: 120 },
  { name: '10 min', data: seconds, length: 600 },
  { name: '1 h', data: minutes, length: 60 },
  { name: '24 h', data: minutes, length: 1440 },
] as const
const chosenSpan = signal<number | null>(null)

/** A cluster that has just started would fill little of a chart of ten minutes. */
const usualSpan = () => ((seconds.value?.services.all?.rate.length ?? 0) <= spans[0].length ? 0 : 1)
const span = () => chosenSpan.value ?? usualSpan()

/** The first election of a group has no previous leader, and so no detail. */
const isMarked = ({ kind, detail }: Event) => (kind === 'leader' ? detail !== '' : ['down', 'leaderless', 'behind'].includes(kind))

export function Overview() {
  const now = cluster.value
  if (!now) return <Page title="Overview" command="quorate top" />
  const served = now.nodes[node.value]
  return (
    <Page
      title="Overview"
      command="quorate top"
      sentence={sentence(now)}
      aside={
        <>
          <span class="wide">
            Version {served?.version ?? unknown}, up {served?.started ? duration(Date.now() - served.started) : unknown}
          </span>
          <div class="choice wide" role="group" aria-label="Time span">
            {spans.map(({ name }, i) => (
              <button key={name} aria-pressed={span() === i} onClick={() => (chosenSpan.value = i)}>
                {name}
              </button>
            ))}
          </div>
        </>
      }
    >
      <div class="columns lead">
        <Nodes nodes={nodesOf(now)} />
        <Connect now={now} />
      </div>
      <div class="columns">
        <div>
          <Charts now={now} />
          <Section title="Redis" aside={<a href={link('redis')}>Prompt and slow log</a>} />
          <RedisFacts now={now} />
          <Services now={now} />
        </div>
        <aside class="card events" aria-label="Events">
          <div class="head">
            <h2>Events</h2>
            <a href={link('events')}>All events</a>
          </div>
          <EventList events={events.value.filter(({ kind }) => kind !== 'leader').slice(0, 200)} most={12} />
        </aside>
      </div>
    </Page>
  )
}

function Charts({ now }: { now: Cluster }) {
  const { data, length } = spans[span()]!
  const line = data.value?.services.all
  const shared = {
    end: data.value?.end ?? 0,
    step: data.value?.step ?? 1,
    length,
    marks: events.value.filter(isMarked).map((event) => (event.kind === 'leader' ? { ...event, title: 'New leader' } : event)),
  }
  return (
    <div class="card charts">
      <Chart
        {...shared}
        title="Requests per second"
        brief="Requests/s"
        points={line?.rate ?? []}
        format={(value) => [count(value), '']}
        label={short}
        now={now.all.rate}
      />
      <Chart
        {...shared}
        title="Latency, p99"
        brief="p99"
        points={line?.p99 ?? []}
        format={latency}
        label={(micros) => (micros < 1000 ? `${micros} µs` : micros < 1e6 ? `${micros / 1000} ms` : `${micros / 1e6} s`)}
        now={now.all.p99}
      />
    </div>
  )
}

/** 4 min, 1 h 4 min: of what lasts for long, nobody counts the seconds. */
const minutesOf = (millis: number) => duration(millis - (millis % 60_000))

const waitsEvery = 5000

/** For how long the first of those who wait for a lock has waited, if that is long. */
function LongestWait() {
  const { data } = useFetched<{ now_ms: number; rows: Lock[] }>((signal) => ask('/v1/locks:busy', { signal }), waitsEvery, [])
  const waiters = data?.rows.flatMap((lock) => lock.waiters) ?? []
  const longest = data ? data.now_ms - Math.min(data.now_ms, ...waiters.map((waiter) => waiter.since_ms)) : 0
  return longest > longWaitMillis ? <>, <Warn>1 for {minutesOf(longest)}</Warn></> : null
}

/** What a service says of itself, in a few words. */
const states: Record<string, (service: Service) => ComponentChildren> = {
  keys: ({ keys, bytes: size }) => (keys ? `${short(keys)} ${keys === 1 ? 'key' : 'keys'}, ${text(bytes(size))}` : 'no keys'),
  locks: ({ held, waiting }) => (held ? <>{count(held)} held, {count(waiting)} waiting{waiting ? <LongestWait /> : ''}</> : 'none held'),
  queues: ({ ready, dead, queues }) =>
    queues ? (
      <>
        {count(ready)} ready{dead ? <>, <Warn>{count(dead)} dead</Warn></> : ''}
      </>
    ) : (
      'no queues'
    ),
  cache: ({ entries, hits, misses }) => (entries || hits ? `${hits || misses ? `${cacheHitRate.value} hits, ` : ''}${short(entries)} entries` : 'empty'),
  runs: ({ runs, running, waiting }) =>
    running || waiting ? `${plural(running!, 'task')} running, ${count(waiting)} waiting` : runs ? 'no task is running' : 'no runs',
  streams: ({ running, waiting, failed, slow }) =>
    running || waiting || failed ? (
      <>
        {count(running)} running{waiting ? `, ${count(waiting)} waiting` : ''}{failed ? <>, <Bad>{count(failed)} failed</Bad></> : ''}{slow ? <>, <Warn>{count(slow)} slow</Warn></> : ''}
      </>
    ) : (
      'no jobs'
    ),
}

/** What only leaders know is not known of groups that have none. */
const isKnown = (service: Service, now: Cluster) =>
  !now.leaderless || Object.entries(service).some(([name, value]) => value && !['rate', 'p50', 'p99'].includes(name))

const titles: Record<string, string> = { keys: 'Keys', locks: 'Locks', queues: 'Queues', cache: 'Cache', runs: 'Runs', streams: 'Streams' }

function Services({ now }: { now: Cluster }) {
  const { length } = spans[usualSpan()]
  const rows = Object.keys(titles).flatMap((name) => (now.services[name] ? [[name, now.services[name]] as const] : []))
  return (
    <>
      <Section title="Services" note={`requests per second, and the last ${length / 60} minutes`} />
      <div class="card">
        <table class="plain services">
          <thead>
            <tr>
              <th>Service</th>
              <th class="num">Rate</th>
              <th class="wide" aria-label="Rate over time" />
              <th class="num wide">p50</th>
              <th class="num">p99</th>
              <th class="wide" aria-label="p99 over time" />
              <th>State</th>
            </tr>
          </thead>
          <tbody>
            {rows.map(([name, service]) => {
              const line = seconds.value?.services[name]
              return (
                <tr key={name}>
                  <th scope="row">
                    <a href={link(name)}>{titles[name] ?? name}</a>
                  </th>
                  <td class="num">{count(service.rate)}</td>
                  <td class="wide"><Spark points={line?.rate ?? []} length={length} /></td>
                  <td class="num wide"><Amount of={latency(service.p50)} /></td>
                  <td class="num"><Amount of={latency(service.p99)} /></td>
                  <td class="wide"><Spark points={line?.p99 ?? []} length={length} faint /></td>
                  <td>{isKnown(service, now) ? states[name]?.(service) : unknown}</td>
                </tr>
              )
            })}
          </tbody>
        </table>
      </div>
    </>
  )
}

/** For how long a node does not respond is known if another one has recorded it. */
function Silent({ node }: { node: Node }) {
  const event = events.value.find(({ kind, title }) => /^(down|up|started)$/.test(kind) && title.startsWith(`Node ${node.id} `))
  return <Warn>{event?.kind === 'down' ? `down for ${duration(Date.now() - event.at_ms)}` : 'does not respond'}</Warn>
}

function Nodes({ nodes }: { nodes: Node[] }) {
  const health = (node: Node) => (problemOf(node) ? <Warn>{problemOf(node)}</Warn> : 'healthy')
  return (
    <div class="card">
      <table class="plain nodes" aria-label="Nodes">
        <thead>
          <tr>
            <th>Node</th>
            <th>Health</th>
            <th class="wide">Redis</th>
            <th class="wide">HTTP</th>
            <th>Memory for data</th>
            <th>Disk</th>
            <th class="num spare">CPU</th>
          </tr>
        </thead>
        <tbody>
          {nodes.map((node) => (
            <tr key={node.id}>
              <th scope="row">
                <a href={link('nodes', String(node.id))}>{node.id}</a>
              </th>
              <td>{node.alive || node.state === 'joining' ? health(node) : <Silent node={node} />}</td>
              <td class="mono wide">{node.resp || unknown}</td>
              <td class="mono wide">{node.http || unknown}</td>
              <td><Memory node={node} /></td>
              <td><Disk node={node} /></td>
              <td class="num spare">
                <Amount of={node.cpu == null ? [unknown, ''] : [count(node.cpu), '%']} class={(node.cpu ?? 0) >= 85 ? 'warn' : ''} />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}

function Connect({ now }: { now: Cluster }) {
  const redis = now.nodes[node.value]?.resp || nodesOf(now).find((row) => row.alive && row.resp)?.resp
  const ways = {
    ...(redis && { 'Redis URL': redisUrl(redis), 'Redis shell': redisCli(redis) }),
    HTTP: location.origin,
  }
  return (
    <section class="card connect" aria-label="Connect">
      <div class="head">
        <h2>Connect to any node</h2>
        <a href={link('redis')}>Run a command</a>
      </div>
      <dl>
        {Object.entries(ways).map(([title, way]) => (
          <div key={title}>
            <dt>{title}</dt>
            <dd><code>{way}</code> <button class="link" aria-label={`Copy: ${title}`} onClick={() => copy(way)}>Copy</button></dd>
          </div>
        ))}
      </dl>
    </section>
  )
}
