// SPDX-License-Identifier: Apache-2.0
import { signal, type Signal } from '@preact/signals'
import { useMemo, useState } from 'preact/hooks'
import { ask, inPath } from '../api'
import { valueWord } from '../commands'
import { bytes, count, duration, moment, plural, quoted, short, text, unknown, type Maybe, type Quantity } from '../format'
import { Act, type Action } from '../parts/action'
import { Chart } from '../parts/chart'
import { RedisCollections } from '../parts/collections'
import { Nothing, Refused } from '../parts/empty'
import { Fact } from '../parts/fact'
import { useFetched } from '../parts/fetched'
import { History } from '../parts/history'
import { Overlay } from '../parts/overlays'
import { Bad, Page, Section, Warn } from '../parts/page'
import { extended, type Series } from '../parts/series'
import { Filter, Table } from '../parts/table'
import { filter, link, route } from '../router'

interface Counts {
  waiting: number
  delayed: number
  in_flight: number
  dead: number
  bytes: number
  produced: number
  acknowledged: number
}
interface Row extends Counts {
  name: string
  paused: boolean
}

const every = 2000

export default function Queues() {
  return route.value.name ? <OneQueue key={route.value.name} name={route.value.name} /> : <AllQueues />
}

type Counter = 'produced' | 'acknowledged'

interface Seen {
  at: number
  counts: Counts
  series: Series<'ready' | 'in_flight' | Counter>
}

/** What any view has shown of the queues since the page was loaded. */
const allSeen = new Map<string, Seen>()

/** Rates are messages per second, from two looks at what only grows. */
function remember(name: string, counts: Counts) {
  const before = allSeen.get(name)
  const at = Date.now()
  const span = at - (before?.at ?? 0)
  // A second look right after an action would make one message a high rate.
  const isEarly = span < every / 2
  const rate = (of: Counter) =>
    isEarly ? before!.series.points[of].at(-1) : before && span < 5 * every && counts[of] >= before.counts[of] ? (1000 * (counts[of] - before.counts[of])) / span : null
  const series = extended(before?.series, every, { ready: counts.waiting, in_flight: counts.in_flight, produced: rate('produced'), acknowledged: rate('acknowledged') })
  allSeen.set(name, isEarly ? { ...before!, series } : { at, counts, series })
}

/** One message in two seconds is not 0 or 1. */
const rounded = (value: Maybe) => (value && value < 9.95 && !Number.isInteger(value) ? value.toFixed(1) : count(value))
const rateOf = (name: string, line: Counter) => rounded(allSeen.get(name)?.series.points[line].at(-1))

function Charts({ name }: { name: string }) {
  const numbers = { format: (value: number | null): Quantity => [rounded(value), ''], label: short }
  return (
    <History object={{ service: 'queue', name }} seen={allSeen.get(name)!.series} counters={['produced', 'acknowledged']} class="four">
      {(line) => (
        <>
          <Chart {...line('ready')} {...numbers} title="Ready" brief="Ready" />
          <Chart {...line('in_flight')} {...numbers} title="In flight" brief="In flight" />
          <Chart {...line('produced')} {...numbers} title="In per second" brief="In/s" />
          <Chart {...line('acknowledged')} {...numbers} title="Done per second" brief="Done/s" />
        </>
      )}
    </History>
  )
}

