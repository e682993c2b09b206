// SPDX-License-Identifier: Apache-2.0
// VolatileReplica: the only replica of a volatile group (state/volatile_group.h). It belongs to the
// leader of the Raft group, and is destroyed when that leader's term ends.
//
// Commands are batched into entries as in a Raft group, but an entry is applied without being
// logged. One entry is in progress at a time:
//
//   new settings -----------------------------------+
//   expiry command ---------------------------------+--> cache gate --> apply --> responses
//   batch --> confirm the leadership --> speculate -+
//
// Invariants:
//   1. A request is served only if this node was the leader at some time after the request arrived,
//      as shown by its lease or by a ReadIndex round. So the request began before the next leader
//      served anything, and can be linearized before that leader's empty state.
//   2. Nothing is served until the cache leases of earlier leaders have expired, because other
//      nodes may still serve values that this replica does not have.
//   3. A request sees all settings that the Raft group had applied when the request arrived.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>

#include "base/lifetime.h"
#include "node/runtime/context.h"
#include "node/serving/cache_gate.h"
#include "node/serving/expiry.h"
#include "node/serving/proposals.h"
#include "node/serving/read_path.h"
#include "node/serving/speculative_executor.h"
#include "node/serving/upcalls.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"
#include "state/volatile_group.h"

namespace quorate::node {

class VolatileReplica final : private state::AnswerSink {
 public:
  // The components of the Raft group's replica.
  struct Dependencies {
    GroupSchedulerHandle& scheduler;
    GroupLog& log;
    const GroupState& durable_state;
    CacheGate& gate;
  };

  // REQUIRES: this node leads the group, and Options::volatile_rules is set.
  VolatileReplica(Context& context, RequestRerouter& rerouter, const Dependencies& deps);
  ~VolatileReplica() override { state_.abort_paused_command(); }

  void propose(state::Command command, state::Done done, Instant deadline);
  void query(WaitingRead read);
  void heartbeat(WaitingRead heartbeat);
  [[nodiscard]] state::LocalReadView local_read_view(state::ServiceId service);

  // Applies entries and serves reads for one time slice. Returns true if it has applied an entry.
  [[nodiscard]] bool process_pending(Instant now);
  void on_read_index(const raft::ReadIndexResult& result);
  // Called when the Raft group has applied entries, which may have changed the settings.
  void on_durable_applied();
  void tick(Instant now);
  // Returns never() if the replica needs no ticks.
  [[nodiscard]] Instant next_tick(Instant now) const;

  // One of these must be called before the replica is destroyed. reroute_requests() sends the
  // requests that have had no effect to the next leader.
  void reroute_requests();
  void fail_requests();

  // False once the term has ended, or a backup has replaced the settings.
  [[nodiscard]] bool is_current() const;
  [[nodiscard]] const GroupState& state() const { return state_; }

 private:
  enum class Confirmation : uint8_t { kNone, kRequested, kGranted };

  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override;
  // Stops serving reads until the settings have been copied, if they have changed.
  void block_reads_if_settings_stale();
  // These return false if there is nothing to do now.
  [[nodiscard]] bool apply_next_entry(Instant now);
  [[nodiscard]] bool choose_entry(Instant now);
  [[nodiscard]] bool choose_expiry(Instant now);
  [[nodiscard]] bool choose_batch();
  void copy_settings(Instant now);
  [[nodiscard]] bool confirm_leadership();
  void reset_confirmation();
  [[nodiscard]] bool finish_speculation();
  void set_entry(Buffer payload, Stamp timestamp);
  void set_batch_entry(Buffer payload, Stamp timestamp);
  [[nodiscard]] const state::AnyMachine& durable_machine() const {
    return *durable_state_.machine().service(rules_.service);
  }

  Context& context_;
  const state::VolatileRules& rules_;
  RequestRerouter& rerouter_;
  GroupSchedulerHandle& scheduler_;
  GroupLog& log_;
  const GroupState& durable_state_;
  const GroupId id_;
  const Term term_;
  const Instant created_at_;
  GroupState state_;  // it counts as being rebuilt while invariant 2 or 3 forbids reads
  const std::unique_ptr<VolatileCacheGate> gate_;
  ExpiryDriver expiry_;
  ReadPath read_path_;
  Proposals proposals_;
  std::unique_ptr<SpeculativeExecutor> speculation_;
  std::optional<raft::Entry> entry_;  // it waits for the gate, or is partly applied
  // The machine from which the settings were last copied, and their version at that time.
  const state::AnyMachine* settings_source_ = nullptr;
  uint64_t settings_version_ = 0;
  bool is_serving_ = false;  // see invariant 2
  bool last_entry_was_expiry_ = false;
  Confirmation confirmation_ = Confirmation::kNone;  // of the oldest batch; see invariant 1
  std::unique_ptr<ObjectLifetime> confirmation_lifetime_;
};

}  // namespace quorate::node
