// SPDX-License-Identifier: Apache-2.0
import { useRef } from 'preact/hooks'
import { ask } from '../api'
import { bytes, count, duration, percent, plural, quoted, short, text, unknown } from '../format'
import { cacheSeries } from '../hits'
import { cluster } from '../live'
import { Chart } from '../parts/chart'
import { Nothing, Refused } from '../parts/empty'
import { Fact } from '../parts/fact'
import { useFetched } from '../parts/fetched'
import { Page, Section, Warn } from '../parts/page'
import { lineIn } from '../parts/series'
import { Table } from '../parts/table'
import { link, route } from '../router'

/** Of the entries, in the order in which they are drawn. A server tells those that it has. */
const states = ['modified', 'exclusive', 'shared', 'invalid'] as const
type State = (typeof states)[number]

/** Of one node. */
interface Usage extends Partial<Record<State, number>> {
  node?: number
  entries: number
  bytes: number
  hits: number
  misses: number
  evictions: number
  invalidations: number
}
interface Info {
  entries_max: number
  bytes_max: number
  eviction: string
  ttl_ms: number
  /** Where the values are that no node has in its memory. */
  backing?: 'keyspace' | 'none' | 'redis'
  redis?: string
  backing_keyspace?: string
  write_back_ms?: number
  nodes: Usage[]
}
interface Region extends Info {
  name: string
}

const every = 2000
/** A region is a keyspace, and there is no list of those that are cached: so many are asked. */
const regionsMax = 50

export default function Caches() {
  return route.value.name ? <OneRegion name={route.value.name} /> : <AllRegions />
}

const sum = (usages: Usage[], name: Exclude<keyof Usage, 'node'>) => usages.reduce((all, usage) => all + (usage[name] ?? 0), 0)
const readsOf = (usages: Usage[]) => sum(usages, 'hits') + sum(usages, 'misses')
const hitRateOf = (usages: Usage[]) => percent(sum(usages, 'hits'), readsOf(usages))
const hasBeenUsed = ({ nodes }: Info) => readsOf(nodes) + sum(nodes, 'entries') > 0
const summaryOf = (usages: Usage[]) =>
  readsOf(usages) ? `Since the nodes started, they have answered ${hitRateOf(usages)} of the reads from their own memory.` : 'No value has been read yet.'

async function regionsOf(signal: AbortSignal): Promise<Region[]> {
  const { keyspaces } = await ask<{ keyspaces: { name: string; database?: number }[] }>('/v1/keyspaces', { query: { limit: regionsMax }, signal })
  // The databases of Redis are listed as keyspaces, but cannot be cached.
  const asked = keyspaces.filter(({ database }) => database === undefined).map(async ({ name }) => ({ name, ...(await ask<Info>(`/v1/caches/${encodeURIComponent(name)}`, { signal })) }))
  const found = await Promise.allSettled(asked)
  const [first] = found
  if (first?.status === 'rejected' && found.every(({ status }) => status === 'rejected')) throw first.reason
  return found.flatMap((each) => (each.status === 'fulfilled' && hasBeenUsed(each.value) ? [each.value] : []))
}

/** The share of each state, as a bar and in words. */
function States({ of: usages }: { of: Usage[] }) {
  const entries = sum(usages, 'entries')
  const there = states.filter((state) => sum(usages, state))
  if (!entries) return <span class="faint">empty</span>
  const shares = there.map((state) => `${percent(sum(usages, state), entries)} ${state}`).join(', ')
  return (
    <span class="states">
      <span class="progress" aria-hidden="true">{there.map((state) => <i key={state} class={state} style={{ width: `${(100 * sum(usages, state)) / entries}%` }} />)}</span>
      <span class="second">{shares}</span>
    </span>
  )
}

function Charts() {
  const series = cacheSeries.value
  return (
    <div class="card charts">
      <Chart {...lineIn(series, 'percent')} title="Hit rate over 20 seconds" brief="Hit rate" format={(value) => (value === null ? [unknown, ''] : [percent(value, 100), ''])} label={(value) => `${value} %`} />
      <Chart {...lineIn(series, 'reads')} title="Reads per second" brief="Reads/s" format={(value) => [count(value), '']} label={short} />
    </div>
  )
}

function AllRegions() {
  const { data, refusal } = useFetched(regionsOf, every, [])
  const delayed = cluster.value?.services.cache?.delayed_writes
  return (
    <Page
      title="Cache"
      command="quorate cache info default"
      aside={data && data.length > 0 && <span>{plural(data.length, 'region')}{delayed != null && <>; {plural(delayed, 'write')} waited until copies were dropped</>}</span>}
      sentence={data && (data.length ? summaryOf(data.flatMap(({ nodes }) => nodes)) : 'The cache API has no copies of values.')}
    >
      {refusal && !data && <Refused refusal={refusal} />}
      {data && data.length > 0 && <><Charts /><Section title="Regions" note="hits and reads since the nodes started" /></>}
      {data && (
        <Table
          label="Regions"
          rows={data}
          keyOf={(region) => region.name}
          empty={<Nothing text={<>This page shows the copies that nodes keep for reads through the cache API, such as CACHE.GET. A plain GET needs no copy; its hit rate is under <a href={link('redis')}>Redis</a>.</>} command="quorate cache get default greeting" />}
          columns={[
            { title: 'Region', class: 'half', cell: (region) => <a class="mono cut" href={link('cache', region.name)}>{region.name}</a> },
            { title: 'Hits', number: true, cell: ({ nodes }) => <b>{hitRateOf(nodes)}</b> },
            { title: 'Reads', number: true, cell: ({ nodes }) => count(readsOf(nodes)) },
            { title: 'Entries', number: true, wide: true, cell: ({ nodes }) => count(sum(nodes, 'entries')) },
            { title: 'Memory', number: true, wide: true, cell: ({ nodes }) => text(bytes(sum(nodes, 'bytes'))) },
            { title: 'Stored in', wide: true, class: 'spare', cell: (region) => <span class="second">{storeOf(region)}</span> },
            { title: 'State of the entries', wide: true, class: 'spare', cell: ({ nodes }) => <States of={nodes} /> },
          ]}
        />
      )}
    </Page>
  )
}

