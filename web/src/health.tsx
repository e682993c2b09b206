// SPDX-License-Identifier: Apache-2.0
// What is wrong with the cluster, in words: for the sentence of the overview, and for the navigation.
import type { ComponentChildren } from 'preact'
import { count, duration, plural } from './format'
import type { Cluster, Node } from './live'
import { Bad, Warn } from './parts/page'
import { link } from './router'

/** From here on a node counts as behind. */
const behindMillis = 1000

/** From here on a wait for a lock is worth a look. */
export const longWaitMillis = 60_000

export const isBehind = (node: Node) => node.alive && (node.lag ?? 0) >= behindMillis

export interface Capacity {
  used: number
  limit: number
}

/** At its limit, a node evicts keys or refuses writes that add data. */
export const memoryOf = (node: Node): Capacity | null =>
  node.state_bytes_max ? { used: node.state_bytes ?? 0, limit: node.state_bytes_max } : null

/** The values that have moved from memory to disk. At this limit, the memory fills up. */
export const spillOf = (node: Node): Capacity | null =>
  node.spilled_bytes_max == null ? null : { used: node.spilled_bytes ?? 0, limit: node.spilled_bytes_max }

/** The limit is the size of the file system without the reserve, in which the node refuses to add data. */
export const diskOf = ({ disk_bytes: size, disk_free_bytes: free = 0, disk_reserve_bytes: reserve = 0 }: Node): Capacity | null =>
  size ? { used: size - free, limit: Math.max(1, size - reserve) } : null

export const isNearlyFull = ({ used, limit }: Capacity) => used >= 0.9 * limit

/** Completes the sentence "Node 2 …"; empty for a healthy node. Full memory is normal for a cache. */
export function problemOf(node: Node): string {
  const disk = diskOf(node)
  if (node.state === 'joining') return 'is joining'
  if (!node.alive) return 'does not respond'
  if (isBehind(node)) return 'is behind'
  if (node.unready) return 'is not ready'
  return disk && disk.used >= disk.limit ? 'has a full disk' : ''
}

export const nodesOf = (cluster: Cluster): Node[] =>
  Object.values(cluster.nodes).sort((a, b) => a.id - b.id)

const seconds = (millis: number) =>
  millis < 10_000 ? `${(millis / 1000).toFixed(1)} s` : duration(millis)

const names = (nodes: Node[]) =>
  nodes.length > 3
    ? `${nodes.length} nodes`
    : `${nodes.length === 1 ? 'Node' : 'Nodes'} ${nodes.map((node) => node.id).join(', ').replace(/, (\d+)$/, ' and $1')}`

export function sentence(cluster: Cluster): ComponentChildren {
  const nodes = nodesOf(cluster)
  const silent = nodes.filter((node) => !node.alive && node.state !== 'joining')
  const behind = nodes.filter(isBehind).sort((a, b) => b.lag! - a.lag!)
  const stall = cluster.warnings.find((warning) => warning.startsWith('Writes are slow'))
  const why = (view: string) => (
    <a class="why" href={link(view)}>
      Why?
    </a>
  )
  const parts: ComponentChildren[] = []
  if (cluster.leaderless) {
    const cause = silent.length
      ? `${names(silent).toLowerCase()} ${silent.length === 1 ? 'does' : 'do'} not respond`
      : `${count(cluster.leaderless)} of ${plural(cluster.groups, 'group')} ${cluster.leaderless === 1 ? 'has' : 'have'} no leader`
    const effect = cluster.leaderless === cluster.groups ? 'The cluster is unavailable' : 'Some data is unavailable'
    return [<Bad>{effect}: {cause}.</Bad>, ' ', why(silent.length ? 'nodes' : 'groups')]
  }
  const troubled = nodes.filter((node) => problemOf(node))
  const healthy = nodes.length - troubled.length
  parts.push(nodes.length === 1 && healthy ? 'The only node is healthy.' : `${healthy} of ${plural(nodes.length, 'node')} ${healthy === 1 ? 'is' : 'are'} healthy.`)
  if (silent.length) {
    parts.push(<Warn>{names(silent)} {silent.length === 1 ? 'does' : 'do'} not respond.</Warn>, why('nodes'))
  } else if (stall) {
    parts.push(<Warn>{stall}</Warn>)
  } else if (behind.length) {
    parts.push(
      <Warn>{behind.length === 1 ? `Node ${behind[0]!.id} is` : `${names(behind)} are`} {seconds(behind[0]!.lag!)} behind.</Warn>,
      why('nodes'),
    )
  } else if (troubled.length) {
    parts.push(<Warn>Node {troubled[0]!.id} {problemOf(troubled[0]!)}.</Warn>, why('nodes'))
  } else if (cluster.warnings.length) {
    parts.push(<Warn>The layout has {plural(cluster.warnings.length, 'warning')}.</Warn>, why('nodes'))
  }
  return parts.flatMap((part) => [part, ' '])
}
