// SPDX-License-Identifier: Apache-2.0
// The settings and counters of a queue.
#pragma once

#include <cstdint>

#include "base/time.h"
#include "verb/rules.h"

namespace quorate::service::queue {

struct Settings {
  Duration lease = Duration::seconds(30);
  uint64_t deliveries_max = 20;
  Duration ttl = {};
  Duration dedup_window = Duration::seconds(300);
  uint64_t messages_max = 0;
  uint64_t bytes_max = 0;
  bool drops_oldest = false;
  bool is_paused = false;
  uint64_t partitions = 1;
  static void fields(auto& self, auto& io) {
    io("lease", self.lease);
    io("deliveries_max", self.deliveries_max);
    io("ttl", self.ttl);
    io("dedup_window", self.dedup_window);
    io("messages_max", self.messages_max);
    io("bytes_max", self.bytes_max);
    io("drops_oldest", self.drops_oldest);
    io("paused", self.is_paused);
    io("partitions", self.partitions);
  }
  bool operator==(const Settings&) const = default;
};

// Counts of what is in a queue now, and of what has happened since it was made; or sums of a group.
struct Counts {
  static constexpr Rule kWaiting = {.text = "Messages that wait for a consumer.",
                                    .metric = "waiting_messages"};
  static constexpr Rule kDelayed = {.text = "Messages whose delay is not over.",
                                    .metric = "delayed_messages"};
  static constexpr Rule kInFlight = {.text = "Messages that consumers have.",
                                     .metric = "in_flight_messages"};
  static constexpr Rule kDead = {.text = "Messages that were delivered too often.",
                                 .metric = "dead_messages"};
  static constexpr Rule kBytes = {.text = "Bytes of messages.", .metric = "bytes"};
  static constexpr Rule kProduced = {
      .text = "Messages sent.", .metric = "produced", .counter = true};
  static constexpr Rule kDelivered = {
      .text = "Deliveries.", .metric = "delivered", .counter = true};
  static constexpr Rule kRedelivered = {
      .text = "Deliveries of messages that had been delivered before.",
      .metric = "redelivered",
      .counter = true};
  static constexpr Rule kAcknowledged = {
      .text = "Messages that consumers acknowledged.", .metric = "acknowledged", .counter = true};
  static constexpr Rule kExpired = {
      .text = "Messages whose time to live was over.", .metric = "expired", .counter = true};
  static constexpr Rule kDied = {
      .text = "Messages that were delivered too often.", .metric = "died", .counter = true};
  static constexpr Rule kDropped = {
      .text = "Messages that were purged, or pushed out by newer ones.",
      .metric = "dropped",
      .counter = true};

  uint64_t waiting = 0;  // also those that wait behind others of their key
  uint64_t delayed = 0;
  uint64_t in_flight = 0;
  uint64_t dead = 0;
  uint64_t bytes = 0;  // of all of them
  uint64_t produced = 0;
  uint64_t delivered = 0;
  uint64_t redelivered = 0;  // of these
  uint64_t acknowledged = 0;
  uint64_t expired = 0;  // their time to live was over
  uint64_t died = 0;     // delivered too often
  uint64_t dropped = 0;  // pushed out by newer ones, or purged
  static void fields(auto& self, auto& io) {
    io("waiting", self.waiting, kWaiting);
    io("delayed", self.delayed, kDelayed);
    io("in_flight", self.in_flight, kInFlight);
    io("dead", self.dead, kDead);
    io("bytes", self.bytes, kBytes);
    io("produced", self.produced, kProduced);
    io("delivered", self.delivered, kDelivered);
    io("redelivered", self.redelivered, kRedelivered);
    io("acknowledged", self.acknowledged, kAcknowledged);
    io("expired", self.expired, kExpired);
    io("died", self.died, kDied);
    io("dropped", self.dropped, kDropped);
  }
  bool operator==(const Counts&) const = default;
};

}  // namespace quorate::service::queue
