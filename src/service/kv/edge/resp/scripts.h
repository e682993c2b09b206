// SPDX-License-Identifier: Apache-2.0
// Scripts: recognises the few Lua scripts that libraries for locks and caches send to Redis.
//
// The pattern "SET key token NX PX ms" needs a step that no command of Redis 7 has: delete or
// prolong a key only while it still has the client's value. Libraries use a script for that. This
// server does not run Lua. It reads a script as its words (blanks, comments, the kind of quotes and
// the case of command names are ignored). If these are the words of a known script, a transaction
// does the same. Any other script is refused.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace quorate::edge::resp {

enum class Script : uint8_t {
  kDeleteIfValue,       // KEYS[1] if it is ARGV[1]: 1, else 0
  kDeleteIfValueThere,  // the same, but -1 if there is no such key, as redsync deletes
  kExpireIfValue,       // KEYS[1] if it is ARGV[1] ends in ARGV[2] milliseconds: 1, else 0
  kExpireIfValueSeconds,
  // Prolongs a lock that has a TTL, like redis-py: to ARGV[2] milliseconds from now, or by as many
  // beyond its present expiry if ARGV[3] is "0".
  kProlongIfValue,
  // The same two since version 8.2: a time that is already over leaves the expiry as it is.
  kExpireIfValueAndTime,
  kProlongIfValueAndTime,
  kSetIfAbsent,         // KEYS[1] to ARGV[1] for ARGV[2] milliseconds if there is none: 1, else 0
  kSetIfAbsentSeconds,  // the same by seconds: OK, else nil
  kAdd,                 // ARGV[1] to KEYS[1]: the sum
  kAddIfThere,          // nil if there is no such key
  kTimeLeftIfValue,     // milliseconds until KEYS[1] expires while it is ARGV[1], else 0
  kSetIfValue,          // KEYS[1] to ARGV[1] if it is ARGV[2]: OK, else 0; ARGV[3] may be EX or PX
  // Counters for rate limits. The first increment begins a window, which expires as a whole.
  kCountInWindow,      // ARGV[2] more, in a window of ARGV[1] seconds: the sum
  kCountWithTimeLeft,  // ARGV[1] more, ARGV[2] seconds: the sum, and the milliseconds that are left
};

// The number of arguments that it needs after the keys; additional ones are ignored, as in Lua.
[[nodiscard]] size_t arguments_of(Script script);

// Returns nothing if the script is unknown.
[[nodiscard]] std::optional<Script> recognise(std::string_view text);

// Returns the name of a script in EVALSHA: 40 hexadecimal digits.
[[nodiscard]] std::string digest_of(std::string_view text);

// The scripts that clients have loaded on this node, by their digests. As in Redis, each node has
// its own.
class Scripts {
 public:
  // Before: `script` is the meaning of `text`.
  std::string load(std::string_view text, Script script);
  [[nodiscard]] std::optional<Script> find(std::string_view digest) const;
  void clear() { loaded_.clear(); }

 private:
  std::map<std::string, Script, std::less<>> loaded_;
};

}  // namespace quorate::edge::resp
