// SPDX-License-Identifier: Apache-2.0
// ReplyBudget: decides how many elements a command such as LPOP or XREADGROUP returns. Its COUNT
// is an upper bound, so it returns the elements that fit. If it failed instead, each retry would
// fail too, and a backlog would stop its consumer forever.
//
// The budget of a write must not depend on the RESP version or on earlier replies: replicas
// replay a script's writes without either, and must remove the same elements as the leader.
#pragma once

#include <algorithm>
#include <cstddef>
#include <string_view>

#include "base/limits.h"

namespace quorate::redis {

// A batch of pipelined commands stops early once its replies exceed this size. The client's node
// then sends the remaining commands in a new batch.
inline constexpr size_t kPipelineReplyBytes = 1024 * 1024;

// The size of `text` as a bulk string: "$", the length, CRLF, the text, CRLF.
[[nodiscard]] constexpr size_t bulk_bytes(std::string_view text) {
  size_t digits = 1;
  for (size_t rest = text.size(); rest >= 10; rest /= 10) {
    ++digits;
  }
  return text.size() + digits + 5;
}

class ReplyBudget {
 public:
  // Room for the parts of a reply that are not elements, such as a key and array headers.
  static constexpr size_t kFramingBytes = 64 * 1024;
  static constexpr size_t kWriteReplyBytesMax =
      limits::kRedisReplyBytesMax - kPipelineReplyBytes - kFramingBytes;

  explicit ReplyBudget(size_t bytes = kWriteReplyBytesMax) : bytes_left_(bytes) {}

  // Starts a part of the reply, such as the entries of one stream. Its elements, except for the
  // first, must leave `reserved_bytes` for the later parts.
  void begin_part(size_t reserved_bytes) {
    reserved_bytes_ = reserved_bytes;
    part_has_element_ = false;
  }
  // Counts an element of this size, unless it does not fit. The first element always fits.
  [[nodiscard]] bool try_add(size_t bytes) {
    if (has_element_ && bytes + (part_has_element_ ? reserved_bytes_ : 0) > bytes_left_) {
      return false;
    }
    has_element_ = part_has_element_ = true;
    deduct(bytes);
    return true;
  }
  void deduct(size_t bytes) { bytes_left_ -= std::min(bytes_left_, bytes); }
  [[nodiscard]] size_t bytes_left() const { return bytes_left_; }

 private:
  size_t bytes_left_;
  size_t reserved_bytes_ = 0;
  bool has_element_ = false;
  bool part_has_element_ = false;
};

}  // namespace quorate::redis
