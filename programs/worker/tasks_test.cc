// SPDX-License-Identifier: Apache-2.0
// Tests that a worker reads the tasks that a client writes, and the reverse.
#include <gtest/gtest.h>
#include <sys/socket.h>

#include <atomic>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <thread>

#include "base/prng.h"
#include "programs/runner/child.h"
#include "programs/system/descriptor.h"
#include "programs/system/stop_signal.h"
#include "programs/worker/file_manifest.h"
#include "programs/worker/file_sender.h"
#include "programs/worker/live_output_reader.h"
#include "programs/worker/payload.h"
#include "programs/worker/project.h"
#include "programs/worker/result_text.h"
#include "programs/worker/task_client.h"
#include "testing/listener.h"
#include "testing/seed.h"

namespace quorate::worker {
namespace {

using runner::Outcome;

runner::LaunchSpec full_command() {
  runner::LaunchSpec command;
  command.argv = {"./a b", "ü"};
  command.folder = "/src";
  command.environment = {"A=1", "B=x=y"};
  command.environment_modifications = {"PATH=path_list_append:/x"};
  command.required_files = {"data"};
  command.input = "a\xff";
  command.time_limit = Duration::millis(1'500);
  command.rules = {true, 77, {"ok.*"}, {"bad"}, {"skip"}, {"go"}, Duration::seconds(3)};
  return command;
}

TEST(payload, round_trips_through_its_encoding) {
  TaskPayload payload;
  payload.command = payload.gtest_program = full_command();
  payload.case_name = "Suite.name";
  payload.resources = {{{"gpu", 2}, {"net", 1}}, {}};
  payload.separates_stderr = true;
  payload.slots = 3;
  payload.retries = 2;
  runner::TestSpec test;
  test.name = "a";
  test.command = full_command();
  test.slots = 2;
  test.is_serial = true;
  test.locks = {"l"};
  test.prerequisites = {1};
  payload.grouped_tests = {test, test};
  payload.grouped_tests[1].prerequisites = {};
  payload.grouped_tests[1].cleaned_up_setups = {0};
  const Result<TaskPayload> read = parse_task_payload(to_json(payload));
  ASSERT_TRUE(read.ok()) << read.status().message();
  EXPECT_EQ(read->command, payload.command);
  EXPECT_EQ(read->gtest_program, payload.gtest_program);
  EXPECT_EQ(read->grouped_tests[0].command, test.command);
  EXPECT_EQ(read->grouped_tests[0].prerequisites, test.prerequisites);
  EXPECT_EQ(read->grouped_tests[1].cleaned_up_setups, payload.grouped_tests[1].cleaned_up_setups);
  EXPECT_EQ(to_json(*read), to_json(payload));
}

TEST(payload, a_handwritten_payload_is_accepted) {
  const Result<TaskPayload> shell = parse_task_payload(R"({"command": "make check | tail"})");
  ASSERT_TRUE(shell.ok());
  EXPECT_EQ(shell->command.argv, (std::vector<std::string>{"sh", "-c", "make check | tail"}));
  EXPECT_FALSE(shell->has_many_results());
  for (const char* text : {"", "make", "[]", "{}", R"({"command": 7})", R"({"program": {}})"}) {
    EXPECT_FALSE(parse_task_payload(text).ok()) << text;
  }
  for (const std::string field :
       {R"("foldr": "/tmp")", R"("folder": 7)", R"("environment": {"N": 5})", R"("format": 2)",
        R"("command": ["rm", 5])", R"("input_base64": "?")", R"("time_limit_ms": "5s")",
        R"("command": "a\u0000b")", R"("folder": "/\u0000b")", R"("environment": {"A=B": "c"})",
        R"("input": "a", "input_base64": "Yg==")"}) {
    EXPECT_FALSE(parse_task_payload(R"({"file": "a", )" + field + "}").ok()) << field;
    EXPECT_FALSE(parse_run_payload("{" + field + "}").ok()) << field;
  }
}

TEST(payload, nested_and_repeated_fields_are_checked) {
  const auto with = [](const std::string& field) {
    return parse_task_payload(R"({"command": "true", )" + field + "}");
  };
  EXPECT_TRUE(with(R"("group": [{"name": "a", "command": ["a"], "needs": [0]}])").ok());
  for (const std::string field :
       {R"("command": "false")", R"("environment": {"A": "1", "A": "2"})",
        R"("rules": {"will_fial": true})", R"("rules": {"pass": "ok"})",
        R"("program": {"command": "a", "folder": 7})", R"("program": {"rules": {"skip_code": -1}})",
        R"("group": [7])", R"("group": [{"command": "a", "foldr": "b"}])",
        R"("group": [{"command": "a", "needs": [1]}])",
        R"("group": [{"command": "a", "after": [-1]}])", R"("resources": [{"type": "gpu"}])",
        R"("resources": [[{"type": "gpu", "slots": "2"}]])", R"("slots": 4294967297)"}) {
    EXPECT_FALSE(with(field).ok()) << field;
  }
  EXPECT_FALSE(parse_run_payload(R"({"setup": {"command": ["make"]}})").ok());
}

TEST(packed_output, long_output_is_compressed_or_truncated_and_short_output_stays_plain) {
  EXPECT_EQ(pack("short"), "short");
  const std::string lines(1'000'000, 'x');
  EXPECT_LT(pack(lines).size(), 10'000U);
  EXPECT_EQ(unpack(pack(lines)), lines);
  std::string noise;
  Prng prng(testing::seed(7));
  while (noise.size() < 200'000) {
    noise += static_cast<char>(prng.between(0, 255));
  }
  const std::string packed = pack(noise);
  EXPECT_LE(packed.size(), kPackedBytesMax);
  EXPECT_NE(unpack(packed).find(" bytes left out ...]"), std::string::npos);
  EXPECT_TRUE(unpack(packed).starts_with(noise.substr(0, 1'000)));
  EXPECT_TRUE(unpack(packed).ends_with(noise.substr(noise.size() - 1'000)));
  const std::string seems_packed = "\x1f\x8b is how gzip begins";
  EXPECT_EQ(unpack(pack(seems_packed)), seems_packed);
  EXPECT_LT(unpack(packed.substr(0, 100)).size(), 200U) << "a cut text gives what there is";
}

TEST(records, outcomes_are_kept_when_the_output_is_too_large) {
  std::vector<runner::TestResultRecord> records(3'000);
  Prng prng(testing::seed(7));
  for (size_t at = 0; at < records.size(); ++at) {
    records[at].name = "test " + std::to_string(at);
    records[at].is_done = true;
    records[at].attempts.resize(1);
    records[at].attempts[0].report.outcome = at % 2 == 0 ? Outcome::kPassed : Outcome::kFailed;
    for (int number = 0; number < 5; ++number) {
      records[at].attempts[0].report.output += std::to_string(prng.between(0, INT64_MAX));
    }
  }
  const std::string packed = pack_records(records);
  EXPECT_LE(packed.size(), kPackedBytesMax);
  const std::vector<runner::TestResultRecord> read = unpack_records(packed);
  ASSERT_EQ(read.size(), records.size());
  EXPECT_EQ(read[2'999].name, "test 2999");
  EXPECT_TRUE(read[2'999].has_failed());
  EXPECT_LT(read[2'999].report().output.size(), records[2'999].report().output.size());
}

TEST(records, a_failure_keeps_its_output_when_the_results_exceed_the_size_limit) {
  std::vector<runner::TestResultRecord> records(10'000,
                                                {"", std::vector<runner::Attempt>(1), true});
  Prng prng(testing::seed(8));
  for (runner::TestResultRecord& record : records) {
    record.name = std::to_string(prng.between(0, INT64_MAX));
  }
  records.back().attempts[0].report = {Outcome::kFailed, {}, "why", "", "", "", "", 0};
  std::string whole;
  const std::string packed = pack_records(records, &whole);
  EXPECT_TRUE(has_truncated_records(packed));
  EXPECT_EQ(unpack_records(whole).size(), records.size());
  const std::vector<runner::TestResultRecord> read = unpack_records(packed);
  EXPECT_EQ(read.front().report().message, "why");
  EXPECT_FALSE(read.back().has_failed());
  EXPECT_TRUE(read.back().name.ends_with(" and " + std::to_string(records.size() - read.size()) +
                                         " more tests"));
}

TEST(records, a_test_may_write_any_bytes) {
  std::vector<runner::TestResultRecord> records(2);
  for (runner::TestResultRecord& record : records) {
    record.name = "test \xff";
    record.is_done = true;
    record.attempts.emplace_back().report.output = "caf\xe9";
  }
  const std::vector<runner::TestResultRecord> found = unpack_records(pack_records(records));
  ASSERT_EQ(found.size(), 2u);
  EXPECT_EQ(found[1].name, records[1].name);
  EXPECT_EQ(found[1].attempts.at(0).report.output, "caf\xe9");
}

TEST(failure_message, a_failure_message_round_trips_with_its_location_and_details) {
  runner::AttemptReport report;
  report.location = "a_test.cc:12";
  report.message = "expected 1, found 2";
  report.detail = "  line 1\n  line 2";
  EXPECT_EQ(format_message(report), "a_test.cc:12: expected 1, found 2\n  line 1\n  line 2");
  runner::AttemptReport read;
  parse_message(format_message(report), read);
  EXPECT_EQ(read.location, report.location);
  EXPECT_EQ(read.message, report.message);
  EXPECT_EQ(read.detail, report.detail);
  runner::AttemptReport plain;
  parse_message("exit code 3: no such file:7", plain);
  EXPECT_EQ(plain.location, "");
  EXPECT_EQ(plain.message, "exit code 3: no such file:7");
  report.detail = std::string(5'000, 'x').replace(4'000, 2, "ü");
  EXPECT_LE(format_message(report).size(), kMessageBytesMax);
}

template <class T>
client::DecodedResponse<T> read_json(const std::string& text) {
  return *client::decode_response<T>(client::parse_body(text, "the test"));
}

runner::TaskUpdate task_in(const std::string& text) {
  return to_task_update(read_json<verbs::TaskView>(text));
}

TEST(task_results, a_flaky_task_is_decoded_with_its_attempts_on_other_workers) {
  const runner::TaskUpdate update = task_in(R"({"task": 17, "name": "a", "state": "ended",
      "flaky": true, "tries": 3, "sequence": 99, "worker": "b", "attempt": "3-17-90",
      "verdict": "passed", "duration_ms": 12, "code": 0, "others": [
        {"attempt": "3-17-50", "verdict": "failed", "message": "x.cc:1: why", "worker": "a"},
        {"attempt": "3-17-60", "verdict": "lost", "worker": "c"},
        {"attempt": "3-17-70", "verdict": "failed", "worker": "d", "superseded": true}]})");
  EXPECT_EQ(update.state, runner::TaskUpdate::State::kEnded);
  EXPECT_EQ(update.report->duration, Duration::millis(12));
  ASSERT_EQ(update.failures.size(), 1U) << "neither a lost worker nor a late result is a failure";
  EXPECT_EQ(update.failures[0].worker, "a");
  EXPECT_EQ(update.failures[0].report.location, "x.cc:1");
  EXPECT_FALSE(task_in(R"({"state": "ended", "verdict": "cancelled"})").report);
  EXPECT_TRUE(is_failure(task_in(R"({"state": "ended", "verdict": "not_run"})").report->outcome));
}

TEST(task_results, a_task_result_round_trips_through_json) {
  TaskResult result;
  result.attempt = "3-17-4711";
  result.outcome = Outcome::kTimedOut;
  result.duration = Duration::micros(10);
  result.exit_code = 137;
  result.message = "why";
  result.output = std::string("\x1f\x8b\0", 3);
  result.output_size = 1U << 31U;
  const TaskResult read = from_api_result(
      read_json<verbs::TaskResult>(client::json_of(client::RequestFields(to_api_result(result)))));
  EXPECT_EQ(read.attempt, result.attempt);
  EXPECT_EQ(read.outcome, result.outcome);
  EXPECT_EQ(read.duration, Duration::millis(1)) << "zero would mean that nothing is known";
  EXPECT_EQ(read.exit_code, result.exit_code);
  EXPECT_EQ(read.output, result.output);
  EXPECT_EQ(read.output_size, result.output_size);
}

TEST(frames, stdout_and_stderr_are_separated_however_the_bytes_are_chunked) {
  const std::string bytes = std::string("\1\3\0\0\0out\2\2\0\0\0er\1\1\0\0\0!", 21);
  for (const size_t piece : {size_t{1}, size_t{4}, bytes.size()}) {
    std::string out;
    std::string errors;
    OutputDemuxer frames;
    for (size_t at = 0; at < bytes.size(); at += piece) {
      frames.feed(std::string_view(bytes).substr(at, piece),
                  [&](runner::StdStreamKind stream, std::string_view part) {
                    (stream == runner::StdStreamKind::kStdout ? out : errors) += part;
                  });
    }
    EXPECT_EQ(out, "out!");
    EXPECT_EQ(errors, "er");
  }
}

TEST(rest_of_output, task_output_resumes_at_the_offset_that_the_client_has_already_read) {
  std::string lines = "\n[... 7 bytes left out ...]\n";  // the command itself may print this
  for (int line = 0; line < 30'000; ++line) {
    lines += std::to_string(line) + "\n";
  }
  std::string noise;
  Prng prng(testing::seed(7));
  while (noise.size() < 200'000) {
    noise += static_cast<char>(prng.between(0, 255));
  }
  for (const std::string& whole : {std::string(), lines.substr(0, 9'000), lines, noise}) {
    runner::TruncatedOutput output;
    output.add(whole);
    const std::string kept = unpack(pack(output.text()));
    for (uint64_t from = 0; from <= whole.size(); from += 500) {
      const RemainingOutput rest = remaining_output(kept, whole.size(), from);
      const std::string gap =
          "\n[... " + std::to_string(rest.missing_bytes) + " bytes left out ...]\n";
      const size_t at = rest.missing_bytes == 0 ? rest.text.size() : rest.text.rfind(gap);
      ASSERT_LE(at, rest.text.size()) << from;
      EXPECT_EQ(rest.text.substr(0, at), whole.substr(from, at)) << from;
      const size_t end = rest.missing_bytes == 0 ? at : at + gap.size();
      EXPECT_EQ(rest.text.substr(end), whole.substr(from + at + rest.missing_bytes)) << from;
      EXPECT_LT(rest.missing_bytes, whole.size() > 64'000 ? whole.size() - 32'000 : 1) << from;
    }
  }
}

TEST(bundle, a_file_list_of_a_newer_format_is_refused) {
  EXPECT_TRUE(parse_manifest(to_json(FileManifest())).ok());
  EXPECT_TRUE(parse_manifest(R"({"format": 1, "roots": [], "files": []})").ok());
  const Result<FileManifest> newer = parse_manifest(R"({"format": 2, "roots": [], "files": []})");
  ASSERT_FALSE(newer.ok());
  EXPECT_NE(newer.status().message().find("upgrade the worker"), std::string::npos);
}

// Editors and builds may replace files while the project is being listed.
TEST(project_files, a_deleted_file_does_not_count_towards_the_size) {
  const ManifestFile gone = make_manifest_file("/no/such/file");
  EXPECT_EQ(gone.size, 0u);
  EXPECT_TRUE(gone.link_target.empty() && gone.digest.empty()) << "list_project() leaves it out";
}

TEST(project_files, a_folder_that_vanishes_does_not_hide_other_folders) {
  namespace fs = std::filesystem;
  const fs::path before = fs::current_path();
  const fs::path project = fs::path(::testing::TempDir()) / ("project-" + std::to_string(getpid()));
  for (int number = 0; number < 100; ++number) {
    fs::create_directories(project / std::to_string(number));
    std::ofstream(project / std::to_string(number) / "test") << "1";
  }
  fs::current_path(project);
  std::atomic<bool> ends = false;
  std::thread other([&] {
    while (!ends) {
      fs::create_directory(project / "short-lived");
      fs::remove(project / "short-lived");
    }
  });
  for (int round = 0; round < 50; ++round) {
    const Result<FileManifest> files = list_project({});
    EXPECT_TRUE(files.ok() && files->files.size() == 100) << round;
  }
  ends = true;
  other.join();
  fs::current_path(before);
  fs::remove_all(project);
}

TEST(file_sender, a_suspended_worker_does_not_block_file_transfers_to_other_workers) {
  const PskServer server([](const std::string&) { return "key"; });
  const testing::LoopbackListener suspended;
  const testing::LoopbackListener awake;
  FileSender sender("key", [] { return Result<FileManifest>(FileManifest()); });
  sender.start_upload(suspended.address, "3-1-50");
  const system::Descriptor first(accept4(suspended.socket, nullptr, nullptr, SOCK_CLOEXEC));
  sender.start_upload(awake.address, "3-2-50");
  const Result<PskStream> client =
      server.accept(system::Descriptor(accept4(awake.socket, nullptr, nullptr, SOCK_CLOEXEC)));
  ASSERT_TRUE(client.ok()) << client.status().message();
  EXPECT_EQ(client->run(), "3");
  EXPECT_EQ(*client->receive(), "wanted");
  EXPECT_TRUE(client->send("no"));
}

TEST(file_sender, closing_file_transfers_waits_only_seconds_for_a_suspended_worker) {
  const system::StopSignal signals;  // blocks SIGPIPE, as in `quorate test`
  const testing::LoopbackListener suspended;
  FileSender sender("key", [] { return Result<FileManifest>(FileManifest()); });
  sender.start_upload(suspended.address, "3-1-50");
  const auto began = std::chrono::steady_clock::now();
  EXPECT_TRUE(sender.end_sessions().errors.empty());
  EXPECT_LT(std::chrono::steady_clock::now() - began, std::chrono::seconds(20));
}

// A server that runs alongside the tests may write its log into the project.
TEST(file_sender, a_growing_file_is_sent_with_the_size_it_had_when_listed) {
  const PskServer server([](const std::string&) { return "key"; });
  const testing::LoopbackListener worker;
  const std::string file = ::testing::TempDir() + "quorate_log_" + std::to_string(getpid());
  std::ofstream(file) << "12";
  const std::string digest = digest_of_file(file, 1);
  std::ofstream(file + ".1") << "1";
  EXPECT_EQ(digest, digest_of_file(file + ".1"));
  FileSender sender("key", [&] {
    return Result<FileManifest>(
        FileManifest{{::testing::TempDir()}, {{file, digest, 1, false, ""}}});
  });
  sender.start_upload(worker.address, "3-1-50");
  const Result<PskStream> client =
      server.accept(system::Descriptor(accept4(worker.socket, nullptr, nullptr, SOCK_CLOEXEC)));
  ASSERT_TRUE(client.ok()) << client.status().message();
  EXPECT_EQ(*client->receive(), "wanted");
  EXPECT_TRUE(client->send("yes"));
  EXPECT_TRUE(client->receive()->starts_with("list "));
  EXPECT_TRUE(client->send("ok " + digest));
  EXPECT_EQ(*client->receive(), "contents " + digest + " 0 1\n1");
  EXPECT_TRUE(client->send("ok"));
  std::filesystem::remove(file);
  std::filesystem::remove(file + ".1");
}

TEST(file_sender, rescans_the_files_after_a_worker_has_refused_one) {
  const PskServer server([](const std::string&) { return "key"; });
  const testing::LoopbackListener worker;
  const std::string file = ::testing::TempDir() + "quorate_file_sender";
  std::ofstream(file) << "1";
  int lists = 0;
  FileSender sender("key", [&] {
    const std::string digest = "digest" + std::to_string(++lists);
    return Result<FileManifest>(
        FileManifest{{::testing::TempDir()}, {{file, digest, 1, false, ""}}});
  });
  sender.start_upload(worker.address, "3-1-50");
  for (const std::string digest : {"digest1", "digest2"}) {
    const Result<PskStream> client =
        server.accept(system::Descriptor(accept4(worker.socket, nullptr, nullptr, SOCK_CLOEXEC)));
    ASSERT_TRUE(client.ok()) << client.status().message();
    EXPECT_EQ(*client->receive(), "wanted");
    EXPECT_TRUE(client->send("yes"));
    ASSERT_NE(client->receive()->find(digest), std::string::npos) << digest;
    EXPECT_TRUE(client->send("ok " + digest));
    EXPECT_TRUE(client->receive()->starts_with("contents "));
    EXPECT_TRUE(client->send("error a file has changed while it was sent"));
  }
  std::filesystem::remove(file);
}

}  // namespace
}  // namespace quorate::worker