function AllQueues() {
  const prefix = route.value.query.get('prefix') ?? ''
  const { data, refusal } = useFetched<{ queues: Row[]; more: boolean }>(
    (signal) => ask('/v1/queues', { query: { prefix }, signal }), every, [prefix])
  useMemo(() => data?.queues.forEach((row) => remember(row.name, row)), [data])
  const rows = useMemo(() => [...(data?.queues ?? [])].sort((a, b) => b.dead - a.dead || b.waiting - a.waiting), [data])
  const dead = rows.filter((row) => row.dead)
  const sum = (name: keyof Counts) => rows.reduce((all, row) => all + row[name], 0)
  return (
    <Page
      title="Queues"
      command={`quorate queue list${prefix ? ` ${quoted(prefix)}` : ''}`}
      aside={data && <span>{count(sum('waiting'))} ready, {count(sum('in_flight'))} in flight, {text(bytes(sum('bytes')))}</span>}
      sentence={data && (dead.length
        ? <><Warn>{plural(sum('dead'), 'dead message')}</Warn> in {dead.length === 1 ? <span class="named">{dead[0]!.name}</span> : plural(dead.length, 'queue')}.</>
        : rows.length ? 'No queue has dead messages.' : 'The queue API has no queues.')}
    >
      {(data || refusal) && <Filter value={prefix} onChange={(value) => filter('prefix', value)} placeholder="Filter by prefix" note={data && `${plural(rows.length, 'queue')}${data.more ? ' and more' : ''}, problems first`} />}
      {refusal && !data && <Refused refusal={refusal} listed="queues" />}
      {data && (
        <Table
          label="Queues"
          rows={rows}
          keyOf={(row) => row.name}
          empty={
            prefix ? (
              <Nothing text={<>No queue starts with <b class="mono">{prefix}</b>.</>}>
                <button class="link" onClick={() => filter('prefix', '')}>Clear the filter</button>
              </Nothing>
            ) : (
              <Nothing text="There are no queues. A queue is made by its first message." command="quorate queue produce jobs 'resize 4711'" />
            )
          }
          columns={[
            { title: 'Queue', class: 'grow', cell: (row) => <span class="cut"><a class="mono" href={link('queues', row.name)}>{row.name}</a>{row.paused && <span class="tag">paused</span>}</span> },
            { title: 'Ready', number: true, cell: (row) => count(row.waiting) },
            { title: 'In flight', number: true, cell: (row) => count(row.in_flight) },
            { title: 'Delayed', number: true, wide: true, class: 'spare', cell: (row) => count(row.delayed) },
            { title: 'Dead', number: true, cell: (row) => (row.dead ? <b class="warn">{count(row.dead)}</b> : <span class="faint">0</span>) },
            { title: 'In per second', number: true, wide: true, cell: (row) => rateOf(row.name, 'produced') },
            { title: 'Done per second', number: true, wide: true, cell: (row) => rateOf(row.name, 'acknowledged') },
            { title: 'Size', number: true, wide: true, class: 'spare', cell: (row) => text(bytes(row.bytes)) },
          ]}
        />
      )}
      {data && <RedisCollections type="list" note="Celery, Sidekiq, BullMQ and similar libraries do not use the queues above. They keep their jobs in Redis keys." />}
    </Page>
  )
}

interface Info extends Counts {
  oldest_age_ms: number | null
  redelivered: number
  expired: number
  died: number
  dropped: number
  settings: { lease_ms: number; deliveries_max: number; ttl_ms: number; paused: boolean; messages_max: number; partitions?: number }
}
interface Message {
  id: number
  state: string
  body?: string
  body_base64?: string
  key?: string
  headers?: Record<string, string>
  priority: number
  deliveries: number
  produced_at_ms: number
}

const noted = (key: string) => ({ 'Idempotency-Key': key })

function sending(name: string, again: () => void): Action {
  const body = signal('')
  const options = { key: signal(''), priority: signal(''), delay: signal('') }
  const given = () => Object.entries(options).filter(([, { value }]) => value).map(([flag, { value }]) => [flag, value] as const)
  const field = (title: string, of: Signal<string>, placeholder: string) => (
    <label class="field">{title}<input value={of.value} placeholder={placeholder} onInput={(event) => (of.value = event.currentTarget.value)} spellcheck={false} /></label>
  )
  return {
    title: 'Send a message',
    verb: 'Send the message',
    fields: () => (
      <>
        <label class="field">Body<textarea rows={4} value={body.value} onInput={(event) => (body.value = event.currentTarget.value)} autofocus spellcheck={false} /></label>
        {field('Key', options.key, 'messages of one key come in order')}
        {field('Priority', options.priority, '0 to 9; empty: 0')}
        {field('Delay', options.delay, '10m; empty: none')}
      </>
    ),
    command: () => `quorate queue produce ${quoted(name)} ${valueWord(body.value)}${given().map(([flag, value]) => ` --${flag} ${quoted(value)}`).join('')}`,
    run: async (key) => {
      const { priority = '0', ...texts } = Object.fromEntries(given())
      // A priority that is not a number is sent as it is, so that the server explains the error.
      const message = { ...texts, body: body.value, priority: /^\d+$/.test(priority) ? Number(priority) : priority }
      const { ids } = await ask<{ ids: number[] }>(`/v1/queues/${inPath(name)}/produce`, { method: 'POST', json: { messages: [message] }, headers: noted(key) })
      again()
      return `Message ${ids[0]} was sent.`
    },
  }
}

