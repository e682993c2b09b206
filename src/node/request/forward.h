// SPDX-License-Identifier: Apache-2.0
// OrderedForwarder and SessionForwarder: send requests to the node that can serve them, and retry
// on failure.
//
// Any node accepts any request. If another node leads the group, the request is forwarded in one
// hop: a receiver that is not the leader responds with kNotLeader and a leader hint, and the sender
// retries there. That also holds if the receiver is deposed after it has accepted a command
// (kDeposedError). While no leader is known, the request is parked and retried until its deadline.
//
// Retries preserve the order of a group's commands. A command that must be retried waits in the
// group's queue (RetryQueue), and later commands queue up behind it. The first command is sent
// alone, as a "probe" that finds the leader. When a leader has accepted the probe, the others
// follow at once, in order. If the probe gets no response in time (for example, the leader is
// suspended), its outcome is unknown and the next command becomes the probe. The timeout is shorter
// if the probe went to a guessed node and a different node turns out to be the leader. If a
// rejection arrives for a probe that has timed out, that probe fails with kUnavailable. Later
// commands have overtaken it, so a retry would change the order.
//
//   start()       the group has no queue  send
//                 the group has a queue   append to the queue
//                 an outcome is open      append; the queue waits for the outcome
//   requeue()     command is in no log    enqueue, and send the head of the queue
//   rejected      no leader, link down    enqueue, and retry after a pause
//
// An outcome is "open" if this node was the leader and does not know yet whether its last proposals
// were committed. If a new leader overwrites those proposals, they return to the head of the queue
// and are sent again. But if this node has already forwarded a later command, the proposals fail,
// because a retry would change the order.
//
// If the link breaks after a command was sent, the command is in doubt: it may have been applied.
// Without an idempotency key it fails with kUnknownOutcome. With a key it is sent again, because
// the group deduplicates it. Groups remember keys only for a limited time, so the retry carries the
// command's age. If the retry is rejected, the first attempt may still have been applied, so the
// caller gets kUnknownOutcome and not the rejection. A command that carries a node's session id is
// retried only by that node (see SessionForwarder).
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "base/time.h"
#include "node/runtime/context.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "state/registry.h"

