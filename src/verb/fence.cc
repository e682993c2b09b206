// SPDX-License-Identifier: Apache-2.0
#include "verb/fence.h"

#include <algorithm>

#include "base/assert.h"
#include "base/format.h"
#include "base/mutant.h"

namespace quorate::verb {
namespace {

// The end of a fence moves in steps of 1/kExpiryStepsPerTtl of its lifetime. So most writes need
// not update the fence's record.
constexpr int64_t kExpiryStepsPerTtl = 8;

std::string printable_lock_name(std::string_view lock) {
  constexpr size_t kShownBytes = 128;
  if (lock.size() <= kShownBytes) {
    return std::string(lock);
  }
  return std::string(lock.substr(0, kShownBytes)) + "...";
}

}  // namespace

std::string watermark_name(const Fence& fence) {
  std::string name;
  Writer writer(name);
  writer.id(fence.domain);
  writer.raw(fence.lock);
  return name;
}

std::string encode_watermark(const FenceWatermark& watermark) {
  std::string bytes;
  Writer writer(bytes);
  writer.id(watermark.largest_token);
  writer.stamp(watermark.expires_at);
  return bytes;
}

bool parse_watermark(std::string_view record, FenceWatermark& watermark) {
  Reader reader(record);
  watermark.largest_token = reader.id<Token>();
  watermark.expires_at = reader.stamp();
  return reader.done() && !watermark.largest_token.none();
}

FenceWatermark watermark_of(std::string_view record) {
  FenceWatermark watermark;
  const bool is_watermark = parse_watermark(record, watermark);
  ASSERT(is_watermark);
  return watermark;
}

Result<FenceWatermark> check_fence(const Fence& fence, const FenceWatermark& previous,
                                   const ApplyContext& context, Duration lifetime) {
  const Stamp at = context.at;
  const bool is_live = !previous.largest_token.none() && previous.expires_at > at;
  if (is_live && fence.token < previous.largest_token && !MUTANT(fences_are_ignored)) {
    return Status(Code::kPreconditionFailed,
                  str_format("fenced off: the token {} of the lock '{}' is older than {}, which a "
                             "later holder has already used",
                             fence.token, printable_lock_name(fence.lock), previous.largest_token));
  }
  // The end lies a step ahead, so that the whole lifetime is left after a write that keeps it.
  const Duration step = lifetime / kExpiryStepsPerTtl;
  const Stamp end = at + lifetime + (context.level >= kFenceLifetimeLevel ? step : Duration());
  if (is_live && fence.token == previous.largest_token && end - previous.expires_at < step) {
    return previous;
  }
  return FenceWatermark{fence.token, is_live ? std::max(previous.expires_at, end) : end};
}

// The key is stored twice: in the table, and in the queue of deadlines.
void FenceTotals::count_record(std::string_view table_key, int64_t sign) {
  constexpr uint64_t kOverheadBytes = 72;
  count += static_cast<uint64_t>(sign);
  bytes += static_cast<uint64_t>(sign) * (2 * table_key.size() + kOverheadBytes);
}

Status FenceTotals::shortage_error(uint64_t used_bytes, std::string_view setting) const {
  constexpr uint64_t kLargeShareDivisor = 4;
  const Status error(Reason::kOutOfMemory);
  if (count == 0 || bytes < used_bytes / kLargeShareDivisor) {
    return error;
  }
  return error.with_message(str_format(
      "a node is short of memory, and {} fences use {} KiB of it; a fence stays until its lifetime "
      "ends, so raise maxmemory, and shorten the lifetime of new fences with {}",
      count, bytes / 1024, setting));
}

}  // namespace quorate::verb
