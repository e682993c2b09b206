// SPDX-License-Identifier: Apache-2.0
// The TTL of a key, and the conditions of a conditional write.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

#include "base/caller.h"
#include "base/time.h"
#include "redis/versioned.h"
#include "verb/rules.h"

namespace quorate::kv {

// Specifies when a written key expires. A TTL counts from the timestamp of the write command.
class Expiration {
 public:
  enum class Kind : uint8_t { kForever = 0, kKeep = 1, kRelativeTtl = 2, kUntil = 3 };
  static constexpr int64_t kUntilMicrosMax = redis::kExpiryMillisMax * 1'000;

  constexpr Expiration() = default;
  // Keeps the key's current expiry time, like KEEPTTL in Redis. A new key gets no TTL.
  [[nodiscard]] static constexpr Expiration keep_ttl() { return {Kind::kKeep, 0}; }
  [[nodiscard]] static constexpr Expiration with_ttl(Duration ttl) {
    return {Kind::kRelativeTtl, ttl.micros()};
  }
  [[nodiscard]] static constexpr Expiration until(Stamp end) {
    return {Kind::kUntil, end.micros()};
  }
  constexpr Expiration(Kind kind, int64_t micros) : kind_(kind), micros_(micros) {}

  [[nodiscard]] constexpr Kind kind() const { return kind_; }
  [[nodiscard]] constexpr int64_t micros() const { return micros_; }
  // Returns the key's new expiry time. `at` is the timestamp of the command, and `current` is the
  // key's expiry time before it.
  [[nodiscard]] Stamp expiry_time(Stamp at, Stamp current) const;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind_);
    if (self.kind_ >= Kind::kRelativeTtl) {
      io("micros", self.micros_);
    }
  }
  [[nodiscard]] FieldError error() const {
    if (kind_ < Kind::kRelativeTtl) {
      return FieldError();
    }
    return expiry_error();
  }
  bool operator==(const Expiration&) const = default;

 private:
  [[nodiscard]] FieldError expiry_error() const;

  Kind kind_ = Kind::kForever;
  int64_t micros_ = 0;
};

// Clients set an Expiration field with the parameter "ttl". The field's Rule can allow one
// alternative parameter (request_builder.h): "keep_ttl" with kTtlOrKeep, "persist" with
// kTtlOrPersist, and "expires_at_ms" with kTtlOrTime.
inline constexpr Rule kTtlOrKeep = {.text = "Keep the current expiry time."};
inline constexpr Rule kTtlOrPersist = {.text = "Remove the expiry."};
inline constexpr Rule kTtlOrTime = {.text = "When the key expires, in milliseconds since 1970."};

using WriteCondition = redis::WriteCondition;

// A WriteCondition field with this rule also accepts the parameter "if_absent".
inline constexpr Rule kIfAbsent = {.text = "Only if the key does not exist."};

}  // namespace quorate::kv

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 4> kNamesOf<kv::Expiration::Kind> = {
    "forever", "keep", "for", "until"};
template <>
inline constexpr std::array<std::string_view, 6> kNamesOf<kv::WriteCondition::Kind> = {
    "none", "absent", "present", "version", "modified", "value"};
}  // namespace quorate::verb
