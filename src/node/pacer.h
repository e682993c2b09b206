// SPDX-License-Identifier: Apache-2.0
// Pacer: puts pauses between requests for which a node writes, copies or sends megabytes, so that
// other clients hardly notice them. Small requests pass at once, unless a command on the same keys
// waits. Each resource has a queue (HeavyCommands):
//
//   command of a client --> kClients --+--> this node leads --> kLog --> its group
//                                       \--> the link to the leader --> kLog there
//   query of a client ----> kReads
//
// kClients keeps the clients of one node from filling its links and its memory. kLog is needed as
// well, because a leader may get a large command from every node at the same time. The two cannot
// be one queue: two nodes that forward to each other would each wait for the other's outcome.
//
// A command that waits here is in no log. If its time runs out, it ends with kTimeout, and nothing
// has changed.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "node/context.h"
#include "node/forward.h"
#include "node/options.h"
#include "state/proposer.h"

namespace quorate::node {

// HeavyCommands: one queue of the Pacer. It decides when a node sends commands for which each
// replica writes or copies megabytes, such as an APPEND to a large value.
//
// A replica applies a command in one step, and everybody else waits meanwhile. So a node sends
// these commands with pauses between them, however many clients have sent them. Other commands pass
// those that wait, except for commands on the same keys: these wait behind them.
//
// The longer a command took, the longer is the pause after it: a slow disk or a busy machine delays
// others as well.
//
// Pure: time enters as data.
class HeavyCommands {
 public:
  // Commands with less work never wait, unless it is for their keys. This is just above the size of
  // what a Redis connection gathers from a pipeline (src/resp/pipeline.cc).
  static constexpr uint64_t kHeavyBytes = 1'250'000;
  // The work that this node causes in a second. A replica copies some GiB in a second, so the
  // commands of several nodes leave most of its time to others.
  static constexpr uint64_t kBytesPerSecond = 256 * 1024 * 1024;
  // The work of the commands that are under way, unless it is a single one. If the network or a
  // disk is slow, the log of a group does not fill up with large entries.
  static constexpr uint64_t kUnderWayMax = 8 * 1024 * 1024;
  // The size of the commands that wait; beyond it they are refused. A crowd of ordinary clients has
  // room: it takes a second to send so much.
  static constexpr uint64_t kWaitingBytesMax = 256 * 1024 * 1024;
  // After a command of kUnderWayMax there is a pause as long as the time that it took, and after a
  // smaller one a part of that, but never a longer one than this.
  static constexpr Duration kPauseMax = Duration::millis(250);
  // The pause may be half as long where the nodes that the commands come from have pauses, too.
  enum class Pause : uint8_t { kWhole = 1, kHalf = 2 };
  // A command without an outcome, perhaps because its group has no majority, delays others for no
  // longer than this.
  static constexpr Duration kTimeout = Duration::seconds(1);

  struct Command {
    GroupId group = {};
    TouchedKeys touched = {};  // the keys that it may change
    uint64_t work = 0;         // the bytes that each replica writes and copies
    uint64_t size = 0;         // the memory that it needs while it waits
    Instant latest = {};       // it is refused if it cannot be sent before
    // Called once: with success to send it under this number, else with the reason why it ends.
    UniqueFunction<void(const Status&, uint64_t number)> go = {};
  };

  [[nodiscard]] bool is_idle() const { return waiting_.empty(); }
  // True if a command that waits may change one of these keys.
  [[nodiscard]] bool holds(GroupId group, const TouchedKeys& touched) const;
  // The command waits until advance() lets it go, or is refused at once.
  void add(Command command);
  // Lets commands go that may be sent now, and ends those that have waited for too long.
  void advance(Instant now);
  // The time at which advance() has something to do, unless a command is added or ends before.
  [[nodiscard]] Instant next_change(Instant now) const;
  // The command with this number has an outcome.
  void ended(uint64_t number, Instant now, Pause length = Pause::kWhole);

 private:
  struct Sent {
    uint64_t number;
    uint64_t work;
    Instant at;
  };

  void end_late(Instant now);
  void forget_silent(Instant now);
  [[nodiscard]] bool may_go(uint64_t work, Instant now) const;
  [[nodiscard]] uint64_t send(uint64_t work, Instant now);

  std::deque<Command> waiting_;
  uint64_t waiting_bytes_ = 0;
  std::vector<Sent> under_way_;
  uint64_t last_number_ = 0;
  Instant free_at_;  // when the next heavy one may go
};

class Pacer {
 public:
  class Host {
   public:
    [[nodiscard]] virtual bool leads(GroupId group) const = 0;
    // The replica of this node, which may lag. It has no machine if there is none, or if a command
    // has paused in it and `must_rest` is set.
    [[nodiscard]] virtual state::LocalRead peek(GroupId group, state::ServiceId service,
                                                bool must_rest) = 0;
    // It is the request's turn. Its `done` must get the outcome.
    virtual void pass(std::unique_ptr<Forwarded> request) = 0;

   protected:
    ~Host() = default;
  };

  Pacer(Context& context, Host& host) : context_(context), host_(host) {}
  ~Pacer();
  Pacer(const Pacer&) = delete;
  Pacer& operator=(const Pacer&) = delete;

  // These return false if the request need not wait; the caller then continues with it and with
  // `done`. Otherwise they take it, and pass it to the host in its turn, perhaps at once.
  [[nodiscard]] bool try_defer(const state::Command& command, state::Done& done);
  [[nodiscard]] bool try_defer(const state::Query& query, state::Done& done);
  // The same for a command that another node has forwarded.
  [[nodiscard]] bool try_defer(Forwarded& command);

 private:
  enum Queue : uint8_t { kClients, kLog, kReads, kQueues };

  [[nodiscard]] uint64_t work_of(const state::Command& command);
  [[nodiscard]] uint64_t work_of(const state::Query& query, state::Done& done);
  [[nodiscard]] TouchedKeys touched_by(const state::Command& command) const;
  // True if a command in the queue may change the same keys.
  [[nodiscard]] bool holds(Queue queue, const state::Command& command) const;
  [[nodiscard]] bool must_enter(const state::Command& command) const;
  void enter(std::unique_ptr<Forwarded> command);
  void wait(Queue queue, std::unique_ptr<Forwarded> request, uint64_t work);
  void release(Queue queue, std::unique_ptr<Forwarded> request, uint64_t number);
  // Sets the timer for the next time at which a request may go or must end.
  void arm();

  Context& context_;
  Host& host_;
  std::array<HeavyCommands, kQueues> queues_;
  std::array<uint32_t, 64> searches_ = {};  // under way, by the last bits of their group
  env::TimerId timer_ = env::TimerId::kNone;
  Instant timer_at_ = Instant::never();
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);  // outcomes may come after its end
};

}  // namespace quorate::node
