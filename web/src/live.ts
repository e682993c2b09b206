// SPDX-License-Identifier: Apache-2.0
// The live data of the cluster: one stream for the whole page, read with fetch, because EventSource
// cannot send the token. A hidden tab closes it.
import { batch, signal } from '@preact/signals'
import { authorization, session } from './api'

export interface Service {
  rate: number
  p50: number | null
  p99: number | null
  [count: string]: number | null
}

/** A count is missing if the node does not respond, or runs a release that does not report it. */
export type NodeCounts = Partial<Record<
  | 'state_bytes' | 'state_bytes_max' | 'disk_bytes' | 'disk_free_bytes' | 'disk_reserve_bytes'
  | 'spilled_bytes' | 'spilled_bytes_max' | 'cold_reads' | 'sent_bytes_per_second' | 'received_bytes_per_second'
  | 'redis_hits' | 'redis_misses' | 'redis_clients' | 'redis_blocked' | 'redis_subscribers' | 'redis_channels', number>>

export interface Node extends NodeCounts {
  id: number
  state: string
  alive: boolean
  /** Why a live node is not ready; empty if it is. */
  unready: string | null
  http: string
  resp: string
  raft: string
  zone: string
  host: string
  leads: number
  replicas: number
  cells: string
  lag: number | null
  cpu: number | null
  memory: number | null
  sync: number | null
  started: number | null
  version: string | null
  /** The other nodes that it hears, each with the round trip in whole milliseconds. */
  trips: [number, number][] | null
}

export interface Cluster {
  groups: number
  leaderless: number
  leaderless_groups: number[]
  generation: number
  warnings: string[]
  redundancy: string
  all: Service
  services: Record<string, Service>
  nodes: Record<string, Node>
}

/** null if no node reports the count. */
export function sumOverNodes(cluster: Cluster, name: keyof NodeCounts): number | null {
  const known = Object.values(cluster.nodes).flatMap((node) => node[name] ?? [])
  return known.length ? known.reduce((a, b) => a + b) : null
}

export interface Event {
  node: number
  number: number
  at_ms: number
  weight: 'note' | 'warning' | 'failure'
  kind: string
  title: string
  detail: string
  service?: string
  name?: string
}

type Points = (number | null)[]
interface Line {
  rate: Points
  p99: Points
  /** Only the seconds of the keys and of the cache have these. */
  hits?: Points
  misses?: Points
}
export interface Span {
  step: number
  end: number // seconds since 1970, of the last point
  services: Record<string, Line>
}

interface Snapshot {
  node: number
  cluster: string
  second: number
  services: string[]
  values: Record<string, unknown>
  history: { seconds: Span; minutes: Span }
  events: Event[]
}
interface Changes {
  second: number
  values: Record<string, unknown>
  gone?: string[]
  events?: Event[]
}

export const node = signal(0) // that serves the page
export const services = signal<string[]>([]) // that the server has
const serviceViews = new Set(['keys', 'locks', 'queues', 'cache', 'runs', 'streams'])
/** A view appears when its service is there. */
export const isThere = (view: string): boolean => !serviceViews.has(view) || services.value.includes(view)
export const cluster = signal<Cluster | null>(null)
export const events = signal<Event[]>([]) // the newest first
export const seconds = signal<Span | null>(null)
export const minutes = signal<Span | null>(null)
/** When data came last; 0: never. */
export const heardAt = signal(0)
export const connected = signal(false)

const eventsKept = 1000
const pointsKept = { seconds: 600, minutes: 1440 }

let values = new Map<string, unknown>()
let second = 0

/** "nodes.3.lag" -> tree.nodes[3].lag */
function tree(): Cluster {
  const root: Record<string, unknown> = {}
  for (const [path, value] of values) {
    const names = path.split('.')
    const last = names.pop()!
    let at = root
    for (const name of names) at = (at[name] ??= {}) as Record<string, unknown>
    at[last] = value
  }
  const result = root as unknown as Cluster
  for (const [id, row] of Object.entries(result.nodes ?? {})) row.id = Number(id)
  return result
}

/** Points that came after those we have; a gap between them becomes null. */
function joined(before: Span | null, after: Span, kept: number): Span {
  // A node that has just started has no history, and its end is 0.
  if (before && !after.end) return before
  if (!before?.end || before.step !== after.step) return after
  const services: Record<string, Line> = {}
  for (const [name, line] of Object.entries(after.services)) {
    const old = before.services[name]
    const missing = Math.min(kept, Math.max(0, (after.end - before.end) / after.step - line.rate.length))
    const join = (of: keyof Line) => [...(old?.[of] ?? []), ...Array(missing).fill(null), ...(line[of] ?? line.rate.map(() => null))].slice(-kept)
    services[name] = { rate: join('rate'), p99: join('p99'), ...((line.hits ?? old?.hits) && { hits: join('hits'), misses: join('misses') }) }
  }
  return { ...after, services }
}