function actions(name: string, info: Info, again: () => void): Record<'redrive' | 'purge' | 'purgeDead' | 'pause', Action> {
  const path = `/v1/queues/${inPath(name)}`
  const word = quoted(name)
  const messages = info.waiting + info.delayed + info.in_flight
  const purge = (dead: boolean, amount: number): Action => ({
    title: dead ? 'Purge dead messages' : 'Purge',
    verb: `Delete ${plural(amount, 'message')}`,
    danger: true,
    confirm: name,
    effect: <>Deletes {plural(amount, dead ? 'dead message' : 'message')}{dead ? '' : ', also those that a consumer has'}. This cannot be undone.</>,
    command: `quorate queue purge ${word}${dead ? ' --dead' : ''}`,
    run: async (key) => {
      await ask(`${path}/messages`, { method: 'DELETE', query: { dead: dead || undefined }, headers: noted(key) })
      again()
    },
  })
  return {
    redrive: {
      title: 'Redrive',
      verb: `Send ${plural(info.dead, 'message')} again`,
      effect: <>Sends {plural(info.dead, 'dead message')} once more, behind the others.</>,
      command: `quorate queue redrive ${word}`,
      run: async (key) => {
        await ask(`${path}/redrive`, { method: 'POST', headers: noted(key) })
        again()
      },
    },
    purge: purge(false, messages),
    purgeDead: purge(true, info.dead),
    pause: {
      title: info.settings.paused ? 'Resume' : 'Pause',
      verb: info.settings.paused ? 'Resume' : 'Pause',
      effect: info.settings.paused ? 'Consumers get messages again.' : 'Consumers get no messages until the queue is resumed. Producers can go on.',
      command: `quorate queue configure ${word} --paused ${info.settings.paused ? 'no' : 'yes'}`,
      run: async (key) => {
        await ask(path, { method: 'PUT', json: { paused: !info.settings.paused }, headers: noted(key) })
        again()
      },
    },
  }
}

function OneQueue({ name }: { name: string }) {
  const path = `/v1/queues/${inPath(name)}`
  const { data: info, refusal, again } = useFetched<Info>((signal) => ask(path, { signal }), every, [name])
  const shown = route.value.query.get('show') ?? (info?.dead ? 'dead' : 'active')
  const dead = shown === 'dead'
  useMemo(() => info && remember(name, info), [info])
  const act = info && actions(name, info, again)
  const missing = refusal?.code === 'not_found'
  return (
    <Page
      name={name}
      title={<><a href={link('queues')}>Queues</a> / <span>{name}</span>{info?.settings.paused && <small>paused</small>}</>}
      command={dead ? `quorate queue peek ${quoted(name)} --dead` : `quorate queue info ${quoted(name)}`}
      aside={act && info && (
        <>
          <Act of={sending(name, again)} />
          <Act of={act.redrive} disabled={!info.dead && ''} />
          <Act of={act.pause} />
          <Act of={dead ? act.purgeDead : act.purge} />
        </>
      )}
      sentence={
        missing ? 'There is no such queue.' : info && (info.dead
          ? <><Warn>{plural(info.dead, 'dead message')}</Warn>, delivered {info.settings.deliveries_max === 1 ? 'once' : `${info.settings.deliveries_max} times`} without success.</>
          : info.oldest_age_ms ? `The oldest message has waited for ${duration(info.oldest_age_ms)}.` : 'The queue is empty.')
      }
    >
      {refusal && !missing && !info && <Refused refusal={refusal} />}
      {missing && <Nothing text="A queue is made by its first message." command={`quorate queue produce ${quoted(name)} hello`} />}
      {info && (
        <>
          <Charts name={name} />
          <dl class="card facts">
            <Fact title="Ready" value={count(info.waiting)} />
            <Fact title="In flight" value={count(info.in_flight)} />
            <Fact title="Delayed" value={count(info.delayed)} />
            <Fact title="Dead" value={count(info.dead)} warn={info.dead > 0} />
            <Fact title="Oldest message" value={info.oldest_age_ms ? duration(info.oldest_age_ms) : unknown} />
            <Fact title="Size" value={text(bytes(info.bytes))} />
            <Fact title="Time to acknowledge" value={duration(info.settings.lease_ms)} />
          </dl>
          {(info.settings.partitions ?? 1) > 1 && <Partitions name={name} />}
          <Messages name={name} dead={dead} />
        </>
      )}
    </Page>
  )
}

interface Partition extends Counts {
  partition: number
  group: number
  node: number // that leads the group; 0: none
}

