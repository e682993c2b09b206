// SPDX-License-Identifier: Apache-2.0
#include "coherence/state.h"

#include <algorithm>

#include "base/codec.h"
#include "base/hash.h"
#include "base/limits.h"

namespace quorate::coherence {
namespace {

static_assert(state::Machine<State>);

// The maximum cache lease. After each leader change, writes are blocked for one lease, so a longer
// one would make failover too slow.
constexpr int64_t kLeaseMicrosMax = 60 * 1'000'000;

constexpr uint8_t kLeaseCommand = 0;
constexpr uint8_t kRegionEpochCommand = 1;
constexpr size_t kSnapshotBytesMax = 8 + size_t{13} * (limits::kKeyspacesMax + 1);

class StateSnapshot final : public state::SnapshotSource {
 public:
  explicit StateSnapshot(std::string bytes) : bytes_(std::move(bytes)) {}
  bool next(size_t, std::string& out) override {
    out.append(bytes_);
    return false;
  }

 private:
  const std::string bytes_;
};

RegionEpoch::RegionStage read_stage(Reader& reader) {
  const uint8_t stage = reader.u8();
  if (stage > static_cast<uint8_t>(RegionEpoch::RegionStage::kClosed)) {
    reader.fail();
  }
  return static_cast<RegionEpoch::RegionStage>(stage);
}

}  // namespace

std::string State::encode_command(const Command& command) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(command.region_epoch.has_value() ? kRegionEpochCommand : kLeaseCommand);
  if (command.region_epoch.has_value()) {
    writer.varint(command.region);
    writer.varint(command.region_epoch->epoch);
    writer.u8(static_cast<uint8_t>(command.region_epoch->stage));
  } else {
    writer.varint(static_cast<uint64_t>(command.lease.micros()));
  }
  return bytes;
}

Result<State::Command> State::decode_command(std::string_view bytes) {
  Reader reader(bytes);
  const uint8_t kind = reader.u8();
  const uint64_t region_or_lease = reader.varint();
  if (kind == kRegionEpochCommand) {
    const RegionEpoch region_epoch{reader.varint(), read_stage(reader)};
    if (reader.done() && region_or_lease <= limits::kKeyspacesMax) {
      return Command{.region = static_cast<uint32_t>(region_or_lease),
                     .region_epoch = region_epoch};
    }
  }
  if (kind != kLeaseCommand || !reader.done()) {
    return Status(Code::kCorrupted, "cannot decode the cache command");
  }
  if (region_or_lease > static_cast<uint64_t>(kLeaseMicrosMax)) {
    return Status(Code::kInvalidArgument, "'lease' must be at most 60s");
  }
  return Command{Duration::micros(static_cast<int64_t>(region_or_lease))};
}

State::Answer State::apply(const Command& command, const state::ApplyContext&) {
  lease_ = std::max(lease_, command.lease);
  if (command.region_epoch.has_value() && *command.region_epoch > region_epoch(command.region)) {
    region_epochs_[command.region] = *command.region_epoch;
  }
  return {};
}

RegionEpoch State::region_epoch(uint32_t region) const {
  const auto found = region_epochs_.find(region);
  if (found == region_epochs_.end()) {
    return RegionEpoch();
  }
  return found->second;
}

uint64_t State::epoch_of(uint64_t region) const {
  const RegionEpoch stored_epoch = region_epoch(static_cast<uint32_t>(region));
  return stored_epoch.stage == RegionEpoch::RegionStage::kClosed ? 0 : stored_epoch.epoch;
}

std::string State::encode_snapshot() const {
  std::string bytes;
  Writer writer(bytes);
  writer.u64(static_cast<uint64_t>(lease_.micros()));
  for (const auto& [region, region_epoch] : region_epochs_) {
    writer.u32(region);
    writer.u64(region_epoch.epoch);
    writer.u8(static_cast<uint8_t>(region_epoch.stage));
  }
  return bytes;
}

uint64_t State::digest() const {
  if (region_epochs_.empty()) {
    return static_cast<uint64_t>(lease_.micros());
  }
  return hash64(encode_snapshot());
}

std::unique_ptr<state::SnapshotSource> State::freeze() const {
  return std::make_unique<StateSnapshot>(encode_snapshot());
}

void State::restore_begin() { *this = State(); }

Status State::restore_piece(std::string_view piece) {
  if (restore_buffer_.size() + piece.size() > kSnapshotBytesMax) {
    restore_begin();
    return Status(Code::kCorrupted, "the cache state in the snapshot is too long");
  }
  restore_buffer_.append(piece);
  return Status::success();
}

Status State::restore_end() {
  const std::string bytes = std::exchange(restore_buffer_, {});
  Reader reader(bytes);
  const uint64_t micros = reader.u64();
  while (reader.ok() && reader.remaining() != 0) {
    const uint32_t region = reader.u32();
    region_epochs_[region] = {reader.u64(), read_stage(reader)};
  }
  if (!reader.done() || micros > static_cast<uint64_t>(kLeaseMicrosMax)) {
    restore_begin();
    return Status(Code::kCorrupted, "cannot decode the cache state in the snapshot");
  }
  lease_ = Duration::micros(static_cast<int64_t>(micros));
  return Status::success();
}

}  // namespace quorate::coherence
