// SPDX-License-Identifier: Apache-2.0
#include "node/group.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "node/storage.h"

namespace quorate::node {
namespace {

// Turns that a follower sends and syncs in before it applies: one to hand its entries to the disk,
// one to acknowledge them.
constexpr int kSettleWaitsMax = 2;

// A group that has nothing to wait for is looked at this often all the same: late proposals are
// told so, and clocks may be set.
constexpr Duration kTickEvery = Duration::millis(50);

}  // namespace

Group::Group(GroupId id, uint64_t birth, const raft::Options& options, ReplicaState state,
             Wiring wiring)
    : context_(wiring.log.context),
      owner_(wiring.owner),
      turns_(wiring.turns),
      storage_(wiring.log.storage),
      requests_(wiring.requests),
      log_(id, birth, options, std::move(state.log), wiring.log),
      state_(id, context_, std::move(state.machine), {log_.raft().applied(), state.stamp}),
      gate_(wiring.make_gate(*this)),
      expiry_(state_),
      queries_(context_, requests_, {{turns_, *this}, log_, state_, *gate_}),
      writes_(context_, wiring.peers, requests_, {{turns_, *this}, log_, state_, *gate_, queries_}),
      state_check_(log_.commit()),
      taker_({context_, storage_, {turns_, *this}, log_, state_}, sender_),
      sender_({context_, storage_, {turns_, *this}, log_, state_}, taker_),
      installer_({context_, storage_, {turns_, *this}, log_, state_}, taker_, *this) {}

// Work that has paused must end while its trial and its entry exist.
Group::~Group() { state_.stop(); }

// ---- inputs -------------------------------------------------------------------------------------

void Group::step(raft::Message&& message, Instant now) {
  log_.raft().step(std::move(message), now);
  if (raft().diverged()) {
    return owner_.on_diverged(*this);
  }
  after_step();
}

void Group::step_from(NodeId from, raft::Message message, Instant now) {
  message.from = from;
  message.to = context_.options.id;
  step(std::move(message), now);
}

void Group::step(const raft::SingleAppend& append, NodeId from, Instant now) {
  if (!log_.accept(append, from, now)) {
    return step_from(from, raft::to_message(append), now);
  }
  if (applied() < log_.commit() || !gets_ticks()) {
    turns_.mark_dirty(*this);
  }
}

void Group::step(const raft::Acknowledgement& answer, NodeId from, Instant now) {
  if (!log_.raft().acknowledged(answer, from, now)) {
    return step_from(from, raft::to_message(answer), now);
  }
  after_step();
}

void Group::on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after,
                         Instant now) {
  log_.on_persisted(point, after, now);
  after_step();
}

// Most answers change nothing that anybody must be told. But a quiet group may have woken up, and
// then needs ticks again.
void Group::after_step() {
  if (raft().has_ready() || !gets_ticks()) {
    turns_.mark_dirty(*this);
  }
}

void Group::query(WaitingRead read, service::ReadMode mode) {
  if (read.body == service::kStopTrialQuery && read.keeper.none()) {
    const bool was_running = writes_.trial() != nullptr && writes_.trial()->stop_command();
    std::string answer;
    service::encode_status(
        was_running ? Status() : Status(Code::kNotFound, "nothing is being tried"), answer);
    return read.done(Status(), answer, state_.origin());
  }
  queries_.add(std::move(read), mode);
}

void Group::heartbeat(WaitingRead beat) {
  ASSERT(leads());
  if (expiry_.must_beats_wait()) {
    return expiry_.keep(std::move(beat));
  }
  expiry_.hear(beat, context_.clock.now());
  query(std::move(beat), {});
}

Status Group::propose_config(const raft::ConfigChange& change) {
  const Instant now = context_.clock.now();
  const Result<Index> proposed = log_.raft().propose_config(change, state_.leader_time(now), now);
  turns_.mark_dirty(*this);
  return proposed;
}

Status Group::transfer(NodeId target) {
  const Result<bool> is_ready = gate_->prepare_transfer(target, context_.clock.now());
  if (is_ready.ok() && *is_ready) {
    return transfer_at_once(target);
  }
  turns_.mark_dirty(*this);
  return is_ready.status();
}

Status Group::transfer_at_once(NodeId target) {
  gate_->on_transfer();
  const Status status = log_.raft().transfer_leadership(target, context_.clock.now());
  turns_.mark_dirty(*this);
  return status;
}

void Group::wake(Instant now) {
  log_.raft().wake(now);
  turns_.mark_dirty(*this);
}

void Group::go_on() {
  if (gate_->take_waiting()) {
    turns_.mark_dirty(*this);
  }
}

void Group::on_link(NodeId peer, bool up, Instant now) {
  log_.raft().on_link(peer, up, now);
  if (!up) {
    sender_.drop(peer);
  }
  if (raft().has_ready()) {
    turns_.mark_dirty(*this);
  }
}

