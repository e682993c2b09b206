// SPDX-License-Identifier: Apache-2.0
// Numbers over time. If the node keeps no history of them, the page remembers what it has seen.
import type { ChartProps } from './chart'

export type Points = (number | null)[]
export interface Series<Name extends string> {
  /** Seconds since 1970, of the last point. */
  end: number
  step: number
  points: Record<Name, Points>
}

const pointsKept = 300
/** So many points may be missing before the line has a gap. */
const gapFrom = 6

/** With the values of now. `every`: milliseconds between two points. */
export function extended<Name extends string>(before: Series<Name> | undefined, every: number, values: Record<Name, number | null | undefined>): Series<Name> {
  const step = every / 1000
  const end = Math.floor(Date.now() / every) * step
  const missing = before ? (end - before.end) / step - 1 : 0
  const points = {} as Record<Name, Points>
  for (const name of Object.keys(values) as Name[]) {
    const old = before?.points[name] ?? []
    const value = values[name] ?? null
    const between = Array(Math.min(pointsKept, Math.max(0, missing))).fill(missing < gapFrom ? value : null)
    points[name] = [...(missing < 0 ? old.slice(0, -1) : old), ...between, value].slice(-pointsKept)
  }
  return { end, step, points }
}

/** The properties of a Chart that describe its line. */
export type Line = Pick<ChartProps, 'end' | 'step' | 'length' | 'marks' | 'points' | 'now'>

export function lineIn<Name extends string>({ end, step, points }: Series<Name>, name: Name): Line {
  return { end, step, length: Math.max(30, points[name].length), marks: [], points: points[name], now: points[name].at(-1) ?? null }
}
