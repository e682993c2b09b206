// SPDX-License-Identifier: Apache-2.0
// Messages as clients see them, and the numbers by which they are named.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "verb/rules.h"

namespace quorate::service::queue {

// One life of a queue; the next one of its name has another number.
using QueueNumber = Strong<struct QueueNumberTag>;
// Grows within a queue, in the order in which its messages came.
using MessageId = Strong<struct MessageIdTag>;
// One delivery of a message to a consumer; grows within a queue.
using DeliveryNumber = Strong<struct DeliveryNumberTag>;

// A consumer needs it to settle a message. It is stale once the message was delivered again, or was
// returned to the queue. For users it is one word: "3-17-42".
struct Receipt {
  QueueNumber queue = {};
  MessageId message = {};
  DeliveryNumber delivery = {};
  [[nodiscard]] static Result<Receipt> parse(std::string_view text);
  static void fields(auto& self, auto& io) {
    io("queue", self.queue);
    io("message", self.message);
    io("delivery", self.delivery);
  }
  bool operator==(const Receipt&) const = default;
};
[[nodiscard]] std::string text_of(const Receipt& receipt);

inline constexpr Rule kHeaderName = {.min = 1};
struct Header {
  std::string_view name = {};
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name, kHeaderName);
    io("value", self.value);
  }
  bool operator==(const Header&) const = default;
};

inline constexpr Rule kShownIfSet = {.omit_default = true};
inline constexpr Rule kInternal = {.internal = true};

enum class MessageState : uint8_t {
  kWaiting = 0,
  kDelayed = 1,
  kInFlight = 2,
  kDead = 3,
};

inline constexpr Rule kUntil = {.left = "until_left", .omit_default = true};
struct MessageView {
  MessageId id = {};
  MessageState state = MessageState::kWaiting;
  DeliveryNumber delivery = {};  // the last one; none: there was none, or it was given back
  uint64_t deliveries = 0;
  Stamp produced_at = {};
  Stamp until = {};  // the end of a delay or lease; of a dead message: when it died
  uint64_t priority = 0;
  std::string_view key = {};
  std::vector<Header> headers = {};
  std::string_view body = {};
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("state", self.state);
    io("delivery", self.delivery, kInternal);
    io("deliveries", self.deliveries);
    io("produced_at", self.produced_at);
    io("until", self.until, kUntil);
    io("priority", self.priority);
    io("key", self.key, kShownIfSet);
    io("headers", self.headers, kShownIfSet);
    io("body", self.body);
  }
  bool operator==(const MessageView&) const = default;
};

}  // namespace quorate::service::queue

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 4> kNamesOf<service::queue::MessageState> = {
    "waiting", "delayed", "in_flight", "dead"};
}  // namespace quorate::verb
