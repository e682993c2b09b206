// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/kv_checker.h"

#include <algorithm>
#include <deque>
#include <set>

namespace quorate::sim {
namespace {

using Kind = kv::Change::Kind;

// While a node's clock is being corrected (slewed), it runs too fast or too slow by up to one part
// in kSlewShare. The TTL checks tolerate this error.
constexpr int64_t kSlewShare = 8;
// The tolerance for a key that expires early because the clocks of two successive leaders differ.
constexpr Duration kApart = Duration::millis(200);
// The tolerance for a key that expires late because a new leader learns the newest timestamp only
// after a network delay.
constexpr Duration kHandover = Duration::millis(500);

bool is_of_a_key(Kind kind) {
  return kind == Kind::kPut || kind == Kind::kDelete || kind == Kind::kExpire;
}

std::string at(uint64_t revision) { return " at revision " + std::to_string(revision); }

}  // namespace

void KvChecker::learn(GroupId group, const kv::State& state, Index applied, Instant now) {
  CommittedHistory& truth = truths_[group];
  truth.revisions.emplace(applied, state.revision().value());
  const Revision known(truth.events.size());
  if (truth.gap || state.revision() <= known) {
    return;
  }
  if (state.history().begin() > known) {
    truth.gap = true;
    return;
  }
  std::deque<std::string> unpacked;
  state.history().visit(known, [&](kv::ChangeHistory::Entry& entry) {
    kv::ChangeHistory::open(entry, unpacked);
    truth.events.push_back({.kind = entry.change.kind,
                            .is_ours = entry.keyspace.value() == group.value(),
                            .key = std::string(entry.change.key),
                            .value = std::string(entry.change.value),
                            .at = entry.at,
                            .expires = entry.expires,
                            .seen = now});
    return true;
  });
}

uint64_t KvChecker::known(GroupId group) const {
  const auto found = truths_.find(group);
  if (found == truths_.end()) {
    return 0;
  }
  return found->second.events.size();
}

bool KvChecker::has_gap() const {
  return std::any_of(truths_.begin(), truths_.end(), [](const auto& it) { return it.second.gap; });
}

std::string KvChecker::judge() const {
  for (const auto& [id, group] : groups_) {
    const auto truth = truths_.find(id);
    if (truth == truths_.end() || truth->second.gap) {
      continue;
    }
    const std::string why = judge(truth->second, group);
    if (!why.empty()) {
      return "store of group " + std::to_string(id.value()) + ": " + why;
    }
  }
  return "";
}

std::string KvChecker::judge(const CommittedHistory& truth, const GroupObservations& group) const {
  CheckContext it{truth, group, {}, {}};
  std::multimap<uint64_t, const ObservedLookup*> searches;
  for (const ObservedLookup& search : group.searches) {
    searches.emplace(search.revision, &search);
  }
  std::string why;
  for (uint64_t revision = 1; revision <= truth.events.size() && why.empty(); ++revision) {
    why = happen(it, revision);
    const auto [begin, end] = searches.equal_range(revision);
    for (auto search = begin; search != end && why.empty(); ++search) {
      why = judge(it, *search->second);
    }
  }
  const auto all = [&](const auto& what) {
    for (size_t i = 0; i < what.size() && why.empty(); ++i) {
      why = judge(it, what[i]);
    }
  };
  all(group.observed_writes);
  all(group.got);
  all(group.refusals);
  all(group.watched);
  return why;
}

// Applies the change with this revision to the checker's model of the keyspace, and checks that the
// change was valid. Returns a description of the violation, or "".
std::string KvChecker::happen(CheckContext& it, uint64_t revision) const {
  const CommittedChange& event = it.truth.events[revision - 1];
  if (!event.is_ours || !is_of_a_key(event.kind)) {
    return "";
  }
  const auto before = it.keys.find(event.key);
  if (event.kind == Kind::kExpire &&
      (before == it.keys.end() || before->second.expires > event.at)) {
    return event.key + " expired early" + at(revision);
  }
  if (event.kind == Kind::kExpire) {
    const Duration life = before->second.life;
    const Duration lived = event.seen - value_of(before->second.value).made;
    if (lived < life - life / kSlewShare - kApart) {
      return event.key + " expired far too early, after " + std::to_string(lived.millis()) +
             " of " + std::to_string(life.millis()) + " ms" + at(revision);
    }
  }
  if (before != it.keys.end()) {
    const WrittenDocument& old = value_of(before->second.value);
    if (old.owner) {
      for (UniqueIndexHold& range : it.ownerships[*old.owner]) {
        if (range.key == event.key) {
          range.end = std::min(range.end, revision);
        }
      }
    }
    it.keys.erase(before);
  }
  if (event.kind != Kind::kPut) {
    return "";
  }
  std::string why = judge_put(it, revision);
  const WrittenDocument& value = value_of(event.value);
  if (value.owner) {
    it.ownerships[*value.owner].push_back({.key = event.key, .begin = revision});
  }
  it.keys[event.key] = {event.value, event.expires, life_of(event), revision};
  return why;
}

std::string KvChecker::judge_put(const CheckContext& it, uint64_t revision) const {
  const CommittedChange& event = it.truth.events[revision - 1];
  const WrittenDocument& value = value_of(event.value);
  for (const auto& [key, live] : it.keys) {
    if (value.owner && value_of(live.value).owner == value.owner && live.expires > event.at) {
      return key + " and " + event.key + " have the same value in a unique index" + at(revision);
    }
  }
  if (it.keys.size() >= keys_max_) {
    return "more keys than the quota" + at(revision);
  }
  if (value.part != 0) {
    const uint64_t other = value.part == 1 ? revision + 1 : revision - 1;
    const bool is_there = other >= 1 && other <= it.truth.events.size();
    const WrittenDocument beside =
        is_there ? value_of(it.truth.events[other - 1].value) : WrittenDocument();
    if (beside.pair != value.pair || beside.part == value.part) {
      return "a transaction was only partly applied" + at(revision);
    }
  }
  return "";
}

std::string KvChecker::judge(const CheckContext& it, const ObservedLookup& search) const {
  const std::string name = search.by_owner ? "the unique index" : "an index";
  if (search.revision < search.floor) {
    return name + " was read" + at(search.revision) + ", older than the required revision " +
           std::to_string(search.floor);
  }
  std::set<std::string> seen;
  // The replica had applied this revision, so its clock was at least at the revision's timestamp.
  // Keys that had expired by then must not be in the result.
  const Stamp now = search.revision == 0 ? Stamp() : it.truth.events[search.revision - 1].at;
  for (const LookupHit& hit : search.hits) {
    const auto live = it.keys.find(hit.key);
    if (!seen.insert(hit.key).second) {
      return name + " has " + hit.key + " twice" + at(search.revision);
    }
    if (live == it.keys.end() || live->second.value != hit.value ||
        live->second.modified != hit.modified) {
      return name + " shows " + hit.key + " with a wrong value or revision" + at(search.revision);
    }
    if (live->second.expires <= now) {
      return name + " shows " + hit.key + ", which had expired," + at(search.revision);
    }
  }
  for (const auto& [key, live] : it.keys) {
    const WrittenDocument& value = value_of(live.value);
    const std::optional<uint64_t> field = search.by_owner ? value.owner : value.number;
    const bool is_due = field && (!search.wanted || *search.wanted == *field);
    if (is_due != seen.contains(key) && (!is_due || live.expires == Stamp::never())) {
      return name + (is_due ? " misses " : " wrongly returns ") + key + at(search.revision);
    }
  }
  return "";
}

std::string KvChecker::judge(const CheckContext& it, const ObservedWrite& observed_write) {
  if (observed_write.revision == 0 || observed_write.revision > it.truth.events.size()) {
    return observed_write.key + " was written" + at(observed_write.revision) +
           ", which does not exist";
  }
  const CommittedChange& event = it.truth.events[observed_write.revision - 1];
  const bool is_same =
      event.is_ours && event.key == observed_write.key && event.value == observed_write.value;
  if (is_same) {
    return "";
  }
  return observed_write.key + " was not written" + at(observed_write.revision);
}

std::string KvChecker::judge(const CheckContext& it, const ObservedRead& got) {
  if (got.modified > it.truth.events.size()) {
    return got.key + " was read" + at(got.modified) + ", which does not exist";
  }
  if (got.modified != 0) {
    const CommittedChange& event = it.truth.events[got.modified - 1];
    if (!event.is_ours || event.key != got.key || event.value != got.value) {
      return got.key + " was read with a value that it did not have" + at(got.modified);
    }
    const Stamp begun = got.floor == 0 ? Stamp() : it.truth.events[got.floor - 1].at;
    if (event.expires <= std::max(begun, got.asked)) {
      return got.key + " was read after it had expired" + at(got.floor);
    }
    const Duration life = life_of(event);
    if (life > Duration() && got.when > event.seen + life + life / (kSlewShare - 1) + kHandover) {
      return got.key + " was read long after it had expired" + at(got.floor);
    }
  }
  // Check for a stale read. The read had to see all changes up to revision `got.floor`, so none of
  // them may be newer than the returned version of the key. A result of "not found" is accepted if
  // the key may have expired or been deleted.
  for (uint64_t revision = got.floor; revision > got.modified; --revision) {
    const CommittedChange& event = it.truth.events[revision - 1];
    if (event.is_ours && event.key == got.key && is_of_a_key(event.kind)) {
      const bool may_be_gone = event.kind != Kind::kPut || event.expires != Stamp::never();
      const bool is_later = std::any_of(
          it.truth.events.begin() + static_cast<ptrdiff_t>(revision), it.truth.events.end(),
          [&](const CommittedChange& next) { return next.is_ours && next.key == got.key; });
      const bool is_stale = got.modified != 0 || (!may_be_gone && !is_later);
      if (!is_stale) {
        return "";
      }
      return got.key + " had a stale read that missed the change" + at(revision);
    }
  }
  return "";
}

std::string KvChecker::judge(const CheckContext& it, const UniqueViolation& refusal) {
  // The time of the response is no bound: if a later command of the entry yields, the response is
  // sent before learn() sees the entry's changes.
  const auto seen = it.truth.revisions.lower_bound(refusal.entry);
  const uint64_t last = seen == it.truth.revisions.end() ? it.truth.events.size() : seen->second;
  const auto held = it.ownerships.find(refusal.owner);
  if (held != it.ownerships.end()) {
    for (const UniqueIndexHold& range : held->second) {
      if (range.key != refusal.key && range.begin <= last && range.end > refusal.floor) {
        return "";
      }
    }
  }
  return refusal.key +
         " was rejected as a duplicate, but no other key had its value between revisions " +
         std::to_string(refusal.floor) + " and " + std::to_string(last);
}

std::string KvChecker::judge(const CheckContext& it, const ObservedWatch& watched) {
  size_t next = 0;
  const uint64_t through = std::min<uint64_t>(watched.through, it.truth.events.size());
  for (uint64_t revision = watched.begin + 1; revision <= through; ++revision) {
    const CommittedChange& event = it.truth.events[revision - 1];
    if (!event.is_ours || !is_of_a_key(event.kind) || !event.key.starts_with(watched.prefix)) {
      continue;
    }
    if (next == watched.changes.size() || watched.changes[next].revision != revision) {
      return "a watch did not report " + event.key + at(revision) + " in order";
    }
    const ObservedChange& heard = watched.changes[next++];
    if (heard.key != event.key || heard.kind != event.kind || heard.value != event.value) {
      return "a watch reported " + heard.key + at(revision) + " with a wrong key, kind or value";
    }
  }
  if (next == watched.changes.size()) {
    return "";
  }
  return "a watch reported a change twice or too early" + at(watched.changes[next].revision);
}

const WrittenDocument& KvChecker::value_of(const std::string& text) const {
  static const WrittenDocument kNothing;
  const auto found = made_.find(text);
  return found == made_.end() ? kNothing : found->second;
}

}  // namespace quorate::sim
