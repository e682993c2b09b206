// SPDX-License-Identifier: Apache-2.0
// The HyperLogLog commands. Values are strings in Redis's format, and can be copied to and from
// Redis:
//
//   value  = "HYLL", 0 dense or 1 sparse, 3 zeros, cached count u64, registers
//   dense  = 6 bits for each register, lowest bits first
//   sparse = a sequence of runs, each with one of these bit patterns:
//            00nnnnnn or 01nnnnnn nnnnnnnn   n + 1 registers that are zero
//            1vvvvvnn                        n + 1 registers with the value v + 1
//
// In Redis, PFCOUNT updates the cached count. Our PFCOUNT is read-only, so the cached count is
// never used, and is always marked as stale.
#include <algorithm>
#include <array>
#include <bit>
#include <cstring>
#include <utility>

#include "base/codec.h"
#include "redis/families.h"
#include "redis/number/estimate.h"
#include "redis/plain/parts.h"

namespace quorate::redis::plain {
namespace {

constexpr int kIndexBits = 14;
constexpr uint32_t kRegisters = 1 << kIndexBits;
constexpr uint8_t kRankMax = 64 - kIndexBits + 1;
constexpr size_t kHeaderBytes = 16;
constexpr size_t kDenseBytes = kHeaderBytes + kRegisters * 6 / 8;
constexpr size_t kSparseBytesMax = 3'000;
constexpr uint8_t kSparseRankMax = 32;
// How much one pass over all registers counts towards a command's work limit (WorkBudget).
constexpr uint64_t kStepsPerSketch = 512;

// MurmurHash64A with Redis's seed.
uint64_t murmur(std::string_view bytes) {
  constexpr uint64_t kFactor = 0xc6a4a7935bd1e995;
  const auto fold = [](uint64_t number) { return number ^ number >> 47; };
  uint64_t hash = 0xadc83b19 ^ bytes.size() * kFactor;
  Reader reader(bytes);
  while (reader.left() >= sizeof(uint64_t)) {
    hash = (hash ^ fold(reader.u64() * kFactor) * kFactor) * kFactor;
  }
  if (const std::string_view rest = reader.rest(); !rest.empty()) {
    uint64_t last = 0;
    std::memcpy(&last, rest.data(), rest.size());
    hash = (hash ^ last) * kFactor;
  }
  return fold(fold(hash) * kFactor);
}

struct HllRegister {
  size_t index;
  uint8_t rank;
};

HllRegister register_of(Call& call, std::string_view element) {
  call.maybe_yield_for(element.size());
  const uint64_t hash = murmur(element);
  const int zeros = std::countr_zero(hash >> kIndexBits);
  return {hash % kRegisters, static_cast<uint8_t>(std::min<int>(zeros + 1, kRankMax))};
}

// Three bytes of the dense form hold four registers.
constexpr size_t offset_of(size_t index) { return kHeaderBytes + index / 4 * 3; }

uint8_t dense_rank(std::string_view value, size_t index) {
  uint32_t four = 0;
  std::memcpy(&four, &value[offset_of(index)], 3);
  return four >> index % 4 * 6 & 63;
}

// Raises a register of the dense value to `wanted.rank`. Returns true if the value has changed.
bool raise_dense(std::string& value, HllRegister wanted) {
  const uint8_t old = dense_rank(value, wanted.index);
  if (wanted.rank > old) {
    uint32_t four = 0;
    std::memcpy(&four, &value[offset_of(wanted.index)], 3);
    four += (wanted.rank - old) << wanted.index % 4 * 6;
    std::memcpy(&value[offset_of(wanted.index)], &four, 3);
  }
  return wanted.rank > old;
}

KeyEntry find_sketch(Call& call, std::string_view name) {
  const KeyEntry key = call.find_string(name);
  const std::string_view value = key.value;
  Call::require(!key.found || (value.size() >= kHeaderBytes && value.starts_with("HYLL") &&
                               (value[4] == 1 || (value[4] == 0 && value.size() == kDenseBytes))),
                "WRONGTYPE Key is not a valid HyperLogLog string value.");
  return key;
}

bool is_dense(const KeyEntry& key) { return key.found && key.value[4] == 0; }

void put_sketch(Call& call, std::string value, Stamp expires) {
  value[kHeaderBytes - 1] |= '\x80';
  call.put_string(call[1], value, expires);
  call.notify(KeyspaceEventClass::kString, "pfadd", call[1]);
}

// A decoded HyperLogLog, with one byte per register.
class HyperLogLog {
 public:
  void merge(Call& call, const KeyEntry& key) {
    call.maybe_yield(kStepsPerSketch);
    if (is_dense(key)) {
      is_dense_ = true;
      merge_dense(key.value.substr(kHeaderBytes));
    } else if (key.found) {
      merge_sparse(Reader(key.value.substr(kHeaderBytes)));
    }
  }

  // Sets register `wanted.index` to `wanted.rank` if that is larger. Returns true if it changed.
  bool raise(HllRegister wanted) {
    uint8_t& rank = ranks_[wanted.index];
    return std::exchange(rank, std::max(rank, wanted.rank)) < wanted.rank;
  }

  [[nodiscard]] int64_t count(Call& call) const {
    call.maybe_yield(kStepsPerSketch);
    std::array<uint32_t, 64> histogram{};
    for (const uint8_t rank : ranks_) {
      ++histogram[rank];
    }
    return estimate_count(std::span(histogram).first(kRankMax + 1), kRegisters);
  }

