// SPDX-License-Identifier: Apache-2.0
// Threads make random calls on locks, fences and conditional writes, and destroy their clients and
// sessions at random, while the nodes of the cluster are killed and paused.
#include <gtest/gtest.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <csignal>
#include <filesystem>
#include <list>
#include <map>
#include <mutex>
#include <thread>

#include "base/format.h"
#include "base/prng.h"
#include "clients/cpp/cluster_test.h"
#include "quorate/locks.h"

namespace quorate {
namespace {

constexpr uint64_t kRandomCallsSeed = 69;
constexpr uint64_t kRandomLocks = 2;

void sleep_up_to(std::chrono::microseconds limit, Prng& prng) {
  std::this_thread::sleep_for(std::chrono::microseconds(prng.between(0, limit.count())));
}

// Three nodes, each in its own process. Their parent is a supervisor process, which kills or pauses
// one of them at a time. It has no threads, so unlike the test it can fork at any time.
class DisruptedCluster {
 public:
  DisruptedCluster() : ports_(free_ports(6)) {
    std::filesystem::remove_all(directory_);
    void* const memory =
        mmap(nullptr, sizeof(Control), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    control_ = new (memory) Control();
    supervisor_ = fork();
    if (supervisor_ == 0) {
      supervise();
    }
  }
  ~DisruptedCluster() {
    control_->should_exit = true;
    waitpid(supervisor_, nullptr, 0);
    munmap(control_, sizeof(Control));
    std::filesystem::remove_all(directory_);
  }

  void set_disrupted(bool is_disrupted) { control_->is_disrupted = is_disrupted; }
  [[nodiscard]] int disruptions() const { return control_->disruptions; }
  [[nodiscard]] ClientOptions options(Duration timeout) const {
    return {.nodes = {address(3), address(4), address(5)}, .timeout = timeout};
  }

 private:
  struct Control {
    std::atomic<bool> is_disrupted = false;
    std::atomic<bool> should_exit = false;
    std::atomic<int> disruptions = 0;
  };

  [[nodiscard]] std::string address(size_t index) const {
    return str_format("127.0.0.1:{}", ports_[index]);
  }
  [[nodiscard]] pid_t start_node(uint32_t index) const {
    const pid_t process = fork();
    if (process != 0) {
      return process;
    }
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    const std::string members = str_format("1={},2={},3={}", address(0), address(1), address(2));
    const auto node = Database::open({.directory = str_format("{}/{}", directory_, index),
                                      .node = index + 1,
                                      .settings = {{"cluster.nodes", members},
                                                   {"raft.listen", address(index)},
                                                   {"resp.listen", address(index + 3)}}});
    while (node.ok()) {
      pause();
    }
    _exit(1);
  }
  static void kill_node(pid_t process) {
    kill(process, SIGKILL);
    waitpid(process, nullptr, 0);
  }
  [[noreturn]] void supervise() const {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    std::array<pid_t, 3> nodes = {start_node(0), start_node(1), start_node(2)};
    Prng prng(kRandomCallsSeed);
    while (!control_->should_exit) {
      sleep_up_to(std::chrono::seconds(1), prng);
      if (!control_->is_disrupted) {
        continue;
      }
      // Each node is first killed, and then paused.
      const uint32_t index = static_cast<uint32_t>(control_->disruptions) % 3;
      if (control_->disruptions / 3 % 2 == 0) {
        kill_node(nodes[index]);
        sleep_up_to(std::chrono::seconds(1), prng);
        nodes[index] = start_node(index);
      } else {
        kill(nodes[index], SIGSTOP);
        sleep_up_to(std::chrono::seconds(3), prng);
        kill(nodes[index], SIGCONT);
      }
      ++control_->disruptions;
    }
    std::ranges::for_each(nodes, kill_node);
    _exit(0);
  }

  const std::string directory_ = str_format("{}/random_calls_{}", ::testing::TempDir(), getpid());
  const std::vector<uint16_t> ports_;
  Control* control_ = nullptr;  // shared with the supervisor
  pid_t supervisor_ = 0;
};

// The results that the callers have seen.
class CallHistory {
 public:
  // Checks that no other guard of the lock claims to hold it together with `guard`.
  void add_guard(const std::shared_ptr<const LockGuard>& guard) {
    const std::lock_guard lock(mutex_);
    auto& guards = guards_[guard->fence().lock];
    guards.remove_if([](const auto& other) { return other.expired(); });
    for (const auto& weak : guards) {
      const auto other = weak.lock();
      EXPECT_TRUE(other == nullptr || other->lost() || guard->lost()) << "two holders";
    }
    guards.push_back(guard);
  }
  [[nodiscard]] bool has_successor_written(const Fence& fence) {
    const std::lock_guard lock(mutex_);
    return written_tokens_[fence.lock] > fence.token;
  }
  void add_fenced_write(const Fence& fence) {
    const std::lock_guard lock(mutex_);
    written_tokens_[fence.lock] = std::max(written_tokens_[fence.lock], fence.token);
  }
  // Records the result of a write that adds 1 to the key.
  void add_increment(const std::string& key, const Status& status) {
    const std::lock_guard lock(mutex_);
    Counter& counter = counters_[key];
    counter.applied += status.ok();
    counter.unknown += status.code() == Code::kUnknownOutcome;
  }
  void check_counters(Client& client) const {
    for (const auto& [key, counter] : counters_) {
      const Result<Entry> entry = client.get(key).wait();
      ASSERT_TRUE(entry.ok() || entry.status().code() == Code::kNotFound) << key;
      const int value = entry.ok() ? std::stoi(entry->value) : 0;
      EXPECT_GE(value, counter.applied) << key << " has lost an update";
      EXPECT_LE(value, counter.applied + counter.unknown) << key << " has a write that has failed";
    }
  }

