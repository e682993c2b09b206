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
    const verb = cluster.leaderless === 1 ? 'has' : 'have'
    parts.push(
      <Bad>
        {count(cluster.leaderless)} of {plural(cluster.groups, 'group')} {verb} no leader
        {silent.length ? `: ${names(silent).toLowerCase()} ${silent.length === 1 ? 'does' : 'do'} not respond.` : '.'}
      </Bad>,
      why(silent.length ? 'nodes' : 'groups'),
    )
    return parts.flatMap((part) => [part, ' '])
  }
  parts.push(cluster.groups === 1 ? 'The only group has a leader.' : `All ${count(cluster.groups)} groups have a leader.`)
  if (silent.length) {
    parts.push(<Warn>{names(silent)} {silent.length === 1 ? 'does' : 'do'} not respond.</Warn>, why('nodes'))
  } else if (stall) {
    parts.push(<Warn>{stall}</Warn>)
  } else if (behind.length) {
    parts.push(
      <Warn>{behind.length === 1 ? `Node ${behind[0]!.id} is` : `${names(behind)} are`} {seconds(behind[0]!.lag!)} behind.</Warn>,
      why('nodes'),
    )
  } else if (cluster.warnings.length) {
    parts.push(<Warn>The layout has {plural(cluster.warnings.length, 'warning')}.</Warn>, why('nodes'))
  }
  return parts.flatMap((part) => [part, ' '])
}
