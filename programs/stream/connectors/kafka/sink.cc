// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/sink.h"

#include <atomic>
#include <chrono>
#include <cstdint>
#include <future>
#include <memory>
#include <random>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

#include "base/codec.h"
#include "programs/stream/connectors/kafka/client.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream::kafka {

// TransactionalProducer: writes each batch of records (a RecordBatch) to a Kafka topic exactly
// once, even if processes die.
//
// The parts are written in order, each in one transaction. The transaction also commits the running
// count of records as the offset of a dedicated consumer group. After a crash, the next process
// reads that offset to find out whether a part was already written:
//
//   begin | records of the part | offset of group `id` = end of the part | commit
//
// librdkafka cannot resume a transaction after a crash. That is not needed, because the records are
// in the checkpoint. For the same reason, a transaction timeout cannot lose records.
//
// A record is encoded as a length-prefixed key and value. NULL is encoded as the empty string. Any
// other key or value starts with a marker byte.
struct RecordBatch {
  std::string_view records;
  uint64_t end = 0;  // total number of records up to the end of this part
};

class TransactionalProducer {
 public:
  // `id` is the transactional id. It also names the consumer group whose offset stores the count of
  // committed records. The table must outlive this object.
  TransactionalProducer(const kernel::ConnectorTable& table, std::string id)
      : table_(table), id_(std::move(id)) {}

  // Blocks until the part is committed, and retries while the brokers are unavailable. If the
  // retries are cut short, as by cancel(), the result may be kUnavailable: the part may or may not
  // be committed. REQUIRES: all earlier parts are committed.
  [[nodiscard]] Status put(const RecordBatch& batch);

  // Makes a running put() return soon, even if no broker responds. May be called from another
  // thread.
  void cancel() { is_cancelled_ = true; }

  [[nodiscard]] const std::string& id() const { return id_; }
  // Returns the number of committed records, which each transaction stores as the offset of a
  // consumer group. Returns 0 if the brokers have expired that offset.
  [[nodiscard]] Result<uint64_t> committed_count() const;

 private:
  [[nodiscard]] Status try_put(const RecordBatch& batch);
  // Creates the producer. This fences other producers with the same id, so that their transactions
  // can no longer commit.
  [[nodiscard]] Status open();
  [[nodiscard]] Status commit(const RecordBatch& batch);
  template <class Call>
  [[nodiscard]] Status retry(const Call& call) const;

  const kernel::ConnectorTable& table_;
  const std::string id_;
  ClientHandle producer_;  // null until open(), and after a failure
  TopicHandle topic_;
  std::atomic<bool> is_cancelled_ = false;
};

namespace {

// The pause between retries while a broker is unavailable.
constexpr auto kBrokerRetryDelay = std::chrono::milliseconds(100);

// Returns a partition list with a single entry: partition 0 of the topic, at `offset`. The sink
// uses this consumer group offset to store how many records it has written. It is not a real
// position in the partition.
PartitionListHandle make_offset_list(const kernel::ConnectorTable& table, uint64_t offset) {
  PartitionListHandle offsets(rd_kafka_topic_partition_list_new(1));
  rd_kafka_topic_partition_list_add(offsets.get(), topic_of(table).c_str(), 0)->offset =
      static_cast<int64_t>(offset);
  return offsets;
}

// Decodes a record's key or value. An empty input means NULL, and yields a view whose data() is
// null. Any other input starts with a "not NULL" marker byte, which is removed.
std::string_view decode_nullable(std::string_view encoded) {
  if (encoded.empty()) {
    return {};
  }
  return encoded.substr(1);
}

// Queues the records in the producer, which sends them asynchronously.
Status produce(const kernel::ConnectorTable& table, rd_kafka_topic_t* topic,
               std::string_view records) {
  for (Reader reader(records); reader.remaining() > 0;) {
    const std::string_view key = decode_nullable(reader.bytes());
    const std::string_view value = decode_nullable(reader.bytes());
    if (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY | RD_KAFKA_MSG_F_BLOCK,
                         const_cast<char*>(value.data()), value.size(), key.data(), key.size(),
                         nullptr) != 0) {
      const rd_kafka_resp_err_t error = rd_kafka_last_error();
      return kafka_error(table, error, rd_kafka_err2str(error));
    }
  }
  return Status::success();
}

}  // namespace

