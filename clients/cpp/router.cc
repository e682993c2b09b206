// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/router.h"

#include <algorithm>
#include <ranges>
#include <utility>

#include "base/format.h"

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

// The Redis protocol does not name a cluster, so the lowest address in its slot map stands for it.
std::string lowest_address_in(const Reply& slots) {
  std::string lowest;
  for (const Reply& range : slots.items) {
    for (const Reply& node : range.items | std::views::filter(is_node)) {
      const std::string address = str_format("{}:{}", node.items[0].text, node.items[1].integer);
      if (!node.items[0].text.empty() && (lowest.empty() || address < lowest)) {
        lowest = address;
      }
    }
  }
  return lowest;
}

}  // namespace

// A single seed needs no check, because there is no other node to try.
Router::Router(std::vector<Address> seeds, Discovery discovery)
    : nodes_(std::move(seeds)),
      health_(nodes_.size(), nodes_.size() == 1 ? Health::kHealthy : Health::kUnknown),
      seed_count_(nodes_.size()),
      discovery_(discovery),
      first_checks_(seed_count_ == 1 ? 0 : seed_count_) {}

bool Router::update_slots(const Reply& slots, int first_slot) {
  if (slots.kind != Reply::Kind::kArray || slots.items.empty() ||
      !std::ranges::all_of(slots.items, is_range)) {
    return false;
  }
  // A slot that the reply does not list keeps its last known leader, which is as good a guess as
  // any.
  leaders_.resize(kFirstObjectSlot + kSlots, static_cast<uint16_t>(kNodesMax));
  for (const Reply& range : slots.items) {
    const auto leader = static_cast<uint16_t>(add_node(range.items[2]));
    for (int64_t slot = range.items[0].integer; slot <= range.items[1].integer; ++slot) {
      leaders_[static_cast<size_t>(first_slot + slot)] = leader;
    }
    for (const Reply& follower : range.items | std::views::drop(3)) {
      (void)add_node(follower);  // a node to fail over to
    }
  }
  return true;
}

size_t Router::add_node(const Reply& node) {
  if (!is_node(node) || node.items[0].text.empty()) {
    return kNodesMax;
  }
  const Address address = {node.items[0].text, static_cast<uint16_t>(node.items[1].integer)};
  if (const auto found = std::ranges::find(nodes_, address); found != nodes_.end()) {
    const auto number = static_cast<size_t>(found - nodes_.begin());
    is_seed_in_map_ = is_seed_in_map_ || !is_discovered(number);
    return number;
  }
  if (discovery_ == Discovery::kNever || nodes_.size() >= kNodesMax) {
    return kNodesMax;
  }
  nodes_.push_back(address);
  health_.push_back(Health::kUnknown);
  return nodes_.size() - 1;
}

size_t Router::pick_node(int slot, int attempts) {
  const bool stays_at_balancer = discovery_ == Discovery::kUnlessBalanced && !is_seed_in_map_;
  // The first attempts for one slot all go to the same node, so that calls on a key stay in order.
  if (attempts == 0 && (leaders_.empty() || stays_at_balancer)) {
    return usable_node_from(default_node_);
  }
  if (attempts == 0 && slot >= 0) {
    const size_t leader = leaders_[static_cast<size_t>(slot)];
    return usable_node_from(leader < nodes_.size() ? leader : default_node_);
  }
  const size_t node = usable_node_from(next_node_);
  next_node_ = (node + 1) % nodes_.size();
  return node;
}

size_t Router::usable_node_from(size_t node) const {
  const bool is_last_resort = !is_healthy(node) && !has_healthy_node();
  while (!is_healthy(node) &&
         !(is_last_resort && (!is_discovered(node) || health_[node] == Health::kFailed))) {
    node = (node + 1) % nodes_.size();
  }
  return node;
}

void Router::fail_over_from(size_t node) {
  leaders_.clear();
  default_node_ = next_node_ = (node + 1) % nodes_.size();
}

void Router::avoid(size_t node) {
  if (is_healthy(node) || !is_discovered(node)) {
    health_[node] = Health::kFailed;
  }
  record_first_check(node, client::FirstCheck::State::kFailed);
}

void Router::restore(size_t node) {
  health_[node] = Health::kHealthy;
  record_first_check(node, client::FirstCheck::State::kPassed);
}

void Router::identify(size_t seed, const Reply& slots) {
  if (seed < first_checks_.size()) {
    first_checks_[seed].cluster_id = lowest_address_in(slots);
    record_first_check(seed, first_checks_[seed].state);
  }
}

void Router::record_first_check(size_t node, client::FirstCheck::State state) {
  if (node >= first_checks_.size()) {
    return;
  }
  first_checks_[node].state = state;
  if (const client::FirstChoice choice = client::choose_first_node(first_checks_);
      choice.is_final) {
    if (usable_node_from(default_node_) != choice.node) {  // an earlier seed is in another cluster
      default_node_ = choice.node;
    }
    first_checks_.clear();
  }
}

bool Router::has_healthy_node() const { return std::ranges::contains(health_, Health::kHealthy); }

}  // namespace quorate::wire
