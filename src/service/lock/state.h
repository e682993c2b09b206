// SPDX-License-Identifier: Apache-2.0
// State: the replicated state machine for the locks of one group.
//
// A Table stores one record per owner and one per lock that an owner holds (record.h). The Table
// provides the snapshot and the digest, and the in-memory objects of lock_table.h are derived from
// its records. The only other state is a few monotonic counters for owner numbers, wait ids
// (tickets), fencing tokens and statistics. All locks of a group share one token counter, so an
// unused lock needs no record to remember its last token.
//
// Invariants:
//
//   1. The invariants of lock_table.h hold after each command.
//   2. A new token is larger than all earlier tokens of all locks in the group.
//   3. timers_ contains exactly the lease ends of all owners and the deadlines of all waits.
//   4. A rejected command changes nothing except the deadlock counter.
//   5. Only the leader's ExpireDue command ends a lease. A wait whose deadline has passed is never
//      granted, even if that command is late.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "service/lock/answers.h"
#include "service/lock/commands.h"
#include "service/lock/lock_table.h"
#include "service/lock/wait_graph.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/verb_machine_base.h"

namespace quorate::service::lock {

struct WaitItemRecord;
class Api;               // api.h
class DeadlockDetector;  // detector.h

class State : public VerbMachineBase<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kLock;
  static constexpr ServiceName kName = {"lock", "locks", "Locks", "run a command under a lock"};
  static constexpr bool kScopeIsInOneGroup = true;  // all locks of a domain are in one group
  static constexpr bool kMayYield = true;           // one release can grant thousands of requests
  using Api = lock::Api;
  using BackgroundTask = lock::DeadlockDetector;
  using Stats = lock::Stats;