// If a transaction fails, it may still have committed. The retry finds that out in the same way as
// a restarted process: it creates a new producer and reads the committed record count.
Status TransactionalProducer::put(const RecordBatch& batch) {
  while (true) {
    const Status status = try_put(batch);
    if (status.ok()) {
      return status;
    }
    const bool is_fenced =
        producer_ != nullptr &&
        rd_kafka_fatal_error(producer_.get(), nullptr, 0) != RD_KAFKA_RESP_ERR_NO_ERROR;
    if (is_fenced) {
      return status;
    }
    if (producer_ != nullptr && status.code() != Code::kUnavailable) {
      // Abort, because an open transaction would block the topic's consumers until it times out.
      (void)ErrorHandle(rd_kafka_abort_transaction(producer_.get(), kTimeoutMillis));
    }
    topic_.reset();
    producer_.reset();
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
    if (*end >= batch.end) {
      return Status::success();
    }
  }
  return commit(batch);
}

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

Status TransactionalProducer::open() {
  auto producer = connect(table_, RD_KAFKA_PRODUCER, {{"transactional.id", id_}});
  RETURN_IF_ERROR(producer);
  RETURN_IF_ERROR(
      retry([&] { return rd_kafka_init_transactions(producer->get(), kTimeoutMillis); }));
  producer_ = std::move(*producer);
  topic_.reset(rd_kafka_topic_new(producer_.get(), topic_of(table_).c_str(), nullptr));
  return Status::success();
}

Result<uint64_t> TransactionalProducer::committed_count() const {
  const auto reader = connect(table_, RD_KAFKA_CONSUMER,
                              {{"group.id", id_}, {"isolation.level", "read_committed"}});
  RETURN_IF_ERROR(reader);
  const PartitionListHandle offsets = make_offset_list(table_, 0);
  const rd_kafka_resp_err_t error =
      rd_kafka_committed(reader->get(), offsets.get(), kTimeoutMillis);
  const rd_kafka_topic_partition_t& found = offsets->elems[0];
  if (error != RD_KAFKA_RESP_ERR_NO_ERROR || found.err != RD_KAFKA_RESP_ERR_NO_ERROR) {
    const rd_kafka_resp_err_t cause = error != RD_KAFKA_RESP_ERR_NO_ERROR ? error : found.err;
    return kafka_error(table_, cause, rd_kafka_err2str(cause));
  }
  if (found.offset < 0) {
    return 0;
  }
  return static_cast<uint64_t>(found.offset);
}

Status TransactionalProducer::commit(const RecordBatch& batch) {
  RETURN_IF_ERROR(retry([&] { return rd_kafka_begin_transaction(producer_.get()); }));
  RETURN_IF_ERROR(produce(table_, topic_.get(), batch.records));
  const std::unique_ptr<rd_kafka_consumer_group_metadata_t,
                        HandleDeleter<rd_kafka_consumer_group_metadata_destroy>>
      group(rd_kafka_consumer_group_metadata_new(id_.c_str()));
  const PartitionListHandle end = make_offset_list(table_, batch.end);
  RETURN_IF_ERROR(retry([&] {
    return rd_kafka_send_offsets_to_transaction(producer_.get(), end.get(), group.get(), -1);
  }));
  return retry([&] { return rd_kafka_commit_transaction(producer_.get(), -1); });
}

