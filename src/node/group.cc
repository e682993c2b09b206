// SPDX-License-Identifier: Apache-2.0
#include "node/group.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "node/caching.h"
#include "node/flushes.h"
#include "node/lanes.h"
#include "node/peers.h"
#include "node/replicas.h"
#include "node/requests.h"
#include "node/storage.h"
#include "node/turns.h"

namespace quorate::node {
namespace {

constexpr Duration kServeTime = Duration::millis(3);  // for reads, in one turn
// A read round without an answer is repeated after this time and some round trips. Raft itself
// never retries one, so that an old answer can never serve a newer read.
constexpr Duration kReadRoundPatience = Duration::millis(200);
constexpr int kReadRoundTrips = 4;
// After so many rounds in vain, a follower's read is for the leader.
constexpr int kReadRoundsMax = 3;

// Turns that a follower sends and syncs in before it applies: one to hand its entries to the disk,
// one to acknowledge them.
constexpr int kSettleWaitsMax = 2;

// A group that has nothing to wait for is looked at this often all the same: late proposals are
// told so, and clocks may be set.
constexpr Duration kTickEvery = Duration::millis(50);

wal::State state_of(const raft::HardState& state) { return {state.term, state.vote, state.commit}; }

}  // namespace

Group::Group(GroupId id, uint64_t birth, const raft::Options& options, ReplicaState state,
             Shell& shell)
    : id_(id),
      birth_(birth),
      witness_(options.witness),
      shell_(shell),
      raft_(options, std::move(state.log), shell.clock.now()),
      applied_(raft_.applied()),
      commit_(raft_.commit()),
      machine_(std::move(state.machine)),
      proposals_(id, options.id),
      reads_(),
      slices_(shell),
      stamp_(state.stamp),
      state_check_(commit_),
      installer_(*this),
      taker_(*this),
      sender_(*this),
      gate_({id, raft_, *machine_, applied_}, shell) {
  time_.learn(stamp_, shell.clock.now());
  note_due();
}

Group::~Group() { slices_.stop(); }

// ---- inputs -------------------------------------------------------------------------------------

void Group::step(raft::Message&& message, Instant now) {
  raft_.step(std::move(message), now);
  if (raft_.diverged()) {
    return shell_.replicas.on_diverged(*this);
  }
  // Most answers change nothing that anybody must be told.
  if (raft_.has_ready() || !gets_ticks()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::step_from(NodeId from, raft::Message message, Instant now) {
  message.from = from;
  message.to = shell_.options.id;
  step(std::move(message), now);
}

void Group::step(const raft::SingleAppend& append, NodeId from, Instant now) {
  shell_.storage.wal().fetch_ahead(id_);
  raft::Duties duties;
  if (!raft_.accept_single(append, from, duties, now)) {
    return step_from(from, raft::to_message(append), now);
  }
  log(append, duties);
  const raft::Acknowledgement answer{append.term, append.previous.next(), append.round};
  shell_.flushes.add({id_, birth_, duties.persist_through, from, answer});
  if (MUTANT(single_ack_before_persist)) {
    shell_.lanes.send(id_, answer, from);
  }
  commit_ = std::max(commit_, duties.commit);
  if (applied_ < commit_ || !gets_ticks()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::step(const raft::Acknowledgement& answer, NodeId from, Instant now) {
  if (!raft_.acknowledged(answer, from, now)) {
    return step_from(from, raft::to_message(answer), now);
  }
  if (raft_.has_ready() || !gets_ticks()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::tick(Instant now) {
  if (raft_.deadline() <= now) {
    raft_.tick(now);
    shell_.turns.mark_dirty(*this);
  }
  if (reads_.pending() != 0) {
    const Duration patience = kReadRoundPatience + raft_.round_trip() * kReadRoundTrips;
    reads_.expire_round(now, patience);
    if (!leads()) {
      for (WaitingRead& read : reads_.take_pointless(now - patience * kReadRoundsMax)) {
        shell_.requests.hand_on(id_, std::move(read));
      }
    }
    for (WaitingRead& late : reads_.take_late(now)) {
      late.done(Status(Code::kTimeout, "no read point from the group in time"), {}, origin({}));
    }
    shell_.turns.mark_dirty(*this);
  }
  if (proposals_.pending() != 0) {
    sweep_proposals(now);
  }
  go_on();  // leases end with time
  if (shell_.caching.store().is_handed_over(id_)) {
    tend_handover(now);
  }
  if (!beats_.empty() && beats_.front().deadline <= now) {
    refuse_beats();
  }
  leases_.listen(now);
  if (awaits_due() && due_again_ <= now && next_due_ <= time_at(now)) {
    shell_.turns.mark_dirty(*this);
  }
  maybe_snapshot(now);
}

Instant Group::next_tick(Instant now) const {
  if (reads_.pending() != 0 || gate_.is_waited_for() || handover_.is_saving()) {
    return now;
  }
  Instant next = std::min(raft_.deadline(), now + kTickEvery);
  if (awaits_due()) {
    const Stamp time = time_at(now);
    if (next_due_ < time + kTickEvery) {
      next = std::min(next, std::max(due_again_, now + (next_due_ - time)));
    }
  }
  return next;
}

bool Group::awaits_due() const {
  return next_due_ != Stamp::never() && due_index_.none() && leads();
}

bool Group::wants_ticks() const {
  return !raft_.quiet() || pending() != 0 || (leads() && next_due_ != Stamp::never()) ||
         shell_.caching.store().is_handed_over(id_) ||
         shell_.storage.wal().bytes_of(id_) == UINT64_MAX;
}

void Group::propose(const service::Command& command, service::Done done, Instant deadline) {
  if (proposals_.pending() >= limits::kPendingRequestsMax) {
    done(Status(Code::kResourceExhausted, "too many commands wait for this group"), {}, origin({}));
    return;
  }
  if (command.level != 0 && command.level > shell_.peers.level_of(raft_.config()) &&
      !MUTANT(newer_commands_need_one_node)) {
    done(Status(Code::kPreconditionFailed,
                "not every node that holds this group runs a release that knows the command: "
                "upgrade all of them first"),
         {}, origin({}));
    return;
  }
  const service::Effort effort = machine_->effort_of(command.service, command.body);
  proposals_.add(command, std::move(done), deadline, effort == service::Effort::kTried);
  ++shell_.counters.proposals;
  shell_.turns.mark_dirty(*this);
}

Status Group::propose_config(const raft::ConfigChange& change) {
  const Instant now = shell_.clock.now();
  const Result<Index> proposed = raft_.propose_config(change, leader_time(now), now);
  shell_.turns.mark_dirty(*this);
  return proposed;
}

void Group::campaign() {
  raft_.campaign(shell_.clock.now());
  shell_.turns.mark_dirty(*this);
}

void Group::wake(Instant now) {
  raft_.wake(now);
  shell_.turns.mark_dirty(*this);
}

void Group::go_on() {
  if (gate_.take_waiting()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::on_link(NodeId peer, bool up, Instant now) {
  raft_.on_link(peer, up, now);
  if (!up) {
    sender_.drop(peer);
  }
  if (raft_.has_ready()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after,
                         Instant now) {
  send(after);
  raft_.on_persisted(point, now);
  if (raft_.has_ready() || !gets_ticks()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::abandon() {
  proposals_.abandon();
  refuse_beats();
  for (WaitingRead& read : reads_.take_all()) {
    read.done(Status(Code::kUnavailable, "the replica was shut down"), {}, origin({}));
  }
}

// ---- the turn -----------------------------------------------------------------------------------

void Group::work(Instant now) {
  if (!log_reads_.empty()) {
    answer_log_reads(now);
  }
  propose_batch(now);
  ask_read_round(now);
  handle_readys(now);
}

void Group::handle_readys(Instant now) {
  while (raft_.has_ready()) {
    if (Index commit; raft_.take_commit(commit)) {
      commit_ = std::max(commit_, commit);
      continue;
    }
    raft_.take_ready(shell_.ready);
    handle(shell_.ready, now);
  }
}

bool Group::wants_settle(Instant now) const {
  if (applied_ < commit_ || (round_ != 0 && applied_ >= round_end_) || reads_.has_granted() ||
      !beats_.empty() || raft_.has_ready()) {
    return true;
  }
  if (!leads() || !due_index_.none() || now < due_again_ || trial_ != nullptr) {
    return false;
  }
  return !due_known_ || (next_due_ != Stamp::never() && next_due_ <= time_at(now));
}

bool Group::settle(Instant now) {
  settle_waits_ = 0;
  const bool has_entries = apply(now);
  const bool has_reads = serve_reads();
  take_beats();
  propose_due(now);
  handle_readys(now);
  return has_entries || has_reads || may_begin_trial();
}

bool Group::may_settle_later() {
  if (applied_ >= commit_ || settle_waits_ >= kSettleWaitsMax) {
    return false;
  }
  ++settle_waits_;
  return true;
}

void Group::handle(raft::Ready& ready, Instant now) {
  send(ready.messages);
  if (ready.must_persist()) {
    log(ready);
    shell_.flushes.add({id_, birth_, ready.persist_through}, ready.after_persist);
  }
  commit_ = std::max(commit_, ready.commit);
  for (const raft::ReadReady& read : ready.reads) {
    finish_read(read);
  }
  if (!ready.log_reads.empty()) {
    log_reads_.insert(log_reads_.end(), ready.log_reads.begin(), ready.log_reads.end());
    shell_.turns.mark_dirty(*this);
  }
  for (const raft::SnapshotRead& read : ready.snapshot_reads) {
    sender_.serve(read, now);
  }
  for (raft::SnapshotWrite& write : ready.snapshot_writes) {
    installer_.store(std::move(write));
  }
  if (ready.role_changed) {
    due_index_ = Index();
    due_again_ = Instant();
    handover_.end();
    due_payload_ = Buffer();
    gate_.restart(now);
    leave_round();
    if (leads()) {
      leases_.begin(now);
    } else {
      leases_.end();
      refuse_beats();
    }
  }
  if (ready.role_changed || ready.config_changed) {
    shell_.replicas.on_group_changed(*this);
  }
}

void Group::log(const raft::Ready& ready) {
  std::vector<wal::Record>& records = shell_.records;
  for (const raft::Entry& entry : ready.entries) {
    records.push_back(
        {entry.index, entry.term, static_cast<uint8_t>(entry.kind), entry.at, entry.payload});
  }
  if (ready.hard_state.has_value()) {
    const wal::State state = state_of(*ready.hard_state);
    shell_.storage.wal().append(id_, &state, records);
  } else {
    shell_.storage.wal().append(id_, nullptr, records);
  }
  records.clear();
}

void Group::log(const raft::SingleAppend& append, const raft::Duties& duties) {
  constexpr auto kKind = static_cast<uint8_t>(raft::EntryKind::kCommand);
  const wal::Record record{append.previous.next(), append.term, kKind, append.at, append.payload};
  wal::State state;
  if (duties.hard_state.has_value()) {
    state = state_of(*duties.hard_state);
  }
  shell_.storage.wal().append(id_, duties.hard_state.has_value() ? &state : nullptr, {&record, 1});
}

void Group::send(std::span<const raft::Message> messages) {
  for (const raft::Message& message : messages) {
    shell_.lanes.send(id_, message);
  }
}

// ---- reads --------------------------------------------------------------------------------------

std::optional<Duration> Group::staleness_for(service::ReadMode mode, Instant now) const {
  using service::Consistency;
  if (!is_whole() || (in_entry_ != 0 && mode.consistency != Consistency::kEventual)) {
    return std::nullopt;
  }
  const std::optional<Index> point = leads() ? raft_.lease_read(now) : std::nullopt;
  if (point.has_value() && *point <= applied_) {
    return Duration();
  }
  if (mode.consistency == Consistency::kLinearizable ||
      (mode.consistency == Consistency::kFollower && !MUTANT(follower_reads_without_asking))) {
    return std::nullopt;
  }
  const std::optional<Freshness> fresh = reads_.freshness(applied_);
  const Duration staleness = fresh.has_value() ? now - fresh->asked : Duration::nanos(INT64_MAX);
  if (mode.consistency == Consistency::kBounded && staleness > mode.bound &&
      !MUTANT(bounds_are_ignored)) {
    return std::nullopt;
  }
  return staleness;
}

service::LocalRead Group::read_here(service::ServiceId service, service::ReadMode mode) {
  const Instant now = shell_.clock.now();
  const std::optional<Duration> staleness = staleness_for(mode, now);
  if (!staleness.has_value() || (is_occupied() && !MUTANT(reads_see_trials))) {
    return {};
  }
  ++shell_.counters.reads_local;
  if (mode.consistency == service::Consistency::kBounded && *staleness > mode.bound / 2 &&
      reads_.renew_freshness(mode.bound, now)) {
    shell_.turns.mark_dirty(*this);
  }
  return {machine_->service(service), time_at(now), origin(*staleness)};
}

service::LocalRead Group::look(service::ServiceId service) {
  if (!is_whole() || is_occupied()) {
    return {};
  }
  return {machine_->service(service), time_at(shell_.clock.now()), origin({})};
}

void Group::query(WaitingRead read, service::ReadMode mode) {
  if (read.body == service::kStopTrialQuery && read.keeper.none()) {
    const bool was_running = trial_ != nullptr && trial_->stop_command();
    std::string answer;
    service::encode_status(
        was_running ? Status() : Status(Code::kNotFound, "nothing is being tried"), answer);
    return read.done(Status(), answer, origin({}));
  }
  const bool is_here = read_here(read.service, mode).machine != nullptr;
  if (is_here && shell_.reads_took < kServeTime) {
    Shell& shell = shell_;  // the callback may end this group
    const Instant begun = shell.clock.now();
    serve(read, {});
    shell.reads_took = shell.reads_took + (shell.clock.now() - begun);
    return;
  }
  if (reads_.pending() >= limits::kPendingRequestsMax) {
    read.done(Status(Code::kResourceExhausted, "too many reads wait for this group"), {},
              origin({}));
    return;
  }
  if (is_here || (is_occupied() && staleness_for(mode, shell_.clock.now()).has_value())) {
    reads_.serve_later(std::move(read), applied_);
    shell_.turns.mark_dirty(*this);
    return;
  }
  read.begun = shell_.clock.now();
  reads_.add(std::move(read));
  ++shell_.counters.reads_by_round;
  shell_.turns.mark_dirty(*this);
}

// A heartbeat that comes during an expiry waits until that is applied, because it may end the owner
// that the heartbeat names. Later expiry commands know of the heartbeat.
void Group::heartbeat(WaitingRead beat) {
  ASSERT(leads());
  if (is_expiring() || is_occupied()) {
    if (beats_.size() >= limits::kPendingRequestsMax) {
      beat.done(Status(Code::kResourceExhausted, "too many heartbeats wait"), {}, origin({}));
    } else {
      beats_.push_back(std::move(beat));
    }
    return;
  }
  const Instant now = shell_.clock.now();
  std::vector<std::string> subjects;
  machine_->subjects(beat.service, beat.body, subjects);
  for (const std::string& subject : subjects) {
    leases_.hear(beat.service, subject, now,
                 [this](service::ServiceId service, std::string_view known) {
                   return machine_->has_subject(service, known);
                 });
  }
  query(std::move(beat), {});
}

void Group::take_beats() {
  if (beats_.empty() || is_expiring() || is_occupied() || !leads()) {
    return;
  }
  std::vector<WaitingRead> beats;
  beats.swap(beats_);
  for (WaitingRead& beat : beats) {
    heartbeat(std::move(beat));
  }
}

void Group::refuse_beats() {
  std::vector<WaitingRead> beats;
  beats.swap(beats_);
  for (WaitingRead& beat : beats) {
    beat.done(Status(Code::kUnavailable, "the leader changed, or is late"), {}, origin({}));
  }
}

// Some of them may have been requested since this turn began, and the process may have been
// suspended in between. So the lease must still be valid now.
void Group::ask_read_round(Instant turn_began) {
  if (!reads_.wants_round(turn_began)) {
    return;
  }
  const Instant now = shell_.clock.now();
  const uint64_t context = reads_.begin_round(now);
  if (!raft_.read(context, raft::ReadKind::kLeaseOrQuorum, now).ok()) {
    reads_.round_failed(context);  // asked again at the next tick; late reads are told so
  }
}

void Group::finish_read(const raft::ReadReady& ready) {
  if (ready.ok) {
    reads_.round_granted(ready.context, ready.index);
  } else {
    reads_.round_failed(ready.context);
  }
}

// True if some are left for the next turn: each may copy megabytes, and one client can send
// thousands of them at once.
bool Group::serve_reads() {
  if (installer_.busy() || halted_ || !is_between_entries()) {
    return false;
  }
  const Instant begun = shell_.clock.now();
  std::vector<WaitingRead> served = reads_.take_served(applied_);
  for (size_t done = 0; done < served.size();) {
    serve(served[done], {});
    ++done;
    if (done < served.size() && shell_.clock.now() - begun >= kServeTime) {
      served.erase(served.begin(), served.begin() + static_cast<ptrdiff_t>(done));
      reads_.put_back(std::move(served), applied_);
      return true;
    }
  }
  return false;
}

void Group::serve(WaitingRead& read, Duration staleness) {
  std::string answer;
  const Stamp time = time_at(shell_.clock.now());
  if (!read.keeper.none()) {
    gate_.write_fill(read, time, answer);
  }
  const Status status = machine_->query(read.service, read.body, time, answer);
  read.done(status, answer, origin(staleness));
}

service::Origin Group::origin(Duration staleness) const {
  return {id_, applied_, staleness, shell_.options.id};
}

GroupView Group::view() const {
  GroupView view;
  view.group = id_;
  view.role = raft_.role();
  view.term = raft_.term();
  view.leader = raft_.leader();
  view.commit = commit_;
  view.applied = applied_;
  view.last = raft_.last_index();
  view.first = raft_.first_index();
  view.digest = is_occupied() ? 0 : machine_->digest();
  view.quiet = raft_.quiet();
  view.holes = raft_.has_holes();
  view.halted = halted_;
  view.pending = pending();
  view.machine_bytes = machine_->memory_bytes();
  view.config = raft_.config();
  view.config_index = raft_.config_index();
  if (leads()) {
    view.peers = raft_.peers();
  }
  return view;
}

}  // namespace quorate::node
