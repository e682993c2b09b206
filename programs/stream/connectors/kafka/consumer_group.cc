// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/consumer_group.h"

#include <iostream>
#include <utility>

#include "base/format.h"

namespace quorate::stream::kafka {
namespace {

// Unchanged offsets are committed again at this interval, because a commit may have failed, and
// because the brokers expire the offsets of a group without members.
constexpr auto kRecommitInterval = std::chrono::seconds(10);
constexpr int kLastCommitTimeoutMillis = 5'000;

}  // namespace

ConsumerGroup::ConsumerGroup(rd_kafka_t* client, std::string topic)
    : client_(client), topic_(std::move(topic)), results_(rd_kafka_queue_new(client)) {}

ConsumerGroup::~ConsumerGroup() {
  await_commit(kLastCommitTimeoutMillis);
  poll();
  await_commit(kLastCommitTimeoutMillis);
}

void ConsumerGroup::poll() {
  await_commit(0);
  const bool is_due = offsets_ != sent_offsets_ || Clock::now() - sent_at_ > kRecommitInterval;
  if (is_committing_ || offsets_.empty() || !is_due) {
    return;
  }
  sent_offsets_ = offsets_;
  sent_at_ = Clock::now();
  const PartitionListHandle list = make_offset_list(topic_, offsets_);
  is_committing_ = rd_kafka_commit_queue(client_, list.get(), results_.get(), nullptr, nullptr) ==
                   RD_KAFKA_RESP_ERR_NO_ERROR;
}

void ConsumerGroup::await_commit(int timeout_millis) {
  if (!is_committing_) {
    return;
  }
  const std::unique_ptr<rd_kafka_event_t, HandleDeleter<rd_kafka_event_destroy>> result(
      rd_kafka_queue_poll(results_.get(), timeout_millis));
  if (result == nullptr) {
    return;
  }
  is_committing_ = false;
  const rd_kafka_resp_err_t error = rd_kafka_event_error(result.get());
  if (std::exchange(last_error_, error) != error && error != RD_KAFKA_RESP_ERR_NO_ERROR) {
    std::cerr << str_format(
        "quorate stream: cannot commit the offsets of {} to the consumer group, which must have no "
        "other members: {}\n",
        topic_, rd_kafka_err2str(error));
  }
}

}  // namespace quorate::stream::kafka
