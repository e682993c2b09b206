// SPDX-License-Identifier: Apache-2.0
// How many reads of a cache were hits lately: its counters only tell about all time.
import { effect, signal } from '@preact/signals'
import { percent, unknown } from './format'
import { cluster, sumOverNodes } from './live'

interface Reads {
  at: number
  hits: number
  misses: number
}
export interface Recent {
  /** Of the reads, those that a node answered from its own memory. */
  rate: string
  perSecond: number | null
}
const recentMillis = 20_000
export const noReads: Recent = { rate: unknown, perSecond: null }

/** `looks`: those before, to which this one is added. Of all time as long as nothing has been read since. */
export function recentReads(looks: Reads[], hits: number, misses: number): Recent {
  const now = { at: Date.now(), hits, misses }
  const known = looks.filter((look) => now.at - look.at < recentMillis && look.hits <= hits)
  looks.splice(0, looks.length, ...known, now)
  const first = known[0] ?? { at: now.at, hits, misses }
  const [newHits, newReads] = [hits - first.hits, hits + misses - first.hits - first.misses]
  return {
    rate: newReads ? percent(newHits, newReads) : percent(hits, hits + misses),
    perSecond: now.at > first.at ? (newReads * 1000) / (now.at - first.at) : null,
  }
}

/** Of all caches. */
export const allReads = signal(noReads)
const looks: Reads[] = []
effect(() => {
  const cache = cluster.value?.services.cache
  if (cache) allReads.value = recentReads(looks, cache.hits ?? 0, cache.misses ?? 0)
})

/** The share of the keys that Redis commands have looked up and found. */
export const redisReads = signal(noReads)
const redisLooks: Reads[] = []
effect(() => {
  const now = cluster.value
  if (now) redisReads.value = recentReads(redisLooks, sumOverNodes(now, 'redis_hits') ?? 0, sumOverNodes(now, 'redis_misses') ?? 0)
})
