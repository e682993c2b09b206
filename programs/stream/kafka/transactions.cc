// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kafka/transactions.h"

#include <thread>

#include "base/codec.h"

namespace quorate::stream::kafka {
namespace {

// While a broker is away.
constexpr auto kPauseBetweenTries = std::chrono::milliseconds(100);

// The offset of the group is that of this partition of the topic.
Offsets offsets_of(const kernel::Table& table, uint64_t offset) {
  Offsets offsets(rd_kafka_topic_partition_list_new(1));
  rd_kafka_topic_partition_list_add(offsets.get(), topic_of(table).c_str(), 0)->offset =
      static_cast<int64_t>(offset);
  return offsets;
}

// Hands the records to the producer, which sends them when it likes.
Status produce(const kernel::Table& table, rd_kafka_topic_t* topic, std::string_view records) {
  const auto text = [](std::string_view marked) {
    return marked.empty() ? std::string_view() : marked.substr(1);
  };
  for (Reader reader(records); reader.left() > 0;) {
    const std::string_view key = text(reader.bytes());
    const std::string_view value = text(reader.bytes());
    if (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY | RD_KAFKA_MSG_F_BLOCK,
                         const_cast<char*>(value.data()), value.size(), key.data(), key.size(),
                         nullptr) != 0) {
      const rd_kafka_resp_err_t error = rd_kafka_last_error();
      return failure(table, error, rd_kafka_err2str(error));
    }
  }
  return Status::success();
}

}  // namespace

// The fate of a transaction that failed is found out as after a crash.
Status Transactions::put(const Part& part) {
  while (true) {
    const Status status = try_to_put(part);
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
      // Otherwise it would block the readers of the topic until it times out.
      (void)Error(rd_kafka_abort_transaction(producer_.get(), kTimeoutMillis));
    }
    topic_.reset();
    producer_.reset();
    if (status.code() != Code::kUnavailable || is_given_up_) {
      return status;
    }
    std::this_thread::sleep_for(kPauseBetweenTries);
  }
}

Status Transactions::try_to_put(const Part& part) {
  if (producer_ == nullptr) {
    RETURN_IF_ERROR(open());
    const auto end = committed();
    RETURN_IF_ERROR(end);
    if (*end >= part.end) {
      return Status::success();
    }
  }
  return commit(part);
}

// Repeats a call while that is what its error asks for.
template <class Call>
Status Transactions::repeat(const Call& call) const {
  Error error(call());
  while (error != nullptr && rd_kafka_error_is_retriable(error.get()) != 0 && !is_given_up_) {
    std::this_thread::sleep_for(kPauseBetweenTries);
    error.reset(call());
  }
  return error == nullptr ? Status::success()
                          : failure(table_, rd_kafka_error_code(error.get()),
                                    rd_kafka_error_string(error.get()));
}

Status Transactions::open() {
  auto producer = connect(table_, RD_KAFKA_PRODUCER,
                          {{"transactional.id", id_},
                           {"partitioner", "murmur2_random"},  // as clients in Java have it
                           {"retry.backoff.ms", "5"}});
  RETURN_IF_ERROR(producer);
  RETURN_IF_ERROR(
      repeat([&] { return rd_kafka_init_transactions(producer->get(), kTimeoutMillis); }));
  producer_ = std::move(*producer);
  topic_.reset(rd_kafka_topic_new(producer_.get(), topic_of(table_).c_str(), nullptr));
  return Status::success();
}

Result<uint64_t> Transactions::committed() const {
  const auto reader = connect(table_, RD_KAFKA_CONSUMER,
                              {{"group.id", id_}, {"isolation.level", "read_committed"}});
  RETURN_IF_ERROR(reader);
  const Offsets offsets = offsets_of(table_, 0);
  const rd_kafka_resp_err_t error =
      rd_kafka_committed(reader->get(), offsets.get(), kTimeoutMillis);
  const rd_kafka_topic_partition_t& found = offsets->elems[0];
  if (error != RD_KAFKA_RESP_ERR_NO_ERROR || found.err != RD_KAFKA_RESP_ERR_NO_ERROR) {
    const rd_kafka_resp_err_t why = error != RD_KAFKA_RESP_ERR_NO_ERROR ? error : found.err;
    return failure(table_, why, rd_kafka_err2str(why));
  }
  return found.offset < 0 ? 0 : static_cast<uint64_t>(found.offset);
}

Status Transactions::commit(const Part& part) {
  RETURN_IF_ERROR(repeat([&] { return rd_kafka_begin_transaction(producer_.get()); }));
  RETURN_IF_ERROR(produce(table_, topic_.get(), part.records));
  const std::unique_ptr<rd_kafka_consumer_group_metadata_t,
                        Destroy<rd_kafka_consumer_group_metadata_destroy>>
      group(rd_kafka_consumer_group_metadata_new(id_.c_str()));
  const Offsets end = offsets_of(table_, part.end);
  RETURN_IF_ERROR(repeat([&] {
    return rd_kafka_send_offsets_to_transaction(producer_.get(), end.get(), group.get(), -1);
  }));
  return repeat([&] { return rd_kafka_commit_transaction(producer_.get(), -1); });
}

}  // namespace quorate::stream::kafka
