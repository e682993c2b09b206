// SPDX-License-Identifier: Apache-2.0
// Fence: the condition under which the holder of a lock writes: "unless a later holder of the lock
// has already written here".
//
// No lock can stop a holder that was suspended for longer than its lease, but the data that it
// writes to can refuse the write. Such data remembers the largest token of each lock that came with
// a write, and refuses smaller ones. A lock and the data that it protects are mostly in different
// groups. The lock need not be asked, because only the tokens that came here count, and every
// replica knows them.
//
//   holder of 33     paused past his lease ............ write, fence 33: refused
//   holder of 34              write, fence 34: done
//
// The condition, its encoding, the marks and the rule are defined here, for every service whose
// writes can have a fence; the service keeps the marks among its own records.
//
//   fence     = domain varint, lock bytes, token varint
//   mark      = greatest token varint, end stamp; its name: domain varint, lock
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/codec.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/status.h"
#include "base/time.h"
#include "verb/rules.h"

namespace quorate::verb {

// A set of locks that live together in one group.
using DomainId = Strong<struct DomainTag, uint32_t>;

inline constexpr Rule kFenceLock = {
    .min = 1, .max = limits::kLockNameBytesMax, .text = "The lock that guards the write."};
inline constexpr Rule kFenceToken = {.min = 1, .text = "The token that the lock was granted with."};

struct Fence {
  DomainId domain = {};
  std::string_view lock = {};
  Token token = {};

  // There is no condition.
  [[nodiscard]] bool none() const { return lock.empty() && token.none(); }
  static void fields(auto& self, auto& io) {
    io("fence_domain", self.domain);
    io("fence_lock", self.lock, kFenceLock);
    io("fence_token", self.token, kFenceToken);
  }
  bool operator==(const Fence&) const = default;
};

// How long the greatest token is remembered after its last use: longer than any process sleeps that
// is still to wake up with a request in its hands.
inline constexpr Duration kFenceKept = Duration::seconds(int64_t{7} * 24 * 3'600);

// FenceMark: the largest token of one lock, and when it may be dropped, so that unused locks take
// no room.
struct FenceMark {
  Token greatest = {};
  Stamp end = {};
  bool operator==(const FenceMark&) const = default;
};

[[nodiscard]] std::string mark_name(const Fence& fence);
[[nodiscard]] std::string encode_mark(const FenceMark& mark);
// Reads bytes that may be anything.
[[nodiscard]] bool parse_mark(std::string_view record, FenceMark& mark);

// REQUIRES: `record` was made by encode_mark().
[[nodiscard]] FenceMark mark_of(std::string_view record);

// Returns the mark to keep from now on, which often is `before`; or precondition_failed, with both
// tokens, if a larger one came before. `before` has the token zero if there is no mark yet.
[[nodiscard]] Result<FenceMark> pass(const Fence& fence, const FenceMark& before, Stamp at);

}  // namespace quorate::verb
