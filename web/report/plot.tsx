// SPDX-License-Identifier: Apache-2.0
// A plot of several lines. Its colours work on light and dark pages, so it is never redrawn for a
// theme or for printing.
import { useLayoutEffect, useRef } from 'preact/hooks'
import uPlot from 'uplot'

export interface Line {
  label: string
  colour: number
  dashed?: boolean
  points: [number, number | null][]
}

export interface PlotProps {
  title: string
  lines: Line[]
  format: (value: number) => string
  /** Over time: the length in seconds, and the times of leader changes. */
  time?: { seconds: number; marks: number[] }
  /** Otherwise: the cluster sizes. */
  sizes?: number[]
  logarithmic?: boolean
  height?: number
}

const palette = ['#2f86c9', '#d9822b', '#2fa27a', '#b762b0', '#8d7be0', '#a39428', '#3aa6b5', '#c2766b', '#7f8c87']
const expandNulls = 2 // a gap in one line extends over the points of the others
const markColour = '#e0554b'
const colourOf = (line: Line) => palette[line.colour % palette.length]!
const axis = { stroke: '#7b8783', font: '12px system-ui, sans-serif', grid: { stroke: '#7b878330', width: 1 }, ticks: { show: false } }

function drawMarks(plot: uPlot, marks: number[]) {
  const { ctx, bbox } = plot
  ctx.save()
  ctx.strokeStyle = markColour
  ctx.lineWidth = uPlot.pxRatio
  ctx.setLineDash([4 * uPlot.pxRatio, 3 * uPlot.pxRatio])
  ctx.beginPath()
  for (const x of new Set(marks.map((seconds) => Math.round(plot.valToPos(seconds, 'x', true))))) {
    ctx.moveTo(x, bbox.top)
    ctx.lineTo(x, bbox.top + bbox.height)
  }
  ctx.stroke()
  ctx.restore()
}

function options({ lines, format, time, sizes, logarithmic }: PlotProps): Omit<uPlot.Options, 'width' | 'height'> {
  const isPowerOfTen = (value: number) => Math.abs(Math.log10(value) - Math.round(Math.log10(value))) < 1e-9
  const powersOfTen: uPlot.Axis.Filter = (_, all) => all.map((value) => (isPowerOfTen(value) ? value : null))
  const x: uPlot.Axis = sizes
    ? { splits: () => sizes, values: (_, all) => all.map((nodes) => `${nodes} node${nodes === 1 ? '' : 's'}`) }
    : { values: (_, all) => all.map((seconds) => `${seconds} s`) }
  return {
    legend: { show: false },
    cursor: { show: false },
    padding: [10, 16, 0, 0],
    scales: {
      x: { time: false, range: sizes ? [sizes[0]! - 0.4, sizes.at(-1)! + 0.4] : [0, time!.seconds] },
      y: logarithmic
        ? { distr: 3, range: (_, min, max) => [10 ** Math.floor(Math.log10(min || 1)), 10 ** Math.ceil(Math.log10(max || 1) + 0.01)] }
        : { range: (_, _min, max) => [0, (max || 1) * 1.08] },
    },
    axes: [
      { ...axis, ...x, size: 28 },
      { ...axis, size: 68, ...(logarithmic && { filter: powersOfTen, grid: { ...axis.grid, filter: powersOfTen } }), values: (_, all) => all.map((value) => (value == null ? '' : format(value))) },
    ],
    series: [{}, ...lines.map((line) => ({ stroke: colourOf(line), width: 1.5, dash: line.dashed ? [5, 4] : [], points: { show: !!sizes || line.points.length === 1, size: 6, fill: colourOf(line) } }))],
    hooks: { draw: [(plot) => drawMarks(plot, time?.marks ?? [])] },
  }
}

export function Plot(props: PlotProps) {
  const { title, lines, time, height = 210 } = props
  const box = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => {
    const element = box.current!
    const tables = lines.map(({ points }): uPlot.AlignedData => [points.map(([x]) => x), points.map(([, y]) => y)])
    const plot = new uPlot({ ...options(props), width: element.clientWidth, height }, uPlot.join(tables, tables.map(() => [expandNulls, expandNulls])), element)
    new ResizeObserver(() => plot.setSize({ width: element.clientWidth, height })).observe(element)
  }, [])
  return (
    <figure>
      <figcaption>{title}</figcaption>
      <div class="legend">
        {lines.map((line) => (
          <span>
            <i class={line.dashed ? 'dashed' : ''} style={{ color: colourOf(line) }} />
            {line.label}
          </span>
        ))}
        {!!time?.marks.length && (
          <span>
            <i class="mark" style={{ color: markColour }} />
            election
          </span>
        )}
      </div>
      <div ref={box} role="img" aria-label={title} />
    </figure>
  )
}