namespace quorate::node {

enum class ForwardKind : uint8_t {
  kCommand = 1,
  kQuery = 2,
  kHeartbeat = 3,
  kCacheFetch = 5,    // a linearizable query with a cacheable response (cache_gate.h)
  kNotification = 8,  // the changes of a group (group_monitor.h); never retried
};

// A request that is being forwarded. It owns its bytes, because it may have to be sent again.
struct ForwardedRequest {
  ForwardKind kind = ForwardKind::kCommand;
  GroupId group;
  state::ServiceId service = {};
  SessionId session;
  uint64_t sequence = 0;
  state::IdempotencyKey key;
  uint8_t level = 0;  // the format level that a replica needs to apply the command
  state::ReadMode mode;
  uint32_t user = 0;  // see Query::user_hash
  std::string body;
  std::string claim;  // see state::Command::claim
  // A message to another node carries the deadline as the remaining time, because nodes do not
  // share a monotonic clock.
  Instant deadline;
  NodeId origin_node;  // the node that forwarded the request; zero if it comes from this node
  state::Done done;
  uint32_t attempts = 0;
  Instant sent_at;  // when it was last sent to another node
  // While the leader is uncertain, only the first queued command of a group is sent, as a "probe".
  // This field is the id of that probe, or zero if the request is not a probe.
  uint64_t probe_id = 0;
  bool is_internal = false;  // see state::Command::is_internal; not sent to other nodes
  bool in_doubt = false;     // an earlier attempt may have been applied; see mark_in_doubt()
};

// These build a ForwardedRequest that owns a copy of the command's or query's body.
[[nodiscard]] std::unique_ptr<ForwardedRequest> make_forwarded(const state::Command& command,
                                                               Instant deadline, state::Done done);
[[nodiscard]] std::unique_ptr<ForwardedRequest> make_forwarded(ForwardKind kind,
                                                               const state::Query& query,
                                                               Instant deadline, state::Done done);
// Converts a request back into a Command, whose body points into `request`.
[[nodiscard]] state::Command command_of(const ForwardedRequest& request, Instant now);

struct ForwardAnswer {
  Status status;
  NodeId leader;  // with kNotLeader: the node to try next, or zero if none is known
  state::AnswerOrigin origin;
  std::string_view answer;  // points into the bytes that were passed to decode_answer()
};

[[nodiscard]] std::string encode_request(const ForwardedRequest& request, Duration remaining);
[[nodiscard]] Result<ForwardedRequest> decode_request(std::string_view bytes, Instant now);
[[nodiscard]] std::string encode_answer(const ForwardAnswer& answer);
[[nodiscard]] Result<ForwardAnswer> decode_answer(std::string_view bytes);

// Encodes a request that is addressed to a node itself and not to one of its groups; see
// RequestDispatcher::query_node().
[[nodiscard]] std::string encode_node_query(std::string_view query);
// Decodes a request that is addressed to the node itself. Returns nullopt if the bytes are
// malformed, or if the request is addressed to a group.
[[nodiscard]] std::optional<std::string_view> decode_node_query(std::string_view bytes);

// The interface through which OrderedForwarder and SessionForwarder call back into the local node.
class ForwarderDelegate {
 public:
  virtual ~ForwarderDelegate() = default;
  // Serves the request on this node if possible. If not, returns false and does not modify
  // `request`.
  [[nodiscard]] virtual bool try_serve_locally(ForwardedRequest& request) = 0;
  // Returns an error if the request must fail instead of being sent or served now.
  [[nodiscard]] virtual Status check_attempt(const ForwardedRequest&) const { return {}; }
  // has_unresolved_proposals() returns true if this node has lost the group's leadership and does
  // not yet know whether its last proposals were committed. Those proposals may need a retry, so
  // later commands should wait to keep the order. If a later command is forwarded anyway,
  // mark_overtaken() is called, and the earlier proposals are then no longer retried.
  [[nodiscard]] virtual bool has_unresolved_proposals(GroupId group) = 0;
  virtual void mark_overtaken(GroupId group) = 0;
  // The node that probably leads the group; zero if none is known.
  [[nodiscard]] virtual NodeId leader_of(GroupId group) = 0;
  [[nodiscard]] virtual bool peer_alive(NodeId) const { return true; }
  [[nodiscard]] virtual Duration round_trip() const { return {}; }
  // Returns a live node that has a replica of the group and a much shorter round trip from here
  // than the leader. Returns zero if there is no such node.
  [[nodiscard]] virtual NodeId nearer_replica_of(GroupId) { return {}; }
  // Returns a live follower of the group that is no farther away than the leader, and a different
  // one each time. Returns zero if there is no such node.
  [[nodiscard]] virtual NodeId next_follower_of(GroupId) { return {}; }
  // The nodes with a replica of the group. Used when no leader is known.
  [[nodiscard]] virtual std::vector<NodeId> replicas_of(GroupId group) = 0;
  // Sends the request and calls `done` once: with the encoded response, with kUnavailable if the
  // request was never sent, or with kUnknownOutcome if it was sent and no response arrived.
  virtual void call(NodeId target, std::string request, Duration timeout,
                    UniqueFunction<void(const Status&, std::string_view)> done) = 0;
  [[nodiscard]] virtual Instant now() const = 0;
};

// Chooses the node to which a request goes.
class TargetSelector {
 public:
  TargetSelector(ForwarderDelegate& delegate, NodeId self) : delegate_(delegate), self_(self) {}

  // Returns the node to try next: the group's leader if it is known, and otherwise a different
  // replica for each attempt. Returns zero if there is no other node to try.
  [[nodiscard]] NodeId pick_target(const ForwardedRequest& request);
  // Records that the node `target` is not the leader and has named `leader` instead. `leader` is
  // zero if that node knows no leader.
  void record_leader_hint(GroupId group, NodeId target, NodeId leader);
  void clear_leader_hint(GroupId group) { leader_hints_.erase(group); }

