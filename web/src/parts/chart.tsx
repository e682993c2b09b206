// SPDX-License-Identifier: Apache-2.0
// A line over time with two lines of reference, and what happened meanwhile.
import type { ComponentChildren } from 'preact'
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { clock, text, type Quantity } from '../format'
import type { Event } from '../live'
import { colour, dark } from '../theme'

type Points = (number | null)[]

export interface ChartProps {
  title: string
  /** Where there is little room. */
  brief: string
  points: Points
  end: number // seconds since 1970, of the last point
  step: number
  length: number // points of the whole width
  marks: Event[]
  format: (value: number | null) => Quantity
  /** Of a line of reference. */
  label: (value: number) => string
  now: number | null
}

/** Of the lines of reference: a round number, of which one or two fit below the highest point. */
function gridStep(highest: number): number {
  const power = 10 ** Math.floor(Math.log10(highest / 3))
  return Math.max(1, power * [1, 2, 3, 5, 10].find((factor) => highest / (factor * power) < 3)!)
}

/** About 150 points, whatever the span. Their borders stay where they are when time goes on. */
function thinned(points: Points, end: number, step: number, length: number): uPlot.AlignedData {
  const size = Math.max(1, Math.round(length / 150))
  const last = end / step
  const times: number[] = []
  const values: Points = []
  for (let at = last - length + 1; at <= last; ) {
    const next = Math.min((Math.floor(at / size) + 1) * size, last + 1)
    const part = points.slice(Math.max(0, points.length - 1 - last + at), Math.max(0, points.length - 1 - last + next))
    const known = part.filter((value) => value != null)
    times.push(at * step)
    values.push(known.length ? known.reduce((a, b) => a + b, 0) / known.length : null)
    at = next
  }
  return [times, values]
}

type Size = { width: number; height: number }

/** The share of a chart's height that its line may use. Above it are the top label and, in a large chart, the text of marks. */
const usedShare = (plot: uPlot) => 1 - (plot.height > 100 ? 26 : 16) / Math.max(plot.height, 32)

function options(size: Size, label: (value: number) => string, onCursor: (index: number | null) => void): uPlot.Options {
  const each = (plot: uPlot, draw: (ctx: CanvasRenderingContext2D, value: number, y: number, right: number) => void) => {
    const { ctx, bbox } = plot
    if (!plot.data[1]?.some((value) => value != null)) return
    const highest = plot.scales.y!.max! * usedShare(plot)
    const step = gridStep(highest)
    ctx.save()
    for (let value = step; value < highest; value += step) {
      draw(ctx, value, Math.round(plot.valToPos(value, 'y', true)) + 0.5, bbox.left + bbox.width)
    }
    ctx.restore()
  }
  const drawLines = (plot: uPlot) =>
    each(plot, (ctx, _, y, right) => {
      ctx.strokeStyle = colour('--line')
      ctx.lineWidth = devicePixelRatio
      ctx.beginPath()
      ctx.moveTo(plot.bbox.left, y)
      ctx.lineTo(right, y)
      ctx.stroke()
    })
  // The labels cover the oldest points rather than the newest.
  const drawLabels = (plot: uPlot) =>
    each(plot, (ctx, value, y) => {
      ctx.font = `${11 * devicePixelRatio}px Geist, sans-serif`
      ctx.textAlign = 'left'
      const width = ctx.measureText(label(value)).width + 4 * devicePixelRatio
      ctx.fillStyle = colour('--paper')
      ctx.fillRect(plot.bbox.left, y - 15 * devicePixelRatio, width, 14 * devicePixelRatio)
      ctx.fillStyle = colour('--ink3')
      ctx.fillText(label(value), plot.bbox.left, y - 4 * devicePixelRatio)
    })
  return {
    ...size,
    padding: [0, 0, 0, 0],
    legend: { show: false },
    cursor: { y: false, points: { size: 6 }, drag: { setScale: false, x: false } },
    scales: { y: { range: (plot, _min, max) => [0, (Math.max(max || 0, 1) * 1.01) / usedShare(plot)] } },
    axes: [{ show: false }, { show: false }],
    series: [{}, { stroke: colour('--ink'), width: 1.25, fill: colour('--fill'), points: { show: false } }],
    hooks: {
      drawClear: [drawLines],
      draw: [(plot) => void drawLabels(plot)],
      setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)],
    },
  }
}

