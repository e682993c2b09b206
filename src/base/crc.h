// SPDX-License-Identifier: Apache-2.0
// CRC32C (Castagnoli), hardware-accelerated where the processor supports it.
#pragma once

#include <cstdint>
#include <string_view>

namespace quorate {

// Returns the checksum of `bytes`. To extend a checksum, pass the previous result as `seed`.
[[nodiscard]] uint32_t crc32c(std::string_view bytes, uint32_t seed = 0);

// The portable, table-based implementation. It is public so that tests can compare it with
// crc32c().
[[nodiscard]] uint32_t crc32c_portable(std::string_view bytes, uint32_t seed = 0);

}  // namespace quorate
