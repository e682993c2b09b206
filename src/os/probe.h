// SPDX-License-Identifier: Apache-2.0
// Measurements of this machine and process: the time of one sync of a disk, by which every durable
// figure is judged, and the resources that the process uses.
#pragma once

#include <cstdint>
#include <string>

#include "base/status.h"
#include "base/time.h"

namespace quorate::os {

struct SyncProbe {
  int samples = 0;
  Duration p50;
  Duration p90;
  Duration p99;
};

// Overwrites 4 KiB and calls fdatasync, `samples` times, within a written file of 1 MiB that is
// created in `directory` and removed afterwards. Blocks. REQUIRES: samples > 0.
[[nodiscard]] Result<SyncProbe> measure_sync(const std::string& directory, int samples);

struct ProcessUsage {
  int pid = 0;
  uint64_t resident_bytes = 0;
  Duration user;  // CPU time
  Duration system;
  uint64_t descriptors = 0;
};

struct DiskSpace {
  uint64_t free_bytes = 0;  // for users other than root
  uint64_t total_bytes = 0;
};
// The space of the file system that has the directory.
[[nodiscard]] Result<DiskSpace> disk_space(const std::string& directory);

// Values that cannot be read are zero.
[[nodiscard]] ProcessUsage process_usage();

}  // namespace quorate::os
