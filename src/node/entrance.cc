// SPDX-License-Identifier: Apache-2.0
#include "node/entrance.h"

#include <algorithm>
#include <string_view>
#include <utility>

namespace quorate::node {
namespace {

// Often enough that the pauses are as long as they should be.
constexpr Duration kPollInterval = Duration::millis(1);

// A command is refused if it would have less time than this, or than half of what it had, when it
// is its turn. If it were proposed, its outcome could remain unknown.
constexpr Duration kTimeToEnd = Duration::seconds(2);

}  // namespace

coherence::TouchedLines Entrance::touched_by(const service::Command& command) const {
  coherence::TouchedLines touched{.everything = rules_.empty()};
  rules_.add_touched(command.service, command.body, touched);
  return touched;
}

bool Entrance::must_wait(const service::Command& command, bool leads) const {
  return (leads && command.body.size() >= HeavyCommands::kHeavyBytes) ||
         (!pace_->is_idle() && pace_->holds(command.group, touched_by(command)));
}

void Entrance::add(const service::Command& command, service::Done done, Enter enter) {
  const uint64_t bytes = command.body.size();
  pace_->add({.group = command.group,
              .touched = touched_by(command),
              .work = bytes,
              .size = bytes,
              .latest = clock_.now() + command.timeout - std::min(command.timeout / 2, kTimeToEnd),
              .go = [pace = std::weak_ptr<HeavyCommands>(pace_), &clock = clock_,
                     group = command.group, done = std::move(done),
                     enter = std::move(enter)](const Status& status, uint64_t number) mutable {
                if (!status.ok()) {
                  done(status, {}, service::Origin{group, {}, {}, {}});
                  return;
                }
                enter([pace, &clock, number, done = std::move(done)](
                          const Status& outcome, std::string_view answer,
                          const service::Origin& origin) mutable {
                  if (const auto alive = pace.lock(); alive != nullptr) {
                    alive->ended(number, clock.now(), HeavyCommands::Pause::kHalf);
                  }
                  done(outcome, answer, origin);
                });
              }});
  poll();
}

void Entrance::poll() {
  pace_->poll(clock_.now());
  if (!pace_->is_idle() && timer_id_ == env::TimerId::kNone) {
    timer_id_ = timer_.start(clock_.now() + kPollInterval, [this] {
      timer_id_ = env::TimerId::kNone;
      poll();
    });
  }
}

}  // namespace quorate::node
