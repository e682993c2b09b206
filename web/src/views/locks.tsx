// SPDX-License-Identifier: Apache-2.0
import { Fragment } from 'preact'
import { useMemo } from 'preact/hooks'
import { ask, inPath } from '../api'
import { clock, count, duration, latency, plural, quoted, text } from '../format'
import { longWaitMillis } from '../health'
import { cluster, events } from '../live'
import { Act, Command, type Action } from '../parts/action'
import { Nothing, Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Graph } from '../parts/graph'
import { Page, Section, Warn } from '../parts/page'
import { Filter, Table, shown } from '../parts/table'
import { filter, link, route } from '../router'
import { kindOf, merged, treesOf, type Lock, type Tree } from '../waits'

interface Busy {
  now_ms: number
  locks: number
  waits: number
  rows: Lock[]
}

export default function Locks() {
  return route.value.name ? <OneLock name={route.value.name} /> : <AllLocks />
}

function breaking(lock: string, owner: string, then: () => void): Action {
  return {
    title: `Break ${lock}`,
    verb: 'Break the lock',
    danger: true,
    effect: (
      <>
        Takes <b class="mono">{lock}</b> from <b class="mono">{owner}</b>, who is not asked and may still write. Only storage
        that checks the fencing token will reject it.
      </>
    ),
    command: `quorate lock break ${quoted(lock)} --owner ${quoted(owner)}`,
    run: async (key) => {
      await ask(`/v1/locks/${inPath(lock)}/break`, { method: 'POST', json: { owner }, headers: { 'Idempotency-Key': key } })
      then()
    },
  }
}

function AllLocks() {
  const { query } = route.value
  const prefix = query.get('prefix') ?? ''
  const { data, refusal, again } = useFetched<Busy>((signal) => ask('/v1/locks:busy', { query: { prefix }, signal }), 1000, [prefix])
  const trees = useMemo(() => treesOf(data?.rows ?? []), [data])
  const index = Math.min(Number(query.get('tree') ?? 0), Math.max(0, trees.length - 1))
  const tree = trees[index]
  const rate = cluster.value?.services.locks?.rate
  const owner = query.get('owner') ?? tree?.root.owner ?? ''
  const now = data?.now_ms ?? 0
  return (
    <Page
      title="Locks"
      command={tree ? `quorate lock owner ${quoted(owner)}` : `quorate lock list${prefix ? ` ${quoted(prefix)}` : ''}`}
      aside={data && <span>{count(data.locks)} held, {plural(data.waits, 'owner')} waiting, {plural(rate ?? 0, 'request')} per second</span>}
      sentence={data && sentence(data, tree, now)}
    >
      {tree && (
        <div class="card split">
          <div class="waits" tabIndex={0}>
            <div class="title">
              <h2>Wait-for graph</h2>
              <span class="note">arrows point from a waiter to the owner that blocks it</span>
              {trees.length > 1 && (
                <button class="link" onClick={() => (filter('tree', String((index + 1) % trees.length)), filter('owner', ''))}>
                  Next of {trees.length} graphs
                </button>
              )}
            </div>
            <Graph tree={merged(tree)} selected={owner} onSelect={(name) => filter('owner', name)} now={now} />
            <Deadlock />
          </div>
          <Owner name={owner} rows={data!.rows} now={now} again={again} />
        </div>
      )}
      {data && !tree && <Deadlock />}
      {(data || refusal) && (
        <Filter
          value={prefix}
          onChange={(value) => filter('prefix', value)}
          placeholder="Filter by prefix"
          note={data && `${prefix ? plural(data.rows.length, 'lock') : shown(data.rows.length, data.locks, data.locks === 1 ? 'lock' : 'locks')}, most waiters first`}
        />
      )}
      {refusal && !data && <Refused refusal={refusal} listed="locks" />}
      {data && <LockTable rows={data.rows} now={now} prefix={prefix} />}
    </Page>
  )
}