namespace {

constexpr size_t kGatheredBytesMax = 16 << 20;
// To avoid duplicates after a restart, the sink stores its count of written records as a consumer
// group offset. It assumes that the brokers retain that offset this long. Their default is a week.
constexpr kernel::Time kOffsetRetentionMin = kernel::Time{3'600} * 1'000'000;

// Returns a random transactional ID. Kafka stores the count of committed records under this ID.
// Each process counts from zero, so processes must not share an ID.
std::string new_transactional_id(const kernel::ConnectorTable& table) {
  std::random_device random;
  std::string id = "quorate-" + topic_of(table) + "-";
  for (int digit = 0; digit < 16; ++digit) {
    id += "0123456789abcdef"[random() % 16];
  }
  return id;
}

// Each row becomes a message. With checkpoints, the rows of one checkpoint form one transaction,
// which runs in the background while the job continues.
class KafkaSink final : public Sink {
 public:
  KafkaSink(kernel::ConnectorTable table, kernel::FilterProjectChain encoder)
      : table_(std::move(table)),
        encoder_(std::move(encoder)),
        producer_(table_, new_transactional_id(table_)) {}
  ~KafkaSink() override {
    producer_.cancel();
    if (sending_.valid()) {
      sending_.wait();
    }
  }

  Status push(size_t, Batch& batch) override {
    return encoder_.push(batch, [this](Batch& rows) {
      std::vector<std::string_view> keys;
      keys.reserve(rows.rows());
      rows.for_each_text(0, [&keys](std::string_view key) { keys.push_back(key); });
      Writer writer(records_);
      auto key = keys.begin();
      rows.for_each_text(1, [&](std::string_view value) {
        writer.bytes(*key++);
        writer.bytes(value);
      });
      count_ += keys.size();
      return Status::success();
    });
  }

  // Without checkpoints, a transaction starts as soon as the previous one has finished.
  Status flush() override {
    const bool is_busy =
        sending_.valid() && sending_.wait_for(std::chrono::seconds(0)) != std::future_status::ready;
    if (is_buffering_ || records_.empty() || (is_busy && records_.size() < kGatheredBytesMax)) {
      return Status::success();
    }
    RETURN_IF_ERROR(await_send());
    send(std::exchange(records_, {}), count_);
    return Status::success();
  }

  Status finish() override {
    RETURN_IF_ERROR(await_send());
    RETURN_IF_ERROR(flush());
    return await_send();
  }

  void buffer_until_checkpoint() override { is_buffering_ = true; }
  size_t buffered_bytes() const override { return records_.size(); }

  // Returns the buffered rows for a new checkpoint. After a crash, only the rows of the newest
  // checkpoint can be resent. So this first waits until Kafka has committed the previous rows.
  Result<std::string> seal() override {
    RETURN_IF_ERROR(await_send());
    std::string sealed;
    Writer writer(sealed);
    writer.bytes(producer_.id());
    writer.varint(count_);
    writer.raw(records_);
    records_.clear();
    return sealed;
  }

  Status append_sealed(std::string_view sealed) override {
    Reader reader(sealed);
    (void)reader.bytes();
    (void)reader.varint();
    const std::string_view rows = reader.rest();
    records_ += rows;
    for (Reader records(rows); records.remaining() > 0; ++count_) {
      (void)records.bytes();
      (void)records.bytes();
    }
    return Status::success();
  }

  Result<bool> can_deduplicate(std::string_view sealed, kernel::Time age) override {
    Reader reader(sealed);
    const std::string id(reader.bytes());
    (void)reader.varint();
    if (reader.remaining() == 0 || age < kOffsetRetentionMin) {
      return true;
    }
    const auto count = TransactionalProducer(table_, id).committed_count();
    RETURN_IF_ERROR(count);
    return *count > 0;
  }

  Status commit(std::string_view sealed) override {
    Reader reader(sealed);
    const std::string_view id = reader.bytes();
    const uint64_t end = reader.varint();
    if (reader.remaining() == 0) {
      return Status::success();
    }
    if (id != producer_.id()) {
      // These rows come from the checkpoint of a previous process, which may have written them or
      // may still be trying to. Reusing that process's transactional ID fences it off. The record
      // count that it has committed then shows whether the rows still have to be written.
      return TransactionalProducer(table_, std::string(id)).put({reader.rest(), end});
    }
    send(std::string(reader.rest()), end);
    return Status::success();
  }

 private:
  // Starts a transaction in the background. REQUIRES: no other one is running.
  void send(std::string records, uint64_t end) {
    sending_ = std::async(std::launch::async, [this, end, records = std::move(records)] {
      return producer_.put({records, end});
    });
  }
  Status await_send() {
    if (!sending_.valid()) {
      return Status::success();
    }
    return sending_.get();
  }

  const kernel::ConnectorTable table_;
  const kernel::FilterProjectChain encoder_;
  std::string records_;  // encoded records that are not yet sent or in a checkpoint
  uint64_t count_ = 0;   // total number of records so far
  bool is_buffering_ = false;
  TransactionalProducer producer_;
  std::future<Status> sending_;
};

// Sends each row immediately, without a transaction. A checkpoint waits until the brokers have
// acknowledged all earlier rows. After a crash, the rows since the last checkpoint are sent again.
class AtLeastOnceSink final : public Sink {
 public:
  AtLeastOnceSink(kernel::ConnectorTable table, kernel::FilterProjectChain encoder)
      : table_(std::move(table)), encoder_(std::move(encoder)) {}

  Status push(size_t, Batch& batch) override {
    if (producer_ == nullptr) {
      RETURN_IF_ERROR(open());
    }
    return encoder_.push(batch, [this](Batch& rows) {
      std::vector<std::string_view> keys;
      rows.for_each_text(0, [&keys](std::string_view key) { keys.push_back(key); });
      auto key = keys.begin();
      rows.for_each_text(1, [&](std::string_view value) {
        send(decode_nullable(*key++), decode_nullable(value));
      });
      return flush();
    });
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

  void send(std::string_view key, std::string_view value) {
    while (error_ == RD_KAFKA_RESP_ERR_NO_ERROR &&
           rd_kafka_produce(topic_.get(), RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY,
                            const_cast<char*>(value.data()), value.size(), key.data(), key.size(),
                            this) != 0) {
      if (rd_kafka_last_error() == RD_KAFKA_RESP_ERR__QUEUE_FULL) {
        (void)rd_kafka_poll(producer_.get(), static_cast<int>(kBrokerRetryDelay.count()));
      } else {
        record_error(rd_kafka_last_error());
      }
    }
  }

  void record_error(rd_kafka_resp_err_t error) {
    if (error_ == RD_KAFKA_RESP_ERR_NO_ERROR) {
      error_ = error;
    }
  }

  const kernel::ConnectorTable table_;
  const kernel::FilterProjectChain encoder_;
  rd_kafka_resp_err_t error_ = RD_KAFKA_RESP_ERR_NO_ERROR;  // the first delivery error
  ClientHandle producer_;                                   // null until the first row
  TopicHandle topic_;
};

}  // namespace

Result<std::unique_ptr<Sink>> open_sink(kernel::Engine& engine, const kernel::ConnectorTable& table,
                                        const std::vector<kernel::ColumnSpec>& columns) {
  const std::string key = key_expression(table);
  auto encoder = engine.compile(
      columns, "SELECT '=' || (" + (key.empty() ? "NULL" : key) + ")::VARCHAR, '=' || (" +
                   value_expression(table, columns) + ")::VARCHAR FROM edge");
  RETURN_IF_ERROR(encoder);
  if (option(table, "delivery") == "at_least_once") {
    return std::unique_ptr<Sink>(std::make_unique<AtLeastOnceSink>(table, std::move(*encoder)));
  }
  return std::unique_ptr<Sink>(std::make_unique<KafkaSink>(table, std::move(*encoder)));
}

}  // namespace quorate::stream::kafka
