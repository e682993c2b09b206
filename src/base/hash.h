// SPDX-License-Identifier: Apache-2.0
// Hash functions. The results of crc16() and hash64() must never change, because the placement of
// keys and the digests that replicas compare depend on them. KeyedHash is for in-memory hash
// tables, and gives different results in each process.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

namespace quorate {

// CRC16 (XMODEM), which Redis Cluster uses for hash slots.
[[nodiscard]] uint16_t crc16(std::string_view bytes);

inline constexpr uint32_t kSlots = 16384;

// The hash slots are divided into `partitions` contiguous, nearly equal ranges, for example one per
// Raft group. partition_of_slot() returns the range that contains a slot. first_slot_of() returns
// the first slot of a range, or kSlots after the last range. REQUIRES: slot < kSlots and shares <=
// kSlots.
[[nodiscard]] constexpr uint32_t partition_of_slot(uint32_t slot, uint32_t partitions) {
  return static_cast<uint32_t>(uint64_t{slot} * partitions / kSlots);
}
[[nodiscard]] constexpr uint32_t first_slot_of(uint32_t partition, uint32_t partitions) {
  return static_cast<uint32_t>((uint64_t{partition} * kSlots + partitions - 1) / partitions);
}

// Returns the hash slot of a key. As in Redis Cluster, if the key contains a non-empty {hash tag},
// only the tag is hashed.
[[nodiscard]] uint16_t slot_of(std::string_view key);

// A fast, non-cryptographic 64-bit hash for digests. It is easy to construct inputs that collide
// with every seed, so a hash table whose keys come from clients must use KeyedHash instead.
[[nodiscard]] uint64_t hash64(std::string_view bytes, uint64_t seed = 0);

// A fast hash that depends on a random secret of the process, so that a client cannot choose keys
// that all fall into one bucket of a table (hash flooding). Neither its values nor the order of the
// buckets may affect the state or any reply.
class KeyedHash {
 public:
  KeyedHash();

  [[nodiscard]] uint64_t operator()(std::string_view bytes) const;
  [[nodiscard]] uint64_t operator()(uint64_t number) const;

 private:
  std::array<uint64_t, 3> secret_;
};

}  // namespace quorate
