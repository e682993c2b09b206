// SPDX-License-Identifier: Apache-2.0
// What stands around every view: navigation, the state of the connection, the bar with the command.
import { signal } from '@preact/signals'
import type { ComponentChildren, ComponentType } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { logOut, session } from './api'
import { duration, short } from './format'
import { isBehind, nodesOf } from './health'
import { cacheHitRate } from './hits'
import { copied, copy, open } from './keys'
import { cluster, connected, heardAt, node, services } from './live'
import { ActionDialog, action } from './parts/action'
import { outdated } from './parts/fetched'
import { Help } from './parts/overlays'
import { line, Loading, Logo, Page } from './parts/page'
import { Search } from './parts/search'
import { link, route } from './router'
import { LogIn } from './views/login'
import { Overview } from './views/overview'

interface View {
  title: string
  /** Loaded when it is first shown. */
  load?: () => Promise<{ default: ComponentType }>
  /** One number, or what needs attention. */
  note?: () => ComponentChildren
}

const service = (name: string) => cluster.value?.services[name]
function number(value: number | null | undefined, suffix = '') {
  if (value == null) return null
  return <span>{value || !cluster.value?.leaderless ? short(value) + suffix : short(null)}</span>
}
const warning = (count: number, what: string, kind = 'warn') => (count ? <span class={kind}>{short(count)} {what}</span> : null)

const hitRate = () => (service('cache')?.hits ? <span>{cacheHitRate.value}</span> : null)

/** Shown if the server has the service. */
const serviceViews: Record<string, View> = {
  keys: { title: 'Keys', load: () => import('./views/keys'), note: () => number(service('keys')?.keys, ' in all keyspaces') },
  locks: { title: 'Locks', load: () => import('./views/locks'), note: () => number(service('locks')?.held) },
  queues: {
    title: 'Queues',
    load: () => import('./views/queues'),
    note: () => warning(service('queues')?.dead ?? 0, 'dead') ?? number(service('queues')?.ready),
  },
  cache: { title: 'Cache', load: () => import('./views/cache'), note: hitRate },
  runs: {
    title: 'Runs',
    load: () => import('./views/runs'),
    note: () => number(service('runs')?.running),
  },
  streams: {
    title: 'Streams',
    load: () => import('./views/streams'),
    note: () => warning(service('streams')?.failed ?? 0, 'failed', 'bad') ?? warning(service('streams')?.slow ?? 0, 'slow') ?? number(service('streams')?.running),
  },
}

const nodes = () => (cluster.value ? nodesOf(cluster.value) : [])

const clusterViews: Record<string, View> = {
  nodes: {
    title: 'Nodes',
    load: () => import('./views/nodes'),
    note: () =>
      warning(nodes().filter((row) => !row.alive).length, 'down') ??
      warning(nodes().filter(isBehind).length, 'behind') ??
      number(nodes().length),
  },
  groups: {
    title: 'Groups',
    load: () => import('./views/groups'),
    note: () =>
      warning(cluster.value?.leaderless ?? 0, 'lost', 'bad') ?? number(cluster.value?.groups),
  },
  events: { title: 'Events', load: () => import('./views/events') },
  access: { title: 'Access', load: () => import('./views/access') },
}

const firstViews: Record<string, View> = {
  overview: { title: 'Overview' },
  redis: { title: 'Redis', load: () => import('./views/redis') },
}

const views: Record<string, View> = { ...firstViews, ...serviceViews, ...clusterViews }

const loaded = signal<Record<string, ComponentType>>({ overview: Overview })

function Content() {
  const { view } = route.value
  const Shown = loaded.value[view]
  useEffect(() => {
    if (Shown) return
    void views[view]?.load?.().then((module) => (loaded.value = { ...loaded.value, [view]: module.default }))
  }, [view])
  if (Shown) return <Shown />
  if (views[view]?.load) return <Page title={views[view].title} command="" />
  return (
    <Page title="Not found" command="quorate help" sentence="There is no such page.">
      <p>
        <a href="/">Go to the overview</a>
      </p>
    </Page>
  )
}

