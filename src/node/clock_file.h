// SPDX-License-Identifier: Apache-2.0
// ClockFile: lets a process continue with the time of the one before it, if the machine has not
// rebooted since. Then the monotonic clock has measured the time between the two, even if the wall
// clock was changed.
//
// The file is not synced, so it is useless after a crash of the machine.
#pragma once

#include <cstdint>
#include <optional>

#include "base/status.h"
#include "base/time.h"
#include "env/disk.h"

namespace quorate::node {

class ClockFile {
 public:
  // `boot` identifies the run of the monotonic clock. If it is 0, it is unknown, and no time is
  // stored.
  ClockFile(env::Disk& disk, uint64_t boot) : disk_(disk), boot_(boot) {}

  // The time of the last process minus the monotonic clock.
  [[nodiscard]] std::optional<Duration> load();
  // Writes it if it has changed by more than a tenth of a second. Harmless if that fails.
  void save(Duration offset);

 private:
  env::Disk& disk_;
  const uint64_t boot_;
  std::optional<Duration> saved_;
};

}  // namespace quorate::node
