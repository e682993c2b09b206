// SPDX-License-Identifier: Apache-2.0
#include "os/heap.h"

#include <malloc.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <memory>
#include <utility>

#include "base/assert.h"

namespace quorate::os {

uint64_t memory_for_process() {
  uint64_t bytes = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES)) *
                   static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
  // The two files are those of cgroup v2 and v1. Inside a container, its own group is the root. The
  // limit of a service on the host itself is in a subdirectory, and is not looked up.
  for (const char* const path :
       {"/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"}) {
    const std::unique_ptr<std::FILE, int (*)(std::FILE*)> file(std::fopen(path, "r"), &std::fclose);
    unsigned long long limit = 0;
    if (file != nullptr && std::fscanf(file.get(), "%llu", &limit) == 1 && limit > 0) {
      bytes = std::min<uint64_t>(bytes, limit);
    }
  }
  return bytes;
}

void keep_freed_memory() {
  // Setting one of the two options ends the allocator's own adjustment of the other. So that one is
  // set as well, to the largest value that the allocator would choose: larger blocks are mapped and
  // unmapped one by one.
  constexpr int kMappedBytesMin = 32 * 1024 * 1024;
  const bool was_set =
      ::mallopt(M_TRIM_THRESHOLD, -1) == 1 && ::mallopt(M_MMAP_THRESHOLD, kMappedBytesMin) == 1;
  ASSERT(was_set, "both are within what the allocator takes");
}

// The sweep has made the heap a little longer, so the allocator may shorten it now.
HeapSweep::~HeapSweep() {
  ::mallopt(M_TRIM_THRESHOLD, 0);
  blocks_.clear();
  keep_freed_memory();
}

bool HeapSweep::step() {
  constexpr size_t kStepBytes = 8 * 1024 * 1024;
  constexpr size_t kSmallBlockBytes = 60 * 1024;  // fits where a chunk of a table was
  const auto page = static_cast<uintptr_t>(::sysconf(_SC_PAGESIZE));
  for (size_t bytes = 0; bytes < kStepBytes; bytes += block_bytes_) {
    const auto heap_end = reinterpret_cast<uintptr_t>(::sbrk(0));
    const auto begin = reinterpret_cast<uintptr_t>(
        blocks_.emplace_back(std::make_unique_for_overwrite<char[]>(block_bytes_)).get());
    const uintptr_t end = begin + block_bytes_;
    if (end > heap_end) {  // no unused part was large enough
      return std::exchange(block_bytes_, kSmallBlockBytes) != kSmallBlockBytes;
    }
    const uintptr_t first = (begin + page - 1) / page * page;
    if (first + page <= end) {
      ::madvise(reinterpret_cast<void*>(first), (end - first) / page * page, MADV_DONTNEED);
    }
  }
  return true;
}

}  // namespace quorate::os
