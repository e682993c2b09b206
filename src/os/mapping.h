// SPDX-License-Identifier: Apache-2.0
// The implementation of env::Mapping with mmap().
#pragma once

#include <cstdint>
#include <memory>

#include "base/status.h"
#include "env/disk.h"

namespace quorate::os {

// Maps `bytes` bytes of an open file, from `offset` on. The descriptor may be closed afterwards.
// REQUIRES: `offset` is a multiple of the page size.
[[nodiscard]] Result<std::unique_ptr<env::Mapping>> map_file(int descriptor, uint64_t offset,
                                                             uint64_t bytes);

}  // namespace quorate::os