function Partitions({ name }: { name: string }) {
  const { data, refusal } = useFetched<{ partitions: Partition[] }>((signal) => ask(`/v1/queues/${inPath(name)}/partitions`, { signal }), every, [name])
  return (
    <>
      <Section title="Partitions" note="each in a group of its own; messages with the same key go to the same one" />
      {refusal && !data && <Refused refusal={refusal} />}
      {data && (
        <Table
          label="Partitions"
          rows={data.partitions}
          keyOf={(row) => String(row.partition)}
          columns={[
            { title: 'Partition', number: true, class: 'narrow', cell: (row) => <b>{row.partition}</b> },
            { title: 'Group', wide: true, cell: (row) => row.group },
            { title: 'Leader', cell: (row) => (row.node ? <a href={link('nodes', String(row.node))}>node {row.node}</a> : <Bad>none</Bad>) },
            { title: 'Ready', number: true, cell: (row) => count(row.waiting) },
            { title: 'In flight', number: true, cell: (row) => count(row.in_flight) },
            { title: 'Delayed', number: true, wide: true, cell: (row) => count(row.delayed) },
            { title: 'Dead', number: true, cell: (row) => (row.dead ? <b class="warn">{count(row.dead)}</b> : <span class="faint">0</span>) },
            { title: 'Size', number: true, wide: true, cell: (row) => text(bytes(row.bytes)) },
          ]}
        />
      )}
    </>
  )
}

/** A search reads so many messages at most, as does somebody who scrolls. */
const messagesMax = 5000

const bodyOf = (message: Message) => message.body ?? `(binary) ${message.body_base64}`
const textsOf = (message: Message) => [message.body, message.key, ...Object.entries(message.headers ?? {}).flat()]

function Messages({ name, dead }: { name: string; dead: boolean }) {
  const [scrolled, setScrolled] = useState(100)
  const [opened, open] = useState<Message | null>(null)
  const sought = route.value.query.get('find') ?? ''
  const limit = sought ? messagesMax : scrolled
  const { data, refusal } = useFetched<{ messages: Message[]; more: boolean }>(
    (signal) => ask(`/v1/queues/${inPath(name)}/messages`, { query: { dead: dead || undefined, limit }, signal }), sought ? 5 * every : every, [name, dead, limit])
  const rows = useMemo(() => data?.messages.filter((message) => !sought || textsOf(message).some((each) => each?.toLowerCase().includes(sought.toLowerCase()))) ?? [], [data, sought])
  const searched = data && `${data.more ? 'the oldest ' : ''}${plural(data.messages.length, 'message')}`
  return (
    <>
      <Section
        title="Messages"
        note="oldest first; showing them does not deliver them"
        aside={
          <div class="choice" role="group" aria-label="Messages">
            <button aria-pressed={!dead} onClick={() => filter('show', 'active')}>Active</button>
            <button aria-pressed={dead} onClick={() => filter('show', 'dead')}>Dead</button>
          </div>
        }
      />
      <Filter value={sought} onChange={(value) => filter('find', value)} placeholder="Find in body, key or headers" note={sought && data && `${count(rows.length)} of ${searched}`} />
      {refusal && !data && <Refused refusal={refusal} />}
      {data && (
        <Table
          label="Messages"
          rows={rows}
          keyOf={(message) => String(message.id)}
          empty={sought && data.messages.length ? `It is not in ${searched}.` : dead ? 'No message is dead.' : 'There are no messages.'}
          onEnd={data.more && limit < messagesMax ? () => setScrolled((before) => (before === data.messages.length ? before + 200 : before)) : undefined}
          columns={[
            { title: 'Number', number: true, class: 'narrow', cell: (message) => count(message.id) },
            { title: 'Body', class: 'grow', cell: (message) => <button class="plain mono cut" onClick={() => open(message)}>{bodyOf(message).slice(0, 300) || '(empty)'}</button> },
            { title: 'Key', wide: true, cell: (message) => <span class="mono">{message.key ?? ''}</span> },
            { title: 'State', wide: true, cell: (message) => message.state.replace('_', ' ') },
            { title: 'Deliveries', number: true, cell: (message) => count(message.deliveries) },
            { title: 'Sent', number: true, wide: true, cell: (message) => moment(message.produced_at_ms) },
          ]}
        />
      )}
      {opened && <OneMessage message={opened} close={() => open(null)} />}
    </>
  )
}

function OneMessage({ message, close }: { message: Message; close: () => void }) {
  const facts = [
    ['State', message.state.replace('_', ' ')], ['Sent', moment(message.produced_at_ms)], ['Key', message.key], ['Priority', message.priority], ['Deliveries', message.deliveries],
    ...Object.entries(message.headers ?? {}).map(([name, value]) => ['Header', `${name}: ${value}`]),
  ]
  return (
    <Overlay label={`Message ${message.id}`} close={close}>
      <div class="panel key message">
        <h2>Message {message.id}</h2>
        <dl>{facts.filter(([, value]) => value !== undefined).flatMap(([title, value], i) => [<dt key={i}>{title}</dt>, <dd key={`of ${i}`}>{value}</dd>])}</dl>
        <pre class="value" tabIndex={0} aria-label="Body">{bodyOf(message)}</pre>
      </div>
      <footer><button class="button" onClick={close} autofocus>Close</button></footer>
    </Overlay>
  )
}