const storeOf = ({ backing, redis, backing_keyspace: keyspace, write_back_ms: writeBack }: Info) =>
  backing === 'none' ? 'memory only' : `${backing === 'redis' ? `Redis ${redis}` : `keyspace ${keyspace ?? ''}`.trim()}${writeBack ? `, every ${duration(writeBack)}` : ''}`

const stepsMax = 12

/** The MESI states that this page has seen, while no node has more than one entry: the walk of a single key. */
function Walk({ nodes }: { nodes: Usage[] }) {
  const seen = useRef<{ number: number; byNode: Record<string, State> }[]>([])
  if (nodes.some((node) => node.entries > 1)) {
    seen.current = []
    return null
  }
  const byNode = Object.fromEntries(nodes.map((node) => [String(node.node), states.find((state) => node[state]) ?? 'invalid']))
  const last = seen.current.at(-1)
  if (JSON.stringify(byNode) !== JSON.stringify(last?.byNode)) seen.current = [...seen.current, { number: (last?.number ?? 0) + 1, byNode }].slice(-stepsMax)
  if (seen.current.length < 2) return null
  type Step = (typeof seen.current)[number]
  return (
    <>
      <Section title="MESI states" note="the state of each node’s only entry, sampled every two seconds; a node without an entry counts as invalid" />
      <Table
        label="MESI states"
        rows={seen.current}
        keyOf={(step) => String(step.number)}
        columns={[
          { title: 'Step', class: 'narrow', cell: (step) => step.number },
          ...Object.keys(byNode).map((node) => ({ title: `Node ${node}`, cell: (step: Step) => <span class={step.byNode[node] === 'invalid' ? 'second' : ''}>{step.byNode[node]}</span> })),
        ]}
      />
    </>
  )
}

function OneRegion({ name }: { name: string }) {
  const { data, refusal } = useFetched<Info>((signal) => ask(`/v1/caches/${encodeURIComponent(name)}`, { signal }), every, [name])
  const nodes = data?.nodes ?? []
  const full = data ? nodes.filter((node) => node.entries >= data.entries_max || node.bytes >= 0.95 * data.bytes_max) : []
  const isFull = full.length > 0 && <Warn>{full.length === 1 ? `Node ${full[0]!.node} is` : `${full.length} nodes are`} full.</Warn>
  return (
    <Page
      name={name}
      title={<><a href={link('cache')}>Cache</a> / <span>{name}</span></>}
      command={`quorate cache info ${quoted(name)}`}
      sentence={data && (hasBeenUsed(data) ? <>{summaryOf(nodes)} {isFull}</> : 'No node has a copy of a value yet.')}
    >
      {refusal && !data && <Refused refusal={refusal} />}
      {data && (
        <>
          <dl class="card facts">
            <Fact title="Reads" value={count(readsOf(nodes))} />
            <Fact title="Entries" value={count(sum(nodes, 'entries'))} />
            <Fact title="Memory" value={text(bytes(sum(nodes, 'bytes')))} />
            <Fact title="Limits of a node" value={`${count(data.entries_max)} entries, ${text(bytes(data.bytes_max))}`} />
            <Fact title="Stored in" value={storeOf(data)} />
            <Fact title="Eviction" value={data.eviction} />
            <Fact title="TTL" value={data.ttl_ms ? duration(data.ttl_ms) : 'none'} />
          </dl>
          <Section title="Nodes" note="hits and reads since each node started; the leader of a key needs no entry for a hit" />
          <Table
            label="Nodes"
            rows={nodes}
            keyOf={(node) => String(node.node)}
            columns={[
              { title: 'Node', class: 'narrow', cell: (node) => <a href={link('nodes', String(node.node))}><b>{node.node}</b></a> },
              { title: 'Hits', number: true, cell: (node) => <b>{hitRateOf([node])}</b> },
              { title: 'Reads', number: true, cell: (node) => count(readsOf([node])) },
              { title: 'Entries', number: true, cell: (node) => count(node.entries) },
              { title: 'Memory', number: true, wide: true, cell: (node) => text(bytes(node.bytes)) },
              { title: 'Evicted', number: true, wide: true, cell: (node) => count(node.evictions) },
              { title: 'Invalidated', number: true, wide: true, cell: (node) => count(node.invalidations) },
              { title: 'State of the entries', wide: true, class: 'spare', cell: (node) => <States of={[node]} /> },
            ]}
          />
          <Walk key={name} nodes={nodes} />
        </>
      )}
    </Page>
  )
}
