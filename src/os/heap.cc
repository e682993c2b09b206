// SPDX-License-Identifier: Apache-2.0
#include "os/heap.h"

#include <malloc.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <memory>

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

void return_freed_memory() { ::malloc_trim(0); }

}  // namespace quorate::os
