// SPDX-License-Identifier: Apache-2.0
// GroupChanges: a summary of what some log entries have changed in a group. A node uses it to wake
// only the clients that these entries may concern. It is not part of the replicated state.
//
// A service may describe its changes with "tags". A tag is a number that stands for something that
// clients wait for, such as the hash of a queue's name. A collision only wakes a client in vain.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <vector>

namespace quorate::state {

enum class ServiceId : uint8_t;

struct ChangeTag {
  uint64_t number = 0;
  // Zero, or an outcome that saves a node without a replica the query, such as a granted token.
  std::array<uint64_t, 2> outcome = {};
};

struct GroupChanges {
  // The summary of entries that are unknown, such as those that a snapshot has replaced.
  [[nodiscard]] static GroupChanges all() { return {UINT32_MAX, UINT32_MAX}; }
  [[nodiscard]] static uint32_t bit_of(ServiceId service) {
    return uint32_t{1} << static_cast<uint8_t>(service);
  }

  // True if the group has applied no entry.
  [[nodiscard]] bool empty() const { return services == 0; }
  [[nodiscard]] bool affects(ServiceId service) const { return (services & bit_of(service)) != 0; }
  // True if the service has changed in ways that `tags` does not describe.
  [[nodiscard]] bool affects_all_of(ServiceId service) const {
    return (untagged_services & bit_of(service)) != 0;
  }

  uint32_t services = 0;
  uint32_t untagged_services = 0;
  std::vector<ChangeTag> tags = {};
};

// Collects the tags of a state machine until the node takes them.
class ChangeTags {
 public:
  static constexpr size_t kTagsMax = 1'024;

  void add(const ChangeTag& tag) {
    if (!tags_.empty() && tags_.back().number == tag.number) {
      tags_.back() = tag;
    } else if (tags_.size() <= kTagsMax) {
      tags_.push_back(tag);
    }
  }
  // Moves the tags to the end of `out`. Returns false instead if there were too many.
  [[nodiscard]] bool move_tags_to(std::vector<ChangeTag>& out) {
    const bool is_complete = tags_.size() <= kTagsMax;
    if (is_complete) {
      out.insert(out.end(), tags_.begin(), tags_.end());
    }
    tags_.clear();
    return is_complete;
  }

 private:
  std::vector<ChangeTag> tags_;
};

}  // namespace quorate::state
