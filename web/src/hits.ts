// SPDX-License-Identifier: Apache-2.0
// Hit rates, from the node's history of the hits and misses in each second.
import { computed } from '@preact/signals'
import { percent } from './format'
import { cluster, seconds, sumOverNodes } from './live'
import type { Points, Series } from './parts/series'

/** A hit rate covers this many seconds. */
const recentSeconds = 20

/** The sum of the recent points, as of the one at `index`. */
const recentSum = (points: Points, index = points.length - 1) =>
  points.slice(Math.max(0, index + 1 - recentSeconds), index + 1).reduce<number>((sum, value) => sum + (value ?? 0), 0)

/** Without recent reads, this is the rate since the nodes started. */
function recentRate(service: string, allHits: number | null | undefined, allMisses: number | null | undefined): string {
  const { hits = [], misses = [] } = seconds.value?.services[service] ?? {}
  const reads = recentSum(hits) + recentSum(misses)
  return reads ? percent(recentSum(hits), reads) : percent(allHits ?? 0, (allHits ?? 0) + (allMisses ?? 0))
}

/** The share of the reads of all cache regions that a node has answered from its own memory. */
export const cacheHitRate = computed(() => recentRate('cache', cluster.value?.services.cache?.hits, cluster.value?.services.cache?.misses))

/** The share of the keys that Redis commands have looked up and found. */
export const redisHitRate = computed(() => {
  const now = cluster.value
  return recentRate('keys', now && sumOverNodes(now, 'redis_hits'), now && sumOverNodes(now, 'redis_misses'))
})

/** The hit rate of all cache regions in per cent, and their reads per second. */
export const cacheSeries = computed<Series<'percent' | 'reads'>>(() => {
  const { hits = [], misses = [] } = seconds.value?.services.cache ?? {}
  const reads = hits.map((value, i) => (value === null ? null : value + (misses[i] ?? 0)))
  const share = reads.map((_, i) => (recentSum(reads, i) ? (100 * recentSum(hits, i)) / recentSum(reads, i) : null))
  return { end: seconds.value?.end ?? 0, step: 1, points: { percent: share, reads } }
})
