// SPDX-License-Identifier: Apache-2.0
// Client: a connection to the brokers of a Kafka cluster. Only this folder knows librdkafka, which
// does the rest: it finds leaders, reconnects, and reads ahead.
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

// How long a call may take that waits for a broker.
inline constexpr int kTimeoutMillis = 30'000;

// The names of settings are those of librdkafka. They win over those that the table has in its
// option `settings`, and those over the ones in QUORATE_KAFKA_SETTINGS.
using Settings = std::vector<std::pair<std::string, std::string>>;
[[nodiscard]] Result<Client> connect(const kernel::Table& table, rd_kafka_type_t type,
                                     const Settings& settings);

[[nodiscard]] std::string topic_of(const kernel::Table& table);

// Describes an error for people. The code is kUnavailable if a retry may help at once, and kTimeout
// if the topic does not exist yet.
[[nodiscard]] Status failure(const kernel::Table& table, rd_kafka_resp_err_t error,
                             std::string_view text);

}  // namespace quorate::stream::kafka
