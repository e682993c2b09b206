// SPDX-License-Identifier: Apache-2.0
// One page of a list, set, sorted set, hash or stream.
import { count, prettyJson } from '../format'
import { shownName } from '../keynames'

interface Element {
  id?: string
  field?: string
  field_base64?: string
  value?: string
  value_base64?: string
  score?: string
  fields?: Element[]
}

export interface Collection {
  type: 'list' | 'set' | 'zset' | 'hash' | 'stream'
  count: number
  elements: Element[]
  next?: string
}

/** Where a page begins: its cursor, and the number of elements before it. */
export interface Place {
  cursor?: string
  before: number
}

export const typeName = (type = 'string') => (type === 'zset' ? 'sorted set' : type)

const textOf = (text?: string, base64?: string) => text ?? shownName(`\u0000${base64}`)
const field = (element: Element) => textOf(element.field, element.field_base64)
const value = (element: Element) => prettyJson(element.value) ?? textOf(element.value, element.value_base64)

type Cell = (element: Element, index: number) => string
const columns: Record<Collection['type'], Record<string, Cell>> = {
  list: { Index: (_, index) => String(index), Value: value },
  set: { Member: value },
  zset: { Score: (element) => element.score!, Member: value },
  hash: { Field: field, Value: value },
  stream: { Id: (element) => element.id!, Fields: (element) => element.fields!.map((each) => `${field(each)}: ${value(each)}`).join('\n') },
}

/** `places`: of the pages before this one, and last of this one. */
export function Elements({ of, places, onPlaces }: { of: Collection; places: Place[]; onPlaces: (places: Place[]) => void }) {
  const { before } = places.at(-1)!
  const through = before + of.elements.length
  const cells = Object.entries(columns[of.type])
  return (
    <>
      <div class="value elements" tabIndex={0}>
        <table aria-label="Elements">
          <thead><tr>{cells.map(([title]) => <th key={title}>{title}</th>)}</tr></thead>
          <tbody>
            {of.elements.map((element, i) => <tr key={i}>{cells.map(([title, cell]) => <td key={title} class={title === 'Id' ? 'mono id' : 'mono'}>{cell(element, before + i)}</td>)}</tr>)}
          </tbody>
        </table>
      </div>
      {(places.length > 1 || of.next) && (
        <div class="buttons pages">
          <button class="button" disabled={places.length === 1} onClick={() => onPlaces(places.slice(0, -1))}>Previous</button>
          <button class="button" disabled={!of.next} onClick={() => onPlaces([...places, { cursor: of.next, before: through }])}>Next</button>
          <span class="second">{of.elements.length ? `${count(before + 1)} to ${count(through)} of ${count(of.count)}` : 'No more elements'}</span>
        </div>
      )}
    </>
  )
}
