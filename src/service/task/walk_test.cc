// SPDX-License-Identifier: Apache-2.0
// Randomized test, including pushed leases and tasks that are cancelled while they run. After each
// command, the book must be consistent with the table, and no lock or CPU may be used twice.
#include <gtest/gtest.h>

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/prng.h"
#include "service/task/state.h"
#include "state/restart_test.h"

namespace quorate::service::task {
namespace {

constexpr std::string_view kRuns[] = {"r1", "r2", "r3"};
constexpr std::string_view kLocks[] = {"a", "b"};
constexpr uint64_t kCpu = 3;

// Tracks the processes that the workers run, according to the answers that they received.
class Fleet {
 public:
  explicit Fleet(uint64_t seed) : prng_(seed) {}

  void step() {
    const std::string worker = prng_.bernoulli(1, 2) ? "v" : "w";
    now_ = now_ + Duration::millis(static_cast<int64_t>(prng_.below(200)));
    switch (prng_.below(13)) {
      case 0:
      case 1: submit(); break;
      case 2: (void)apply(Cancel{.run = run()}); break;
      case 3: (void)apply(Drop{.run = run()}); break;
      case 4: register_again(worker); break;
      case 5:
      case 6: lease_tasks(worker); break;
      case 7:
      case 8: next(worker); break;
      case 9: stop(worker); break;
      case 10: run_due(); break;
      case 11: (void)apply(Rerun{.run = run(), .tasks = {TaskNumber(1)}}); break;
      default: report(worker); break;
    }
    state_.check_invariants();
    (void)state_.query(List{}, now_);
    check_processes();
  }
  [[nodiscard]] uint64_t pushed() const { return pushed_; }
  [[nodiscard]] uint64_t stopped() const { return stopped_; }

 private:
  struct Process {
    std::string lock;
    uint64_t cpu = 0;
  };

  std::string_view run() { return kRuns[prng_.below(std::size(kRuns))]; }
  Answer apply(const Command& command) {
    const ApplyContext context = {now_, ++index_};
    State twin;
    return apply_with_twin(state_, twin,
                           [&](State& replica) { return replica.apply(command, context); });
  }

  // A task's name encodes the resources that it uses.
  void submit() {
    std::vector<std::string> names;
    Submit command{.run = run(), .seals_run = prng_.bernoulli(1, 3)};
    for (uint64_t left = 1 + prng_.below(4); left > 0; --left) {
      const std::string lock(prng_.bernoulli(1, 2) ? kLocks[prng_.below(2)] : "-");
      names.push_back(lock + std::to_string(prng_.below(3)));
    }
    for (const std::string& name : names) {
      Submit::Task task{.name = name, .cpu = static_cast<uint64_t>(name[1] - '0')};
      if (name[0] != '-') {
        task.locks = {std::string_view(name).substr(0, 1)};
      }
      task.time_limit = prng_.bernoulli(1, 4) ? Duration::millis(1) : Duration();
      task.retries = prng_.below(2);
      command.tasks.push_back(task);
    }
    (void)apply(command);
  }

  // A worker that restarts loses its processes.
  void register_again(const std::string& worker) {
    processes_[worker].clear();
    last_[worker] = {};
    if (prng_.bernoulli(1, 2)) {
      (void)apply(Leave{.worker = worker});
    }
    (void)apply(Register{.worker = worker, .cpu = kCpu});
    lease_tasks(worker);
  }

