// SPDX-License-Identifier: Apache-2.0
// The environment of a process that runs the work of others.
#pragma once

#include <unistd.h>

#include <cstring>

namespace quorate::client {

// The kernel shows the memory in which a process got its environment as /proc/PID/environ, and a
// task or a script can read files. This moves passwords and tokens to where only getenv() finds
// them. Call it before other threads start.
inline void hide_environment() {
  for (char** each = environ; *each != nullptr; ++each) {
    char* const shown = *each;
    *each = ::strdup(shown);
    ::explicit_bzero(shown, std::strlen(shown));
  }
}

}  // namespace quorate::client
