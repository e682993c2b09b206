// SPDX-License-Identifier: Apache-2.0
// BlockedPop: one blocking command, such as BLPOP or XREAD BLOCK. WaitQueues: this node's blocked
// commands, with one queue per key. UnackedPops: tracks popped elements until their replies have
// reached the clients.
//
// A blocked command may run several times in its Raft group; each run is an "attempt". An attempt
// that will probably find nothing is sent as a read-only query, which writes nothing to the log.
//
//                    found nothing              a key has changed
//   kFirstAttempt  ---------------->  kWaiting  ----------------->  kRetrying
//        |                               |      <-----------------      |
//        |                               |        found nothing         |
//        | reply                         | timeout, unblock(),          | reply
//        |                               v abandon()                    |
//        +--------------------------->  kDone  <------------------------+
//
// XREADGROUP with CLAIM is also retried by a timer, when a pending entry has become idle enough.
//
// An attempt in flight cannot be cancelled. If the command times out or is unblocked meanwhile, the
// client still gets any element that the attempt has popped.
//
// Invariants:
//   1. No wakeup is lost. A command joins the queues of its keys before its first attempt, and the
//      ChangeFeed reports every change after the revision of that attempt.
//   2. The clients of one node are served in the order of their arrival.
//   3. A popped element is delivered at least once. The pop becomes final once the reply has
//      reached the client's machine and this node has run for one more second. If that does not
//      happen, the group puts the element back. The extra second protects a client that crashes
//      together with the node before it has stored the element.
#pragma once

#include <algorithm>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "resp/client/backend.h"
#include "resp/client/login_state.h"
#include "resp/client/pipeline.h"
#include "resp/protocol/connection.h"
#include "resp/pubsub/feed.h"

namespace quorate::resp {

class BlockedPop;

// The state that a connection keeps from one blocking pop to the next.
struct ConnectionPopState {
  // Returns the id of a new pop (kv::RedisBatch::pop_id). This node must acknowledge each pop once
  // the client has the reply, or the element is put back. When the Raft group applies a pop, it
  // treats the previous pop with the same `client_id` and `ack_chain_id` as acknowledged. So a
  // worker that pops in a loop needs no separate acknowledgements.
  [[nodiscard]] std::string next_id();

  uint64_t client_id = 0;   // a random id of the connection
  uint64_t process_id = 0;  // keeps ids unique if two nodes draw the same random id
  uint64_t ack_chain_id = 0;
  uint64_t attempts = 0;
  // The offset in the connection's output at which the last pop's reply ends. The reply counts as
  // delivered once the client's machine has received that many bytes.
  std::shared_ptr<const uint64_t> last_reply_end = {};
  // True if the last pop found an element without waiting. The next pop will probably succeed too,
  // so it skips the read-only query that checks for data, and goes straight to the Raft log.
  bool last_pop_did_not_block = false;
};

class UnackedPops {
 public:
  explicit UnackedPops(Backend& backend) : backend_(backend) {}

  // Starts to track a pop whose reply has just been written. Later the pop is acknowledged if the
  // reply has reached the client, and otherwise its elements are put back. REQUIRES: that reply is
  // the connection's last one.
  void add(Connection& connection, ConnectionPopState& pop_state, GroupId group,
           std::string pop_id);
  // Tells the group to put the elements of this pop back, because the client has disconnected.
  void requeue(GroupId group, const std::string& pop_id) {
    send_ack_or_requeue(group, {pop_id}, true);
  }
  // Handles the unacknowledged pops of a closed connection. A pop is acknowledged if its reply is
  // known to have arrived. Otherwise its elements are put back.
  void on_closed(const ConnectionPopState& pop_state);

 private:
  struct Pop {
    std::string id;
    std::weak_ptr<Connection> connection;
    std::shared_ptr<const uint64_t> reply_end;  // see Connection::end_of_last_reply()
    Instant ack_due_at;

    [[nodiscard]] bool is_delivered() const;
    [[nodiscard]] bool must_requeue(Instant now) const;
  };

  void ack_or_requeue_due();
  void send_ack_or_requeue(GroupId group, const std::vector<std::string>& pop_ids, bool requeues);

  Backend& backend_;
  std::map<std::tuple<uint64_t, uint64_t, GroupId>, Pop> pops_;  // by client, series and group
  bool has_timer_ = false;
};

class WaitQueues final : private ChangeFeed::Listener {
 public:
  using Queue = std::list<BlockedPop*>;
  using Queues = std::map<std::tuple<kv::KeyspaceId, std::string>, Queue, std::less<>>;
  // The positions of one command in the queues of its keys.
  using Positions = std::vector<std::pair<Queues::iterator, Queue::iterator>>;
  using Pops = std::vector<std::shared_ptr<BlockedPop>>;

  explicit WaitQueues(ChangeFeed& feed) : feed_(feed) {}
  ~WaitQueues() override;

