// SPDX-License-Identifier: Apache-2.0
// StateCheck: followers compare their state with their leader's, about once a second.
//
// Equal logs give equal machines, so this finds nothing in a healthy cluster. It is there for disks
// that were taken back to an older copy. A group that has forgotten entries may elect a leader in a
// term that it has had before. Its new entries then carry the same index and term as the lost ones,
// which Raft takes for the same entries. Only their effect tells them apart.
//
// A replica that was unequal from its start has such a log, and is replaced. One that was equal and
// is not any more was changed by a fault in memory or in the program, and nobody knows which of the
// two states is right: that is only reported.
//
//   mark = term varint, last index varint, applied index varint, digest u64
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/ids.h"

namespace quorate::node {

// The leader's machine at the index `applied`; its log reaches `last`.
struct StateMark {
  Term term;
  Index last;
  Index applied;
  uint64_t digest = 0;
};

[[nodiscard]] std::string encode(const StateMark& mark);
[[nodiscard]] bool decode(std::string_view bytes, StateMark& mark);

class StateCheck {
 public:
  enum class Verdict : uint8_t { kEqual, kOtherHistory, kFault };

  // `recovered`: committed when the replica was made. Every later leader has at least that.
  explicit StateCheck(Index recovered) : recovered_(recovered) {}

  // ---- leader -----------------------------------------------------------------------------------
  // Whether the followers are to be sent a mark now.
  [[nodiscard]] bool is_due(Index applied);
  // A follower may have restarted, so it gets the next few marks even if nothing changes.
  void repeat() { repeats_ = kRepeats; }

  // ---- follower ---------------------------------------------------------------------------------
  // False if the leader's log ends before what is committed here.
  [[nodiscard]] bool expect(const StateMark& mark);
  [[nodiscard]] bool waits_for(Index applied) const { return expected_.applied == applied; }
  // Before: waits_for() the index of this digest.
  [[nodiscard]] Verdict judge(uint64_t digest);

 private:
  static constexpr int kRepeats = 5;

  const Index recovered_;
  Index told_;
  int repeats_ = kRepeats;
  StateMark expected_;  // applied zero: nothing
  bool was_equal_ = false;
};

}  // namespace quorate::node
