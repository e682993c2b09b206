// SPDX-License-Identifier: Apache-2.0
// Fence: a fencing token on a write. The write is rejected if a later holder of the lock has
// already written to the same group.
//
// A lock cannot stop a holder that was suspended for longer than its lease, but the Raft group that
// stores the data can reject that holder's writes. For each lock, this group remembers the largest
// token that it has seen in a write, and rejects smaller tokens. So the check needs no request to
// the lock service, which usually keeps the lock in a different group.
//
//   holder of 33     paused past its lease ............ write, fence 33: refused
//   holder of 34              write, fence 34: done
//
// This file defines the fence, the stored record of a lock's largest token (its "mark") and the
// check, for all services. Each service stores the marks among its own records.
//
//   fence     = domain varint, lock bytes, token varint
//   mark      = largest token varint, expiry stamp; its key: domain varint, lock
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/codec.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/status.h"
#include "base/time.h"
#include "state/machine.h"
#include "verb/rules.h"

namespace quorate::verb {

// Identifies a lock domain: a set of locks that are all stored in one group.
using DomainId = StrongInteger<struct DomainTag, uint32_t>;

inline constexpr Rule kFenceLock = {
    .min = 1, .max = limits::kLockNameBytesMax, .text = "The lock that guards the write."};
inline constexpr Rule kFenceToken = {.min = 1, .text = "The token that the lock was granted with."};

// The commands that reset a fence share these rules and this text.
inline constexpr Rule kResetFenceLock = {.min = 1,
                                         .max = limits::kLockNameBytesMax,
                                         .text = "Name of the lock.",
                                         .example = R"("report")"};
inline constexpr Rule kResetFenceDomain = {.max = UINT32_MAX,
                                           .text = "The lock's domain (default: 0)."};
inline constexpr std::string_view kResetFenceDetails =
    "Use this if a client has sent a token that the lock never issued, so that the real holders "
    "are rejected. The next token is accepted whatever its value, so stop that client first.";

struct Fence {
  DomainId domain = {};
  std::string_view lock = {};
  Token token = {};

  // True for a write without a fence.
  [[nodiscard]] bool none() const { return lock.empty() && token.none(); }
  static void fields(auto& self, auto& io) {
    io("fence_domain", self.domain);
    io("fence_lock", self.lock, kFenceLock);
    io("fence_token", self.token, kFenceToken);
  }
  bool operator==(const Fence&) const = default;
};

// The default lifetime of a fence: how long a group remembers a lock's largest fencing token after
// its last use. A lifetime must be longer than any pause of a client, because a stale write is no
// longer rejected once the token is forgotten.
inline constexpr Duration kFenceLifetimeDefault = Duration::seconds(int64_t{7} * 24 * 3'600);
// The range of the settings for that lifetime, and the format level that has introduced them.
inline constexpr Duration kFenceLifetimeMin = Duration::seconds(1);
inline constexpr Duration kFenceLifetimeMax = Duration::seconds(int64_t{3'650} * 24 * 3'600);
inline constexpr uint8_t kFenceLifetimeLevel = 3;

// The largest fencing token that a group has seen for one lock. It expires at `expires_at`, so
// that locks that are no longer used take no space.
struct FenceWatermark {
  Token largest_token = {};
  Stamp expires_at = {};
  bool operator==(const FenceWatermark&) const = default;
};

[[nodiscard]] std::string watermark_name(const Fence& fence);
[[nodiscard]] std::string encode_watermark(const FenceWatermark& watermark);
// Parses a FenceWatermark from untrusted bytes. Returns false if they are malformed.
[[nodiscard]] bool parse_watermark(std::string_view record, FenceWatermark& watermark);

// REQUIRES: `record` was made by encode_watermark().
[[nodiscard]] FenceWatermark watermark_of(std::string_view record);

// Checks a write's fencing token against `previous`, the record of the largest token seen so far.
// Fails with kPreconditionFailed if `previous` has a larger token and has not expired. Otherwise
// returns the updated record, which often equals `previous`. If there is no record yet, pass one
// with token zero. The result never ends earlier than `previous`, even if `lifetime` has been
// lowered.
[[nodiscard]] Result<FenceWatermark> check_fence(const Fence& fence, const FenceWatermark& previous,
                                                 const ApplyContext& context, Duration lifetime);

// The number of fences that one or more state machines remember, and an estimate of their memory.
struct FenceTotals {
  uint64_t count = 0;
  uint64_t bytes = 0;

  // Counts a record that is added (`sign` is 1) or removed (-1).
  void count_record(std::string_view table_key, int64_t sign);
  // Returns the error for a write that is refused for lack of memory. If the fences are a large
  // part of `used_bytes`, the error names them and `setting`, which determines their lifetime.
  [[nodiscard]] Status shortage_error(uint64_t used_bytes, std::string_view setting) const;
  bool operator==(const FenceTotals&) const = default;
};

}  // namespace quorate::verb
