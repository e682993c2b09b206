// SPDX-License-Identifier: Apache-2.0
// VolatileReplica: the only replica of a volatile group (state/volatile_group.h). It belongs to the
// leader of the Raft group, and is destroyed when that leader's term ends. It has the same
// WritePath and ReadPath as a Group, but its log is a MemoryEntryLog.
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

#include "node/runtime/context.h"
#include "node/serving/cache_gate.h"
#include "node/serving/entry_log.h"
#include "node/serving/expiry.h"
#include "node/serving/read_path.h"
#include "node/serving/upcalls.h"
#include "node/serving/write_path.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"
#include "state/token_source.h"
#include "state/volatile_group.h"

namespace quorate::node {

class VolatileReplica {
 public:
  // The components of the Raft group's replica.
  struct Dependencies {
    GroupSchedulerHandle& scheduler;
    GroupLog& log;
    const GroupState& durable_state;
    CacheGate& gate;
  };

  // `used_revision` is the last_revision() of the previous replica, which a restore may have ended
  // in the same term. REQUIRES: this node leads the group, and Options::volatile_rules is set.
  VolatileReplica(Context& context, RequestRerouter& rerouter, const Dependencies& deps,
                  uint64_t used_revision);
  ~VolatileReplica() { write_path_.abort(); }

  void propose(const state::Command& command, state::Done done, Instant deadline);
  void query(WaitingRead read);
  void heartbeat(WaitingRead heartbeat);
  [[nodiscard]] state::LocalReadView local_read_view(state::ServiceId service);

  // Proposes and applies entries, and serves reads, for one time slice. Returns true if it has
  // applied an entry.
  [[nodiscard]] bool process_pending(Instant now);
  [[nodiscard]] state::GroupChanges take_changes() { return state_.machine().take_changes(); }
  // Returns the number of requests since the last call.
  [[nodiscard]] uint64_t take_request_count() {
    return write_path_.take_command_count() + read_path_.take_read_count();
  }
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
  [[nodiscard]] uint64_t last_revision() const {
    return rules_.last_revision(*state_.machine().service(rules_.service));
  }

 private:
  // Applies committed entries for one time slice. Returns true if some are left.
  [[nodiscard]] bool apply_committed(Instant now);
  [[nodiscard]] bool has_stale_settings() const;
  [[nodiscard]] state::TokenSource token_source() const;
  // Blocks reads and new batches until the settings have been copied, if they have changed.
  void block_if_settings_stale();
  void copy_settings();
  [[nodiscard]] bool has_waiting_work() const;
  [[nodiscard]] const state::AnyMachine& durable_machine() const {
    return *durable_state_.machine().service(rules_.service);
  }

  Context& context_;
  const state::VolatileRules& rules_;
  RequestRerouter& rerouter_;
  GroupSchedulerHandle& scheduler_;
  const GroupLog& raft_log_;
  const GroupState& durable_state_;
  const GroupId id_;
  const Term term_;
  const Instant created_at_;
  const std::shared_ptr<state::WriteBuffer> write_buffer_;
  GroupState state_;  // it counts as being rebuilt while invariant 2 or 3 forbids serving
  const std::unique_ptr<VolatileCacheGate> gate_;
  MemoryEntryLog log_;
  ExpiryDriver expiry_;
  ReadPath read_path_;
  WritePath write_path_;
  // The machine from which the settings were last copied, and their version at that time.
  const state::AnyMachine* settings_source_ = nullptr;
  uint64_t settings_version_ = 0;
  bool is_serving_ = false;  // see invariant 2
};

}  // namespace quorate::node
