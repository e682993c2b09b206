// SPDX-License-Identifier: Apache-2.0
// The consumer groups of a Redis stream.
import { count, unknown } from '../format'
import { bytesOf } from '../keynames'
import { readRecords } from '../resp'
import { Refused } from './empty'
import { useFetched } from './fetched'

/** Redis reports no lag if entries that the group has not read were deleted. */
const number = (text: string | null | undefined) => (text == null ? unknown : count(Number(text)))

export function ConsumerGroups({ keyspace, name }: { keyspace: string; name: string }) {
  const { data, refusal } = useFetched((signal) => readRecords(['XINFO', 'GROUPS', bytesOf(name)], keyspace, signal), 5000, [keyspace, name])
  return (
    <>
      <h3>Consumer groups</h3>
      {refusal && !data && <Refused refusal={refusal} />}
      {data?.length === 0 && <p class="second consumers">This stream has no consumer groups.</p>}
      {data && data.length > 0 && (
        <div class="value elements" tabIndex={0}>
          <table aria-label="Consumer groups">
            <thead>
              <tr><th>Group</th><th class="num">Consumers</th><th class="num">Pending</th><th class="num">Lag</th><th class="wide">Last delivered</th></tr>
            </thead>
            <tbody>
              {data.map((group, i) => (
                <tr key={i}>
                  <td class="mono">{group.name}</td>
                  <td class="num">{number(group.consumers)}</td>
                  <td class="num">{number(group.pending)}</td>
                  <td class="num">{number(group.lag)}</td>
                  <td class="mono id wide">{group['last-delivered-id']}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </>
  )
}
