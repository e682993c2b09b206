// SPDX-License-Identifier: Apache-2.0
// Runs the transcripts of the stream machine. Each verb is encoded and decoded, as on a real node.
#include "service/stream/state.h"

#include <gtest/gtest.h>

#include <memory>
#include <optional>
#include <string>

#include "verb/machine_script_test.h"

namespace quorate::service::stream {
namespace {

using testing::Line;
using testing::TranscriptError;

std::string text(uint64_t number) { return std::to_string(number); }

std::string_view text_of(const Line& line, std::string_view option) {
  return line.has_option(option) ? line.option(option) : std::string_view();
}

class StreamScript final : public MachineScript<State> {
  std::string run_verb(const Line& line) override {
    if (line.verb == "due") {
      return run_due<RunDueResult>();
    }
    if (line.verb == "level") {
      set_level(static_cast<uint8_t>(testing::parse_number(line.arg(0))));
      return "";
    }
    if (const std::optional<Query> query = make_query(line)) {
      return shown(ask(*query));
    }
    return shown(apply(make_command(line)));
  }

  static Command make_command(const Line& line) {
    if (line.verb == "submit") {
      return Submit{.job = line.arg(0),
                    .script = line.arg(1),
                    .interval = duration_of(line, "interval", Duration::millis(200)),
                    .failures_max = line.option_number("failures", 10),
                    .from_job = text_of(line, "from"),
                    .savepoint = line.option_number("savepoint", 0),
                    .parallelism = line.option_number("parallel", 1),
                    .runner = text_of(line, "runner"),
                    .hold_reason = text_of(line, "held"),
                    .keeps_checkpoint = line.option_number("guarded", 0) != 0,
                    .drop_state = text_of(line, "drop")};
    }
    if (line.verb == "rescale") {
      return Rescale{.job = line.arg(0), .parallelism = testing::parse_number(line.arg(1))};
    }
    if (line.verb == "cancel") {
      return Cancel{.job = line.arg(0), .is_forced = line.option_number("force", 0) != 0};
    }
    if (line.verb == "remove") {
      return Remove{.job = line.arg(0)};
    }
    if (line.verb == "savepoint") {
      return Savepoint{.job = line.arg(0), .savepoint_to_drop = line.option_number("drop", 0)};
    }
    if (line.verb == "take") {
      return LeaseJobs{.worker = line.arg(0),
                       .slots = line.option_number("slots", 1),
                       .can_stop = line.option_number("can_stop", 0) != 0};
    }
    if (line.verb == "complete") {
      const Token token(testing::parse_number(line.arg(2)));
      return CommitCheckpoint{.worker = line.arg(0),
                              .job = line.arg(1),
                              .token = token,
                              .number = testing::parse_number(line.arg(3)),
                              .location = text_of(line, "place"),
                              .state = text_of(line, "state"),
                              .rows = line.option_number("rows", 0),
                              .load = {.lag = line.option_number("lag", 0)},
                              .url = text_of(line, "url"),
                              .failures = line.option_number("failures", 0),
                              .is_status_only = line.option_number("status_only", 0) != 0};
    }
    if (line.verb == "report") {
      return ReportHealth{.worker = line.arg(0),
                          .job = line.arg(1),
                          .token = Token(testing::parse_number(line.arg(2))),
                          .stalled_on = text_of(line, "stalled_on"),
                          .latency_p99 = duration_of(line, "p99", Duration())};
    }
    if (line.verb == "end") {
      for (size_t at = 0; at < kNamesOf<AttemptOutcome>.size(); ++at) {
        if (line.arg(3) == kNamesOf<AttemptOutcome>[at]) {
          return EndAttempt{.worker = line.arg(0),
                            .job = line.arg(1),
                            .token = Token(testing::parse_number(line.arg(2))),
                            .outcome = static_cast<AttemptOutcome>(at),
                            .error = text_of(line, "error"),
                            .is_refused = line.option_number("refused", 0) != 0};
        }
      }
    }
    if (line.verb == "leave") {
      return Leave{.worker = line.arg(0)};
    }
    throw TranscriptError("unknown verb " + line.verb);
  }

