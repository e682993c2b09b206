// SPDX-License-Identifier: Apache-2.0
#include "meta/types.h"

#include <algorithm>

#include "base/assert.h"
#include "base/hash.h"

namespace quorate::meta {
namespace {

template <class Nodes>
auto find_node(Nodes& nodes, NodeId id) {
  const auto at =
      std::lower_bound(nodes.begin(), nodes.end(), id,
                       [](const Node& node, NodeId wanted) { return node.id < wanted; });
  return at != nodes.end() && at->id == id ? &*at : nullptr;
}

}  // namespace

const Node* ClusterMap::node(NodeId id) const { return find_node(nodes, id); }
Node* ClusterMap::node(NodeId id) { return find_node(nodes, id); }

const Group* ClusterMap::group(GroupId id) const {
  if (id.value() >= groups.size()) {
    return nullptr;
  }
  return &groups[id.value()];
}
Group* ClusterMap::group(GroupId id) {
  return id.value() < groups.size() ? &groups[id.value()] : nullptr;
}

GroupId ClusterMap::group_of_slot(uint16_t slot) const {
  ASSERT(slot < kSlots && groups.size() > 1);
  // The groups' slot ranges are ascending, so a binary search works. The meta group comes first and
  // has an empty range.
  const auto at =
      std::upper_bound(groups.begin(), groups.end(), slot,
                       [](uint16_t wanted, const Group& group) { return wanted < group.slot_end; });
  ASSERT(at != groups.end() && at->slot_begin <= slot);
  return at->id;
}

bool contains(const std::vector<NodeId>& nodes, NodeId node) {
  return std::ranges::contains(nodes, node);
}

bool is_member(const Members& members, NodeId node) {
  return contains(members.voters, node) || contains(members.outgoing, node) ||
         contains(members.learners, node);
}

std::string_view name_of(NodeState state) {
  return kNamesOf<NodeState>[static_cast<size_t>(state)];
}
std::string_view name_of(ServiceId service) {
  return kNamesOf<ServiceId>[static_cast<size_t>(service)];
}

}  // namespace quorate::meta
