// SPDX-License-Identifier: Apache-2.0
// Domains: the zones and hosts of the nodes, and how many replicas of one group each may have.
//
// A zone gets no more than the group can lose, and a host gets one. If there are too few zones or
// hosts for that, the limits are the smallest that can be kept, first that of the zones. A node
// without a host is a host by itself, and a host without a zone is a zone by itself.
//
// A node is a position in the list of candidates.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "meta/placement.h"

namespace quorate::meta {

class Domains {
 public:
  // REQUIRES: 0 < replicas <= nodes.size().
  Domains(const std::vector<Candidate>& nodes, size_t replicas);

  [[nodiscard]] size_t in_zone_max() const { return in_zone_max_; }
  [[nodiscard]] size_t on_host_max() const { return on_host_max_; }
  // False if any choice of distinct nodes keeps the limits.
  [[nodiscard]] bool restricts() const { return restricts_; }
  // True if a group of `members` may also have `node`, which is not among them.
  [[nodiscard]] bool admits(std::span<const size_t> members, size_t node) const;

  // The replicas of `groups` groups for each node, by weight and within the limits. `held`: as for
  // quotas().
  [[nodiscard]] std::vector<uint32_t> shares(uint32_t groups,
                                             const std::vector<uint32_t>& held) const;

 private:
  using Host = std::vector<size_t>;  // its nodes
  using Zone = std::vector<Host>;

  [[nodiscard]] size_t room_of(const Host& host) const;
  [[nodiscard]] size_t room_of(const Zone& zone) const;
  [[nodiscard]] size_t room() const;

  const std::vector<Candidate>& nodes_;
  const size_t replicas_;
  std::vector<Zone> zones_;
  std::vector<size_t> zone_of_;
  std::vector<size_t> host_of_;  // within its zone
  size_t in_zone_max_ = 0;
  size_t on_host_max_ = 0;
  bool restricts_ = false;
};

}  // namespace quorate::meta
