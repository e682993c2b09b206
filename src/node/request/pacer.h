// SPDX-License-Identifier: Apache-2.0
// LargeRequestPacer: throttles requests that make a node write, copy or send megabytes, to protect
// the latency of other clients. Small requests pass at once, unless a command on the same keys is
// waiting. A node has three queues (HeavyCommandQueue), named kClientWrites, kLeaderLog and kReads.
// Requests pass through them as follows:
//
//   command of a client --> kClientWrites --+--> this node leads --> kLeaderLog --> its group
//                                            \--> the link to the leader --> kLeaderLog there
//   query of a client ----> kReads, here or, if this node has no replica, where it is served
//
// The queue kClientWrites keeps a node's clients from exhausting that node's network links and
// memory. The queue kLeaderLog protects a leader, which may get a large command from every node at
// once. With a single queue for both purposes, two nodes that forward to each other would deadlock:
// each would hold back the other node's command until its own command had finished.
//
// A command that waits here has not been proposed yet. If its deadline passes, it fails with
// kInflightTimeout and has no effect.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "base/time.h"
#include "node/request/forward.h"
#include "node/runtime/context.h"
#include "node/runtime/options.h"
#include "state/proposer.h"

namespace quorate::node {

// One queue of the LargeRequestPacer. It decides when this node may send a heavy command. A
// command is heavy if it makes each replica write or copy megabytes, such as an APPEND to a large
// value.
//
// A replica applies a command in one step, and all other clients wait meanwhile. So the node leaves
// pauses between heavy commands, however many clients send them. Small commands overtake the
// waiting ones, unless they touch the same keys.
//
// The pause after a command grows with the time that the command took, because a slow disk or a
// busy machine delays other clients as well.
//
// The class is pure: the caller passes in the time.
class HeavyCommandQueue {
 public:
  // A command counts as heavy if it makes a replica write or copy at least this many bytes. Smaller
  // commands wait only behind commands on the same keys. The threshold is just high enough that a
  // batch of pipelined Redis commands (src/resp/client/pipeline.cc) is not heavy because of its
  // size.
  static constexpr uint64_t kHeavyBytes = 1'250'000;
  // The maximum rate at which this node's heavy commands may make replicas write or copy bytes. A
  // replica copies several GiB per second, so even several nodes use only a small share of its
  // time.
  static constexpr uint64_t kBytesPerSecond = 256 * 1024 * 1024;
  // The maximum number of bytes that the heavy commands in flight may write or copy in total. A
  // larger command is still sent, but alone. The limit keeps large entries from piling up in the
  // log when the network or a disk is slow.
  static constexpr uint64_t kHeavyInflightBytesMax = 8 * 1024 * 1024;
  // The limit on the total size of waiting commands; further ones are rejected. It is one second of
  // work at kBytesPerSecond.
  static constexpr uint64_t kWaitingBytesMax = 256 * 1024 * 1024;
  // The node pauses after each heavy command, so that other clients get a turn. After a command of
  // kHeavyInflightBytesMax bytes, the pause is as long as the command took, and after a smaller
  // command it is proportionally shorter. This is the upper limit.
  static constexpr Duration kPauseMax = Duration::millis(250);
  // kFullPause selects the normal pause between heavy commands (see kPauseMax), and kHalfPause
  // halves it. The leader's queue uses kHalfPause, because its commands were already throttled on
  // the nodes that received them from clients.
  enum class PauseLength : uint8_t { kFullPause = 1, kHalfPause = 2 };
  // The bytes in flight are limited for all groups together (kHeavyInflightBytesMax). A command
  // without a result stops counting after this time, so that a group without a majority cannot
  // block others.
  static constexpr Duration kInflightTimeout = Duration::seconds(1);

  struct Command {
    GroupId group = {};
    TouchedKeys touched_keys = {};  // the keys that it may change
    uint64_t cost_bytes = 0;        // the bytes that each replica writes and copies
    uint64_t size = 0;              // the memory that it needs while it waits
    uint32_t user = 0;      // see Query::user_hash; zero for all writes, which must stay in order
    Instant deadline = {};  // it is rejected if it cannot be sent before this time
    // Called exactly once: with success when the command may be sent, or with an error if it is
    // rejected. After a success, pass `command_id` to on_finished() when the command has finished.
    UniqueFunction<void(const Status&, uint64_t command_id)> on_release = {};
  };

