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
// never used, and is always marked as stale. Each replica has a CardinalityCache instead.
#include <algorithm>
#include <array>
#include <bit>
#include <cstring>
#include <numeric>
#include <optional>
#include <utility>

#include "base/codec.h"
#include "redis/families.h"
#include "redis/number/estimate.h"
#include "redis/plain/parts.h"

namespace quorate::redis::plain {
namespace {

constexpr int kIndexBits = 14;
constexpr uint32_t kRegisterCount = 1 << kIndexBits;
constexpr uint8_t kRankMax = 64 - kIndexBits + 1;
constexpr size_t kHeaderBytes = 16;
constexpr size_t kDenseBytes = kHeaderBytes + kRegisterCount * 6 / 8;
constexpr size_t kSparseBytesMax = 3'000;
constexpr uint8_t kSparseRankMax = 32;
// How much one pass over all registers counts towards a command's work limit (WorkBudget).
constexpr uint64_t kStepsPerSketch = 512;
// PFADD searches a sparse value once for each element. With more elements than this, decoding all
// registers is faster.
constexpr size_t kSparseSearchesMax = 8;
constexpr uint8_t kStaleCountFlag = 0x80;  // a flag in the last byte of the header
constexpr char kCorruptedSketch[] = "INVALIDOBJ Corrupted HLL object detected";

// MurmurHash64A with Redis's seed.
uint64_t murmur(std::string_view bytes) {
  constexpr uint64_t kMurmurMultiplier = 0xc6a4a7935bd1e995;
  const auto fold = [](uint64_t number) { return number ^ number >> 47; };
  uint64_t hash = 0xadc83b19 ^ bytes.size() * kMurmurMultiplier;
  Reader reader(bytes);
  while (reader.remaining() >= sizeof(uint64_t)) {
    hash = (hash ^ fold(reader.u64() * kMurmurMultiplier) * kMurmurMultiplier) * kMurmurMultiplier;
  }
  if (const std::string_view rest = reader.rest(); !rest.empty()) {
    uint64_t last = 0;
    std::memcpy(&last, rest.data(), rest.size());
    hash = (hash ^ last) * kMurmurMultiplier;
  }
  return fold(fold(hash) * kMurmurMultiplier);
}

struct HllRegister {
  size_t index;
  uint8_t rank;
};

HllRegister register_of(Call& call, std::string_view element) {
  call.maybe_yield_for_bytes(element.size());
  const uint64_t hash = murmur(element);
  const int zeros = std::countr_zero(hash >> kIndexBits);
  return {hash % kRegisterCount, static_cast<uint8_t>(std::min<int>(zeros + 1, kRankMax))};
}

// ---- the dense form -----------------------------------------------------------------------------

// Raises a register of the dense value to `update.rank`. Returns true if the value has changed.
bool raise_dense_register(StringEditor& value, HllRegister update) {
  const size_t offset = kHeaderBytes + update.index * 6 / 8;
  const size_t shift = update.index * 6 % 8;
  int bytes = value.get(offset) | value.get(offset + 1) << 8;
  const int old_rank = bytes >> shift & 63;
  if (update.rank <= old_rank) {
    return false;
  }
  bytes += (update.rank - old_rank) << shift;
  value.set(offset, static_cast<uint8_t>(bytes));
  if (shift + 6 > 8) {
    value.set(offset + 1, static_cast<uint8_t>(bytes >> 8));
  }
  return true;
}

// These convert eight registers between the lowest 48 bits of a word and one byte each. The steps
// move groups of four, two and one registers.
uint64_t unpack_registers(uint64_t bits) {
  bits = (bits & 0xff'ffff) | (bits << 8 & 0x00ff'ffff'0000'0000);
  bits = (bits & 0x0000'0fff'0000'0fff) | (bits << 4 & 0x0fff'0000'0fff'0000);
  return (bits & 0x003f'003f'003f'003f) | (bits << 2 & 0x3f00'3f00'3f00'3f00);
}

uint64_t pack_registers(uint64_t bits) {
  bits = (bits & 0x003f'003f'003f'003f) | (bits & 0x3f00'3f00'3f00'3f00) >> 2;
  bits = (bits & 0x0000'0fff'0000'0fff) | (bits & 0x0fff'0000'0fff'0000) >> 4;
  return (bits & 0xff'ffff) | (bits & 0x00ff'ffff'0000'0000) >> 8;
}

// ---- the sparse form ----------------------------------------------------------------------------

// Adjacent registers with the same value.
struct SparseRun {
  uint8_t rank = 0;
  size_t length = 0;
};

// Decodes the run at the offset `at`, and moves `at` past it.
[[gnu::always_inline]] inline SparseRun read_run(std::string_view value, size_t& at) {
  const auto next_byte = [&]() -> size_t {
    Call::require(at < value.size(), kCorruptedSketch);
    return static_cast<uint8_t>(value[at++]);
  };
  const size_t code = next_byte();
  if (code >= 0x80) {
    return {static_cast<uint8_t>((code >> 2 & 31) + 1), (code & 3) + 1};
  }
  if (code >= 0x40) {
    return {0, ((code & 63) << 8 | next_byte()) + 1};
  }
  return {0, code + 1};
}

// REQUIRES: the rank is at most kSparseRankMax.
void append_run(SparseRun run, std::string& value) {
  ASSERT(run.rank <= kSparseRankMax);
  while (run.length > 0) {
    const size_t length_minus_one =
        std::min<size_t>(run.length, run.rank == 0 ? kRegisterCount : 4) - 1;
    if (length_minus_one >= 64) {
      value.push_back(static_cast<char>(0x40 | length_minus_one >> 8));
    }
    value.push_back(static_cast<char>(
        run.rank == 0 ? length_minus_one : 0x80 | (run.rank - 1u) << 2 | length_minus_one));
    run.length -= length_minus_one + 1;
  }
}

// Like raise_dense_register(). It splits the register's run, and joins the register with
// neighbouring runs of the same rank. REQUIRES: the rank is at most kSparseRankMax.
bool raise_sparse_register(std::string& value, HllRegister update) {
  size_t begin = kHeaderBytes;
  size_t end = begin;
  size_t registers_before = update.index;
  SparseRun previous;
  SparseRun run = read_run(value, end);
  while (registers_before >= run.length) {
    registers_before -= run.length;
    begin = end;
    previous = std::exchange(run, read_run(value, end));
  }
  if (update.rank <= run.rank) {
    return false;
  }
  const size_t registers_after = run.length - registers_before - 1;
  SparseRun new_run{update.rank, 1};
  if (registers_before == 0 && previous.rank == update.rank) {
    new_run.length += previous.length;
    --begin;
  }
  if (size_t next_end = end; registers_after == 0 && end < value.size()) {
    if (const SparseRun next = read_run(value, next_end); next.rank == update.rank) {
      new_run.length += next.length;
      end = next_end;
    }
  }
  std::string runs;
  append_run({run.rank, registers_before}, runs);
  append_run(new_run, runs);
  append_run({run.rank, registers_after}, runs);
  value.replace(begin, end - begin, runs);
  return true;
}

std::string sparse_header() { return std::string("HYLL\1").append(kHeaderBytes - 5, '\0'); }

// ---- commands -----------------------------------------------------------------------------------

KeyEntry find_sketch(Call& call, std::string_view name) {
  const KeyEntry key = call.peek_string(name);
  const std::string_view value = key.value;
  Call::require(!key.found || (value.size() >= kHeaderBytes && value.starts_with("HYLL") &&
                               (value[4] == 1 || (value[4] == 0 && value.size() == kDenseBytes))),
                "WRONGTYPE Key is not a valid HyperLogLog string value.");
  return key;
}

bool is_dense(const KeyEntry& key) { return key.found && key.value[4] == 0; }

void put_sketch(Call& call, std::string value, Stamp expires) {
  value[kHeaderBytes - 1] |= static_cast<char>(kStaleCountFlag);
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
      merge_dense(key.value);
    } else if (key.found) {
      merge_sparse(key.value);
    }
  }

