// SPDX-License-Identifier: Apache-2.0
#include "state/batch.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/hash.h"
#include "base/mutant.h"

namespace quorate::state {
namespace {

// The first byte of a payload is its format level (the version of the command set) plus this value.
// That byte is thus never zero, and zeroed data cannot pass as a valid payload.
constexpr uint8_t kLevelOffset = 1;
constexpr uint8_t kServiceMask = 0x0f;
constexpr uint8_t kHasSession = 0x10;
constexpr uint8_t kHasKey = 0x20;
constexpr uint8_t kKnownBits = kServiceMask | kHasSession | kHasKey;
static_assert(kServicesMax == kServiceMask + 1);

// The first byte of a command that the leader logs in place of the client's request, such as the
// effects of a script ("stand-in" in batch.h). A hash of the original request follows. No ordinary
// command starts with this byte.
constexpr char kSubstituteTag = '\xfd';
constexpr size_t kSubstitutePrefixBytes = 1 + sizeof(uint64_t);

bool is_substitute(std::string_view body) {
  return body.size() >= kSubstitutePrefixBytes && body.front() == kSubstituteTag;
}

}  // namespace

IdempotencyKey IdempotencyKey::of(std::string_view text) {
  constexpr uint64_t kFirstSeed = 0x71756f7261746531;
  constexpr uint64_t kSecondSeed = 0x71756f7261746532;
  // An idempotency key of all zeros means "no key", so always set one bit.
  const uint64_t words[2] = {hash64(text, kFirstSeed), hash64(text, kSecondSeed) | 1};
  IdempotencyKey key;
  std::memcpy(key.bytes_.data(), words, kBytes);
  std::fill(key.bytes_.end() - kAgeBytes, key.bytes_.end(), '\0');
  ASSERT(!key.none());
  return key;
}

IdempotencyKey IdempotencyKey::from_bytes(std::string_view bytes) {
  ASSERT(bytes.size() == kBytes);
  IdempotencyKey key;
  std::memcpy(key.bytes_.data(), bytes.data(), kBytes);
  return key;
}

IdempotencyKey IdempotencyKey::for_epoch(uint64_t epoch) const {
  if (none()) {
    return *this;
  }
  IdempotencyKey key = of(std::string(name()) + std::to_string(epoch));
  std::copy(bytes_.end() - kAgeBytes, bytes_.end(), key.bytes_.end() - kAgeBytes);
  return key;
}

uint8_t BatchWriter::level() const {
  if (empty()) {
    return 0;
  }
  return static_cast<uint8_t>(static_cast<uint8_t>(payload_.front()) - kLevelOffset);
}

void BatchWriter::add(const BatchCommand& command) {
  const auto service = static_cast<uint8_t>(command.service);
  ASSERT(service < kServicesMax);
  FixedBufferWriter<1 + kHeaderBytesMax> writer;
  const auto level = static_cast<uint8_t>(kLevelOffset + command.level);
  if (count_++ == 0) {
    writer.u8(level);
  } else if (static_cast<uint8_t>(payload_.front()) < level) {
    payload_.front() = static_cast<char>(level);
  }
  const bool has_session = !command.session.none();
  const bool has_key = !command.key.none();
  writer.u8(
      static_cast<uint8_t>(service | (has_session ? kHasSession : 0) | (has_key ? kHasKey : 0)));
  if (has_session) {
    writer.id(command.session);
    writer.varint(command.sequence);
  }
  if (has_key) {
    writer.move_to(payload_);
    payload_.append(command.key.view());
  }
  writer.varint(command.body.size());
  writer.move_to(payload_);
  payload_.append(command.body);
}

std::string BatchWriter::build() {
  count_ = 0;
  return std::exchange(payload_, {});
}

BatchReader::BatchReader(std::string_view payload) : reader_(payload) {
  const uint8_t level = reader_.u8();
  if (level < kLevelOffset) {
    reader_.fail();
  } else {
    level_ = level - kLevelOffset;
  }
}

bool BatchReader::next(BatchCommand& command) {
  if (reader_.remaining() == 0) {
    return false;
  }
  const uint8_t tag = reader_.u8();
  if ((tag & ~kKnownBits) != 0) {
    reader_.fail();
    return false;
  }
  command = {};
  command.level = level_;
  command.service = static_cast<ServiceId>(tag & kServiceMask);
  if ((tag & kHasSession) != 0) {
    command.session = reader_.id<SessionId>();
    command.sequence = reader_.varint();
    if (command.session.none()) {
      reader_.fail();
    }
  }
  if ((tag & kHasKey) != 0) {
    const std::string_view key = reader_.raw(IdempotencyKey::kBytes);
    if (key.size() == IdempotencyKey::kBytes) {
      command.key = IdempotencyKey::from_bytes(key);
    }
    if (command.key.none()) {
      reader_.fail();
    }
  }
  command.body = reader_.bytes();
  return reader_.ok();
}

// ---- stand-ins ----------------------------------------------------------------------------------

uint64_t fingerprint_of(const BatchCommand& command) {
  if (is_substitute(command.body) && !MUTANT(stand_ins_are_other_requests)) {
    return Reader(command.body.substr(1)).u64();
  }
  return hash64(command.body, static_cast<uint64_t>(command.service));
}

std::string begin_substitute(const BatchCommand& original) {
  std::string bytes(1, kSubstituteTag);
  Writer(bytes).u64(fingerprint_of(original));
  return bytes;
}

std::string_view without_substitute_prefix(std::string_view body) {
  if (is_substitute(body)) {
    return body.substr(kSubstitutePrefixBytes);
  }
  return body;
}

}  // namespace quorate::state
