// SPDX-License-Identifier: Apache-2.0
// MockBrokers: an in-process Kafka cluster for tests. It stores messages and offsets, but does not
// roll back aborted transactions.
#pragma once

#include <librdkafka/rdkafka.h>
// The next header does not compile on its own, so it must come after the one above.
#include <librdkafka/rdkafka_mock.h>

#include <string>

#include "programs/stream/connectors/kafka/client.h"

namespace quorate::stream::kafka {

class MockBrokers {
 public:
  MockBrokers() {
    char error_text[512] = {};
    client_.reset(
        rd_kafka_new(RD_KAFKA_PRODUCER, rd_kafka_conf_new(), error_text, sizeof(error_text)));
    cluster_ = rd_kafka_mock_cluster_new(client_.get(), 1);
  }
  ~MockBrokers() { rd_kafka_mock_cluster_destroy(cluster_); }
  MockBrokers(const MockBrokers&) = delete;
  MockBrokers& operator=(const MockBrokers&) = delete;

  [[nodiscard]] std::string address() const { return rd_kafka_mock_cluster_bootstraps(cluster_); }
  void create_topic(const std::string& topic, int partitions) {
    (void)rd_kafka_mock_topic_create(cluster_, topic.c_str(), partitions, 1);
  }
  void send(const std::string& topic, int partition, std::string value) {
    (void)rd_kafka_brokers_add(client_.get(), address().c_str());
    rd_kafka_topic_t* const handle = rd_kafka_topic_new(client_.get(), topic.c_str(), nullptr);
    (void)rd_kafka_produce(handle, partition, RD_KAFKA_MSG_F_COPY, value.data(), value.size(),
                           nullptr, 0, nullptr);
    rd_kafka_topic_destroy(handle);
  }
  void stop() { (void)rd_kafka_mock_broker_set_down(cluster_, 1); }

 private:
  ClientHandle client_;
  rd_kafka_mock_cluster_t* cluster_ = nullptr;
};

}  // namespace quorate::stream::kafka
