// SPDX-License-Identifier: Apache-2.0
import { useSignal } from '@preact/signals'
import { useRef } from 'preact/hooks'
import { ask, notAllowed } from '../api'
import { bytes, count, duration, latency, plural, text, unknown, type Maybe, type Quantity } from '../format'
import { diskOf, isBehind, memoryOf, nodesOf, problemOf, sentence, spillOf } from '../health'
import { cluster, type Node } from '../live'
import { Act, type Action } from '../parts/action'
import { capacityText, Disk, Memory } from '../parts/capacity'
import { Cells, groupColours } from '../parts/cells'
import { Chart } from '../parts/chart'
import { Fact } from '../parts/fact'
import { History } from '../parts/history'
import { Amount, Bad, Legend, Page, Section, Warn } from '../parts/page'
import { extended, type Line, type Series } from '../parts/series'
import { Table } from '../parts/table'
import { link, route } from '../router'

function stateOf(node: Node) {
  const problem = problemOf(node) || (node.state === 'active' ? '' : node.state)
  return problem ? <Warn>{problem}</Warn> : 'healthy'
}

interface Changed {
  replicas_to_move: number
  leaders_to_move: number
}
const moved = ({ replicas_to_move: replicas, leaders_to_move: leaders }: Changed) =>
  `${plural(replicas, 'replica')} and ${plural(leaders, 'leader')} will move. This page shows how far it is.`

const rebalance: Action = {
  title: 'Rebalance',
  verb: 'Rebalance',
  effect: 'Computes again which node holds and leads which group, and moves what differs.',
  command: 'quorate cluster rebalance',
  run: async () => moved(await ask('/cluster/rebalance', { method: 'POST' })),
}

function removal(node: Node): Action {
  const force = !node.alive
  return {
    title: `Remove node ${node.id}`,
    verb: 'Remove the node',
    danger: true,
    confirm: String(node.id),
    effect: force
      ? `Node ${node.id} does not respond. It is removed at once, and its ${plural(node.replicas, 'replica')} are made again on other nodes. Do this only if the host will not come back.`
      : `Moves ${plural(node.replicas, 'replica')} to other nodes, then removes the node. It ends by itself.`,
    command: `quorate cluster delete-node ${node.id}${force ? ' --force' : ''}`,
    run: async () => moved(await ask(`/cluster/nodes/${node.id}`, { method: 'DELETE', query: { force: force || undefined } })),
  }
}

export default function Nodes() {
  const now = cluster.value
  const id = route.value.name
  if (!now) return <Page title="Nodes" command="quorate cluster status" />
  const nodes = nodesOf(now)
  if (id) {
    const node = nodes.find((row) => String(row.id) === id)
    return node ? <OneNode key={node.id} node={node} /> : <Page title="Nodes" command="quorate cluster status" sentence={`There is no node ${id}.`}><a href={link('nodes')}>All nodes</a></Page>
  }
  return (
    <Page title="Nodes" command="quorate cluster status" sentence={sentence(now)} aside={<><AddNode /><Act of={rebalance} disabled={notAllowed()} /></>}>
      {now.redundancy && <p class="redundancy">{now.redundancy}</p>}
      {now.warnings.map((warning) => <p key={warning}><Warn>{warning}</Warn></p>)}
      <Table
        label="Nodes"
        rows={nodes}
        keyOf={(node) => String(node.id)}
        columns={[
          { title: 'Node', class: 'narrow', cell: (node) => <a href={link('nodes', String(node.id))}><b>{node.id}</b></a> },
          { title: 'Address', cell: (node) => <span class="mono">{node.http || node.raft}</span> },
          { title: 'Redis', wide: true, cell: (node) => <span class="mono">{node.resp || unknown}</span> },
          { title: 'State', cell: stateOf },
          ...(nodes.some(siteOf) ? [{ title: 'Zone and host', wide: true, class: 'spare', cell: siteOf }] : []),
          { title: 'Leads', number: true, cell: (node) => count(node.leads) },
          { title: 'Lag', number: true, wide: true, cell: (node) => <Amount of={node.lag == null ? [unknown, ''] : [count(node.lag), 'ms']} class={isBehind(node) ? 'warn' : ''} /> },
          { title: 'Disk sync, p99', number: true, wide: true, cell: (node) => <Amount of={latency(node.sync)} /> },
          { title: 'CPU', number: true, wide: true, cell: (node) => <Amount of={node.cpu == null ? [unknown, ''] : [count(node.cpu), '%']} /> },
          { title: 'Memory for data', wide: true, cell: (node) => <Memory node={node} /> },
          { title: 'Disk', wide: true, cell: (node) => <Disk node={node} /> },
          { title: 'Version', wide: true, class: 'spare', cell: (node) => node.version ?? unknown },
        ]}
      />
      {nodes.length > 1 && nodes.length <= matrixNodesMax && <RoundTrips rows={nodes} columns={nodes} />}
    </Page>
  )
}

/** A larger cluster shows the round trips on the page of each node. */
const matrixNodesMax = 12

const siteOf = (node: Node) => [node.zone, node.host].filter(Boolean).join(' / ')

function RoundTrips({ rows, columns }: { rows: Node[]; columns: Node[] }) {
  const trip = (from: Node, to: Node) => {
    const millis = from.trips?.find(([id]) => id === to.id)?.[1]
    return millis == null ? <span class="faint">{unknown}</span> : <Amount of={[millis ? count(millis) : '< 1', 'ms']} />
  }
  return (
    <>
      <Section title="Round trips" />
      <Table
        label="Round trips"
        rows={rows}
        keyOf={(node) => String(node.id)}
        columns={[
          { title: 'From', cell: (node) => <><b>{node.id}</b> <span class="faint">{node.zone}</span></> },
          ...columns.map((to) => ({ title: `To ${to.id}`, number: true, wide: columns.length > 3, cell: (from: Node) => trip(from, to) })),
        ]}
      />
    </>
  )
}

