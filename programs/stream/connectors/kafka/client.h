// SPDX-License-Identifier: Apache-2.0
// ClientHandle: a connection to a Kafka cluster. Only this folder uses librdkafka, which takes care
// of leader discovery, reconnecting and prefetching.
#pragma once

#include <librdkafka/rdkafka.h>

#include <cstdint>
#include <initializer_list>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::kafka {

template <auto kDestroy>
struct HandleDeleter {
  template <class T>
  void operator()(T* object) const {
    kDestroy(object);
  }
};
using ClientHandle = std::unique_ptr<rd_kafka_t, HandleDeleter<rd_kafka_destroy>>;
using TopicHandle = std::unique_ptr<rd_kafka_topic_t, HandleDeleter<rd_kafka_topic_destroy>>;
using QueueHandle = std::unique_ptr<rd_kafka_queue_t, HandleDeleter<rd_kafka_queue_destroy>>;
using ErrorHandle = std::unique_ptr<rd_kafka_error_t, HandleDeleter<rd_kafka_error_destroy>>;
using PartitionListHandle = std::unique_ptr<rd_kafka_topic_partition_list_t,
                                            HandleDeleter<rd_kafka_topic_partition_list_destroy>>;

// The timeout of calls that wait for a broker.
inline constexpr int kTimeoutMillis = 30'000;

// connect() creates a client. The argument `settings` has the librdkafka properties that the job's
// guarantees depend on. The user can add properties in the environment variable
// QUORATE_KAFKA_SETTINGS and in the table option `settings`; the option overrides the variable.
// connect() fails if a user's property conflicts with the argument. A producer calls `on_delivery`
// from rd_kafka_poll() with each delivery report.
using Setting = std::pair<std::string, std::string>;
using Settings = std::vector<Setting>;
using OnDelivery = void (*)(rd_kafka_t*, const rd_kafka_message_t*, void*);
[[nodiscard]] Result<ClientHandle> connect(const kernel::ConnectorTable& table,
                                           rd_kafka_type_t type,
                                           std::initializer_list<Setting> settings,
                                           OnDelivery on_delivery = nullptr);

// Returns the settings of QUORATE_KAFKA_SETTINGS, followed by those of the option `settings`.
[[nodiscard]] Result<Settings> user_settings(const kernel::ConnectorTable& table);

[[nodiscard]] std::string topic_of(const kernel::ConnectorTable& table);

// Returns a list of partitions of the topic, each with an offset or a timestamp.
[[nodiscard]] PartitionListHandle make_offset_list(const std::string& topic,
                                                   const std::map<int32_t, int64_t>& offsets);
// Fails if the request that has filled `list` returned an error, or failed for one partition.
[[nodiscard]] Status check_offset_list(const kernel::ConnectorTable& table,
                                       rd_kafka_resp_err_t error,
                                       const rd_kafka_topic_partition_list_t& list);

// Converts an error of librdkafka. The code is kInvalidArgument if the error is permanent, kTimeout
// if the topic is not known yet, and otherwise kUnavailable, for which an immediate retry may help.
[[nodiscard]] Status kafka_error(const kernel::ConnectorTable& table, rd_kafka_resp_err_t error,
                                 std::string_view text);

}  // namespace quorate::stream::kafka
