// SPDX-License-Identifier: Apache-2.0
// Heap: how much memory the process may use, and what its allocator does with memory that was
// freed.
//
// By default, the allocator returns the end of its heap to the system as soon as it is unused, all
// of it within a single free(). After a million keys have expired, that call blocks the loop for
// many milliseconds. If the memory is kept, freeing costs nothing, and the next keys reuse it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <vector>

namespace quorate::os {

// The memory of the machine, or less if the control group of its container has a limit.
[[nodiscard]] uint64_t memory_for_process();

// For the whole process and for good; before its loops begin. A library does not do so: the heap is
// its program's.
void keep_freed_memory();

// One pass over the unused parts of the heap, which returns their pages to the system. It works in
// steps, because malloc_trim() blocks for 80 ms after 10 million rows have gone. A step allocates
// unused blocks and empties them; they are kept to the end so that it does not get them again.
//
// For the main thread; the heaps of other threads stay as they are.
class HeapSweep {
 public:
  HeapSweep() = default;
  HeapSweep(const HeapSweep&) = delete;
  HeapSweep& operator=(const HeapSweep&) = delete;
  ~HeapSweep();

  // Takes a few milliseconds. Returns false at the end.
  [[nodiscard]] bool step();

 private:
  std::vector<std::unique_ptr<char[]>> blocks_;
  size_t block_bytes_ = 1024 * 1024;
};

}  // namespace quorate::os
