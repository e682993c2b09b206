// SPDX-License-Identifier: Apache-2.0
// Txn: an atomic transaction that compares and changes several keys, for a Database or a Client.
//
//   quorate::Txn book = {.compares = {{.key = "{u7}seat"}},      // version 0: does not exist
//                        .then = {{"SET", "{u7}seat", "12A"}, {"INCR", "{u7}sold"}},
//                        .otherwise = {{"GET", "{u7}seat"}}};
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace quorate {

// A raw reply of the Redis protocol.
struct Reply {
  // kError occurs only inside an array. A top-level error is returned as a Status.
  enum class Kind : uint8_t { kNull, kInteger, kText, kArray, kError };

  Kind kind = Kind::kNull;
  int64_t integer = 0;
  std::string text;
  std::vector<Reply> items;
};

// If all comparisons hold, the commands in `then` run. If not, the commands in `otherwise` run.
// They run in order, with no other command in between. As in Redis, a failed command does not roll
// back the others; it just has no effect. All keys must be in one Raft group, for example by
// sharing a {tag}.
struct Txn {
  struct Compare {
    enum class Property : uint8_t { kVersion, kCreated, kModified, kValue };
    enum class Relation : uint8_t { kEqual, kNotEqual, kLess, kGreater };
    std::string key;
    Property property = Property::kVersion;  // all numbers of a missing key are 0
    Relation relation = Relation::kEqual;
    uint64_t number = 0;
    std::string value = {};
  };
  // Any command on keys from docs/reference/redis.md, such as {"INCRBY", "k", "5"}.
  using Command = std::vector<std::string>;

  std::vector<Compare> compares = {};
  std::vector<Command> then = {};
  std::vector<Command> otherwise = {};
};

struct TxnResult {
  bool held = false;  // true if `then` was executed
  uint64_t revision = 0;
  std::vector<Reply> answers;  // one for each executed command
};

}  // namespace quorate
