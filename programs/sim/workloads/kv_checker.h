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
#include "kv/machine/state.h"
#include "kv/verbs/results.h"

namespace quorate::sim {

// The fields of a JSON value that a client wrote. The JSON text also contains a unique id, so the
// checks can tell which write a read has returned.
struct WrittenDocument {
  std::optional<uint64_t> number;  // the field "n", which has a plain index
  std::optional<uint64_t> owner;   // the field "u", which has a unique index
  uint64_t transaction_id = 0;     // identifies the transaction that wrote this value and another
  int txn_part = 0;
  Instant created_at;  // when the value was created, just before it was sent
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
    uint64_t min_revision = 0;  // the newest revision applied anywhere when the read began
    Stamp start_stamp;   // when the read began, by the node's clock; zero if clocks are wrong
    Instant started_at;  // when the read began, in simulated time
    uint64_t mod_revision = 0;  // revision of the value that was read; zero if there was none
    std::string key;
    std::string value;
  };
  struct LookupHit {
    std::string key;
    std::string value;
    uint64_t mod_revision = 0;
  };
  struct ObservedLookup {
    uint64_t min_revision = 0;
    uint64_t revision = 0;
    bool uses_unique_index = false;
    // The value searched for; if unset, all keys with the field.
    std::optional<uint64_t> searched_value;
    std::vector<LookupHit> hits;
  };
  struct UniqueViolation {  // a write that was rejected by the unique index
    uint64_t min_revision = 0;
    Index log_index;  // the log entry that contained the write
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
    uint64_t start_revision = 0;
    uint64_t through_revision = 0;
    std::vector<ObservedChange> changes;
  };
  struct GroupObservations {
    std::vector<ObservedWrite> observed_writes;
    std::vector<ObservedRead> reads;
    std::vector<ObservedLookup> lookups;
    std::vector<UniqueViolation> unique_violations;
    std::vector<ObservedWatch> watches;
  };

  explicit KvChecker(uint64_t keys_max) : keys_max_(keys_max) {}

  void record_document(const std::string& text, const WrittenDocument& value) {
    documents_[text] = value;
  }
  // Copies any new changes from the replica's change history. These copies are the ground truth
  // against which all responses are checked.
  void record_changes(GroupId group, const kv::State& state, Index applied, Instant now);
  // Returns the newest revision that some replica is known to have applied.
  [[nodiscard]] uint64_t newest_revision(GroupId group) const;
  [[nodiscard]] GroupObservations& observations_of(GroupId group) { return groups_[group]; }
  // Runs all checks. Returns the first violation, or "".
  [[nodiscard]] std::string check() const;
  // Replicas keep only their recent changes. Returns true if some were dropped before
  // record_changes() could copy them. Such a group is not checked, because the record of its
  // changes is incomplete.
  [[nodiscard]] bool has_gap() const;

 private:
  struct CommittedChange {
    Change::Kind kind = Change::Kind::kPut;
    bool in_test_keyspace = false;  // the change is in the keyspace that this workload uses
    std::string key;
    std::string value;
    Stamp applied_at;
    Stamp expires;
    Instant seen_at;
  };
  struct CommittedHistory {
    // The revision that was first seen at each applied index.
    std::map<Index, uint64_t> revision_by_log_index;
    std::vector<CommittedChange> events;  // events[i] has revision i + 1
    bool has_gap = false;
  };
  struct LiveValue {
    std::string value;
    Stamp expires;
    Duration ttl;
    uint64_t mod_revision = 0;
  };
  using Keys = std::map<std::string, LiveValue>;
  // The range of revisions during which a key held one value of the unique index.
  struct UniqueValueInterval {
    std::string key;
    uint64_t begin = 0;
    uint64_t end = UINT64_MAX;
  };
  struct CheckContext {
    const CommittedHistory& history;
    const GroupObservations& group;
    Keys keys;
    std::map<uint64_t, std::vector<UniqueValueInterval>> unique_value_intervals;
  };

  [[nodiscard]] std::string check(const CommittedHistory& history,
                                  const GroupObservations& group) const;
  [[nodiscard]] std::string apply_change(CheckContext& context, uint64_t revision) const;
  [[nodiscard]] std::string check_put(const CheckContext& context, uint64_t revision) const;
  [[nodiscard]] std::string check(const CheckContext& context, const ObservedLookup& lookup) const;
  [[nodiscard]] static std::string check(const CheckContext& context,
                                         const ObservedWrite& observed_write);
  [[nodiscard]] static std::string check(const CheckContext& context, const ObservedRead& read);
  [[nodiscard]] static std::string check(const CheckContext& context,
                                         const UniqueViolation& violation);
  [[nodiscard]] static std::string check(const CheckContext& context, const ObservedWatch& watch);
  [[nodiscard]] const WrittenDocument& document_of(const std::string& text) const;
  // Returns the TTL with which the key was written, or zero if it never expires.
  [[nodiscard]] static Duration ttl_of(const CommittedChange& event) {
    if (event.expires == Stamp::never()) {
      return Duration();
    }
    return event.expires - event.applied_at;
  }

  const uint64_t keys_max_;
  std::map<std::string, WrittenDocument> documents_;
  std::map<GroupId, CommittedHistory> histories_;
  std::map<GroupId, GroupObservations> groups_;
};

}  // namespace quorate::sim