  // REQUIRES: the command passed check().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // REQUIRES: the query passed check(). Views in the result are valid until the next apply().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // A faster form of the query GetWait: reads the state of the owner's most recent wait, but does
  // not compute its queue position (`ahead` stays 0). Returns false if there is no such owner.
  [[nodiscard]] bool get_wait_status(const OwnerRef& owner, WaitStatus& status) const;
  // Returns a counter that increases whenever a wait ends. It is not replicated.
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }
  // The names of the locks that have changed, and the tickets of the waits that have ended. The
  // outcome of a grant is its token, and the end of its owner's lease in microseconds.
  [[nodiscard]] state::ChangeTags& change_tags() { return change_tags_; }

  // Describes the most recent deadlock, for diagnostics. It is not replicated.
  [[nodiscard]] const std::string& last_deadlock() const { return last_deadlock_; }

  // For the console: returns the owner, or null if it does not exist.
  [[nodiscard]] const Owner* find_owner(const OwnerRef& owner) const;
  // For the console: the owners that are waiting, with the oldest wait first.
  [[nodiscard]] const std::map<Ticket, Owner*>& waiting() const { return waiting_; }

  // ---- for the deadlock detector (detector.h)
  [[nodiscard]] bool has_waits() const { return !waiting_.empty(); }
  // Appends to `tickets` the id (ticket) of each pending wait whose id is larger than `ticket`, in
  // ascending order.
  void tickets_after(Ticket ticket, std::vector<Ticket>& tickets) const;
  // Fills `edges` with the owners that block the wait with this ticket, or with none if they are
  // too many for a search. Returns false if the wait has ended.
  [[nodiscard]] bool edges_of(Ticket ticket, WaitEdges& edges) const;

  [[nodiscard]] Stamp next_due() const { return timers_.next(); }
  [[nodiscard]] std::string due_command(Stamp now) const;
  [[nodiscard]] ExpiryDecision expiry_decision(Stamp now, const HeartbeatView& heartbeats) const;
  void append_renewed_leases(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_lease(std::string_view subject) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece) {
    return table_.restore_piece(piece, this);
  }
  [[nodiscard]] Status restore_end() { return table_.restore_end(); }
  [[nodiscard]] bool is_in_use() const { return hold_count_ > 0; }
  [[nodiscard]] uint64_t digest() const;
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] uint64_t steps() const { return table_.steps() + yields_.total(); }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  // The replicated state outside the table: id counters and statistics. A snapshot stores them
  // before the table.
  struct ReplicatedCounters {
    uint64_t last_id = 0;  // the last owner number or ticket issued
    Token last_token = {};
    uint64_t grants = 0;
    uint64_t queued = 0;
    uint64_t timed_out = 0;
    uint64_t leases_lost = 0;
    uint64_t force_released = 0;
    uint64_t deadlocks = 0;
    [[nodiscard]] std::array<uint64_t, 8> to_array() const {
      return {last_id,   last_token.value(), grants,         queued,
              timed_out, leases_lost,        force_released, deadlocks};
    }
  };

  Answer run(const OpenOwner& command, const ApplyContext& context);
  Answer run(const Renew& command, const ApplyContext& context);
  Answer run(const CloseOwner& command, const ApplyContext& context);
  Answer run(const Acquire& command, const ApplyContext& context);
  Answer run(const Upgrade& command, const ApplyContext& context);
  Answer run(const Downgrade& command, const ApplyContext& context);
  Answer run(const Release& command, const ApplyContext& context);
  Answer run(const Cancel& command, const ApplyContext& context);
  Answer run(const Break& command, const ApplyContext& context);
  Answer run(const ExpireDue& command, const ApplyContext& context);
  Answer run(const ResolveDeadlock& command, const ApplyContext& context);

  Answer answer(const GetWait& query) const;
  Answer answer(const Info& query) const;
  Answer answer(const List& query) const;
  Answer answer(const GetOwner& query) const;
  Answer answer(const Stats& query) const;
  Answer answer(const Heartbeat& query, Stamp now = Stamp()) const;
  Answer answer(const GetWaitEdges& query) const;
  [[nodiscard]] static WaitEdges edges_of(const Owner& owner);

  enum class DeadlineKind : char { kLease = 'e', kWait = 'w' };
  void add_timer(DeadlineKind kind, const Owner& owner, Stamp when);
  void remove_timer(DeadlineKind kind, const Owner& owner, Stamp when);
  [[nodiscard]] bool has_timer(DeadlineKind kind, const Owner& owner, Stamp when) const;

  // Owners and their leases.
  [[nodiscard]] Owner* find_owner(const OwnerRef& owner);
  Owner& open_owner(const OwnerRef& owner, Duration lease, Stamp now);
  void close_owner(Owner& owner, Stamp now);
  static void raise_transient_lease(Owner& owner, Duration lease);
  void renew(Owner& owner, Stamp now);
  void restart_lease(Owner& owner, Stamp now);
  void extend_lease_past(Owner& owner, Stamp deadline);
  void set_lease_end(Owner& owner, Stamp end);
  void save(const Owner& owner);
  void close_if_idle(Owner& owner, Stamp now);
  [[nodiscard]] const Owner& owner_of_timer(std::string_view timer_key) const;
  using LiveOwners = std::map<NameView, Duration>;
  void expire_earliest_timer(Stamp now, const LiveOwners& live_owners, ExpireResult& expired);

  // Locks, holds and wait queues.
  [[nodiscard]] Lock* find_lock(DomainId domain, std::string_view name);
  [[nodiscard]] const Lock* find_lock(DomainId domain, std::string_view name) const;
  Lock& make_lock(DomainId domain, std::string_view name, uint64_t limit);
  [[nodiscard]] static const Hold* find_hold(const Owner* owner, const Lock* lock);
  [[nodiscard]] static bool is_waiting_for(const Owner& owner, const Lock& lock);
  Token add_hold(Owner& owner, const WaitItem& item, Token token, Stamp now);
  void upgrade_hold(Owner& owner, Lock& lock, Stamp now);
  void remove_hold(Owner& owner, Lock& lock, Stamp now);
  void save(const Lock& lock, const Hold& hold);
  bool enqueue(Owner& owner, const WaitItem& item);
  void dequeue(Owner& owner);
  void register_wait(Owner& owner);
  void unregister_wait(const Owner& owner);
  void end_wait(Owner& owner, WaitState state, Stamp now);
  [[nodiscard]] static bool can_grant_item(const Owner& owner, const WaitItem& item);
  [[nodiscard]] static bool can_grant_all_items(Owner& owner);
  void grant_wait(Owner& owner, Stamp now);
  void touch(Lock& lock);
  void tag_change(const Lock& lock);
  void drop_if_unused(const Lock& lock);
  void grant_waiters(const ApplyContext& context);
  void grant_waiters(Lock& lock, const ApplyContext& context);

  // The steps of an acquire.
  [[nodiscard]] bool is_retry_of_granted_wait(const Acquire& command, const Owner& owner) const;
  void find_requested_locks(const Acquire& command);
  void create_missing_locks(const Acquire& command);
  [[nodiscard]] Status check_acquire(const Acquire& command, const Owner* owner) const;
  [[nodiscard]] static Status check_item(const Acquire::Item& item, const Owner* owner,
                                         const Lock* lock);
  [[nodiscard]] Status check_queue_limits() const;
  [[nodiscard]] bool can_grant_now(const Acquire& command, const Owner* owner) const;
  [[nodiscard]] Answer grant(Owner& owner, const Acquire& command, Stamp now);
  // Queues the wait, or rejects it if it would cause a deadlock.
  // REQUIRES: the items, start time and deadline of `wait` are set.
  [[nodiscard]] Answer begin_wait(Owner& owner, Wait wait, Duration lease);
  [[nodiscard]] Answer repeat_wait(Owner& owner, Duration wait, Duration lease, Stamp now);
  [[nodiscard]] Answer arm_wait(Owner& owner, Duration lease, Stamp now);
  [[nodiscard]] static Answer queued_result(const Owner& owner);
  [[nodiscard]] static uint64_t count_waiters_ahead(const Owner& owner);

  bool on_header(std::string_view header) override;
  bool on_restored(std::string_view key, std::string_view record) override;
  [[nodiscard]] bool restore_owner(std::string_view key, std::string_view record);
  [[nodiscard]] bool restore_wait(Owner& owner, const std::vector<WaitItemRecord>& items);
  [[nodiscard]] bool restore_hold(std::string_view key, std::string_view record);
  void check_owner(const Owner& owner) const;
  void check_lock(const Lock& lock) const;

  Table table_;
  ReplicatedCounters counters_;
  // The members from here on are not in snapshots: they are rebuilt from the table, or are local.
  DeadlineQueue timers_;
  Owners owners_;
  Locks locks_;
  size_t hold_count_ = 0;
  // The total length of the queues. It counts toward limits::kLockHoldsMax, because one release
  // can turn all these entries into holds.
  size_t queued_count_ = 0;
  std::map<Ticket, Owner*> waiting_;
  std::map<std::pair<std::string_view, DomainId>, Owner*> waiting_by_name_;  // the same, by name
  uint64_t wake_count_ = 0;
  std::string last_deadlock_;
  HoldTimes hold_times_;
  state::ChangeTags change_tags_;
  std::vector<Lock*> touched_locks_;  // locks whose waiters the current command may have unblocked
  // While an Acquire is applied, this has one pointer for each requested lock. The pointer is null
  // if the lock does not exist yet.
  std::vector<Lock*> requested_locks_;
  std::string record_buffer_;    // scratch buffer for encoding
  uint64_t command_number_ = 0;  // counts the commands that this process has applied
  mutable state::YieldCounter yields_;
  mutable WaitGraph wait_graph_{yields_};
};

static_assert(Machine<State>);

}  // namespace quorate::service::lock
