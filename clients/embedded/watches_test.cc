// SPDX-License-Identifier: Apache-2.0
// Tests of watches on an embedded node: exactly-once delivery, resuming at a cursor, and stopping.
#include <gtest/gtest.h>

#include <filesystem>

#include "quorate/database.h"

namespace quorate {
namespace {

class EmbeddedWatches : public ::testing::Test {
 protected:
  EmbeddedWatches() {
    directory_ = ::testing::TempDir() + "/embedded_watches_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
    auto opened = Database::open({.directory = directory_});
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    database_ = std::move(*opened);
    EXPECT_EQ(database_->wait_ready(Duration::seconds(60)), Status());
  }
  ~EmbeddedWatches() override {
    database_.reset();
    std::filesystem::remove_all(directory_);
  }

  std::string directory_;
  std::unique_ptr<Database> database_;
};

TEST_F(EmbeddedWatches, each_change_is_delivered_once_even_when_resuming_from_a_cursor) {
  const std::unique_ptr<Watch> watch = database_->watch({.prefix = "{u}"}).value();
  Pending<Change> first = watch->next();
  (void)database_->put("{u}1", "a");
  (void)database_->put("other", "b");
  (void)database_->put("{u}1", "c");
  (void)database_->delete_key("{u}1");
  const Change put = first.wait().value();
  EXPECT_EQ(put.key, "{u}1");
  EXPECT_EQ(put.value, "a");
  EXPECT_EQ(put.previous, std::nullopt);
  const std::string cursor = watch->cursor();  // may also be past changes of other keys
  EXPECT_EQ(watch->next().wait()->previous, "a");
  EXPECT_EQ(watch->next().wait()->kind, Change::Kind::kDelete);
  EXPECT_FALSE(watch->next().ready());

  // The prefix is in a single group, so a plain revision works as a cursor too.
  for (const std::string& after : {put.cursor, cursor, std::to_string(put.revision)}) {
    const std::unique_ptr<Watch> behind =
        database_->watch({.prefix = "{u}", .after = after}).value();
    EXPECT_EQ(behind->next().wait()->value, "c") << after;
  }
  EXPECT_EQ(database_->watch({.prefix = "{u}", .after = "no cursor"}).status().code(),
            Code::kInvalidArgument);
}

TEST_F(EmbeddedWatches, a_slow_reader_misses_no_change) {
  const std::unique_ptr<Watch> watch = database_->watch({.prefix = "k"}).value();
  constexpr int kChanges = 3'000;  // more than the watch buffers
  Pairs pairs;
  for (int i = 0; i < kChanges; ++i) {
    pairs.emplace_back("k" + std::to_string(10'000 + i), std::to_string(i));
  }
  EXPECT_EQ(*database_->put_many(pairs), static_cast<uint64_t>(kChanges));
  for (int i = 0; i < kChanges; ++i) {
    const Result<Change> change = watch->next().wait();
    ASSERT_TRUE(change.ok()) << change.status().to_string();
  }
  EXPECT_FALSE(watch->next().ready());
}

TEST_F(EmbeddedWatches, a_watch_ends_with_its_node) {
  const std::unique_ptr<Watch> watch = database_->watch({.prefix = "k"}).value();
  Pending<Change> next = watch->next();
  database_.reset();
  EXPECT_EQ(next.wait().status().code(), Code::kUnavailable);
  EXPECT_EQ(watch->next().wait().status().code(), Code::kUnavailable);
}

}  // namespace
}  // namespace quorate
