// SPDX-License-Identifier: Apache-2.0
// Tests of the text processing of exec, and of ProcessPool with real processes.
#include <gtest/gtest.h>
#include <sys/wait.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>

#include <sstream>

#include "programs/runner/gtest_monitor.h"
#include "programs/runner/process_pool.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"

namespace quorate::runner {
namespace {

TEST(output, truncation_keeps_the_beginning_and_the_end) {
  TruncatedOutput output;
  output.add("begin\n");
  for (int line = 0; line < 100'000; ++line) {
    output.add("0123456789\n");
  }
  output.add("end\n");
  const std::string text = output.text();
  EXPECT_TRUE(text.starts_with("begin\n0123456789\n"));
  EXPECT_TRUE(text.ends_with("0123456789\nend\n"));
  EXPECT_EQ(text.size(), 64U * 1024 + std::string("\n[... 1034474 bytes left out ...]\n").size());
}

std::string said_by(std::string_view text, size_t piece) {
  std::string printed;
  GtestOutputParser lines(
      {"a.b", "a.c/0"}, [&printed](const std::string& name) { printed += "start " + name + "; "; },
      [&printed](const std::string& name, const AttemptReport& report) {
        printed += std::string(name_of(report.outcome)) + " " + name + " " +
                   std::to_string(report.duration.millis()) + " '" + report.output + "'; ";
      });
  for (size_t at = 0; at < text.size(); at += piece) {
    lines.feed(text.substr(at, piece));
  }
  return printed + lines.pending_output();
}

TEST(gtest_output, test_markers_are_found_however_the_output_is_chunked) {
  const std::string_view text =
      "[ RUN      ] a.b\n"
      "[ RUN      ] of.another_program\n"
      "no line end[       OK ] a.b (12 ms)\n"
      "[ RUN      ] a.c/0\n"
      "x.cc:1: Failure\n"
      "[  FAILED  ] a.c/0, where GetParam() = 1 (3 ms)\n"
      "[  FAILED  ] a.c/0, where GetParam() = 1\n"
      "rest";
  const std::string expected =
      "start a.b; passed a.b 12 '[ RUN      ] of.another_program\nno line end'; "
      "start a.c/0; failed a.c/0 3 'x.cc:1: Failure\n'; "
      "[  FAILED  ] a.c/0, where GetParam() = 1\nrest";
  for (const size_t piece : {size_t{1}, size_t{7}, text.size()}) {
    EXPECT_EQ(said_by(text, piece), expected) << piece;
  }
}

TEST(gtest_report, outcomes_are_parsed_and_malformed_reports_are_tolerated) {
  const auto reports = read_gtest_report(R"({"testsuites": [{"name": "s", "testsuite": [
      {"name": "a", "status": "RUN", "result": "COMPLETED", "time": "0.012s"},
      {"name": "b", "status": "RUN", "result": "COMPLETED", "time": "0s",
       "failures": [{"failure": "x.cc:1\nwrong"}]},
      {"name": "c", "status": "RUN", "result": "SKIPPED", "time": "0s"},
      {"name": "d", "status": "NOTRUN", "result": "SUPPRESSED", "time": "0s"}]}]})");
  ASSERT_EQ(reports.size(), 3U);
  EXPECT_EQ(reports.at("s.a").duration, Duration::millis(12));
  EXPECT_EQ(reports.at("s.b").outcome, Outcome::kFailed);
  EXPECT_EQ(reports.at("s.c").outcome, Outcome::kSkipped);
  for (const char* text : {"", "[]", "{\"testsuites\": 1}", "{\"testsuites\": [1, {}]}"}) {
    EXPECT_TRUE(read_gtest_report(text).empty()) << text;
  }
}

TestProcessSpec shell(const std::string& script, Duration limit = Duration::seconds(60)) {
  TestProcessSpec process;
  process.id = 1;
  process.names = {""};
  process.command.argv = {"sh", "-c", script};
  process.command.time_limit = limit;
  return process;
}

AttemptReport run(const TestProcessSpec& process) {
  const system::StopSignal signals;
  AttemptReport report;
  bool ended = false;
  ProcessPoolOptions options;
  options.environment = system::inherited_environment();
  options.signals = &signals;
  ProcessPool pool(options, [&](const ProcessEvent& event) {
    if (event.type == ProcessEvent::Type::kResult) {
      report = event.report;
    }
    ended = ended || event.type == ProcessEvent::Type::kProcessExited;
  });
  pool.start(process);
  while (!ended) {
    pool.run_once(Instant::never());
  }
  return report;
}

// Runs one shell command, and returns its result.
AttemptReport run_shell(const std::string& script, Duration limit = Duration::seconds(60)) {
  return run(shell(script, limit));
}

TEST(process_execution, captures_all_output_and_the_exit_code_of_a_process) {
  const AttemptReport report = run_shell("echo out; echo error >&2; exit 3");
  EXPECT_EQ(report.output, "out\nerror\n");
  EXPECT_EQ(report.message, "exit code 3");
}

