// SPDX-License-Identifier: Apache-2.0
// State: the replicated part of the cache protocol. It records the longest lease under which any
// node may have cached responses of the group. Zero means that nothing was ever cached.
//
// A new leader does not know which responses other nodes have cached under earlier leaders. So it
// delays its first write by the recorded lease duration, after which all old leases have expired. A
// leader logs this duration before it allows any caching, so every later leader knows it.
//
// Release 0.2 and older also log an epoch for each region whose values are in the leader's memory
// (state/routing.h). This release only replays those commands.
//
// The encodings of commands and of the snapshot ("image"):
//
//   command = 0, lease in microseconds varint            ignored unless the lease is longer
//           | 1, region varint, epoch varint, stage u8   ignored unless (epoch, stage) is newer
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

// Identifies the settings that this group currently uses for a cache region. They determine
// whether the region's values are in the log or in the leader's memory. A newer RegionEpoch
// compares greater than an older one.
struct RegionEpoch {
  enum class RegionStage : uint8_t {
    kOpen = 0,
    kClosing = 1,  // the leader serves no more requests, and saves its dirty values
    kClosed = 2,
  };
  uint64_t epoch = 0;  // the id of the region's settings; never reused
  RegionStage stage = RegionStage::kOpen;
  auto operator<=>(const RegionEpoch&) const = default;
};

class State {
 public:
  // The service id under which every group runs this state machine.
  static constexpr state::ServiceId kService = state::ServiceId::kCache;

  struct Command {
    Duration lease = {};
    uint32_t region = 0;
    std::optional<RegionEpoch> region_epoch = {};  // not set if the command carries a lease
  };
  struct Query {};
  struct Answer {
    Answer() = default;
    // NOLINT: the conversion from Status is implicit on purpose, as in other services.
    Answer(Status error) : status(std::move(error)) {}
    Status status;
  };

  [[nodiscard]] static std::string encode_command(const Command& command);
  [[nodiscard]] static Result<Command> decode_command(std::string_view bytes);
  [[nodiscard]] static Result<Query> decode_query(std::string_view) { return Query{}; }
  static void encode_answer(const Answer& answer, std::string& out) {
    state::encode_status(answer.status, out);
  }

  [[nodiscard]] Duration lease() const { return lease_; }

  [[nodiscard]] RegionEpoch region_epoch(uint32_t region) const;
  // If the region's values are in the leader's memory, returns the id of its current settings.
  // Returns zero if the values are in the Raft log.
  [[nodiscard]] uint64_t epoch_of(uint64_t region) const;

  [[nodiscard]] Answer apply(const Command& command, const state::ApplyContext&);
  [[nodiscard]] Answer query(const Query&, Stamp) const { return {}; }
  [[nodiscard]] Stamp next_due() const { return Stamp::never(); }
  [[nodiscard]] std::string due_command(Stamp) const { return {}; }
  [[nodiscard]] std::unique_ptr<state::SnapshotSource> freeze() const;
  void restore_begin();
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t steps() const { return 0; }  // each command is a single lookup
  [[nodiscard]] uint64_t digest() const;
  void check_invariants() const {}
  [[nodiscard]] size_t memory_bytes() const { return sizeof(*this) + region_epochs_.size() * 64; }

 private:
  [[nodiscard]] std::string encode_snapshot() const;

  Duration lease_;
  std::map<uint32_t, RegionEpoch> region_epochs_;
  std::string restore_buffer_;
};

}  // namespace quorate::coherence
