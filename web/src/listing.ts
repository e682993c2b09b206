// SPDX-License-Identifier: Apache-2.0
// One level of the tree of keys, loaded as far as somebody scrolls. A folder that is larger than a
// page is stepped over by one request, so a million keys below it cost nothing.
import { ask } from './api'
import { bytesOf, endOf, nameOf, toBase64, type Coded } from './keynames'

export interface Item extends Coded {
  type?: string // of a collection
  count?: number
  version: number
  bytes: number
  ttl_ms: number | null
}
export type Row =
  | { folder: true; name: string; keys: number | null } // null: more than a page
  | { folder: false; name: string; item: Item }

export interface Level {
  rows: Row[]
  /** Where to go on; null: all is there. */
  next: Uint8Array | null
  /** The number of keys that were read, whether they matched or not. */
  scanned: number
}

const pageSize = 200
const rowsMax = 5000
const separator = /[/:]/

/** "user:" of "user:7" below "". */
export function folderOf(name: string, prefix: string): string | null {
  const at = name.slice(prefix.length).search(separator)
  return at < 0 || prefix.length + at + 1 === name.length ? null : name.slice(0, prefix.length + at + 1)
}

export const start = (prefix: string): Level => ({ rows: [], next: bytesOf(prefix), scanned: 0 })

interface Range {
  start: Uint8Array
  prefix: string
  keyspace: string
  limit?: number
}

/** Returns a page of the keys with the prefix, and the start of the next page. */
export async function scanPage({ start, prefix, keyspace, limit = 1000 }: Range, signal: AbortSignal) {
  const end = endOf(bytesOf(prefix))
  const page: { items: Item[]; resume?: string; resume_base64?: string } = await ask('/v1/kv:scan', {
    method: 'POST',
    query: { keyspace },
    json: { start_base64: toBase64(start), ...(end && { end_base64: toBase64(end) }), limit, keys_only: true },
    signal,
  })
  const isLast = page.resume === undefined && page.resume_base64 === undefined
  return { items: page.items, next: isLast ? null : after({ key: page.resume, key_base64: page.resume_base64 }) }
}

/** A view reads no more keys than this for a count or a summary. */
export const scannedMax = 10_000

export async function scanPrefix(prefix: string, keyspace: string, signal: AbortSignal) {
  const items: Item[] = []
  let next: Uint8Array | null = bytesOf(prefix)
  while (next && items.length < scannedMax) {
    const page = await scanPage({ start: next, prefix, keyspace }, signal)
    items.push(...page.items)
    next = page.next
  }
  return { items, isComplete: !next }
}

export interface Listing {
  prefix: string
  keyspace: string
  flat: boolean
  /** Set if the keys are filtered. The listing must then be flat. */
  matches?: (item: Item) => boolean
}

export async function more(level: Level, { prefix, keyspace, flat, matches }: Listing, signal: AbortSignal): Promise<Level> {
  const rows = [...level.rows]
  const wanted = rows.length + pageSize / 2
  let { next, scanned } = level
  while (next && rows.length < wanted && !(matches && scanned >= level.scanned + scannedMax)) {
    const page = await scanPage({ start: next, prefix, keyspace, limit: matches ? undefined : pageSize }, signal)
    next = page.next
    scanned += page.items.length
    for (const item of matches ? page.items.filter(matches) : page.items) add(rows, item, flat ? null : folderOf(nameOf(item), prefix))
    const last = rows.at(-1)
    if (next && last?.folder) {
      last.keys = null
      next = endOf(bytesOf(last.name))
    }
  }
  return { rows: rows.map(alone), next: rows.length >= rowsMax ? null : next, scanned }
}

/** The key that comes first behind this one. */
const after = (item: Coded) => new Uint8Array([...bytesOf(nameOf(item)), 0])

const members = new WeakMap<Row, Item>()

function add(rows: Row[], item: Item, folder: string | null) {
  const last = rows.at(-1)
  if (folder === null) rows.push({ folder: false, name: nameOf(item), item })
  else if (last?.folder && last.name === folder) last.keys = last.keys === null ? null : last.keys + 1
  else {
    const row: Row = { folder: true, name: folder, keys: 1 }
    members.set(row, item)
    rows.push(row)
  }
}

/** A folder with one key is that key. */
const alone = (row: Row): Row =>
  row.folder && row.keys === 1 && members.has(row) ? { folder: false, name: nameOf(members.get(row)!), item: members.get(row)! } : row
