// SPDX-License-Identifier: Apache-2.0
// StoreJudge: compares the answers that clients of the store received with the changes that the
// groups made.
//
// The reference is each group's own history of changes, taken from the replica that applies them
// first. It determines the keys of a group at any revision. The checks run at the end:
//
//   writes    the answer to a write has the revision of that very change; a transaction is atomic
//   reads     no older than the changes that any replica had applied when they began, and right at
//             their revision; an index returns exactly the keys whose value has the field
//   ends      no key expires early, nor is read after it has expired: by the stamps, and by the
//             world's time to an eighth, which holds whatever the machines' clocks do
//   unique    no two keys have the same value, and no valid write is refused
//   quota     no more keys than the keyspace may have
//   buckets   exactly as many tokens as there are
//   watches   each change once, in order and without gaps, whichever nodes are used
//
// A key that is about to expire may be missing in a read, because the reader's clock is unknown.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "kv/answers.h"
#include "kv/state.h"

namespace quorate::sim {

// The contents of a value that a client wrote; the text of each value is written only once.
struct StoreValue {
  std::optional<uint64_t> number;  // field "n"
  std::optional<uint64_t> owner;   // field "u", unique
  uint64_t pair = 0;               // a transaction that wrote two keys, one after the other
  int part = 0;
  Instant made;  // before it was sent
};

class StoreJudge {
 public:
  using Change = kv::Change;
  struct Told {  // the response to a write
    uint64_t revision = 0;
    std::string key;
    std::string value;
  };
  struct Got {
    uint64_t floor = 0;     // applied somewhere when it was asked
    Stamp asked;            // by the node's clock; zero in plans where clocks are wrong
    Instant when;           // the same, in the world's time
    uint64_t modified = 0;  // zero: there is no such key
    std::string key;
    std::string value;
  };
  struct Hit {
    std::string key;
    std::string value;
    uint64_t modified = 0;
  };
  struct Search {
    uint64_t floor = 0;
    uint64_t revision = 0;
    bool by_owner = false;
    std::optional<uint64_t> wanted;  // none: every key that has the field
    std::vector<Hit> hits;
  };
  struct Refusal {  // a write that violated the unique index
    uint64_t floor = 0;
    Instant answered;
    std::string key;
    uint64_t owner = 0;
  };
  struct Heard {
    Change::Kind kind = Change::Kind::kPut;
    uint64_t revision = 0;
    std::string key;
    std::string value;
  };
  // A watch, with all nodes on which it continued.
  struct Watched {
    std::string prefix;
    uint64_t begin = 0;
    uint64_t through = 0;
    std::vector<Heard> changes;
  };
  struct Group {
    std::vector<Told> told;
    std::vector<Got> got;
    std::vector<Search> searches;
    std::vector<Refusal> refusals;
    std::vector<Watched> watched;
  };

  explicit StoreJudge(uint64_t keys_max) : keys_max_(keys_max) {}

  void made(const std::string& text, const StoreValue& value) { made_[text] = value; }
  // Takes over the changes that this replica was the first to apply.
  void learn(GroupId group, const kv::State& state, Instant now);
  // The last revision that is known to be applied.
  [[nodiscard]] uint64_t known(GroupId group) const;
  [[nodiscard]] Group& of(GroupId group) { return groups_[group]; }
  // Returns the first problem, or "".
  [[nodiscard]] std::string judge() const;
  // True if a replica was ahead of all others and gone before it was examined: that group is not
  // checked.
  [[nodiscard]] bool has_gap() const;

 private:
  struct Event {
    Change::Kind kind = Change::Kind::kPut;
    bool is_ours = false;  // of the keyspace with the group's number
    std::string key;
    std::string value;
    Stamp at;
    Stamp expires;
    Instant seen;
  };
  struct Truth {
    std::vector<Event> events;  // the first has revision 1
    bool gap = false;
  };
  struct Live {
    std::string value;
    Stamp expires;
    Duration life;
    uint64_t modified = 0;
  };
  using Keys = std::map<std::string, Live>;
  // The key that held a value of the unique index, and the range of revisions.
  struct Tenure {
    std::string key;
    uint64_t begin = 0;
    uint64_t end = UINT64_MAX;
  };
  struct Case {
    const Truth& truth;
    const Group& group;
    Keys keys;
    std::map<uint64_t, std::vector<Tenure>> tenures;
  };

  [[nodiscard]] std::string judge(const Truth& truth, const Group& group) const;
  [[nodiscard]] std::string happen(Case& it, uint64_t revision) const;
  [[nodiscard]] std::string judge_put(const Case& it, uint64_t revision) const;
  [[nodiscard]] std::string judge(const Case& it, const Search& search) const;
  [[nodiscard]] static std::string judge(const Case& it, const Told& told);
  [[nodiscard]] static std::string judge(const Case& it, const Got& got);
  [[nodiscard]] static std::string judge(const Case& it, const Refusal& refusal);
  [[nodiscard]] static std::string judge(const Case& it, const Watched& watched);
  [[nodiscard]] const StoreValue& value_of(const std::string& text) const;
  // Zero for a key that never expires.
  [[nodiscard]] static Duration life_of(const Event& event) {
    return event.expires == Stamp::never() ? Duration() : event.expires - event.at;
  }

  const uint64_t keys_max_;
  std::map<std::string, StoreValue> made_;
  std::map<GroupId, Truth> truths_;
  std::map<GroupId, Group> groups_;
};

}  // namespace quorate::sim
