// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kafka/client.h"

#include <algorithm>
#include <cstdlib>
#include <iostream>

#include "programs/stream/connectors/options.h"

namespace quorate::stream::kafka {
namespace {

constexpr int kWarning = 4;  // syslog level

void log(const rd_kafka_t*, int level, const char*, const char* text) {
  if (level <= kWarning) {
    std::cerr << "quorate stream: kafka: " << text << "\n";
  }
}

// Parses "name=value; name=value".
Result<Settings> read_settings(std::string_view text) {
  Settings settings;
  while (!text.empty()) {
    const size_t end = std::min(text.find(';'), text.size());
    std::string_view one = text.substr(0, end);
    text.remove_prefix(std::min(end + 1, text.size()));
    one.remove_prefix(std::min(one.find_first_not_of(" \n"), one.size()));
    if (one.empty()) {
      continue;
    }
    const size_t equals = one.find('=');
    if (equals == std::string_view::npos) {
      return Status(Code::kInvalidArgument, "a Kafka setting must be name=value");
    }
    settings.emplace_back(one.substr(0, equals), one.substr(equals + 1));
  }
  return settings;
}

Result<Settings> all_settings(const kernel::ConnectorTable& table, rd_kafka_type_t type,
                              Settings ours) {
  auto all = user_settings(table);
  RETURN_IF_ERROR(all);
  ours.emplace_back("bootstrap.servers", option(table, "brokers"));
  for (const auto& [name, value] : ours) {
    const auto given = std::ranges::find(*all, name, &Settings::value_type::first);
    // The user must not change a setting that the job needs (`ours`). Only group.id is replaced
    // silently: a sink needs its own consumer group, whose offset counts the records it has
    // written.
    if (given != all->end() && given->second != value && name != "group.id") {
      return Status(Code::kInvalidArgument, "table " + table.name + ": the Kafka setting " + name +
                                                " cannot be changed, because the job sets it");
    }
  }
  if (type == RD_KAFKA_PRODUCER) {
    // By default, keys are mapped to partitions in the same way as in Kafka's Java client.
    all->insert(all->begin(), {{"partitioner", "murmur2_random"}, {"retry.backoff.ms", "5"}});
  }
  all->insert(all->end(), ours.begin(), ours.end());
  return all;
}

}  // namespace

Result<Settings> user_settings(const kernel::ConnectorTable& table) {
  const char* const environment = std::getenv("QUORATE_KAFKA_SETTINGS");
  auto all = read_settings(environment == nullptr ? "" : environment);
  RETURN_IF_ERROR(all);
  const auto own = read_settings(option(table, "settings"));
  RETURN_IF_ERROR(own);
  all->insert(all->end(), own->begin(), own->end());
  return all;
}

Result<ClientHandle> connect(const kernel::ConnectorTable& table, rd_kafka_type_t type,
                             const Settings& settings, OnDelivery on_delivery) {
  const auto all = all_settings(table, type, settings);
  RETURN_IF_ERROR(all);
  char why[512] = {};
  const auto refuse = [&] {
    return Status(Code::kInvalidArgument, "table " + table.name + ": " + why);
  };
  std::unique_ptr<rd_kafka_conf_t, HandleDeleter<rd_kafka_conf_destroy>> made(rd_kafka_conf_new());
  for (const auto& [name, value] : *all) {
    if (rd_kafka_conf_set(made.get(), name.c_str(), value.c_str(), why, sizeof(why)) !=
        RD_KAFKA_CONF_OK) {
      return refuse();
    }
  }
  rd_kafka_conf_set_log_cb(made.get(), log);
  if (on_delivery != nullptr) {
    rd_kafka_conf_set_dr_msg_cb(made.get(), on_delivery);
  }
  ClientHandle client(rd_kafka_new(type, made.get(), why, sizeof(why)));
  if (client == nullptr) {
    return refuse();
  }
  (void)made.release();  // the client owns it now
  return client;
}

std::string topic_of(const kernel::ConnectorTable& table) {
  const std::string topic = option(table, "topic");
  return topic.empty() ? table.name : topic;
}

Status failure(const kernel::ConnectorTable& table, rd_kafka_resp_err_t error,
               std::string_view text) {
  constexpr rd_kafka_resp_err_t kForGood[] = {
      RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
      RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
      RD_KAFKA_RESP_ERR_INVALID_RECORD,
  };
  // These errors may be temporary: a broker that has just started may not know its topics yet.
  constexpr rd_kafka_resp_err_t kUnknown[] = {
      RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC,
      RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION,
      RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
  };
  const auto is_one_of = [error](const auto& errors) {
    return std::find(std::begin(errors), std::end(errors), error) != std::end(errors);
  };
  Code code = Code::kUnavailable;
  if (is_one_of(kForGood)) {
    code = Code::kInvalidArgument;
  } else if (is_one_of(kUnknown)) {
    code = Code::kTimeout;
  }
  return {code, "table " + table.name + ", topic " + topic_of(table) + ": " + std::string(text)};
}

}  // namespace quorate::stream::kafka
