// SPDX-License-Identifier: Apache-2.0
// bench tasks: the task service over HTTP, on three nodes. Clients submit tasks to a "run" (a named
// set of tasks), and workers lease them and report results. All servers and the load share the
// machine's cores. The targets match or beat the published results of another coordinator for
// distributed tests, although that system does not sync its log.
#include <fcntl.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/peers.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kTaskNodes = 3;
constexpr uint32_t kConnections = 50;
// The worker pool that the bench uses. Its name determines the Raft group that holds its tasks.
constexpr const char* kPool = "default";
// The number of bulk requests, of 1,000 tasks each, that go to one run. This stays below the limit
// of a million tasks per run.
constexpr uint64_t kBulksOfRun = 500;

std::string task_json(uint64_t number) {
  return R"({"name":"suite/test_module.py::test_)" + std::to_string(number) +
         R"(","payload":"{\"command\":[\"pytest\",\"suite\"]}"})";
}

std::string tasks_body(uint64_t count) {
  std::string tasks;
  for (uint64_t at = 0; at < count; ++at) {
    tasks += (at == 0 ? "" : ",") + task_json(at);
  }
  return R"({"tasks":[)" + tasks + "]}";
}

// Runs `quorate` with its output discarded, and returns its exit code.
int run_quorate(std::vector<std::string> words) {
  words.insert(words.begin(), quorate_program());
  std::vector<char*> arguments;
  for (std::string& word : words) {
    arguments.push_back(word.data());
  }
  arguments.push_back(nullptr);
  posix_spawn_file_actions_t files = {};
  posix_spawn_file_actions_init(&files);
  posix_spawn_file_actions_addopen(&files, STDOUT_FILENO, "/dev/null", O_WRONLY, 0);
  pid_t process = 0;
  int status = 0;
  const bool has_begun =
      posix_spawn(&process, arguments[0], &files, nullptr, arguments.data(), environ) == 0;
  posix_spawn_file_actions_destroy(&files);
  return has_begun && waitpid(process, &status, 0) == process && WIFEXITED(status)
             ? WEXITSTATUS(status)
             : -1;
}

// Runs `action` `times` times, and returns its median and p99 duration in milliseconds.
std::pair<double, double> time_millis(size_t times, const std::function<void()>& action) {
  std::vector<double> millis;
  for (size_t time = 0; time < times; ++time) {
    const Time::time_point begin = Time::now();
    action();
    millis.push_back(micros_since(begin) / 1e3);
  }
  std::sort(millis.begin(), millis.end());
  return {millis[times / 2], millis[times * 99 / 100]};
}

class TaskBench {
 public:
  TaskBench(Report& report, const Arguments& arguments, const std::string& directory)
      : report_(report),
        bulk_(arguments.sized(1'000, 1'000, 5)),
        arguments_(arguments),
        directory_(directory),
        store_(arguments, directory + "/tasks", kTaskNodes) {}

  void run() {
    update();  // must be first: its workers would lease the tasks of the other measurements
    exec();
    submit();
    query();
    bulk();
    memory();
    failover();
  }

 private:
  // Returns the HTTP port of the pool's leader. The bench connects to it directly, as Quorate's own
  // clients do after their first request.
  [[nodiscard]] uint16_t leader() const {
    return QuorateStore::http_of(store_.leader_of_name(kPool));
  }

  double rate(uint64_t operations, const HttpConversation::Make& make) {
    HttpConversation conversation(kConnections, make);
    return run_closed_loop({leader()}, kConnections, {operations}, conversation).per_second();
  }

  [[nodiscard]] uint64_t count(const std::string& run, const std::string& field = "tasks") const {
    return json_number(store_.get("/v1/runs/" + run), field);
  }