  [[nodiscard]] std::string value(Call& call) const {
    call.maybe_yield(kStepsPerSketch);
    std::string bytes = "HYLL\1";
    bytes.resize(kHeaderBytes);
    if (is_dense_ || !append_sparse(bytes)) {
      bytes.assign("HYLL").resize(kDenseBytes);
      for (size_t index = 0; index < kRegisters; index += 4) {
        const uint32_t four = ranks_[index] | ranks_[index + 1] << 6 | ranks_[index + 2] << 12 |
                              ranks_[index + 3] << 18;
        std::memcpy(&bytes[offset_of(index)], &four, 3);
      }
    }
    return bytes;
  }

 private:
  void merge_dense(std::string_view registers) {
    uint8_t* rank = ranks_.data();
    for (size_t at = 0; at < registers.size(); at += 3, rank += 4) {
      const auto byte = [&](size_t offset) { return static_cast<uint8_t>(registers[at + offset]); };
      const uint32_t four = byte(0) | byte(1) << 8 | byte(2) << 16;
      rank[0] = std::max<uint8_t>(rank[0], four & 63);
      rank[1] = std::max<uint8_t>(rank[1], four >> 6 & 63);
      rank[2] = std::max<uint8_t>(rank[2], four >> 12 & 63);
      rank[3] = std::max<uint8_t>(rank[3], four >> 18 & 63);
    }
  }

  void merge_sparse(Reader reader) {
    constexpr char kCorrupted[] = "INVALIDOBJ Corrupted HLL object detected";
    size_t at = 0;
    while (reader.left() > 0) {
      const uint8_t code = reader.u8();
      size_t length = 1;
      if (code >= 0x80) {
        length += code & 3;
      } else if (code >= 0x40) {
        length += (code & 63) << 8 | reader.u8();
      } else {
        length += code;
      }
      Call::require(reader.ok() && at + length <= kRegisters, kCorrupted);
      for (size_t each = 0; code >= 0x80 && each < length; ++each) {
        raise({at + each, static_cast<uint8_t>((code >> 2 & 31) + 1)});
      }
      at += length;
    }
    Call::require(at == kRegisters, kCorrupted);
  }

  // Appends the registers to `value` in the sparse encoding. Returns false if they do not fit that
  // encoding, so that the dense encoding must be used.
  bool append_sparse(std::string& value) const {
    Writer writer(value);
    for (auto at = ranks_.begin(); at != ranks_.end();) {
      const uint8_t rank = *at;
      const auto last = rank == 0 || ranks_.end() - at < 4 ? ranks_.end() : at + 4;
      const auto end = std::find_if(at, last, [rank](uint8_t other) { return other != rank; });
      const auto more = static_cast<uint32_t>(end - at - 1);
      if (more >= 64) {
        writer.u8(static_cast<uint8_t>(0x40 | more >> 8));
      }
      writer.u8(static_cast<uint8_t>(rank == 0 ? more : 0x80 | (rank - 1u) << 2 | more));
      if (rank > kSparseRankMax || value.size() > kSparseBytesMax) {
        return false;
      }
      at = end;
    }
    return true;
  }

  std::array<uint8_t, kRegisters> ranks_{};
  bool is_dense_ = false;
};

// A dense value is updated directly, which is much faster than decoding all registers into a
// HyperLogLog. Only a sparse or missing value is decoded.
void pfadd(Call& call) {
  const KeyEntry key = find_sketch(call, call[1]);
  std::string dense(is_dense(key) ? key.value : "");
  HyperLogLog sketch;
  if (dense.empty()) {
    sketch.merge(call, key);
  }
  bool has_changed = !key.found;
  for (const std::string_view element : call.arguments.subspan(2)) {
    const HllRegister wanted = register_of(call, element);
    if (dense.empty()) {
      has_changed |= sketch.raise(wanted);
    } else {
      has_changed |= raise_dense(dense, wanted);
    }
  }
  if (has_changed) {
    put_sketch(call, dense.empty() ? sketch.value(call) : std::move(dense), key.expires);
  }
  call.reply.integer(has_changed);
}

HyperLogLog merge_all(Call& call) {
  HyperLogLog sketch;
  for (const std::string_view name : call.arguments.subspan(1)) {
    call.count_lookups(1);
    sketch.merge(call, find_sketch(call, name));
  }
  return sketch;
}

void pfcount(Call& call) { call.reply.integer(merge_all(call).count(call)); }

void pfmerge(Call& call) {
  std::string value = merge_all(call).value(call);
  put_sketch(call, std::move(value), call.find(call[1]).expires);
  call.reply.ok();
}

constexpr Command kHyperLogLogCommands[] = {
    {"pfadd", -2, kStoreFast | kBlind, kOneKey, "hyperloglog", "2.8.9", kLevel1,
     "Adds elements to a HyperLogLog.", pfadd},
    {"pfcount", -2, kReadOnly, kEachKey, "hyperloglog", "2.8.9", kLevel1,
     "Estimates the number of distinct elements in the union of HyperLogLogs.", pfcount},
    {"pfmerge", -2, kStore, KeyPositions{1, -1, 1, target_and_sources<1>}, "hyperloglog", "2.8.9",
     kLevel1, "Merges HyperLogLogs into a destination key.", pfmerge},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::hyperloglog_commands() {
  return plain::kHyperLogLogCommands;
}