  std::atomic<int> swaps = 0;
  std::atomic<int> stale_writes = 0;

 private:
  struct Counter {
    int applied = 0;
    int unknown = 0;
  };

  std::mutex mutex_;
  std::map<std::string, std::list<std::weak_ptr<const LockGuard>>> guards_;
  std::map<std::string, uint64_t> written_tokens_;
  std::map<std::string, Counter> counters_;
};

class RandomCaller {
 public:
  RandomCaller(const DisruptedCluster& cluster, CallHistory& history, LockSession& shared_session,
               Prng prng)
      : options_(cluster.options(std::chrono::seconds(1))),
        history_(history),
        shared_session_(shared_session),
        prng_(prng) {}

  void make_call() {
    switch (prng_.below(8)) {
      case 0: return destroy_client_during_writes();
      case 1: return write_with_former_guard();
      case 2:
      case 3: return compare_and_swap();
      case 4: return use_lock(shared_session_);
      default: return use_own_session();
    }
  }

 private:
  void destroy_client_during_writes() {
    const std::string key = str_format("burst/{}", prng_.next());
    std::vector<Pending<int64_t>> calls;
    for (int count = 0; count < 20; ++count) {
      calls.push_back(client_->increment(key));
    }
    sleep_up_to(std::chrono::milliseconds(2), prng_);
    client_ = Client::connect(options_).value();
    for (Pending<int64_t>& call : calls) {
      history_.add_increment(key, call.wait().status());
    }
  }
  // The callers move on to a new key together, so they often race to create it.
  void compare_and_swap() {
    const std::string key = str_format("swap/{}", history_.swaps / 2);
    const Result<Entry> seen = client_->get(key).wait();
    if (!seen.ok() && seen.status().code() != Code::kNotFound) {
      return;
    }
    const Entry entry = seen.ok() ? *seen : Entry{.value = "0"};
    const std::string value = std::to_string(std::stoi(entry.value) + 1);
    const Status status = client_->put(key, value, {.if_version = entry.version}).wait().status();
    history_.add_increment(key, status);
    history_.swaps += status.ok();
  }
  void write_with(const LockGuard& guard, const Fence& original) {
    const bool is_stale = history_.has_successor_written(original);
    if (client_->put(original.lock, "value", {.fence = guard.fence()}).wait().ok()) {
      EXPECT_FALSE(is_stale) << "a former holder has overwritten its successor's value";
      history_.add_fenced_write(original);
    }
    history_.stale_writes += is_stale;
  }
  void write_with_former_guard() {
    if (former_guard_ != nullptr) {
      write_with(*former_guard_, former_fence_);
    }
  }
  void use_own_session() {
    if (session_ == nullptr || session_->lost()) {
      auto opened = LockSession::connect(options_, {.lease = std::chrono::seconds(2)});
      session_ = opened.ok() ? std::move(*opened) : nullptr;
    }
    if (session_ != nullptr) {
      use_lock(*session_);
    }
  }
  void use_lock(LockSession& session) {
    const std::string name = str_format("lock/{}", prng_.below(kRandomLocks));
    Result<LockGuard> acquired =
        session.acquire(name, {.wait = Duration::millis(prng_.between(0, 50))});
    if (!acquired.ok()) {
      return;
    }
    const auto guard = std::make_shared<LockGuard>(std::move(*acquired));
    former_guard_ = guard;
    former_fence_ = guard->fence();
    history_.add_guard(guard);
    write_with(*guard, former_fence_);
    if (&session == session_.get() && prng_.bernoulli(1, 8)) {
      session_.reset();
    } else {
      guard->release();
    }
    EXPECT_TRUE(guard->lost());
  }

  const ClientOptions options_;
  CallHistory& history_;
  LockSession& shared_session_;
  Prng prng_;
  std::unique_ptr<Client> client_ = Client::connect(options_).value();
  std::unique_ptr<LockSession> session_;
  std::shared_ptr<LockGuard> former_guard_;
  Fence former_fence_;
};

TEST(random_calls, locks_fences_and_conditions_hold_while_nodes_are_killed_and_paused) {
  DisruptedCluster cluster;
  const ClientOptions patient = cluster.options(std::chrono::minutes(1));
  const auto shared_session =
      LockSession::connect(patient, {.lease = std::chrono::hours(1)}).value();
  CallHistory history;
  std::list<RandomCaller> callers;
  std::vector<std::jthread> threads;
  Prng prng(kRandomCallsSeed);
  cluster.set_disrupted(true);
  for (int number = 0; number < 4; ++number) {
    threads.emplace_back(
        [&, &caller = callers.emplace_back(cluster, history, *shared_session, prng.fork())] {
          while (!::testing::Test::HasFailure() &&
                 (cluster.disruptions() < 6 || history.swaps < 100 || history.stale_writes < 20)) {
            caller.make_call();
          }
        });
  }
  threads.clear();
  cluster.set_disrupted(false);

  history.check_counters(*Client::connect(patient).value());
  // The callers' sessions are still renewing their leases, so a leaked lock would stay held.
  const auto session = LockSession::connect(patient, {.lease = std::chrono::hours(1)}).value();
  for (uint64_t number = 0; number < kRandomLocks; ++number) {
    const auto held =
        session->acquire(str_format("lock/{}", number), {.wait = std::chrono::minutes(1)});
    EXPECT_EQ(held.status(), Status()) << "a lock was leaked";
  }
}

}  // namespace
}  // namespace quorate
