// SPDX-License-Identifier: Apache-2.0
// Tests of embedded caches: hits are served on the calling thread and are never stale.
#include "quorate/cache.h"

#include <gtest/gtest.h>

#include <atomic>
#include <filesystem>
#include <thread>
#include <vector>

#include "quorate/database.h"

namespace quorate {
namespace {

class EmbeddedCache : public ::testing::Test {
 protected:
  EmbeddedCache() {
    directory_ = ::testing::TempDir() + "/embedded_cache_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
  }
  ~EmbeddedCache() override {
    caches_.clear();
    nodes_.clear();
    std::filesystem::remove_all(directory_);
  }
  void open(uint32_t nodes) {
    auto opened = Database::open_cluster({.directory = directory_}, nodes);
    ASSERT_TRUE(opened.ok()) << opened.status().to_string();
    nodes_ = std::move(*opened);
    for (const auto& node : nodes_) {
      ASSERT_EQ(node->wait_ready(Duration::seconds(60)), Status());
      auto cache = node->cache();
      ASSERT_TRUE(cache.ok()) << cache.status().to_string();
      caches_.push_back(std::move(*cache));
    }
  }

  std::string directory_;
  std::vector<std::unique_ptr<Database>> nodes_;
  std::vector<std::unique_ptr<Cache>> caches_;
};

TEST_F(EmbeddedCache, values_can_be_read_written_and_loaded) {
  open(1);
  Cache& cache = *caches_[0];
  EXPECT_FALSE(cache.get("k")->has_value());
  EXPECT_TRUE(cache.put("k", "1").ok());
  for (int read = 0; read < 3; ++read) {
    EXPECT_EQ(**cache.get("k"), "1");
  }
  EXPECT_TRUE(nodes_[0]->put("k", "2").ok());
  EXPECT_EQ(**cache.get("k"), "2") << "written as a key";
  EXPECT_TRUE(*cache.delete_key("k"));
  EXPECT_FALSE(*cache.delete_key("k"));
  int loads = 0;
  const auto load = [&loads] { return Result<std::string>("loaded " + std::to_string(++loads)); };
  EXPECT_EQ(*cache.get_or_load("k", load), "loaded 1");
  EXPECT_EQ(*cache.get_or_load("k", load), "loaded 1");
  EXPECT_EQ(nodes_[0]->cache("nowhere").status().code(), Code::kNotFound);
}

TEST_F(EmbeddedCache, a_key_can_be_loaded_again_immediately_after_its_loader_has_failed) {
  open(1);
  const CacheOptions options = {.lease = std::chrono::hours(1)};
  const auto fail = [] { return Result<std::string>(Status(Code::kInternal, "no database")); };
  for (int time = 0; time < 2; ++time) {
    EXPECT_EQ(caches_[0]->get_or_load("k", fail, options).status().code(), Code::kInternal);
  }
}

TEST_F(EmbeddedCache, every_cache_operation_is_supported) {
  open(3);
  Cache& cache = *caches_[0];
  const uint64_t version = *cache.put("a", "1");
  EXPECT_EQ((**cache.get_entry("a")).version, version);
  EXPECT_FALSE(cache.get_entry("none")->has_value());
  EXPECT_FALSE(*cache.cas("a", "2", version + 7));
  EXPECT_TRUE(*cache.cas("a", "2", version));
  EXPECT_FALSE(*cache.cas("a", "3", 0));
  EXPECT_EQ((**caches_[1]->get_entry("a")).value, "2");

  EXPECT_EQ(*cache.put_many({{"p/1", "1"}, {"p/2", "2"}, {"q", "3"}}), 3u);
  EXPECT_EQ(*cache.get_many({"q", "none", "a"}),
            (std::vector<Cache::Value>{"3", std::nullopt, "2"}));
  EXPECT_EQ(*cache.invalidate("p/"), 2u);
  EXPECT_FALSE(cache.get("p/1")->has_value());
  EXPECT_EQ(cache.invalidate("").status().code(), Code::kInvalidArgument);
  EXPECT_EQ(*cache.delete_many({"q", "a", "none"}), 2u);
  EXPECT_TRUE(cache.get_many({})->empty());

  const std::vector<CacheUsage> nodes = *cache.info();
  ASSERT_EQ(nodes.size(), 3u);
  uint64_t messages = 0;
  for (const CacheUsage& node : nodes) {
    messages += node.messages;
    EXPECT_EQ(node.entries, node.modified + node.exclusive + node.shared + node.invalid);
  }
  EXPECT_GT(messages, 0u);
}

// One node increments a key. Threads on all nodes must never read less than the last acknowledged
// value.
TEST_F(EmbeddedCache, hits_on_other_threads_are_never_stale) {
  open(3);
  std::atomic<int> acknowledged{0};
  std::atomic<bool> is_over{false};
  std::atomic<int> stale{0};
  std::atomic<uint64_t> reads{0};
  ASSERT_TRUE(caches_[0]->put("count", "0").ok());
  std::vector<std::thread> threads;
  for (const auto& cache : caches_) {
    threads.emplace_back([&, memory = cache.get()] {
      while (!is_over) {
        const int least = acknowledged;
        const Result<Cache::Value> seen = memory->get("count");
        if (seen.ok() && seen->has_value()) {
          stale += std::stoi(**seen) < least ? 1 : 0;
          ++reads;
        }
      }
    });
  }
  for (int number = 1; number <= 200; ++number) {
    if (caches_[static_cast<size_t>(number) % caches_.size()]
            ->put("count", std::to_string(number))
            .ok()) {
      acknowledged = number;
    }
  }
  is_over = true;
  for (std::thread& thread : threads) {
    thread.join();
  }
  EXPECT_EQ(stale, 0);
  EXPECT_GT(reads, 1'000u);
}

}  // namespace
}  // namespace quorate
