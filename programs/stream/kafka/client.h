// SPDX-License-Identifier: Apache-2.0
// Client: a connection to a Kafka cluster. Only this folder uses librdkafka, which takes care of
// leader discovery, reconnecting and prefetching.
#pragma once

#include <librdkafka/rdkafka.h>

#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::kafka {

template <auto kDestroy>
struct Destroy {
  template <class T>
  void operator()(T* object) const {
    kDestroy(object);
  }
};
using Client = std::unique_ptr<rd_kafka_t, Destroy<rd_kafka_destroy>>;
using Topic = std::unique_ptr<rd_kafka_topic_t, Destroy<rd_kafka_topic_destroy>>;
using Queue = std::unique_ptr<rd_kafka_queue_t, Destroy<rd_kafka_queue_destroy>>;
using Error = std::unique_ptr<rd_kafka_error_t, Destroy<rd_kafka_error_destroy>>;
using Offsets = std::unique_ptr<rd_kafka_topic_partition_list_t,
                                Destroy<rd_kafka_topic_partition_list_destroy>>;

// The timeout of calls that wait for a broker.
inline constexpr int kTimeoutMillis = 30'000;

// Settings are pairs of a librdkafka property name and its value. connect() applies them in this
// order, so that later ones win: QUORATE_KAFKA_SETTINGS, the table's option `settings`, and its
// argument `settings`.
using Settings = std::vector<std::pair<std::string, std::string>>;
[[nodiscard]] Result<Client> connect(const kernel::Table& table, rd_kafka_type_t type,
                                     const Settings& settings);

[[nodiscard]] std::string topic_of(const kernel::Table& table);

// Converts an error of librdkafka. The code is kInvalidArgument if the error is permanent, kTimeout
// if the topic is not known yet, and otherwise kUnavailable, for which an immediate retry may help.
[[nodiscard]] Status failure(const kernel::Table& table, rd_kafka_resp_err_t error,
                             std::string_view text);

}  // namespace quorate::stream::kafka
