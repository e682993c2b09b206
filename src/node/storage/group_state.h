// SPDX-License-Identifier: Apache-2.0
// GroupState: the state machine of one replica, its applied index, and whether it may be read. Long
// work, such as a script, can pause midway to yield to the event loop. That includes a speculation,
// in which the leader executes a script before logging it. The methods use these terms:
//
//   whole               the machine is usable: it is neither halted nor being rebuilt
//   between entries     it is exactly at applied(); otherwise part of the next entry is applied
//   occupied            a command or a speculation has paused, so clients must not see the state
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <utility>

#include "base/assert.h"
#include "base/ids.h"
#include "base/mutant.h"
#include "base/time.h"
#include "env/slewing_clock.h"
#include "node/runtime/completion_watermark.h"
#include "node/runtime/context.h"
#include "node/runtime/fiber.h"
#include "raft/types.h"
#include "state/group_machine.h"
#include "state/proposer.h"

namespace quorate::node {

// The clock of one group, which keeps running across leader changes.
//
// The timestamps of a group never decrease. The newest timestamp may be ahead of this node's wall
// clock, if the previous leader's clock was ahead. Freezing the group's time until the wall clock
// catches up would let keys outlive their TTL. So the group's time continues from the newest
// timestamp, and runs 1/8 slower than the wall clock until the two meet.
class GroupClock {
 public:
  // Records the timestamp of a log entry. `now` is when this replica learned of it.
  void observe(Stamp stamp, Instant now) {
    if (stamp > lower_bound_at(now)) {
      stamp_ = stamp;
      observed_at_ = now;
    }
  }
  // Returns the group's current time. REQUIRES: `wall_time` is this node's wall time at `now`.
  [[nodiscard]] Stamp time_at(Stamp wall_time, Instant now) const {
    return std::max(wall_time, lower_bound_at(now));
  }

 private:
  [[nodiscard]] Stamp lower_bound_at(Instant now) const {
    if (now <= observed_at_ || MUTANT(time_waits_for_the_clock)) {
      return stamp_;
    }
    const Duration elapsed = now - observed_at_;
    return stamp_ + (elapsed - elapsed / env::SlewingClock::kSlewRateDivisor);
  }

  Stamp stamp_;
  Instant observed_at_;
};

// The time slice that a group's state machine gets in one iteration of the event loop.
//
// Short commands run on the loop's stack, and a slice can only end between two of them. A long
// command or a speculative execution (of a script, before it is logged) runs on a fiber, so that
// its maybe_yield() can return to the loop when the slice is over. The next slice resumes it. A
// group has at most one such paused job at a time.
class TimeSlicer final : public state::ApplyBudget, private state::Yielder, private Fiber::Job {
 public:
  static constexpr Duration kSliceLength = Duration::millis(3);

  explicit TimeSlicer(Context& context) : context_(context) {}

  void begin(Instant now) {
    slice_end_ = now + kSliceLength;
    yield_points_ = 0;
  }
  bool may_continue() override { return !is_single_stepping_ && has_time(); }
  // While this is set, the time slice ends after each command, so commands are applied one by one.
  // The crash guard (crash_loop_guard.h) uses this to find out which command crashes the node.
  void set_single_stepping(bool is_single_stepping) { is_single_stepping_ = is_single_stepping; }
  // From now on, each completed command advances `watermark`.
  void set_watermark(CompletionWatermark& watermark) { watermark_ = &watermark; }
  void on_completed(Index entry, uint32_t position) override {
    if (watermark_ != nullptr) {
      watermark_->advance({entry.value(), position + 1});
    }
  }
  // Starts or resumes `command`. Returns true if the work has finished, and false if it has paused
  // because the time slice is over. Work that finishes after a pause also ends the current time
  // slice, so that waiting reads are served before the next long command starts.
  bool run_or_resume(state::LongCommand& command) override;
  // Aborts paused work, if there is any. The work is resumed, and each of its calls to
  // maybe_yield() returns false, which tells it to give up.
  void abort_paused_command();

  [[nodiscard]] bool is_paused() const { return fiber_ != nullptr; }
  // The time at which the paused work first paused. REQUIRES: is_paused().
  [[nodiscard]] Instant paused_since() const { return paused_since_; }

 private:
  void run() override { long_command_->run(this); }
  bool maybe_yield() override;
  [[nodiscard]] bool has_time() const { return context_.clock.now() < slice_end_; }

  Context& context_;
  CompletionWatermark* watermark_ = nullptr;
  Instant slice_end_;
  Instant paused_since_;
  uint32_t yield_points_ = 0;  // calls of maybe_yield() in this slice
  bool is_stopping_ = false;
  bool is_single_stepping_ = false;
  state::LongCommand* long_command_ = nullptr;
  std::unique_ptr<Fiber> fiber_;  // the fiber on which long_command_ runs
};

class GroupState {
 public:
  // The position in the log that a state machine has reached.
  struct AppliedPosition {
    Index applied;
    Stamp stamp;
  };

  GroupState(GroupId id, Context& context, std::unique_ptr<state::GroupMachine> machine,
             AppliedPosition position)
      : id_(id), context_(context), machine_(std::move(machine)), time_slicer_(context) {
    set_applied_position(position, context.clock.now());
  }

