// SPDX-License-Identifier: Apache-2.0
// The longest Redis lists or streams, for the views in which a user of Redis would look for them.
import { bytes, count, text } from '../format'
import { nameOf, shownName } from '../keynames'
import { scanPrefix, scannedMax, type Item } from '../listing'
import { link } from '../router'
import { top } from '../usage'
import { useFetched } from './fetched'
import { Section } from './page'
import { Table } from './table'

export function RedisCollections({ type, note }: { type: 'list' | 'stream'; note: string }) {
  const { data } = useFetched((signal) => scanPrefix('', 'default', signal), 15_000, [])
  if (!data) return null
  const title = `Redis ${type}s`
  const among = data.isComplete ? 'in the default keyspace' : `among the first ${count(scannedMax)} keys`
  return (
    <>
      <Section title={title} note={`the longest ${among}`} aside={<a href={link('keys', 'default', { type })}>All {type}s</a>} />
      <p class="second remark">{note}</p>
      <Table<Item>
        label={title}
        rows={top(data.items.filter((item) => item.type === type), (item) => item.count!)}
        keyOf={nameOf}
        empty={`There is no ${type} ${among}.`}
        columns={[
          { title: 'Key', class: 'grow', cell: (item) => <a class="mono cut" href={link('keys', 'default', { type, key: nameOf(item) })}>{shownName(nameOf(item))}</a> },
          { title: 'Length', number: true, cell: (item) => count(item.count) },
          { title: 'Size', number: true, cell: (item) => text(bytes(item.bytes)) },
        ]}
      />
    </>
  )
}
