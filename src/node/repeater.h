// SPDX-License-Identifier: Apache-2.0
// Repeater: forwards the commands with kOwnSession, and repeats each until it is applied exactly
// once. A client of this node notices the loss of a leader only as a pause.
//
//   start() --> a slot (state/slots.h) --> sent --> answered: the slot is free
//                       ^                    |
//                       +---- waits <--------+-- refused: nothing was done
//                                            +-- in doubt: the link broke, the node is silent, or
//                                                another one leads
//
// Only the answer to the last attempt counts. No other node passes such a command on, and commands
// keep no order, so there is no line as in forward.h. A command ends with kUnknownOutcome
//   - if it is in doubt at its deadline;
//   - if the group has applied it, but the leader came by a snapshot and lacks the answer;
//   - if it is a tried one and has lost two leaders: it may be what ends their processes.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "node/counters.h"
#include "node/forward.h"
#include "state/registry.h"

namespace quorate::node {

class Repeater {
 public:
  struct Self {
    NodeId node;
    SessionId session;  // differs between any two runs of any nodes
  };

  // The references must outlive it.
  Repeater(ForwardRoutes& routes, const state::Registry& registry, Counters& counters, Self self)
      : routes_(routes),
        registry_(registry),
        counters_(counters),
        self_(self),
        targets_(routes, self.node) {}
  ~Repeater() { *alive_ = false; }
  Repeater(const Repeater&) = delete;
  Repeater& operator=(const Repeater&) = delete;

  void start(std::unique_ptr<Forwarded> request);
  // A leader was elected or lost: the next tick looks at all commands.
  void leader_changed() { next_check_at_ = Instant(); }
  void tick(Instant now);
  // Ends the commands that have not been sent.
  void refuse_waiting(const Status& status);

  [[nodiscard]] bool is_idle() const { return free_.size() == slots_.size(); }

 private:
  struct Slot {
    std::unique_ptr<Forwarded> request;  // null: the slot is free
    state::Done done;
    uint64_t generation = 0;
    uint64_t attempt = 0;  // whose answer counts; zero: it waits to be sent
    NodeId target;
    uint32_t leaders_lost = 0;
  };

  void send(uint32_t number);
  void on_reply(uint32_t number, const Status& status, std::string_view bytes);
  void on_answer(uint32_t number, const ForwardAnswer& answer);
  // The attempt is given up, and may have been applied.
  void doubt(uint32_t number, bool is_target_lost);
  void refuse(uint32_t number, const Status& status);
  void end(uint32_t number, const ForwardAnswer& answer);

  ForwardRoutes& routes_;
  const state::Registry& registry_;
  Counters& counters_;
  const Self self_;
  Targets targets_;
  std::vector<Slot> slots_;
  std::vector<uint32_t> free_;  // the last one is taken first, so that groups see few slots
  uint64_t attempts_ = 0;
  Instant next_check_at_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::node