/** The last one, if it was not long ago: who waited for whom. */
function Deadlock() {
  const event = events.value.find(({ kind, at_ms }) => kind === 'deadlock' && Date.now() - at_ms < 600_000)
  if (!event) return null
  const steps = [...event.detail.matchAll(/(\S+) waits for (\S+) of ([^\s,]+)/g)]
  return (
    <div class="deadlock">
      <p>{event.title} at {clock(event.at_ms, true)}: {steps[0] ? <><b class="mono">{steps[0][1]}</b> was refused</> : event.detail}</p>
      {steps.length > 0 && (
        <p class="mono">
          {steps.map(([, waiter, lock]) => <Fragment key={waiter}>{waiter} <span class="second">– {lock} →</span> </Fragment>)}
          {steps.at(-1)![3]}
        </p>
      )}
    </div>
  )
}

function sentence(data: Busy, tree: Tree | undefined, now: number) {
  if (!data.locks) return 'No locks are held.'
  if (!tree) return data.waits ? `${plural(data.waits, 'owner')} wait for a lock.` : 'Nobody waits for a lock.'
  const first = Math.min(...[...tree.spots.values()].filter((spot) => spot.lock).map((spot) => spot.since))
  return (
    <>
      <Warn><span class="named">{tree.root.owner}</span></Warn> blocks {plural(tree.waiting, 'other owner')}, {tree.waiting === 1 ? '' : 'the first '}for{' '}
      {duration(now - first)}.
    </>
  )
}

const modeOf = (lock: Lock) => (lock.limit ? `${lock.used} of ${lock.limit} permits` : lock.mode)

function LockTable({ rows, now, prefix }: { rows: Lock[]; now: number; prefix: string }) {
  const longest = (lock: Lock) => (lock.waiters.length ? now - Math.min(...lock.waiters.map((waiter) => waiter.since_ms)) : null)
  return (
    <Table
      label="Locks"
      rows={rows}
      keyOf={(lock) => lock.name}
      empty={
        prefix ? (
          <Nothing text={<>No lock starts with <b class="mono">{prefix}</b>.</>}>
            <button class="link" onClick={() => filter('prefix', '')}>Clear the filter</button>
          </Nothing>
        ) : (
          <Nothing text="No locks are held." command="quorate lock deploy -- sleep 60" />
        )
      }
      columns={[
        { title: 'Lock', class: 'half', cell: (lock) => <a class="mono cut" href={link('locks', lock.name)}>{lock.name}</a> },
        { title: 'Mode', wide: true, cell: (lock) => <span class="second">{modeOf(lock)}</span> },
        {
          title: 'Holder',
          class: 'half',
          cell: ({ holder_count: holders, holders: [first] }) =>
            holders === 0 ? <span class="faint">nobody yet</span> : holders > 1 ? plural(holders, 'owner') : <span class="mono cut">{first!.owner}</span>,
        },
        { title: 'Fencing token', number: true, wide: true, class: 'spare', cell: ({ holders: [first] }) => count(first?.token) },
        { title: 'Held for', number: true, wide: true, cell: ({ holders: [first] }) => duration(first && now - first.since_ms) },
        { title: 'Lease', number: true, wide: true, cell: ({ holders: [first] }) => duration(first?.lease_ms) },
        { title: 'Waiters', number: true, cell: (lock) => (lock.waiter_count ? <b>{count(lock.waiter_count)}</b> : <span class="faint">0</span>) },
        {
          title: 'Longest wait',
          number: true,
          wide: true,
          cell: (lock) => <span class={(longest(lock) ?? 0) > longWaitMillis ? 'warn' : ''}>{duration(longest(lock))}</span>,
        },
      ]}
    />
  )
}

interface OwnerDetails {
  lease_ms: number
  held_count: number
  held: { name: string; mode: string; token: number }[]
  wait: { state: string; locks: { name: string }[] }
}

const brief = (millis: number) => (millis < 1000 ? text(latency(1000 * millis)) : duration(millis))

