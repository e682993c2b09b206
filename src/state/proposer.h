// SPDX-License-Identifier: Apache-2.0
// Proposer: the interface through which a service's Api submits commands and queries to the Raft
// groups. The node implements it, so that services do not depend on src/node. Everything runs on
// the event loop's thread, including the callbacks. A callback may run before the call returns (a
// read under the leader's lease), so callers must be prepared for that.
#pragma once

#include <cstdint>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/machine.h"

namespace quorate::state {

// Says which replica produced an answer, and how stale the answer may be.
struct AnswerOrigin {
  GroupId group;
  Index index;         // the replica's applied index when it produced the answer
  Duration staleness;  // zero for linearizable answers
  NodeId node;         // the node that answered
};

// The completion callback of a command or query. `answer` is the state machine's encoded response,
// and is valid only during the callback. It is empty if `status` is an error.
using Done =
    UniqueFunction<void(const Status& status, std::string_view answer, const AnswerOrigin&)>;

struct Command {
  GroupId group;
  ServiceId service = {};
  SessionId session;      // zero or kOwnSession; only a node sets other values (slots.h)
  uint64_t sequence = 0;  // the deduplication slot and its generation; see SessionSlot in slots.h
  std::string_view body;  // copied before propose() returns
  Duration timeout = Duration::seconds(10);
  IdempotencyKey key = {};  // none: not deduplicated by key
  uint8_t level = 0;        // the format level that the command needs; see kFormatLevel
  // True if the node needs the command for its own work, so that no client's rights are involved.
  bool is_internal = false;
  NodeId origin_node = {};      // the peer that has forwarded it; only a node sets this
  std::string_view claim = {};  // an encoded Claim (claim.h), or empty; copied like `body`
};

enum class Consistency : uint8_t {
  kLinearizable,  // uses the leader's lease, or else a quorum round
  kFollower,      // linearizable, served by this replica after asking the leader for the index
  kBounded,   // this replica, if provably no staler than `staleness_bound`; else as kLinearizable
  kEventual,  // this replica, however stale
};

struct ReadMode {
  Consistency consistency = Consistency::kLinearizable;
  Duration staleness_bound;
  // Subscribes this node to the changes of the node that answers. Only a node sets this.
  bool wants_notification = false;
  // If true, a node that cannot reach a quorum may serve a stale value, provided that its operator
  // has enabled `minority_reads`.
  bool allows_minority = false;
};

// The mode for a key read whose client has not asked for a consistency level.
inline constexpr ReadMode kUnspecifiedRead = {Consistency::kLinearizable, {}, false, true};

struct Query {
  GroupId group;
  ServiceId service = {};
  ReadMode mode;
  std::string_view body;  // copied if the query is queued or forwarded
  Duration timeout = Duration::seconds(10);
  // If reads queue up, each user gets an equal share. See user_hash_of().
  uint32_t user_hash = 0;
  bool is_internal = false;  // see Command::is_internal
};

// Direct read access to a local state machine. It is valid only on this thread, and only until the
// current iteration of the event loop ends.
struct LocalReadView {
  const AnyMachine* machine = nullptr;  // null: not possible here and now; use query()
  Stamp now;  // read_local() sets it even without `machine`, provided that the node has a replica
  AnswerOrigin origin;
  // If the read finds a key that has expired after this time, the caller must discard the result
  // and use query(). See AnyMachine::take_observed_expiry().
  Stamp expiry_final_until = Stamp::never();
};

// LeaderContact says whether this node hears from a leader of a group.
enum class LeaderContact : uint8_t {
  kConfirmed,
  kUnconfirmed,  // for example during an election; clients keep waiting
  kLost,         // for ten seconds; waiting clients must end, so that they can try another node
};

// The result of Proposer::observe(). If `machine` is null, the state must be read with query().
// `now` is set even then, and listeners are yet to be notified of all entries after `origin.index`.
struct ObservedGroup : LocalReadView {
  LeaderContact contact = LeaderContact::kConfirmed;

