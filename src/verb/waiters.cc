// SPDX-License-Identifier: Apache-2.0
#include "verb/waiters.h"

#include <algorithm>
#include <vector>

#include "base/assert.h"
#include "state/registry.h"

namespace quorate::verb {
namespace {

// A node without a replica of a group polls the leader to learn whether blocked clients can be
// served. This is the minimum interval between polls, so that a busy group is not polled after
// every log entry.
constexpr Duration kAskPause = Duration::millis(20);
// The maximum interval between polls of a group's leader. The leader notifies this node of new log
// entries, but a notification may be lost.
constexpr Duration kAskPauseMax = Duration::seconds(1);
// The pause after a failed attempt, so that waits do not spin while a group has no leader.
constexpr Duration kRetryPause = Duration::millis(100);
// One scan of a group checks at most this many of the objects (such as queues) that clients wait
// for. Each check may take 0.1 ms.
constexpr size_t kSeenAtOnce = 32;
// The maximum number of awaited objects (such as queues) in one query to a leader.
constexpr size_t kAskedAtOnce = 1'000;
// Some clients, such as consumers of a partitioned queue, can be served by any of several groups.
// After a request to one group fails, the next kPassesMax such clients try the other groups first
// (see Group::passes). The number is small, so that the failed group is soon used again even if
// this node never sees it recover.
constexpr uint32_t kPassesMax = 100;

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
  const auto waiting = std::make_shared<BlockedClient>();
  waiting->wait = std::move(wait);
  waits_.emplace(id, waiting);
  if (waiting->wait.until != Instant()) {
    ends_.emplace(waiting->wait.until, id);
  }
  attempt(id);
  return id;
}

uint64_t Waiters::add_any(std::vector<Wait> waits) {
  ASSERT(!is_full());
  const uint64_t client = next_id();
  begin(client, std::move(waits));
  return client;
}

void Waiters::change(uint64_t id, std::vector<Wait> waits) {
  const std::shared_ptr<BlockedClient> waiting = waits_.at(id);
  ASSERT(waiting->is_asked, "the waiter has no attempt in progress");
  const uint64_t client = waiting->choice == nullptr ? id : waiting->choice->client;
  const Instant until = waiting->wait.until;
  const bool is_over = until != Instant() && !ends_.contains({until, id});
  release(*waiting);
  end(id);
  if (waiting->has_left) {
    return;
  }
  if (is_over) {
    waiting->wait.expire();
  } else {
    begin(client, std::move(waits));
  }
}

void Waiters::begin(uint64_t client, std::vector<Wait> waits) {
  ASSERT(!waits.empty());
  const auto choice = std::make_shared<WaitAlternatives>();
  choice->client = client;
  const bool do_wait = waits.front().until != Instant();
  std::stable_partition(waits.begin(), waits.end(),
                        [this](const Wait& wait) { return !passes_over(wait.group); });
  for (Wait& wait : waits) {
    const uint64_t id = choice->waits.empty() ? client : next_id();
    const auto waiting = std::make_shared<BlockedClient>();
    waiting->wait = std::move(wait);
    waiting->choice = choice;
    waits_.emplace(id, waiting);
    if (do_wait) {
      if (id != client) {
        ++more_ends_;
      }
      ends_.emplace(waiting->wait.until, id);
      groups_[waiting->wait.group].lines[waiting->wait.subject].idle.insert(id);
    }
    choice->waits.push_back(id);
  }
  if (do_wait) {
    poll_choice(*choice);
    wake();
  } else {
    attempt(choice->waits[choice->attempted++]);
  }
}

bool Waiters::passes_over(GroupId id) {
  const auto group = groups_.find(id);
  if (group == groups_.end() || group->second.passes == 0) {
    return false;
  }
  --group->second.passes;
  return true;
}

// For a client that waits in several groups, checks each group for ready items. Stops when the
// client has an attempt in flight, or no longer waits.
void Waiters::poll_choice(const WaitAlternatives& choice) {
  const std::vector<uint64_t> waits = choice.waits;
  for (const uint64_t id : waits) {
    const auto found = waits_.find(id);
    if (choice.is_asked || found == waits_.end()) {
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
bool Waiters::may_attempt(const BlockedClient& waiting) const {
  if (waiting.choice == nullptr) {
    return !waiting.is_asked;
  }
  const Group& group = groups_.at(waiting.wait.group);
  return !waiting.choice->is_asked && (group.passes == 0 || group.attempts == 0);
}

void Waiters::attempt(uint64_t id) {
  const std::shared_ptr<BlockedClient> waiting = waits_.at(id);
  Group& group = groups_[waiting->wait.group];
  ++group.attempts;
  WaitQueue& line = group.lines[waiting->wait.subject];
  line.idle.erase(id);
  line.reserved += waiting->wait.demand;
  waiting->is_asked = true;
  if (waiting->choice != nullptr) {
    waiting->choice->is_asked = true;
  }
  if (std::exchange(waiting->has_failed, false)) {
    --failed_;
  }
  waiting->again = Instant();
  waiting->wait.attempt(id);
}

// While a client's request is in flight, this node counts the items that it asks for as reserved,
// so as not to wake other clients for the same items. This ends the reservation when the request
// has completed, whatever its outcome.
void Waiters::release(BlockedClient& waiting) {
  Group& group = groups_[waiting.wait.group];
  --group.attempts;
  group.lines[waiting.wait.subject].reserved -= waiting.wait.demand;
  waiting.is_asked = false;
  if (waiting.choice != nullptr) {
    waiting.choice->is_asked = false;
  }
  if (group.is_remote) {
    // Other clients may now take the items that this request has left. This node has no replica of
    // the group, so it must ask the leader how many there are.
    ask_soon(group);
  }
}

// A non-blocking call, such as a read from a partitioned queue, tries its groups one by one.
// Returns true if it should go on to the next group, and false if the client gets the current
// response. The first group that fails is tried again at the end: it may have items, so skipping it
// could wrongly report that there are none.
bool Waiters::goes_on(const BlockedClient& waiting, Outcome outcome) {
  WaitAlternatives& choice = *waiting.choice;
  const bool may_go_on =
      outcome == Outcome::kEmpty || (outcome == Outcome::kFailed && !choice.has_failed);
  if (waiting.wait.until != Instant() || waiting.has_left || !may_go_on ||
      choice.attempted == choice.waits.size()) {
    return false;
  }
  if (outcome == Outcome::kFailed) {
    choice.has_failed = true;
    const auto failed = choice.waits.begin() + static_cast<ptrdiff_t>(--choice.attempted);
    std::rotate(failed, failed + 1, choice.waits.end());
  }
  return true;
}

Waiters::NextAction Waiters::end_attempt(uint64_t id, Outcome outcome, Index index) {
  const auto found = waits_.find(id);
  ASSERT(found != waits_.end() && found->second->is_asked, "the waiter has no attempt in progress");
  const std::shared_ptr<BlockedClient> waiting = found->second;
  const GroupId group = waiting->wait.group;
  const std::shared_ptr<WaitAlternatives> choice = waiting->choice;
  release(*waiting);
  const bool had_failed =
      std::exchange(groups_[group].passes, outcome == Outcome::kFailed ? kPassesMax : 0) != 0;
  if (choice != nullptr && goes_on(*waiting, outcome)) {
    forget_if_unused(group, waiting->wait.subject);
    attempt(choice->waits[choice->attempted++]);
    return NextAction::kWait;
  }
  if (waiting->has_left || outcome == Outcome::kServed ||
      !ends_.contains({waiting->wait.until, id})) {
    end(id);
    return waiting->has_left ? NextAction::kUndo : NextAction::kAnswer;
  }
  if (outcome == Outcome::kFailed) {
    waiting->has_failed = true;
    waiting->is_second = false;
    ++failed_;
  } else {
    waiting->index = index;
  }
  groups_[group].lines[waiting->wait.subject].idle.insert(id);
  poll_subject(group, waiting->wait.subject);  // an item may have arrived during the attempt
  if (had_failed || outcome == Outcome::kFailed) {
    poll_group(group);  // other clients may try this group now
  }
  if (choice != nullptr) {
    poll_choice(*choice);
  }
  wake();
  return NextAction::kWait;
}

void Waiters::forget_end(uint64_t id, const BlockedClient& waiting) {
  const bool was_there = ends_.erase({waiting.wait.until, id}) != 0;
  if (was_there && waiting.choice != nullptr && waiting.choice->client != id) {
    --more_ends_;
  }
}

// Removes the wait `id`. If its client waits in several groups, removes the waits in the other
// groups too. REQUIRES: none of these waits has a request in flight.
void Waiters::end(uint64_t id) {
  const std::shared_ptr<BlockedClient> waiting = waits_.at(id);
  waits_.erase(id);
  forget_end(id, *waiting);
  if (waiting->choice != nullptr) {
    for (const uint64_t other : std::exchange(waiting->choice->waits, {})) {
      if (other != id) {
        end(other);
      }
    }
  }
  if (std::exchange(waiting->has_failed, false)) {
    --failed_;
  }
  groups_[waiting->wait.group].lines[waiting->wait.subject].idle.erase(id);
  forget_if_unused(waiting->wait.group, waiting->wait.subject);
}

void Waiters::give_up(uint64_t id) {
  const auto found = waits_.find(id);
  if (found == waits_.end()) {
    return;
  }
  const std::shared_ptr<BlockedClient> waiting = found->second;
  if (waiting->choice != nullptr && waiting->choice->is_asked && !waiting->is_asked) {
    for (const uint64_t other : waiting->choice->waits) {
      if (waits_.at(other)->is_asked) {
        return give_up(other);
      }
    }
  }
  forget_end(id, *waiting);
  waiting->has_left = true;
  if (!waiting->is_asked) {  // otherwise end_attempt() ends it
    end(id);
  }
}

void Waiters::forget_if_unused(GroupId group, const std::string& subject) {
  const auto lines = groups_.find(group);
  const auto line = lines->second.lines.find(subject);
  if (line != lines->second.lines.end() && line->second.idle.empty() &&
      line->second.reserved == 0) {
    lines->second.lines.erase(line);
  }
}

// Called when the group has applied an entry, which may unblock clients. It also shows that the
// group works, so clients need no longer prefer other groups because of an earlier failure.
void Waiters::on_applied(GroupId id) {
  if (const auto group = groups_.find(id); group != groups_.end()) {
    group->second.passes = 0;
    group->second.unseen = group->second.lines.size();
    poll_group(id);
    if (group->second.is_remote) {
      wake();  // there is no local replica, so the next poll() must ask the leader
    }
  }
}

LocalReadView Waiters::replica_of(GroupId id) {
  const LocalReadView here =
      proposer_.read_here(id, service_, {.consistency = Consistency::kEventual, .bound = {}});
  groups_[id].is_remote = here.machine == nullptr;
  return here;
}

void Waiters::poll_subject(GroupId id, const std::string& subject) {
  const LocalReadView here = replica_of(id);
  const auto line = groups_[id].lines.find(subject);
  if (here.machine == nullptr) {
    ask_soon(groups_[id]);
  } else if (line != groups_[id].lines.end() && !line->second.idle.empty()) {
    serve(id, subject, here.machine->ready(subject), here.origin.index);
  }
}

// Scans up to `max` of the group's objects that clients wait for, such as queues, continuing where
// the last scan stopped. Returns those with a blocked client whose request is not currently in
// flight.
std::vector<std::string> Waiters::next_subjects(Group& group, size_t max) {
  std::vector<std::string> subjects;
  auto line = group.lines.lower_bound(group.next_subject);
  for (size_t left = std::min(max, group.lines.size()); left > 0; --left, ++line) {
    if (line == group.lines.end()) {
      line = group.lines.begin();
    }
    if (!line->second.idle.empty()) {
      subjects.push_back(line->first);
    }
  }
  group.next_subject = line == group.lines.end() ? std::string() : line->first;
  return subjects;
}

void Waiters::poll_group(GroupId id) {
  const auto found = groups_.find(id);
  if (found == groups_.end() || found->second.lines.empty()) {
    return;
  }
  const LocalReadView here = replica_of(id);
  if (here.machine == nullptr) {
    return;
  }
  Group& group = found->second;
  std::vector<std::pair<std::string, uint64_t>> ready;
  for (std::string& subject : next_subjects(group, kSeenAtOnce)) {
    const uint64_t count = here.machine->ready(subject);
    if (count > group.lines.find(subject)->second.reserved) {
      ready.emplace_back(std::move(subject), count);
    }
  }
  group.unseen -= std::min(group.unseen, kSeenAtOnce);
  if (group.unseen != 0) {
    wake();
  }
  for (const auto& [subject, count] : ready) {
    serve(id, subject, count, here.origin.index);
  }
}

// `subject`, such as a queue, has `ready` items available. Retries the requests of just enough
// blocked clients to take them. attempt() may complete synchronously and change any wait, so the
// clients are chosen first, and each is looked up again before its attempt.
void Waiters::serve(GroupId group, const std::string& subject, uint64_t ready, Index index) {
  const auto line = groups_[group].lines.find(subject);
  if (line == groups_[group].lines.end()) {
    return;
  }
  std::vector<uint64_t> chosen;
  bool has_paused = false;
  uint64_t reserved = line->second.reserved;
  for (const uint64_t id : line->second.idle) {
    if (reserved >= ready) {
      break;
    }
    BlockedClient& waiting = *waits_.at(id);
    // A client pauses after an error, or after finding no items twice (`has_missed`). Only in the
    // second case may a new log entry end the pause early.
    const bool has_missed = waiting.has_failed && waiting.is_second;
    if ((waiting.has_failed && !has_missed) || waiting.index > index || !may_attempt(waiting)) {
      continue;
    }
    // Normally a client retries only after the log has advanced. But one log entry holds several
    // commands, and items may have been added just after the client's command in the same entry. So
    // allow one immediate retry at the same index. If that finds nothing either, retry after a
    // pause: retrying at once would spin, and another log entry may never come.
    if (waiting.index < index || !waiting.is_second) {
      chosen.push_back(id);
      reserved += waiting.wait.demand;
    } else if (!waiting.has_failed) {
      // The immediate retry found no items either. Set has_failed to retry after a pause.
      waiting.has_failed = has_paused = true;
      ++failed_;
    }
  }
  if (has_paused) {
    wake();
  }
  for (const uint64_t id : chosen) {
    const auto found = waits_.find(id);
    if (found != waits_.end() && may_attempt(*found->second)) {
      found->second->is_second = found->second->index == index;
      attempt(id);
    }
  }
}

void Waiters::poll(Instant now) {
  now_ = now;
  while (!ends_.empty() && ends_.begin()->first <= now) {
    const uint64_t id = ends_.begin()->second;
    const std::shared_ptr<BlockedClient> waiting = waits_.at(id);
    forget_end(id, *waiting);
    const bool is_busy = waiting->choice != nullptr && waiting->choice->is_asked;
    if (waiting->is_asked || is_busy) {
      continue;  // the response ends the wait
    }
    // An empty result needs evidence: an attempt that found nothing, or a replica that is current.
    // Otherwise it would hide that this node is cut off, and the client would never try another
    // node. Without evidence, the client gets the result of one last attempt.
    const auto found_nothing = [this](uint64_t each) { return !waits_.at(each)->index.none(); };
    const bool was_empty = waiting->choice == nullptr
                               ? found_nothing(id)
                               : std::ranges::any_of(waiting->choice->waits, found_nothing);
    if (!was_empty && (waiting->has_failed ||
                       proposer_.read_here(waiting->wait.group, service_, {}).machine == nullptr)) {
      attempt(id);
    } else {
      end(id);
      waiting->wait.expire();
    }
  }
  if (failed_ != 0) {
    std::vector<uint64_t> again;
    for (const auto& [id, waiting] : waits_) {
      if (waiting->has_failed && waiting->again == Instant()) {
        waiting->again = now + kRetryPause;
      } else if (waiting->has_failed && waiting->again <= now) {
        again.push_back(id);
      }
    }
    for (const uint64_t id : again) {
      const auto found = waits_.find(id);
      if (found != waits_.end() && found->second->has_failed && may_attempt(*found->second)) {
        attempt(id);
      }
    }
  }
  std::vector<GroupId> groups;
  for (const auto& [id, group] : groups_) {
    groups.push_back(id);
  }
  for (const GroupId id : groups) {
    poll_group(id);
    ask_leader(id);
  }
}

Instant Waiters::next_poll() const {
  Instant next = ends_.empty() ? Instant::never() : ends_.begin()->first;
  for (const auto& [id, group] : groups_) {
    if (group.unseen != 0 && !group.is_remote && !group.lines.empty()) {
      return now_;  // subjects remain to be scanned; poll again once other work has run
    }
    next = std::min(next, next_question(group));
  }
  if (failed_ != 0) {
    return std::min(next, now_ + kAskPause);
  }
  return next;
}

void Waiters::ask_soon(Group& group) {
  group.unseen = group.lines.size();
  wake();
}

Instant Waiters::next_question(const Group& group) {
  if (!group.is_remote || group.lines.empty() || group.is_asked) {
    return Instant::never();
  }
  return group.asked_at + (group.unseen != 0 ? kAskPause : kAskPauseMax);
}

void Waiters::ask_leader(GroupId id) {
  Group& group = groups_[id];
  if (now_ < next_question(group)) {
    return;
  }
  group.asked_at = now_;
  group.unseen -= std::min(group.unseen, kAskedAtOnce);
  const auto subjects =
      std::make_shared<std::vector<std::string>>(next_subjects(group, kAskedAtOnce));
  if (subjects->empty()) {
    return;
  }
  group.is_asked = true;
  const std::string query = encode_ready_query(*subjects);
  proposer_.query(
      {.group = id, .service = service_, .mode = kWithNotification, .body = query},
      lifetime_.guard([this, id, subjects](const Status& status, std::string_view answer,
                                           const AnswerOrigin& origin) {
        groups_[id].is_asked = false;
        if (status.ok()) {
          wake();
        } else {
          ask_soon(groups_[id]);
        }
        std::vector<uint64_t> ready;
        if (status.ok()) {
          ready = decode_ready_answer(answer, subjects->size());
        }
        for (size_t at = 0; at < ready.size(); ++at) {
          serve(id, (*subjects)[at], ready[at], origin.index);
        }
      }));
}

}  // namespace quorate::verb
