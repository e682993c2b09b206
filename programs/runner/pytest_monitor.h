// SPDX-License-Identifier: Apache-2.0
// PytestMonitor: a pytest process that stays alive and receives one test file after the other.
//
// The other side of the conversation is quorate_pytest.py. The worker reads only after it
// has said "ready", so a message to it is held back until then; otherwise both sides could wait for
// each other with full pipes.
#pragma once

#include <boost/json/object.hpp>

#include <deque>
#include <memory>
#include <string>
#include <string_view>

#include "programs/runner/monitor.h"

namespace quorate::runner {

struct PytestOptions {
  uint32_t slot = 0;
  uint32_t workers = 1;
  bool whole = false;       // import all files first
  size_t failures_max = 0;  // of one worker; zero: any number
  std::string run;          // the same for all workers of a run, and for no other
  std::string folder;       // for the plugin's file
};

// The fixtures that a pytest process ends when it has to wait for a file.
enum class Fixtures : uint8_t {
  kAll,
  kNotOfSession,  // more files may come soon, and the session's fixtures may be expensive
};

// While this file exists, workers begin no test.
[[nodiscard]] std::string stop_path(const std::string& folder);

class PytestMonitor : public Monitor {
 public:
  // Adds the plugin and the pipes to the options of the process, and starts it.
  [[nodiscard]] static Result<std::unique_ptr<PytestMonitor>> start(ChildOptions child,
                                                                    const PytestOptions& options,
                                                                    OnEvent on_event);

  // The worker runs the file as soon as it is ready.
  void give(const Process& process);
  // The worker waits, and there is nothing to do: it ends its fixtures.
  void end_fixtures(Fixtures which);
  // The worker ends when it has nothing to do.
  void quit();

  [[nodiscard]] int messages() const override { return from_worker_.get(); }
  void pass_limit(Instant now) override;
  void end(Ending ending, Instant now) override;

 private:
  PytestMonitor(Child child, OnEvent on_event, Descriptor to_worker, Descriptor from_worker);

  void take_output(std::string_view bytes, Instant now) override;
  bool read_messages(Instant now) override;
  void take_message(const boost::json::object& message, Instant now);
  void send(const boost::json::object& message) const;
  void send_next();

  Descriptor to_worker_;
  Descriptor from_worker_;
  std::string run_;            // Report::group of the events that belong to no file
  std::string line_;           // the beginning of a message
  std::deque<Process> files_;  // as give() got them; the first one runs, if has_begun_
  std::string name_;           // of the test that runs
  Output output_;              // since the last test began; pytest captures the rest
  bool has_begun_ = false;
  bool was_ready_ = false;  // ever: the worker has found its files
  bool is_waiting_ = false;
  bool asks_for_next_ = false;  // while the last fixtures of a file are alive
  bool was_aborted_ = false;
};

// The sources of quorate_pytest.py and quorate_controller.py, which the build puts into the binary.

extern const std::string_view kPytestPlugin;
inline constexpr std::string_view kPytestPluginName = "quorate_pytest";
extern const std::string_view kPytestController;
inline constexpr std::string_view kPytestControllerName = "quorate_controller";

}  // namespace quorate::runner