  // Runs `quorate exec` repeatedly, each time as a new client process.
  void exec() {
    if (!arguments_.wants("task_exec")) {
      return;
    }
    std::string nodes;
    for (const uint16_t port : store_.http_ports()) {
      nodes += (nodes.empty() ? "127.0.0.1:" : ",127.0.0.1:") + std::to_string(port);
    }
    (void)leader();  // waits until the cluster has settled
    const Program worker({quorate_program(), "worker", "--name", "bench", "--node", nodes, "--dir",
                          directory_ + "/worker"},
                         directory_ + "/worker.log");
    uint64_t passed = 0;
    const auto exec_true = [&nodes, &passed] {
      passed += run_quorate({"exec", "--node", nodes, "--", "true"}) == 0 ? 1 : 0;
    };
    exec_true();  // not timed, because it also waits for the worker to start
    const size_t times = arguments_.sized(500, 100, 2);
    const auto [half, max] = time_millis(times, exec_true);
    const double start = time_millis(times, [] { (void)run_quorate({"version"}); }).first;
    char note[100];
    std::snprintf(note, sizeof(note), "p99 %.1f ms; client startup and exit alone take %.1f ms",
                  max, start);
    report_.add({"task_exec", "quorate exec -- true with a waiting worker, p50", half, "ms", 15,
                 Better::kLower, note},
                {"commands that have passed", passed, times + 1});
  }

  void submit() {
    if (!arguments_.wants("task_submit")) {
      return;
    }
    uint64_t number = 0;
    const double per_second = rate(arguments_.sized(300'000, 30'000, 100), [&number](size_t) {
      return http_request("POST", "/v1/runs/singles/tasks",
                          R"({"tasks":[)" + task_json(++number) + "]}");
    });
    report_.add({"task_submit", "tasks submitted one by one, 50 connections", per_second, "tasks/s",
                 12'000, Better::kHigher, "published elsewhere: 3,320 without a sync"},
                {"tasks in the run", count("singles"), number});
  }

  // Measures the rate at which results are reported, one per request. Beforehand, simulated workers
  // lease all the tasks.
  void update() {
    if (!arguments_.wants("task_update")) {
      return;
    }
    const uint64_t workers = arguments_.sized(40, 6, 2);
    std::vector<std::string> attempts;
    for (uint64_t worker = 0; worker < workers; ++worker) {
      for (uint64_t sent = 0; sent < 4 * bulk_; sent += bulk_) {
        http_ask(leader(), http_request("POST", "/v1/runs/updates/tasks", tasks_body(bulk_)));
      }
      const std::string path = "/v1/workers/bench-" + std::to_string(worker);
      http_ask(leader(), http_request("PUT", path, R"({"cpu":100000,"lease":"1h"})"));
      const std::string taken = http_ask(
          leader(), http_request("POST", path + "/take",
                                 R"({"number":1,"limit":)" + std::to_string(4 * bulk_) + "}"));
      constexpr std::string_view kField = R"("attempt":")";
      for (size_t at = taken.find(kField); at != std::string::npos; at = taken.find(kField, at)) {
        at += kField.size();
        attempts.push_back(taken.substr(at, taken.find('"', at) - at));
      }
    }
    size_t next = 0;
    const double per_second = rate(attempts.size(), [&](size_t) {
      const std::string& attempt = attempts[next++ % attempts.size()];
      return http_request(
          "POST", "/v1/attempts/report",
          R"({"results":[{"attempt":")" + attempt + R"(","verdict":"passed","duration":"12ms"}]})");
    });
    report_.add({"task_update", "results reported one by one, 50 connections", per_second,
                 "results/s", 12'000, Better::kHigher,
                 std::to_string(attempts.size()) + " results; published elsewhere: 5,240"},
                {"results in the run", count("updates", "passed"), workers * 4 * bulk_});
  }

