// SPDX-License-Identifier: Apache-2.0
// PytestMonitor: monitors a long-lived pytest process (a "worker") that runs one file after
// another.
//
// The other end of the protocol is quorate_pytest.py. The worker reads only after it has sent
// "ready", so messages to it are held back until then. Otherwise each side could block writing to
// a full pipe that the other side is not reading.
#pragma once

#include <boost/json/object.hpp>

#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "programs/runner/monitor.h"
#include "programs/system/descriptor.h"

namespace quorate::runner {

struct PytestOptions {
  uint32_t slot = 0;
  uint32_t workers = 1;
  std::optional<uint64_t> number;  // the N in PYTEST_XDIST_WORKER=gwN; default: the slot
  bool imports_all_files = false;  // import all test files before running any test
  size_t failures_max = 0;         // the process stops after this many failures; zero: no limit
  std::string run_id;              // unique ID of the run, shared by its workers
  std::string folder;              // the directory that contains the plugin
};

// Selects the fixtures that a pytest process tears down while it waits for its next test file.
enum class TeardownScope : uint8_t {
  kAll,
  kExceptSession,  // keep the expensive session fixtures, as more files may come
};

// Returns the path of the file that ProcessPool::skip_remaining_tests() creates. While it exists,
// pytest processes start no more tests.
[[nodiscard]] std::string stop_file_path(const std::string& folder);

// Says that all tests must run in a single, ordinary pytest process instead of in
// parallel. Our pytest plugin writes this information to a file.
struct SingleProcessFallback {
  std::string reason;        // why parallel execution is unsafe; empty if the user disabled it
  std::string root;          // the directory of the project's pytest configuration, or ""
  std::string env_variable;  // "NAME=value": lets a worker compare its pytest with the client's
  std::string junit_path;    // where pytest must write its own JUnit report, or ""
};
// Returns the SingleProcessFallback that our pytest plugin has saved in `folder`, or nullopt if
// there is none.
[[nodiscard]] std::optional<SingleProcessFallback> find_single_process_fallback(
    const std::string& folder);
// A worker of 0.4.0 accepts fewer plugins for a parallel run than the client. If `worker_errors`
// shows that, this function saves a SingleProcessFallback in `folder`, and returns true.
bool fall_back_for_old_workers(const std::string& folder, std::string_view worker_errors);

// Changes `environment` so that an ordinary pytest process loads our plugin from `folder`. The
// plugin then only records the results, in the file `report_path`.
void enable_report_plugin(Environment& environment, const std::string& folder,
                          const std::string& report_path);

class PytestMonitor : public ProcessMonitor {
 public:
  // Adds the plugin and the message pipes to `child`, and starts the process.
  [[nodiscard]] static Result<std::unique_ptr<PytestMonitor>> start(ChildOptions child,
                                                                    const PytestOptions& options,
                                                                    OnEvent on_event);

  // Queues a test file, which is sent to the worker as soon as the worker is ready.
  void enqueue_file(const TestProcessSpec& process);
  // If the worker is waiting for a file, tells it to tear down its fixtures.
  void tear_down_fixtures(TeardownScope scope);
  // Tells the worker to exit once it is idle.
  void quit();

  [[nodiscard]] int message_fd() const override { return from_worker_.get(); }
  void handle_timeout(Instant now) override;
  void handle_exit(ProcessExit process_exit, Instant now) override;

 private:
  PytestMonitor(Child child, OnEvent on_event, system::Descriptor to_worker,
                system::Descriptor from_worker);

  void handle_output(std::string_view bytes, Instant now) override;
  bool read_messages(Instant now) override;
  void handle_message(const boost::json::object& message, Instant now);
  void send(const boost::json::object& message) const;
  void send_next();

  system::Descriptor to_worker_;
  system::Descriptor from_worker_;
  // The ID of the test run. It is put into AttemptReport::group of the events that belong to no
  // test file, such as the process's log, so that the receiver can tell which run they belong to.
  std::string run_id_;
  std::string line_;  // an incomplete message
  // Queued by enqueue_file(); the first is running if is_file_running_.
  std::deque<TestProcessSpec> files_;
  std::string test_name_;  // name of the running test
  // The output that has bypassed pytest's capturing since the last test started.
  TruncatedOutput output_;
  bool is_file_running_ = false;
  bool was_ready_ = false;  // the worker has sent "ready" at least once
  bool is_waiting_ = false;
  // Consecutive test files can share fixtures, so the process asks for its next file before it
  // tears down those of the current file. True while the process waits at that point.
  bool awaits_next_file_ = false;
  bool sent_sigabrt_ = false;
};

// The sources of quorate_pytest.py and quorate_controller.py, embedded by the build.
extern const std::string_view kPytestPlugin;
inline constexpr std::string_view kPytestPluginName = "quorate_pytest";
extern const std::string_view kPytestController;
inline constexpr std::string_view kPytestControllerName = "quorate_controller";

}  // namespace quorate::runner
