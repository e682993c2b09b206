// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/sink.h"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <deque>
#include <future>
#include <memory>
#include <random>
#include <string>
#include <string_view>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/hash.h"
#include "programs/stream/connectors/kafka/record.h"
#include "programs/stream/connectors/kafka/transactional_producer.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream::kafka {
namespace {

constexpr size_t kBufferedBytesMax = 16 << 20;
// To avoid duplicates after a restart, the sink stores its count of written records as a consumer
// group offset. It assumes that the brokers retain that offset this long. Their default is a week.
constexpr kernel::Time kOffsetRetentionMin = kernel::Time{3'600} * 1'000'000;
// A producer whose queue is full waits this long for delivery reports, and then tries again.
constexpr int kQueueFullWaitMillis = 100;
// The transactional IDs of an eager sink end with these suffixes.
constexpr std::string_view kEagerProducerIdSuffixes[] = {"-a", "-b"};

// Returns the ID under which Kafka stores the sink's count of committed records. Two sinks must
// not share an ID, even if they start from the same savepoint. The attempts of one submission do
// share it, because each continues the count of the previous one.
std::string transactional_id(const kernel::ConnectorTable& table, const std::string& submission) {
  std::random_device random;
  const uint64_t number = submission.empty() ? uint64_t{random()} << 32 | random()
                                             : hash64(submission + " " + table.name);
  return str_format("quorate-{}-{:016x}", topic_of(table), number);
}

// The rows of a checkpoint, as seal() returns them.
struct SealedRecords {
  explicit SealedRecords(std::string_view bytes) {
    Reader reader(bytes);
    id = reader.bytes();
    batch.end_record_count = reader.varint();
    batch.records = reader.rest();
  }
  std::string id;  // of the producer that writes the rows
  RecordBatch batch;
};

// Each row becomes a message. With checkpoints, the rows of one checkpoint form one transaction,
// which is committed in the background while the job continues.
//
// An eager sink sends rows before their checkpoint. It has two producers that take turns, so that
// the rows after a barrier need not wait until the transaction before it is committed:
//
//   a:  rows of n ... | commit n |           | rows of n+2 ...
//   b:                | rows of n+1 ........ | commit n+1 |
//                 barrier n             barrier n+1
//
// The rows of n must precede those of n+1 in each partition. So b begins only when a has no rows in
// flight, and starts over if a had to send its rows again.
class KafkaSink final : public Sink {
 public:
  KafkaSink(kernel::ConnectorTable table, RecordEncoder encoder, const SinkContext& context)
      : table_(std::move(table)),
        encoder_(std::move(encoder)),
        is_eager_(option(table_, "delivery") == "exactly_once_eager" &&
                  !context.is_in_reader_thread),
        has_stable_id_(!context.submission.empty()) {
    const std::string id = transactional_id(table_, context.submission);
    if (!is_eager_) {
      producers_.emplace_back(table_, id);
      return;
    }
    for (const std::string_view suffix : kEagerProducerIdSuffixes) {
      producers_.emplace_back(table_, id + std::string(suffix));
    }
  }
  ~KafkaSink() override {
    for (TransactionalProducer& producer : producers_) {
      producer.cancel();
    }
    if (pending_commit_.valid()) {
      pending_commit_.wait();
    }
  }

  Status push(size_t, Batch& batch) override {
    RETURN_IF_ERROR(encoder_.encode(batch, records_));
    record_count_ += batch.rows();
    return send_early();
  }

  // Without checkpoints, a transaction starts as soon as the previous one has finished.
  Status flush() override {
    if (is_buffering_) {
      return send_early();
    }
    if (records_.empty() || (is_writing() && records_.size() < kBufferedBytesMax)) {
      return Status::success();
    }
    RETURN_IF_ERROR(await_pending_commit());
    commit_in_background(producers_[current_producer_], std::exchange(records_, {}), record_count_);
    return Status::success();
  }

  Status finish() override {
    RETURN_IF_ERROR(await_pending_commit());
    RETURN_IF_ERROR(flush());
    return await_pending_commit();
  }

  void buffer_until_checkpoint() override { is_buffering_ = true; }
  size_t buffered_bytes() const override { return records_.size(); }
  bool is_writing() const override {
    return pending_commit_.valid() &&
           pending_commit_.wait_for(std::chrono::seconds(0)) != std::future_status::ready;
  }

  // Returns the buffered rows for a new checkpoint. After a crash, only the rows of the newest
  // checkpoint can be resent. So this first waits until Kafka has committed the previous rows.
  Result<std::string> seal() override {
    RETURN_IF_ERROR(await_pending_commit());
    RETURN_IF_ERROR(send_early());
    std::string sealed;
    Writer writer(sealed);
    writer.bytes(producers_[current_producer_].id());
    writer.varint(record_count_);
    writer.raw(records_);
    if (is_eager_ && !records_.empty()) {
      ASSERT(sealed_producer_ == nullptr,
             "the previous checkpoint is committed before the next barrier");
      sealed_producer_ = &producers_[current_producer_];
      is_sealed_in_flight_ = !sealed_producer_->flush_early(records_);
      current_producer_ = 1 - current_producer_;
    }
    has_sealed_ = true;
    records_.clear();
    return sealed;
  }

  Status append_sealed(std::string_view sealed) override {
    const std::string_view rows = SealedRecords(sealed).batch.records;
    records_ += rows;
    for (Reader reader(rows); reader.remaining() > 0; ++record_count_) {
      (void)Record::read(reader);
    }
    return send_early();
  }

  // A batch counts as written if its end is not above the committed count of its ID. So the count
  // must never fall below one that an earlier attempt has committed under the same ID.
  Status resume(std::string_view sealed) override {
    const SealedRecords checkpoint(sealed);
    if (find_producer(checkpoint.id) != nullptr) {
      record_count_ = checkpoint.batch.end_record_count;
      return Status::success();
    }
    // An attempt of an older release, whose ID is random, may have followed one with our ID.
    if (has_stable_id_ && !is_eager_) {
      const auto count = producers_.front().committed_count();
      RETURN_IF_ERROR(count);
      record_count_ = *count;
    }
    return Status::success();
  }

  Result<bool> can_deduplicate(std::string_view sealed, kernel::Time age) override {
    const SealedRecords checkpoint(sealed);
    if (checkpoint.batch.records.empty() || age < kOffsetRetentionMin) {
      return true;
    }
    const auto count = TransactionalProducer(table_, checkpoint.id).committed_count();
    RETURN_IF_ERROR(count);
    return *count > 0;
  }

  Status commit(std::string_view sealed) override {
    const SealedRecords checkpoint(sealed);
    if (!has_sealed_) {
      return recover(checkpoint);
    }
    if (!checkpoint.batch.records.empty()) {
      TransactionalProducer* const producer = find_producer(checkpoint.id);
      ASSERT(producer != nullptr && checkpoint.batch.end_record_count <= record_count_);
      commit_in_background(*producer, std::string(checkpoint.batch.records),
                           checkpoint.batch.end_record_count);
    }
    return Status::success();
  }

 private:
  // Completes the checkpoint of a previous process, which may have written its rows or may still be
  // trying to. Reusing that process's transactional ID fences it off. The record count that it has
  // committed then shows whether the rows still have to be written.
  Status recover(const SealedRecords& checkpoint) const {
    // An eager sink has probably left transactions open, which block the consumers of the topic.
    const auto has_suffix = [&checkpoint](std::string_view suffix) {
      return checkpoint.id.ends_with(suffix);
    };
    if (std::ranges::any_of(kEagerProducerIdSuffixes, has_suffix)) {
      for (const std::string_view suffix : kEagerProducerIdSuffixes) {
        const std::string id =
            checkpoint.id.substr(0, checkpoint.id.size() - suffix.size()).append(suffix);
        RETURN_IF_ERROR(TransactionalProducer(table_, id).open());
      }
    }
    if (checkpoint.batch.records.empty()) {
      return Status::success();
    }
    return TransactionalProducer(table_, checkpoint.id).put(checkpoint.batch);
  }

  Status send_early() {
    if (!is_eager_ || !is_buffering_ || records_.empty()) {
      return Status::success();
    }
    if (!std::exchange(has_opened_, true)) {
      for (TransactionalProducer& producer : producers_) {
        RETURN_IF_ERROR(producer.open());
      }
    }
    if (!is_writing()) {
      RETURN_IF_ERROR(await_pending_commit());
    }
    if (!is_sealed_in_flight_) {
      producers_[current_producer_].send_early(records_);
    }
    return Status::success();
  }

  // Commits a transaction in the background.
  void commit_in_background(TransactionalProducer& producer, std::string records, uint64_t end) {
    ASSERT(!pending_commit_.valid(), "transactions are committed one after the other");
    pending_commit_ = std::async(
        std::launch::async,
        [&producer, end, records = std::move(records)] { return producer.put({records, end}); });
  }

  Status await_pending_commit() {
    if (!pending_commit_.valid()) {
      return Status::success();
    }
    RETURN_IF_ERROR(pending_commit_.get());
    if (sealed_producer_ != nullptr && sealed_producer_->has_retried()) {
      producers_[current_producer_].discard_early();
    }
    sealed_producer_ = nullptr;
    is_sealed_in_flight_ = false;
    return Status::success();
  }

  TransactionalProducer* find_producer(const std::string& id) {
    const auto found = std::ranges::find(producers_, id, &TransactionalProducer::id);
    return found == producers_.end() ? nullptr : &*found;
  }

  const kernel::ConnectorTable table_;
  const RecordEncoder encoder_;
  const bool is_eager_;
  const bool has_stable_id_;   // earlier attempts may have used the same transactional ID
  std::string records_;        // encoded records that are not yet committed or in a checkpoint
  uint64_t record_count_ = 0;  // total number of records so far
  bool is_buffering_ = false;
  bool has_sealed_ = false;  // until then, commit() gets the rows of a restored checkpoint
  std::deque<TransactionalProducer> producers_;
  size_t current_producer_ = 0;  // the index of the producer for records_
  // The next three fields are for an eager sink.
  bool has_opened_ = false;
  // Has the sealed rows, until they are committed.
  TransactionalProducer* sealed_producer_ = nullptr;
  bool is_sealed_in_flight_ = false;  // some of these rows may not have reached the brokers
  std::future<Status> pending_commit_;
};

// Sends each row immediately, without a transaction. A checkpoint waits until the brokers have
// acknowledged all earlier rows. After a crash, the rows since the last checkpoint are sent again.
class AtLeastOnceSink final : public Sink {
 public:
  AtLeastOnceSink(kernel::ConnectorTable table, RecordEncoder encoder)
      : table_(std::move(table)), encoder_(std::move(encoder)) {}

  Status push(size_t, Batch& batch) override {
    if (producer_ == nullptr) {
      RETURN_IF_ERROR(open());
    }
    records_.clear();
    RETURN_IF_ERROR(encoder_.encode(batch, records_));
    for (Reader reader(records_); reader.remaining() > 0;) {
      send(Record::read(reader));
    }
    return flush();
  }

  Status flush() override {
    if (producer_ != nullptr) {
      (void)rd_kafka_poll(producer_.get(), 0);
    }
    if (error_ != RD_KAFKA_RESP_ERR_NO_ERROR) {
      return kafka_error(table_, error_, rd_kafka_err2str(error_));
    }
    return Status::success();
  }

  Status finish() override {
    if (producer_ != nullptr) {
      (void)rd_kafka_flush(producer_.get(), -1);
    }
    return flush();
  }

  Result<std::string> seal() override {
    RETURN_IF_ERROR(finish());
    return std::string();
  }

 private:
  // Creates the producer. "enable.idempotence" keeps the messages in order when they are retried.
  Status open() {
    auto producer = kafka::connect(
        table_, RD_KAFKA_PRODUCER, {{"enable.idempotence", "true"}},
        [](rd_kafka_t*, const rd_kafka_message_t* message, void*) {
          static_cast<AtLeastOnceSink*>(message->_private)->record_error(message->err);
        });
    RETURN_IF_ERROR(producer);
    producer_ = std::move(*producer);
    topic_.reset(rd_kafka_topic_new(producer_.get(), topic_of(table_).c_str(), nullptr));
    return Status::success();
  }

  void send(const Record& record) {
    while (error_ == RD_KAFKA_RESP_ERR_NO_ERROR) {
      const rd_kafka_resp_err_t error = record.produce(producer_.get(), topic_.get(), 0, this);
      if (error != RD_KAFKA_RESP_ERR__QUEUE_FULL) {
        return record_error(error);
      }
      (void)rd_kafka_poll(producer_.get(), kQueueFullWaitMillis);
    }
  }

  void record_error(rd_kafka_resp_err_t error) {
    if (error_ == RD_KAFKA_RESP_ERR_NO_ERROR) {
      error_ = error;
    }
  }

  const kernel::ConnectorTable table_;
  const RecordEncoder encoder_;
  std::string records_;                                     // a buffer for push()
  rd_kafka_resp_err_t error_ = RD_KAFKA_RESP_ERR_NO_ERROR;  // the first delivery error
  ClientHandle producer_;                                   // null until the first row
  TopicHandle topic_;
};

}  // namespace

Result<std::unique_ptr<Sink>> open_sink(kernel::Engine& engine, const kernel::ConnectorTable& table,
                                        const std::vector<kernel::ColumnSpec>& columns,
                                        const SinkContext& context) {
  auto encoder = RecordEncoder::make(engine, table, columns);
  RETURN_IF_ERROR(encoder);
  if (option(table, "delivery") == "at_least_once") {
    return std::unique_ptr<Sink>(std::make_unique<AtLeastOnceSink>(table, std::move(*encoder)));
  }
  return std::unique_ptr<Sink>(std::make_unique<KafkaSink>(table, std::move(*encoder), context));
}

}  // namespace quorate::stream::kafka
