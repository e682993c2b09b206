// SPDX-License-Identifier: Apache-2.0
// Parses the options and writes the replies of commands such as KV.GET and KV.MPUT. These commands
// expose the versions and revisions of keys.
//
// The commands themselves are in plain/kv.cc. These helpers are separate because the fast paths
// that bypass the Redis command table (kv::Put, kv::PutMany and the queries) use them too.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "redis/command.h"
#include "redis/store.h"
#include "redis/wire/reply.h"

namespace quorate::redis {

// A condition on a key before a write. If it does not hold, the write is refused.
struct WriteCondition {
  enum class Kind : uint8_t {
    kNone = 0,
    kAbsent = 1,       // fails with already_exists
    kPresent = 2,      // fails with not_found
    kVersion = 3,      // this kind and the next two fail with precondition_failed
    kModRevision = 4,  // compares the revision of the key's last change
    kValue = 5,
  };
  Kind kind = Kind::kNone;
  uint64_t number = 0;  // the version for kVersion, the revision for kModRevision
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    if (self.kind == Kind::kValue) {
      io("value", self.value);
    } else if (self.kind >= Kind::kVersion) {
      io("number", self.number);
    }
  }
  // A condition on the key's value reveals information about that value, so the caller needs read
  // access.
  [[nodiscard]] uint8_t rights() const { return kind == Kind::kValue ? rights::kRead : 0; }
  // Returns an error if the condition does not hold. To compare values (kValue), the caller must
  // have looked up `key` with its value.
  [[nodiscard]] Status check(const KeyEntry& key) const;
  bool operator==(const WriteCondition&) const = default;
};

// The expiry that a command requests.
struct RequestedTtl {
  enum class Kind : uint8_t { kNone, kKeep, kRelative, kAbsolute };
  Kind kind = Kind::kNone;
  int64_t millis = 0;  // from now for kRelative, since 1970 for kAbsolute

  // Returns the key's new expiry time, given its `current` one.
  [[nodiscard]] Stamp expiry(Stamp now, Stamp current) const;
};

// The options that follow the fixed arguments of a command.
struct KvCommandOptions {
  // The options that a command accepts. Any other word is a syntax error.
  enum AcceptedOptions : uint32_t {
    kTtl = 1u << 0,        // EX seconds, PX milliseconds, EXAT seconds, PXAT milliseconds, KEEPTTL
    kIfAbsent = 1u << 1,   // NX
    kIfMatches = 1u << 2,  // XX, IFVERSION n, IFREVISION n, IFVALUE value
    kReturnPrevious = 1u << 3,  // GET
    kNoValue = 1u << 4,         // NOVALUE
  };
  RequestedTtl ttl = {};
  WriteCondition condition = {};
  bool with_previous = false;
  bool with_value = true;
};

// Each parser below takes all arguments of a command, whose arity must have been checked. It
// returns the error text, or an empty string on success.
//
// Parses the options from position `at` to the end.
[[nodiscard]] std::string parse_kv_options(Arguments arguments, size_t at,
                                           uint32_t accepted_options, KvCommandOptions& options);
// KV.MPUT count key value [key value ...] [options]: `pairs` receives the keys and values.
[[nodiscard]] std::string parse_kv_mput(Arguments arguments, Arguments& pairs,
                                        KvCommandOptions& options);
// KV.MTOUCH milliseconds|PERSIST key [key ...]
[[nodiscard]] std::string parse_kv_mtouch(Arguments arguments, RequestedTtl& ttl);
// Checks the number of keys of a KV.* command, and their names.
[[nodiscard]] std::string check_kv_keys(const KeyUses& uses);

// Writes a key's value, version, revisions and expiry as a map. The field "key" is left out if
// `name` is empty. The map's size includes `extra_pairs` additional pairs, which the caller must
// append.
void write_kv_item(std::string_view name, const KeyEntry& key, bool with_value, size_t extra_pairs,
                   ReplyWriter& reply);
// Writes the reply of KV.GET, which is null for a missing key. `staleness_millis` says how far the
// replica may be behind the leader, or is -1 if that is unknown.
void write_kv_get_reply(const KeyEntry& key, bool with_value, int64_t staleness_millis,
                        ReplyWriter& reply);

}  // namespace quorate::redis