const every = 2000
const kib = (value: Maybe) => value && value / 1024
const ofKib = (value: number | null): Quantity => bytes(value && value * 1024)
/** A chart's lines of reference are round numbers in the unit of its points. */
const inMib = (line: Line): Line => ({ ...line, points: line.points.map((value) => value && value / 1024), now: line.now && line.now / 1024 })
const scale = (format: (value: number | null) => Quantity) => ({ format, label: (value: number) => text(format(value)) })

function Charts({ node }: { node: Node }) {
  const seen = useRef<Series<'cpu_percent' | 'memory_kib' | 'sent_kib_per_second' | 'received_kib_per_second'>>(undefined)
  seen.current = extended(seen.current, every, {
    cpu_percent: node.cpu,
    memory_kib: kib(node.memory),
    sent_kib_per_second: kib(node.sent_bytes_per_second),
    received_kib_per_second: kib(node.received_bytes_per_second),
  })
  return (
    <History object={{ service: 'node', name: String(node.id) }} seen={seen.current} class="four">
      {(line) => (
        <>
          <Chart {...line('cpu_percent')} {...scale((value) => [count(value), value == null ? '' : '%'])} title="CPU, of one core" brief="CPU" />
          <Chart {...inMib(line('memory_kib'))} {...scale((value) => ofKib(value && value * 1024))} title="Resident memory" brief="Memory" />
          <Chart {...line('sent_kib_per_second')} {...scale(ofKib)} title="Sent to other nodes per second" brief="Sent/s" />
          <Chart {...line('received_kib_per_second')} {...scale(ofKib)} title="Received from them per second" brief="Received/s" />
        </>
      )}
    </History>
  )
}

function OneNode({ node }: { node: Node }) {
  const lost = cluster.value?.leaderless
  const others = nodesOf(cluster.value!).filter((other) => other.id !== node.id)
  const up = node.started && duration(Date.now() - node.started)
  return (
    <Page
      name={`Node ${node.id}`}
      title={<><a href={link('nodes')}>Nodes</a> / <span>{node.id}</span></>}
      command="quorate cluster status"
      aside={<Act of={removal(node)} disabled={notAllowed()} />}
      sentence={
        !node.alive ? <><Warn>Node {node.id} does not respond.</Warn> {lost ? <Bad>{plural(lost, 'group')} {lost === 1 ? 'has' : 'have'} no leader.</Bad> : 'The other nodes go on without it.'}</>
        : node.unready ? <Warn>Node {node.id} is not ready: {node.unready}.</Warn>
        : isBehind(node) ? <>Node {node.id} is <Warn>{duration(node.lag)} behind</Warn>. Its disk needs {text(latency(node.sync))} for a sync.</>
        : `The replicas of node ${node.id} are up to date.`
      }
    >
      <Charts node={node} />
      <dl class="card facts">
        <Fact title="State" value={node.alive ? node.state : 'does not respond'} warn={!node.alive} />
        <Fact title="Up" value={up || unknown} />
        <Fact title="Leads" value={plural(node.leads, 'group')} />
        <Fact title="Replicas" value={count(node.replicas)} />
        <Fact title="Memory for data" value={capacityText(memoryOf(node))} />
        <Fact title="Spilled to disk" value={capacityText(spillOf(node))} />
        <Fact title="Cold reads" value={node.cold_reads == null ? unknown : count(node.cold_reads)} />
        <Fact title="Disk" value={capacityText(diskOf(node))} />
        <Fact title="Disk sync, p99" value={text(latency(node.sync))} />
      </dl>
      <Section title="Groups" note={<Legend of={groupColours} />} aside={<a href={link('groups', '', { node: String(node.id) })}>List them</a>} />
      <div class="card pad"><Cells of={node} /></div>
      <Section title="Addresses" />
      <dl class="card facts">
        <Fact title="Redis" value={node.resp || unknown} />
        <Fact title="HTTP" value={node.http || unknown} />
        <Fact title="Between nodes" value={node.raft} />
        <Fact title="Zone and host" value={siteOf(node) || unknown} />
        <Fact title="Version" value={node.version ?? unknown} />
      </dl>
      {others.length > 0 && <RoundTrips rows={others} columns={[node]} />}
    </Page>
  )
}

function AddNode() {
  const raft = useSignal('')
  const http = useSignal('')
  const field = (title: string, value: typeof raft, hint: string) => (
    <label class="field">
      {title}
      <input value={value.value} onInput={(event) => (value.value = event.currentTarget.value)} placeholder={hint} spellcheck={false} />
    </label>
  )
  const of: Action = {
    title: 'Add a node',
    verb: 'Add the node',
    effect: 'Announces a node. It gets its share of the replicas once it runs and has caught up.',
    fields: () => <>{field('Address between nodes', raft, '10.0.0.4:9004')}{field('HTTP address', http, '10.0.0.4:8004')}</>,
    command: () => `quorate cluster add-node ${raft.value || 'HOST:PORT'}${http.value ? ` --http ${http.value}` : ''}`,
    run: async () => {
      const { node } = await ask<{ node: number }>('/cluster/nodes', { method: 'POST', json: { raft: raft.value, ...(http.value && { http: http.value }) } })
      return <>It is node {node}. Start it there with <code>node = {node}</code> and <code>cluster.join</code> in its configuration.</>
    },
  }
  return <Act of={of} disabled={notAllowed() && ''} />
}
