// SPDX-License-Identifier: Apache-2.0
// Recognizes the threads on which the library runs the application's callbacks and coroutines. A
// blocking call on such a thread could wait for work that only this thread can do.
#pragma once

#include "base/status.h"
#include "quorate/task.h"

namespace quorate::wire {

// Makes internal::is_event_loop_thread() return true on the calling thread.
void mark_event_loop_thread();
// Fails on an event loop thread. A blocking call must check this before it starts anything.
[[nodiscard]] Status check_may_block();

}  // namespace quorate::wire
