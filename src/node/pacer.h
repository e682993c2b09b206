// SPDX-License-Identifier: Apache-2.0
// Pacer: puts pauses between requests for which a node writes, copies or sends megabytes, so that
// other clients hardly notice them. Small requests pass at once, unless a command on the same keys
// waits. Each resource has a queue (heavy_commands.h):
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
#include <memory>

#include "node/context.h"
#include "node/forward.h"
#include "node/heavy_commands.h"
#include "state/proposer.h"

namespace quorate::node {

class Pacer {
 public:
  class Host {
   public:
    [[nodiscard]] virtual bool leads(GroupId group) const = 0;
    // The replica of this node, which may lag. It has no machine if there is none, or if a command
    // has paused in it and `must_rest` is set.
    [[nodiscard]] virtual service::LocalRead glance(GroupId group, service::ServiceId service,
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
  [[nodiscard]] bool take(const service::Command& command, service::Done& done);
  [[nodiscard]] bool take(const service::Query& query, service::Done& done);
  // The same for a command that another node has forwarded.
  [[nodiscard]] bool take(Forwarded& command);

 private:
  enum Queue : uint8_t { kClients, kLog, kReads, kQueues };

  [[nodiscard]] uint64_t work_of(const service::Command& command);
  [[nodiscard]] uint64_t work_of(const service::Query& query, service::Done& done);
  [[nodiscard]] TouchedKeys touched_by(const service::Command& command) const;
  // True if a command in the queue may change the same keys.
  [[nodiscard]] bool holds(Queue queue, const service::Command& command) const;
  [[nodiscard]] bool must_enter(const service::Command& command) const;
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
