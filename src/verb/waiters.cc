// SPDX-License-Identifier: Apache-2.0
#include "verb/waiters.h"

#include <algorithm>
#include <vector>

#include "base/assert.h"
#include "state/claim.h"
#include "state/registry.h"

namespace quorate::verb {
namespace {

// The pause after a failed attempt, so that waits do not spin while a group has no leader.
constexpr Duration kRetryPause = Duration::millis(100);
constexpr Duration kRetryTimerResolution = Duration::millis(20);
// A client may begin to wait without an attempt if the local replica is at most this far behind.
constexpr Duration kReplicaStalenessMax = Duration::millis(250);
// One scan of a group checks at most this many of the objects (such as queues) that clients wait
// for. Each check may take 0.1 ms.
constexpr size_t kObjectsPerScanMax = 32;
// The maximum number of awaited objects (such as queues) in one query to a leader.
constexpr size_t kObjectsPerQueryMax = 1'000;
// Some clients, such as consumers of a partitioned queue, can be served by any of several groups.
// After a request to one group fails, the next kSkipsAfterFailure such clients try the other groups
// first (see Group::skips_left). The number is small, so that the failed group is soon used again
// even if this node never sees it recover.
constexpr uint32_t kSkipsAfterFailure = 100;

}  // namespace

Waiters::Waiters(Proposer& proposer, ServiceId service, size_t max)
    : proposer_(proposer), service_(service), size_max_(max) {}

Waiters::~Waiters() {
  lifetime_.end();
  if (last_id_ != 0) {
    proposer_.remove_listener(*this);
  }
}

uint64_t Waiters::next_id() {
  if (last_id_ == 0) {
    proposer_.add_listener(*this);
  }
  return ++last_id_;
}

void Waiters::wake() {
  if (wake_) {
    wake_();
  }
}

uint64_t Waiters::add(Wait wait) {
  ASSERT(!is_full());
  const uint64_t id = next_id();
  const auto blocked = std::make_shared<BlockedClient>();
  blocked->wait = std::move(wait);
  waits_.emplace(id, blocked);
  if (blocked->wait.deadline != Instant()) {
    deadlines_.emplace(blocked->wait.deadline, id);
    (void)is_lost(*blocked);  // the silence of the group counts from now on
  }
  if (is_attempt_useless(blocked->wait)) {
    queue_of(blocked->wait).idle.insert(id);
    poll_subject(blocked->wait.group, blocked->wait.subject);
    wake();
  } else {
    attempt(id);
  }
  return id;
}

Waiters::WaitQueue& Waiters::queue_of(const Wait& wait) {
  Group& group = groups_[wait.group];
  const auto [found, is_new] = group.queues.try_emplace(wait.subject, WaitQueue{.tag = wait.tag});
  if (is_new) {
    group.subjects_by_tag.emplace(wait.tag, wait.subject);
  }
  return found->second;
}

// An attempt is a replicated write. If this replica lacks the entry that has made an item ready,
// applying that entry wakes the client. A replica that is far behind would delay it, though.
bool Waiters::is_attempt_useless(const Wait& wait) const {
  if (!wait.is_consume_only || wait.deadline == Instant()) {
    return false;
  }
  const LocalReadView view = proposer_.read_local(
      wait.group, service_,
      {.consistency = Consistency::kBounded, .staleness_bound = kReplicaStalenessMax});
  return view.machine != nullptr && view.machine->ready_count(wait.subject) == 0;
}

uint64_t Waiters::add_any(std::vector<Wait> waits) {
  ASSERT(!is_full());
  const uint64_t client = next_id();
  add_alternatives(client, std::move(waits));
  return client;
}

void Waiters::replace_waits(uint64_t id, std::vector<Wait> waits) {
  const std::shared_ptr<BlockedClient> blocked = waits_.at(id);
  ASSERT(blocked->is_attempt_in_flight, "the waiter has no attempt in progress");
  const uint64_t client = blocked->alternatives == nullptr ? id : blocked->alternatives->client;
  const Instant deadline = blocked->wait.deadline;
  const bool is_expired = deadline != Instant() && !deadlines_.contains({deadline, id});
  release_reservation(*blocked, {});
  remove_wait(id);
  if (blocked->is_cancelled) {
    return;
  }
  if (is_expired) {
    blocked->wait.expire(Status::success());
  } else {
    add_alternatives(client, std::move(waits));
  }
}

void Waiters::add_alternatives(uint64_t client, std::vector<Wait> waits) {
  ASSERT(!waits.empty());
  const auto alternatives = std::make_shared<WaitAlternatives>();
  alternatives->client = client;
  const bool is_blocking = waits.front().deadline != Instant();
  std::stable_partition(waits.begin(), waits.end(),
                        [this](const Wait& wait) { return !should_skip(wait.group); });
  for (Wait& wait : waits) {
    const uint64_t id = alternatives->waits.empty() ? client : next_id();
    const auto blocked = std::make_shared<BlockedClient>();
    blocked->wait = std::move(wait);
    blocked->alternatives = alternatives;
    waits_.emplace(id, blocked);
    if (is_blocking) {
      if (id != client) {
        ++extra_deadlines_;
      }
      deadlines_.emplace(blocked->wait.deadline, id);
      queue_of(blocked->wait).idle.insert(id);
    }
    alternatives->waits.push_back(id);
  }
  if (is_blocking) {
    poll_alternatives(*alternatives);
    wake();
  } else {
    attempt(alternatives->waits[alternatives->next_to_attempt++]);
  }
}

bool Waiters::should_skip(GroupId id) {
  const auto group = groups_.find(id);
  if (group == groups_.end() || group->second.skips_left == 0) {
    return false;
  }
  if (--group->second.skips_left == 0) {
    schedule_full_scan(group->second);
  }
  return true;
}

// For a client that waits in several groups, checks each group for ready items. Stops when the
// client has an attempt in flight, or no longer waits.
void Waiters::poll_alternatives(const WaitAlternatives& alternatives) {
  const std::vector<uint64_t> waits = alternatives.waits;
  for (const uint64_t id : waits) {
    const auto found = waits_.find(id);
    if (alternatives.is_attempt_in_flight || found == waits_.end()) {
      return;
    }
    const Wait& wait = found->second->wait;
    poll_subject(wait.group, std::string(wait.subject));
  }
}

// Returns true if this client may send its request now. Some clients can be served by any of
// several groups. Only one such client at a time may try a group that has recently failed. Without
// this limit, all clients would soon be stuck on a leaderless group while healthy groups stay
// unused.
bool Waiters::may_attempt(const BlockedClient& blocked) const {
  if (blocked.alternatives == nullptr) {
    return !blocked.is_attempt_in_flight;
  }
  const Group& group = groups_.at(blocked.wait.group);
  return !blocked.alternatives->is_attempt_in_flight &&
         (group.skips_left == 0 || group.attempts_in_flight == 0);
}

void Waiters::attempt(uint64_t id) {
  const std::shared_ptr<BlockedClient> blocked = waits_.at(id);
  Group& group = groups_[blocked->wait.group];
  ++group.attempts_in_flight;
  WaitQueue& wait_queue = queue_of(blocked->wait);
  wait_queue.idle.erase(id);
  wait_queue.reserved += blocked->wait.items_max;
  blocked->is_attempt_in_flight = true;
  if (blocked->alternatives != nullptr) {
    blocked->alternatives->is_attempt_in_flight = true;
  }
  if (std::exchange(blocked->has_failed, false)) {
    --failed_count_;
  }
  blocked->retry_at = Instant();
  blocked->wait.attempt(id);
}

std::string Waiters::claim_of(uint64_t id, std::string_view empty_answer) const {
  const Wait& wait = waits_.at(id)->wait;
  return state::encode_claim({wait.subject, wait.items_max, empty_answer});
}

// While a client's request is in flight, this node counts the items that it asks for as reserved,
// so as not to wake other clients for the same items. This ends the reservation when the request
// has completed, whatever its outcome.
void Waiters::release_reservation(BlockedClient& blocked, Index index) {
  Group& group = groups_[blocked.wait.group];
  WaitQueue& wait_queue = queue_of(blocked.wait);
  --group.attempts_in_flight;
  wait_queue.reserved -= blocked.wait.items_max;
  blocked.is_attempt_in_flight = false;
  if (blocked.alternatives != nullptr) {
    blocked.alternatives->is_attempt_in_flight = false;
  }
  // Other clients may now take the items that this request has left. If the node is yet to report
  // the request's entry, a replica would still show the items that it has taken.
  if (!wait_queue.idle.empty() && blocked.wait.items_max != 0 && !blocked.wait.group.none()) {
    group.changed_subjects.insert(blocked.wait.subject);
    if (proposer_.observe(blocked.wait.group, service_).origin.index >= index) {
      schedule_scan(group);
    }
  }
}

// A non-blocking call, such as a read from a partitioned queue, tries its groups one by one.
// Returns true if it should go on to the next group, and false if the client gets the current
// response. The first group that fails is tried again at the end: it may have items, so skipping it
// could wrongly report that there are none.
bool Waiters::try_next_alternative(const BlockedClient& blocked, Outcome outcome) {
  WaitAlternatives& alternatives = *blocked.alternatives;
  const bool may_continue =
      outcome == Outcome::kEmpty || (outcome == Outcome::kFailed && !alternatives.has_failed);
  if (blocked.wait.deadline != Instant() || blocked.is_cancelled || !may_continue ||
      alternatives.next_to_attempt == alternatives.waits.size()) {
    return false;
  }
  if (outcome == Outcome::kFailed) {
    alternatives.has_failed = true;
    const auto failed =
        alternatives.waits.begin() + static_cast<ptrdiff_t>(--alternatives.next_to_attempt);
    std::rotate(failed, failed + 1, alternatives.waits.end());
  }
  return true;
}

Waiters::NextAction Waiters::end_attempt(uint64_t id, Outcome outcome, Index index) {
  const auto found = waits_.find(id);
  ASSERT(found != waits_.end() && found->second->is_attempt_in_flight,
         "the waiter has no attempt in progress");
  const std::shared_ptr<BlockedClient> blocked = found->second;
  const GroupId group = blocked->wait.group;
  const std::shared_ptr<WaitAlternatives> alternatives = blocked->alternatives;
  release_reservation(*blocked, index);
  const bool had_recent_failure =
      std::exchange(groups_[group].skips_left,
                    outcome == Outcome::kFailed ? kSkipsAfterFailure : 0) != 0;
  if (had_recent_failure && !group.none()) {
    schedule_full_scan(groups_[group]);  // other clients may try this group now
  }
  if (alternatives != nullptr && try_next_alternative(*blocked, outcome)) {
    erase_if_unused(group, blocked->wait.subject);
    attempt(alternatives->waits[alternatives->next_to_attempt++]);
    return NextAction::kWait;
  }
  if (blocked->is_cancelled || outcome == Outcome::kServed ||
      !deadlines_.contains({blocked->wait.deadline, id}) ||
      (outcome == Outcome::kFailed && is_lost(*blocked))) {
    remove_wait(id);
    return blocked->is_cancelled ? NextAction::kUndo : NextAction::kAnswer;
  }
  if (outcome == Outcome::kFailed) {
    blocked->has_failed = true;
    blocked->is_repeat_attempt = false;
    ++failed_count_;
  } else {
    blocked->last_empty_index = index;
  }
  queue_of(blocked->wait).idle.insert(id);
  poll_subject(group, blocked->wait.subject);  // an item may have arrived during the attempt
  if (alternatives != nullptr) {
    poll_alternatives(*alternatives);
  }
  wake();
  return NextAction::kWait;
}

void Waiters::erase_deadline(uint64_t id, const BlockedClient& blocked) {
  const bool existed = deadlines_.erase({blocked.wait.deadline, id}) != 0;
  if (existed && blocked.alternatives != nullptr && blocked.alternatives->client != id) {
    --extra_deadlines_;
  }
}

// Removes the wait `id`. If its client waits in several groups, removes the waits in the other
// groups too. REQUIRES: none of these waits has a request in flight.
void Waiters::remove_wait(uint64_t id) {
  const std::shared_ptr<BlockedClient> blocked = waits_.at(id);
  waits_.erase(id);
  erase_deadline(id, *blocked);
  if (blocked->alternatives != nullptr) {
    for (const uint64_t other : std::exchange(blocked->alternatives->waits, {})) {
      if (other != id) {
        remove_wait(other);
      }
    }
  }
  if (std::exchange(blocked->has_failed, false)) {
    --failed_count_;
  }
  queue_of(blocked->wait).idle.erase(id);
  erase_if_unused(blocked->wait.group, blocked->wait.subject);
}

void Waiters::cancel(uint64_t id) {
  const auto found = waits_.find(id);
  if (found == waits_.end()) {
    return;
  }
  const std::shared_ptr<BlockedClient> blocked = found->second;
  if (blocked->alternatives != nullptr && blocked->alternatives->is_attempt_in_flight &&
      !blocked->is_attempt_in_flight) {
    for (const uint64_t other : blocked->alternatives->waits) {
      if (waits_.at(other)->is_attempt_in_flight) {
        return cancel(other);
      }
    }
  }
  erase_deadline(id, *blocked);
  blocked->is_cancelled = true;
  if (!blocked->is_attempt_in_flight) {  // otherwise end_attempt() ends it
    remove_wait(id);
  }
}

void Waiters::erase_if_unused(GroupId group, const std::string& subject) {
  const auto found_group = groups_.find(group);
  const auto wait_queue = found_group->second.queues.find(subject);
  if (wait_queue != found_group->second.queues.end() && wait_queue->second.idle.empty() &&
      wait_queue->second.reserved == 0) {
    found_group->second.subjects_by_tag.erase({wait_queue->second.tag, subject});
    found_group->second.changed_subjects.erase(subject);
    found_group->second.queues.erase(wait_queue);
  }
}

void Waiters::on_applied(GroupId id, const state::GroupChanges& changes) {
  const auto found = groups_.find(id);
  if (found == groups_.end() || id.none()) {
    return;
  }
  Group& group = found->second;
  // An entry shows that the group works, so clients need no longer prefer other groups.
  const bool has_recovered = !changes.empty() && std::exchange(group.skips_left, 0) != 0;
  if (has_recovered || changes.affects_all_of(service_)) {
    group.unchecked_subjects = group.queues.size();
  } else if (changes.affects(service_)) {
    for (const state::ChangeTag& tag : changes.tags) {
      for (auto at = group.subjects_by_tag.lower_bound({tag.number, {}});
           at != group.subjects_by_tag.end() && at->first == tag.number; ++at) {
        group.changed_subjects.insert(at->second);
      }
    }
  }
  if (changes.empty() && (!group.queues.empty() || group.attempts_in_flight != 0) &&
      proposer_.observe(id, service_).is_lost()) {
    end_lost_waits(id);
  }
  scan(id);
}

// Returns true if all groups that could serve the client are lost.
bool Waiters::is_lost(const BlockedClient& blocked) {
  const auto is_group_lost = [this](const BlockedClient& each) {
    return !each.wait.group.none() && proposer_.observe(each.wait.group, service_).is_lost();
  };
  if (blocked.alternatives == nullptr) {
    return is_group_lost(blocked);
  }
  return std::ranges::all_of(blocked.alternatives->waits,
                             [&](uint64_t id) { return is_group_lost(*waits_.at(id)); });
}

// An attempt in flight is abandoned, like that of a client that has disconnected.
void Waiters::end_lost_waits(GroupId group) {
  std::vector<uint64_t> ids;
  for (const auto& [id, blocked] : waits_) {
    if (blocked->wait.group == group && blocked->wait.deadline != Instant()) {
      ids.push_back(id);
    }
  }
  for (const uint64_t id : ids) {
    const auto found = waits_.find(id);
    if (found == waits_.end() || found->second->is_cancelled || !is_lost(*found->second)) {
      continue;
    }
    const std::shared_ptr<BlockedClient> blocked = found->second;
    if (blocked->alternatives != nullptr && blocked->alternatives->is_attempt_in_flight &&
        !blocked->is_attempt_in_flight) {
      continue;  // the client ends with the wait that has the attempt
    }
    const bool may_have_effect = blocked->is_attempt_in_flight && blocked->wait.items_max != 0;
    cancel(id);
    blocked->wait.expire(
        state::lost_group_error(may_have_effect ? Code::kUnknownOutcome : Code::kUnavailable));
  }
}

void Waiters::poll_subject(GroupId id, const std::string& subject) {
  const auto wait_queue = groups_[id].queues.find(subject);
  if (id.none() || wait_queue == groups_[id].queues.end() || wait_queue->second.idle.empty()) {
    return;
  }
  const state::ObservedGroup view = proposer_.observe(id, service_);
  if (view.machine == nullptr) {
    groups_[id].changed_subjects.insert(subject);
    schedule_scan(groups_[id]);
  } else {
    retry_waiters(id, subject, view.machine->ready_count(subject), view.origin.index);
  }
}

void Waiters::schedule_scan(Group& group) {
  group.needs_scan = true;
  wake();
}

void Waiters::schedule_full_scan(Group& group) {
  group.unchecked_subjects = group.queues.size();
  schedule_scan(group);
}

// Takes up to `max` of the subjects that must be checked, and returns those with a blocked client
// whose request is not currently in flight.
std::vector<std::string> Waiters::next_subjects(Group& group, size_t max) {
  std::vector<std::string> subjects;
  const auto take = [&](const auto& wait_queue) {
    if (!wait_queue.second.idle.empty()) {
      subjects.push_back(wait_queue.first);
    }
    group.changed_subjects.erase(wait_queue.first);
  };
  // Under load, neither kind of subject may starve the other.
  group.unchecked_subjects = std::min(group.unchecked_subjects, group.queues.size());
  const size_t changed_max = max - std::min(group.unchecked_subjects, max / 2);
  auto changed = group.changed_subjects.lower_bound(group.next_changed_subject);
  for (size_t left = std::min(changed_max, group.changed_subjects.size()); left > 0; --left) {
    if (changed == group.changed_subjects.end()) {
      changed = group.changed_subjects.begin();
    }
    take(*group.queues.find(*changed++));
    --max;
  }
  group.next_changed_subject = changed == group.changed_subjects.end() ? "" : *changed;
  auto wait_queue = group.queues.lower_bound(group.next_subject);
  for (; max > 0 && group.unchecked_subjects > 0; --max, --group.unchecked_subjects) {
    if (wait_queue == group.queues.end()) {
      wait_queue = group.queues.begin();
    }
    take(*wait_queue++);
  }
  group.next_subject = wait_queue == group.queues.end() ? std::string() : wait_queue->first;
  return subjects;
}

void Waiters::scan(GroupId id) {
  Group& group = groups_[id];
  group.needs_scan = false;
  const auto has_work = [&group] {
    return group.unchecked_subjects != 0 || !group.changed_subjects.empty();
  };
  if (group.queues.empty() || !has_work()) {
    return;
  }
  const state::ObservedGroup view = proposer_.observe(id, service_);
  if (view.machine == nullptr) {
    return query_leader(id);
  }
  std::vector<std::pair<std::string, uint64_t>> ready;
  for (std::string& subject : next_subjects(group, kObjectsPerScanMax)) {
    const uint64_t count = view.machine->ready_count(subject);
    if (count > group.queues.find(subject)->second.reserved) {
      ready.emplace_back(std::move(subject), count);
    }
  }
  if (has_work()) {
    schedule_scan(group);
  }
  for (const auto& [subject, count] : ready) {
    retry_waiters(id, subject, count, view.origin.index);
  }
}

// `subject`, such as a queue, has `ready_count` items available. Retries the requests of just
// enough blocked clients to take them. attempt() may complete synchronously and change any wait, so
// the clients are chosen first, and each is looked up again before its attempt.
void Waiters::retry_waiters(GroupId group, const std::string& subject, uint64_t ready_count,
                            Index index) {
  const auto wait_queue = groups_[group].queues.find(subject);
  if (wait_queue == groups_[group].queues.end()) {
    return;
  }
  std::vector<uint64_t> chosen;
  bool has_paused = false;
  uint64_t reserved = wait_queue->second.reserved;
  for (const uint64_t id : wait_queue->second.idle) {
    if (reserved >= ready_count) {
      break;
    }
    BlockedClient& blocked = *waits_.at(id);
    // A client pauses after an error, or after finding no items twice (`was_empty_twice`). Only in
    // the second case may a new log entry end the pause early.
    const bool was_empty_twice = blocked.has_failed && blocked.is_repeat_attempt;
    if ((blocked.has_failed && !was_empty_twice) || blocked.last_empty_index > index ||
        !may_attempt(blocked)) {
      continue;
    }
    // Normally a client retries only after the log has advanced. But one log entry holds several
    // commands, and items may have been added just after the client's command in the same entry. So
    // allow one immediate retry at the same index. If that finds nothing either, retry after a
    // pause: retrying at once would spin, and another log entry may never come.
    if (blocked.last_empty_index < index || !blocked.is_repeat_attempt) {
      chosen.push_back(id);
      reserved += blocked.wait.items_max;
    } else if (!blocked.has_failed) {
      // The immediate retry found no items either. Set has_failed to retry after a pause.
      blocked.has_failed = has_paused = true;
      ++failed_count_;
    }
  }
  if (has_paused) {
    wake();
  }
  for (const uint64_t id : chosen) {
    const auto found = waits_.find(id);
    if (found != waits_.end() && may_attempt(*found->second)) {
      found->second->is_repeat_attempt = found->second->last_empty_index == index;
      attempt(id);
    }
  }
}

void Waiters::poll(Instant now) {
  now_ = now;
  while (!deadlines_.empty() && deadlines_.begin()->first <= now) {
    const uint64_t id = deadlines_.begin()->second;
    const std::shared_ptr<BlockedClient> blocked = waits_.at(id);
    erase_deadline(id, *blocked);
    const bool is_busy =
        blocked->alternatives != nullptr && blocked->alternatives->is_attempt_in_flight;
    if (blocked->is_attempt_in_flight || is_busy) {
      continue;  // the response ends the wait
    }
    // An empty result needs evidence: an attempt that found nothing, or a replica that is current.
    // Otherwise it would hide that this node is cut off, and the client would never try another
    // node. Without evidence, the client gets the result of one last attempt.
    const auto found_nothing = [this](uint64_t each) {
      return !waits_.at(each)->last_empty_index.none();
    };
    const bool was_empty = blocked->alternatives == nullptr
                               ? found_nothing(id)
                               : std::ranges::any_of(blocked->alternatives->waits, found_nothing);
    if (!was_empty &&
        (blocked->has_failed ||
         proposer_.read_local(blocked->wait.group, service_, {}).machine == nullptr)) {
      attempt(id);
    } else {
      remove_wait(id);
      blocked->wait.expire(Status::success());
    }
  }
  if (failed_count_ != 0) {
    std::vector<uint64_t> to_retry;
    for (const auto& [id, blocked] : waits_) {
      if (blocked->has_failed && blocked->retry_at == Instant()) {
        blocked->retry_at = now + kRetryPause;
      } else if (blocked->has_failed && blocked->retry_at <= now) {
        to_retry.push_back(id);
      }
    }
    for (const uint64_t id : to_retry) {
      const auto found = waits_.find(id);
      if (found != waits_.end() && found->second->has_failed && may_attempt(*found->second)) {
        attempt(id);
      }
    }
  }
  for (const auto& [id, group] : groups_) {
    if (group.needs_scan) {
      scan(id);
    }
  }
}

Instant Waiters::next_poll() const {
  if (std::ranges::any_of(groups_, [](const auto& each) { return each.second.needs_scan; })) {
    return now_;
  }
  const Instant next = deadlines_.empty() ? Instant::never() : deadlines_.begin()->first;
  return failed_count_ == 0 ? next : std::min(next, now_ + kRetryTimerResolution);
}

// After a failure, the subjects are checked again when the node next reports on the group.
void Waiters::query_leader(GroupId id) {
  Group& group = groups_[id];
  if (group.is_query_in_flight) {
    return;
  }
  std::vector<std::string> subjects = next_subjects(group, kObjectsPerQueryMax);
  if (subjects.empty()) {
    return schedule_scan(group);
  }
  group.is_query_in_flight = true;
  const std::string query = encode_ready_query(subjects);
  proposer_.query({.group = id, .service = service_, .mode = {}, .body = query},
                  lifetime_.guard([this, id, &group, subjects = std::move(subjects)](
                                      const Status& status, std::string_view answer,
                                      const AnswerOrigin& origin) {
                    group.is_query_in_flight = false;
                    if (!status.ok()) {
                      group.unchecked_subjects = group.queues.size();
                      return;
                    }
                    const std::vector<uint64_t> ready =
                        decode_ready_answer(answer, subjects.size());
                    for (size_t at = 0; at < ready.size(); ++at) {
                      retry_waiters(id, subjects[at], ready[at], origin.index);
                    }
                    if (group.unchecked_subjects != 0 || !group.changed_subjects.empty()) {
                      schedule_scan(group);
                    }
                  }));
}

}  // namespace quorate::verb
