// SPDX-License-Identifier: Apache-2.0
// A table that draws only the rows in sight, so that thousands cost no more than fifty.
import type { ComponentChildren, RefObject } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { count, px } from '../format'

export interface Column<Row> {
  title: string
  cell: (row: Row) => ComponentChildren
  number?: boolean
  /** Left out on phones. */
  wide?: boolean
  class?: string
}

export interface TableProps<Row> {
  label: string
  columns: Column<Row>[]
  rows: Row[]
  keyOf: (row: Row) => string
  selected?: (row: Row) => boolean
  /** Of all rows, if there are more than these. */
  total?: number
  /** Called when the end comes into sight. */
  onEnd?: () => void
  empty?: ComponentChildren
  /** Rows may have several lines, so all are drawn: for a thousand at most. */
  uneven?: boolean
}

const rowHeight = 34
const spare = 20

function useSight(body: RefObject<HTMLElement | null>, rows: number): [number, number] {
  const [sight, setSight] = useState<[number, number]>([0, 60])
  useEffect(() => {
    const main = document.querySelector('main')!
    const look = () => {
      if (!body.current) return
      const above = main.getBoundingClientRect().top - body.current.getBoundingClientRect().top
      const first = Math.max(0, Math.floor(above / rowHeight) - spare)
      const last = Math.min(rows, Math.ceil((above + main.clientHeight) / rowHeight) + spare)
      setSight((before) => (before[0] === first && before[1] === last ? before : [first, last]))
    }
    look()
    main.addEventListener('scroll', look, { passive: true })
    window.addEventListener('resize', look)
    return () => {
      main.removeEventListener('scroll', look)
      window.removeEventListener('resize', look)
    }
  }, [rows])
  return [Math.min(sight[0], rows), Math.min(Math.max(sight[1], sight[0]), rows)]
}

export function Table<Row>({ label, columns, rows, keyOf, selected, total, onEnd, empty, uneven }: TableProps<Row>) {
  const body = useRef<HTMLTableSectionElement>(null)
  const sight = useSight(body, rows.length)
  const [first, last] = uneven ? [0, rows.length] : sight
  useEffect(() => {
    if (last >= rows.length - spare) onEnd?.()
  }, [last, rows.length, onEnd])
  const classes = ({ number, wide, class: own }: Column<Row>) =>
    [number && 'num', wide && 'wide', own].filter(Boolean).join(' ') || undefined
  const space = (height: number) =>
    height > 0 && <tr aria-hidden="true" class="space"><td colSpan={columns.length} style={{ height: px(height) }} /></tr>
  if (!rows.length && empty) return <div class="card empty">{empty}</div>
  return (
    <div class="card table">
      <table aria-label={label} aria-rowcount={(total ?? rows.length) + 1}>
        <thead>
          <tr>
            {columns.map((column) => (
              <th key={column.title} class={classes(column)} scope="col">{column.title}</th>
            ))}
          </tr>
        </thead>
        <tbody ref={body}>
          {space(first * rowHeight)}
          {rows.slice(first, last).map((row, i) => (
            <tr key={keyOf(row)} data-row aria-rowindex={first + i + 2} class={selected?.(row) ? 'selected' : undefined}>
              {columns.map((column) => (
                <td key={column.title} class={classes(column)}>{column.cell(row)}</td>
              ))}
            </tr>
          ))}
          {space((rows.length - last) * rowHeight)}
        </tbody>
      </table>
    </div>
  )
}

/** The field that / focuses. It answers while somebody types. */
export function Filter({ value, onChange, placeholder, note, children }: {
  value: string
  onChange: (value: string) => void
  placeholder: string
  note?: ComponentChildren
  /** More filters. */
  children?: ComponentChildren
}) {
  return (
    <div class="filter">
      <label>
        <input
          data-filter
          type="text"
          value={value}
          placeholder={placeholder}
          aria-label={placeholder}
          spellcheck={false}
          autocapitalize="off"
          autocomplete="off"
          onInput={(event) => onChange(event.currentTarget.value)}
        />
        <kbd>/</kbd>
      </label>
      {children}
      <span>{note}</span>
    </div>
  )
}

export const shown = (rows: number, total: number, what: string) =>
  rows < total ? `${count(rows)} of ${count(total)} ${what}` : `${count(total)} ${what}`
