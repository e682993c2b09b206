// SPDX-License-Identifier: Apache-2.0
// TransactionalProducer: writes each batch of records to a Kafka topic exactly once, even if
// processes die.
//
// The batches are written in order, each in one transaction. The transaction also commits the
// running count of records as the offset of a dedicated consumer group. After a crash, the next
// process reads that offset to find out whether a batch was already written:
//
//   begin | records of the batch | offset of group `id` = end of the batch | commit
//
// librdkafka cannot resume a transaction after a crash. That is not needed, because the records are
// in the checkpoint. For the same reason, a transaction timeout cannot lose records.
//
// Only one thread at a time may use a producer, except for cancel() and id().
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

#include "programs/stream/connectors/kafka/client.h"

namespace quorate::stream::kafka {

struct RecordBatch {
  std::string_view records;       // see record.h
  uint64_t end_record_count = 0;  // total number of records up to the end of this batch
};

class TransactionalProducer {
 public:
  // `id` is the transactional id. It also names the consumer group whose offset stores the count of
  // committed records. The table must outlive this object.
  TransactionalProducer(const kernel::ConnectorTable& table, std::string id)
      : table_(table), id_(std::move(id)) {}

  // Connects to the brokers. This fences other producers with the same id, and aborts their
  // transaction. put() calls it when needed.
  [[nodiscard]] Status open();
  // Blocks until the batch is committed, and retries while the brokers are unavailable. If the
  // retries are cut short, as by cancel(), the result may be kUnavailable: the batch may or may not
  // be committed. REQUIRES: all earlier batches are committed.
  [[nodiscard]] Status put(const RecordBatch& batch);
  // Makes a running put() return soon, even if no broker responds.
  void cancel() { is_cancelled_ = true; }

  // Sends the beginning of the next batch in an open transaction, which put() will continue. Each
  // call passes all records of that batch so far. Does nothing unless the producer is open. After a
  // failure, put() sends the whole batch again.
  void send_early(std::string_view records);
  // Returns true once all these records were sent early, and none is in flight any more. Returns
  // false if that takes more than a moment.
  [[nodiscard]] bool flush_early(std::string_view records);
  // Gives up the records that were sent early, so that put() aborts them and sends them again.
  void discard_early();

  [[nodiscard]] const std::string& id() const { return id_; }
  // Returns true if the last put() needed more than one transaction.
  [[nodiscard]] bool has_retried() const { return has_retried_; }
  // Returns the number of committed records, or 0 if the brokers have expired that number.
  [[nodiscard]] Result<uint64_t> committed_count() const;

 private:
  [[nodiscard]] Status try_put(const RecordBatch& batch);
  // Begins a transaction if there is none, and sends the records that it still lacks.
  [[nodiscard]] Status send(std::string_view records);
  [[nodiscard]] Status commit(uint64_t end);
  void close();
  template <class Call>
  [[nodiscard]] Status retry(const Call& call) const;

  const kernel::ConnectorTable& table_;
  const std::string id_;
  ClientHandle producer_;  // null until open(), and after a failure
  TopicHandle topic_;
  size_t sent_bytes_ = 0;  // the records in the open transaction; 0: there is no transaction
  bool has_retried_ = false;
  std::atomic<bool> is_cancelled_ = false;
};

}  // namespace quorate::stream::kafka
