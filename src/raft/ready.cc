// SPDX-License-Identifier: Apache-2.0
// The output of a replica: collected while it is stepped, handed over as a Ready, and continued
// once that is durable.
#include "raft/ready.h"

#include <algorithm>
#include <utility>

#include "raft/core.h"

namespace quorate::raft {

Ready& Node::Core::out() {
  if (outbox == nullptr) {
    outbox = std::make_unique<Ready>();
  }
  spoken = true;
  return *outbox;
}

bool Node::Core::vote_durable() const { return !state_dirty && persisted_number >= state_number; }

void Node::Core::send(Message&& message) {
  if (vote_durable() || MUTANT(vote_before_persist)) {
    out().messages.push_back(std::move(message));
  } else {
    out().after_persist.push_back(std::move(message));
  }
}

bool Node::Core::has_ready() const {
  if (state_dirty || pump_due || log.untaken()) {
    return true;
  }
  if (commit > commit_told && appliable() > commit_told) {
    return true;
  }
  if (!spoken) {
    return false;
  }
  const Ready& ready = *outbox;
  return !ready.messages.empty() || !ready.after_persist.empty() || !ready.reads.empty() ||
         !ready.log_reads.empty() || !ready.snapshot_reads.empty() ||
         !ready.snapshot_writes.empty() || ready.role_changed || ready.config_changed;
}

void Ready::clear() {
  hard_state.reset();
  entries.clear();
  messages.clear();
  after_persist.clear();
  persist_through = {};
  commit = Index();
  reads.clear();
  log_reads.clear();
  snapshot_reads.clear();
  snapshot_writes.clear();
  role_changed = false;
  config_changed = false;
}

void Node::Core::take_ready(Ready& ready) {
  if (auto* leader = std::get_if<Leader>(&role)) {
    if (leader->reads.wants_round()) {
      begin_round();
    } else if (appends_make_round()) {
      begin_append_round();
    }
    pump_all();
  }
  pump_due = false;
  if (auto* follower = std::get_if<Follower>(&role)) {
    follower->open_question = 0;
  }
  ready.clear();
  if (std::exchange(spoken, false)) {
    ready.messages.swap(outbox->messages);
    ready.after_persist.swap(outbox->after_persist);
    ready.reads.swap(outbox->reads);
    ready.log_reads.swap(outbox->log_reads);
    ready.snapshot_reads.swap(outbox->snapshot_reads);
    ready.snapshot_writes.swap(outbox->snapshot_writes);
    ready.role_changed = std::exchange(outbox->role_changed, false);
    ready.config_changed = std::exchange(outbox->config_changed, false);
  }
  if (is_quiet()) {
    outbox.reset();  // nothing is left in it
  }
  ++ready_number;
  take_durable(ready);
  take_duties(ready);
}

// Takes the last part of a Ready. If there are no lists, this part is all.
void Node::Core::take_duties(Duties& duties) {
  commit_told = std::max(commit_told, appliable());
  duties.commit = commit_told;
  duties.persist_through = {ready_number, log.taken(), term};
  evict();
}

// The newest entry, which the owner has in hand, is the only one that it has yet to log.
void Node::Core::take_newest(Duties& duties) {
  ++ready_number;
  log.take_newest(ready_number);
  save_state(duties);
  take_duties(duties);
}

bool Node::Core::take_commit(Index& index) {
  if (spoken || state_dirty || pump_due || log.untaken()) {
    return false;
  }
  commit_told = std::max(commit_told, appliable());
  index = commit_told;
  evict();
  return true;
}

// True if there is nothing to send or persist, so that the next message may leave at once.
bool Node::Core::at_ease() const {
  return !spoken && !log.untaken() && vote_durable() && receiving == nullptr;
}

// Entries that every follower has are hardly ever requested again, nor are those of a replica that
// does not lead. Only a few of them stay, so that the next ones reuse memory that is still in the
// cache.
void Node::Core::evict() {
  constexpr size_t kFew = 16;
  const size_t most = is_quiet() ? 0 : options.cached_bytes_max;
  if (most > 0 && log.cached_bytes() <= most / kFew) {
    return;
  }
  Index settled = applied;
  if (const auto* leader = std::get_if<Leader>(&role)) {
    for (const Progress& peer : leader->peers) {
      settled = std::min(settled, peer.match);
    }
  }
  log.evict(settled, most / kFew);
  log.evict(applied, most);
}

// An entry that cannot be read here cannot be applied here. A machine that is about to be replaced
// by a snapshot applies nothing either.
Index Node::Core::appliable() const {
  if (receiving != nullptr && receiving->last) {
    return commit_told;
  }
  return std::min(commit, log.readable_after(commit_told));
}

// Takes the next entries to persist, and the messages that wait for them. Recovered entries go
// alone, so that they replace nothing; the messages then wait for the Ready that takes the other
// entries.
void Node::Core::take_durable(Ready& ready) {
  log.take(ready_number, ready.entries);
  if (state_dirty || !ready.entries.empty()) {
    save_state(ready);
  }
  if (state_dirty) {
    state_dirty = false;
    state_number = ready_number;
  }
  if (log.untaken()) {
    std::swap(out().after_persist, ready.after_persist);
    ready.after_persist.clear();
  }
}

// The commit index is never ahead of the durable log. If recovery finds it ahead, entries were
// lost.
void Node::Core::save_state(Duties& duties) {
  if (state_dirty || commit != commit_saved) {
    duties.hard_state = HardState{term, vote, std::min(commit, log.persisted())};
    commit_saved = duties.hard_state->commit;
  }
}

void Node::Core::on_persisted(const PersistPoint& point) {
  ASSERT(point.number <= ready_number);
  if (point.number <= persisted_number) {
    return;
  }
  persisted_number = point.number;
  log.on_persisted(point.number);
  if (spoken) {
    // Acknowledgements leave before heartbeat answers, which could otherwise seem to revoke them.
    for (Message& message : outbox->messages) {
      if (auto* const answer = message.as<HeartbeatAnswer>()) {
        answer->durable = log.durable();
      }
    }
  }
  if (auto* candidate = std::get_if<Candidate>(&role)) {
    // Its own vote counts once it is durable, like any other.
    if (candidate->real && vote_durable()) {
      record_vote(options.id, true);
    }
  } else if (std::holds_alternative<Leader>(role)) {
    settle_entries(std::min(commit, log.persisted()));
    count_commit();
  } else {
    end_suspicion();
  }
}

}  // namespace quorate::raft