  [[nodiscard]] bool is_idle() const { return waiting_.empty(); }
  // True if a waiting command may change one of these keys, or if there are too many to compare.
  [[nodiscard]] bool has_conflict(GroupId group, const TouchedKeys& touched_keys) const;
  // Queues the command until advance() releases it, or rejects it if the queue is full. Users take
  // turns, and the commands of one user keep their order.
  void add(Command command);
  // Releases the commands that may be sent now, and fails those that have waited too long.
  void advance(Instant now);
  // Returns when advance() should be called next. add() and on_finished() may change that time.
  [[nodiscard]] Instant next_wakeup(Instant now) const;
  // Reports that the command with this number has finished.
  void on_finished(uint64_t command_id, Instant now, PauseLength length = PauseLength::kFullPause);

 private:
  struct WaitingCommand : Command {
    uint64_t round;  // a user has at most one command in each round
  };
  struct SentCommand {
    uint64_t command_id;
    uint64_t cost_bytes;
    Instant sent_at;
  };

  void fail_expired(Instant now);
  void expire_inflight(Instant now);
  [[nodiscard]] bool can_release(uint64_t cost_bytes, Instant now) const;
  [[nodiscard]] uint64_t mark_sent(uint64_t cost_bytes, Instant now);

  std::deque<WaitingCommand> waiting_;  // sorted by round
  uint64_t round_ = 0;                  // the round of the command that was released last
  uint64_t waiting_bytes_ = 0;
  std::vector<SentCommand> inflight_;
  uint64_t last_command_id_ = 0;
  Instant next_release_at_;  // the earliest time for the next heavy command
};

class LargeRequestPacer {
 public:
  class Delegate {
   public:
    [[nodiscard]] virtual bool is_leader(GroupId group) const = 0;
    // Returns the local replica's state machine, which may be stale, for estimating costs. The
    // result is empty if this node has no replica. With `require_idle`, it is also empty while a
    // long-running command is only partly applied.
    [[nodiscard]] virtual state::LocalReadView peek(GroupId group, state::ServiceId service,
                                                    bool require_idle) = 0;
    // Resumes a request that has finished waiting. The host must eventually call `request->done`.
    virtual void resume_request(std::unique_ptr<ForwardedRequest> request) = 0;

   protected:
    ~Delegate() = default;
  };

  LargeRequestPacer(Context& context, Delegate& delegate)
      : context_(context), delegate_(delegate) {}
  ~LargeRequestPacer();
  LargeRequestPacer(const LargeRequestPacer&) = delete;
  LargeRequestPacer& operator=(const LargeRequestPacer&) = delete;

  // try_defer() returns false if the request need not wait; the caller then runs the request and
  // keeps `done`. If the result is true, the LargeRequestPacer has taken over the request and
  // `done`. The LargeRequestPacer calls Delegate::resume_request() when the request may proceed,
  // possibly before try_defer() returns.
  [[nodiscard]] bool try_defer(const state::Command& command, state::Done& done);
  [[nodiscard]] bool try_defer(const state::Query& query, state::Done& done);
  // The overload of try_defer() for a request that another node has forwarded.
  [[nodiscard]] bool try_defer(ForwardedRequest& request);

 private:
  enum QueueKind : uint8_t { kClientWrites, kLeaderLog, kReads, kQueueCount };

  [[nodiscard]] uint64_t cost_of(const state::Command& command);
  [[nodiscard]] uint64_t cost_of(const state::Query& query, state::Done& done);
  [[nodiscard]] TouchedKeys keys_touched_by(const state::Command& command) const;
  // True if `command` must not overtake `queue`, because a command there may change one of its
  // keys.
  [[nodiscard]] bool has_conflict(QueueKind queue, const state::Command& command) const;
  [[nodiscard]] bool needs_log_pacing(const state::Command& command) const;
  void submit_to_log(std::unique_ptr<ForwardedRequest> command);
  void enqueue(QueueKind queue, std::unique_ptr<ForwardedRequest> request, uint64_t cost_bytes);
  void release(QueueKind queue, std::unique_ptr<ForwardedRequest> request, uint64_t command_id);
  // Sets the timer for the next time at which a request can be released or times out.
  void arm_timer();

  Context& context_;
  Delegate& delegate_;
  std::array<HeavyCommandQueue, kQueueCount> queues_;
  // The number of range scans in flight, indexed by group id modulo 64. A scan is throttled only if
  // another one is in flight.
  std::array<uint32_t, 64> inflight_scans_ = {};
  env::TimerId timer_ = env::TimerId::kNone;
  Instant timer_at_ = Instant::never();
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
