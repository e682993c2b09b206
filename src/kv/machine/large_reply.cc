// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/large_reply.h"

#include <utility>

#include "base/limits.h"
#include "redis/reply_budget.h"

namespace quorate::kv {
namespace {

// The margin lets sixteen values of the maximum size fit.
constexpr size_t kLargeReplyChargedBytesMax =
    limits::kRedisReadReplyBytesMax + redis::ReplyBudget::kFramingBytes;
// Beyond this size, the buffer gets its final capacity at once, so that it is never copied again.
// The pages that stay untouched take no memory.
constexpr size_t kDoubledBufferBytesMax = 4 * 1024 * 1024;
constexpr size_t kFinalCapacityBytes = kLargeReplyChargedBytesMax + 1024 * 1024;

}  // namespace

LargeReplyBuilder::LargeReplyBuilder(LargeReplyStore& store, redis::ReplyWriter& reply,
                                     state::Yielder* yielder)
    : store_(store), reply_(reply), yielder_(yielder), id_(store.new_id()) {
  reply_.set_limit(kLargeReplyChargedBytesMax, this);
}

LargeReplyBuilder::~LargeReplyBuilder() {
  reply_.set_limit(limits::kRedisReplyBytesMax, nullptr);
  store_.erase(id_);
}

uint64_t LargeReplyBuilder::finish() {
  // A pipeline lowers the limit again before its second command, which may be a write.
  if (reply_.charged_bytes_max() != kLargeReplyChargedBytesMax ||
      reply_.out().size() <= limits::kRedisReplyBytesMax) {
    return 0;
  }
  if (!store_.reserve(id_, reply_.out().size())) {
    lacks_memory_ = true;
    return 0;
  }
  store_.put(id_, std::exchange(reply_.out(), {}));
  return std::exchange(id_, 0);
}

bool LargeReplyBuilder::allow_growth(size_t bytes) {
  if (bytes > limits::kRedisReplyBytesMax && !store_.reserve(id_, bytes)) {
    lacks_memory_ = true;
    return false;
  }
  if (bytes > kDoubledBufferBytesMax) {
    reply_.out().reserve(kFinalCapacityBytes);
  }
  if (yielder_ != nullptr) {
    (void)yielder_->maybe_yield();  // a command that must stop does so at its own next pause
  }
  return true;
}

}  // namespace quorate::kv
