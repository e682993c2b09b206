// SPDX-License-Identifier: Apache-2.0
// Tests of the stream verbs: their encoding, which old logs and snapshots contain, and the rights
// that they need.
#include "service/stream/verbs.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/prng.h"
#include "service/stream/state.h"
#include "testing/seed.h"
#include "verb/declared_test.h"
#include "verb/permit.h"
#include "verb/records_test.h"

namespace quorate::service::stream {
namespace {

constexpr Duration kSecond = Duration::seconds(1);
const Stamp kAt = Stamp::from_micros(99);
const JobLoadMetrics kLoad{9, 10, 11, kSecond, "v", {{"v", 5}, {"w", 1}}, 12, 13};
const JobHealth kHealth{"s", Duration::micros(1), Duration::micros(2), Duration::micros(3)};

std::vector<GoldenEncoding<Command>> commands() {
  return {
      {Submit{"j", "x", "p", kSecond, 2, "f", 3, 4, "r"}, "00016a01780170c0843d02016603040172"},
      {Submit{"j", "x", "p", kSecond, 2, "f", 3, 4, "r", "h"},
       "40016a01780170c0843d020166030401720168"},
      {Submit{"j", "x", "p", kSecond, 2, "f", 3, 4, "r", "", true},
       "80016a01780170c0843d020166030401720001"},
      {Cancel{"j", "p"}, "01016a0170"},
      {Cancel{"j", "p", true}, "41016a017001"},
      {Remove{"j", "p"}, "02016a0170"},
      {Savepoint{"j", "p", 4}, "03016a017004"},
      {LeaseJobs{"w", "p", 2, kSecond}, "040177017002c0843d"},
      {LeaseJobs{"w", "p", 2, kSecond, true}, "440177017002c0843d01"},
      {CommitCheckpoint{"w",
                        "p",
                        "j",
                        Token(7),
                        3,
                        "at",
                        "s",
                        5,
                        6,
                        8,
                        kLoad,
                        {{"s", {0}, 1, {2}, "k", 9}},
                        {{"v", 3, 4}},
                        true,
                        "u",
                        2,
                        "e"},
       "0501770170016a07030261740173050608090a0bc0843d017602017605017701"
       "0c0d0101730100010102016b090101760304010175020165"},
      {EndAttempt{"w", "p", "j", Token(7), AttemptOutcome::kTransientError, "why"},
       "0601770170016a070103776879"},
      {Leave{"w", "p"}, "0701770170"},
      {RunDue{kAt, {{"s", kSecond}}}, "086300000000000000010173c0843d"},
      {Rescale{"j", 4, "p"}, "09016a040170"},
      {ReportHealth{"w", "p", "j", Token(3), "s", kSecond, {}, Duration::micros(3)},
       "0a01770170016a030173c0843d0003"},
  };
}

std::vector<GoldenEncoding<Query>> queries() {
  return {{Info{"j", "p"}, "00016a0170"},
          {List{"p"}, "010170"},
          {ListWorkers{"p"}, "020170"},
          {Heartbeat{"w", "p"}, "0301770170"},
          {Stats{}, "04"},
          {GetState{"j", "p", 4}, "05016a017004"}};
}

std::vector<Answer> answers() {
  const JobStatus job_status{JobState::kRunning, 2, Token(3), "w", 4, "e", kAt, kAt, kAt, kAt};
  const Progress progress{5, 6, kAt, 7, kAt, 8, kLoad};
  const JobReport report{
      {{"s", {1, 2}, 3, {4, 5}}}, {{"v/1", kAt, 6}}, {{7, kAt, kSecond, 8, true}}};
  return {Status(Code::kLeaseLost, "it has ended"),
          SubmitResult{true},
          JobEndResult{JobState::kFailed},
          RemoveResult{},
          SavepointResult{3},
          LeasedJobs{{{"j", Token(3), 2, "x", kSecond, 5, "r", {4, "at", "s"}}}},
          CommitResult{{"at", "there"}},
          LeaveResult{2},
          RunDueResult{3},
          JobDetails{"j", "p", job_status, progress, {1, 2}, kSecond, 3, "r", "x", report, 4},
          JobPage{{{"j", "p", job_status, progress}}},
          JobDetails{.health = kHealth},
          JobPage{{{.health = kHealth}}},
          WorkerPage{{{"w", "p", 2, 1, kAt}}},
          HeartbeatResult{{{"j", Token(3)}}},
          HeartbeatResult{{{"j", Token(3), true}}},
          JobStats{1, 2, 3, 4, {5, 6, 7}, 8},
          RescaleResult{4},
          Checkpoint{4, "at", "s"}};
}

TEST(stream_verbs, the_encoding_of_commands_is_stable) { expect_golden(commands()); }
TEST(stream_verbs, the_encoding_of_queries_is_stable) { expect_golden(queries()); }

TEST(stream_verbs, records_of_all_releases_are_read) {
  expect_record<EventCounters>({"010203"});
  expect_record<JobRecord>(
      {"04020301650501670700000000000000080000000000000009000000000000000a00000000000000"
       "0b0c0d000000000000000e0f000000000000001011121314017601017818191a1b1c",
       "04020301650501670700000000000000080000000000000009000000000000000a00000000000000"
       "0b0c0d000000000000000e0f000000000000001011121314017601017818191a1b1c01641e1f20",
       "05020301650501670700000000000000080000000000000009000000000000000a00000000000000"
       "0b0c0d000000000000000e0f000000000000001011121314017601017818191a1b1c01641e1f2001"});
  expect_record<JobSpec>({"01020301650166016707", "010203016501660167070169016a"});
  expect_record<Checkpoint>({"01016301640165"});
  expect_record<WorkerRecord>(
      {"010203000000000000000400000000000000", "01020300000000000000040000000000000001"});
  expect_record<JobReport>(
      {"010163010405010701690901016c0c000000000000000d010f10000000000000001112010175"});
}

TEST(stream_verbs, every_field_is_encoded) {
  expect_all_fields<Command>();
  expect_all_fields<Query>();
}

TEST(stream_verbs, responses_round_trip_and_truncation_is_detected) {
  expect_answers_round_trip(answers());
}

TEST(stream_verbs, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(1));
  State state;
  uint64_t applied = 0;
  const std::vector<GoldenEncoding<Command>> all = commands();
  for (int round = 0; round < 30'000; ++round) {
    std::string bytes = noise(prng);
    if (prng.bernoulli(1, 2)) {
      bytes = verb_bytes(all[prng.below(all.size())].verb);
      bytes[prng.below(bytes.size())] = static_cast<char>(prng.below(256));
    }
    (void)read_answer<Answer>(bytes);
    const ApplyContext context{Stamp::from_micros(round), Index(static_cast<uint64_t>(round) + 1)};
    if (const Result<Command> command = State::decode_command(bytes); command.ok()) {
      (void)state.apply(*command, context);
      ++applied;
    }
    if (const Result<Query> query = State::decode_query(bytes); query.ok()) {
      (void)state.query(*query, context.at);
    }
  }
  EXPECT_GT(applied, 1'000u);
  state.check_invariants();
}

// Users need rights on the job, and workers on their pool.
TEST(stream_verbs, each_command_needs_its_rights) {
  const auto with = [](uint8_t bits) {
    return Caller{"ada", {{static_cast<uint8_t>(ServiceId::kStream), false, 0, "a/", bits}}};
  };
  const struct {
    Command command;
    uint8_t needs;
  } kRows[] = {
      {Submit{.job = "a/j", .script = "x", .pool = "a/p"}, rights::kWrite},
      {Submit{.job = "a/j", .script = "x", .pool = "a/p", .from_job = "a/f"}, kWorkerRights},
      {Cancel{.job = "a/j"}, rights::kWrite},
      {Remove{.job = "a/j"}, rights::kWrite},
      {Savepoint{.job = "a/j"}, rights::kWrite},
      {Rescale{.job = "a/j", .parallelism = 2}, rights::kWrite},
      {LeaseJobs{.worker = "w", .pool = "a/p"}, kWorkerRights},
      {CommitCheckpoint{.worker = "w", .pool = "a/p"}, kWorkerRights},
      {EndAttempt{.worker = "w", .pool = "a/p"}, kWorkerRights},
      {ReportHealth{.worker = "w", .pool = "a/p"}, kWorkerRights},
      {Leave{.worker = "w", .pool = "a/p"}, kWorkerRights},
  };
  for (const auto& row : kRows) {
    for (const uint8_t right : {rights::kRead, rights::kWrite}) {
      const Caller less = with(static_cast<uint8_t>(rights::kAll & ~right));
      const Code expected = (row.needs & right) != 0 ? Code::kPermissionDenied : Code::kOk;
      EXPECT_EQ(permit(&less, ServiceId::kStream, row.command).code(), expected)
          << row.command.index();
    }
  }
  const Caller ada = with(rights::kAll);
  EXPECT_FALSE(permit(&ada, ServiceId::kStream, Cancel{.job = "b"}).ok());
  EXPECT_FALSE(permit(&ada, ServiceId::kStream, Submit{.job = "a/j", .pool = "b"}).ok());
  const Submit of_others{.job = "a/j", .pool = "a/p", .from_job = "b"};
  EXPECT_FALSE(permit(&ada, ServiceId::kStream, of_others).ok());
  EXPECT_FALSE(permit(&ada, ServiceId::kStream, LeaseJobs{.worker = "a/w"}).ok());
  EXPECT_FALSE(permit(&ada, ServiceId::kStream, Command(RunDue{})).ok());
}

}  // namespace
}  // namespace quorate::service::stream
