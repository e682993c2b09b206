// SPDX-License-Identifier: Apache-2.0
#include "resp/client/context.h"

#include <algorithm>

namespace quorate::resp {

Context::Context(const Dependencies& deps)
    : Backend{deps.kv, deps.keyspaces, deps.clock, deps.timer},
      services(deps.services),
      topology(deps.topology),
      server(deps.server),
      table(deps.table) {
  on_written = [this](uint64_t connection, const WrittenRevisions& write) {
    tracking.record_write(connection, write);
  };
  try_admit = [this](kv::KeyspaceId keyspace, GroupId group, RequestKind kind,
                     UniqueFunction<void()> resume) {
    return subscribers.try_admit(keyspace, group, kind, std::move(resume));
  };
}

bool Context::is_cluster(kv::KeyspaceId keyspace) const {
  return is_always_cluster || kv.groups_of(keyspace, {}).size() > 1;
}

bool Context::has_majority(kv::KeyspaceId keyspace) const {
  const ClusterView view = topology.view();
  const std::vector<GroupId> groups = kv.raft_groups_of(keyspace);
  return std::ranges::all_of(view.slots, [&](const SlotRangeView& slots) {
    return view.reaches_majority(slots) ||
           (!slots.group.none() && !std::ranges::contains(groups, slots.group));
  });
}

}  // namespace quorate::resp
