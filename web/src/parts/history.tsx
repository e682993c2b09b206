// SPDX-License-Identifier: Apache-2.0
// The node's history of a queue, a stream job or a node, and the page's own as a substitute.
import type { ComponentChildren } from 'preact'
import { ask } from '../api'
import { useFetched } from './fetched'
import { lineIn, type Line, type Series } from './series'

interface HistoryProps<Name extends string> {
  object: { service: 'queue' | 'stream' | 'node'; name: string; pool?: string }
  /** What the page has seen. It also provides the current values. */
  seen: Series<Name>
  /** The lines that count the events of a step. They are shown per second. */
  counters?: NoInfer<Name>[]
  class?: string
  children: (line: (name: Name) => Line) => ComponentChildren
  /** The charts of a second card. */
  below?: (line: (name: Name) => Line) => ComponentChildren
}

/** A card with the charts that `children` returns. */
export function History<Name extends string>({ object, seen, counters = [], class: more = '', children, below }: HistoryProps<Name>) {
  const { data: history, refusal } = useFetched<Series<Name>>((signal) => ask('/cluster/history', { query: object, signal }), 1000 * seen.step, Object.values(object))
  const line = (name: Name): Line => {
    const own = lineIn(seen, name)
    if (!history?.points[name]) return own
    const kept = lineIn(history, name)
    const points = counters.includes(name) ? kept.points.map((value) => value && value / history.step) : kept.points
    return { ...kept, points, now: own.now ?? points.at(-1) ?? null }
  }
  const second = below?.(line)
  return (
    <>
      {!history && refusal && object.service !== 'node' && <p class="second caption">These charts start with this page. A node keeps the history of only the 100 most active queues and jobs, and only since its own start.</p>}
      <div class={`card charts low ${more}`}>{children(line)}</div>
      {second && <div class="card charts low">{second}</div>}
    </>
  )
}
