// SPDX-License-Identifier: Apache-2.0
import { ask } from '../api'
import { clock, plural } from '../format'
import { events, type Event } from '../live'
import { Refused } from '../parts/empty'
import { useFetched } from '../parts/fetched'
import { Bad, Page, Warn } from '../parts/page'
import { Filter, Table } from '../parts/table'
import { filter, link, route } from '../router'

const classes = { note: '', warning: 'warn', failure: 'bad' }
const day = (at: number) => new Date(at).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })

export default function Events() {
  const wanted = route.value.query.get('text') ?? ''
  const newest = events.value[0]
  const { data, refusal } = useFetched<{ events: Event[] }>(
    (signal) => ask('/cluster/events', { query: { limit: 1000 }, signal }), 0, [newest?.at_ms, newest?.number])
  const all = data?.events ?? events.value
  const rows = all.filter((event) => `${event.title} ${event.detail}`.toLowerCase().includes(wanted.toLowerCase()))
  const hour = all.filter((event) => Date.now() - event.at_ms < 3_600_000)
  const bad = hour.filter((event) => event.weight !== 'note').length
  return (
    <Page
      title="Events"
      command="quorate cluster events"
      sentence={data && (bad ? <><Warn>{plural(bad, 'event')}</Warn> in the last hour {bad === 1 ? 'needs' : 'need'} a look.</> : 'Nothing in the last hour needs a look.')}
    >
      {refusal && <Refused refusal={refusal} />}
      <Filter value={wanted} onChange={(value) => filter('text', value)} placeholder="Filter by text" note={`${plural(rows.length, 'event')}, the newest first`} />
      <Table
        label="Events"
        uneven
        rows={rows}
        keyOf={(event) => `${event.node}-${event.number}-${event.at_ms}`}
        empty={wanted ? <>No event has “{wanted}”.</> : 'Nothing has happened since the nodes started.'}
        columns={[
          { title: 'Time', class: 'narrow', cell: (event) => <time dateTime={new Date(event.at_ms).toISOString()}><span class="second">{day(event.at_ms)}</span> {clock(event.at_ms, true)}</time> },
          {
            title: 'Event',
            class: 'wraps',
            cell: (event) => (
              <>
                {event.weight === 'failure' ? <Bad>{event.title}</Bad> : <span class={classes[event.weight]}>{event.title}</span>}
                <small class="slim">{event.detail}</small>
              </>
            ),
          },
          { title: 'Details', wide: true, class: 'grow', cell: (event) => <span class="second cut">{event.detail}</span> },
          { title: 'Seen by', wide: true, cell: (event) => `node ${event.node}` },
          { title: 'Open', cell: (event) => event.service && event.name && <a href={link(event.service, event.name)}>Look</a> },
        ]}
      />
    </Page>
  )
}
