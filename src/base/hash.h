// SPDX-License-Identifier: Apache-2.0
// Stable hash functions. Placement and digests depend on their values, so they must never change.
#pragma once

#include <cstdint>
#include <string_view>

namespace quorate {

// CRC16 (XMODEM), which Redis Cluster uses for hash slots.
[[nodiscard]] uint16_t crc16(std::string_view bytes);

inline constexpr uint32_t kSlots = 16384;

// These divide the slots into contiguous, nearly equal shares. They return the share that contains
// a slot, and the first slot of a share (kSlots after the last share). REQUIRES: slot < kSlots and
// shares <= kSlots.
[[nodiscard]] constexpr uint32_t share_of_slot(uint32_t slot, uint32_t shares) {
  return static_cast<uint32_t>(uint64_t{slot} * shares / kSlots);
}
[[nodiscard]] constexpr uint32_t first_slot_of(uint32_t share, uint32_t shares) {
  return static_cast<uint32_t>((uint64_t{share} * kSlots + shares - 1) / shares);
}

// Returns the hash slot of a key. As in Redis Cluster, only a non-empty {hash tag} is hashed if the
// key has one.
[[nodiscard]] uint16_t slot_of(std::string_view key);

// A fast, non-cryptographic 64-bit hash for tables and digests. Tables with untrusted keys pass a
// random seed. That makes collisions harder to construct, but does not rule them out.
[[nodiscard]] uint64_t hash64(std::string_view bytes, uint64_t seed = 0);

}  // namespace quorate
