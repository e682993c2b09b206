// SPDX-License-Identifier: Apache-2.0
import { signal, type Signal } from '@preact/signals'
import { useMemo } from 'preact/hooks'
import { ask, notAllowed } from '../api'
import { bytes, count, plural, text, unknown } from '../format'
import { nodesOf } from '../health'
import { cluster } from '../live'
import { Act, type Action } from '../parts/action'
import { Cells, groupColours } from '../parts/cells'
import { Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Bad, Legend, Page, Section, Warn } from '../parts/page'
import { Filter, Table, shown } from '../parts/table'
import { filter, link, route } from '../router'

interface Peer {
  node: number
  active: boolean
  lag_entries: number
}
interface Group {
  id: number
  slot_begin: number
  slot_end: number
  leader: number
  term: number
  requests_per_second?: number
  voters: number[]
  learners: number[]
  pinned?: number
  role?: string
  applied?: number
  memory_bytes?: number
  damaged?: boolean
  peers?: Peer[]
}

interface Keyspace {
  name: string
  database?: number
  placement: { group: number; bytes?: number }[]
}

/** The leaders report the sizes. This node's catalogue is enough, so the list outlasts an outage. */
async function listPartitions(signal: AbortSignal) {
  const all: Keyspace[] = []
  let after: string | undefined
  do {
    const query = { placement: 'true', consistency: 'eventual', limit: 20, after }
    const page: { keyspaces: Keyspace[]; after?: string } = await ask('/v1/keyspaces', { query, signal })
    all.push(...page.keyspaces.filter((keyspace) => !keyspace.database))
    after = page.after
  } while (after)
  return all.flatMap(({ name, placement }) => placement.map((partition) => ({ name, ...partition })))
}

/** In the order in which they are listed. Only its leader knows the peers of a group; `down` are nodes. */
function problemOf(group: Group, down: Set<number>): { rank: number; text: string } {
  if (!group.leader) return { rank: 0, text: 'no leader' }
  if (group.damaged) return { rank: 1, text: 'is being repaired' }
  const inactive = group.peers?.filter((peer) => !peer.active).map((peer) => peer.node) ?? []
  const silent = group.voters.filter((node) => down.has(node) || inactive.includes(node))
  if (silent.length) return { rank: 2, text: `node ${silent.join(', ')} does not respond` }
  if (group.learners.length) return { rank: 3, text: `moves to node ${group.learners.join(', ')}` }
  return { rank: 4, text: '' }
}

function transfer(group: Group): Action {
  const others = group.voters.filter((node) => node !== group.leader)
  const to = signal(others[0]!)
  return {
    title: `Move the leader of group ${group.id}`,
    verb: 'Move the leader',
    effect: `Node ${group.leader} leads the group. Requests wait for some milliseconds while the leader changes. The balancer may undo this; quorate cluster pin lasts.`,
    fields: () => <Choice nodes={others} to={to} />,
    command: () => `quorate cluster transfer ${group.id} ${to.value}`,
    run: async () => {
      await ask('/cluster/transfer', { method: 'POST', json: { group: group.id, to: to.value } })
    },
  }
}

function Choice({ nodes, to }: { nodes: number[]; to: Signal<number> }) {
  return (
    <label class="field">
      New leader
      <select value={to.value} onChange={(event) => (to.value = Number(event.currentTarget.value))}>
        {nodes.map((node) => <option key={node} value={node}>node {node}</option>)}
      </select>
    </label>
  )
}

