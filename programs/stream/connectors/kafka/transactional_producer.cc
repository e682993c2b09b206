// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/transactional_producer.h"

#include <chrono>
#include <thread>

#include "base/assert.h"
#include "programs/stream/connectors/kafka/record.h"

namespace quorate::stream::kafka {
namespace {

// The pause between retries while a broker is unavailable.
constexpr auto kBrokerRetryDelay = std::chrono::milliseconds(100);
// flush_early() blocks the job, so it must not wait for a broker that is down.
constexpr int kEarlyFlushTimeoutMillis = 200;

// The count of records is stored as an offset of partition 0, but is not a position in it.
PartitionListHandle count_as_offset(const kernel::ConnectorTable& table, uint64_t count) {
  return make_offset_list(topic_of(table), {{0, static_cast<int64_t>(count)}});
}

}  // namespace

// Repeats a call of librdkafka's transaction API as long as its error is retriable.
template <class Call>
Status TransactionalProducer::retry(const Call& call) const {
  ErrorHandle error(call());
  while (error != nullptr && rd_kafka_error_is_retriable(error.get()) != 0 && !is_cancelled_) {
    std::this_thread::sleep_for(kBrokerRetryDelay);
    error.reset(call());
  }
  if (error != nullptr) {
    return kafka_error(table_, rd_kafka_error_code(error.get()),
                       rd_kafka_error_string(error.get()));
  }
  return Status::success();
}

// If a transaction fails, it may still have committed. The retry finds that out in the same way as
// a restarted process: it creates a new producer and reads the committed record count.
Status TransactionalProducer::put(const RecordBatch& batch) {
  ASSERT(!batch.records.empty() && batch.end_record_count > 0);
  for (has_retried_ = false;; has_retried_ = true) {
    // The brokers also fence a producer whose transaction has timed out, as one that has waited for
    // a checkpoint may have.
    const bool may_have_timed_out = sent_bytes_ > 0;
    const Status status = try_put(batch);
    if (status.ok()) {
      return status;
    }
    const bool is_fenced =
        producer_ != nullptr &&
        rd_kafka_fatal_error(producer_.get(), nullptr, 0) != RD_KAFKA_RESP_ERR_NO_ERROR;
    if (is_fenced && !may_have_timed_out) {
      return status;
    }
    if (producer_ != nullptr && status.code() != Code::kUnavailable) {
      // Abort, because an open transaction would block the topic's consumers until it times out.
      (void)ErrorHandle(rd_kafka_abort_transaction(producer_.get(), kTimeoutMillis));
    }
    close();
    if (status.code() != Code::kUnavailable || is_cancelled_) {
      return status;
    }
    std::this_thread::sleep_for(kBrokerRetryDelay);
  }
}

Status TransactionalProducer::try_put(const RecordBatch& batch) {
  if (producer_ == nullptr) {
    RETURN_IF_ERROR(open());
    const auto end = committed_count();
    RETURN_IF_ERROR(end);
    if (*end >= batch.end_record_count) {
      return Status::success();
    }
  }
  RETURN_IF_ERROR(send(batch.records));
  return commit(batch.end_record_count);
}

Status TransactionalProducer::open() {
  close();
  auto producer = connect(table_, RD_KAFKA_PRODUCER, {{"transactional.id", id_}});
  RETURN_IF_ERROR(producer);
  RETURN_IF_ERROR(
      retry([&] { return rd_kafka_init_transactions(producer->get(), kTimeoutMillis); }));
  producer_ = std::move(*producer);
  topic_.reset(rd_kafka_topic_new(producer_.get(), topic_of(table_).c_str(), nullptr));
  return Status::success();
}

void TransactionalProducer::close() {
  topic_.reset();
  producer_.reset();
  sent_bytes_ = 0;
}

Status TransactionalProducer::send(std::string_view records) {
  ASSERT(sent_bytes_ <= records.size());
  if (sent_bytes_ == 0) {
    RETURN_IF_ERROR(retry([&] { return rd_kafka_begin_transaction(producer_.get()); }));
  }
  for (Reader reader(records.substr(sent_bytes_)); reader.remaining() > 0;) {
    const rd_kafka_resp_err_t error =
        Record::read(reader).produce(producer_.get(), topic_.get(), RD_KAFKA_MSG_F_BLOCK);
    if (error != RD_KAFKA_RESP_ERR_NO_ERROR) {
      return kafka_error(table_, error, rd_kafka_err2str(error));
    }
  }
  sent_bytes_ = records.size();
  return Status::success();
}

Status TransactionalProducer::commit(uint64_t end) {
  sent_bytes_ = 0;
  const std::unique_ptr<rd_kafka_consumer_group_metadata_t,
                        HandleDeleter<rd_kafka_consumer_group_metadata_destroy>>
      group(rd_kafka_consumer_group_metadata_new(id_.c_str()));
  const PartitionListHandle count = count_as_offset(table_, end);
  RETURN_IF_ERROR(retry([&] {
    return rd_kafka_send_offsets_to_transaction(producer_.get(), count.get(), group.get(), -1);
  }));
  return retry([&] { return rd_kafka_commit_transaction(producer_.get(), -1); });
}

void TransactionalProducer::send_early(std::string_view records) {
  if (producer_ != nullptr && records.size() > sent_bytes_ && !send(records).ok()) {
    close();
  }
}

bool TransactionalProducer::flush_early(std::string_view records) {
  return producer_ != nullptr && sent_bytes_ == records.size() &&
         rd_kafka_flush(producer_.get(), kEarlyFlushTimeoutMillis) == RD_KAFKA_RESP_ERR_NO_ERROR;
}

void TransactionalProducer::discard_early() {
  if (sent_bytes_ > 0) {
    close();
  }
}

Result<uint64_t> TransactionalProducer::committed_count() const {
  const auto reader = connect(table_, RD_KAFKA_CONSUMER,
                              {{"group.id", id_}, {"isolation.level", "read_committed"}});
  RETURN_IF_ERROR(reader);
  const PartitionListHandle offsets = count_as_offset(table_, 0);
  RETURN_IF_ERROR(check_offset_list(
      table_, rd_kafka_committed(reader->get(), offsets.get(), kTimeoutMillis), *offsets));
  return static_cast<uint64_t>(std::max<int64_t>(offsets->elems[0].offset, 0));
}

}  // namespace quorate::stream::kafka
