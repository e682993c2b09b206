// SPDX-License-Identifier: Apache-2.0
// KvChecker: checks the responses that key-value clients received against the changes that the
// Raft groups actually applied.
//
// The reference is each group's own history of changes, taken from the replica that applies them
// first. It determines the keys of a group at any revision. The checks run at the end:
//
//   writes    the response to a write has the revision of that write; a transaction is atomic
//   reads     a read sees all changes that any replica had applied when it began, and matches the
//             state at its revision; an index returns exactly the keys whose value has the field
//   expiry    no key expires early or is read after its expiry. This is checked against the log's
//             timestamps, and against simulated time with a tolerance of about 1/8 of the TTL
//   unique    no two keys have the same value in a unique index, and no valid write is refused
//   quota     the number of keys never exceeds the keyspace's quota
//   buckets   a rate limiter allows exactly as many requests as it has tokens
//   watches   each change arrives once, in order and without gaps, whichever nodes are used
//
// The checks allow a read to miss a key that is about to expire, because they do not know which
// clock time the read used.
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

// The fields of a JSON value that a client wrote. The JSON text also contains a unique id, so the
// checks can tell which write a read has returned.
struct WrittenDocument {
  std::optional<uint64_t> number;  // the field "n", which has a plain index
  std::optional<uint64_t> owner;   // the field "u", which has a unique index
  uint64_t pair = 0;               // identifies the transaction that wrote this value and another
  int part = 0;
  Instant made;  // when the value was created, just before it was sent
};

class KvChecker {
 public:
  using Change = kv::Change;
  struct ObservedWrite {  // the response to a write
    uint64_t revision = 0;
    std::string key;
    std::string value;
  };
  struct ObservedRead {
    uint64_t floor = 0;     // the newest revision applied anywhere when the read began
    Stamp asked;            // when the read began, by the node's clock; zero if clocks are wrong
    Instant when;           // when the read began, in simulated time
    uint64_t modified = 0;  // revision of the value that was read; zero if there was none
    std::string key;
    std::string value;
  };
  struct LookupHit {
    std::string key;
    std::string value;
    uint64_t modified = 0;
  };
  struct ObservedLookup {
    uint64_t floor = 0;
    uint64_t revision = 0;
    bool by_owner = false;
    std::optional<uint64_t> wanted;  // the value searched for; if unset, all keys with the field
    std::vector<LookupHit> hits;
  };
  struct UniqueViolation {  // a write that was rejected by the unique index
    uint64_t floor = 0;
    Index entry;  // the log entry that contained the write
    std::string key;
    uint64_t owner = 0;
  };
  struct ObservedChange {
    Change::Kind kind = Change::Kind::kPut;
    uint64_t revision = 0;
    std::string key;
    std::string value;
  };
  // The changes that one watch has received, across all nodes at which it was resumed.
  struct ObservedWatch {
    std::string prefix;
    uint64_t begin = 0;
    uint64_t through = 0;
    std::vector<ObservedChange> changes;
  };
  struct GroupObservations {
    std::vector<ObservedWrite> observed_writes;
    std::vector<ObservedRead> got;
    std::vector<ObservedLookup> searches;
    std::vector<UniqueViolation> refusals;
    std::vector<ObservedWatch> watched;
  };

  explicit KvChecker(uint64_t keys_max) : keys_max_(keys_max) {}

  void made(const std::string& text, const WrittenDocument& value) { made_[text] = value; }
  // Copies any new changes from the replica's change history. These copies are the ground truth
  // against which all responses are checked.
  void learn(GroupId group, const kv::State& state, Index applied, Instant now);
  // Returns the newest revision that some replica is known to have applied.
  [[nodiscard]] uint64_t known(GroupId group) const;
  [[nodiscard]] GroupObservations& of(GroupId group) { return groups_[group]; }
  // Runs all checks. Returns the first violation, or "".
  [[nodiscard]] std::string judge() const;
  // Replicas keep only their recent changes. Returns true if some were dropped before learn() could
  // copy them. Such a group is not checked, because the record of its changes is incomplete.
  [[nodiscard]] bool has_gap() const;

 private:
  struct CommittedChange {
    Change::Kind kind = Change::Kind::kPut;
    bool is_ours = false;  // the change is in the keyspace that this workload uses
    std::string key;
    std::string value;
    Stamp at;
    Stamp expires;
    Instant seen;
  };
  struct CommittedHistory {
    std::map<Index, uint64_t> revisions;  // the revision that was first seen at each applied index
    std::vector<CommittedChange> events;  // events[i] has revision i + 1
    bool gap = false;
  };
  struct LiveValue {
    std::string value;
    Stamp expires;
    Duration life;
    uint64_t modified = 0;
  };
  using Keys = std::map<std::string, LiveValue>;
  // The range of revisions during which a key held one value of the unique index.
  struct UniqueIndexHold {
    std::string key;
    uint64_t begin = 0;
    uint64_t end = UINT64_MAX;
  };
  struct CheckContext {
    const CommittedHistory& truth;
    const GroupObservations& group;
    Keys keys;
    std::map<uint64_t, std::vector<UniqueIndexHold>> ownerships;
  };

  [[nodiscard]] std::string judge(const CommittedHistory& truth,
                                  const GroupObservations& group) const;
  [[nodiscard]] std::string happen(CheckContext& it, uint64_t revision) const;
  [[nodiscard]] std::string judge_put(const CheckContext& it, uint64_t revision) const;
  [[nodiscard]] std::string judge(const CheckContext& it, const ObservedLookup& search) const;
  [[nodiscard]] static std::string judge(const CheckContext& it,
                                         const ObservedWrite& observed_write);
  [[nodiscard]] static std::string judge(const CheckContext& it, const ObservedRead& got);
  [[nodiscard]] static std::string judge(const CheckContext& it, const UniqueViolation& refusal);
  [[nodiscard]] static std::string judge(const CheckContext& it, const ObservedWatch& watched);
  [[nodiscard]] const WrittenDocument& value_of(const std::string& text) const;
  // Returns the TTL with which the key was written, or zero if it never expires.
  [[nodiscard]] static Duration life_of(const CommittedChange& event) {
    if (event.expires == Stamp::never()) {
      return Duration();
    }
    return event.expires - event.at;
  }

  const uint64_t keys_max_;
  std::map<std::string, WrittenDocument> made_;
  std::map<GroupId, CommittedHistory> truths_;
  std::map<GroupId, GroupObservations> groups_;
};

}  // namespace quorate::sim
