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
constexpr uint8_t kPlaceCommand = 1;
constexpr size_t kImageBytesMax = 8 + size_t{13} * (limits::kKeyspacesMax + 1);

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
  writer.u8(command.place.has_value() ? kPlaceCommand : kLeaseCommand);
  if (command.place.has_value()) {
    writer.varint(command.region);
    writer.varint(command.place->epoch);
    writer.u8(static_cast<uint8_t>(command.place->stage));
  } else {
    writer.varint(static_cast<uint64_t>(command.lease.micros()));
  }
  return bytes;
}

Result<State::Command> State::decode_command(std::string_view bytes) {
  Reader reader(bytes);
  const uint8_t kind = reader.u8();
  const uint64_t number = reader.varint();
  if (kind == kPlaceCommand) {
    const RegionEpoch place{reader.varint(), read_stage(reader)};
    if (reader.done() && number <= limits::kKeyspacesMax) {
      return Command{.region = static_cast<uint32_t>(number), .place = place};
    }
  }
  if (kind != kLeaseCommand || !reader.done()) {
    return Status(Code::kCorrupted, "cannot decode the cache command");
  }
  if (number > static_cast<uint64_t>(kLeaseMicrosMax)) {
    return Status(Code::kInvalidArgument, "'lease' must be at most 60s");
  }
  return Command{Duration::micros(static_cast<int64_t>(number))};
}

State::Answer State::apply(const Command& command, const state::ApplyContext&) {
  lease_ = std::max(lease_, command.lease);
  if (command.place.has_value() && *command.place > place_of(command.region)) {
    places_[command.region] = *command.place;
  }
  return {};
}

RegionEpoch State::place_of(uint32_t region) const {
  const auto found = places_.find(region);
  if (found == places_.end()) {
    return RegionEpoch();
  }
  return found->second;
}

uint64_t State::epoch_of(uint64_t region) const {
  const RegionEpoch place = place_of(static_cast<uint32_t>(region));
  return place.stage == RegionEpoch::RegionStage::kClosed ? 0 : place.epoch;
}

std::string State::image() const {
  std::string bytes;
  Writer writer(bytes);
  writer.u64(static_cast<uint64_t>(lease_.micros()));
  for (const auto& [region, place] : places_) {
    writer.u32(region);
    writer.u64(place.epoch);
    writer.u8(static_cast<uint8_t>(place.stage));
  }
  return bytes;
}

uint64_t State::digest() const {
  if (places_.empty()) {
    return static_cast<uint64_t>(lease_.micros());
  }
  return hash64(image());
}

std::unique_ptr<state::SnapshotSource> State::freeze() const {
  return std::make_unique<StateSnapshot>(image());
}

void State::restore_begin() { *this = State(); }

Status State::restore_piece(std::string_view piece) {
  if (restored_.size() + piece.size() > kImageBytesMax) {
    restore_begin();
    return Status(Code::kCorrupted, "the cache state in the snapshot is too long");
  }
  restored_.append(piece);
  return Status::success();
}

Status State::restore_end() {
  const std::string bytes = std::exchange(restored_, {});
  Reader reader(bytes);
  const uint64_t micros = reader.u64();
  while (reader.ok() && reader.left() != 0) {
    const uint32_t region = reader.u32();
    places_[region] = {reader.u64(), read_stage(reader)};
  }
  if (!reader.done() || micros > static_cast<uint64_t>(kLeaseMicrosMax)) {
    restore_begin();
    return Status(Code::kCorrupted, "cannot decode the cache state in the snapshot");
  }
  lease_ = Duration::micros(static_cast<int64_t>(micros));
  return Status::success();
}

}  // namespace quorate::coherence
