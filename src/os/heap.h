// SPDX-License-Identifier: Apache-2.0
// Heap: how much memory the process may use, and what its allocator does with memory that was
// freed.
//
// By default, the allocator returns the end of its heap to the system as soon as it is unused, all
// of it within a single free(). After a million keys have expired, that call blocks the loop for
// many milliseconds. If the memory is kept, freeing costs nothing, and the next keys reuse it.
#pragma once

#include <cstdint>

namespace quorate::os {

// The memory of the machine, or less if the control group of its container has a limit.
[[nodiscard]] uint64_t memory_for_process();

// For the whole process and for good; before its loops begin. A library does not do so: the heap is
// its program's.
void keep_freed_memory();

// Returns the unused pages of the heap to the system. This blocks for about a millisecond for each
// 10 MiB that were freed since the last call.
void return_freed_memory();

}  // namespace quorate::os
