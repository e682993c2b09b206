// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kafka/sink.h"

#include <chrono>
#include <future>
#include <random>
#include <utility>

#include "base/codec.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/kafka/transactions.h"

namespace quorate::stream::kafka {
namespace {

constexpr size_t kGatheredBytesMax = 16 << 20;

// Another one for each process: what it has sent is counted from zero.
std::string new_id(const kernel::Table& table) {
  std::random_device random;
  std::string id = "quorate-" + topic_of(table) + "-";
  for (int digit = 0; digit < 16; ++digit) {
    id += "0123456789abcdef"[random() % 16];
  }
  return id;
}

// Each row is a message. With checkpoints, those of one checkpoint are one transaction, which is in
// progress while the job continues.
class KafkaSink final : public Sink {
 public:
  KafkaSink(kernel::Table table, kernel::Chain encode)
      : table_(std::move(table)),
        encode_(std::move(encode)),
        transactions_(table_, new_id(table_)) {}
  ~KafkaSink() override {
    transactions_.give_up();
    if (sending_.valid()) {
      sending_.wait();
    }
  }

  Status push(size_t, Batch& batch) override {
    return encode_.push(batch, [this](Batch& rows) {
      std::vector<std::string_view> keys;
      keys.reserve(rows.rows());
      rows.each_text(0, [&keys](std::string_view key) { keys.push_back(key); });
      Writer writer(records_);
      auto key = keys.begin();
      rows.each_text(1, [&](std::string_view value) {
        writer.bytes(*key++);
        writer.bytes(value);
      });
      count_ += keys.size();
      return Status::success();
    });
  }

  // Without checkpoints: as soon as the transaction before is over.
  Status flush() override {
    const bool is_busy =
        sending_.valid() && sending_.wait_for(std::chrono::seconds(0)) != std::future_status::ready;
    if (is_held_ || records_.empty() || (is_busy && records_.size() < kGatheredBytesMax)) {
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

  void hold() override { is_held_ = true; }
  size_t held_bytes() const override { return records_.size(); }

  // A checkpoint replaces the one before it, so the rows of that must be out.
  Result<std::string> seal() override {
    RETURN_IF_ERROR(await_send());
    std::string sealed;
    Writer writer(sealed);
    writer.bytes(transactions_.id());
    writer.varint(count_);
    writer.raw(records_);
    records_.clear();
    return sealed;
  }

  Status absorb(std::string_view sealed) override {
    Reader reader(sealed);
    (void)reader.bytes();
    (void)reader.varint();
    const std::string_view rows = reader.rest();
    records_ += rows;
    for (Reader records(rows); records.left() > 0; ++count_) {
      (void)records.bytes();
      (void)records.bytes();
    }
    return Status::success();
  }

  Status put_out(std::string_view sealed) override {
    Reader reader(sealed);
    const std::string_view id = reader.bytes();
    const uint64_t end = reader.varint();
    if (reader.left() == 0) {
      return Status::success();
    }
    if (id != transactions_.id()) {
      // Another process sealed this, and it may have put it out, or be about to.
      return Transactions(table_, std::string(id)).put({reader.rest(), end});
    }
    send(std::string(reader.rest()), end);
    return Status::success();
  }

 private:
  // One transaction at a time.
  void send(std::string records, uint64_t end) {
    sending_ = std::async(std::launch::async, [this, end, records = std::move(records)] {
      return transactions_.put({records, end});
    });
  }
  Status await_send() { return sending_.valid() ? sending_.get() : Status::success(); }

  const kernel::Table table_;
  const kernel::Chain encode_;
  std::string records_;  // since the last barrier
  uint64_t count_ = 0;   // of all records so far
  bool is_held_ = false;
  Transactions transactions_;
  std::future<Status> sending_;
};

}  // namespace

Result<std::unique_ptr<Sink>> open_sink(kernel::Engine& engine, const kernel::Table& table,
                                        const std::vector<kernel::Column>& columns) {
  const std::string key = key_expression(table);
  auto encode = engine.compile(
      columns, "SELECT '=' || (" + (key.empty() ? "NULL" : key) + ")::VARCHAR, '=' || (" +
                   value_expression(table, columns) + ")::VARCHAR FROM edge");
  RETURN_IF_ERROR(encode);
  return std::unique_ptr<Sink>(std::make_unique<KafkaSink>(table, std::move(*encode)));
}

}  // namespace quorate::stream::kafka