  // Returns false if this node has no room for a command with so many keys. A few keys always fit.
  // The limit bounds the memory, and the time for which simultaneous timeouts block the event loop.
  [[nodiscard]] bool has_capacity(size_t keys) const {
    constexpr size_t kAlwaysAdmittedKeys = 64;
    constexpr size_t kPositionsMax = 500'000;
    return keys <= kAlwaysAdmittedKeys || position_count_ + keys <= kPositionsMax;
  }
  // Appends the command to the queue of each key that it reads.
  [[nodiscard]] Positions join(BlockedPop& pop, kv::KeyspaceId keyspace,
                               const redis::KeyUses& uses);
  // Removes a command from its queues. If `wakes_others` is set, returns the first waiting command
  // that remains in each of them, so that the caller can wake those.
  [[nodiscard]] Pops leave(GroupId group, const Positions& positions, bool wakes_others);
  // Subscribes to the group's changes after the revision `after`, unless this node is subscribed
  // already. Returns the revision from which the subscription reports changes. If that is later
  // than `after`, the caller may have missed a change, and must retry.
  [[nodiscard]] Revision subscribe_to_changes(GroupId group, Revision after);
  // Calls `done` once the group's changes up to `revision` have been processed, and the commands
  // waiting for them have been woken.
  // REQUIRES: subscribe_to_changes() was called for this group.
  void catch_up(GroupId group, Revision revision, UniqueFunction<void()> done) {
    feed_.wait_for_revision(group, revision, *this, std::move(done));
  }

 private:
  struct Group {
    size_t blocked_count = 0;
    std::optional<Revision> subscribed_after;
  };

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId group) override;
  void on_lost(GroupId group) override;
  [[nodiscard]] Pops pops_in(GroupId group) const;

  ChangeFeed& feed_;
  Queues queues_;
  size_t position_count_ = 0;  // the total length of queues_
  std::map<GroupId, Group> groups_;
};

class BlockedPop : public std::enable_shared_from_this<BlockedPop> {
 public:
  enum class State : uint8_t { kFirstAttempt, kWaiting, kRetrying, kDone };
  // The objects that the command uses. `connection` must own `login`, `pipeline`, `pop_state` and
  // the command itself. The command does not own the connection, which would be a reference cycle.
  // Only the callbacks that wait in the node, the ChangeFeed or a timer keep a closed connection
  // alive.
  struct Dependencies {
    Backend& backend;
    WaitQueues& queues;
    UnackedPops& unacked;
    Connection& connection;
    LoginState& login;
    Pipeline& pipeline;
    ConnectionPopState& pop_state;
  };
  // Called when the command ends. It must write the reply, or report the failure, before it
  // returns, because the reply's position in the output is recorded right afterwards. That position
  // later tells whether the popped element has reached the client.
  using Done = UniqueFunction<void(const Status&, std::string_view reply)>;

  // `on_blocked` is called when the first attempt has found nothing.
  BlockedPop(const Dependencies& deps, const redis::Command& command,
             UniqueFunction<void()> on_blocked, Done done);

  // The object must be owned by a shared_ptr.
  void start(Arguments arguments, const redis::KeyUses& uses, uint16_t slot);
  // Ends the wait. The client gets `error` if that is not empty, and otherwise the reply for a
  // timeout.
  void unblock(std::string_view error = {});
  // Ends the wait because the client has disconnected.
  void abandon();

  [[nodiscard]] State state() const { return state_; }
  [[nodiscard]] bool is_blocked() const {
    return state_ == State::kWaiting || state_ == State::kRetrying;
  }

  // ---- for WaitQueues ---------------------------------------------------------------------------
  void record_change(Revision revision) {
    last_change_revision_ = std::max(last_change_revision_, revision);
  }
  // Runs the command again if the state is kWaiting. Normally a read-only query first checks for
  // data, to avoid a useless log entry. That query is skipped if an element has arrived, for which
  // the caller passes a claim (state/claim.h).
  void retry(std::string claim = {});
  // Ends the command with an error if the state is kWaiting.
  void fail(const Status& error);
  [[nodiscard]] GroupId group() const { return deps_.pipeline.group(); }
  [[nodiscard]] redis::Type awaited_type() const { return awaited_type_; }

 private:
  // Records a request to end the wait. An attempt that is in flight cannot be cancelled, so the
  // request is remembered until that attempt has been answered.
  enum class StopRequest : uint8_t { kNone, kUnblocked, kAbandoned };

  enum class AttemptKind : uint8_t {
    kQuery,
    kWrite,
    kProbe
  };  // for kProbe, see CommandBatch::is_probe

  [[nodiscard]] bool is_behind_waiting_command() const;
  void send(AttemptKind attempt, std::string claim = {});
  void pop_after_earlier_commands(Revision revision);
  void on_attempt_result(const Status& status, const kv::RedisBatchResult& result);
  void begin_timeout(uint64_t millis);
  void set_retry_timer(uint64_t millis);
  void wait(const kv::RedisBatchResult& result);
  void end_if_waiting();
  void end(const Status& status, std::string_view reply);

  const Dependencies deps_;
  const redis::Command& command_;
  const redis::Type awaited_type_;
  UniqueFunction<void()> on_blocked_;
  Done done_;

  State state_ = State::kFirstAttempt;
  StopRequest stop_request_ = StopRequest::kNone;
  uint16_t slot_ = 0;
  std::string encoded_command_;  // the encoded command
  std::string pop_id_;           // the kv::RedisBatch::pop_id of the last attempt
  std::string claim_;            // that of the last attempt
  WaitQueues::Positions positions_;
  std::string timeout_reply_;
  std::string error_reply_;  // if not empty, it is sent instead of timeout_reply_
  Instant started_at_;  // the timeout counts from here, not from the arrival of a pipelined command
  env::TimerId timeout_timer_ = env::TimerId::kNone;
  env::TimerId retry_timer_ = env::TimerId::kNone;
  // The revision at which one of the command's keys last changed. If an attempt ran at an earlier
  // revision, the command must retry.
  Revision last_change_revision_;
};

}  // namespace quorate::resp
