// SPDX-License-Identifier: Apache-2.0
// The resources of this process and machine: memory limits, heap tuning, mapped files, sync
// latency, disk space and usage statistics.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>

#include "base/status.h"
#include "base/time.h"

namespace quorate::os {

// The memory of the machine, or less if a control group of this process has a limit, as in a
// container or under systemd's MemoryMax. `root` is the directory that contains proc/ and sys/.
[[nodiscard]] uint64_t memory_for_process(const std::string& root = "");

// Starts jemalloc's thread that returns freed memory to the system. Without it, free() does that
// work on the event loop, and an idle process keeps its memory. The thread does not survive fork().
// This does nothing in a program with another allocator, such as that of a sanitizer.
void start_background_purging();

// Raises the soft limit on file descriptors, which is often only 1,024, to the hard limit. A
// library must not call this: its host may use select(), which cannot handle higher descriptors.
void raise_descriptor_limit();
// Returns the soft limit on file descriptors.
[[nodiscard]] uint64_t descriptor_limit();
// Returns the number of open file descriptors, or zero if it cannot be read. Do not call this from
// a timer: before Linux 6.2, it takes several milliseconds for 10,000 descriptors.
[[nodiscard]] uint64_t open_descriptors();

// A file that is mapped into memory. Stores to it need no system call, and survive the death of the
// process.
class MappedFile {
 public:
  // Creates the file if it is missing, and extends it with zeros to `bytes`.
  [[nodiscard]] static Result<std::unique_ptr<MappedFile>> open(const std::string& path,
                                                                size_t bytes);
  ~MappedFile();
  MappedFile(const MappedFile&) = delete;
  MappedFile& operator=(const MappedFile&) = delete;

  // Blocks until all stores are durable.
  [[nodiscard]] Status sync();
  [[nodiscard]] void* data() const { return data_; }
  // Returns a hash of the file's inode number and creation time. A copy in a new file has another
  // identity, but a snapshot of the whole file system does not.
  [[nodiscard]] uint64_t identity() const { return identity_; }

 private:
  MappedFile(void* data, size_t bytes, uint64_t identity)
      : data_(data), bytes_(bytes), identity_(identity) {}

  void* const data_;
  const size_t bytes_;
  const uint64_t identity_;
};

// The sync latency of a disk, which is the baseline for the latency of every durable operation.

struct SyncLatencyStats {
  int samples = 0;
  Duration p50;
  Duration p90;
  Duration p99;
};

// Measures sync latency by overwriting 4 KiB and calling fdatasync, `samples` times. It uses a
// temporary, pre-filled file of 1 MiB in `directory`, and blocks until it is done. REQUIRES:
// samples > 0.
[[nodiscard]] Result<SyncLatencyStats> measure_sync(const std::string& directory, int samples);

struct ProcessUsage {
  int pid = 0;
  uint64_t resident_bytes = 0;
  Duration user_time;  // CPU time
  Duration system_time;
};

struct DiskSpace {
  uint64_t free_bytes = 0;  // for users other than root
  uint64_t total_bytes = 0;
};
// Returns the disk space of the file system that contains `directory`.
[[nodiscard]] Result<DiskSpace> disk_space(const std::string& directory);

// Returns the resource usage of this process. Values that cannot be read are zero.
[[nodiscard]] ProcessUsage process_usage();

}  // namespace quorate::os
