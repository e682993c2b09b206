// SPDX-License-Identifier: Apache-2.0
// Txn: several keys compared and changed with nothing in between, by a Database or a Client.
//
//   quorate::Txn book = {.compares = {{.key = "{u7}seat"}},      // version 0: there is none
//                        .then = {{"SET", "{u7}seat", "12A"}, {"INCR", "{u7}sold"}},
//                        .otherwise = {{"GET", "{u7}seat"}}};
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace quorate {

// An answer as it came.
struct Reply {
  // An error stands only inside of an array; one that is the whole answer is a Status.
  enum class Kind : uint8_t { kNull, kInteger, kText, kArray, kError };

  Kind kind = Kind::kNull;
  int64_t integer = 0;
  std::string text;
  std::vector<Reply> items;
};

// If all compares hold, `then` is done, else `otherwise`: in order, with nothing in between. All
// keys must live in one group, as those with the same {tag} do. An operation that is refused
// changes nothing, and the others stand.
struct Txn {
  struct Compare {
    enum class What : uint8_t { kVersion, kCreated, kRevision, kValue };
    enum class Relation : uint8_t { kEqual, kNotEqual, kLess, kGreater };
    std::string key;
    What what = What::kVersion;  // of a key that is not there all numbers are 0
    Relation relation = Relation::kEqual;
    uint64_t number = 0;
    std::string value = {};
  };
  // {"INCRBY", "k", "5"}: any command on keys of docs/guide/redis.md, words as there.
  using Command = std::vector<std::string>;

  std::vector<Compare> compares = {};
  std::vector<Command> then = {};
  std::vector<Command> otherwise = {};
};

struct TxnDone {
  bool held = false;  // `then` was done
  uint64_t revision = 0;
  std::vector<Reply> answers;  // one for each command that was done
};

}  // namespace quorate
