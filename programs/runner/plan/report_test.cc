// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "programs/runner/plan/result.h"
#include "programs/runner/plan/run.h"
#include "programs/runner/plan/screen.h"
#include "programs/runner/plan/tracker.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

TEST(formatting, durations_are_rounded_for_readability) {
  const std::pair<int64_t, const char*> rows[] = {
      {0, "0.00 s"},           {7, "0.01 s"},
      {94, "0.09 s"},          {96, "0.1 s"},
      {2'649, "2.6 s"},        {9'949, "9.9 s"},
      {9'951, "10 s"},         {59'400, "59 s"},
      {70'000, "1 min 10 s"},  {3'599'000, "59 min 59 s"},
      {7'500'000, "2 h 5 min"}};
  for (const auto& [millis, text] : rows) {
    EXPECT_EQ(humanize(Duration::millis(millis)), text) << millis;
  }
  EXPECT_EQ(format_seconds(Duration::micros(1'234'567)), "1.235");
  EXPECT_EQ(format_seconds(Duration::millis(-1'500)), "0.000");
  EXPECT_EQ(humanize(uint64_t{1'234'567}), "1,234,567");
  EXPECT_EQ(humanize(1, "test") + humanize(999, "test"), "1 test999 tests");
}

TEST(formatting, names_are_truncated_at_character_boundaries) {
  EXPECT_EQ(truncate_begin("añbcd", 4), "…bcd");
  EXPECT_EQ(truncate_begin("abcd", 4), "abcd");
  EXPECT_EQ(truncate_end("añbcd", 3), "añ…");
  EXPECT_EQ(strip_control_codes("\x1b[1;31mred\x1b[0m\x1b]0;title\a\r\n\x01."), "red\n.");
}

// A run of commands whose outcomes the test chooses.
struct Story {
  runner::LocalRun run{{2, 1, 0, {}}, {}};
  Instant now = Instant::from_nanos(0) + Duration::seconds(100);

  void add(const std::string& name, int64_t expected_millis) {
    runner::TestSpec test;
    test.name = name;
    test.command.argv = {name};
    test.expected_duration = Duration::millis(expected_millis);
    run.add_test(test);
  }

  uint32_t start() {
    const auto process = run.next_process();
    run.handle({ProcessEvent::Type::kProcessStarted, process->id, now});
    run.handle({ProcessEvent::Type::kTestStarted, process->id, now, ""});
    return process->id;
  }

  void end(uint32_t process, Outcome outcome, const std::string& output = "") {
    ProcessEvent result = {ProcessEvent::Type::kResult, process, now, ""};
    result.report.outcome = outcome;
    result.report.duration = Duration::millis(1'500);
    result.report.output = output;
    run.handle(result);
    run.handle({ProcessEvent::Type::kProcessExited, process, now});
  }
};

TerminalInfo terminal(size_t width) { return {true, false, width, 24}; }

TEST(screen, shows_the_progress_bar_and_the_running_tests) {
  Story story;
  story.add("tests/a_long_name_of_a_test", 6'000);
  story.add("b", 2'000);
  const Instant started_at = story.now;
  (void)story.start();
  const uint32_t second = story.start();
  story.now = story.now + Duration::seconds(2);
  const ScreenFormatter wide(story.run, terminal(70), started_at);
  EXPECT_EQ(wide.opening_line(), "2 tests, 2 slots on this host, about 4.0 s\n");
  EXPECT_EQ(wide.status_area(story.now),
            "━━━━━━━━━━━━━━━━━━━━────────────────────  0 of 2, 2.0 s left\n"
            "  1  tests/a_long_name_of_a_test                                 2.0 s\n"
            "  2  b                                                           2.0 s");
  story.end(second, Outcome::kPassed);
  EXPECT_EQ(ScreenFormatter(story.run, terminal(40), started_at).status_area(story.now),
            "━━━━━━━────────  1/2  2.0 s left");
}

TEST(screen, a_failure_shows_its_reason_and_suggests_the_next_command) {
  Story story;
  story.add("a", 0);
  const Instant started_at = story.now;
  story.end(story.start(), Outcome::kFailed, "x.cc:7: Failure\nexpected 1\n");
  story.end(story.start(), Outcome::kFailed, "x.cc:7: Failure\nexpected 1\n");
  const ScreenFormatter screen(story.run, terminal(60), started_at);
  ASSERT_EQ(story.run.drain_updates(), (std::vector<RecordId>{0}));
  EXPECT_EQ(screen.update_text(0),
            "FAIL     a                                             1.5 s\n"
            "         x.cc:7: expected 1\n");
  EXPECT_EQ(screen.summary(story.now),
            "1 failed, in 0.00 s\n"
            "FAILED   a\n"
            "         x.cc:7: Failure\n"
            "         expected 1\n"
            "slowest  1.5 s  a\n"
            "again    quorate test --last-failed\n");
  EXPECT_EQ(ScreenFormatter(story.run, {}, started_at).update_text(0),
            "FAIL a (1.5 s, attempt 2)\n"
            "    x.cc:7: expected 1\n"
            "    x.cc:7: Failure\n"
            "    expected 1\n");
}

TEST(screen, the_summary_of_a_passing_run_is_one_line) {
  Story story;
  story.add("a", 0);
  story.end(story.start(), Outcome::kPassed);
  EXPECT_EQ(ScreenFormatter(story.run, terminal(80), story.now).summary(story.now),
            "1 passed, in 0.00 s\n");
}

TEST(screen, shows_the_workers_of_a_cluster) {
  RemoteRunTracker tracker;
  (void)tracker.add_task({"tests/a_long_name_of_a_test"}, Duration::seconds(6));
  (void)tracker.add_task({"b"}, Duration::seconds(2));
  (void)tracker.update_workers({{"build-1", 4, 2}, {"laptop", 2, 0}, {"x", 2, 1}}, {});
  const Instant started_at = Instant() + Duration::seconds(100);
  TaskUpdate update;
  update.task = 1;
  update.state = TaskUpdate::State::kRunning;
  update.worker = "build-1";
  update.attempt_id = "3-1-50";
  TaskUpdate other = update;
  other.task = 2;
  other.worker = "x";
  other.attempt_id = "3-2-60";
  tracker.record_progress({update, other}, started_at);
  const auto lost = tracker.update_workers({{"build-1", 4, 2}, {"laptop", 2, 0}},
                                           started_at + Duration::seconds(1));
  ASSERT_EQ(lost.size(), 1U);
  const ScreenFormatter screen(tracker, terminal(70), started_at);
  EXPECT_EQ(screen.opening_line(), "2 tests, 3 workers with 6 slots, about 1.3 s\n");
  EXPECT_EQ(screen.lost_worker_line("x", 1),
            "LOST     x does not respond. Its test runs elsewhere.\n");
  EXPECT_EQ(screen.status_area(started_at + Duration::seconds(4)),
            "━━━━━━━━━━━━━━━━━━━━━━━━━━━━━━──────────  0 of 2, 0.3 s left\n"
            "  build-1  2 of 4     tests/a_long_name_of_a_test                4.0 s\n"
            "  laptop   0 of 2\n"
            "  x        lost       3.0 s ago");
}

TEST(reports, reports_include_the_retries_of_flaky_and_failed_tests) {
  Story story;
  story.add("Suite.flaky", 2);
  story.add("tests/test_a.py::TestB::test_c[x.y]", 1);
  RunMetadata metadata;
  metadata.id = "7";
  metadata.command = "quorate test <x>";
  metadata.machine = "laptop";
  metadata.started_at = story.now;
  metadata.duration = Duration::seconds(2);
  for (int attempt = 0; attempt < 2; ++attempt) {
    story.end(story.start(), attempt == 0 ? Outcome::kFailed : Outcome::kPassed, "\x1b[1m&\x02");
  }
  for (int attempt = 0; attempt < 2; ++attempt) {
    story.end(story.start(), Outcome::kFailed, "bad");
  }
  const std::string xml = junit_xml(metadata, story.run.ledger().records());
  for (const char* part :
       {"name=\"quorate test &lt;x&gt;\" tests=\"2\" failures=\"1\" errors=\"0\" skipped=\"0\"",
        "name=\"flaky\" classname=\"Suite\" time=\"1.500\"",
        "<flakyFailure message=\"failed\" type=\"failed\"><stackTrace>&amp;</stackTrace>"
        "<system-out>on laptop, slot 1</system-out></flakyFailure>",
        "name=\"test_c[x.y]\" classname=\"tests.test_a.TestB\"",
        "<failure message=\"failed\" type=\"failed\">bad</failure>", "<rerunFailure"}) {
    EXPECT_NE(xml.find(part), std::string::npos) << part << "\n" << xml;
  }
  const std::string lines = json_lines(metadata, story.run.ledger().records());
  EXPECT_EQ(lines.substr(0, lines.find(",\"started\"")),
            "{\"run\":\"7\",\"test\":\"Suite.flaky\",\"outcome\":\"passed\",\"flaky\":true,"
            "\"attempts\":2,\"seconds\":1.500");
  EXPECT_NE(html_page(metadata, story.run.ledger().records()).find("1 failed, 1 passed"),
            std::string::npos);
}

}  // namespace
}  // namespace quorate::runner