  // Sets register `update.index` to `update.rank` if that is larger. Returns true if it changed.
  bool raise_register(HllRegister update) {
    uint8_t& rank = ranks_[update.index];
    return std::exchange(rank, std::max(rank, update.rank)) < update.rank;
  }

  [[nodiscard]] int64_t count(Call& call) const {
    call.maybe_yield(kStepsPerSketch);
    std::array<uint32_t, 64> histogram{};
    for (size_t index = 0; index < kRegisterCount; index += 8) {
      for (uint64_t registers = load_eight_registers(index); registers != 0; registers >>= 8) {
        ++histogram[registers & 63];
      }
    }
    // The loop has skipped most zeros.
    histogram[0] = kRegisterCount - std::accumulate(histogram.begin() + 1, histogram.end(), 0u);
    return estimate_count(std::span(histogram).first(kRankMax + 1), kRegisterCount);
  }

  [[nodiscard]] std::string value(Call& call) const {
    call.maybe_yield(kStepsPerSketch);
    std::string bytes = sparse_header();
    if (is_dense_ || !append_sparse(bytes)) {
      bytes.assign("HYLL").resize(kDenseBytes);
      for (size_t index = 0; index < kRegisterCount; index += 8) {
        const uint64_t registers = pack_registers(load_eight_registers(index));
        std::memcpy(&bytes[kHeaderBytes + index / 8 * 6], &registers, 6);
      }
    }
    return bytes;
  }