 private:
  ForwarderDelegate& delegate_;
  const NodeId self_;
  // Leader hints from kNotLeader responses, for groups without a replica on this node.
  std::unordered_map<GroupId, NodeId> leader_hints_;
};

class OrderedForwarder {
 public:
  OrderedForwarder(ForwarderDelegate& delegate, NodeId self)
      : delegate_(delegate), self_(self), targets_(delegate, self) {}
  OrderedForwarder(const OrderedForwarder&) = delete;
  OrderedForwarder& operator=(const OrderedForwarder&) = delete;

  void start(std::unique_ptr<ForwardedRequest> request);
  // Queues a command that this node accepted as the leader but can no longer commit. The command is
  // in no Raft log, so a retry is safe. It will be sent before the group's later commands. With
  // `to_front`, it is put at the head of the queue, and sending waits for resume() or the next
  // tick. Without `to_front`, it is appended, and sending may start at once.
  void requeue(std::unique_ptr<ForwardedRequest> request, bool to_front);
  // Resumes sending the group's queued commands. A former leader calls this once it knows whether
  // its last proposals were committed.
  void resume(GroupId group) { send_probe(group); }
  // True while commands of the group are queued here, so that a new one must queue behind them.
  [[nodiscard]] bool has_retry_queue(GroupId group) const { return retry_queues_.contains(group); }
  // Called when a group has elected or lost a leader, so that the next tick retries the waiting
  // requests.
  void on_leader_changed() { retry_at_ = Instant(); }
  // Fails all waiting requests with `status`.
  void fail_all(const Status& status);
  // Retries the requests that wait for a leader, and fails those whose deadline has passed.
  void tick(Instant now);
  [[nodiscard]] size_t waiting_count() const { return parked_.size() + queued_count_; }

 private:
  using Requests = std::deque<std::unique_ptr<ForwardedRequest>>;
  // The queue of one group's commands that wait for a retry. The first command is sent alone, as a
  // "probe" that finds the leader. The others wait until a leader has accepted it, so that they
  // cannot overtake it.
  struct RetryQueue {
    Requests waiting;
    uint64_t probe_id = 0;  // the id of the probe in flight, or zero
    NodeId guessed_leader;  // the probe's target, if it was not the known leader
    Instant probed_at;
    // The time at which the queue was paused. A former leader pauses the queue until it knows
    // whether its last proposals were committed; see has_unresolved_proposals().
    Instant paused_since = Instant::never();
  };
  enum class AttemptResult : uint8_t { kHandledLocally, kSent, kNoTargetNode };

  // Serves the request here (kHandledLocally) or sends it to another node (kSent). Returns
  // kNoTargetNode, and leaves `request` with the caller, if there is no node to send it to.
  [[nodiscard]] AttemptResult attempt_once(std::unique_ptr<ForwardedRequest>& request);
  void attempt(std::unique_ptr<ForwardedRequest> request);
  void on_answer(std::unique_ptr<ForwardedRequest> request, NodeId target, const Status& status,
                 std::string_view bytes);
  void park(std::unique_ptr<ForwardedRequest> request);
  void enqueue_for_retry(std::unique_ptr<ForwardedRequest> request, bool to_front);
  void send_probe(GroupId group);
  [[nodiscard]] bool should_pause(GroupId group, RetryQueue& retry_queue);
  void drain_retry_queue(GroupId group);
  void fail_expired(Requests& requests, Instant now);
  void tick_retry_queue(GroupId group, Instant now);
  // Returns the timeout for the probe, the queued command that is sent alone to find the leader.
  // After this timeout, the next queued command becomes the probe.
  [[nodiscard]] Duration retry_timeout(GroupId group, const RetryQueue& retry_queue);
  [[nodiscard]] bool is_probe(const ForwardedRequest& request) const;
  // Returns true if `request` is its group's probe, the command that was sent alone to find the
  // leader. In that case, also records that no probe is in flight any more.
  [[nodiscard]] bool end_probe(const ForwardedRequest& request);
  void fail_request(ForwardedRequest& request, const Status& status);

