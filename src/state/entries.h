// SPDX-License-Identifier: Apache-2.0
// Entries: a key and a record in one block of a Slab; what the indexes of a Table point to.
//
//   entry = key length u24, record length u24, key, record
#pragma once

#include <cstdint>
#include <cstring>
#include <string_view>

#include "base/assert.h"
#include "state/slab.h"

namespace quorate::state {

using Ref = Slab::Ref;

// A record in two parts, so that a machine's own header need not be joined with a value first.
struct RecordParts {
  std::string_view head;
  std::string_view body;
  [[nodiscard]] size_t size() const { return head.size() + body.size(); }
};

class Entries {
 public:
  static constexpr size_t kKeyBytesMax = 0xff'ffff;

  [[nodiscard]] Ref make(std::string_view key, const RecordParts& record) {
    ASSERT(key.size() <= kKeyBytesMax);
    const Ref ref = slab_.allocate(kHeaderBytes + key.size() + record.size());
    char* const at = slab_.at(ref);
    copy(at + kHeaderBytes, key);
    fill(at, static_cast<uint32_t>(key.size()), record);
    return ref;
  }

  // Replaces the record in its block if it fits there; false if it needs another block. REQUIRES:
  // the parts do not lie in this entry.
  [[nodiscard]] bool assign(Ref ref, const RecordParts& record) {
    char* const at = slab_.at(ref);
    const Sizes sizes = sizes_at(at);
    const size_t now = kHeaderBytes + sizes.key + sizes.record;
    const size_t then = kHeaderBytes + sizes.key + record.size();
    if (now != then && Slab::capacity(now) != Slab::capacity(then)) {
      return false;
    }
    fill(at, sizes.key, record);
    return true;
  }

  void free(Ref ref) {
    const Sizes sizes = sizes_at(slab_.at(ref));
    slab_.free(ref, kHeaderBytes + sizes.key + sizes.record);
  }
  void clear() { slab_.clear(); }

  [[nodiscard]] std::string_view key(Ref ref) const {
    const char* const at = slab_.at(ref);
    return {at + kHeaderBytes, sizes_at(at).key};
  }
  [[nodiscard]] std::string_view record(Ref ref) const {
    const char* const at = slab_.at(ref);
    const Sizes sizes = sizes_at(at);
    return {at + kHeaderBytes + sizes.key, sizes.record};
  }
  void prefetch(Ref ref) const { slab_.prefetch(ref); }
  void prefetch_room() const { slab_.prefetch_room(); }
  void prefetch_block() const { slab_.prefetch_block(); }
  [[nodiscard]] size_t memory_bytes() const { return slab_.memory_bytes(); }
  void check_invariants() const { slab_.check_invariants(); }

 private:
  static constexpr size_t kHeaderBytes = 6;
  struct Sizes {
    uint32_t key;
    uint32_t record;
  };

  // The two words overlap, so that each length takes one load.
  static Sizes sizes_at(const char* at) {
    Sizes words{};
    std::memcpy(&words.key, at, sizeof(words.key));
    std::memcpy(&words.record, at + 2, sizeof(words.record));
    return {words.key & uint32_t{kKeyBytesMax}, words.record >> 8};
  }
  static void copy(char* to, std::string_view bytes) {
    if (!bytes.empty()) {
      std::memcpy(to, bytes.data(), bytes.size());
    }
  }
  static void fill(char* at, uint32_t key_bytes, const RecordParts& record) {
    ASSERT(record.size() <= kKeyBytesMax);
    const uint64_t sizes = record.size() << 24 | key_bytes;
    std::memcpy(at, &sizes, kHeaderBytes);
    char* const to = at + kHeaderBytes + key_bytes;
    copy(to, record.head);
    copy(to + record.head.size(), record.body);
  }

  Slab slab_;
};

}  // namespace quorate::state
