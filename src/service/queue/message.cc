// SPDX-License-Identifier: Apache-2.0
#include "service/queue/message.h"

#include <charconv>

namespace quorate::service::queue {

std::string text_of(const Receipt& receipt) {
  return std::to_string(receipt.queue.value()) + "-" + std::to_string(receipt.message.value()) +
         "-" + std::to_string(receipt.delivery.value());
}

Result<Receipt> Receipt::parse(std::string_view text) {
  uint64_t numbers[3] = {};
  const char* at = text.data();
  const char* const end = at + text.size();
  bool is_receipt = !text.empty();
  for (size_t n = 0; n < 3 && is_receipt; ++n) {
    const auto [next, error] = std::from_chars(at, end, numbers[n]);
    const bool is_last = n == 2;
    is_receipt = error == std::errc() && numbers[n] != 0 &&
                 (is_last ? next == end : next != end && *next == '-');
    at = is_last ? next : next + (is_receipt ? 1 : 0);
  }
  if (!is_receipt) {
    return Status(Code::kInvalidArgument,
                  "a receipt must look like 3-17-42, as consume returned it");
  }
  return Receipt{QueueIncarnation(numbers[0]), MessageId(numbers[1]), DeliveryNumber(numbers[2])};
}

}  // namespace quorate::service::queue
