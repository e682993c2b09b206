// SPDX-License-Identifier: Apache-2.0
// State: the part of a group's log about caching: the longest lease under which another node may
// cache answers of the group. Zero: no node caches any.
//
// A new leader cannot know which lines its predecessors have let others cache. It waits for this
// long before its first write, so that every lease that they granted has ended. A leader has the
// entry in its log before the first answer is cached, and so has every later leader.
//
// The log also says where the values of each region are. Each node routes by its own copy of the
// settings, which may lag; the group refuses requests that were routed by others (state/routing.h).
//
//   in the log --> open --> closing --> closed: in the log again
//
//   command = 0, lease in microseconds varint            only a longer one changes anything
//           | 1, region varint, epoch varint, stage u8   only a later one changes anything
//   image   = lease u64, then for each region: region u32, epoch u64, stage u8
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/time.h"
#include "state/machine.h"
#include "state/registry.h"

namespace quorate::coherence {

// The place of a region whose values live at their homes. Later places compare as larger.
struct Place {
  enum class Stage : uint8_t {
    kOpen = 0,
    kClosing = 1,  // the home serves nothing any more, and saves what it has
    kClosed = 2,
  };
  uint64_t epoch = 0;  // of the settings; never used again
  Stage stage = Stage::kOpen;
  auto operator<=>(const Place&) const = default;
};

class State {
 public:
  // The number under which groups host this machine.
  static constexpr state::ServiceId kService = state::ServiceId::kCache;

  struct Command {
    Duration lease = {};
    uint32_t region = 0;
    std::optional<Place> place = {};  // of the region; none: the command is about the lease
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
    state::encode_status(answer.status, out);
  }

  [[nodiscard]] Duration lease() const { return lease_; }

  [[nodiscard]] Place place_of(uint32_t region) const;
  // Zero while the values of the region are in the log.
  [[nodiscard]] uint64_t epoch_of(uint64_t region) const;

  [[nodiscard]] Answer apply(const Command& command, const state::ApplyContext&);
  [[nodiscard]] Answer query(const Query&, Stamp) const { return {}; }
  [[nodiscard]] Stamp next_due() const { return Stamp::never(); }
  [[nodiscard]] std::string due_command(Stamp) const { return {}; }
  [[nodiscard]] std::unique_ptr<state::SnapshotSource> freeze() const;
  void restore_begin();
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const;
  void check_invariants() const {}
  [[nodiscard]] size_t memory_bytes() const { return sizeof(*this) + places_.size() * 64; }

 private:
  [[nodiscard]] std::string image() const;

  Duration lease_;
  std::map<uint32_t, Place> places_;
  std::string restored_;
};

}  // namespace quorate::coherence
