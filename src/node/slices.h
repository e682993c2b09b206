// SPDX-License-Identifier: Apache-2.0
// Slices: the time that a group's machine gets in one turn of the loop.
//
// Short commands run on the loop's stack, and the slice ends between two of them. A long command or
// a trial runs on a fiber, and its breathe() returns to the loop when the slice is over. The next
// slice continues it there. A group has at most one such piece of work at a time.
#pragma once

#include <cstdint>
#include <memory>

#include "base/time.h"
#include "node/context.h"
#include "node/fiber.h"
#include "state/group_machine.h"

namespace quorate::node {

class Slices final : public service::Pace, private service::Breath, private Fiber::Job {
 public:
  static constexpr Duration kLength = Duration::millis(3);

  explicit Slices(Context& context) : context_(context) {}

  void begin(Instant now) {
    end_ = now + kLength;
    breaths_ = 0;
  }
  bool may_go_on() override { return context_.clock.now() < end_; }
  // Work that has paused ends its last slice, so that readers have a turn before the next pause.
  bool carry_out(service::LongWork& work) override;
  // Ends the work that has paused, if there is any: breathe() returns false until then.
  void stop();

  [[nodiscard]] bool is_paused() const { return fiber_ != nullptr; }

 private:
  void run() override { work_->run(this); }
  bool breathe() override;

  Context& context_;
  Instant end_;
  uint32_t breaths_ = 0;  // in this slice
  bool is_stopping_ = false;
  service::LongWork* work_ = nullptr;
  std::unique_ptr<Fiber> fiber_;  // on which it runs
};

}  // namespace quorate::node
