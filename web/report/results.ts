// SPDX-License-Identifier: Apache-2.0
// The output of `quorate bench --json`, as docs/reference/bench.md describes it.

export type Percentile = 'mean' | 'p50' | 'p90' | 'p95' | 'p99' | 'p999' | 'max'

export interface Operation {
  name: string
  count: number
  per_second: number
  latency_ms: Record<Percentile, number>
  timeline: { seconds: number; per_second: number; p50_ms?: number; p99_ms?: number }[]
}

export interface Usage {
  seconds: number
  cpu_percent: number
  memory_bytes: number
  sent_bytes_per_second: number
}

export interface Published {
  source: string
  about: string
  conditions: string
  settings: Record<string, number>
  is_same_load: boolean
  rows: { operation: string; field: Percentile | 'per_second'; published: number; measured: number }[]
}

export interface Load {
  name: string
  description: string
  settings: { route: 'leader' | 'any' | 'given' }
  seconds: number
  per_second: number
  errors: number
  unknown_outcomes: number
  first_error: string
  longest_pause_ms: number
  counters: { duplicates?: number; hit_percent?: number }
  checks: { text: string; passed: boolean }[]
  warnings: string[]
  elections: { seconds: number }[]
  down_nodes: number[]
  operations: Operation[]
  nodes: { id: number; timeline: Usage[] }[]
  published: Published
}

export interface Cluster {
  nodes: { id: number; address: string; zone: string; version: string; replicas: number; leaders: number; reachable: boolean }[]
  version: string
  replication: number
  groups: number
  tls: boolean
  authenticated: boolean
}

export interface Run {
  cluster: Cluster
  loads: Load[]
  left_out: { name: string; reason: string }[]
}

export interface Results {
  passed: boolean
  interrupted: boolean
  interruption: string
  version: string
  load: string
  started_at_ms: number
  settings: { seconds: number; warm_up_seconds: number; rate: number; partitions: string; temporary_clusters: boolean }
  generator: { host: string; cpu: string; cores: number; memory_gib: number; kernel: string }
  runs: Run[]
}
