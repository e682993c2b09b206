// SPDX-License-Identifier: Apache-2.0
// Tests of a worker's report, from the command that it sends to what users see.
#include "service/stream/report.h"

#include <gtest/gtest.h>

#include "service/stream/state.h"
#include "verb/check.h"
#include "verb/declared_test.h"

namespace quorate::service::stream {
namespace {

constexpr Duration kStep = Duration::seconds(1);

class JobReportTest : public ::testing::Test {
 protected:
  JobReportTest() {
    (void)apply(Submit{.job = "j", .script = "x"});
    (void)apply(LeaseJobs{.worker = "w"});
  }

  Answer apply(const Command& command) {
    ++index_;
    return state_.apply(command, {Stamp() + kStep * static_cast<int64_t>(index_), Index(index_)});
  }
  Answer complete(CommitCheckpoint command) {
    command.worker = "w";
    command.job = "j";
    command.token = Token(2);
    command.number = ++checkpoint_;
    return apply(command);
  }
  JobReport report() {
    const Answer answer = state_.query(Info{.job = "j"}, {});
    return std::get<JobDetails>(answer).report;
  }

  State state_;
  uint64_t index_ = 0;
  uint64_t checkpoint_ = 0;
};

TEST_F(JobReportTest, step_and_partition_statistics_are_kept_until_the_next_report) {
  (void)complete({.steps = {{"visits", {}, 100, {30, 40}},
                            {"group by page", {0, 7}, 90, {5, 101}, "home", 31}},
                  .partitions = {{"visits/3", 17, 12}, {"visits/1"}}});
  (void)complete({});
  const JobReport seen = report();
  const std::vector<JobReport::StepReport> steps = {
      {"visits", {}, 100, {30, 40}}, {"group by page", {0}, 90, {5, 100}, "home", 31}};
  EXPECT_EQ(seen.steps, steps) << "an input that does not exist is left out";
  const std::vector<JobReport::PartitionLag> partitions = {{"visits/3", Stamp::from_micros(17), 12},
                                                           {"visits/1", {}, 0}};
  EXPECT_EQ(seen.partitions, partitions);
  state_.check_invariants();
}

TEST_F(JobReportTest, each_checkpoint_reports_the_duration_of_the_previous_one) {
  (void)complete({.bytes = 5});
  (void)complete({.bytes = 2, .load = {.checkpoint_time = kStep}, .is_incremental = true});
  const std::vector<JobReport::CheckpointSummary> expected = {
      {1, Stamp() + kStep * 3, kStep, 5, true}, {2, Stamp() + kStep * 4, {}, 2, false}};
  EXPECT_EQ(report().checkpoints, expected);
  for (int i = 0; i < 50; ++i) {
    (void)complete({});
  }
  EXPECT_EQ(report().checkpoints.size(), limits::kStreamCheckpointsListedMax);
  EXPECT_EQ(report().checkpoints.back().number, 52u);
}

TEST_F(JobReportTest, a_new_job_with_the_same_name_starts_without_reports) {
  (void)complete({.steps = {{"visits", {}, 100}}});
  (void)apply(Cancel{.job = "j"});
  (void)apply(Submit{.job = "j", .script = "y"});
  EXPECT_EQ(report(), JobReport());
}

TEST_F(JobReportTest, operator_metrics_without_a_name_or_with_oversized_lists_are_refused) {
  const auto code_of = [](const JobReport::StepReport& step) {
    return check(CommitCheckpoint{
                     .worker = "w", .job = "j", .token = Token(2), .number = 1, .steps = {step}})
        .code();
  };
  const std::vector<uint64_t> many(limits::kStreamMetricsMax + 1);
  EXPECT_EQ(code_of({"visits"}), Code::kOk);
  EXPECT_EQ(code_of({""}), Code::kInvalidArgument);
  EXPECT_EQ(code_of({.name = "visits", .inputs = many}), Code::kTooLarge);
  EXPECT_EQ(code_of({.name = "visits", .busy_percent = many}), Code::kTooLarge);
}

// A table record has a maximum size. A logged command that exceeded it would crash every replica,
// and again after each restart.
TEST_F(JobReportTest, job_metrics_of_maximum_size_are_stored_or_refused_as_too_large) {
  const std::string name(limits::kStreamMetricBytesMax, 'n');
  const std::string table(limits::kStreamScriptBytesMax, 't');
  const size_t max = limits::kStreamMetricsMax;
  const std::vector<JobReport::StepReport> steps(max, {name});
  const std::vector<JobReport::StepReport> hot(max, {.name = name, .hot_key = name});
  const std::vector<CommitCheckpoint::PartitionLag> partitions(max, {name});
  const std::vector<JobReport::StepReport> wide(
      max, {"s", {}, UINT64_MAX, std::vector<uint64_t>(limits::kStreamParallelismMax, UINT64_MAX)});
  const auto complete_by_bytes = [this](CommitCheckpoint command) {
    command.worker = "w";
    command.job = "j";
    command.token = Token(2);
    command.number = checkpoint_ + 1;
    const Code code = code_from_bytes(state_, command, {Stamp() + kStep, Index(++index_)});
    checkpoint_ += code == Code::kOk ? 1 : 0;
    return code;
  };
  const std::vector<SourceRowCount> tables(40, {table, 1});
  EXPECT_EQ(complete_by_bytes({.load = {.sources = tables}}), Code::kTooLarge);
  EXPECT_EQ(complete_by_bytes({.steps = hot, .partitions = partitions}), Code::kTooLarge);
  EXPECT_EQ(complete_by_bytes({.load = {.slowest_source = table,
                                        .sources = {tables.begin(), tables.begin() + 6}}}),
            Code::kOk);
  EXPECT_EQ(complete_by_bytes({.steps = {steps.begin(), steps.begin() + 500}}), Code::kOk);
  EXPECT_EQ(complete_by_bytes({.steps = wide}), Code::kOk);
  state_.check_invariants();
}

TEST_F(JobReportTest, reports_count_against_the_size_limit_of_the_group) {
  State state({.bytes_max = 10'000});
  uint64_t index = 0;
  const auto run = [&](const Command& command) {
    return code_from_bytes(state, command, {Stamp::from_millis(1), Index(++index)});
  };
  EXPECT_EQ(run(Submit{.job = "j", .script = "x"}), Code::kOk);
  EXPECT_EQ(run(LeaseJobs{.worker = "w"}), Code::kOk);
  const std::string name(4'000, 'n');
  CommitCheckpoint command{.worker = "w", .job = "j", .token = Token(2), .number = 1};
  command.steps = {{name}};
  EXPECT_EQ(run(command), Code::kOk);
  command.number = 2;  // it replaces a report of the same size
  command.load.slowest_source = name;
  EXPECT_EQ(run(command), Code::kOk);
  command.number = 3;
  command.partitions = {{name}};
  EXPECT_EQ(run(command), Code::kQuotaExceeded);
}

}  // namespace
}  // namespace quorate::service::stream
