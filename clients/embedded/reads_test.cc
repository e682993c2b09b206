// SPDX-License-Identifier: Apache-2.0
// Tests of the reads that an embedded node serves on the calling thread.
#include <gtest/gtest.h>
#include <poll.h>
#include <pthread.h>
#include <sys/resource.h>

#include <algorithm>
#include <atomic>
#include <csignal>
#include <filesystem>
#include <functional>
#include <future>
#include <mutex>
#include <thread>
#include <vector>

#include "os/clock.h"
#include "programs/sim/world/linearizable.h"
#include "quorate/client.h"
#include "quorate/database.h"

namespace quorate {
namespace {

constexpr GetOptions kEventualRead = {.consistency = ReadConsistency::kEventual};

template <class Condition>
bool becomes_true(Condition condition) {
  const os::Clock clock;
  const Instant deadline = clock.now() + Duration::seconds(60);
  while (clock.now() < deadline) {
    if (condition()) {
      return true;
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  return false;
}

long context_switches() {
  rusage usage{};
  getrusage(RUSAGE_THREAD, &usage);
  return usage.ru_nvcsw + usage.ru_nivcsw;
}

// A read that goes to the node's thread blocks its caller, which the kernel counts.
template <class Read>
bool runs_on_this_thread(Read succeeds) {
  return becomes_true([&] {
    const long before = context_switches();
    int successes = 0;
    while (successes < 10 && succeeds()) {
      ++successes;
    }
    return successes == 10 && context_switches() == before;
  });
}

// Stops a node's thread wherever it is, while the application's threads keep reading.
class NodeThreadPause {
 public:
  explicit NodeThreadPause(Database& node) : node_(node) {
    node.get_async("k", kEventualRead,
                   [this](const Result<Entry>&) { thread_.set_value(pthread_self()); });
    const pthread_t thread = thread_.get_future().get();
    std::this_thread::sleep_for(std::chrono::milliseconds(2));  // lets the node become idle
    is_paused_ = true;
    std::signal(SIGUSR1, [](int) {
      while (is_paused_) {
        poll(nullptr, 0, 1);
      }
    });
    pthread_kill(thread, SIGUSR1);
  }
  ~NodeThreadPause() {
    is_paused_ = false;
    (void)node_.get_future("k", kEventualRead).wait();
  }

 private:
  static inline std::atomic<bool> is_paused_ = false;
  Database& node_;
  std::promise<pthread_t> thread_;
};

// Reads and writes the key "k" from any thread, and records the operations. Transactions and
// scripts first set it to -1, which no read may see.
class RecordedRegister {
 public:
  void read(Database& node) {
    const Instant start = clock_.now();
    if (const Result<Entry> entry = node.get("k"); entry.ok()) {
      record({.result = std::stoll(entry->value), .start = start, .end = clock_.now()});
    }
  }
  void read(Cache& cache) {
    const Instant start = clock_.now();
    if (const Result<Cache::Value> value = cache.get("k"); value.ok()) {
      record({.result = std::stoll(value->value_or("-1")), .start = start, .end = clock_.now()});
    }
  }
  // Calls `store` with a new value. Returns true if the write was acknowledged.
  template <class Store>
  bool write(Store store) {
    const int64_t value = ++last_value_;
    const Instant start = clock_.now();
    const bool is_stored = store(std::to_string(value)).ok();
    record({.kind = sim::OpKind::kWrite,
            .argument = value,
            .outcome_unknown = !is_stored,
            .start = start,
            .end = clock_.now()});
    return is_stored;
  }
  bool put(Database& node) {
    return write([&](const std::string& value) {
      return node.put("k", value, {.timeout = Duration::millis(500)});
    });
  }
  [[nodiscard]] sim::LinearizabilityResult check() const { return check_linearizable(history_); }

 private:
  void record(const sim::HistoryOperation& operation) {
    const std::lock_guard lock(mutex_);
    history_.push_back(operation);
  }

  const os::Clock clock_{};
  std::atomic<int64_t> last_value_ = 0;
  std::mutex mutex_;
  std::vector<sim::HistoryOperation> history_;
};

class EmbeddedReads : public ::testing::Test {
 protected:
  ~EmbeddedReads() override {
    readers_.clear();
    nodes_.clear();
    std::filesystem::remove_all(directory_);
  }

  void open(uint32_t count) {
    std::filesystem::remove_all(directory_);
    const DatabaseOptions options = {
        .directory = directory_,
        .settings = {{"resp.listen", "127.0.0.1:0"}, {"cluster.groups", "1"}}};
    nodes_ = *Database::open_cluster(options, count);
    for (const auto& node : nodes_) {
      ASSERT_EQ(node->wait_ready(Duration::seconds(60)), Status());
    }
    ASSERT_TRUE(becomes_true([this] { return register_.put(*nodes_[0]); }));
  }

  // Only a leader with a lease knows that its replica is not stale.
  size_t leader() {
    const auto leads = [](const std::unique_ptr<Database>& node) {
      const Result<Entry> entry = node->get("k", kEventualRead);
      return entry.ok() && entry->staleness == Duration();
    };
    size_t found = 0;
    EXPECT_TRUE(becomes_true([&] {
      found = static_cast<size_t>(std::ranges::find_if(nodes_, leads) - nodes_.begin());
      return found < nodes_.size();
    }));
    return found % nodes_.size();
  }

  template <class Read>
  void keep_reading(Read read) {
    readers_.emplace_back([read = std::move(read)](const std::stop_token& stop) {
      while (!stop.stop_requested()) {
        read();
        std::this_thread::sleep_for(std::chrono::milliseconds(1));
      }
    });
  }

  void start_readers(Database& node) {
    keep_reading([this, &node] { register_.read(node); });
    keep_reading([this, cache = *node.cache()] { register_.read(*cache); });
    keep_reading([&node] {
      const Result<Entry> entry = node.get("k", kEventualRead);
      EXPECT_FALSE(entry.ok() && entry->value == "-1");
    });
  }

  // The script runs for several time slices. A write to the empty key rolls everything back.
  void run_scripts_and_transactions(Database& node) {
    const std::string script =
        "redis.call('SET', 'k', -1) for i = 1, 2e6 do end redis.call('SET', ARGV[1], ARGV[2])";
    const auto client = *Client::connect({{"127.0.0.1:" + std::to_string(node.resp_port())}});
    const auto eval = [&](const std::string& key, const std::string& value) {
      return client->write({"EVAL", script, "1", "k", key, value}, 3).wait();
    };
    const auto txn = [&](const std::string& key, const std::string& value) {
      return node.txn({.then = {{"SET", "k", "-1"}, {"SET", key, value}}});
    };
    EXPECT_TRUE(becomes_true([&] { return register_.write(std::bind_front(eval, "k")); }));
    EXPECT_TRUE(becomes_true([&] { return register_.write(std::bind_front(txn, "k")); }));
    EXPECT_FALSE(eval("", "0").ok());
    EXPECT_FALSE(txn("", "0").ok());
  }

  const std::string directory_ = ::testing::TempDir() + "/embedded_reads_" +
                                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
  RecordedRegister register_;
  std::vector<std::unique_ptr<Database>> nodes_;
  std::vector<std::jthread> readers_;
};

TEST_F(EmbeddedReads, a_single_node_serves_keys_and_cached_values_on_the_calling_thread) {
  open(1);
  Database& node = *nodes_[0];
  const auto cache = *node.cache();
  EXPECT_TRUE(runs_on_this_thread([&] { return node.get("k").ok(); }));
  EXPECT_TRUE(runs_on_this_thread([&] { return !node.get("none").ok(); }));
  EXPECT_TRUE(runs_on_this_thread([&] { return cache->get("k")->has_value(); }));
  EXPECT_TRUE(runs_on_this_thread([&] { return !cache->get("none")->has_value(); }));

  ASSERT_TRUE(node.create_keyspace("shop").ok());
  const auto shop = *node.keyspace("shop");
  ASSERT_TRUE(shop->put("k", "tea").ok());
  EXPECT_TRUE(runs_on_this_thread([&] { return shop->get("k")->value == "tea"; }));
  ASSERT_TRUE(node.delete_keyspace("shop").ok());
  EXPECT_EQ(shop->get("k").status().code(), Code::kNotFound);
}

TEST_F(EmbeddedReads, each_replica_serves_eventual_bounded_and_cached_reads_on_the_calling_thread) {
  open(3);
  EXPECT_TRUE(runs_on_this_thread([&] { return nodes_[leader()]->get("k").ok(); }));
  const GetOptions bounded = {.consistency = ReadConsistency::kBounded,
                              .bound = Duration::millis(100)};
  for (const auto& node : nodes_) {
    const auto cache = *node->cache();
    EXPECT_TRUE(runs_on_this_thread([&] { return node->get("k", kEventualRead).ok(); }));
    EXPECT_TRUE(runs_on_this_thread([&] { return node->get("k", bounded).ok(); }));
    EXPECT_TRUE(runs_on_this_thread([&] { return cache->get("k").ok(); }));
  }
}

TEST_F(EmbeddedReads, reads_are_linearizable_across_paused_leaders_scripts_and_rollbacks) {
  open(3);
  for (const auto& node : nodes_) {
    start_readers(*node);
  }
  for (int round = 0; round < 4; ++round) {
    run_scripts_and_transactions(*nodes_[leader()]);
    const size_t paused = leader();
    const NodeThreadPause pause(*nodes_[paused]);
    Database& other = *nodes_[(paused + 1) % nodes_.size()];
    for (int write = 0; write < 20; ++write) {
      ASSERT_TRUE(becomes_true([&] { return register_.put(other); }));
    }
  }
  readers_.clear();
  const sim::LinearizabilityResult result = register_.check();
  EXPECT_EQ(result.kind, sim::LinearizabilityResult::Kind::kLinearizable) << result.explanation;
}

}  // namespace
}  // namespace quorate