export function Chart({ title, brief, points, end, step, length, marks, format, label, now }: ChartProps) {
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot | null>(null)
  const [pointed, point] = useState<number | null>(null)
  const begin = end - (length - 1) * step
  const data = useMemo(() => thinned(points, end, step, length), [points, end, step, length])

  useEffect(() => {
    const element = box.current!
    const size = () => ({ width: element.clientWidth, height: element.clientHeight })
    const made = new uPlot(options(size(), label, point), data, element)
    plot.current = made
    const watcher = new ResizeObserver(() => made.setSize(size()))
    watcher.observe(element)
    return () => {
      watcher.disconnect()
      made.destroy()
    }
  }, [dark.value])
  useEffect(() => plot.current?.setData(data), [data])

  const value = pointed == null ? now : (data[1]![pointed] as number | null)
  const times = [begin, begin + ((length - 1) * step) / 2, end]
  const withSeconds = end - begin < 300
  return (
    <figure class="chart" aria-label={`${title}: ${text(format(now))}`}>
      <figcaption>
        <span class="wide">{title}</span>
        <span class="slim">{brief}</span>
        {pointed != null && <time>{clock(data[0][pointed]! * 1000, step < 60)}</time>}
        <strong>{text(format(value))}</strong>
      </figcaption>
      <div class="plot" aria-hidden="true">
        <Marks marks={marks} begin={begin} end={end} />
        <div class="canvas" ref={box} />
      </div>
      <div class="times" aria-hidden="true">
        {times.map((time) => (
          <span key={time}>{clock(time * 1000, withSeconds)}</span>
        ))}
      </div>
    </figure>
  )
}

const lowered = (title: string) => title.charAt(0).toLowerCase() + title.slice(1)

/** Lines where something happened; the newest have their text, as far as there is room. */
function Marks({ marks, begin, end }: { marks: Event[]; begin: number; end: number }): ComponentChildren {
  let free = 1
  let last = 2
  return marks.map((event) => {
    const at = (event.at_ms / 1000 - begin) / (end - begin)
    // Of several at one place, the newest stands for all.
    if (at < 0 || at > 1 || last - at < 0.08) return null
    last = at
    const left = at > 0.6
    const room = left ? at <= free : at + 0.4 <= free
    if (room) free = left ? at - 0.4 : at
    return (
      <div key={`${event.node}-${event.number}`} class={left ? 'mark left' : 'mark'} style={{ left: `${at * 100}%` }}>
        {room && <span>{lowered(event.title)}</span>}
      </div>
    )
  })
}

/** The same at a glance, in a row of a table. */
export function Spark({ points, length = 600, faint = false }: { points: Points; length?: number; faint?: boolean }) {
  const width = 104
  const height = 18
  const wanted = 52
  const path = useMemo(() => {
    const size = length / wanted
    const padded: Points = [...Array(Math.max(0, length - points.length)).fill(null), ...points.slice(-length)]
    const means = Array.from({ length: wanted }, (_, i) => {
      const part = padded.slice(Math.floor(i * size), Math.floor((i + 1) * size)).filter((value) => value != null)
      return part.length ? part.reduce((a, b) => a + b, 0) / part.length : null
    })
    const known = means.filter((value) => value != null)
    const low = Math.min(...known)
    const range = Math.max(...known) - low || 1
    let pen = 'M'
    return means
      .map((value, i) => {
        if (value == null) {
          pen = 'M'
          return ''
        }
        const y = height - 2 - ((value - low) / range) * (height - 4)
        const step = `${pen}${((i / (wanted - 1)) * width).toFixed(1)} ${y.toFixed(1)}`
        pen = 'L'
        return step
      })
      .join('')
  }, [points, length])
  return (
    <svg class={faint ? 'spark faint' : 'spark'} width={width} height={height} viewBox={`0 0 ${width} ${height}`} aria-hidden="true">
      <path d={path} />
    </svg>
  )
}
