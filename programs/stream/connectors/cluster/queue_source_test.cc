// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/queue_source.h"

#include <gtest/gtest.h>
#include <zstd.h>

#include <chrono>
#include <memory>
#include <thread>

#include "programs/stream/connectors/cluster/fake_queue_test.h"

namespace quorate::stream {
namespace {

// A queue source for attempt 7 of a job, with the fake queue that it reads.
class Reading {
 public:
  explicit Reading(uint64_t partitions, uint64_t taken_by_others = 0) : queue_(partitions) {
    queue_.taken_by_others = taken_by_others;
    client_ = Client::connect({.nodes = {queue_.address()}}).value();
    engine_ = kernel::Engine::open().value();
    const auto statements = engine_->read("job.sql",
                                          "CREATE TABLE clicks (seen TIMESTAMP) "
                                          "WITH (connector = 'queue', watermark = 'seen');");
    source_ = open_queue_source(*client_, *engine_, statements.value().front().table, &assignment_,
                                [](bool) { return Status::success(); })
                  .value();
  }

  Result<bool> read() {
    return source_->read([this](kernel::Batch& batch) {
      rows_ += batch.rows();
      return Status::success();
    });
  }
  FakeQueue& queue() { return queue_; }
  Source& source() { return *source_; }
  [[nodiscard]] uint64_t rows() const { return rows_; }

 private:
  FakeQueue queue_;
  const Assignment assignment_{.worker = {.name = "w"}, .job = "clicks", .token = 7, .attempt = 1};
  std::unique_ptr<Client> client_;
  std::unique_ptr<kernel::Engine> engine_;
  std::unique_ptr<Source> source_;
  uint64_t rows_ = 0;
};

TEST(QueueSource, a_job_attempt_stops_consuming_once_a_later_attempt_reads_the_queue) {
  for (const uint64_t partitions : {1, 2}) {
    Reading reading(partitions);
    ASSERT_TRUE(reading.source().position().ok());
    const auto read = reading.read();
    ASSERT_TRUE(read.ok()) << read.status().message();
    EXPECT_GT(reading.rows(), 0u);
    (void)reading.queue().heard();
    reading.queue().has_later_attempt = true;
    std::this_thread::sleep_for(std::chrono::milliseconds(1'100));  // as if the job was suspended
    EXPECT_EQ(reading.read().status().code(), Code::kLeaseLost) << partitions;
    for (const FakeQueue::Words& words : reading.queue().heard()) {
      EXPECT_TRUE(words.front() == "FENCE" || words.front() == "STREAM.BEAT") << words.front();
    }
  }
}

TEST(QueueSource, the_watermark_waits_for_messages_leased_to_other_consumers) {
  for (const uint64_t taken : {0, 5}) {
    Reading reading(1, taken);
    ASSERT_TRUE(reading.read().ok());
    EXPECT_EQ(reading.source().watermark_limit() == kernel::kBeginOfTime, taken > 0);
  }
}

// A position must fit in the 256 KiB that the cluster's log accepts.
TEST(QueueSource, the_saved_position_stays_small_for_a_long_queue) {
  Reading reading(8);
  ASSERT_TRUE(reading.source().position().ok());
  for (uint64_t rows = 1; rows != reading.rows();) {
    rows = reading.rows();
    ASSERT_TRUE(reading.read().ok());
  }
  const std::string position = reading.source().position().value();
  std::string packed(ZSTD_compressBound(position.size()), '\0');
  const size_t size = ZSTD_compress(packed.data(), packed.size(), position.data(), position.size(),
                                    ZSTD_CLEVEL_DEFAULT);
  EXPECT_LT(size, 256u << 10) << reading.rows();
}

}  // namespace
}  // namespace quorate::stream
