// SPDX-License-Identifier: Apache-2.0
#include "node/replica/volatile_replica.h"

#include <algorithm>
#include <utility>

#include "base/mutant.h"
#include "state/registry.h"
#include "state/sessions.h"

namespace quorate::node {
namespace {

constexpr Duration kExpiryHorizon = Duration::millis(50);

std::unique_ptr<state::GroupMachine> make_empty_machine(
    const state::VolatileRules& rules, uint64_t first_revision,
    const std::shared_ptr<state::WriteBuffer>& buffer) {
  state::Registry registry;
  registry.add(rules.service, [&rules, first_revision, buffer] {
    return rules.make_machine(first_revision, buffer);
  });
  return std::make_unique<state::GroupMachine>(registry, buffer->group);
}

// All users of one Raft group's ReadIndex requests must number them from different bases.
uint64_t allocate_read_contexts(Context& context) {
  return ++context.counters.read_context_ranges << state::kTermShift;
}

}  // namespace

// The first index exceeds every index of the Raft log, so reads never wait for a read index to be
// applied.
VolatileReplica::VolatileReplica(Context& context, RequestRerouter& rerouter,
                                 const Dependencies& deps, uint64_t used_revision)
    : context_(context),
      rules_(context.options.volatile_rules.value()),
      rerouter_(rerouter),
      scheduler_(deps.scheduler),
      raft_log_(deps.log),
      durable_state_(deps.durable_state),
      id_(state::volatile_group_of(deps.log.id())),
      term_(deps.log.raft().term()),
      created_at_(context.clock.now()),
      write_buffer_(std::make_shared<state::WriteBuffer>(
          id_, raft_log_.raft().last_index() + (term_.value() << state::kTermShift))),
      state_(id_, context,
             make_empty_machine(rules_,
                                std::max(token_source().first_revision_of(term_), used_revision),
                                write_buffer_),
             {write_buffer_->first_index, durable_state_.time_at(created_at_)}),
      gate_(deps.gate.make_volatile_gate(state_, write_buffer_)),
      log_(deps.log, state_, allocate_read_contexts(context)),
      expiry_(state_),
      read_path_(context, rerouter,
                 {scheduler_, deps.log, state_, *gate_, allocate_read_contexts(context)}),
      write_path_(context, rerouter,
                  {scheduler_, raft_log_, log_, state_, *gate_, expiry_, read_path_}) {
  state_.set_rebuilding(true);
  expiry_.leases().begin(created_at_);
  scheduler_.mark_dirty();
}

state::TokenSource VolatileReplica::token_source() const {
  return state::TokenSource(durable_state_.machine().sessions().predicted_context(
      {durable_state_.stamp(), durable_state_.applied()}));
}

bool VolatileReplica::is_current() const {
  if (MUTANT(volatile_values_outlast_their_term)) {
    return true;
  }
  return raft_log_.is_leader() && raft_log_.raft().term() == term_ &&
         (settings_source_ == nullptr || settings_source_ == &durable_machine());
}

// ---- requests -----------------------------------------------------------------------------------

void VolatileReplica::propose(const state::Command& command, state::Done done, Instant deadline) {
  // An earlier leader may have applied the first attempt of a retry that is older than this
  // replica.
  const Instant now = context_.clock.now();
  if (const Duration age = state::age_of(command.key);
      age > Duration() && age >= now - created_at_ &&
      state_.machine().sessions().would_run(
          {.service = command.service, .key = command.key, .body = command.body},
          {state_.time_at(now), state_.applied().next()})) {
    return done(Status(Reason::kOutsideDedupWindow), {}, state_.origin());
  }
  write_path_.add(command, std::move(done), deadline);
}

void VolatileReplica::query(WaitingRead read) {
  if (read.body == state::kStopSpeculationQuery && read.caching_node.none()) {
    return read.done(Status(), write_path_.stop_speculation(), state_.origin());
  }
  block_if_settings_stale();
  read_path_.add(std::move(read), {});
}

void VolatileReplica::heartbeat(WaitingRead heartbeat) {
  block_if_settings_stale();
  write_path_.heartbeat(std::move(heartbeat));
}

state::LocalReadView VolatileReplica::local_read_view(state::ServiceId service) {
  block_if_settings_stale();
  return read_path_.local_read_view(service, {});
}

void VolatileReplica::on_read_index(const raft::ReadIndexResult& result) {
  read_path_.on_read_index(result);
  if (log_.on_read_index(result) || read_path_.has_granted()) {
    scheduler_.mark_dirty();
  }
}

void VolatileReplica::reroute_requests() {
  gate_->close(context_.clock.now());
  write_path_.reroute_all();
  expiry_.refuse_heartbeats();
  for (WaitingRead& read : read_path_.take_all_to_forward()) {
    rerouter_.forward_read(id_, std::move(read));
  }
}

void VolatileReplica::fail_requests() {
  gate_->close(context_.clock.now());
  write_path_.fail_all();
  expiry_.refuse_heartbeats();
  for (WaitingRead& read : read_path_.take_all()) {
    read.done(Status(Code::kUnavailable, "the replica was shut down"), {}, state_.origin());
  }
}

// ---- settings -----------------------------------------------------------------------------------

bool VolatileReplica::has_stale_settings() const {
  return settings_source_ == nullptr ||
         settings_version_ != rules_.settings_version(durable_machine());
}

void VolatileReplica::block_if_settings_stale() {
  if (has_stale_settings()) {
    state_.set_rebuilding(true);
  }
}

void VolatileReplica::on_durable_applied() {
  block_if_settings_stale();
  if (state_.is_rebuilding()) {
    scheduler_.mark_dirty();
  }
}

// The settings are copied as a difference from the machine's, so no other entry may be under way.
// They take the place of the next expiry command. The call after that entry ends the rebuilding.
void VolatileReplica::copy_settings() {
  if (!write_path_.is_idle() || state_.applied() != log_.last_index() ||
      !expiry_.command().empty()) {
    return;
  }
  state::BatchWriter batch;
  if (has_stale_settings()) {
    settings_source_ = &durable_machine();
    settings_version_ = rules_.settings_version(*settings_source_);
    rules_.copy_settings(*settings_source_, *state_.machine().service(rules_.service), batch);
  }
  if (batch.empty()) {
    state_.set_rebuilding(false);
    scheduler_.mark_dirty();
  } else {
    expiry_.set_command(Buffer::adopt(batch.build()));
  }
}

// ---- entries ------------------------------------------------------------------------------------

bool VolatileReplica::process_pending(Instant now) {
  const Index applied_before = state_.applied();
  if (!is_serving_ && gate_->may_serve(context_.clock.now())) {
    is_serving_ = true;
    // The Raft group has applied an entry of this term, so no earlier leader had such an index.
    write_buffer_->fencing_token = token_source().entry_token<uint64_t>();
  }
  if (is_serving_) {
    block_if_settings_stale();
    write_path_.propose_batches(now);
    log_.try_commit(context_.clock.now());
    const bool has_entries = apply_committed(now);
    if (state_.is_rebuilding()) {
      copy_settings();
    }
    const Index last_index = log_.last_index();
    if (write_path_.end_apply_slice(has_entries, now) || log_.last_index() != last_index) {
      scheduler_.mark_dirty();
    }
  }
  read_path_.request_read_index(now);
  return state_.applied() != applied_before;
}

bool VolatileReplica::apply_committed(Instant now) {
  state_.time_slicer().begin(context_.clock.now());
  for (bool has_time = true; has_time && state_.applied() < log_.commit();) {
    const raft::Entry& entry = log_.front();
    state_.begin_entry(entry);
    state::AnswerSink* const answer_sink = write_path_.begin_entry(entry);
    const Status status = state_.apply(entry, answer_sink);
    if (!status.ok()) {
      // The entry has a command that does not decode. end_entry() fails the remaining commands.
      state_.skip_entry(entry);
    } else if (!state_.is_between_entries()) {
      break;
    }
    log_.pop_front();
    gate_->on_applied();
    expiry_.on_entry_applied();
    expiry_.on_applied();
    state_.advance_clock(now);
    if (answer_sink != nullptr) {
      write_path_.end_entry();
    }
    has_time = state_.time_slicer().may_continue();
  }
  return state_.applied() < log_.commit();
}

// ---- time ---------------------------------------------------------------------------------------

// True if a step waits for something that does not mark the group dirty, such as a cache lease.
bool VolatileReplica::has_waiting_work() const {
  return state_.is_rebuilding() || state_.applied() != log_.last_index() ||
         !expiry_.command().empty() || write_path_.pending() != 0;
}

void VolatileReplica::tick(Instant now) {
  if (read_path_.pending() != 0) {
    read_path_.tick(now);
  }
  write_path_.tick(now);
  if (has_waiting_work()) {
    scheduler_.mark_dirty();
  }
  if (state_.is_between_entries() && state_.machine().wants_compaction()) {
    state_.machine().compact();
  }
}

Instant VolatileReplica::next_tick(Instant now) const {
  if (has_waiting_work() || read_path_.pending() != 0 || state_.machine().wants_compaction()) {
    return now;
  }
  if (!expiry_.has_next_expiry()) {
    return Instant::never();
  }
  return std::min(expiry_.next_check(now, kExpiryHorizon), now + kExpiryHorizon);
}

}  // namespace quorate::node