  void lease_tasks(const std::string& worker) {
    LeaseTasks command{.worker = worker, .request_number = ++takes_, .limit = prng_.below(3)};
    command.push = prng_.bernoulli(2, 3);
    for (const auto& [attempt, process] : processes_[worker]) {
      command.held_attempts.push_back(attempt);
    }
    begin(worker, apply(command));
  }
  void next(const std::string& worker) {
    if (last_[worker].none()) {
      return;  // its last LeaseTasks did not enable push
    }
    const Answer answer =
        state_.query(FetchAssigned{.worker = worker, .after = last_[worker]}, now_);
    const LeaseResult* const result = std::get_if<LeaseResult>(&answer);
    pushed_ += result == nullptr ? 0 : result->tasks.size();
    begin(worker, answer);
  }
  void begin(const std::string& worker, const Answer& answer) {
    const LeaseResult* const result = std::get_if<LeaseResult>(&answer);
    if (result == nullptr) {
      return;
    }
    last_[worker] = result->last_lease_sequence;
    for (const LeasedTask& lease : result->tasks) {
      const Process process = {std::string(lease.name.substr(0, 1)),
                               static_cast<uint64_t>(lease.name[1] - '0')};
      ASSERT_TRUE(processes_[worker].emplace(lease.attempt, process).second);
    }
  }

  void report(const std::string& worker) {
    if (!processes_[worker].empty()) {
      const AttemptId attempt = processes_[worker].begin()->first;
      const Verdict verdict = prng_.bernoulli(1, 4) ? Verdict::kFailed : Verdict::kPassed;
      processes_[worker].erase(attempt);
      (void)apply(Report{.results = {{.attempt = attempt, .verdict = verdict}}});
    }
  }
  // Sends a heartbeat and stops the attempts that the answer names, even those not yet received.
  void stop(const std::string& worker) {
    Heartbeat heartbeat{.worker = worker};
    for (const auto& [attempt, process] : processes_[worker]) {
      heartbeat.held_attempts.push_back(attempt);
    }
    const Answer answer = state_.query(heartbeat, now_);
    if (const HeartbeatResult* const heartbeat_result = std::get_if<HeartbeatResult>(&answer)) {
      for (const AttemptId& attempt : std::vector<AttemptId>(heartbeat_result->attempts_to_stop)) {
        ++stopped_;
        processes_[worker].erase(attempt);
        (void)apply(Report{.results = {{.attempt = attempt, .verdict = Verdict::kLost}}});
      }
    }
  }
  void run_due() {
    now_ = now_ + Duration::seconds(prng_.bernoulli(1, 4) ? 70 : 1);
    RunDue command{.through = now_, .limit = 100};
    const std::string workers[] = {worker_key(kDefaultPool, "v"), worker_key(kDefaultPool, "w")};
    for (const std::string& worker : workers) {
      command.live_workers.push_back({worker, Duration()});
    }
    (void)apply(command);
  }

  void check_processes() {
    std::set<std::string> locks;
    for (const auto& [worker, processes] : processes_) {
      uint64_t cpu = 0;
      for (const auto& [attempt, process] : processes) {
        cpu += process.cpu;
        ASSERT_TRUE(process.lock == "-" || locks.insert(process.lock).second)
            << "two processes have the lock " << process.lock;
      }
      ASSERT_LE(cpu, kCpu) << worker;
    }
  }

  Prng prng_;
  State state_;
  std::map<std::string, std::map<AttemptId, Process>> processes_;
  std::map<std::string, Sequence> last_;
  uint64_t takes_ = 0;
  uint64_t pushed_ = 0;
  uint64_t stopped_ = 0;
  Stamp now_ = Stamp::from_millis(1'000);
  Index index_;
};

TEST(random_task_histories, locks_and_capacity_are_never_oversubscribed_even_while_tasks_stop) {
  uint64_t pushed = 0;
  uint64_t stopped = 0;
  for (uint64_t seed = 1; seed <= 20 && !::testing::Test::HasFatalFailure(); ++seed) {
    SCOPED_TRACE(seed);
    Fleet fleet(seed);
    for (int step = 0; step < 300 && !::testing::Test::HasFatalFailure(); ++step) {
      fleet.step();
    }
    pushed += fleet.pushed();
    stopped += fleet.stopped();
  }
  EXPECT_GT(pushed, 100u);
  EXPECT_GT(stopped, 20u);
}

}  // namespace
}  // namespace quorate::service::task
