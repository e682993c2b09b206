// SPDX-License-Identifier: Apache-2.0
// Memory by prefix, the largest and the hottest keys of a keyspace.
import { useState } from 'preact/hooks'
import { keyspaceFlag } from '../commands'
import { bytes, count, percent, plural, quoted, text } from '../format'
import { shownName } from '../keynames'
import { link } from '../router'
import { addPage, newSurvey, top, type Measured } from '../usage'
import { typeName } from './elements'
import { Refused } from './empty'
import { useFetched } from './fetched'
import { Page, Section, Warn } from './page'
import { Table, type Column } from './table'

/** A scan of more keys loads the cluster, so the user must ask for it. */
const keysAtFirst = 100_000

export function Usage({ keyspace, prefix }: { keyspace: string; prefix: string }) {
  const [survey] = useState(() => newSurvey(prefix))
  const [keysMax, setKeysMax] = useState(keysAtFirst)
  // Each page changes survey.next, and so starts the request for the next page.
  const { data: hasPage, refusal } = useFetched(async (signal) => {
    if (survey.next && survey.keys < keysMax) await addPage(survey, prefix, keyspace, signal)
    return true
  }, 0, [survey.next, keysMax])
  const name: Column<Measured> = {
    title: 'Key',
    class: 'grow',
    cell: (key) => <a class="mono cut" href={link('keys', keyspace, { prefix, key: key.name })}>{shownName(key.name)}</a>,
  }
  const size = { title: 'Size', number: true, cell: (row: { bytes: number }) => text(bytes(row.bytes)) }
  const total = `${plural(survey.keys, 'key')}${prefix && ` with the prefix ${prefix}`} in ${keyspace}, ${text(bytes(survey.bytes))}.`
  return (
    <Page
      title="Usage"
      command={`quorate kv scan${prefix && ` ${quoted(prefix)}`}${keyspaceFlag(keyspace)}`}
      aside={
        <>
          {survey.next && survey.keys >= keysMax && <button onClick={() => setKeysMax(Infinity)}>Scan all keys</button>}
          <a href={link('keys', keyspace, { prefix })}>Show the keys</a>
        </>
      }
      sentence={hasPage ? <>{total} {survey.next && <Warn>The remaining keys have not been scanned yet.</Warn>}</> : refusal && ''}
    >
      {refusal && <Refused refusal={refusal} listed="keys" />}
      {survey.keys > 0 && (
        <div class="columns thirds">
          <div>
            <Section title="Memory by prefix" note="names and values" />
            <Table
              label="Memory by prefix"
              rows={top([...survey.shares.values()], (share) => share.bytes)}
              keyOf={(share) => share.name}
              columns={[
                {
                  title: 'Prefix',
                  class: 'grow',
                  cell: (share) => share.name
                    ? <a class="mono cut" href={link('keys', keyspace, { prefix: share.name, usage: '1' })}>{share.name}</a>
                    : <span class="second">none</span>,
                },
                { title: 'Keys', number: true, cell: (share) => count(share.keys) },
                size,
                { title: 'Share', number: true, cell: (share) => percent(share.bytes, survey.bytes) },
              ]}
            />
          </div>
          <div>
            <Section title="Largest keys" />
            <Table<Measured> label="Largest keys" rows={survey.largest} keyOf={(key) => key.name} columns={[name, { title: 'Type', cell: (key) => typeName(key.type) }, size]} />
          </div>
          <div>
            <Section title="Hottest keys" note={survey.hasFrequencies ? 'recent uses, logarithmic' : 'reads count only with an LFU policy'} />
            <Table<Measured>
              label="Hottest keys"
              rows={survey.hottest}
              keyOf={(key) => key.name}
              columns={[name, { title: survey.hasFrequencies ? 'Frequency' : 'Writes', number: true, cell: (key) => count(key.heat) }]}
            />
          </div>
        </div>
      )}
    </Page>
  )
}
