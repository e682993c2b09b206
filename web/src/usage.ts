// SPDX-License-Identifier: Apache-2.0
// Scans the names and sizes of keys, and keeps the largest keys, the hottest keys and the sum of each prefix.
import { request } from './api'
import { bytesOf, nameOf } from './keynames'
import { folderOf, scanPage } from './listing'
import { encodeCommand } from './resp'

export interface Measured {
  name: string
  type?: string
  /** The name and the value together. */
  bytes: number
  /** The LFU counter if the keyspace has one, and otherwise the writes since the key was created. */
  heat: number
}
export interface Share {
  /** Empty for the keys that have no further separator. */
  name: string
  keys: number
  bytes: number
}
export interface Survey {
  keys: number
  bytes: number
  largest: Measured[]
  hottest: Measured[]
  shares: Map<string, Share>
  hasFrequencies: boolean
  /** The first key of the next page; null after the last page. */
  next: Uint8Array | null
}

const shown = 10

export const top = <T>(rows: T[], by: (row: T) => number): T[] => rows.sort((a, b) => by(b) - by(a)).slice(0, shown)

export const newSurvey = (prefix: string): Survey =>
  ({ keys: 0, bytes: 0, largest: [], hottest: [], shares: new Map(), hasFrequencies: true, next: bytesOf(prefix) })

/** Returns OBJECT FREQ of each key, or null if the keyspace has no LFU policy. */
async function frequencies(names: Uint8Array[], keyspace: string, signal: AbortSignal): Promise<number[] | null> {
  if (!names.length) return []
  const body = new Blob(names.flatMap((name) => encodeCommand(['OBJECT', 'FREQ', name])))
  const response = await request('/v1/kv:commands', { method: 'POST', query: { keyspace }, body, signal })
  const replies = (await response.text()).split('\r\n', names.length)
  if (replies.some((reply) => reply.startsWith('-ERR'))) return null
  const rest = await frequencies(names.filter((_, i) => replies[i]!.startsWith('-NOTRUN')), keyspace, signal)
  return rest && replies.map((reply) => (reply.startsWith('-NOTRUN') ? rest.shift()! : reply.startsWith(':') ? Number(reply.slice(1)) : 0))
}

/** Adds the next page. If a request fails, the survey is unchanged. */
export async function addPage(survey: Survey, prefix: string, keyspace: string, signal: AbortSignal) {
  const page = await scanPage({ start: survey.next!, prefix, keyspace }, signal)
  const names = page.items.map((item) => bytesOf(nameOf(item)))
  const counters = survey.hasFrequencies ? await frequencies(names, keyspace, signal) : null
  const keys = page.items.map((item, i) =>
    ({ name: nameOf(item), type: item.type, bytes: names[i]!.length + item.bytes, heat: counters?.[i] ?? item.version }))
  for (const [i, key] of keys.entries()) {
    const name = folderOf(page.items[i]!.key ?? '', prefix) ?? ''
    const share = survey.shares.get(name) ?? { keys: 0, bytes: 0 }
    survey.shares.set(name, { name, keys: share.keys + 1, bytes: share.bytes + key.bytes })
    survey.bytes += key.bytes
  }
  survey.keys += keys.length
  survey.hasFrequencies = counters !== null
  survey.largest = top([...survey.largest, ...keys], (key) => key.bytes)
  survey.hottest = top([...survey.hottest, ...keys], (key) => key.heat)
  survey.next = page.next
}
