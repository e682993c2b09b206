// SPDX-License-Identifier: Apache-2.0
// Tests of the recipes built on locks while the leader of the locks' group is killed. Each of the
// three nodes has its own process.
#include <gtest/gtest.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <charconv>
#include <csignal>
#include <filesystem>
#include <functional>
#include <memory>
#include <thread>
#include <utility>

#include "clients/cpp/cluster_test.h"
#include "clients/http/http_client.h"
#include "quorate/client.h"
#include "quorate/database.h"
#include "quorate/locks.h"

namespace quorate {
namespace {

constexpr uint32_t kNodes = 3;

std::string at(uint16_t port) { return "127.0.0.1:" + std::to_string(port); }

class LockFailoverTest : public ::testing::Test {
 protected:
  // `here` is the node that runs in this process, or 0 for none.
  explicit LockFailoverTest(uint32_t here = 0) {
    directory_ = ::testing::TempDir() + "/failover_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
    const std::vector<uint16_t> ports = free_ports(kNodes * 3);
    std::string members;
    for (uint32_t node = 1; node <= kNodes; ++node) {
      members += (node == 1 ? "" : ",") + std::to_string(node) + "=" + at(ports[node - 1]) +
                 ",http=" + at(ports[kNodes + node - 1]);
      http_.push_back(at(ports[kNodes + node - 1]));
      cluster_.nodes.push_back(at(ports[2 * kNodes + node - 1]));
    }
    EXPECT_EQ(pipe(gate_.data()), 0);
    std::vector<DatabaseOptions> options;
    for (uint32_t node = 1; node <= kNodes; ++node) {
      options.push_back({.directory = directory_ + "/" + std::to_string(node),
                         .node = node,
                         .settings = {{"cluster.nodes", members},
                                      {"raft.listen", at(ports[node - 1])},
                                      {"http.listen", http_[node - 1]},
                                      {"resp.listen", cluster_.nodes[node - 1]}},
                         .http = true});
      // Fork the nodes before this process starts any threads, because fork() does not copy them.
      processes_[node - 1] = node == here ? 0 : start(options.back());
      spares_[node - 1] = here == 0 || node == here ? 0 : start(options.back(), gate_[0]);
    }
    if (here != 0) {
      Result<std::unique_ptr<Database>> opened = Database::open(options[here - 1]);
      EXPECT_TRUE(opened.ok()) << opened.status().to_string();
      database_ = std::move(*opened);
    }
    cluster_.timeout = Duration::seconds(60);
  }
  ~LockFailoverTest() override {
    database_.reset();
    end_all();
    processes_ = spares_;
    end_all();
    close(gate_[0]);
    close(gate_[1]);
    std::filesystem::remove_all(directory_);
  }

  // If `gate` is given, the process reads a byte from it before it starts the node.
  static pid_t start(const DatabaseOptions& options, int gate = -1) {
    const pid_t process = fork();
    if (process == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      char go = 0;
      if (gate >= 0 && read(gate, &go, 1) != 1) {
        _exit(1);
      }
      const Result<std::unique_ptr<Database>> opened = Database::open(options);
      while (opened.ok()) {
        pause();
      }
      _exit(1);
    }
    return process;
  }
  void end(uint32_t node) {
    if (const pid_t process = std::exchange(processes_[node - 1], 0); process > 0) {
      kill(process, SIGKILL);
      waitpid(process, nullptr, 0);
    }
  }
  void end_all() {
    for (uint32_t node = 1; node <= kNodes; ++node) {
      end(node);
    }
  }
  // REQUIRES: all node processes have exited.
  void start_again() {
    for (const pid_t spare : spares_) {
      EXPECT_TRUE(spare == 0 || write(gate_[1], "!", 1) == 1);
    }
    processes_ = std::exchange(spares_, {});
  }
  // Returns the leader of the group that serves a GET of `target`.
  [[nodiscard]] uint32_t leader_of(const std::string& target) const {
    client::HttpClient http({.nodes = http_, .timeout = cluster_.timeout});
    const Result<client::HttpResponse> response = http.call({.target = target, .idempotent = true});
    EXPECT_TRUE(response.ok()) << response.status().to_string();
    const std::string text(response.ok() ? response->header("Quorate-Node").value_or("") : "");
    uint32_t leader = 0;
    std::from_chars(text.data(), text.data() + text.size(), leader);
    return leader;
  }
  void kill_leader(const std::string& target) {
    const uint32_t leader = leader_of(target);
    ASSERT_TRUE(leader >= 1 && leader <= kNodes) << leader;
    end(leader);
  }
  using Open = std::function<Result<std::unique_ptr<LockSession>>()>;
  void exclude_each_other(const Open& open, const std::string& stats);

