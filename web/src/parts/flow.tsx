// SPDX-License-Identifier: Apache-2.0
// A stream job as a graph, from the tables that it reads to those that it writes. Bars show how busy
// each thread is with a step; amber edges lead to the one that the others wait for.
import dagre from '@dagrejs/dagre'
import { useMemo } from 'preact/hooks'
import { before, type Bottleneck, type Step } from '../flow'
import { count } from '../format'

const width = 176
/** A wide graph shrinks to fit the page. Below this scale it would be unreadable, so it scrolls. */
const scaleMin = 0.7
const bars = { top: 44, height: 30, all: 66, most: 22 }

interface Place {
  x: number
  y: number
}

const heightOf = (steps: Step[]) => (steps.some(({ load }) => load) ? 84 : 46)

function layout(steps: Step[]): { places: Place[]; width: number; height: number } {
  const graph = new dagre.graphlib.Graph()
  const height = heightOf(steps)
  graph.setGraph({ rankdir: 'LR', nodesep: 34, ranksep: 52, marginx: 2, marginy: 4 })
  graph.setDefaultEdgeLabel(() => ({}))
  steps.forEach((_, i) => graph.setNode(String(i), { width, height }))
  steps.forEach(({ inputs }, i) => inputs.forEach((input) => graph.setEdge(String(input), String(i))))
  dagre.layout(graph)
  const size = graph.graph()
  const places = steps.map((_, i) => {
    const { x, y } = graph.node(String(i))
    return { x: x - width / 2, y: y - height / 2 }
  })
  // Tables stand at both ends, where there is room.
  const move = (kind: Step['kind'], end: number) => {
    for (const place of places.filter((_, i) => steps[i]!.kind === kind)) {
      if (places.every((other) => other === place || other.x !== end || Math.abs(other.y - place.y) >= height + 20)) place.x = end
    }
  }
  move('source', Math.min(...places.map(({ x }) => x)))
  move('result', Math.max(...places.map(({ x }) => x)))
  return { places, width: (size.width ?? 0) + 4, height: (size.height ?? 0) + 20 }
}

function curve(from: Place, to: Place, height: number): string {
  const [x1, y1, x2, y2] = [from.x + width, from.y + height / 2, to.x, to.y + height / 2]
  const middle = (x1 + x2) / 2
  return `M${x1} ${y1}C${middle} ${y1} ${middle} ${y2} ${x2} ${y2}`
}

const cut = (text: string, length: number) => (text.length > length ? `${text.slice(0, length - 1)}…` : text)

/** Of many threads, a bar shows the busiest of several. `hot`: a thread that is full; -1: none. */
function Bars({ busy, hot }: { busy: number[]; hot: number }) {
  const size = Math.ceil(busy.length / bars.most)
  const all = Array.from({ length: Math.ceil(busy.length / size) }, (_, i) => Math.max(...busy.slice(i * size, (i + 1) * size)))
  const step = Math.min(11, bars.all / all.length)
  return (
    <g class="bars" transform={`translate(${width - 10 - all.length * step} ${bars.top})`}>
      {all.map((percent, i) => {
        const height = percent ? Math.max(1, (bars.height * percent) / 100) : 0
        return (
          <g key={i}>
            <rect class="track" x={i * step + 1} width={step - 1} height={bars.height} />
            <rect class={i === Math.floor(hot / size) ? 'full' : ''} x={i * step + 1} y={bars.height - height} width={step - 1} height={height} />
          </g>
        )
      })}
    </g>
  )
}

const hotFrom = 10
const hotKeyOf = ({ load }: Step) =>
  load?.hot_key && load.hot_share! >= hotFrom ? `Hot key: ${cut(load.hot_key, 14)}, ${load.hot_share} %` : ''

/** More rows, a thicker line. */
const thickness = (rows: number, most: number) => 1 + 2.5 * Math.sqrt(rows / Math.max(1, most))

/** `notes` stand below a table; `blocked`: all wait for what takes the results. */
export function Flow({ steps, notes, slow, blocked }: { steps: Step[]; notes: Record<string, string>; slow: Bottleneck | null; blocked: boolean }) {
  const structure = steps.map(({ name, inputs }) => `${name}<${inputs}`).join('\n') + heightOf(steps)
  const { places, width: wide, height: high } = useMemo(() => layout(steps), [structure])
  if (!steps.length) return null
  const height = heightOf(steps)
  const waiting = slow ? before(steps, slow.step) : new Set<number>()
  const threads = steps[0]!.load?.busy.length ?? 0
  const most = Math.max(...steps.map(({ load }) => load?.rows_per_second ?? 0))
  return (
    <div class="card flow" tabIndex={0}>
      <div class="title">
        <h2>Steps</h2>
        {threads > 0 && <span class="note">rows per second; bars: load of {threads === 1 ? 'the thread' : `each of the ${threads} threads`}; amber lines: rows wait there</span>}
      </div>
      <svg class="graph" style={{ minWidth: `${wide * scaleMin}px` }} width={wide} height={high} viewBox={`0 0 ${wide} ${high}`} role="img" aria-label={`From ${namesOf(steps, 'source')} to ${namesOf(steps, 'result')}`}>
        {steps.flatMap((step, i) =>
          step.inputs.map((input) => (
            <path
              key={`${input}-${i}`}
              class={blocked || waiting.has(i) ? 'edge hot' : 'edge'}
              style={step.load && { strokeWidth: thickness(Math.min(step.load.rows_per_second, steps[input]!.load!.rows_per_second), most) }}
              d={curve(places[input]!, places[i]!, height)}
            />
          )),
        )}
        {steps.map((step, i) => (
          <g key={i} class={i === slow?.step ? `${step.kind} slow` : step.kind} transform={`translate(${places[i]!.x} ${places[i]!.y})`}>
            <title>{`${step.load?.name ?? step.name} ${step.text}`}</title>
            <rect width={width} height={height} rx="5" />
            <text class="name" x="10" y={step.text || step.load ? 19 : 27}>{cut(step.name, 23)}</text>
            <text class="what" x="10" y="35">{cut(step.text, 27)}</text>
            {step.load && <text class="rate" x="10" y={height - 12}>{count(step.load.rows_per_second)} <tspan>/s</tspan></text>}
            {step.load && <Bars busy={step.load.busy} hot={i === slow?.step ? slow.thread : -1} />}
            <text class="note" y={height + 14}>{step.kind === 'query' ? hotKeyOf(step) : notes[step.name]}</text>
          </g>
        ))}
      </svg>
      {steps[0]!.load && (
        <div class="hidden">
          <table>
            <caption>The same as a table</caption>
            <thead><tr><th>Step</th><th>Rows per second</th><th>Busy, by thread</th><th>Key with most rows</th></tr></thead>
            <tbody>
              {steps.map(({ load }, i) => (
                <tr key={i}><th scope="row">{load!.name}</th><td>{count(load!.rows_per_second)}</td><td>{load!.busy.map((percent) => `${percent} %`).join(', ')}</td><td>{load!.hot_key ? `${load!.hot_key}, ${load!.hot_share} %` : ''}</td></tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </div>
  )
}

const namesOf = (steps: Step[], kind: Step['kind']) => steps.filter((step) => step.kind === kind).map((step) => step.name).join(', ')
