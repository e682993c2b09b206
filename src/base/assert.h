// SPDX-License-Identifier: Apache-2.0
// ASSERT is enabled in release builds, so that a broken invariant stops the process before the
// damage spreads. Use it for what our own code guarantees, never for input from a socket or a disk.
#pragma once

namespace quorate {

[[noreturn]] void assert_failed(const char* condition, const char* file, int line,
                                const char* explanation);

}  // namespace quorate

#define QUORATE_ASSERT_PICK(_1, _2, NAME, ...) NAME
#define QUORATE_ASSERT_1(condition) QUORATE_ASSERT_2(condition, "")
#define QUORATE_ASSERT_2(condition, explanation)                               \
  do {                                                                         \
    if (!(condition)) [[unlikely]] {                                           \
      ::quorate::assert_failed(#condition, __FILE__, __LINE__, (explanation)); \
    }                                                                          \
  } while (false)
#define ASSERT(...) \
  QUORATE_ASSERT_PICK(__VA_ARGS__, QUORATE_ASSERT_2, QUORATE_ASSERT_1)(__VA_ARGS__)