  ForwarderDelegate& delegate_;
  const NodeId self_;
  TargetSelector targets_;
  Requests parked_;  // waiting requests other than commands, whose order does not matter
  std::map<GroupId, RetryQueue> retry_queues_;  // waiting commands, in order, for each group
  size_t queued_count_ = 0;
  uint64_t last_probe_id_ = 0;
  // The ids of commands that were sent to find the leader (probes) and timed out. Later commands
  // have overtaken them, so they must not be retried.
  std::set<uint64_t> timed_out_probes_;
  Instant retry_at_;
  ObjectLifetime lifetime_;
};

// SessionForwarder: forwards the commands that carry this node's session id (kOwnSession), and
// retries them after failures. The group uses the session id to detect duplicates, so a retry never
// applies a command twice. A client of this node therefore sees a leader failover only as a delay.
//
//   start() --> a slot (state/slots.h) --> sent --> answered: the slot is free
//                       ^                    |
//                       +---- waits <--------+-- refused: nothing was done
//                                            +-- in doubt: the link broke, the node is silent, or
//                                                the leader has changed
//
// Only the response to the latest attempt counts. A node that receives a command from a
// SessionForwarder never forwards that command further. The commands need not stay in order, so
// SessionForwarder, unlike OrderedForwarder, has no queue. A command fails with kUnknownOutcome
//   - if it is in doubt at its deadline;
//   - if it is in doubt in a volatile group, once the leader has promised not to apply it later;
//   - if it was applied, but the leader caught up by snapshot and does not have the result;
//   - if two leaders died while executing it before replication, as they do with a Lua script.
//     The command may have caused the crashes.

class SessionForwarder {
 public:
  struct SessionIdentity {
    NodeId node;
    SessionId session;  // unique across all nodes and all their restarts
  };

  // The references must outlive the SessionForwarder.
  SessionForwarder(ForwarderDelegate& delegate, const state::Registry& registry, Counters& counters,
                   SessionIdentity self)
      : delegate_(delegate),
        registry_(registry),
        counters_(counters),
        self_(self),
        targets_(delegate, self.node) {}
  SessionForwarder(const SessionForwarder&) = delete;
  SessionForwarder& operator=(const SessionForwarder&) = delete;

  void start(std::unique_ptr<ForwardedRequest> request);
  // Called when a group has elected or lost a leader, so that the next tick checks which commands
  // must be sent again.
  void on_leader_changed() { next_check_at_ = Instant(); }
  void tick(Instant now);
  // Fails the commands that wait to be sent.
  void fail_waiting(const Status& status);

  [[nodiscard]] bool is_idle() const { return free_slots_.size() == slots_.size(); }

 private:
  struct RetrySlot {
    std::unique_ptr<ForwardedRequest> request;  // null: the slot is free
    state::Done done;
    uint64_t generation = 0;
    uint64_t attempt_id = 0;  // the id of the attempt in flight; zero while waiting for a retry
    NodeId target;
    uint32_t leaders_lost = 0;
  };

  void send(uint32_t slot_index);
  void on_rpc_reply(uint32_t slot_index, const Status& status, std::string_view bytes);
  void on_answer(uint32_t slot_index, const ForwardAnswer& answer);
  // Stops waiting for a response to the command in slots_[slot_index], and records that the command
  // may have been applied.
  void abandon_attempt(uint32_t slot_index, bool is_target_lost);
  void fail_command(uint32_t slot_index, const Status& status);
  void finish(uint32_t slot_index, const ForwardAnswer& answer);

  ForwarderDelegate& delegate_;
  const state::Registry& registry_;
  Counters& counters_;
  const SessionIdentity self_;
  TargetSelector targets_;
  std::vector<RetrySlot> slots_;
  // Each command in flight occupies a numbered slot, and groups store deduplication state for each
  // slot (state/slots.h). These are the free slots. The most recently freed one is reused first,
  // which keeps the number of slots small.
  std::vector<uint32_t> free_slots_;
  uint64_t last_attempt_id_ = 0;
  Instant next_check_at_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
