// SPDX-License-Identifier: Apache-2.0
// GroupChanges: a summary of what some log entries have changed in a group. A node uses it to wake
// only the clients that these entries may concern. It is not part of the replicated state.
//
// A service may describe its changes with "tags". A tag is a number that stands for something that
// clients wait for, such as the hash of a queue's name. A collision only wakes a client in vain.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <iterator>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace quorate::state {

enum class ServiceId : uint8_t;

struct ChangeTag {
  // Returns the beginning of an object's name, as far as a tag has it.
  [[nodiscard]] static std::string_view shorten(std::string_view name) {
    return name.substr(0, 64);
  }

  uint64_t number = 0;
  // Zero, or an outcome that saves a node without a replica the query, such as a granted token.
  std::array<uint64_t, 2> outcome = {};
  std::string name = {};  // for clients that watch a prefix: the changed object, shortened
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
  static constexpr size_t kTagsMax = 2'048;

  void add(ChangeTag tag) {
    if (!tags_.empty() && tags_.back().number == tag.number && tags_.back().name == tag.name) {
      tags_.back().outcome = tag.outcome;
    } else if (tags_.size() < kTagsMax) {
      tags_.push_back(std::move(tag));
    } else {
      add_all();
    }
  }
  // Records a change that may concern every client.
  void add_all() { is_complete_ = false; }
  // Moves the tags to the end of `out`. Returns false instead if they do not describe all changes.
  [[nodiscard]] bool move_tags_to(std::vector<ChangeTag>& out) {
    if (is_complete_) {
      std::ranges::move(tags_, std::back_inserter(out));
    }
    tags_.clear();
    return std::exchange(is_complete_, true);
  }

 private:
  std::vector<ChangeTag> tags_;
  bool is_complete_ = true;
};

}  // namespace quorate::state
