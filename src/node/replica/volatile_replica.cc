// SPDX-License-Identifier: Apache-2.0
#include "node/replica/volatile_replica.h"

#include <string>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/mutant.h"
#include "coherence/home_store.h"
#include "state/registry.h"
#include "state/sessions.h"
#include "state/slots.h"

namespace quorate::node {
namespace {

constexpr Duration kConfirmationTimeout = Duration::seconds(1);
constexpr Duration kExpiryHorizon = Duration::millis(50);

std::unique_ptr<state::GroupMachine> make_empty_machine(const state::VolatileRules& rules,
                                                        GroupId id, Term term) {
  const uint64_t first_revision = coherence::first_version_of(term);
  state::Registry registry;
  registry.add(rules.service,
               [&rules, first_revision] { return rules.make_machine(first_revision); });
  return std::make_unique<state::GroupMachine>(registry, id);
}

}  // namespace

// The first index exceeds every index of the Raft log, so reads never wait for a read index to be
// applied. Each replica numbers its ReadIndex requests from another base, because all share a log.
VolatileReplica::VolatileReplica(Context& context, RequestRerouter& rerouter,
                                 const Dependencies& deps)
    : context_(context),
      rules_(context.options.volatile_rules.value()),
      rerouter_(rerouter),
      scheduler_(deps.scheduler),
      log_(deps.log),
      durable_state_(deps.durable_state),
      id_(state::volatile_group_of(deps.log.id())),
      term_(deps.log.raft().term()),
      created_at_(context.clock.now()),
      state_(id_, context, make_empty_machine(rules_, id_, term_),
             {log_.raft().last_index() + coherence::first_version_of(term_),
              durable_state_.time_at(created_at_)}),
      gate_(deps.gate.make_volatile_gate(state_)),
      expiry_(state_),
      read_path_(context, rerouter,
                 {scheduler_, log_, state_, *gate_,
                  ++context.counters.volatile_replicas_created << coherence::kVersionCounterBits}),
      proposals_(id_, context.options.id) {
  state_.set_rebuilding(true);
  expiry_.leases().begin(created_at_);
  scheduler_.mark_dirty();
}

bool VolatileReplica::is_current() const {
  if (MUTANT(volatile_values_outlast_their_term)) {
    return true;
  }
  return log_.is_leader() && log_.raft().term() == term_ &&
         (settings_source_ == nullptr || settings_source_ == &durable_machine());
}

// ---- requests -----------------------------------------------------------------------------------

void VolatileReplica::propose(state::Command command, state::Done done, Instant deadline) {
  if (proposals_.pending() >= limits::kPendingRequestsMax) {
    return done(Status(Code::kResourceExhausted, "too many commands are pending in this partition"),
                {}, state_.origin());
  }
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
  // No node sends a command twice, so its session has nothing to deduplicate.
  if (command.session != state::kOwnSession) {
    command.session = SessionId();
    command.sequence = 0;
  }
  std::optional<FairnessKey> sender;
  if (state_.machine().execution_mode_of(command.service, command.body) ==
      state::ExecutionMode::kSpeculative) {
    sender.emplace();
  }
  proposals_.add(command, std::move(done), deadline, sender);
  scheduler_.mark_dirty();
}

void VolatileReplica::query(WaitingRead read) {
  if (read.body == state::kStopSpeculationQuery && read.caching_node.none()) {
    return read.done(Status(), stop_speculation(speculation_.get()), state_.origin());
  }
  block_reads_if_settings_stale();
  read_path_.add(std::move(read), {});
}

void VolatileReplica::heartbeat(WaitingRead heartbeat) {
  expiry_.record_heartbeat(heartbeat, context_.clock.now());
  query(std::move(heartbeat));
}

state::LocalReadView VolatileReplica::local_read_view(state::ServiceId service) {
  block_reads_if_settings_stale();
  return read_path_.local_read_view(service, {});
}

void VolatileReplica::on_read_index(const raft::ReadIndexResult& result) {
  read_path_.on_read_index(result);
  if (read_path_.has_granted()) {
    scheduler_.mark_dirty();
  }
}

void VolatileReplica::reroute_requests() {
  confirmation_lifetime_.reset();
  state_.abort_paused_command();
  gate_->close(context_.clock.now());
  proposals_.reroute(
      [this](const state::BatchCommand& command, state::Done done, Instant deadline) {
        rerouter_.reroute_command(id_, command, std::move(done), {deadline, false});
      });
  proposals_.fail_all();
  for (WaitingRead& read : read_path_.take_all_to_forward()) {
    rerouter_.forward_read(id_, std::move(read));
  }
}

void VolatileReplica::fail_requests() {
  confirmation_lifetime_.reset();
  gate_->close(context_.clock.now());
  proposals_.fail_all();
  for (WaitingRead& read : read_path_.take_all()) {
    read.done(Status(Code::kUnavailable, "the replica was shut down"), {}, state_.origin());
  }
}

// ---- settings -----------------------------------------------------------------------------------

void VolatileReplica::block_reads_if_settings_stale() {
  if (settings_version_ != rules_.settings_version(durable_machine())) {
    state_.set_rebuilding(true);
  }
}

void VolatileReplica::on_durable_applied() {
  block_reads_if_settings_stale();
  if (state_.is_rebuilding()) {
    scheduler_.mark_dirty();
  }
}

void VolatileReplica::copy_settings(Instant now) {
  settings_source_ = &durable_machine();
  settings_version_ = rules_.settings_version(*settings_source_);
  state::BatchWriter batch;
  rules_.copy_settings(*settings_source_, *state_.machine().service(rules_.service), batch);
  if (!batch.empty()) {
    set_entry(Buffer::adopt(batch.build()), state_.timestamp_for_new_entry(now));
  }
}

// ---- entries ------------------------------------------------------------------------------------

bool VolatileReplica::process_pending(Instant now) {
  const Index applied_before = state_.applied();
  is_serving_ = is_serving_ || gate_->may_serve(context_.clock.now());
  state_.time_slicer().begin(context_.clock.now());
  for (bool has_applied = true; is_serving_ && has_applied;) {
    has_applied = apply_next_entry(now);
    block_reads_if_settings_stale();
    if (read_path_.serve_granted() || (has_applied && !state_.time_slicer().may_continue())) {
      scheduler_.mark_dirty();
      break;
    }
  }
  read_path_.request_read_index(now);
  return state_.applied() != applied_before;
}

bool VolatileReplica::apply_next_entry(Instant now) {
  if (!entry_.has_value() && !choose_entry(now)) {
    return false;
  }
  if (!entry_.has_value()) {
    return true;  // the scripts of a batch have changed nothing
  }
  if (state_.is_between_entries() && !gate_->may_apply(entry_->payload.view(), now)) {
    return false;
  }
  const bool has_callers = state_.is_between_entries()
                               ? proposals_.begin_apply(entry_->index, entry_->term)
                               : proposals_.is_applying();
  state_.begin_entry(*entry_);
  // An entry fails only at a command of a newer release. end_apply() tells the remaining callers.
  if (state_.apply(*entry_, has_callers ? this : nullptr).ok() && !state_.is_between_entries()) {
    scheduler_.mark_dirty();
    return false;
  }
  entry_.reset();
  gate_->on_applied();
  expiry_.on_applied();
  state_.advance_clock(now);
  if (has_callers) {
    proposals_.end_apply();
  }
  return true;
}

void VolatileReplica::on_answer(size_t ordinal, const Status& status, std::string_view answer) {
  proposals_.answer(ordinal, status, answer, state_.origin());
}

// Batches and expiry commands take turns, so that eviction keeps up with the writers.
bool VolatileReplica::choose_entry(Instant now) {
  if (speculation_ != nullptr) {
    return finish_speculation();
  }
  if (settings_source_ == nullptr ||
      settings_version_ != rules_.settings_version(durable_machine())) {
    copy_settings(now);
  }
  if (entry_.has_value()) {
    return true;
  }
  state_.set_rebuilding(false);
  if (last_entry_was_expiry_) {
    return choose_batch() || choose_expiry(now);
  }
  return choose_expiry(now) || choose_batch();
}

bool VolatileReplica::choose_expiry(Instant now) {
  const Stamp time = state_.timestamp_for_new_entry(now);
  if (!expiry_.may_check(now) || !expiry_.check_expired(time, now)) {
    return false;
  }
  expiry_.make_command(time, now, context_.active_level);
  if (expiry_.command().empty()) {
    return false;
  }
  set_entry(expiry_.take_command(), time);
  last_entry_was_expiry_ = true;
  return true;
}

bool VolatileReplica::choose_batch() {
  if (!proposals_.has_batch() || !confirm_leadership()) {
    return false;
  }
  reset_confirmation();
  last_entry_was_expiry_ = false;
  const Stamp time = state_.timestamp_for_new_entry(context_.clock.now());
  if (!proposals_.next_is_speculative()) {
    set_batch_entry(proposals_.next_batch(), time);
    return true;
  }
  speculation_ = std::make_unique<SpeculativeExecutor>(
      SpeculativeExecutor::SpeculationInput{
          proposals_.next_batch(), {time, state_.applied().next()}, term_},
      state_.machine(), context_.clock, context_.counters);
  return finish_speculation();
}

// A script is run speculatively here too, because the gate needs to know its keys in advance.
bool VolatileReplica::finish_speculation() {
  if (!state_.time_slicer().run_or_resume(*speculation_)) {
    scheduler_.mark_dirty();
    return false;
  }
  const std::unique_ptr<SpeculativeExecutor> speculation = std::move(speculation_);
  const std::vector<std::string> answers = speculation->take_answers();
  proposals_.split_next_batch(answers.size() + speculation->entry_command_count());
  if (!answers.empty()) {
    proposals_.split_next_batch(answers.size());
    auto answer = answers.begin();
    proposals_.reroute_next_batch([&](const state::BatchCommand&, state::Done done, Instant) {
      done(Status(), *answer++, state_.origin());
    });
  }
  if (!speculation->entry().empty()) {
    set_batch_entry(speculation->entry(), speculation->apply_context().at);
  }
  return true;
}

void VolatileReplica::set_entry(Buffer payload, Stamp timestamp) {
  ASSERT(!entry_.has_value() && state_.is_between_entries());
  entry_ = {state_.applied().next(), term_, raft::EntryKind::kCommand, timestamp,
            std::move(payload)};
}

// Makes `payload` the entry that answers the commands of the oldest batch.
void VolatileReplica::set_batch_entry(Buffer payload, Stamp timestamp) {
  set_entry(std::move(payload), timestamp);
  (void)proposals_.take_batch();
  proposals_.on_proposed(entry_->index, term_);
}

// Closes the oldest batch. Returns true once this node is known to have been the leader since then.
bool VolatileReplica::confirm_leadership() {
  (void)proposals_.next_batch();
  const Instant now = context_.clock.now();
  if (confirmation_ == Confirmation::kGranted || log_.raft().lease_read_index(now).has_value() ||
      MUTANT(volatile_writes_without_a_lease)) {
    return true;
  }
  if (std::exchange(confirmation_, Confirmation::kRequested) == Confirmation::kNone) {
    confirmation_lifetime_ = std::make_unique<ObjectLifetime>();
    auto on_read_index_round = confirmation_lifetime_->guard(
        [this](const Status& status, std::string_view, const state::AnswerOrigin&) {
          confirmation_ = status.ok() ? Confirmation::kGranted : Confirmation::kNone;
          scheduler_.mark_dirty();
        });
    read_path_.queue_for_read_index({rules_.service, state::encode_ready_query({}),
                                     std::move(on_read_index_round), now,
                                     now + kConfirmationTimeout});
  }
  return false;
}

void VolatileReplica::reset_confirmation() {
  confirmation_ = Confirmation::kNone;
  confirmation_lifetime_.reset();
}

// ---- time ---------------------------------------------------------------------------------------

void VolatileReplica::tick(Instant now) {
  if (read_path_.pending() != 0) {
    read_path_.tick(now);
  }
  const uint64_t batch_version_before = proposals_.next_batch_version();
  (void)proposals_.fail_expired(now, speculation_ != nullptr);
  if (proposals_.next_batch_version() != batch_version_before) {
    reset_confirmation();
  }
  expiry_.leases().tick(now);
  if (!is_serving_ || entry_.has_value() || proposals_.has_batch() || expiry_.is_due(now)) {
    scheduler_.mark_dirty();
  }
  if (state_.is_between_entries() && state_.machine().wants_compaction()) {
    state_.machine().compact();
  }
}

Instant VolatileReplica::next_tick(Instant now) const {
  if (!is_serving_ || entry_.has_value() || proposals_.pending() + read_path_.pending() != 0 ||
      state_.machine().wants_compaction()) {
    return now;
  }
  if (!expiry_.has_next_expiry()) {
    return Instant::never();
  }
  return std::min(expiry_.next_check(now, kExpiryHorizon), now + kExpiryHorizon);
}

}  // namespace quorate::node