 private:
  [[nodiscard]] uint64_t load_eight_registers(size_t index) const {
    uint64_t registers = 0;
    std::memcpy(&registers, &ranks_[index], sizeof(registers));
    return registers;
  }

  void merge_dense(std::string_view value) {
    std::array<uint8_t, kRegisterCount> other;
    for (size_t index = 0; index < kRegisterCount; index += 8) {
      // The word begins two bytes early, so that the last one ends within the value.
      uint64_t registers = 0;
      std::memcpy(&registers, &value[kHeaderBytes + index / 8 * 6 - 2], sizeof(registers));
      registers = unpack_registers(registers >> 16);
      std::memcpy(&other[index], &registers, sizeof(registers));
    }
    for (size_t index = 0; index < kRegisterCount; ++index) {
      ranks_[index] = std::max(ranks_[index], other[index]);
    }
  }

  void merge_sparse(std::string_view value) {
    size_t index = 0;
    for (size_t at = kHeaderBytes; at < value.size();) {
      const SparseRun run = read_run(value, at);
      Call::require(index + run.length <= kRegisterCount, kCorruptedSketch);
      for (size_t i = 0; run.rank > 0 && i < run.length; ++i) {
        raise_register({index + i, run.rank});
      }
      index += run.length;
    }
    Call::require(index == kRegisterCount, kCorruptedSketch);
  }

  // Appends the registers to `value` in the sparse encoding. Returns false if they do not fit that
  // encoding, so that the dense encoding must be used.
  bool append_sparse(std::string& value) const {
    for (auto at = ranks_.begin(); at != ranks_.end() && value.size() <= kSparseBytesMax;) {
      const uint8_t rank = *at;
      if (rank > kSparseRankMax) {
        return false;
      }
      const auto end =
          std::find_if(at, ranks_.end(), [rank](uint8_t other) { return other != rank; });
      append_run({rank, static_cast<size_t>(end - at)}, value);
      at = end;
    }
    return value.size() <= kSparseBytesMax;
  }

  std::array<uint8_t, kRegisterCount> ranks_{};
  bool is_dense_ = false;
};

