// SPDX-License-Identifier: Apache-2.0
// The commands on HyperLogLogs. These are strings in Redis's format, so they can move between both:
//
//   value  = "HYLL", 0 dense or 1 sparse, 3 zeros, cached count u64, registers
//   dense  = 6 bits for each register, lowest bits first
//   sparse = runs: 00nnnnnn or 01nnnnnn nnnnnnnn for n + 1 zeros, 1vvvvvnn for n + 1 times v + 1
//
// PFCOUNT is a read here, so the cached count is never used, and always marked as stale.
#include <algorithm>
#include <array>
#include <bit>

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
constexpr uint64_t kStepsPerSketch = 200;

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

class Sketch {
 public:
  // Raises the registers to those of a key, which is returned.
  Key merge(Call& call, std::string_view name) {
    const Key key = call.find_string(name);
    if (key.found) {
      const std::string_view value = key.value;
      Call::require(value.size() >= kHeaderBytes && value.starts_with("HYLL") &&
                        (value[4] == 1 || (value[4] == 0 && value.size() == kDenseBytes)),
                    "WRONGTYPE Key is not a valid HyperLogLog string value.");
      const Reader registers(value.substr(kHeaderBytes));
      value[4] == 0 ? merge_dense(registers) : merge_sparse(registers);
      call.breathe(kStepsPerSketch);
    }
    return key;
  }

  // Returns true if a register has changed.
  bool add(std::string_view element) {
    const uint64_t hash = murmur(element);
    const int zeros = std::countr_zero(hash >> kIndexBits);
    const auto rank = static_cast<uint8_t>(std::min<int>(zeros + 1, kRankMax));
    const bool is_higher = rank > ranks_[hash % kRegisters];
    raise(hash % kRegisters, rank);
    return is_higher;
  }

  [[nodiscard]] int64_t count() const {
    std::array<uint32_t, 64> histogram{};
    for (const uint8_t rank : ranks_) {
      ++histogram[rank];
    }
    return estimate_count(std::span(histogram).first(kRankMax + 1), kRegisters);
  }

  void save(Call& call, Stamp expires) const {
    std::string value("HYLL\1\0\0\0\0\0\0\0\0\0\0\x80", kHeaderBytes);
    if (is_dense_ || !append_sparse(value)) {
      value[4] = 0;
      value.resize(kDenseBytes);
      for (size_t at = 0; at < kRegisters; at += 4) {
        const int four =
            ranks_[at] | ranks_[at + 1] << 6 | ranks_[at + 2] << 12 | ranks_[at + 3] << 18;
        std::memcpy(&value[kHeaderBytes + at / 4 * 3], &four, 3);
      }
    }
    call.put_string(call[1], value, expires);
    call.notify(Event::kString, "pfadd", call[1]);
  }

 private:
  void raise(size_t at, uint8_t rank) { ranks_[at] = std::max(ranks_[at], rank); }

  void merge_dense(Reader reader) {
    is_dense_ = true;
    for (size_t at = 0; at < kRegisters; at += 4) {
      uint32_t four = reader.u16();
      four |= uint32_t{reader.u8()} << 16;
      for (size_t each = 0; each < 4; ++each) {
        raise(at + each, four >> 6 * each & 63);
      }
    }
  }

  void merge_sparse(Reader reader) {
    constexpr char kCorrupted[] = "INVALIDOBJ Corrupted HLL object detected";
    size_t at = 0;
    while (reader.left() > 0) {
      const uint8_t code = reader.u8();
      const size_t length = 1 + (code >= 0x80   ? code & 3
                                 : code >= 0x40 ? (code & 63) << 8 | reader.u8()
                                                : code);
      Call::require(reader.ok() && at + length <= kRegisters, kCorrupted);
      for (size_t each = 0; code >= 0x80 && each < length; ++each) {
        raise(at + each, (code >> 2 & 31) + 1);
      }
      at += length;
    }
    Call::require(at == kRegisters, kCorrupted);
  }

  // Returns false if the registers need the dense form.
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

void pfadd(Call& call) {
  Sketch sketch;
  const Key key = sketch.merge(call, call[1]);
  bool has_changed = !key.found;
  for (const std::string_view element : call.arguments.subspan(2)) {
    call.breathe_for(element.size());
    has_changed = sketch.add(element) || has_changed;
  }
  if (has_changed) {
    sketch.save(call, key.expires);
  }
  call.reply.integer(has_changed);
}

void pfcount(Call& call) {
  Sketch sketch;
  for (const std::string_view name : call.arguments.subspan(1)) {
    sketch.merge(call, name);
  }
  call.reply.integer(sketch.count());
}

void pfmerge(Call& call) {
  Sketch sketch;
  const Stamp expires = sketch.merge(call, call[1]).expires;
  for (const std::string_view name : call.arguments.subspan(2)) {
    sketch.merge(call, name);
  }
  sketch.save(call, expires);
  call.reply.ok();
}

constexpr Command kHyperLogLogCommands[] = {
    {"pfadd", -2, kStoreFast | kBlind, kOneKey, "hyperloglog", "2.8.9",
     "Adds elements to a HyperLogLog.", pfadd},
    {"pfcount", -2, kReadOnly, kEachKey, "hyperloglog", "2.8.9",
     "Estimates the number of different elements in HyperLogLogs.", pfcount},
    {"pfmerge", -2, kStore, Keys{1, -1, 1, target_and_sources<1>}, "hyperloglog", "2.8.9",
     "Adds the elements of HyperLogLogs to another one.", pfmerge},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::hyperloglog_commands() {
  return plain::kHyperLogLogCommands;
}
