// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/router.h"

#include <algorithm>

namespace quorate::wire {
namespace {

bool is_slot(const Reply& reply) {
  return reply.kind == Reply::Kind::kInteger && reply.integer >= 0 &&
         reply.integer < static_cast<int64_t>(kSlots);
}

bool is_node(const Reply& node) {
  return node.items.size() >= 2 && node.items[0].kind == Reply::Kind::kText &&
         node.items[1].kind == Reply::Kind::kInteger && node.items[1].integer > 0 &&
         node.items[1].integer < 65536;
}

// One entry of KV.SLOTS: the first slot, the last slot, the leader, and the other replicas.
bool is_range(const Reply& range) {
  return range.items.size() >= 3 && is_slot(range.items[0]) && is_slot(range.items[1]) &&
         is_node(range.items[2]);
}

}  // namespace

size_t Router::index_of(const Address& node) {
  const auto found = std::find(nodes_.begin(), nodes_.end(), node);
  const size_t number = static_cast<size_t>(found - nodes_.begin());
  if (found == nodes_.end()) {
    nodes_.push_back(node);
  }
  return number;
}

bool Router::update_slots(const Reply& slots, int first_slot) {
  if (slots.kind != Reply::Kind::kArray || slots.items.empty() ||
      !std::ranges::all_of(slots.items, is_range)) {
    return false;
  }
  // A slot that the reply does not list keeps its last known leader, which is as good a guess as
  // any.
  leaders_.resize(kFirstQueueSlot + kSlots, static_cast<uint16_t>(kNodesMax));
  for (const Reply& range : slots.items) {
    // items[2] is the leader, and the remaining items are followers. A client that routes by slot
    // needs only the leaders. A client that sends all calls to one node (`is_sticky_`) also records
    // the followers, as nodes to fail over to.
    for (size_t at = 2; at < (is_sticky_ ? range.items.size() : 3); ++at) {
      const Reply& node = range.items[at];
      if (!is_node(node) || node.items[0].text.empty() || nodes_.size() >= kNodesMax) {
        continue;  // no usable address, or too many nodes
      }
      const size_t number =
          index_of({node.items[0].text, static_cast<uint16_t>(node.items[1].integer)});
      for (int64_t slot = range.items[0].integer; at == 2 && slot <= range.items[1].integer;
           ++slot) {
        leaders_[static_cast<size_t>(first_slot + slot)] = static_cast<uint16_t>(number);
      }
    }
  }
  return true;
}

size_t Router::pick_node(int slot, int attempts) {
  if (is_sticky_) {
    while (!is_usable(sticky_node_)) {
      sticky_node_ = next_sticky_node();
    }
    return sticky_node_;
  }
  const auto usable_from = [this](size_t node) {
    while (!is_usable(node)) {
      node = (node + 1) % nodes_.size();
    }
    return node;
  };
  if (attempts == 0 && leaders_.empty()) {
    return usable_from(0);  // the first calls stay in order, behind the requests for the slot maps
  }
  if (slot >= 0 && attempts == 0) {
    const uint16_t leader = leaders_[static_cast<size_t>(slot)];
    if (leader < nodes_.size()) {
      return usable_from(leader);  // always the same node, so that calls on a key stay in order
    }
  }
  while (!is_usable(round_robin_counter_ % nodes_.size())) {
    ++round_robin_counter_;
  }
  return round_robin_counter_++ % nodes_.size();
}

void Router::fail_over_from(size_t node) {
  if (is_sticky_ && node == sticky_node_) {
    sticky_node_ = next_sticky_node();
  }
}

bool Router::is_usable(size_t node) const {
  return !avoided_.contains(node) || avoided_.size() == nodes_.size();
}

size_t Router::next_sticky_node() {
  const size_t discovered_count = nodes_.size() - seed_count_;
  if (sticky_node_ + 1 < seed_count_) {
    return sticky_node_ + 1;
  }
  if (sticky_node_ + 1 == seed_count_ && discovered_count != 0) {
    return seed_count_ + round_robin_counter_++ % discovered_count;
  }
  return 0;
}

}  // namespace quorate::wire
