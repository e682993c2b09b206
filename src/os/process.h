// SPDX-License-Identifier: Apache-2.0
// The resources of this process and machine: memory limits, heap tuning, mapped files, sync
// latency, disk space and usage statistics.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::os {

// The memory of the machine, or less if a control group of this process has a limit, as in a
// container or under systemd's MemoryMax. `root` is the directory that contains proc/ and sys/.
[[nodiscard]] uint64_t memory_for_process(const std::string& root = "");

// Stops malloc from returning freed memory to the system. By default it trims the unused end of the
// heap within a single free(), which blocks the loop for many milliseconds after a million keys
// have expired.
//
// This affects the whole process. Call it before the loops start, and never from a library.
void keep_freed_memory();

// Raises the soft limit on file descriptors, which is often only 1,024, to the hard limit. A
// library must not call this: its host may use select(), which cannot handle higher descriptors.
void raise_descriptor_limit();
// Returns the soft limit on file descriptors.
[[nodiscard]] uint64_t descriptor_limit();

// Returns the free pages of the heap to the system, like malloc_trim(). It works in
// steps, because malloc_trim() blocks for 80 ms after 10 million records were deleted. Each step
// allocates free blocks and releases their pages with madvise(). The blocks stay allocated until
// the sweep ends, so that malloc does not hand out the same ones again.
//
// It must be used on the main thread. The heaps of other threads are not affected.
class HeapTrimmer {
 public:
  HeapTrimmer() = default;
  HeapTrimmer(const HeapTrimmer&) = delete;
  HeapTrimmer& operator=(const HeapTrimmer&) = delete;
  ~HeapTrimmer();

  // Releases up to 8 MiB, which takes a few milliseconds. Returns false when the sweep is complete.
  [[nodiscard]] bool step();

 private:
  std::vector<std::unique_ptr<char[]>> blocks_;
  size_t block_bytes_ = 1024 * 1024;
};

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
  Duration user;  // CPU time
  Duration system;
  uint64_t descriptors = 0;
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