function onSnapshot(snapshot: Snapshot) {
  values = new Map(Object.entries(snapshot.values))
  node.value = snapshot.node
  services.value = snapshot.services
  seconds.value = joined(seconds.value, snapshot.history.seconds, pointsKept.seconds)
  minutes.value = joined(minutes.value, snapshot.history.minutes, pointsKept.minutes)
  events.value = snapshot.events
  second = snapshot.second
  if (values.size) cluster.value = tree()
}

function onChanges(changes: Changes) {
  for (const [path, value] of Object.entries(changes.values)) values.set(path, value)
  for (const path of changes.gone ?? []) values.delete(path)
  const now = tree()
  cluster.value = now
  if (changes.second > second) addPoint(changes.second, now)
  second = changes.second
  if (changes.events?.length) events.value = [...changes.events, ...events.value].slice(0, eventsKept)
}

function addPoint(at: number, now: Cluster) {
  const point = (service: Service | undefined): Line => ({
    rate: [service?.rate ?? null],
    p99: [service?.p99 ?? null],
    ...(service?.new_hits != null && { hits: [service.new_hits], misses: [service.new_misses ?? 0] }),
  })
  const services: Record<string, Line> = { all: point(now.all) }
  for (const [name, service] of Object.entries(now.services)) services[name] = point(service)
  seconds.value = joined(seconds.value, { step: 1, end: at, services }, pointsKept.seconds)
  if (at % 60 === 0) addMinute(at - 60)
}

function addMinute(begin: number) {
  const services: Record<string, Line> = {}
  for (const [name, line] of Object.entries(seconds.value!.services)) {
    const known = (points: Points) => points.slice(-61, -1).filter((value) => value != null)
    const rates = known(line.rate)
    const sum = rates.reduce((a, b) => a + b, 0)
    const p99 = known(line.p99)
    services[name] = {
      rate: [rates.length ? Math.round(sum / rates.length) : null],
      p99: [p99.length ? Math.max(...p99) : null],
    }
  }
  minutes.value = joined(minutes.value, { step: 60, end: begin, services }, pointsKept.minutes)
}

function onEvent(block: string) {
  let name = ''
  let data = ''
  for (const line of block.split('\n')) {
    if (line.startsWith('event: ')) name = line.slice(7)
    if (line.startsWith('data: ')) data += line.slice(6)
  }
  if (!data) return
  batch(() => {
    if (name === 'snapshot') onSnapshot(JSON.parse(data))
    if (name === 'changes') onChanges(JSON.parse(data))
    heardAt.value = Date.now()
    connected.value = true
  })
}

async function read(signal: AbortSignal) {
  const headers = new Headers(authorization())
  if (second) headers.set('Last-Event-ID', String(second))
  const response = await fetch('/cluster/live', { headers, signal })
  if (response.status === 401) {
    session.value = { ...session.value, state: 'refused' }
    return
  }
  if (!response.ok || !response.body) throw new Error(response.statusText)
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  // A connection that was cut without a word is noticed by its silence.
  let silence = 0
  const listen = () => {
    clearTimeout(silence)
    silence = setTimeout(() => void reader.cancel().catch(() => {}), 5000)
  }
  let rest = ''
  try {
    for (;;) {
      listen()
      const { value, done } = await reader.read()
      if (done) return
      const blocks = (rest + value).split('\n\n')
      rest = blocks.pop()!
      blocks.forEach(onEvent)
    }
  } finally {
    clearTimeout(silence)
  }
}

let current: AbortController | null = null

/** Reads the stream until stop(), and opens it again whenever it ends. */
export async function start() {
  stop()
  if (document.hidden) return
  const mine = (current = new AbortController())
  let pause = 500
  while (!mine.signal.aborted && session.value.state === 'open') {
    const before = heardAt.value
    await read(mine.signal).catch(() => {})
    if (mine.signal.aborted) return
    connected.value = false
    if (heardAt.value !== before) pause = 500
    await new Promise((resolve) => setTimeout(resolve, pause * (0.75 + Math.random() / 2)))
    pause = Math.min(pause * 2, 8000)
  }
}

export function stop() {
  current?.abort()
  current = null
}

// Browsers allow six connections to one server, in all of their tabs together. A tab that nobody sees
// has none, or many open tabs would keep each other from loading.
document.addEventListener('visibilitychange', () => (document.hidden ? stop() : void start()))