  static std::optional<Query> make_query(const Line& line) {
    if (line.verb == "status") {
      return Info{.job = line.arg(0)};
    }
    if (line.verb == "list") {
      return List{};
    }
    if (line.verb == "workers") {
      return ListWorkers{};
    }
    if (line.verb == "beat") {
      return Heartbeat{.worker = line.arg(0)};
    }
    if (line.verb == "stats") {
      return Stats{};
    }
    if (line.verb == "state") {
      return GetState{.job = line.arg(0), .savepoint = line.option_number("savepoint", 0)};
    }
    return std::nullopt;
  }

  // --- From an answer to lines ---------------------------------------------------------------

  std::string shown(const Answer& answer) {
    return std::visit([&](const auto& fields) { return show(fields); }, answer);
  }
  static std::string name_of(JobState state) {
    return std::string(kNamesOf<JobState>[static_cast<size_t>(state)]);
  }
  static std::string show(const Status& status) { return status.to_string(); }
  static std::string show(const SubmitResult& answer) {
    return answer.created ? "submitted" : "it was there";
  }
  static std::string show(const JobEndResult& answer) { return name_of(answer.state); }
  static std::string show(const RemoveResult&) { return "gone"; }
  static std::string show(const SavepointResult& answer) {
    return "savepoint " + text(answer.savepoint);
  }
  static std::string show(const LeasedJobs& answer) {
    if (answer.jobs.empty()) {
      return "nothing";
    }
    const Assignment& job = answer.jobs.front();
    std::string printed = std::string(job.job) + " token " + text(job.token.value()) + " attempt " +
                          text(job.attempt) + ": " + std::string(job.script);
    printed += job.parallelism == 1 ? "" : ", by " + text(job.parallelism);
    printed += job.drop_state.empty() ? "" : ", may drop " + std::string(job.drop_state);
    if (job.checkpoint.number != 0) {
      printed += ", from " + text(job.checkpoint.number) + " " +
                 std::string(job.checkpoint.location) + std::string(job.checkpoint.state);
    }
    return printed;
  }
  static std::string show(const CommitResult& answer) {
    std::string printed = "complete";
    for (const std::string_view place : answer.files_to_keep) {
      printed += ", keep " + std::string(place);
    }
    return printed;
  }
  static std::string show(const RescaleResult& answer) { return "by " + text(answer.parallelism); }
  static std::string show(const Checkpoint& answer) {
    return text(answer.number) + " " + std::string(answer.location) + std::string(answer.state);
  }
  static std::string show(const LeaveResult& answer) {
    return text(answer.jobs) + " jobs given back";
  }
  static std::string show(const RunDueResult& answer) { return text(answer.count); }
  std::string show(const JobStatus& job_status, const Progress& progress) {
    std::string printed = name_of(job_status.state);
    printed += job_status.worker.empty() || job_status.state != JobState::kRunning
                   ? ""
                   : " by " + std::string(job_status.worker);
    printed +=
        job_status.resume_at == Stamp()
            ? ""
            : " for " + text(static_cast<uint64_t>((job_status.resume_at - now()).millis())) + "ms";
    printed +=
        ", attempt " + text(job_status.attempt) + ", checkpoint " + text(progress.checkpoint);
    printed += progress.rows == 0
                   ? ""
                   : ", " + text(progress.rows) + " rows, " + text(progress.rows_per_second) +
                         " per second, " + text(progress.load.lag) + " behind";
    printed += job_status.failures == 0 ? "" : ", failures " + text(job_status.failures);
    printed += job_status.error.empty() ? "" : " (" + std::string(job_status.error) + ")";
    return printed;
  }
  std::string show(const JobDetails& job) {
    const JobHealth& health = job.health;
    const auto age = static_cast<uint64_t>((now() - job.progress.checkpoint_at).millis());
    const auto p99 = static_cast<uint64_t>(health.latency_p99.millis());
    return show(job.job_status, job.progress) +
           (job.report.url.empty() ? "" : ", checkpoint age " + text(age) + "ms") +
           (health.stalled_on.empty() ? "" : ", stalled on " + std::string(health.stalled_on)) +
           (p99 == 0 ? "" : ", p99 " + text(p99) + "ms");
  }
  std::string show(const JobPage& answer) {
    std::string printed;
    for (const JobPage::Summary& job : answer.jobs) {
      printed += std::string(job.name) + ": " + show(job.job_status, job.progress) + "\n";
    }
    return printed + "end";
  }
  static std::string show(const WorkerPage& answer) {
    std::string printed;
    for (const WorkerPage::Summary& worker : answer.workers) {
      printed +=
          std::string(worker.name) + ": " + text(worker.jobs) + " of " + text(worker.slots) + "\n";
    }
    return printed + "end";
  }
  static std::string show(const HeartbeatResult& answer) {
    std::string printed = "alive";
    for (const HeartbeatResult::Job& job : answer.jobs) {
      printed += ", has " + std::string(job.name) + " " + text(job.token.value());
      printed += job.is_stopping ? " to stop" : "";
    }
    return printed;
  }
  static std::string show(const JobStats& answer) {
    return text(answer.waiting) + " wait, " + text(answer.running) + " run, " +
           text(answer.failed) + " failed, " + text(answer.slots) + " slots; " +
           text(answer.totals.checkpoints) + " checkpoints, " + text(answer.totals.failures) +
           " failures, " + text(answer.totals.workers_lost) + " workers lost";
  }
};

TEST(stream_state, behaviour_matches_the_transcripts) {
  state::expect_steps(10'606, [] {
    testing::check_transcripts(QUORATE_TESTDATA, [] { return std::make_unique<StreamScript>(); });
  });
}

TEST(stream_state, an_empty_state_machine_has_a_zero_digest) { EXPECT_EQ(State().digest(), 0u); }

TEST(stream_state, savepoints_and_jobs_started_from_them_count_against_the_byte_quota) {
  State state({.bytes_max = 10'000});
  uint64_t index = 0;
  const auto apply = [&](const Command& command) {
    const Answer answer = state.apply(command, {Stamp::from_millis(1), Index(++index)});
    const auto* const refusal = std::get_if<Status>(&answer);
    return refusal == nullptr ? Code::kOk : refusal->code();
  };
  EXPECT_EQ(apply(Submit{.job = "a", .script = "x"}), Code::kOk);
  EXPECT_EQ(apply(LeaseJobs{.worker = "w"}), Code::kOk);
  const std::string bytes(4'000, 's');
  CommitCheckpoint complete{
      .worker = "w", .job = "a", .token = Token(2), .number = 1, .state = bytes};
  EXPECT_EQ(apply(complete), Code::kOk);
  EXPECT_EQ(apply(Savepoint{.job = "a"}), Code::kOk);
  EXPECT_EQ(apply(Savepoint{.job = "a"}), Code::kQuotaExceeded);
  const Submit copy{.job = "b", .script = "x", .from_job = "a", .savepoint = 4};
  EXPECT_EQ(apply(copy), Code::kQuotaExceeded);
  complete.number = 2;  // replaces a state of the same size, so the job can go on
  EXPECT_EQ(apply(complete), Code::kOk);
  EXPECT_EQ(apply(Savepoint{.job = "a", .savepoint_to_drop = 4}), Code::kOk);
  EXPECT_EQ(apply(Savepoint{.job = "a"}), Code::kOk);
}

TEST(stream_state, an_ended_job_can_be_submitted_again_at_the_limit_of_jobs) {
  State state;
  const ApplyContext context{Stamp::from_millis(1), Index(1)};
  const auto is_accepted = [&](const std::string& name) {
    return std::holds_alternative<SubmitResult>(
        state.apply(Submit{.job = name, .script = "x"}, context));
  };
  for (size_t job = 0; job < limits::kStreamJobsMax; ++job) {
    ASSERT_TRUE(is_accepted(std::to_string(job)));
  }
  (void)state.apply(Cancel{.job = "0"}, context);
  EXPECT_FALSE(is_accepted("new"));
  EXPECT_TRUE(is_accepted("0"));
}

TEST(stream_state, a_damaged_snapshot_leaves_an_empty_state_machine) {
  State state;
  const ApplyContext context{Stamp::from_millis(1), Index(1)};
  (void)state.apply(Submit{.job = "a", .script = "x"}, context);
  (void)state.apply(LeaseJobs{.worker = "w"}, context);
  (void)state.apply(
      CommitCheckpoint{.worker = "w", .job = "a", .token = Token(1), .number = 1, .state = "s"},
      context);
  (void)state.apply(Savepoint{.job = "a"}, context);
  (void)state.apply(Submit{.job = "b", .script = "x"}, context);
  expect_cut_images_to_be_refused(state);
}

}  // namespace
}  // namespace quorate::service::stream