  [[nodiscard]] bool is_lost() const { return contact == LeaderContact::kLost; }
};

// The error for the clients that wait in a lost group.
[[nodiscard]] inline Status lost_group_error(Code code = Code::kUnavailable) {
  return Status(code, "this node has not heard from a leader for ten seconds; try another node");
}

// A listener is notified of the entries of this node's replicas, and of those of observed groups.
class AppliedListener {
 public:
  virtual ~AppliedListener() = default;
  // Called at the end of an iteration of the event loop. It may call the Proposer. For an observed
  // group, it is also called once a second with empty `changes`. That is the time to repeat a query
  // that has failed.
  virtual void on_applied(GroupId group, const GroupChanges& changes) = 0;
};

class Proposer {
 public:
  virtual ~Proposer() = default;
  virtual void propose(const Command& command, Done done) = 0;
  // Like propose(), but tries again whenever the command's log entry had no budget left for it.
  // This is for cleanup that no client would retry, such as cancelling the wait of a client that
  // has left.
  void propose_despite_overload(Command command, Done done);
  virtual void query(const Query& query, Done done) = 0;
  // Sends a client heartbeat: a query that also renews the leases that it names. The leader answers
  // it and records the renewal only in memory. If the answer is ok, no leader, present or future,
  // will expire these leases until their full duration has passed since this call.
  virtual void heartbeat(const Query& heartbeat_query, Done done) {
    query(heartbeat_query, std::move(done));
  }
  // Registers a listener that is called after entries have been applied. REQUIRES: the listener is
  // not yet registered, and is removed before it is destroyed. The default implementation never
  // calls the listener.
  virtual void add_listener(AppliedListener&) {}
  virtual void remove_listener(AppliedListener&) {}
  // For clients that wait: returns the group's state, and makes sure that the listeners are
  // notified of its later changes, with or without a local replica. That lasts as long as somebody
  // calls observe() again after each notification with empty changes.
  [[nodiscard]] virtual ObservedGroup observe(GroupId group, ServiceId service) {
    return {read_local(group, service, {Consistency::kEventual, {}})};
  }
  // Reports that background work has failed and will be retried. `work` must be a one-word string
  // literal; it names the work in the log and in a metric.
  virtual void report_retry(std::string_view /*work*/, const Status&) {}
  // Returns the format level (see kFormatLevel) at which the cluster operates, as far as this node
  // knows. It is set when the cluster is created, and raised when an upgrade is finalized.
  // propose() rejects commands that need a higher level.
  [[nodiscard]] virtual uint8_t active_level() const { return kFormatLevel; }
  // True if most nodes' system clocks have jumped, so that their median is now far from the time
  // that the cluster uses. Requests with an absolute expiry time must then be rejected, because the
  // data would expire too early or too late.
  [[nodiscard]] virtual bool is_clock_skewed() const { return false; }
  // The round trip to the farthest node, for scaling timeouts. Zero within one data center.
  [[nodiscard]] virtual Duration round_trip() const { return {}; }
  // True while the node is short of memory, and must reject commands that may enlarge this
  // service's state.
  [[nodiscard]] virtual bool is_short_of_memory(ServiceId) const { return false; }
  // The error for such a command. Its message names the cause if the node knows it.
  [[nodiscard]] virtual Status memory_shortage_error(ServiceId) const {
    return Status(Reason::kOutOfMemory);
  }
  // A node may exceed its memory limit by a reserve, for commands such as LMOVE that add a little
  // data but are needed to drain queues. Returns true if some of that reserve is left.
  [[nodiscard]] virtual bool has_memory_reserve() const { return false; }
  // Returns an error while a node is close to its limit. Commands that lengthen a backlog of jobs
  // must then be rejected, because the workers that drain it need the remaining room.
  [[nodiscard]] virtual Status check_room_for_producers() const { return Status::success(); }
  // Gives direct access to the local state machine, without a copy or a callback, if `mode` can be
  // satisfied right now. Otherwise the result's `machine` is null, and the caller must use query().
  [[nodiscard]] virtual LocalReadView read_local(GroupId group, ServiceId service,
                                                 ReadMode mode) = 0;
  // Gives access to the state machine only if this node leads the group. It is meant for background
  // work that only one node should do. No lease is required, so the state may be stale.
  [[nodiscard]] virtual LocalReadView read_if_leader(GroupId group, ServiceId service) {
    return read_local(group, service, {});
  }
  // Data groups are numbered 1..groups(); group 0 is the meta group.
  [[nodiscard]] virtual uint32_t groups() const = 0;
  [[nodiscard]] virtual GroupId group_of_slot(uint16_t slot) const = 0;
};

}  // namespace quorate::state