/** The selected owner: what it holds, and how to take that from it. */
function Owner({ name, rows, now, again }: { name: string; rows: Lock[]; now: number; again: () => void }) {
  const { data, refusal } = useFetched<OwnerDetails>((signal) => ask(`/v1/lock-owners/${inPath(name)}`, { signal }), 2000, [name])
  const holds = rows.flatMap((lock) => lock.holders.filter((holder) => holder.owner === name).map((holder) => ({ lock, ...holder })))
  const blocking = holds.filter(({ lock }) => lock.waiter_count).sort((a, b) => b.lock.waiter_count - a.lock.waiter_count)[0]
  const since = Math.min(...holds.map((hold) => hold.since_ms))
  const usual = (blocking ?? holds[0])?.lock
  return (
    <section class="panel" aria-label={name}>
      <h3 class="mono">{name}</h3>
      {refusal?.code === 'not_found' ? (
        <p>This owner holds nothing any more.</p>
      ) : (
        data && (
          <dl>
            <dt>Holds</dt>
            <dd>{data.held.length ? data.held.slice(0, 8).map((held) => <a key={held.name} class="mono" href={link('locks', held.name)}>{held.name}</a>) : 'nothing'}
              {data.held_count > 8 && <span>{count(data.held_count - 8)} more</span>}</dd>
            {holds.length > 0 && <><dt>Held for</dt><dd>{duration(now - since)}</dd></>}
            <dt>Lease</dt>
            <dd>{duration(data.lease_ms)} after its last sign of life</dd>
            <dt>Waits for</dt>
            <dd>{data.wait.locks.length ? data.wait.locks.map((lock) => <a key={lock.name} class="mono" href={link('locks', lock.name)}>{lock.name}</a>) : 'nothing'}</dd>
            {usual?.held_p99_ms && <><dt>Typical</dt><dd>{brief(usual.held_p99_ms)} (p99 of <span class="mono">{kindOf(usual.name)}</span>)</dd></>}
          </dl>
        )
      )}
      {blocking && data && (
        <>
          <Act of={breaking(blocking.lock.name, name, again)} />
          <Command line={`quorate lock break ${quoted(blocking.lock.name)} \\\n  --owner ${quoted(name)}`} />
          <p class="hint">
            The holder may be alive and still write. Only storage that checks the fencing token ({count(blocking.token)}) will reject it.
          </p>
        </>
      )}
    </section>
  )
}

interface Details extends Omit<Lock, 'name' | 'mode'> {}

const typical = (name: string, { held_p50_ms: half, held_p99_ms: most }: Details) =>
  half && most && `${kindOf(name)} is held for ${brief(half)} typically, ${brief(most)} at p99`

function OneLock({ name }: { name: string }) {
  const { data, refusal, again } = useFetched<Details>((signal) => ask(`/v1/locks/${inPath(name)}`, { signal }), 1000, [name])
  const now = Date.now()
  const free = refusal?.code === 'not_found'
  return (
    <Page
      name={name}
      title={<><a href={link('locks')}>Locks</a> / <span>{name}</span></>}
      command={`quorate lock info ${quoted(name)}`}
      sentence={
        free ? 'Nobody holds this lock.' : data && (data.waiter_count
          ? <><Warn>{plural(data.waiter_count, 'owner')}</Warn> {data.waiter_count === 1 ? 'waits' : 'wait'} for this lock.</>
          : 'Nobody waits for this lock.')
      }
    >
      {refusal && !free && <Refused refusal={refusal} />}
      {free && <Nothing text="The lock is free." command={`quorate lock ${quoted(name)} -- sleep 60`} />}
      {data && (
        <>
          <Section title="Holders" note={[data.limit && `${data.used} of ${data.limit} permits`, typical(name, data)].filter(Boolean).join('; ')} />
          <Table
            label="Holders"
            rows={data.holders}
            keyOf={(holder) => holder.owner}
            empty="Nobody holds it."
            columns={[
              { title: 'Owner', cell: (holder) => <a class="mono" href={link('locks', '', { owner: holder.owner })}>{holder.owner}</a> },
              { title: 'Mode', cell: (holder) => holder.mode },
              { title: 'Fencing token', number: true, wide: true, cell: (holder) => count(holder.token) },
              { title: 'Held for', number: true, cell: (holder) => duration(now - holder.since_ms) },
              { title: 'Action', number: true, cell: (holder) => <Act label="Break…" of={breaking(name, holder.owner, again)} /> },
            ]}
          />
          <Section title="Waiters" note="in the order of service" />
          <Table
            label="Waiters"
            rows={data.waiters}
            keyOf={(waiter) => waiter.owner}
            empty="Nobody waits."
            columns={[
              { title: 'Owner', cell: (waiter) => <a class="mono" href={link('locks', '', { owner: waiter.owner })}>{waiter.owner}</a> },
              { title: 'Mode', cell: (waiter) => waiter.mode },
              { title: 'Has waited', number: true, cell: (waiter) => duration(now - waiter.since_ms) },
            ]}
          />
        </>
      )}
    </Page>
  )
}