  std::string directory_;
  std::vector<std::string> http_;
  ClientOptions cluster_ = {.nodes = {}};
  std::array<pid_t, kNodes> processes_ = {};
  std::array<pid_t, kNodes> spares_ = {};  // each starts when it reads a byte from gate_
  std::array<int, 2> gate_ = {};
  std::unique_ptr<Database> database_;
};

class OtherLeaderFailoverTest : public LockFailoverTest {
 protected:
  OtherLeaderFailoverTest() : LockFailoverTest(kNodes) {
    EXPECT_EQ(database_->wait_ready(Duration::seconds(60)), Status());
  }
  static std::string stats_of(uint32_t domain) {
    return "/v1/locks:stats?domain=" + std::to_string(domain);
  }
  // Returns a lock domain whose leader runs in another process.
  [[nodiscard]] uint32_t domain_led_elsewhere() const {
    uint32_t domain = 0;
    while (leader_of(stats_of(domain)) == kNodes && domain < 100) {
      ++domain;
    }
    return domain;
  }
};

// Checks that readers never see a partial write while the leader of the group that serves `stats`
// is killed.
void LockFailoverTest::exclude_each_other(const Open& open, const std::string& stats) {
  // Updated separately, so only the cluster's lock keeps `left` and `right` equal.
  std::atomic<int> left = 0;
  std::atomic<int> right = 0;
  std::atomic<int> turns = 0;
  std::atomic<int> torn = 0;
  std::atomic<bool> stop = false;
  std::vector<std::thread> threads;
  for (int number = 0; number < 4; ++number) {
    threads.emplace_back([&, number] {
      const auto session = open();
      ASSERT_TRUE(session.ok()) << session.status().to_string();
      ReadWriteLock lock(**session, "both");
      while (!stop) {
        const bool writes = number < 2;
        const Result<LockGuard> held = writes ? lock.write() : lock.read();
        ASSERT_TRUE(held.ok()) << held.status().to_string();
        torn += left != right ? 1 : 0;
        if (writes) {
          const int next = left + 1;
          left = next;
          std::this_thread::yield();
          right = next;
        }
        ++turns;
      }
    });
  }
  const auto wait_for = [&turns](int more) {
    const int until = turns + more;
    for (int tries = 0; tries < 6'000 && turns < until; ++tries) {
      std::this_thread::sleep_for(std::chrono::milliseconds(10));
    }
    EXPECT_GE(turns, until) << "nobody is granted anything";
  };
  wait_for(100);
  kill_leader(stats);
  wait_for(100);
  stop = true;
  for (std::thread& thread : threads) {
    thread.join();
  }
  EXPECT_EQ(torn, 0);
  EXPECT_EQ(left, right);
}

TEST_F(LockFailoverTest, readers_and_writers_still_exclude_each_other) {
  exclude_each_other([this] { return LockSession::connect(cluster_, {}); }, "/v1/locks:stats");
}

// A session discovers the addresses of the other nodes, but only after its first second.
TEST_F(LockFailoverTest, a_session_fails_over_to_a_node_that_is_not_a_seed) {
  ClientOptions given = cluster_;
  given.nodes.resize(1);
  const auto session = LockSession::connect(given, {.lease = Duration::seconds(60)});
  ASSERT_TRUE(session.ok()) << session.status().to_string();
  std::this_thread::sleep_for(std::chrono::milliseconds(1'100));
  ASSERT_TRUE((*session)->acquire("x").ok());
  end(1);
  const Result<LockGuard> held = (*session)->acquire("y", {.wait = Duration::seconds(20)});
  EXPECT_TRUE(held.ok()) << held.status().to_string();
}

TEST_F(OtherLeaderFailoverTest, embedded_sessions_still_exclude_each_other) {
  const uint32_t domain = domain_led_elsewhere();
  exclude_each_other([&] { return LockSession::open(*database_, {.domain = domain}); },
                     stats_of(domain));
}

TEST_F(OtherLeaderFailoverTest, a_lock_released_during_the_outage_is_free_afterwards) {
  const uint32_t domain = domain_led_elsewhere();
  const auto a = LockSession::open(*database_, {.lease = Duration::seconds(60), .domain = domain});
  const auto b = LockSession::open(*database_, {.lease = Duration::seconds(60), .domain = domain});
  ASSERT_TRUE(a.ok() && b.ok());
  Result<LockGuard> held = (*a)->acquire("x");
  ASSERT_TRUE(held.ok()) << held.status().to_string();
  end_all();
  held->release();
  start_again();
  const Result<LockGuard> next = (*b)->acquire("x", {.wait = Duration::seconds(40)});
  EXPECT_TRUE(next.ok()) << next.status().to_string();
  EXPECT_FALSE((*a)->lost());
}

TEST_F(LockFailoverTest, a_barrier_still_counts_each_participant_once) {
  constexpr uint32_t kParties = 3;
  constexpr uint32_t kRounds = 60;
  std::atomic<uint32_t> come = 0;
  std::array<std::atomic<uint32_t>, kRounds> numbers = {};
  std::atomic<uint32_t> early = 0;
  std::vector<std::thread> threads;
  for (uint32_t party = 0; party < kParties; ++party) {
    threads.emplace_back([&] {
      const auto client = Client::connect(cluster_);
      ASSERT_TRUE(client.ok()) << client.status().to_string();
      Barrier barrier(**client, "start", kParties);
      for (uint32_t round = 0; round < kRounds; ++round) {
        ++come;
        const Result<uint32_t> number = barrier.wait(Duration::seconds(60));
        ASSERT_TRUE(number.ok()) << number.status().to_string();
        early += come < (round + 1) * kParties ? 1 : 0;
        numbers[round] += 1u << (8 * *number);
        if (round == kRounds / 2 && *number == 0) {
          kill_leader("/v1/kv/start%2Farrived");
        }
      }
    });
  }
  for (std::thread& thread : threads) {
    thread.join();
  }
  EXPECT_EQ(early, 0u);
  for (const std::atomic<uint32_t>& seen : numbers) {
    EXPECT_EQ(seen, 0x010101u) << "each number once in each round";
  }
}

}  // namespace
}  // namespace quorate
