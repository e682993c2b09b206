// SPDX-License-Identifier: Apache-2.0
// Applying: committed entries become state, and their proposers get their answers.
#include <algorithm>
#include <utility>

#include "node/group.h"
#include "node/requests.h"
#include "node/storage.h"

namespace quorate::node {
namespace {

// The limit of one turn counts each entry as so much more than its payload.
constexpr size_t kEntryCost = 512;

// The bytes of a payload that are prefetched. A longer one keeps the processor busy by itself.
constexpr size_t kPayloadAheadBytes = 128;

}  // namespace

void Group::fetch_ahead(int step) {
  if (step == 0) {
    const auto* const begin = static_cast<const char*>(static_cast<const void*>(this));
    const auto* const end = static_cast<const char*>(static_cast<const void*>(&taker_));
    return service::fetch_ahead(begin, static_cast<size_t>(end - begin));
  }
  if (step == 1) {
    return raft().prefetch();
  }
  // The previous steps have fetched the position of the entry, and then the entry itself.
  const raft::Entry* const entry = raft().entry_at(applied().next());
  std::string_view payload;
  if (step == kFetchToApply) {
    service::fetch_ahead(entry);
  } else if (entry != nullptr) {
    payload = entry->payload.view();
  }
  if (step == kFetchToApply + 1) {
    service::fetch_ahead(payload.data(), std::min(payload.size(), kPayloadAheadBytes));
  }
  fetch_hint_ =
      state_.is_occupied() ? 0 : machine().prefetch(step - kFetchToApply, payload, fetch_hint_);
}

// True if there are entries left that can be applied in the next turn.
bool Group::apply(Instant now) {
  const Trial* const trial = writes_.trial();
  if (state_.is_rebuilding() || state_.is_halted() || (trial != nullptr && !trial->is_over())) {
    return false;
  }
  const Index before = applied();
  const Instant begun = context_.clock.now();
  state_.slices().begin(begun);
  size_t bytes = 0;
  bool has_read = false;
  bool has_more = false;
  while (applied() < log_.commit() && !has_more) {
    const raft::Entry* entry = log_.find(applied().next());
    if (entry == nullptr) {
      has_more = std::exchange(has_read, true);  // the disk is read once in a turn
      entry = has_more ? nullptr : log_.read_back(applied().next(), now);
      if (entry == nullptr) {
        break;
      }
    }
    // The callbacks below may call raft again; the entry's payload must not move meanwhile.
    raft::Entry held = log_.take(*entry);
    // Reads wait for the end of an entry, and the next one may take many turns, too.
    const bool was_begun = !state_.is_between_entries();
    if (!apply_entry(held)) {
      has_more = !state_.is_between_entries();
      if (has_more) {
        log_.put_back(std::move(held));  // a paused command has views into it
      }
      break;
    }
    bytes += held.payload.size() + kEntryCost;
    has_more =
        applied() < log_.commit() &&
        (was_begun || bytes >= context_.options.apply_step_bytes || !state_.slices().may_go_on());
  }
  if (applied() != before || !state_.is_between_entries()) {
    state_.add_replay_time(context_.clock.now() - begun);
  }
  if (applied() != before) {
    expiry_.on_applied();
    state_.learn_time(now);
    log_.raft().on_applied(applied());
    gate_->on_applied();
    go_on();
    // Clients that wait at another node are notified by the replica there, as soon as it applies
    // this. So it learns the commit index at once.
    if (const uint64_t news = machine().news(); std::exchange(news_, news) != news) {
      log_.raft().tell_commit(now);
    }
  }
  if (writes_.is_round_over()) {
    writes_.leave_round();
  }
  if (applied() == log_.commit()) {
    log_.drop_replay();
  }
  return applied() < log_.commit() && has_more;
}

// False if the entry halted the replica, or was applied only in part.
bool Group::apply_entry(const raft::Entry& entry) {
  state_.begin_entry(entry);
  service::AnswerSink* const proposers = writes_.begin_entry(entry);
  if (const Status status = state_.apply(entry, proposers); !status.ok()) {
    halt("entry " + std::to_string(entry.index.value()) + ": " + status.message());
  }
  if (applied() != entry.index) {
    return false;
  }
  ++context_.counters.entries_applied;
  expiry_.on_entry();
  compare_state();
  if (proposers != nullptr) {
    writes_.end_entry();
  }
  return true;
}

// Every copy of an entry or a snapshot has a checksum. So one that cannot be decoded here was
// written by a newer release. A replica that skipped it would differ from the others for ever.
void Group::halt(const std::string& why) {
  stop_work();
  state_.set_halted();
  ++context_.counters.halts;
  writes_.proposals().finish();
  log_.raft().retire(context_.clock.now());
  for (WaitingRead& read : queries_.take_all_to_forward()) {
    requests_.hand_on(id(), std::move(read));
  }
  owner_.on_halted(id(), why);
}

// ---- a snapshot replaces the machine ------------------------------------------------------------

void Group::stop_work() {
  state_.stop();
  writes_.forget_trial();
  log_.drop_replay();
}

void Group::on_restored(const raft::SnapshotMeta& meta, Stamp stamp, const Status& restored) {
  const Instant now = context_.clock.now();
  state_.jump_to({meta.index, stamp}, now);
  state_.forget_replay_time();
  expiry_.on_restored();
  log_.raise_commit(meta.index);
  writes_.proposals().jumped_over(meta.index);
  storage_.wal().compact(id(), meta.index, meta.term);
  log_.raft().on_snapshot_installed(meta, now);
  if (restored.ok()) {
    ++context_.counters.snapshots_installed;
  } else {
    halt("snapshot " + std::to_string(meta.index.value()) + ": " + restored.message());
  }
  turns_.note_restored(*this);
}

// ---- followers compare their machines with the leader's -----------------------------------------

std::optional<StateMark> Group::state_mark() {
  if (!leads() || !state_.is_whole() || !state_.is_between_entries() ||
      !state_check_.is_due(applied())) {
    return std::nullopt;
  }
  return StateMark{raft().term(), raft().last_index(), applied(), machine().digest()};
}

void Group::on_state_mark(const StateMark& mark, NodeId from) {
  if (leads() || mark.term != raft().term() || raft().leader() != from) {
    return;
  }
  if (!state_check_.expect(mark)) {
    return owner_.on_diverged(*this);
  }
  compare_state();
}

void Group::compare_state() {
  if (!state_check_.waits_for(applied()) || !state_.is_whole() || !state_.is_between_entries()) {
    return;
  }
  switch (state_check_.judge(machine().digest())) {
    case StateCheck::Verdict::kEqual: break;
    case StateCheck::Verdict::kOtherHistory: owner_.on_diverged(*this); break;
    case StateCheck::Verdict::kFault: ++context_.counters.states_unequal; break;
  }
}

}  // namespace quorate::node
