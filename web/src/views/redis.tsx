// SPDX-License-Identifier: Apache-2.0
import { redisCli } from '../addresses'
import { ask, notAllowed, Refusal, request } from '../api'
import { count, duration, latency, moment, percent, plural, text, unknown } from '../format'
import { nodesOf } from '../health'
import { cluster, node, sumOverNodes, type Node } from '../live'
import { Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Page, Section, Warn } from '../parts/page'
import { Prompt } from '../parts/prompt'
import { RedisFacts } from '../parts/redis'
import { Table } from '../parts/table'
import { parseReply, textOf } from '../resp'
import { top } from '../usage'

export default function Redis() {
  const now = cluster.value
  const address = now?.nodes[node.value]?.resp
  const command = address ? `${redisCli(address)} info` : 'quorate top'
  if (!now) return <Page title="Redis" command={command} />
  const clients = sumOverNodes(now, 'redis_clients')
  return (
    <Page
      title="Redis"
      command={command}
      sentence={clients ? `${plural(clients, 'Redis client')} ${clients === 1 ? 'is' : 'are'} connected.` : 'No Redis client is connected.'}
    >
      <RedisFacts now={now} />
      <Prompt />
      <Section title="Slowest commands" note="from the SLOWLOG of each live node, in all keyspaces" />
      {notAllowed() ? <p class="second">{notAllowed()}</p> : <SlowCommands />}
      <Section title="Nodes" note="every node accepts every command" />
      <Table<Node>
        label="Redis by node"
        rows={nodesOf(now)}
        keyOf={(row) => String(row.id)}
        columns={[
          { title: 'Node', class: 'narrow', cell: (row) => <b>{row.id}</b> },
          { title: 'Redis address', cell: (row) => <span class="mono">{row.resp || unknown}</span> },
          { title: 'Clients', number: true, cell: (row) => count(row.redis_clients) },
          { title: 'Blocked', number: true, cell: (row) => count(row.redis_blocked) },
          { title: 'Channels', number: true, wide: true, cell: (row) => count(row.redis_channels) },
          { title: 'Hit rate since start', number: true, wide: true, cell: ({ redis_hits: hits = 0, redis_misses: misses = 0 }) => percent(hits, hits + misses) },
        ]}
      />
      <Section title="Clients" note={`from CLIENT LIST, at all nodes${notAllowed() ? '; only your own' : ''}`} />
      <Clients />
    </Page>
  )
}

/** The fields of a line of CLIENT LIST. */
type Client = Partial<Record<string, string>>

async function listClients(signal: AbortSignal): Promise<Client[]> {
  const response = await request('/v1/redis', { method: 'POST', body: 'CLIENT LIST', signal })
  const reply = parseReply(new Uint8Array(await response.arrayBuffer()))
  const lines = textOf(reply) ?? ''
  if (reply.kind === 'error') throw new Refusal('permission_denied', lines, 'no', 403)
  const fieldsOf = (line: string): Client => Object.fromEntries([...line.matchAll(/([^ =]+)=(\S*)/g)].map(([, name, value]) => [name, value]))
  // This request has a connection too.
  return lines.split('\n').map(fieldsOf).filter(({ id, cmd, age }) => id && !(cmd === 'client|list' && age === '0'))
}

function stateOf({ flags = '', idle }: Client) {
  if (flags.includes('b')) return 'blocked'
  if (flags.includes('P')) return 'subscribed'
  return idle === '0' ? 'active' : `idle for ${duration(1000 * Number(idle))}`
}

function Clients() {
  const { data, refusal } = useFetched(listClients, 10_000, [])
  if (!data) return refusal && <p class="second">{refusal.message}</p>
  return (
    <Table
      label="Clients"
      rows={data}
      keyOf={(client) => client.id!}
      empty="There are no clients."
      columns={[
        { title: 'Address', cell: (client) => <span class="mono">{client.addr}</span> },
        { title: 'Name', class: 'grow', cell: (client) => <span class="cut">{client.name} <span class="second">{client['lib-name']} {client['lib-ver']}</span></span> },
        { title: 'Connected to', wide: true, cell: (client) => <span class="mono">{client.laddr}</span> },
        { title: 'User', wide: true, class: 'spare', cell: (client) => client.user },
        { title: 'Age', number: true, wide: true, class: 'spare', cell: (client) => duration(1000 * Number(client.age)) },
        { title: 'Commands', number: true, wide: true, cell: (client) => count(Number(client['tot-cmds'])) },
        { title: 'Last command', wide: true, cell: (client) => <span class="mono">{client.cmd?.replace('|', ' ').toUpperCase()}</span> },
        { title: 'State', cell: stateOf },
      ]}
    />
  )
}

interface SlowLog {
  node: number
  commands?: { id: number; at_ms: number; duration_us: number; keyspace_id: number; client: string; words: string[] }[]
}

function SlowCommands() {
  const { data, refusal } = useFetched<{ nodes: SlowLog[] }>((signal) => ask('/cluster/slowlog', { signal }), 5000, [])
  const { data: spaces } = useFetched<{ keyspaces: { id: number; name: string }[] }>((signal) => ask('/v1/keyspaces', { query: { limit: 1000 }, signal }), 0, [])
  if (!data) return refusal && <Refused refusal={refusal} />
  return (
    <>
      {data.nodes.map(({ node, commands }) => !commands && <p key={node}><Warn>Node {node} has not sent its slow log.</Warn></p>)}
      <Table
        label="Slowest commands"
        uneven
        rows={top(data.nodes.flatMap(({ node, commands = [] }) => commands.map((command) => ({ ...command, node }))), (row) => row.duration_us)}
        keyOf={(row) => `${row.node}-${row.id}`}
        empty="No Redis command has been slow."
        columns={[
          { title: 'Command', class: 'grow', cell: (row) => <span class="mono cut" title={row.words.join(' ')}>{row.words.join(' ')}</span> },
          { title: 'Duration', number: true, cell: (row) => text(latency(row.duration_us)) },
          { title: 'Keyspace', wide: true, cell: (row) => spaces?.keyspaces.find(({ id }) => id === row.keyspace_id)?.name },
          { title: 'Client', wide: true, cell: (row) => row.client },
          { title: 'Sent to', wide: true, cell: (row) => `node ${row.node}` },
          { title: 'Time', wide: true, cell: (row) => moment(row.at_ms) },
        ]}
      />
    </>
  )
}