void Group::abandon() {
  writes_.proposals().abandon();
  expiry_.refuse_beats();
  for (WaitingRead& read : queries_.take_all()) {
    read.done(Status(Code::kUnavailable, "the replica was shut down"), {}, state_.origin());
  }
}

// ---- time ---------------------------------------------------------------------------------------

void Group::tick(Instant now) {
  if (raft().deadline() <= now) {
    log_.raft().tick(now);
    turns_.mark_dirty(*this);
  }
  if (queries_.pending() != 0) {
    queries_.tick(now);
  }
  if (writes_.pending() != 0) {
    writes_.sweep(now);
  }
  go_on();  // leases end with time
  gate_->tick(now);
  if (!expiry_.beats().empty() && expiry_.beats().front().deadline <= now) {
    expiry_.refuse_beats();
  }
  expiry_.leases().listen(now);
  if (leads() && expiry_.is_due(now)) {
    turns_.mark_dirty(*this);
  }
  taker_.tick(now);
}

Instant Group::next_tick(Instant now) const {
  if (queries_.pending() != 0 || gate_->is_blocking()) {
    return now;
  }
  const Instant next = std::min(raft().deadline(), now + kTickEvery);
  return leads() ? std::min(next, expiry_.next_look(now, kTickEvery)) : next;
}

// The log reports an endless size for a group that must take a snapshot to free a segment.
bool Group::wants_ticks() const {
  return !raft().quiet() || pending() != 0 || (leads() && expiry_.has_next()) ||
         gate_->wants_ticks() || storage_.wal().bytes_of(id()) == UINT64_MAX;
}

// ---- the turn -----------------------------------------------------------------------------------

void Group::work(Instant now) {
  if (log_.has_reads()) {
    log_.answer_reads(now);
  }
  writes_.propose_batches(expiry_, now);
  queries_.ask_round(now);
  handle_readys(now);
}

void Group::handle_readys(Instant now) {
  while (raft().has_ready()) {
    if (Index commit; log_.raft().take_commit(commit)) {
      log_.raise_commit(commit);  // the most frequent news needs no Ready
      continue;
    }
    log_.raft().take_ready(context_.ready);
    handle(context_.ready, now);
  }
}

void Group::handle(raft::Ready& ready, Instant now) {
  log_.carry_out(ready);
  for (const raft::ReadReady& read : ready.reads) {
    queries_.on_round(read);
  }
  if (!ready.log_reads.empty()) {
    log_.add_reads(ready.log_reads);
    turns_.mark_dirty(*this);
  }
  for (const raft::SnapshotRead& read : ready.snapshot_reads) {
    sender_.serve(read, now);
  }
  for (raft::SnapshotWrite& write : ready.snapshot_writes) {
    installer_.store(std::move(write));
  }
  if (ready.role_changed) {
    expiry_.drop_command();
    gate_->restart(now);
    writes_.leave_round();
    if (leads()) {
      expiry_.leases().begin(now);
    } else {
      expiry_.leases().end();
      expiry_.refuse_beats();
    }
  }
  if (ready.role_changed || ready.config_changed) {
    owner_.on_group_changed(*this);
  }
}

bool Group::wants_settle(Instant now) const {
  return applied() < log_.commit() || writes_.is_round_over() || queries_.has_granted() ||
         !expiry_.beats().empty() || raft().has_ready() ||
         (leads() && writes_.trial() == nullptr && expiry_.wants_look(now));
}

bool Group::settle(Instant now) {
  settle_waits_ = 0;
  const bool has_entries = apply(now);
  const bool has_reads = queries_.serve_granted();
  // Heartbeats that have waited go first, so that the next expiry command knows of them.
  if (!expiry_.beats().empty() && !expiry_.must_beats_wait() && leads()) {
    for (WaitingRead& beat : expiry_.take_beats()) {
      heartbeat(std::move(beat));
    }
  }
  writes_.propose_due(expiry_, now);
  handle_readys(now);
  return has_entries || has_reads || writes_.may_begin_trial(expiry_);
}

bool Group::may_settle_later() {
  if (applied() >= log_.commit() || settle_waits_ >= kSettleWaitsMax) {
    return false;
  }
  ++settle_waits_;
  return true;
}

GroupView Group::view() const {
  GroupView view;
  view.group = id();
  view.role = raft().role();
  view.term = raft().term();
  view.leader = raft().leader();
  view.commit = log_.commit();
  view.applied = applied();
  view.last = raft().last_index();
  view.first = raft().first_index();
  view.digest = state_.is_occupied() ? 0 : machine().digest();
  view.quiet = raft().quiet();
  view.holes = raft().has_holes();
  view.halted = state_.is_halted();
  view.pending = pending();
  view.machine_bytes = machine().memory_bytes();
  view.config = raft().config();
  view.config_index = raft().config_index();
  if (leads()) {
    view.peers = raft().peers();
  }
  return view;
}

}  // namespace quorate::node
