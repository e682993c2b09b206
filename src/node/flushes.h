// SPDX-License-Identifier: Apache-2.0
// Flushes: the groups and messages that wait until the log is durable.
//
//   add() --> waits for the next flush --> begin() --> covered() --> the disk --> end(), clear()
//
// One flush runs at a time. It covers only what was added before it began, because later entries
// are not in its write. This is a pure machine: time enters as data.
#pragma once

#include <algorithm>
#include <iterator>
#include <optional>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "raft/message.h"
#include "raft/node.h"
#include "raft/ready.h"

namespace quorate::node {

class Flushes {
 public:
  // Proposals that come during a flush wait for its end, so that the next one has many of them.
  // They wait no longer than this: the disks of a majority may be faster than this one.
  static constexpr Duration kWorthWaiting = Duration::millis(100);
  // A disk that has not finished a flush after this time counts as hung.
  static constexpr Duration kHangs = Duration::seconds(1);

  struct Waiting {
    GroupId group;
    uint64_t birth = 0;  // which replica of that group, should it have been replaced
    raft::PersistPoint point = {};
    NodeId leader = {};  // that gets the answer; none: there is no answer
    raft::Acknowledgement answer = {};
    size_t messages = 0;  // the next so many of the flush's messages are its
  };
  struct Flush {
    std::vector<Waiting> groups;
    std::vector<raft::Message> messages;
  };

  // The group waits for everything that has been appended to the log until now.
  void add(const Waiting& waiting) { next_.groups.push_back(waiting); }
  // The same with messages that may only be sent then. Takes them out of `after`.
  void add(Waiting waiting, std::vector<raft::Message>& after) {
    waiting.messages = after.size();
    add(waiting);
    std::move(after.begin(), after.end(), std::back_inserter(next_.messages));
    after.clear();
  }
  // REQUIRES: no flush is under way, and the last one was cleared.
  void begin(Instant now) {
    began_ = now;
    std::swap(covered_, next_);
  }
  void end() { began_.reset(); }
  // Forgets what the last flush has covered, and keeps the memory.
  void clear() {
    covered_.groups.clear();
    covered_.messages.clear();
  }

  [[nodiscard]] const Flush& covered() const { return covered_; }
  [[nodiscard]] bool is_under_way() const { return began_.has_value(); }
  // True if a group waits for the next flush.
  [[nodiscard]] bool is_wanted() const { return !next_.groups.empty(); }
  [[nodiscard]] bool is_worth_waiting_for(Instant now) const {
    return began_.has_value() && now - *began_ < kWorthWaiting;
  }
  // True if the disk hangs, and `matters` for one of the groups that wait.
  template <class Matters>
  [[nodiscard]] bool hangs(Instant now, const Matters& matters) const {
    return began_.has_value() && now - *began_ >= kHangs &&
           (std::ranges::any_of(covered_.groups, matters) ||
            std::ranges::any_of(next_.groups, matters));
  }

 private:
  Flush next_;
  Flush covered_;
  std::optional<Instant> began_;  // of the flush under way
};

}  // namespace quorate::node
