// SPDX-License-Identifier: Apache-2.0
// ConsumerGroup: publishes the position of a source as the offsets of the Kafka consumer group that
// the setting group.id names, so that Kafka's tools show the lag of the job. A job never resumes
// from these offsets, so a failed commit is only logged, and does not block the job.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <string>

#include "programs/stream/connectors/kafka/client.h"

namespace quorate::stream::kafka {

class ConsumerGroup {
 public:
  // REQUIRES: `client` has the setting group.id, and outlives this object.
  ConsumerGroup(rd_kafka_t* client, std::string topic);
  // Waits a few seconds for the last offsets to be committed.
  ~ConsumerGroup();
  ConsumerGroup(const ConsumerGroup&) = delete;
  ConsumerGroup& operator=(const ConsumerGroup&) = delete;

  // Sets the offset of the next message to read. A later poll() commits it.
  void set_offset(int32_t partition, int64_t offset) { offsets_[partition] = offset; }
  // Starts a commit if one is due and the previous one has ended. Does not block.
  void poll();

 private:
  using Clock = std::chrono::steady_clock;

  void await_commit(int timeout_millis);

  rd_kafka_t* const client_;
  const std::string topic_;
  const QueueHandle results_;
  std::map<int32_t, int64_t> offsets_;
  std::map<int32_t, int64_t> sent_offsets_;  // those of the last commit
  Clock::time_point sent_at_;
  bool is_committing_ = false;
  rd_kafka_resp_err_t last_error_ = RD_KAFKA_RESP_ERR_NO_ERROR;
};

}  // namespace quorate::stream::kafka
