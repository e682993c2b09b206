// SPDX-License-Identifier: Apache-2.0
// The commands on one key, and the buckets of rate limits.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "service/kv/conditions.h"
#include "service/kv/hash_value.h"
#include "service/kv/queries.h"

namespace quorate::service::kv {

inline constexpr Rule kNewValue = {.max = limits::kValueBytesMax};

// An image of a hash may be put where it was taken from a backup; nothing else begins as one.
[[nodiscard]] Fault fault_of_image(std::string_view value);
[[nodiscard]] inline Fault fault_of(std::string_view value) {
  return is_hash(value) ? fault_of_image(value) : Fault();
}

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
  [[nodiscard]] Fault error() const { return fault_of(value); }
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
    kIfNoHash = 6,        // precondition_failed if the value is one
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
  [[nodiscard]] Fault error() const { return fault_of(value); }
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

// Puts the value and the end of one key into another of the same group. Not_found if there is no
// such key, already_exists if there is a target that shall not be.
struct Copy {
  using Answer = Written;
  static constexpr Verb kVerb = {"copy", "Copy or rename a key.", rights::kWrite};
  static constexpr bool kMayGrow = true;
  KeyspaceId keyspace = {};
  std::string_view key = {};
  std::string_view target = {};
  bool moves = false;      // the key goes; one that is its own target stays as it is
  bool if_absent = false;  // the target
  void need(auto& needs) const {
    needs.name(rights::kRead | (moves ? rights::kWrite : 0), keyspace, key);
    needs.name(rights::kWrite, keyspace, target);
  }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("target", self.target, kKeyName);
    io("moves", self.moves);
    io("if_absent", self.if_absent);
  }
  bool operator==(const Copy&) const = default;
};

// Adds to a number with a fraction (state/decimal.h); an absent key counts as 0, an end stays.
struct AddDecimal {
  using Answer = Found;
  static constexpr Verb kVerb = {"add_decimal", "Add to a number with a fraction.",
                                 rights::kRead | rights::kWrite};
  static constexpr bool kMayGrow = true;
  KeyspaceId keyspace = {};
  std::string_view key = {};
  std::string_view delta = {};
  [[nodiscard]] Fault error() const;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("delta", self.delta);
  }
  bool operator==(const AddDecimal&) const = default;
};

// Changes fields of a hash; the key comes with its first field and goes with its last. An end
// stays. Precondition_failed (kWrongKind) if the value is no hash.
struct HashWrite {
  using Answer = Hashed;
  static constexpr service::Verb kVerb = {"write_hash", "Change fields of a hash.", rights::kWrite};
  enum class Verb : uint8_t {
    kPut = 0,          // words: name, value, name, value ...
    kPutIfAbsent = 1,  // name, value: a field that is there stays as it is
    kDelete = 2,       // names
    kAdd = 3,          // name, a whole number; an absent field counts as 0
    kAddDecimal = 4,   // name, a number as of AddDecimal
  };
  KeyspaceId keyspace = {};
  std::string_view key = {};
  Verb verb = Verb::kPut;
  std::vector<std::string_view> words = {};
  // The response to an addition contains what was there.
  [[nodiscard]] uint8_t rights() const {
    return static_cast<uint8_t>(rights::kWrite | (verb >= Verb::kAdd ? rights::kRead : 0));
  }
  [[nodiscard]] bool may_grow() const { return verb != Verb::kDelete; }
  [[nodiscard]] Fault error() const;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("verb", self.verb);
    io("words", self.words, kHashWords);
  }
  bool operator==(const HashWrite&) const = default;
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
inline constexpr std::array<std::string_view, 7> kNamesOf<kv::Touch::When> = {
    "always", "if_forever", "if_ending", "if_later", "if_sooner", "if_ending_sooner", "if_no_hash"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<kv::HashWrite::Verb> = {
    "put", "put_if_absent", "delete", "add", "add_decimal"};
}  // namespace quorate::service
