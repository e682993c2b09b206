// SPDX-License-Identifier: Apache-2.0
// Entrance: paces the large commands that this node proposes as a leader.
//
// Every node paces the commands of its own clients (paced_proposer.h), so a leader may receive a
// large one from each node at the same time. All replicas would write them to their logs in one go,
// and every other write would wait for all of them. So large commands enter one after the other,
// with pauses, in which the others have their turn (heavy_commands.h).
//
//   client of this node ---\                        /--> small: at once
//                           >--> this node leads --+
//   command of another node /                       \--> large, or on the keys of one that waits:
//                                                        when those before it have an outcome
//
// A command that waits here is in no log. If its time runs out, it ends with kTimeout, and nothing
// has changed.
#pragma once

#include <memory>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"
#include "coherence/rules.h"
#include "env/clock.h"
#include "env/timer.h"
#include "node/heavy_commands.h"
#include "state/proposer.h"

namespace quorate::node {

class Entrance {
 public:
  // Called once, unless the command is refused before. `done` must get its outcome.
  using Enter = UniqueFunction<void(service::Done done)>;

  // All must outlive it.
  Entrance(const coherence::Rules& rules, const env::Clock& clock, env::Timer& timer)
      : rules_(rules), clock_(clock), timer_(timer) {}
  ~Entrance() { timer_.cancel(timer_id_); }
  Entrance(const Entrance&) = delete;
  Entrance& operator=(const Entrance&) = delete;

  // True if the command must be added: it is large, and this node leads its group; or a command
  // that waits may change the same keys.
  [[nodiscard]] bool must_wait(const service::Command& command, bool leads) const;
  // Calls `enter` when it is the command's turn, perhaps at once.
  void add(const service::Command& command, service::Done done, Enter enter);

 private:
  [[nodiscard]] coherence::TouchedLines touched_by(const service::Command& command) const;
  void poll();

  const coherence::Rules& rules_;
  const env::Clock& clock_;
  env::Timer& timer_;
  // Commands under way hold it, too: their outcomes may come later than its end.
  const std::shared_ptr<HeavyCommands> pace_ = std::make_shared<HeavyCommands>();
  env::TimerId timer_id_ = env::TimerId::kNone;
};

}  // namespace quorate::node