export function Frame() {
  if (session.value.state === 'refused') return <LogIn logo={<Logo />} />
  return (
    <>
      <Navigation />
      <PhoneNavigation />
      <main tabIndex={-1} class={outdated.value ? 'outdated' : undefined}>
        {session.value.state === 'open' ? <Content /> : <Loading />}
      </main>
      <Bar />
      {action.value && <ActionDialog />}
      {open.value === 'help' && <Help />}
      {open.value === 'search' && <Search />}
    </>
  )
}

function Navigation() {
  const current = route.value.view
  const item = ([name, { title, note }]: [string, View]) => (
    <li key={name}>
      <a href={link(name)} aria-current={name === current ? 'page' : undefined}>
        {title}
        {note?.()}
      </a>
    </li>
  )
  const shown = Object.entries(serviceViews).filter(([name]) => services.value.includes(name))
  return (
    <nav aria-label="Views">
      <a class="brand" href="/">
        <Logo /> Quorate <small>{location.host}</small>
      </a>
      <ul>
        {Object.entries(firstViews).map(item)}
        {shown.map(item)}
      </ul>
      <hr />
      <ul>{Object.entries(clusterViews).map(item)}</ul>
      <hr />
      <ul><li><a href="/docs">HTTP API</a></li></ul>
      <Connection />
      {session.value.controlled && (
        <div class="who">
          {session.value.name}
          <button class="link" onClick={logOut}>Log out</button>
        </div>
      )}
    </nav>
  )
}

/** Four entries and the rest behind "More". */
function PhoneNavigation() {
  const current = route.value.view
  const [more, setMore] = useState(false)
  useEffect(() => setMore(false), [current])
  const all = Object.entries(views).filter(([name]) => !(name in serviceViews) || services.value.includes(name))
  const needsLook = ([name]: [string, View]) => {
    const note = views[name]!.note?.() as { props?: { class?: string } } | null | undefined
    return /warn|bad/.test(note?.props?.class ?? '')
  }
  const item = (entry: [string, View]) => (
    <li key={entry[0]}>
      <a href={link(entry[0])} class={needsLook(entry) ? 'warn' : undefined} aria-current={entry[0] === current ? 'page' : undefined}>{entry[1].title}</a>
    </li>
  )
  const rest = all.slice(4)
  return (
    <nav class="phone" aria-label="Views on a phone">
      {more && <ul class="rest">{rest.map(item)}</ul>}
      <ul>
        {all.slice(0, 4).map(item)}
        <li>
          <button aria-expanded={more} class={rest.some(needsLook) ? 'warn' : undefined} onClick={() => setMore(!more)}>More</button>
        </li>
      </ul>
    </nav>
  )
}

function Connection() {
  const [now, setNow] = useState(Date.now())
  const lost = !connected.value && heardAt.value > 0
  useEffect(() => {
    if (!lost) return
    const timer = setInterval(() => setNow(Date.now()), 1000)
    return () => clearInterval(timer)
  }, [lost])
  useEffect(() => {
    document.getElementById('app')!.classList.toggle('lost', lost)
  }, [lost])
  if (!lost) {
    return (
      <p class="status">
        <span>{heardAt.value ? <>Live from node {node.value}<br />every second</> : 'Connecting'}</span>
      </p>
    )
  }
  const age = Math.max(0, now - heardAt.value)
  const others = Object.values(cluster.value?.nodes ?? {}).filter((other) => other.id !== node.value && other.http)
  return (
    <p class="status lost" role="alert">
      <span>
        Node {node.value} does not respond. Data is {duration(age)} old.
        {age > 3000 && others.map((other) => (
          <a key={other.id} href={`${location.protocol}//${other.http}${location.pathname}${location.search}`}>
            Open node {other.id}
          </a>
        ))}
      </span>
    </p>
  )
}

function Bar() {
  return (
    <footer class="bar">
      <code>$ {line.value}</code>
      <button onClick={() => copy(line.value)}>
        <kbd>Y</kbd> {copied.value ? 'copied' : 'copy'}
      </button>
      <div class="keys">
        <button onClick={() => (open.value = 'search')}><kbd>G</kbd> go to</button>
        <span><kbd>/</kbd> filter</span>
        <button onClick={() => (open.value = 'help')}><kbd>?</kbd> all keys</button>
      </div>
    </footer>
  )
}
