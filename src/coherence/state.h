// SPDX-License-Identifier: Apache-2.0
// State: the part of a group's log about caching: the longest lease under which another node may
// cache answers of the group. Zero: no node caches any.
//
// A new leader cannot know which lines its predecessors have let others cache. It waits for this
// long before its first write, so that every lease that they granted has ended. A leader has the
// entry in its log before the first answer is cached, and so has every later leader.
//
//   command = lease in microseconds, varint     only a longer one than before changes anything
//   image   = longest lease in microseconds, u64
#pragma once

#include <algorithm>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/time.h"
#include "state/machine.h"
#include "state/registry.h"

namespace quorate::coherence {

class State {
 public:
  // The number under which groups host this machine.
  static constexpr service::ServiceId kService = service::ServiceId::kCache;

  struct Command {
    Duration lease;
  };
  struct Query {};
  struct Answer {
    Answer() = default;
    Answer(Status refusal) : status(std::move(refusal)) {}  // NOLINT: as the other services
    Status status;
  };

  [[nodiscard]] static std::string encode_command(const Command& command);
  [[nodiscard]] static Result<Command> decode_command(std::string_view bytes);
  [[nodiscard]] static Result<Query> decode_query(std::string_view) { return Query{}; }
  static void encode_answer(const Answer& answer, std::string& out) {
    service::encode_status(answer.status, out);
  }

  [[nodiscard]] Duration lease() const { return lease_; }

  [[nodiscard]] Answer apply(const Command& command, const service::Moment&) {
    lease_ = std::max(lease_, command.lease);
    return {};
  }
  [[nodiscard]] Answer query(const Query&, Stamp) const { return {}; }
  [[nodiscard]] Stamp next_due() const { return Stamp::never(); }
  [[nodiscard]] std::string due_command(Stamp) const { return {}; }
  [[nodiscard]] std::unique_ptr<service::SnapshotSource> freeze() const;
  void restore_begin();
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const { return static_cast<uint64_t>(lease_.micros()); }
  void check_invariants() const {}
  [[nodiscard]] size_t memory_bytes() const { return sizeof(*this); }

 private:
  Duration lease_;
  std::string restored_;
};

}  // namespace quorate::coherence