  // ---- applying ---------------------------------------------------------------------------------
  // Must be called before each call of apply(). An entry takes several calls if it does not fit
  // into one time slice.
  void begin_entry(const raft::Entry& entry) {
    ASSERT(entry.index == applied_.next(), "entries must be applied in order, exactly once");
    stamp_ = std::max(stamp_, entry.timestamp);
    applied_ = entry.index;
  }
  // Applies the entry's commands until all are done or the time slice is over. In the second case,
  // applied() goes back to the previous index, and the same entry must be passed again. Fails if
  // this release cannot decode the entry. `sink` may be null.
  [[nodiscard]] Status apply(const raft::Entry& entry, state::AnswerSink* sink) {
    ASSERT(entry.index == applied_, "begin_entry() must be called first");
    Status status;
    if (entry.kind == raft::EntryKind::kNoop) {
      machine_->on_new_leader({stamp_, entry.index});
    } else if (entry.kind == raft::EntryKind::kCommand) {
      status = machine_->apply_with_budget(entry.payload.view(), {stamp_, entry.index}, sink,
                                           &time_slicer_, next_command_);
      if (!status.ok() || !is_between_entries()) {
        applied_ = entry.index.previous();
      }
    }
    return status;
  }
  // Skips the rest of an entry for which apply() has failed.
  void skip_entry(const raft::Entry& entry) {
    applied_ = entry.index;
    next_command_ = 0;
  }
  // Skips the command at next_command() without applying it. REQUIRES: !has_paused_command().
  void skip_command() {
    ASSERT(!has_paused_command());
    ++next_command_;
  }
  // Advances the group's clock (GroupClock) to the newest applied timestamp, if the clock is
  // behind. `now` is the current time.
  void advance_clock(Instant now) { group_clock_.observe(stamp_, now); }
  // Sets the applied index and the timestamp, after the machine was restored from a snapshot.
  void set_applied_position(AppliedPosition position, Instant now) {
    ASSERT(is_between_entries());
    applied_ = position.applied;
    stamp_ = position.stamp;
    advance_clock(now);
  }
  // Aborts a long command or speculative execution that has yielded midway. The state machine is
  // then unusable until it is restored.
  void abort_paused_command() {
    time_slicer_.abort_paused_command();
    next_command_ = 0;
  }
  // Returns the time spent applying entries since the newest snapshot. This estimates how long a
  // restart would take to replay the log.
  [[nodiscard]] Duration replay_time() const { return replay_time_; }
  void add_replay_time(Duration elapsed) { replay_time_ = replay_time_ + elapsed; }
  void reset_replay_time() { replay_time_ = Duration(); }
  void set_halted(bool is_halted) { is_halted_ = is_halted; }
  void set_rebuilding(bool is_rebuilding) { is_rebuilding_ = is_rebuilding; }
  [[nodiscard]] TimeSlicer& time_slicer() { return time_slicer_; }
  [[nodiscard]] state::GroupMachine& machine() { return *machine_; }
  // Returns the timestamp that this replica, as the leader, gives to a new entry.
  [[nodiscard]] Stamp timestamp_for_new_entry(Instant now) {
    context_.clock.mark_in_use();
    return time_at(now);
  }

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] const state::GroupMachine& machine() const { return *machine_; }
  [[nodiscard]] Index applied() const { return applied_; }
  [[nodiscard]] Stamp stamp() const { return stamp_; }
  [[nodiscard]] Stamp time_at(Instant now) const {
    return std::max(stamp_, group_clock_.time_at(context_.clock.wall_at(now), now));
  }
  [[nodiscard]] state::AnswerOrigin origin(Duration staleness = {}) const {
    return {id_, applied_, staleness, context_.options.id};
  }
  // True if a committed entry or a snapshot cannot be decoded, usually because a newer release
  // wrote it, or if an entry keeps crashing the node (crash_loop_guard.h). The replica then applies
  // nothing, serves nothing and does not lead. It still votes and stores the log, so the group
  // keeps its majority.
  [[nodiscard]] bool is_halted() const { return is_halted_; }
  // True while a snapshot is being loaded into the state machine, which must not be read meanwhile.
  [[nodiscard]] bool is_rebuilding() const { return is_rebuilding_; }
  [[nodiscard]] bool is_usable() const { return !is_halted_ && !is_rebuilding_; }
  [[nodiscard]] bool has_paused_command() const { return time_slicer_.is_paused(); }
  [[nodiscard]] Instant paused_since() const { return time_slicer_.paused_since(); }
  // Returns the position, within its log entry, of the command that is paused or is applied next.
  [[nodiscard]] uint32_t next_command() const { return next_command_; }
  // True if the entry after applied() is partly applied.
  [[nodiscard]] bool is_mid_entry() const { return next_command_ != 0; }
  [[nodiscard]] bool is_between_entries() const { return !is_mid_entry() && !has_paused_command(); }
  // Gives access to the state machine without any consistency guarantee, for the node's own
  // statistics and estimates. It must not serve reads of clients. The result is empty if the
  // machine is unusable, or if `require_idle` is set and a command is paused.
  [[nodiscard]] state::LocalReadView peek(state::ServiceId service,
                                          bool require_idle = true) const {
    if (!is_usable() || (require_idle && has_paused_command())) {
      return {};
    }
    return {machine_->service(service), time_at(context_.clock.now()), origin()};
  }

 private:
  const GroupId id_;
  bool is_halted_ = false;
  bool is_rebuilding_ = false;
  uint32_t next_command_ = 0;  // commands of the next entry that are applied already
  Context& context_;
  Index applied_;
  Stamp stamp_;  // the newest applied timestamp; never decreases
  GroupClock group_clock_;
  Duration replay_time_;
  std::unique_ptr<state::GroupMachine> machine_;
  TimeSlicer time_slicer_;
};

}  // namespace quorate::node
