// SPDX-License-Identifier: Apache-2.0
// Tests of Kafka sinks and sources, without a broker or with librdkafka's mock brokers.
#include <gtest/gtest.h>

#include "base/codec.h"
#include "programs/stream/connectors/kafka/mock_brokers.h"
#include "programs/stream/connectors/kafka/sink.h"
#include "programs/stream/connectors/kafka/source.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream::kafka {
namespace {

// Decodes the output of a sink's seal().
struct Sealed {
  explicit Sealed(std::string_view bytes) {
    Reader reader(bytes);
    id = reader.bytes();
    end = reader.varint();
    records = reader.rest();
  }
  std::string id;
  uint64_t end = 0;  // the total number of records so far
  std::string records;
};

class KafkaTest : public testing::Test {
 protected:
  KafkaTest() {
    auto engine = kernel::Engine::open();
    EXPECT_TRUE(engine.ok());
    engine_ = std::move(*engine);
  }

  kernel::ConnectorTable table(const std::string& options) {
    const auto read = engine_->read("test.sql",
                                    "CREATE OR REPLACE TABLE t (n BIGINT) WITH "
                                    "(connector = 'kafka'" +
                                        options + "); SELECT * FROM t");
    EXPECT_TRUE(read.ok()) << read.status().message();
    return read->front().table;
  }

  std::unique_ptr<Sink> sink() {
    auto made = open_sink(*engine_, table(", brokers = '127.0.0.1:1'"), {{"n", "BIGINT"}});
    EXPECT_TRUE(made.ok()) << made.status().message();
    (*made)->buffer_until_checkpoint();
    return std::move(*made);
  }

  static void push(Sink& sink, size_t rows) {
    kernel::SequenceBatchBuilder numbers;
    Batch batch = numbers.batch(0, rows);
    EXPECT_TRUE(sink.push(0, batch).ok());
  }

  static void read_until_idle(Source& source, bool wanted) {
    for (int reads = 0; reads < 1'000 && source.is_idle() != wanted; ++reads) {  // about 20 s
      const auto more = source.read([](Batch&) { return Status::success(); });
      ASSERT_TRUE(more.ok()) << more.status().message();
    }
    EXPECT_EQ(source.is_idle(), wanted);
  }

  std::unique_ptr<kernel::Engine> engine_;
};

// A sealed part whose end is not past the end of the previous part would count as already sent.
TEST_F(KafkaTest, the_row_count_of_a_sink_includes_rows_merged_from_parallel_sinks) {
  const auto copy = sink();
  push(*copy, 3);
  const auto whole = sink();
  push(*whole, 2);
  ASSERT_TRUE(whole->append_sealed(*copy->seal()).ok());
  const Sealed sealed(*whole->seal());
  EXPECT_EQ(sealed.end, 5u);
  EXPECT_FALSE(sealed.records.empty());
}

// Partitions may be added to the topic later.
TEST_F(KafkaTest, a_kafka_reader_without_a_partition_stays_idle_unless_its_input_is_bounded) {
  MockBrokers brokers;
  brokers.create_topic("t", 1);
  for (const bool is_bounded : {false, true}) {
    auto source = open_source(*engine_, table(", brokers = '" + brokers.address() + "'" +
                                              (is_bounded ? ", stop = 'latest'" : "")));
    ASSERT_TRUE(source.ok()) << source.status().message();
    ASSERT_TRUE((*source)->assign({.index = 1, .count = 2}));
    const auto more = (*source)->read([](Batch&) { return Status::success(); });
    ASSERT_TRUE(more.ok()) << more.status().message();
    EXPECT_EQ(*more, !is_bounded);
    EXPECT_TRUE((*source)->is_idle());
  }
}

// A reader of only some of the partitions must also tell an outage from an idle partition.
TEST_F(KafkaTest, a_partition_is_not_idle_while_no_broker_responds) {
  MockBrokers brokers;
  brokers.create_topic("t", 1);
  auto source = open_source(*engine_, table(", brokers = '" + brokers.address() + "', idle = 1"));
  ASSERT_TRUE(source.ok()) << source.status().message();
  ASSERT_TRUE((*source)->assign({.index = 0, .count = 2}));
  read_until_idle(**source, true);
  brokers.stop();
  read_until_idle(**source, false);
}

TEST_F(KafkaTest, all_partitions_hold_back_the_watermark_when_a_pause_of_the_topic_ends) {
  MockBrokers brokers;
  brokers.create_topic("t", 2);
  auto source = open_source(*engine_, table(", brokers = '" + brokers.address() + "', idle = 0"));
  ASSERT_TRUE(source.ok()) << source.status().message();
  read_until_idle(**source, true);
  brokers.send("t", 0, R"({"n": 1})");
  read_until_idle(**source, false);
  EXPECT_EQ((*source)->partitions().size(), 2u);
  read_until_idle(**source, true);
}

}  // namespace
}  // namespace quorate::stream::kafka
