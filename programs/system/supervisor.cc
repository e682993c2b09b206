// SPDX-License-Identifier: Apache-2.0
#include "programs/system/supervisor.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"

namespace quorate::system {

Supervisor::Supervisor(size_t slot_count, Launcher launcher)
    : launcher_(std::move(launcher)), slots_(slot_count) {}

void Supervisor::schedule_start(size_t slot, Duration delay) {
  ASSERT(pid(slot) == 0);
  if (!is_stopping_) {
    slots_[slot].start_at = Clock::now() + std::chrono::nanoseconds(delay.nanos());
  }
}

std::vector<Supervisor::Exit> Supervisor::poll() {
  std::vector<Exit> exits;
  for (size_t number = 0; number < slots_.size(); ++number) {
    Slot& slot = slots_[number];
    if (slot.start_at.has_value() && *slot.start_at <= Clock::now()) {
      slot.start_at.reset();
      Result<Subprocess> process = launcher_(number);
      if (process.ok()) {
        slot.process = std::move(*process);
      } else {
        exits.push_back({number, process.status()});
      }
    } else if (slot.process.pid() != 0) {
      if (const std::optional<ExitStatus> status = slot.process.poll_exit()) {
        slot.process = {};
        exits.push_back({number, *status});
      }
    }
  }
  return exits;
}

void Supervisor::signal_all(int signal_number) const {
  for (const Slot& slot : slots_) {
    slot.process.signal(signal_number);
  }
}

void Supervisor::stop(int signal_number) {
  is_stopping_ = true;
  for (Slot& slot : slots_) {
    slot.start_at.reset();
  }
  signal_all(signal_number);
}

void Supervisor::kill(size_t slot) { slots_[slot] = {}; }

bool Supervisor::is_active() const {
  return std::ranges::any_of(
      slots_, [](const Slot& slot) { return slot.process.pid() != 0 || slot.start_at; });
}

}  // namespace quorate::system
