// SPDX-License-Identifier: Apache-2.0
// Router: which node leads which slot, as the nodes tell it (CLUSTER SLOTS), and where a call goes.
// Pure: no socket and no clock.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "clients/cpp/reply.h"

namespace quorate::wire {

using Address = std::pair<std::string, std::string>;  // host and port

// "host:port", with a host in brackets if it has colons; nothing if it is not that.
[[nodiscard]] std::optional<Address> parse_address(std::string_view text);
[[nodiscard]] std::string to_text(const Address& address);

class Router {
 public:
  static constexpr size_t kNodesMax = 1024;

  // With `stays`, all calls go to one node until it fails. A session of locks needs that: its
  // renewals must not visit nodes that are down.
  explicit Router(std::vector<Address> seeds, bool stays = false)
      : nodes_(std::move(seeds)), seeds_(nodes_.size()), stays_(stays) {}

  // Nodes are numbered; new ones are added behind, and none is ever forgotten.
  [[nodiscard]] const std::vector<Address>& nodes() const { return nodes_; }
  // False if the reply is no map of slots; then nothing changes.
  bool learn(const Reply& slots);
  // The node for this try: at first the one that leads the slot, then one after the other.
  [[nodiscard]] size_t pick(int slot, int tries);
  // An attempt at this node has failed. A router that stays tries all seeds, then one of the other
  // nodes, and so on, because the addresses that nodes advertise may be unreachable from here.
  void leave(size_t node);
  [[nodiscard]] bool stays() const { return stays_; }
  // True for a node that is only used in the place of seeds that have failed.
  [[nodiscard]] bool is_spare(size_t node) const { return stays_ && node >= seeds_; }

 private:
  [[nodiscard]] size_t number_of(const Address& node);

  std::vector<Address> nodes_;
  const size_t seeds_;  // the first of them
  const bool stays_;
  size_t current_ = 0;             // if it stays
  std::vector<uint16_t> leaders_;  // by slot; empty: not known
  size_t next_ = 0;
};

}  // namespace quorate::wire