export default function Groups() {
  const { query } = route.value
  const wanted = query.get('node') ?? ''
  const now = cluster.value
  const down = Object.values(now?.nodes ?? {}).filter((node) => !node.alive).map((node) => node.id)
  // The answer is large where there are many groups: without problems, only the loads need a refresh.
  const every = now?.leaderless || down.length ? 2000 : 5000
  const { data, refusal } = useFetched<{ groups: Group[] }>((signal) => ask('/cluster/status', { signal }), every, [
    every,
    now?.generation,
    now?.leaderless,
    Object.values(now?.nodes ?? {}).map((node) => `${node.leads} ${node.alive}`).join(),
  ])
  const { data: partitions } = useFetched(listPartitions, 5000, [now?.generation])
  const keyspacesOf = useMemo(() => {
    const texts = new Map<number, string[]>()
    for (const { group, name, bytes: size } of partitions ?? []) {
      texts.set(group, [...(texts.get(group) ?? []), size === undefined ? name : `${name} (${text(bytes(size))})`])
    }
    return texts
  }, [partitions])
  const rows = useMemo(() => {
    const node = Number(wanted)
    return (data?.groups ?? [])
      .filter((group) => !node || group.voters.includes(node) || group.learners.includes(node))
      .map((group) => ({ ...group, problem: problemOf(group, new Set(down)) }))
      .sort((a, b) => a.problem.rank - b.problem.rank || a.id - b.id)
  }, [data, wanted, down.join()])
  const all = data?.groups ?? []
  const leaderless = all.filter((group) => !group.leader).length
  const troubled = rows.filter((row) => row.problem.rank < 3).length
  return (
    <Page
      title="Groups"
      command="quorate cluster status --groups"
      sentence={
        !data ? undefined
        : leaderless ? <Bad>{plural(leaderless, 'group')} {leaderless === 1 ? 'has' : 'have'} no leader.</Bad>
        : troubled ? <>All groups have a leader. <Warn>{plural(troubled, 'group')} {troubled === 1 ? 'misses' : 'miss'} a replica.</Warn></>
        : `All ${count(all.length)} groups have a leader and all of their replicas.`
      }
    >
      {refusal && !data && <Refused refusal={refusal} />}
      {now && (
        <>
          <Section title="By node" note={<Legend of={groupColours} />} />
          <dl class="card pad grid">
            {nodesOf(now).map((node) => <div key={node.id}><dt>Node {node.id}</dt><dd><Cells of={node} /></dd></div>)}
          </dl>
        </>
      )}
      {data && (
        <>
          <Filter value={wanted} onChange={(value) => filter('node', value)} placeholder="Filter by node" note={`${shown(rows.length, all.length, 'groups')}, problems first`} />
          <Table
            label="Groups"
            rows={rows}
            uneven={all.length <= 100}
            keyOf={(group) => String(group.id)}
            empty={<>No group has a replica on node {wanted}. <button class="link" onClick={() => filter('node', '')}>Clear the filter</button></>}
            columns={[
              { title: 'Group', class: 'narrow', cell: (group) => <b>{group.id}</b> },
              { title: 'Slots', wide: true, cell: (group) => (group.id === 0 ? 'the cluster’s own state' : `${group.slot_begin} to ${group.slot_end - 1}`) },
              { title: 'Keyspaces', cell: (group) => keyspacesOf.get(group.id)?.join(', ') ?? unknown },
              { title: 'Leader', cell: (group) => <>{group.leader ? <a href={link('nodes', String(group.leader))}>node {group.leader}</a> : <Bad>none</Bad>}{!!group.pinned && <span class="second">, pinned to {group.pinned}</span>}</> },
              { title: 'Requests/s', number: true, cell: (group) => (group.requests_per_second === undefined ? unknown : count(group.requests_per_second)) },
              { title: 'Replicas', cell: (group) => group.voters.join(', ') || unknown },
              { title: 'Term', number: true, wide: true, cell: (group) => count(group.term) },
              { title: 'Memory', number: true, wide: true, cell: (group) => text(bytes(group.memory_bytes)) },
              { title: 'State', cell: ({ problem }) => (problem.rank === 0 ? <Bad>{problem.text}</Bad> : problem.text ? <Warn>{problem.text}</Warn> : <span class="second">complete</span>) },
              { title: 'Action', number: true, wide: true, cell: (group) => group.leader > 0 && group.voters.length > 1 && <Act label="Move leader…" of={transfer(group)} disabled={notAllowed() && ''} /> },
            ]}
          />
        </>
      )}
    </Page>
  )
}