  void query() {
    if (!arguments_.wants("task_query")) {
      return;
    }
    http_ask(leader(), http_request("POST", "/v1/runs/queries/tasks", tasks_body(bulk_)));
    uint64_t number = 0;
    const double per_second =
        rate(arguments_.sized(1'000'000, 100'000, 100), [this, &number](size_t) {
          return http_request(
              "GET", "/v1/runs/queries/tasks?limit=1&after=" + std::to_string(++number % bulk_));
        });
    report_.add({"task_query", "results read one by one, linearizable, 50 connections", per_second,
                 "reads/s", 43'000, Better::kHigher, "published elsewhere: 42,800"},
                {"tasks in the run", count("queries"), bulk_});
  }

  void bulk() {
    if (!arguments_.wants("task_bulk")) {
      return;
    }
    const std::string body = tasks_body(bulk_);
    const uint64_t requests = arguments_.sized(4'000, 400, 50);
    uint64_t sent = 0;
    const double per_second = rate(requests, [&body, &sent](size_t) {
      const std::string run = "bulk-" + std::to_string(sent++ / kBulksOfRun);
      return http_request("POST", "/v1/runs/" + run + "/tasks", body);
    });
    uint64_t stored = 0;
    for (uint64_t run = 0; run * kBulksOfRun < requests; ++run) {
      stored += count("bulk-" + std::to_string(run));
    }
    report_.add({"task_bulk", "tasks submitted, 1,000 in a request",
                 per_second * static_cast<double>(bulk_), "tasks/s", 100'000, Better::kHigher, ""},
                {"tasks in the runs", stored, requests * bulk_});
  }

  void memory() {
    if (!arguments_.wants("task_memory")) {
      return;
    }
    constexpr uint64_t kHundredThousands = 4;
    const std::string request = http_request("POST", "/v1/runs/memory/tasks", tasks_body(bulk_));
    const HttpConversation::Make make = [&request](size_t) { return request; };
    rate(100, make);
    const double before = store_.resident_mb();
    rate(kHundredThousands * 100, make);
    const double grown = (store_.resident_mb() - before) / static_cast<double>(kHundredThousands);
    report_.add({"task_memory", "memory of the largest node per 100,000 tasks", grown, "MB", 100,
                 Better::kLower, "published elsewhere: 2,400 MB"},
                {"tasks in the run", count("memory"), (kHundredThousands + 1) * 100 * bulk_});
  }

  // Measures the time from killing the leader until one of the remaining nodes accepts a task.
  void failover() {
    if (!arguments_.wants("task_failover")) {
      return;
    }
    const size_t times = arguments_.sized(20, 3, 1);
    std::vector<double> gaps;
    for (size_t time = 0; time < times; ++time) {
      const uint16_t old = store_.leader_of_name(kPool);
      std::vector<uint16_t> others = store_.http_ports();
      std::erase(others, QuorateStore::http_of(old));
      const std::string request = http_request("POST", "/v1/runs/failover/tasks?timeout=100ms",
                                               R"({"tasks":[)" + task_json(time) + "]}");
      const Time::time_point begin = Time::now();
      store_.kill_node(old);
      http_insist(others, request);
      gaps.push_back(micros_since(begin) / 1e3);
      store_.start_node(old);
    }
    std::sort(gaps.begin(), gaps.end());
    char note[80];
    std::snprintf(note, sizeof(note), "longest %.0f ms of %zu; published elsewhere: 2,400 ms",
                  gaps.back(), gaps.size());
    report_.add(
        {"task_failover", "leader killed: first task accepted, p50", gaps[gaps.size() / 2], "ms",
         450, Better::kLower, note},
        {"tasks in the run, at least", std::min<uint64_t>(count("failover"), times), times});
  }

  Report& report_;
  const uint64_t bulk_;  // tasks in a request
  const Arguments& arguments_;
  const std::string directory_;
  QuorateStore store_;
};

}  // namespace

int run_tasks(const Arguments& arguments) {
  return run_bench(
      arguments,
      "the load generator and three nodes, each with its own synced log, share this machine",
      [&arguments](Report& report, const std::string& directory) {
        report.header();
        TaskBench(report, arguments, directory).run();
      });
}

}  // namespace quorate::bench
