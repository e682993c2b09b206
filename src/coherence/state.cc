// SPDX-License-Identifier: Apache-2.0
#include "coherence/state.h"

#include "base/codec.h"

namespace quorate::coherence {
namespace {

static_assert(service::Machine<State>);

// A write waits for so long after each change of leader, so no longer lease makes sense.
constexpr int64_t kLeaseMicrosMax = 60 * 1'000'000;

class Image final : public service::SnapshotSource {
 public:
  explicit Image(Duration lease) : lease_(lease) {}
  bool next(size_t, std::string& out) override {
    Writer(out).u64(static_cast<uint64_t>(lease_.micros()));
    return false;
  }

 private:
  const Duration lease_;
};

}  // namespace

std::string State::encode_command(const Command& command) {
  std::string bytes;
  Writer(bytes).varint(static_cast<uint64_t>(command.lease.micros()));
  return bytes;
}

Result<State::Command> State::decode_command(std::string_view bytes) {
  Reader reader(bytes);
  const uint64_t micros = reader.varint();
  if (!reader.done() || micros > static_cast<uint64_t>(kLeaseMicrosMax)) {
    return Status(Code::kInvalidArgument, "'lease' must be at most 60s");
  }
  return Command{Duration::micros(static_cast<int64_t>(micros))};
}

std::unique_ptr<service::SnapshotSource> State::freeze() const {
  return std::make_unique<Image>(lease_);
}

void State::restore_begin() {
  lease_ = Duration();
  restored_.clear();
}

Status State::restore_piece(std::string_view piece) {
  if (restored_.size() + piece.size() > sizeof(uint64_t)) {
    return Status(Code::kCorrupted, "the image of a cached group is too long");
  }
  restored_.append(piece);
  return Status::success();
}

Status State::restore_end() {
  Reader reader(restored_);
  const uint64_t micros = reader.u64();
  if (!reader.done() || micros > static_cast<uint64_t>(kLeaseMicrosMax)) {
    return Status(Code::kCorrupted, "the image of a cached group cannot be read");
  }
  lease_ = Duration::micros(static_cast<int64_t>(micros));
  return Status::success();
}

}  // namespace quorate::coherence