TEST(process_execution, a_delay_in_the_runner_does_not_shorten_the_duration_of_a_process) {
  const system::StopSignal signals;
  ProcessPoolOptions options;
  options.environment = system::inherited_environment();
  options.signals = &signals;
  // The process exits while the runner is busy with the output of another one.
  options.on_output = [](uint32_t, StdStreamKind, std::string_view) { usleep(300'000); };
  TestProcessSpec sleeper = shell("sleep 0.1");
  sleeper.id = sleeper.slot = 2;
  std::optional<Duration> duration;
  ProcessPool pool(options, [&](const ProcessEvent& event) {
    if (event.type == ProcessEvent::Type::kResult && event.process_id == sleeper.id) {
      duration = event.report.duration;
    }
  });
  pool.start(shell("echo output"));
  pool.start(sleeper);
  while (!duration) {
    pool.run_once(Instant::never());
  }
  EXPECT_GE(duration->millis(), 100);
}

TEST(process_execution, a_child_process_receives_the_given_input_on_stdin) {
  TestProcessSpec process = shell("wc -c");
  process.command.input = std::string(100'000, 'x');
  EXPECT_EQ(run(std::move(process)).output, "100000\n");
  EXPECT_EQ(run_shell("wc -c").output, "0\n");
}

TEST(process_execution, a_program_is_searched_in_the_path_of_its_own_environment) {
  const std::string folder = ::testing::TempDir() + "own-programs-" + std::to_string(getpid());
  std::filesystem::create_directories(folder);
  std::ofstream(folder + "/only-there") << "#!/bin/sh\necho \"$0 found\"\n";
  std::filesystem::permissions(folder + "/only-there", std::filesystem::perms::owner_all);
  TestProcessSpec process = shell("");
  process.command.argv = {"only-there"};
  EXPECT_EQ(run(process).message, "cannot run only-there: No such file or directory");
  process.command.environment = {"PATH=/nowhere::" + folder + ":/bin"};
  EXPECT_EQ(run(process).output, folder + "/only-there found\n");
  process.command.argv = {"sh"};
  process.command.environment = {"PATH=" + folder};
  EXPECT_EQ(run(process).message, "cannot run sh: No such file or directory");
  std::filesystem::remove_all(folder);
}

TEST(process_execution, detects_a_process_that_exits_while_signals_are_being_handled) {
  const system::StopSignal signals;
  ProcessPoolOptions options;
  options.environment = system::inherited_environment();
  options.signals = &signals;
  bool ended = false;
  ProcessPool pool(options, [&](const ProcessEvent& event) {
    ended |= event.type == ProcessEvent::Type::kProcessExited;
  });
  const std::string end = ::testing::TempDir() + "may-end-" + std::to_string(getpid());
  pool.start(shell("exec >&- 2>&-; until [ -e " + end + " ]; do sleep 0.01; done"));
  pool.run_once(Instant::never());  // the process closes its output but keeps running
  ASSERT_FALSE(ended);
  std::ofstream(end).close();
  siginfo_t info = {};
  ASSERT_EQ(waitid(P_ALL, 0, &info, WEXITED | WNOWAIT), 0);
  EXPECT_TRUE(signals.drain().empty());
  const Instant before = ProcessPool::now();
  pool.run_once(before + Duration::seconds(30));
  EXPECT_TRUE(ended);
  EXPECT_LT(ProcessPool::now() - before, Duration::seconds(20));
  std::filesystem::remove(end);
}

TEST(process_execution, a_timeout_kills_the_whole_process_group) {
  const std::string script = "sleep 1000 & echo $!; wait";
  const AttemptReport report = run_shell(script, Duration::millis(2'500));
  EXPECT_EQ(report.outcome, Outcome::kTimedOut);
  EXPECT_EQ(report.message, "it did not end within 2.5 s");
  // The process must be gone or a zombie.
  const std::string status = "/proc/" + std::to_string(std::stol(report.output)) + "/status";
  EXPECT_EQ(run_shell("grep -s 'State:.[RSD]' " + status).outcome, Outcome::kFailed);
}

TEST(process_execution, a_timeout_also_kills_processes_that_started_their_own_session) {
  const std::string script =
      "setsid sh -c 'echo $$; exec sleep 1000' & (setsid sh -c 'echo $$; exec sleep 1000' &); wait";
  const AttemptReport report = run_shell(script, Duration::millis(2'500));
  EXPECT_EQ(report.outcome, Outcome::kTimedOut);
  std::istringstream lines(report.output);
  size_t processes = 0;
  for (std::string pid; std::getline(lines, pid); ++processes) {
    EXPECT_EQ(run_shell("grep -s 'State:.[RSD]' /proc/" + pid + "/status").outcome,
              Outcome::kFailed);
    kill(std::stoi(pid), SIGKILL);
  }
  EXPECT_EQ(processes, 2u) << report.output;
}

// A fake pytest process that aborts its test at the time limit and exits without finishing a file.
constexpr std::string_view kLatePytest = R"(
channel=${QUORATE_PYTEST#*'"write":'}
say() { echo "{\"type\":\"$1\",\"name\":\"a\",\"outcome\":\"failed\"}" >/dev/fd/${channel%%,*}; }
trap 'say result; say ended; exit 1' ABRT
say ready; say begun; say started
sleep 60 & wait
)";

TEST(process_execution, a_pytest_process_may_exit_by_itself_after_a_test_times_out) {
  const system::StopSignal signals;
  ProcessPoolOptions options;
  options.environment = system::inherited_environment();
  options.signals = &signals;
  std::vector<ProcessEvent> events;
  ProcessPool pool(options, [&](const ProcessEvent& event) { events.push_back(event); });
  TestProcessSpec process = shell(std::string(kLatePytest), Duration::millis(100));
  process.kind = ProcessKind::kPytest;
  pool.start(process);
  while (!pool.is_idle()) {
    pool.run_once(Instant::never());
  }
  ASSERT_GE(events.size(), 2U);
  EXPECT_EQ(events[events.size() - 2].type, ProcessEvent::Type::kFileComplete);
  EXPECT_EQ(events.back().type, ProcessEvent::Type::kProcessExited);
  EXPECT_EQ(events.back().process_id, 0U);
  EXPECT_EQ(events.back().report.message, "") << "the limit of a file that is gone";
}

}  // namespace
}  // namespace quorate::runner
