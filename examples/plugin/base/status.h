// SPDX-License-Identifier: Apache-2.0
// The plugin's own error handling. Quorate's headers do not use up this path or these macro names.
#pragma once

#include <iostream>

#if defined(ASSERT) || defined(RETURN_IF_ERROR)
#error "the headers of a library must not define these macros"
#endif

#define RETURN_IF_ERROR(result)                         \
  if (!(result).ok()) {                                 \
    std::cerr << (result).status().to_string() << "\n"; \
    return -1;                                          \
  }
