// SPDX-License-Identifier: Apache-2.0
import { useCallback, useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { ask, session } from '../api'
import { bytes, count, duration, plural, text } from '../format'
import { compileGlob, literalPrefix } from '../glob'
import { bytesOf, nameOf, shownName } from '../keynames'
import { more, scannedMax, scanPrefix, start, type Item, type Level, type Listing, type Row } from '../listing'
import { KeyPanel, newKey, removeAll } from '../parts/key'
import { Act } from '../parts/action'
import { typeName } from '../parts/elements'
import { Nothing, Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Page, Warn } from '../parts/page'
import { Filter, Table, type Column } from '../parts/table'
import { Usage } from '../parts/usage'
import { go, link, route } from '../router'
import { keyspaceFlag } from '../commands'
import { quoted } from '../format'
import { Refusal } from '../api'

interface Keyspace {
  name: string
  keys?: number
  bytes?: number
  keys_max: number | null
  bytes_max: number | null
  volatile?: boolean
}

const types = ['string', 'list', 'hash', 'set', 'zset', 'stream']

/** A search among more keys loads the cluster, so the user must ask for it. */
const searchedAtOnce = 100_000

function filtered(listing: Listing, pattern: string, type: string): Listing {
  if (!pattern && !type) return listing
  const matchesName = compileGlob(pattern || '*')
  const literal = literalPrefix(pattern)
  return {
    ...listing,
    prefix: literal.startsWith(listing.prefix) ? literal : listing.prefix,
    flat: true,
    matches: (item: Item) => (!type || (item.type ?? 'string') === type) && matchesName(bytesOf(nameOf(item))),
  }
}

function useLevel(listing: Listing, turn: number) {
  const [searchedMax, setSearchedMax] = useState(searchedAtOnce)
  const [level, setLevel] = useState<Level | null>(null)
  const [refusal, refuse] = useState<Refusal | null>(null)
  const busy = useRef<AbortController | null>(null)
  const load = useCallback(async (from: Level) => {
    const mine = (busy.current = new AbortController())
    try {
      const loaded = await more(from, listing, mine.signal)
      if (mine.signal.aborted) return
      setLevel(loaded)
      refuse(null)
    } catch (error) {
      if (mine.signal.aborted) return
      const refusal = error instanceof Refusal ? error : new Refusal('internal', String(error), 'no', 0)
      refuse(refusal)
      if (refusal.status === 403) setLevel(null)
    }
    busy.current = null
  }, [listing])
  useEffect(() => {
    setSearchedMax(searchedAtOnce)
    void load(start(listing.prefix))
    return () => busy.current?.abort()
  }, [load, turn])
  const isPaused = Boolean(listing.matches && level?.next && level.scanned >= searchedMax)
  const onEnd = useCallback(() => {
    if (level?.next && !isPaused && !busy.current) void load(level)
  }, [level, load, isPaused])
  return { level, refusal, onEnd, resume: isPaused ? () => setSearchedMax(Infinity) : null }
}

/** Folders are counted one after the other, because a screen can show dozens of large ones. */
let counting: Promise<unknown> = Promise.resolve()

function FolderSize({ prefix, keyspace, turn }: { prefix: string; keyspace: string; turn: number }) {
  const { data } = useFetched((signal) => {
    const counted = counting.then(() => scanPrefix(prefix, keyspace, signal)).then(({ items, isComplete }) => ({ keys: items.length, isComplete }))
    counting = counted.catch(() => {})
    return counted
  }, 0, [prefix, keyspace, turn])
  return data?.isComplete ? <>{count(data.keys)}</> : <span class="second">{data ? `more than ${count(scannedMax)}` : '…'}</span>
}

export default function Keys() {
  const { name, query } = route.value
  const prefix = query.get('prefix') ?? ''
  return query.has('usage') ? <Usage key={`${name}/${prefix}`} keyspace={name || 'default'} prefix={prefix} /> : <Tree />
}

function Tree() {
  const { name, query } = route.value
  const keyspace = name || 'default'
  const prefix = query.get('prefix') ?? ''
  const selected = query.get('key')
  const flat = query.has('flat')
  const [turn, setTurn] = useState(0)
  const again = useCallback(() => setTurn((before) => before + 1), [])
  const pattern = query.get('pattern') ?? ''
  const type = query.get('type') ?? ''
  const listing = useMemo(() => filtered({ prefix, keyspace, flat }, pattern, type), [prefix, keyspace, flat, pattern, type])
  const { level, refusal, onEnd, resume } = useLevel(listing, turn)
  const { data: space, refusal: notCounted } = useFetched<Keyspace>((signal) => ask(`/v1/keyspaces/${encodeURIComponent(keyspace)}`, { signal }), 2000, [keyspace, turn])
  const { data: spaces } = useFetched<{ keyspaces: Keyspace[] }>((signal) => ask('/v1/keyspaces', { query: { limit: 1000 }, signal }), 0, [turn])
  const { controlled, administers } = session.value
  const { data: rights } = useFetched<{ may: string[] }>(
    async (signal) => (controlled && !administers && keyspace === 'default' ? ask('/access/self', { query: { service: 'kv', prefix }, signal }) : { may: ['write'] }), 0, [keyspace, prefix])
  const notWritten = rights && !rights.may.includes('write') && (prefix ? `Needs the right to write ${prefix}` : 'Type a prefix that you may write.')
  const to = (change: Record<string, string | undefined>) =>
    link('keys', keyspace, { prefix, pattern, type, flat: flat ? '1' : undefined, ...change })
  const flag = keyspaceFlag(keyspace)
  const rows = level?.rows ?? []
  return (
    <Page
      title="Keys"
      command={selected ? `quorate kv get ${quoted(selected)}${flag}` : `quorate kv scan${prefix ? ` ${quoted(prefix)}` : ''}${flag}`}
      aside={
        <>
          <a href={link('keys', keyspace, { prefix, usage: '1' })}>Usage</a>
          <Act of={newKey(keyspace, prefix, again)} disabled={notWritten || undefined} />
          {(spaces?.keyspaces.length ?? 0) > 1 && (
            <label>
              Keyspace{' '}
              <select value={keyspace} onChange={(event) => go(link('keys', event.currentTarget.value))}>
                {spaces!.keyspaces.map((row) => <option key={row.name} value={row.name}>{row.name}{row.volatile && ' (volatile)'}</option>)}
              </select>
            </label>
          )}
        </>
      }
      sentence={space ? sentence(space) : notCounted && ''}
    >
      <Path prefix={prefix} to={to} />
      <Filter
        value={prefix}
        onChange={(value) => go(to({ prefix: value, key: undefined }), true)}
        placeholder="Type a prefix"
        note={listing.matches ? level && (
          <>
            {plural(rows.length, 'match', 'matches')}{level.next && ` among the first ${plural(level.scanned, 'key')}`}
            {resume && <> <button class="link" onClick={resume}>Search all keys</button></>}
          </>
        ) : (
          <>
            {level && (level.next ? `first ${plural(rows.length, 'row')}, more below` : plural(rows.length, 'row'))}
            {level && ' · '}<a href={to({ flat: flat ? undefined : '1' })}>{flat ? 'Show as a tree' : 'Show as a list'}</a>
            {prefix && rows.length > 0 && <> <Act label="Delete all…" of={removeAll(keyspace, prefix, again)} disabled={notWritten ? '' : undefined} /></>}
          </>
        )}
      >
        <input
          class="pattern"
          aria-label="Pattern"
          placeholder="Pattern, such as user:*:cart"
          value={pattern}
          onInput={(event) => go(to({ pattern: event.currentTarget.value, key: undefined }), true)}
          spellcheck={false}
          autocapitalize="off"
          autocomplete="off"
        />
        <select aria-label="Type of the keys" value={type} onChange={(event) => go(to({ type: event.currentTarget.value, key: undefined }), true)}>
          <option value="">all types</option>
          {types.map((name) => <option key={name} value={name}>{typeName(name)}</option>)}
        </select>
      </Filter>
      {refusal && <Refused refusal={refusal} listed="keys" />}
      <div class={selected ? 'columns keyspace' : ''}>
        {level && (
          <Table<Row>
            label="Keys"
            rows={rows}
            total={level.next && !listing.matches ? Number(space?.keys ?? rows.length) : rows.length}
            keyOf={(row) => row.name}
            selected={(row) => row.name === selected}
            onEnd={onEnd}
            empty={
              listing.matches ? (
                <Nothing text={level.next ? 'No key matches so far.' : 'No key matches.'}><a href={to({ pattern: undefined, type: undefined })}>Clear the filter</a></Nothing>
              ) : prefix ? (
                <Nothing text={<>No key starts with <b class="mono">{prefix}</b>.</>}><a href={to({ prefix: undefined })}>Clear the filter</a></Nothing>
              ) : (
                <Nothing text="There are no keys." command={`quorate kv put greeting hello${flag}`} />
              )
            }
            columns={[
              {
                title: 'Key',
                class: 'grow',
                cell: (row: Row) => (
                  <a class="mono cut" href={row.folder ? to({ prefix: row.name, key: undefined }) : to({ key: row.name })}>{shownName(row.name)}{row.folder && <span class="second">…</span>}</a>
                ),
              },
              ...(rows.some((row) => row.folder) ? [{ title: 'Keys', number: true, cell: (row: Row) => (row.folder ? (row.keys === null ? <FolderSize prefix={row.name} keyspace={keyspace} turn={turn} /> : count(row.keys)) : '') }] : []),
              ...(rows.some((row) => !row.folder && row.item.type) ? ofCollections : []),
              ...(rows.some((row) => !row.folder) ? ofKeys : []),
            ].filter((column: Column<Row>) => !(selected && column.wide))}
          />
        )}
        {selected && <KeyPanel key={`${keyspace}/${selected}`} keyspace={keyspace} name={selected} onGone={() => (again(), go(to({ key: undefined }), true))} onChange={again} close={to({ key: undefined })} />}
      </div>
    </Page>
  )
}

const ofCollections: Column<Row>[] = [
  { title: 'Type', cell: (row) => (row.folder ? '' : typeName(row.item.type)) },
  { title: 'Elements', number: true, wide: true, cell: (row) => (row.folder || !row.item.type ? '' : count(row.item.count)) },
]

const ofKeys: Column<Row>[] = [
  { title: 'Size', number: true, cell: (row) => (row.folder ? '' : text(bytes(row.item.bytes))) },
  { title: 'Version', number: true, wide: true, cell: (row) => (row.folder ? '' : count(row.item.version)) },
  { title: 'Expires in', number: true, wide: true, cell: (row) => (row.folder ? '' : row.item.ttl_ms == null ? <span class="faint">never</span> : duration(row.item.ttl_ms)) },
]

function sentence(space: Keyspace) {
  return space.volatile ? <>{size(space)} It is volatile: a failover or a restart deletes its keys.</> : size(space)
}

function size(space: Keyspace) {
  const full = Math.max((space.keys ?? 0) / (space.keys_max ?? Infinity), (space.bytes ?? 0) / (space.bytes_max ?? Infinity))
  const where = space.name === 'default' ? '' : ` in ${space.name}`
  const holds = `${space.keys === 1 ? 'One key' : `${count(space.keys)} keys`}${where}, ${text(bytes(space.bytes))}.`
  if (!space.keys) return where ? `The keyspace ${space.name} is empty.` : 'There are no keys.'
  return full > 0.9 ? <>{holds} <Warn>{Math.floor(full * 100)} % of the quota is used.</Warn></> : holds
}

/** The way back up. */
function Path({ prefix, to }: { prefix: string; to: (change: Record<string, string | undefined>) => string }) {
  const parts = prefix.match(/[^/:]*[/:]/g) ?? []
  if (!parts.length) return null
  return (
    <p class="path mono">
      <a href={to({ prefix: undefined, key: undefined })}>all keys</a>
      {parts.map((part, i) => <a key={i} href={to({ prefix: parts.slice(0, i + 1).join(''), key: undefined })}>{part}</a>)}
    </p>
  )
}
