// SPDX-License-Identifier: Apache-2.0
// Declares the writes on a single key, such as Put and Delete, and the command for token-bucket
// rate limits. See also commands.h.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "kv/verbs/conditions.h"
#include "kv/verbs/queries.h"

namespace quorate::kv {

inline constexpr Rule kNewValue = {.max = limits::kValueBytesMax, .example = R"("hello")"};
inline constexpr Rule kValuePart = {.max = limits::kValueBytesMax, .example = R"(" world")"};
inline constexpr Rule kWithPrevious = {.text = "Return the previous value."};

struct Put {
  using Answer = PutResult;
  using Response = PutResponse;
  static constexpr Verb kVerb = {
      .name = "put",
      .text = "Store a value, byte for byte.",
      .rights = rights::kWrite,
      .http = "PUT /v1/kv/{key...}",
      .cli_text = "ok, version {version}",
      .details = "On success, a majority of the replicas has the value on disk.",
      .may_grow = true,
      .hooks = {.rights = true}};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  std::string_view value = {};
  Expiration expiration = {};
  WriteCondition condition = {};
  bool with_previous = false;
  [[nodiscard]] uint8_t rights() const {
    return static_cast<uint8_t>(rights::kWrite | condition.rights() |
                                (with_previous ? rights::kRead : 0));
  }
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("value", self.value, kNewValue);
    io("lifetime", self.expiration, kTtlOrKeep);
    io("condition", self.condition, kIfAbsent);
    io("return_previous", self.with_previous, kWithPrevious);
  }
  bool operator==(const Put&) const = default;
};

struct Delete {
  using Answer = DeleteResult;
  using Response = DeleteResponse;
  static constexpr Verb kVerb = {.name = "delete",
                                 .text = "Delete a key.",
                                 .rights = rights::kWrite,
                                 .http = "DELETE /v1/kv/{key...}",
                                 .cli_text = "{count} deleted",
                                 .details = "If there is no such key, 'count' is 0.",
                                 .hooks = {.rights = true}};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  WriteCondition condition = {};
  bool with_previous = false;
  [[nodiscard]] uint8_t rights() const {
    return static_cast<uint8_t>(rights::kWrite | condition.rights() |
                                (with_previous ? rights::kRead : 0));
  }
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("condition", self.condition);
    io("return_previous", self.with_previous, kWithPrevious);
  }
  bool operator==(const Delete&) const = default;
};

// Changes the expiry of a key, but not its value, version or revisions.
struct Touch {
  using Answer = TouchResult;
  static constexpr Verb kVerb = {.name = "touch",
                                 .text = "Set or remove the TTL of a key.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/kv/{key...}/touch"};
  enum class TtlCondition : uint8_t {
    kAlways = 0,
    kIfNoTtl = 1,
    kIfHasTtl = 2,
    kIfLater = 3,
    kIfSooner = 4,
  };
  static constexpr Rule kWhen = {
      .text =
          "When to change the expiry: always (default), nx (only if the key has no TTL), xx (only "
          "if it has a TTL), gt (only to extend the TTL), or lt (only to shorten it)."};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  Expiration expiration = {};  // the default removes the TTL, like PERSIST
  TtlCondition when = TtlCondition::kAlways;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("lifetime", self.expiration, kTtlOrPersist);
    io("when", self.when, kWhen);
  }
  bool operator==(const Touch&) const = default;
};

// Adds to a number that is kept as decimal text; an absent key counts as 0.
struct Increment {
  using Answer = IncrementResult;
  static constexpr Verb kVerb = {
      .name = "increment",
      .text = "Add to a number atomically.",
      .rights = rights::kRead | rights::kWrite,
      .http = "POST /v1/kv/{key...}/increment",
      .cli_text = "{value}",
      .details = "The number is kept as text. A missing key counts as 0."};
  static constexpr Rule kDelta = {.text = "The number to add; it may be negative. Default: 1."};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  int64_t delta = 1;
  Expiration expiration = Expiration::keep_ttl();
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("by", self.delta, kDelta);
    io("lifetime", self.expiration);
  }
  bool operator==(const Increment&) const = default;
};

struct Append {
  using Answer = PutResult;
  using Response = ValueSizeResponse;
  static constexpr Verb kVerb = {.name = "append",
                                 .text = "Append to a value.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/kv/{key...}/append",
                                 .cli_text = "ok, version {version}"};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  std::string_view value = {};
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("value", self.value, kValuePart);
  }
  bool operator==(const Append&) const = default;
};

// Overwrites a part of the value. A gap between the old end and the offset is filled with zeros.
struct SetRange {
  using Answer = PutResult;
  using Response = ValueSizeResponse;
  static constexpr Verb kVerb = {.name = "set_range",
                                 .text = "Overwrite a part of a value.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/kv/{key...}/set_range",
                                 .cli_text = "ok, version {version}",
                                 .details = "A gap before the offset is filled with zero bytes.",
                                 .hooks = {.error = true}};
  static constexpr Rule kOffset = {.text = "The position of the first byte to overwrite."};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  uint64_t offset = 0;
  std::string_view value = {};
  [[nodiscard]] FieldError error() const;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("offset", self.offset, kOffset);
    io("value", self.value, kValuePart);
  }
  bool operator==(const SetRange&) const = default;
};

// Takes `cost` tokens from a token bucket, if it has that many. The bucket holds at most `burst`
// tokens, and is refilled at a rate of `tokens` per `period`. A new bucket starts full.
struct RateLimit {
  using Answer = RateLimitResult;
  static constexpr Verb kVerb = {.name = "rate_limit",
                                 .text = "Take tokens from a rate limiter, atomically.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/kv:rate_limit",
                                 .details = "All clients that use the same name share the bucket.",
                                 .hooks = {.error = true}};
  // The limit on token counts. Buckets count in millionths of a token, and that number multiplied
  // by the longest period in microseconds must fit into 128 bits.
  static constexpr uint64_t kTokensMax = 1'000'000'000'000;
  static constexpr Rule kName = {.min = 1,
                                 .max = limits::kKeyBytesMax,
                                 .example = R"("login:7")",
                                 .resource = ResourceRole::kName};
  static constexpr Rule kBurst = {.min = 1,
                                  .max = kTokensMax,
                                  .text = "The capacity of the bucket, in tokens. Default: 1.",
                                  .example = "10"};
  static constexpr Rule kTokens = {.min = 1,
                                   .max = kTokensMax,
                                   .text = "The number of tokens added per period. Default: 1.",
                                   .example = "5"};
  static constexpr Rule kPeriod = {.text = "The refill period, such as 1s or 1m. Default: 1s.",
                                   .example = R"("1s")"};
  static constexpr Rule kCost = {.text = "The number of tokens to take. Default: 1.",
                                 .example = "1"};
  KeyspaceId keyspace = {};
  std::string_view name = {};
  uint64_t burst = 1;
  uint64_t tokens = 1;
  Duration period = Duration::seconds(1);
  uint64_t cost = 1;
  [[nodiscard]] FieldError error() const;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("name", self.name, kName);
    io("burst", self.burst, kBurst);
    io("tokens", self.tokens, kTokens);
    io("period", self.period, kPeriod);
    io("cost", self.cost, kCost);
  }
  bool operator==(const RateLimit&) const = default;
};

}  // namespace quorate::kv

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<kv::Touch::TtlCondition> = {
    "always", "nx", "xx", "gt", "lt"};
}  // namespace quorate::verb
