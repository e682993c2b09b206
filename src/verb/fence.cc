// SPDX-License-Identifier: Apache-2.0
#include "verb/fence.h"

#include <algorithm>

#include "base/assert.h"
#include "base/mutant.h"

namespace quorate::verb {
namespace {

// A group stores each lock's largest fencing token with a TTL of kFenceKept. A write extends that
// TTL only if it would grow by at least this much. So most writes need not update the token's
// record.
constexpr Duration kEndStep = kFenceKept / 8;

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
  writer.id(watermark.largest);
  writer.stamp(watermark.end);
  return bytes;
}

bool parse_watermark(std::string_view record, FenceWatermark& watermark) {
  Reader reader(record);
  watermark.largest = reader.id<Token>();
  watermark.end = reader.stamp();
  return reader.done() && !watermark.largest.none();
}

FenceWatermark watermark_of(std::string_view record) {
  FenceWatermark watermark;
  const bool is_watermark = parse_watermark(record, watermark);
  ASSERT(is_watermark);
  return watermark;
}

Result<FenceWatermark> check_fence(const Fence& fence, const FenceWatermark& previous, Stamp at) {
  const bool is_live = !previous.largest.none() && previous.end > at;
  if (is_live && fence.token < previous.largest && !MUTANT(fences_are_ignored)) {
    return Status(Code::kPreconditionFailed,
                  "fenced off: the token " + std::to_string(fence.token.value()) +
                      " of the lock '" + printable_lock_name(fence.lock) + "' is older than " +
                      std::to_string(previous.largest.value()) +
                      ", which a later holder has already used");
  }
  const Stamp end = at + kFenceKept;
  if (is_live && fence.token == previous.largest && end - previous.end < kEndStep) {
    return previous;
  }
  return FenceWatermark{fence.token, is_live ? std::max(previous.end, end) : end};
}

}  // namespace quorate::verb
