// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/client.h"

#include <algorithm>
#include <cstdlib>
#include <iostream>

#include "base/format.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream::kafka {
namespace {

constexpr int kWarningLevel = 4;  // syslog level
// When its prefetch queue is full, librdkafka stops fetching for a second. From 2.2 on, a setting
// shortens that pause. KafkaSource::probe_brokers() ends it in older versions.
constexpr int kVersionWithQueueBackoff = 0x02020000;

void log(const rd_kafka_t*, int level, const char*, const char* text) {
  if (level <= kWarningLevel) {
    std::cerr << "quorate stream: kafka: " << text << "\n";
  }
}

// Parses "name=value; name=value".
Result<Settings> parse_settings(std::string_view text) {
  Settings settings;
  while (!text.empty()) {
    const size_t end = std::min(text.find(';'), text.size());
    std::string_view setting = text.substr(0, end);
    text.remove_prefix(std::min(end + 1, text.size()));
    setting.remove_prefix(std::min(setting.find_first_not_of(" \n"), setting.size()));
    if (setting.empty()) {
      continue;
    }
    const size_t equals = setting.find('=');
    if (equals == std::string_view::npos) {
      return Status(Code::kInvalidArgument, "a Kafka setting must be name=value");
    }
    settings.emplace_back(setting.substr(0, equals), setting.substr(equals + 1));
  }
  return settings;
}

Result<Settings> all_settings(const kernel::ConnectorTable& table, rd_kafka_type_t type,
                              Settings required) {
  auto merged = user_settings(table);
  RETURN_IF_ERROR(merged);
  required.emplace_back("bootstrap.servers", option(table, "brokers"));
  for (const auto& [name, value] : required) {
    const auto found = std::ranges::find(*merged, name, &Setting::first);
    // The user must not change a setting that the job needs (`required`). Only group.id is replaced
    // silently: a sink needs its own consumer group, whose offset counts the records it has
    // written.
    if (found != merged->end() && found->second != value && name != "group.id") {
      return Status(
          Code::kInvalidArgument,
          str_format("table {}: the Kafka setting {} cannot be changed, because the job sets it",
                     table.name, name));
    }
  }
  if (type == RD_KAFKA_PRODUCER) {
    // By default, keys are mapped to partitions in the same way as in Kafka's Java client.
    merged->insert(merged->begin(), {{"partitioner", "murmur2_random"}, {"retry.backoff.ms", "5"}});
  }
  if (type == RD_KAFKA_CONSUMER && rd_kafka_version() >= kVersionWithQueueBackoff) {
    merged->insert(merged->begin(), {"fetch.queue.backoff.ms", "10"});
  }
  merged->insert(merged->end(), required.begin(), required.end());
  return merged;
}

}  // namespace

Result<Settings> user_settings(const kernel::ConnectorTable& table) {
  const char* const environment = std::getenv("QUORATE_KAFKA_SETTINGS");
  auto merged = parse_settings(environment == nullptr ? "" : environment);
  RETURN_IF_ERROR(merged);
  const auto table_settings = parse_settings(option(table, "settings"));
  RETURN_IF_ERROR(table_settings);
  merged->insert(merged->end(), table_settings->begin(), table_settings->end());
  return merged;
}

Result<ClientHandle> connect(const kernel::ConnectorTable& table, rd_kafka_type_t type,
                             std::initializer_list<Setting> settings, OnDelivery on_delivery) {
  const auto merged = all_settings(table, type, settings);
  RETURN_IF_ERROR(merged);
  char error_text[512] = {};
  const auto config_error = [&] {
    return Status(Code::kInvalidArgument, str_format("table {}: {}", table.name, error_text));
  };
  std::unique_ptr<rd_kafka_conf_t, HandleDeleter<rd_kafka_conf_destroy>> config(
      rd_kafka_conf_new());
  for (const auto& [name, value] : *merged) {
    if (rd_kafka_conf_set(config.get(), name.c_str(), value.c_str(), error_text,
                          sizeof(error_text)) != RD_KAFKA_CONF_OK) {
      return config_error();
    }
  }
  rd_kafka_conf_set_log_cb(config.get(), log);
  if (on_delivery != nullptr) {
    rd_kafka_conf_set_dr_msg_cb(config.get(), on_delivery);
  }
  ClientHandle client(rd_kafka_new(type, config.get(), error_text, sizeof(error_text)));
  if (client == nullptr) {
    return config_error();
  }
  (void)config.release();  // the client owns it now
  return client;
}

std::string topic_of(const kernel::ConnectorTable& table) {
  const std::string topic = option(table, "topic");
  return topic.empty() ? table.name : topic;
}

PartitionListHandle make_offset_list(const std::string& topic,
                                     const std::map<int32_t, int64_t>& offsets) {
  PartitionListHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(offsets.size())));
  for (const auto& [partition, offset] : offsets) {
    rd_kafka_topic_partition_list_add(list.get(), topic.c_str(), partition)->offset = offset;
  }
  return list;
}

Status check_offset_list(const kernel::ConnectorTable& table, rd_kafka_resp_err_t error,
                         const rd_kafka_topic_partition_list_t& list) {
  for (int i = 0; i < list.cnt && error == RD_KAFKA_RESP_ERR_NO_ERROR; ++i) {
    error = list.elems[i].err;
  }
  if (error != RD_KAFKA_RESP_ERR_NO_ERROR) {
    return kafka_error(table, error, rd_kafka_err2str(error));
  }
  return Status::success();
}

Status kafka_error(const kernel::ConnectorTable& table, rd_kafka_resp_err_t error,
                   std::string_view text) {
  constexpr rd_kafka_resp_err_t kPermanentErrors[] = {
      RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
      RD_KAFKA_RESP_ERR_INVALID_RECORD,
  };
  // These errors may be temporary: a broker that has just started may not know its topics yet.
  constexpr rd_kafka_resp_err_t kUnknownTopicErrors[] = {
      RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC,
      RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION,
      RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
  };
  const auto is_one_of = [error](const auto& errors) {
    return std::find(std::begin(errors), std::end(errors), error) != std::end(errors);
  };
  Code code = Code::kUnavailable;
  if (is_one_of(kPermanentErrors)) {
    code = Code::kInvalidArgument;
  } else if (is_one_of(kUnknownTopicErrors)) {
    code = Code::kTimeout;
  }
  return {code, str_format("table {}, topic {}: {}", table.name, topic_of(table), text)};
}

}  // namespace quorate::stream::kafka
