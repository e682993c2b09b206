// SPDX-License-Identifier: Apache-2.0
// The commands on one key, and the buckets of rate limits.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "service/kv/conditions.h"
#include "service/kv/queries.h"

namespace quorate::service::kv {

inline constexpr Rule kNewValue = {.max = limits::kValueBytesMax};

struct Put {
  using Answer = Written;
  static constexpr Verb kVerb = {"put", "Set a key.", rights::kWrite};
  static constexpr bool kMayGrow = true;
  KeyspaceId keyspace = {};
  std::string_view key = {};
  std::string_view value = {};
  Lifetime lifetime = {};
  Condition condition = {};
  bool with_previous = false;
  [[nodiscard]] uint8_t rights() const {
    return static_cast<uint8_t>(rights::kWrite | condition.rights() |
                                (with_previous ? rights::kRead : 0));
  }
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("value", self.value, kNewValue);
    io("lifetime", self.lifetime);
    io("condition", self.condition);
    io("with_previous", self.with_previous);
  }
  bool operator==(const Put&) const = default;
};

struct Delete {
  using Answer = Removed;
  static constexpr Verb kVerb = {"delete", "Delete a key.", rights::kWrite};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  Condition condition = {};
  bool with_previous = false;
  [[nodiscard]] uint8_t rights() const {
    return static_cast<uint8_t>(rights::kWrite | condition.rights() |
                                (with_previous ? rights::kRead : 0));
  }
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("condition", self.condition);
    io("with_previous", self.with_previous);
  }
  bool operator==(const Delete&) const = default;
};

// Sets when a key ends; leaves its value, version and revisions as they are.
struct Touch {
  using Answer = Touched;
  static constexpr Verb kVerb = {"touch", "Change when a key expires.", rights::kWrite};
  enum class When : uint8_t {
    kAlways = 0,
    kIfForever = 1,
    kIfEnding = 2,
    kIfLater = 3,
    kIfSooner = 4,
    kIfEndingSooner = 5,  // as kIfSooner, but not if it would never end
  };
  KeyspaceId keyspace = {};
  std::string_view key = {};
  Lifetime lifetime = {};  // for ever: persist
  When when = When::kAlways;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("lifetime", self.lifetime);
    io("when", self.when);
  }
  bool operator==(const Touch&) const = default;
};

// Adds to a number that is kept as decimal text; an absent key counts as 0.
struct Increment {
  using Answer = Counted;
  static constexpr Verb kVerb = {"increment", "Add to a number.", rights::kRead | rights::kWrite};
  static constexpr bool kMayGrow = true;
  KeyspaceId keyspace = {};
  std::string_view key = {};
  int64_t delta = 1;
  Lifetime lifetime = Lifetime::keep();
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("delta", self.delta);
    io("lifetime", self.lifetime);
  }
  bool operator==(const Increment&) const = default;
};

struct Append {
  using Answer = Written;
  static constexpr Verb kVerb = {"append", "Append to a value.", rights::kWrite};
  static constexpr bool kMayGrow = true;
  KeyspaceId keyspace = {};
  std::string_view key = {};
  std::string_view value = {};
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("value", self.value, kNewValue);
  }
  bool operator==(const Append&) const = default;
};

// Overwrites a part of the value; what lies between its end and the offset becomes zeros.
struct SetRange {
  using Answer = Written;
  static constexpr Verb kVerb = {"set_range", "Overwrite a part of a value.", rights::kWrite};
  static constexpr bool kMayGrow = true;
  KeyspaceId keyspace = {};
  std::string_view key = {};
  uint64_t offset = 0;
  std::string_view value = {};
  [[nodiscard]] Fault error() const;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("offset", self.offset);
    io("value", self.value, kNewValue);
  }
  bool operator==(const SetRange&) const = default;
};

// A bucket's micro-tokens, and their refill over the longest period, must fit 128 bits.
inline constexpr Rule kTokenCount = {.min = 1, .max = 1'000'000'000'000};

// Takes `cost` tokens from a bucket that holds at most `burst` and gains `tokens` per `period`, if
// so many are there. An absent bucket is full.
struct RateLimit {
  using Answer = Rated;
  static constexpr Verb kVerb = {"rate_limit", "Take tokens from a bucket.", rights::kWrite};
  KeyspaceId keyspace = {};
  std::string_view name = {};
  uint64_t burst = 1;
  uint64_t tokens = 1;
  Duration period = Duration::seconds(1);
  uint64_t cost = 1;
  [[nodiscard]] Fault error() const;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("name", self.name, kKeyName);
    io("burst", self.burst, kTokenCount);
    io("tokens", self.tokens, kTokenCount);
    io("period", self.period);
    io("cost", self.cost);
  }
  bool operator==(const RateLimit&) const = default;
};

}  // namespace quorate::service::kv

namespace quorate::service {
template <>
inline constexpr std::array<std::string_view, 6> kNamesOf<kv::Touch::When> = {
    "always", "if_forever", "if_ending", "if_later", "if_sooner", "if_ending_sooner"};
}  // namespace quorate::service
