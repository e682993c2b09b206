// SPDX-License-Identifier: Apache-2.0
// Messages as clients see them, and the numbers that identify them.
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

// Identifies one incarnation of a queue. A later queue with the same name gets a new number.
using QueueIncarnation = StrongInteger<struct QueueNumberTag>;
// Identifies a message. Ids increase within a queue, in order of arrival.
using MessageId = StrongInteger<struct MessageIdTag>;
// Identifies one delivery of a message to a consumer. The numbers increase within a queue.
using DeliveryNumber = StrongInteger<struct DeliveryNumberTag>;

// Receipt: the handle with which a consumer acks, nacks or extends a delivery. It becomes stale
// when the message is delivered again or nacked. Users see it as a string such as "3-17-42".
struct Receipt {
  QueueIncarnation queue = {};
  MessageId message = {};
  DeliveryNumber delivery = {};
  [[nodiscard]] static Result<Receipt> parse(std::string_view text);
  static void fields(auto& self, auto& io) {
    io("queue", self.queue);
    io("message", self.message);
    io("delivery", self.delivery);
  }
  auto operator<=>(const Receipt&) const = default;
};
[[nodiscard]] std::string text_of(const Receipt& receipt);

inline constexpr Rule kHeaderName = {.min = 1};
struct MessageHeader {
  std::string_view name = {};
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name, kHeaderName);
    io("value", self.value);
  }
  bool operator==(const MessageHeader&) const = default;
};

inline constexpr Rule kOmitIfDefault = {.omit_default = true};
inline constexpr Rule kInternal = {.internal = true};

enum class MessageState : uint8_t {
  kWaiting = 0,
  kDelayed = 1,
  kInFlight = 2,
  kDead = 3,
};

inline constexpr Rule kUntil = {.remaining_field = "until_left", .omit_default = true};
struct MessageView {
  MessageId id = {};
  MessageState state = MessageState::kWaiting;
  DeliveryNumber delivery = {};  // the latest delivery; none if never delivered, or nacked
  uint64_t deliveries = 0;
  Stamp produced_at = {};
  // When the delay or lease ends, or when the message became a dead letter.
  Stamp state_timestamp = {};
  uint64_t priority = 0;
  std::string_view key = {};
  std::vector<MessageHeader> headers = {};
  std::string_view body = {};
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("state", self.state);
    io("delivery", self.delivery, kInternal);
    io("deliveries", self.deliveries);
    io("produced_at", self.produced_at);
    io("until", self.state_timestamp, kUntil);
    io("priority", self.priority);
    io("key", self.key, kOmitIfDefault);
    io("headers", self.headers, kOmitIfDefault);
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
