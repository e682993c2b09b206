// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/kv_checker.h"

#include <algorithm>
#include <deque>
#include <set>

#include "base/format.h"

namespace quorate::sim {
namespace {

using Kind = kv::Change::Kind;

// While a node's clock is being corrected (slewed), it runs too fast or too slow by up to one part
// in kSlewRateDivisor. The TTL checks tolerate this error.
constexpr int64_t kSlewRateDivisor = 8;
// The tolerance for a key that expires early because the clocks of two successive leaders differ.
constexpr Duration kEarlyExpirySlack = Duration::millis(200);
// The tolerance for a key that expires late because a new leader learns the newest timestamp only
// after a network delay.
constexpr Duration kLateExpirySlack = Duration::millis(500);

bool is_key_change(Kind kind) {
  return kind == Kind::kPut || kind == Kind::kDelete || kind == Kind::kExpire;
}

std::string at_revision(uint64_t revision) { return str_format(" at revision {}", revision); }

}  // namespace

void KvChecker::record_changes(GroupId group, const kv::State& state, Index applied, Instant now) {
  CommittedHistory& history = histories_[group];
  history.revision_by_log_index.emplace(applied, state.revision().value());
  const Revision known_revision(history.events.size());
  if (history.has_gap || state.revision() <= known_revision) {
    return;
  }
  if (state.history().begin() > known_revision) {
    history.has_gap = true;
    return;
  }
  std::deque<std::string> decompressed;
  state.history().visit(known_revision, [&](kv::ChangeHistory::Entry& entry) {
    kv::ChangeHistory::decompress_value(entry, decompressed);
    history.events.push_back({.kind = entry.change.kind,
                              .in_test_keyspace = entry.keyspace.value() == group.value(),
                              .key = std::string(entry.change.key),
                              .value = std::string(entry.change.value),
                              .applied_at = entry.timestamp,
                              .expires = entry.expires,
                              .seen_at = now});
    return true;
  });
}

uint64_t KvChecker::newest_revision(GroupId group) const {
  const auto found = histories_.find(group);
  if (found == histories_.end()) {
    return 0;
  }
  return found->second.events.size();
}

bool KvChecker::has_gap() const {
  return std::ranges::any_of(histories_, [](const auto& it) { return it.second.has_gap; });
}

std::string KvChecker::check() const {
  for (const auto& [id, group] : groups_) {
    const auto history = histories_.find(id);
    if (history == histories_.end() || history->second.has_gap) {
      continue;
    }
    const std::string problem = check(history->second, group);
    if (!problem.empty()) {
      return str_format("store of group {}: {}", id, problem);
    }
  }
  return "";
}

std::string KvChecker::check(const CommittedHistory& history,
                             const GroupObservations& group) const {
  CheckContext context{history, group, {}, {}};
  std::multimap<uint64_t, const ObservedLookup*> lookups;
  for (const ObservedLookup& lookup : group.lookups) {
    lookups.emplace(lookup.revision, &lookup);
  }
  std::string problem;
  for (uint64_t revision = 1; revision <= history.events.size() && problem.empty(); ++revision) {
    problem = apply_change(context, revision);
    const auto [begin, end] = lookups.equal_range(revision);
    for (auto lookup = begin; lookup != end && problem.empty(); ++lookup) {
      problem = check(context, *lookup->second);
    }
  }
  const auto check_all = [&](const auto& observations) {
    for (size_t i = 0; i < observations.size() && problem.empty(); ++i) {
      problem = check(context, observations[i]);
    }
  };
  check_all(group.observed_writes);
  check_all(group.reads);
  check_all(group.unique_violations);
  check_all(group.watches);
  return problem;
}

// Applies the change with this revision to the checker's model of the keyspace, and checks that the
// change was valid. Returns a description of the violation, or "".
std::string KvChecker::apply_change(CheckContext& context, uint64_t revision) const {
  const CommittedChange& event = context.history.events[revision - 1];
  if (!event.in_test_keyspace || !is_key_change(event.kind)) {
    return "";
  }
  const auto old_entry = context.keys.find(event.key);
  if (event.kind == Kind::kExpire &&
      (old_entry == context.keys.end() || old_entry->second.expires > event.applied_at)) {
    return str_format("{} expired early{}", event.key, at_revision(revision));
  }
  if (event.kind == Kind::kExpire) {
    const Duration ttl = old_entry->second.ttl;
    const Duration age = event.seen_at - document_of(old_entry->second.value).created_at;
    if (age < ttl - ttl / kSlewRateDivisor - kEarlyExpirySlack) {
      return str_format("{} expired far too early, after {} of {} ms{}", event.key, age.millis(),
                        ttl.millis(), at_revision(revision));
    }
  }
  if (old_entry != context.keys.end()) {
    const WrittenDocument& old = document_of(old_entry->second.value);
    if (old.owner) {
      for (UniqueValueInterval& range : context.unique_value_intervals[*old.owner]) {
        if (range.key == event.key) {
          range.end = std::min(range.end, revision);
        }
      }
    }
    context.keys.erase(old_entry);
  }
  if (event.kind != Kind::kPut) {
    return "";
  }
  std::string problem = check_put(context, revision);
  const WrittenDocument& value = document_of(event.value);
  if (value.owner) {
    context.unique_value_intervals[*value.owner].push_back({.key = event.key, .begin = revision});
  }
  context.keys[event.key] = {event.value, event.expires, ttl_of(event), revision};
  return problem;
}

std::string KvChecker::check_put(const CheckContext& context, uint64_t revision) const {
  const CommittedChange& event = context.history.events[revision - 1];
  const WrittenDocument& value = document_of(event.value);
  for (const auto& [key, live] : context.keys) {
    if (value.owner && document_of(live.value).owner == value.owner &&
        live.expires > event.applied_at) {
      return str_format("{} and {} have the same value in a unique index{}", key, event.key,
                        at_revision(revision));
    }
  }
  if (context.keys.size() >= keys_max_) {
    return "more keys than the quota" + at_revision(revision);
  }
  if (value.txn_part != 0) {
    const uint64_t partner_revision = value.txn_part == 1 ? revision + 1 : revision - 1;
    const bool exists = partner_revision >= 1 && partner_revision <= context.history.events.size();
    const WrittenDocument partner =
        exists ? document_of(context.history.events[partner_revision - 1].value)
               : WrittenDocument();
    if (partner.transaction_id != value.transaction_id || partner.txn_part == value.txn_part) {
      return "a transaction was only partly applied" + at_revision(revision);
    }
  }
  return "";
}

std::string KvChecker::check(const CheckContext& context, const ObservedLookup& lookup) const {
  const std::string name = lookup.uses_unique_index ? "the unique index" : "an index";
  if (lookup.revision < lookup.min_revision) {
    return str_format("{} was read{}, older than the required revision {}", name,
                      at_revision(lookup.revision), lookup.min_revision);
  }
  std::set<std::string> seen;
  // The replica had applied this revision, so its clock was at least at the revision's timestamp.
  // Keys that had expired by then must not be in the result.
  const Stamp now =
      lookup.revision == 0 ? Stamp() : context.history.events[lookup.revision - 1].applied_at;
  for (const LookupHit& hit : lookup.hits) {
    const auto live = context.keys.find(hit.key);
    if (!seen.insert(hit.key).second) {
      return str_format("{} has {} twice{}", name, hit.key, at_revision(lookup.revision));
    }
    if (live == context.keys.end() || live->second.value != hit.value ||
        live->second.mod_revision != hit.mod_revision) {
      return str_format("{} shows {} with a wrong value or revision{}", name, hit.key,
                        at_revision(lookup.revision));
    }
    if (live->second.expires <= now) {
      return str_format("{} shows {}, which had expired,{}", name, hit.key,
                        at_revision(lookup.revision));
    }
  }
  for (const auto& [key, live] : context.keys) {
    const WrittenDocument& value = document_of(live.value);
    const std::optional<uint64_t> field = lookup.uses_unique_index ? value.owner : value.number;
    const bool should_match = field && (!lookup.searched_value || *lookup.searched_value == *field);
    if (should_match != seen.contains(key) && (!should_match || live.expires == Stamp::never())) {
      return name + (should_match ? " misses " : " wrongly returns ") + key +
             at_revision(lookup.revision);
    }
  }
  return "";
}

std::string KvChecker::check(const CheckContext& context, const ObservedWrite& observed_write) {
  if (observed_write.revision == 0 || observed_write.revision > context.history.events.size()) {
    return str_format("{} was written{}, which does not exist", observed_write.key,
                      at_revision(observed_write.revision));
  }
  const CommittedChange& event = context.history.events[observed_write.revision - 1];
  const bool is_same = event.in_test_keyspace && event.key == observed_write.key &&
                       event.value == observed_write.value;
  if (is_same) {
    return "";
  }
  return str_format("{} was not written{}", observed_write.key,
                    at_revision(observed_write.revision));
}

std::string KvChecker::check(const CheckContext& context, const ObservedRead& read) {
  if (read.mod_revision > context.history.events.size()) {
    return str_format("{} was read{}, which does not exist", read.key,
                      at_revision(read.mod_revision));
  }
  if (read.mod_revision != 0) {
    const CommittedChange& event = context.history.events[read.mod_revision - 1];
    if (!event.in_test_keyspace || event.key != read.key || event.value != read.value) {
      return str_format("{} was read with a value that it did not have{}", read.key,
                        at_revision(read.mod_revision));
    }
    const Stamp start_stamp =
        read.min_revision == 0 ? Stamp() : context.history.events[read.min_revision - 1].applied_at;
    if (event.expires <= std::max(start_stamp, read.start_stamp)) {
      return str_format("{} was read after it had expired{}", read.key,
                        at_revision(read.min_revision));
    }
    const Duration ttl = ttl_of(event);
    if (ttl > Duration() &&
        read.started_at > event.seen_at + ttl + ttl / (kSlewRateDivisor - 1) + kLateExpirySlack) {
      return str_format("{} was read long after it had expired{}", read.key,
                        at_revision(read.min_revision));
    }
  }
  // Check for a stale read. The read had to see all changes up to revision `read.floor`, so none of
  // them may be newer than the returned version of the key. A result of "not found" is accepted if
  // the key may have expired or been deleted.
  for (uint64_t revision = read.min_revision; revision > read.mod_revision; --revision) {
    const CommittedChange& event = context.history.events[revision - 1];
    if (event.in_test_keyspace && event.key == read.key && is_key_change(event.kind)) {
      const bool may_be_absent = event.kind != Kind::kPut || event.expires != Stamp::never();
      const bool has_later_change =
          std::any_of(context.history.events.begin() + static_cast<ptrdiff_t>(revision),
                      context.history.events.end(), [&](const CommittedChange& next) {
                        return next.in_test_keyspace && next.key == read.key;
                      });
      const bool is_stale = read.mod_revision != 0 || (!may_be_absent && !has_later_change);
      if (!is_stale) {
        return "";
      }
      return str_format("{} had a stale read that missed the change{}", read.key,
                        at_revision(revision));
    }
  }
  return "";
}

std::string KvChecker::check(const CheckContext& context, const UniqueViolation& violation) {
  // The time of the response is no bound: if a later command of the entry yields, the response is
  // sent before record_changes() sees the entry's changes.
  const auto seen = context.history.revision_by_log_index.lower_bound(violation.log_index);
  const uint64_t max_revision = seen == context.history.revision_by_log_index.end()
                                    ? context.history.events.size()
                                    : seen->second;
  const auto intervals = context.unique_value_intervals.find(violation.owner);
  if (intervals != context.unique_value_intervals.end()) {
    for (const UniqueValueInterval& range : intervals->second) {
      if (range.key != violation.key && range.begin <= max_revision &&
          range.end > violation.min_revision) {
        return "";
      }
    }
  }
  return str_format(
      "{} was rejected as a duplicate, but no other key had its value between revisions {} and {}",
      violation.key, violation.min_revision, max_revision);
}

std::string KvChecker::check(const CheckContext& context, const ObservedWatch& watch) {
  size_t next = 0;
  const uint64_t through =
      std::min<uint64_t>(watch.through_revision, context.history.events.size());
  for (uint64_t revision = watch.start_revision + 1; revision <= through; ++revision) {
    const CommittedChange& event = context.history.events[revision - 1];
    if (!event.in_test_keyspace || !is_key_change(event.kind) ||
        !event.key.starts_with(watch.prefix)) {
      continue;
    }
    if (next == watch.changes.size() || watch.changes[next].revision != revision) {
      return str_format("a watch did not report {}{} in order", event.key, at_revision(revision));
    }
    const ObservedChange& received = watch.changes[next++];
    if (received.key != event.key || received.kind != event.kind || received.value != event.value) {
      return str_format("a watch reported {}{} with a wrong key, kind or value", received.key,
                        at_revision(revision));
    }
  }
  if (next == watch.changes.size()) {
    return "";
  }
  return "a watch reported a change twice or too early" + at_revision(watch.changes[next].revision);
}

const WrittenDocument& KvChecker::document_of(const std::string& text) const {
  static const WrittenDocument kEmptyDocument;
  const auto found = documents_.find(text);
  return found == documents_.end() ? kEmptyDocument : found->second;
}

}  // namespace quorate::sim