// These three functions add the elements of a PFADD, and return true if the key has changed.
bool add_to_dense(Call& call, const KeyEntry& key) {
  StringEditor value(key.value);
  bool has_changed = false;
  for (const std::string_view element : call.arguments.subspan(2)) {
    has_changed |= raise_dense_register(value, register_of(call, element));
  }
  if (!has_changed) {
    return false;
  }
  if (const uint8_t flags = value.get(kHeaderBytes - 1); (flags & kStaleCountFlag) == 0) {
    value.set(kHeaderBytes - 1, flags | kStaleCountFlag);
  }
  value.save(call, kDenseBytes);
  call.notify(KeyspaceEventClass::kString, "pfadd", call[1]);
  return true;
}

bool add_to_decoded(Call& call, const KeyEntry& key) {
  HyperLogLog sketch;
  sketch.merge(call, key);
  bool has_changed = !key.found;
  for (const std::string_view element : call.arguments.subspan(2)) {
    has_changed |= sketch.raise_register(register_of(call, element));
  }
  if (has_changed) {
    put_sketch(call, sketch.value(call), key.expires);
  }
  return has_changed;
}

bool add_to_sparse(Call& call, const KeyEntry& key) {
  if (call.size() - 2 > kSparseSearchesMax || key.value.size() > kSparseBytesMax) {
    return add_to_decoded(call, key);
  }
  std::string value(key.value);
  if (!key.found) {
    value = sparse_header();
    append_run({0, kRegisterCount}, value);
  }
  bool has_changed = !key.found;
  for (const std::string_view element : call.arguments.subspan(2)) {
    call.maybe_yield(value.size() / 16);
    const HllRegister update = register_of(call, element);
    if (update.rank > kSparseRankMax) {
      return add_to_decoded(call, key);
    }
    has_changed |= raise_sparse_register(value, update);
  }
  if (value.size() > kSparseBytesMax) {
    return add_to_decoded(call, key);
  }
  if (has_changed) {
    put_sketch(call, std::move(value), key.expires);
  }
  return has_changed;
}

void pfadd(Call& call) {
  const KeyEntry key = find_sketch(call, call[1]);
  call.reply.integer(is_dense(key) ? add_to_dense(call, key) : add_to_sparse(call, key));
}

HyperLogLog merge_all(Call& call) {
  HyperLogLog sketch;
  for (const std::string_view name : call.arguments.subspan(1)) {
    call.count_next_lookups(1);
    sketch.merge(call, find_sketch(call, name));
  }
  return sketch;
}

void pfcount(Call& call) {
  // Only a read uses the cache, because a hit costs fewer steps, and the caches of replicas differ.
  if (call.size() > 2 || call.context.store != nullptr) {
    return call.reply.integer(merge_all(call).count(call));
  }
  const KeyEntry key = find_sketch(call, call[1]);
  CardinalityCache& cache = call.context.view.cardinality_cache();
  std::optional<int64_t> count = cache.find(key.mod_revision);
  if (!count.has_value()) {
    HyperLogLog sketch;
    sketch.merge(call, key);
    count = sketch.count(call);
    cache.add(key.mod_revision, *count);
  }
  call.reply.integer(*count);
}

void pfmerge(Call& call) {
  std::string value = merge_all(call).value(call);
  put_sketch(call, std::move(value), call.find(call[1]).expires);
  call.reply.ok();
}

constexpr Command kHyperLogLogCommands[] = {
    {"pfadd", -2, kWriteDenyOomFast | kBlindWrite, kOneKey.with_copy_estimator(nothing_copied),
     "hyperloglog", "2.8.9", kLevel1, "Adds elements to a HyperLogLog.", pfadd},
    {"pfcount", -2, kReadOnly, kEachKey, "hyperloglog", "2.8.9", kLevel1,
     "Estimates the number of distinct elements in the union of HyperLogLogs.", pfcount},
    {"pfmerge", -2, kWriteDenyOom, KeyPositions{1, -1, 1, find_target_and_source_keys<1>},
     "hyperloglog", "2.8.9", kLevel1, "Merges HyperLogLogs into a destination key.", pfmerge},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::hyperloglog_commands() {
  return plain::kHyperLogLogCommands;
}
