// SPDX-License-Identifier: Apache-2.0
// The memory and the disk of a node, against their limits.
import { bytes, text, unknown } from '../format'
import { diskOf, isNearlyFull, memoryOf, type Capacity } from '../health'
import type { Node } from '../live'

export const capacityText = (capacity: Capacity | null): string =>
  capacity ? `${text(bytes(capacity.used))} of ${text(bytes(capacity.limit))}` : unknown

function Meter({ of: capacity }: { of: Capacity | null }) {
  if (!capacity) return <>{unknown}</>
  const level = isNearlyFull(capacity) ? 'warn' : undefined
  return (
    <span class="meter">
      <span class={level}>{capacityText(capacity)}</span>
      <span class="progress" aria-hidden="true"><i class={level} style={{ width: `${Math.min(100, (100 * capacity.used) / capacity.limit)}%` }} /></span>
    </span>
  )
}

export const Memory = ({ node }: { node: Node }) => <Meter of={memoryOf(node)} />
export const Disk = ({ node }: { node: Node }) => <Meter of={diskOf(node)} />
