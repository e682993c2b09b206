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

std::string shown(std::string_view lock) {
  constexpr size_t kShownBytes = 128;
  if (lock.size() <= kShownBytes) {
    return std::string(lock);
  }
  return std::string(lock.substr(0, kShownBytes)) + "...";
}

}  // namespace

std::string mark_name(const Fence& fence) {
  std::string name;
  Writer writer(name);
  writer.id(fence.domain);
  writer.raw(fence.lock);
  return name;
}

std::string encode_mark(const FenceWatermark& mark) {
  std::string bytes;
  Writer writer(bytes);
  writer.id(mark.largest);
  writer.stamp(mark.end);
  return bytes;
}

bool parse_mark(std::string_view record, FenceWatermark& mark) {
  Reader reader(record);
  mark.largest = reader.id<Token>();
  mark.end = reader.stamp();
  return reader.done() && !mark.largest.none();
}

FenceWatermark mark_of(std::string_view record) {
  FenceWatermark mark;
  const bool is_mark = parse_mark(record, mark);
  ASSERT(is_mark);
  return mark;
}

Result<FenceWatermark> pass(const Fence& fence, const FenceWatermark& before, Stamp at) {
  const bool is_kept = !before.largest.none() && before.end > at;
  if (is_kept && fence.token < before.largest && !MUTANT(fences_are_ignored)) {
    return Status(Code::kPreconditionFailed,
                  "fenced off: the token " + std::to_string(fence.token.value()) +
                      " of the lock '" + shown(fence.lock) + "' is older than " +
                      std::to_string(before.largest.value()) +
                      ", which a later holder has already used");
  }
  const Stamp end = at + kFenceKept;
  if (is_kept && fence.token == before.largest && end - before.end < kEndStep) {
    return before;
  }
  return FenceWatermark{fence.token, is_kept ? std::max(before.end, end) : end};
}

}  // namespace quorate::verb
