// SPDX-License-Identifier: Apache-2.0
// Batch: the payload of a command entry, a list of commands for the services of one group.
//
//   payload  = level u8, command...                  to the end of the payload
//   command  = tag u8, [session varint, sequence varint], [key 16 bytes], length varint, body
//   tag      = service (low four bits) | 0x10 session present | 0x20 key present
//   level    = 1 + the highest format level that one of the commands needs (kFormatLevel)
//
// There is no count in front, so that the leader can keep appending until it closes the batch.
// Decoding fails only if the payload is damaged or comes from another version.
#pragma once

#include <array>
#include <compare>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/codec.h"
#include "base/ids.h"
#include "state/machine.h"

namespace quorate::state {

// An idempotency key: identifies one request, so that its retry is recognised without a session. It
// is a hash of the client's text (HTTP's Idempotency-Key) and its scope: user, method, path.
class IdempotencyKey {
 public:
  static constexpr size_t kBytes = 16;
  static constexpr size_t kAgeBytes = 3;

  constexpr IdempotencyKey() = default;
  [[nodiscard]] static IdempotencyKey of(std::string_view text);
  // REQUIRES: bytes.size() == kBytes.
  [[nodiscard]] static IdempotencyKey from_bytes(std::string_view bytes);

  // Derives a separate idempotency key for `epoch`, the version of the routing settings
  // (routing.h); age() is preserved. Use it for commands whose encoding includes the epoch. After
  // an epoch change, a retry of such a command has different bytes. If the retry had the same key,
  // the group would reject it for reusing the key with a different request.
  [[nodiscard]] IdempotencyKey for_epoch(uint64_t epoch) const;

  // Returns true if the key is unset (all zeros). IdempotencyKey::of() never returns an unset key.
  [[nodiscard]] bool none() const { return bytes_ == std::array<char, kBytes>{}; }
  [[nodiscard]] std::string_view view() const { return {bytes_.data(), bytes_.size()}; }
  // An idempotency key has two parts, name() and age(). name() identifies the request, and is the
  // same in every retry.
  [[nodiscard]] std::string_view name() const { return view().substr(0, kBytes - kAgeBytes); }
  // Returns the last three bytes of the key. They are zero in the first attempt. In a retry they
  // hold the time since the first attempt, so that a retry that is too old to deduplicate can be
  // rejected. See key_for_retry() in sessions.h.
  [[nodiscard]] std::string_view age() const { return view().substr(kBytes - kAgeBytes); }
  auto operator<=>(const IdempotencyKey&) const = default;

 private:
  std::array<char, kBytes> bytes_{};
};

struct BatchCommand {
  ServiceId service = ServiceId::kNode;
  SessionId session = {};  // zero: not deduplicated by session
  uint64_t sequence = 0;
  IdempotencyKey key = {};  // none: not deduplicated by key
  std::string_view body = {};
  uint8_t level = 0;  // the format level (see kFormatLevel); when decoding, that of the whole batch
};

class BatchWriter {
 public:
  void add(const BatchCommand& command);

  [[nodiscard]] size_t count() const { return count_; }
  [[nodiscard]] size_t bytes() const { return payload_.size(); }
  [[nodiscard]] bool empty() const { return count_ == 0; }
  // Returns the highest format level (see kFormatLevel) required by any command in the batch.
  [[nodiscard]] uint8_t level() const;
  // Returns the payload; the writer is empty afterwards and may be used again.
  [[nodiscard]] std::string build();
  // The maximum size of the header that precedes the body of each command.
  static constexpr size_t kHeaderBytesMax = 1 + 10 + 10 + IdempotencyKey::kBytes + 10;

 private:
  std::string payload_;
  size_t count_ = 0;
};

class BatchReader {
 public:
  explicit BatchReader(std::string_view payload);
  // Reads the next command. Returns false at the end of the batch or after a decoding error; use
  // ok() to tell the two apart.
  [[nodiscard]] bool next(BatchCommand& command);
  [[nodiscard]] bool ok() const { return reader_.ok(); }
  [[nodiscard]] bool at_end() const { return reader_.remaining() == 0; }
  // Returns the format level that the batch needs (see kFormatLevel). A replica whose release has a
  // lower level must not apply any of its commands.
  [[nodiscard]] uint8_t level() const { return level_; }

 private:
  Reader reader_;
  uint8_t level_ = 0;
};

// Some commands, such as scripts, are not logged as they are. The leader executes them
// speculatively (machine.h) and logs a replacement that reproduces their effects. Two executions of
// one request may produce different replacements, so deduplication cannot compare those. A
// "stand-in" therefore wraps the replacement together with a hash of the original request:
//
//   stand-in = 0xfd, fingerprint of the original u64, the replacement
//
// The stand-in follows the routing prefix (routing.h); the bodies passed to the functions below
// must not have that prefix. The replacement is empty if the leader took the command for a
// duplicate, and so did not execute it. If the command turns out not to be a duplicate when it is
// applied, it fails with kUnavailable.

// Returns a hash of the command's service and body. It is used to detect that a client has reused
// an idempotency key for a different request. For a stand-in (see above), returns the stored hash
// of the original request.
[[nodiscard]] uint64_t fingerprint_of(const BatchCommand& command);
// Starts encoding a command that the leader logs in place of `original`, such as the effects of a
// script in place of the script. Returns a prefix with the hash of `original`, for deduplication.
// The caller must append the replacement command.
[[nodiscard]] std::string begin_substitute(const BatchCommand& original);
// Returns `body` without the prefix from begin_substitute(), if it has that prefix.
[[nodiscard]] std::string_view without_substitute_prefix(std::string_view body);

}  // namespace quorate::state
