// SPDX-License-Identifier: Apache-2.0
// Tests of the processes that a worker starts for a lease, and of the files that it keeps.
#include <gtest/gtest.h>
#include <sys/resource.h>
#include <unistd.h>

#include <csignal>
#include <filesystem>
#include <fstream>
#include <tuple>

#include "programs/worker/assigned_batch.h"
#include "programs/worker/file_manifest.h"
#include "programs/worker/inputs.h"
#include "programs/worker/link.h"
#include "programs/worker/output_store.h"
#include "programs/worker/result_text.h"

namespace quorate::worker {
namespace {

using runner::Outcome;
using runner::ProcessEvent;
using runner::ProcessKind;
using runner::TestProcessSpec;

Lease lease(int task, const std::string& payload) {
  return {"3-" + std::to_string(task) + "-50", "test " + std::to_string(task), payload, 0, {}};
}

Lease gtest_case(int task) {
  const std::string name = "s.t" + std::to_string(task);
  return lease(task, R"({"program": {"command": ["prog"]}, "case": ")" + name + "\"}");
}

// Ends a process after it has reported these tests.
void finish(AssignedBatch& job, const TestProcessSpec& process,
            const std::vector<std::string>& passed, const std::string& crashed = "") {
  const Instant now = Instant() + Duration::seconds(5);
  job.handle({ProcessEvent::Type::kProcessStarted, process.id, now});
  for (const std::string& name : passed) {
    job.handle({ProcessEvent::Type::kTestStarted, process.id, now, name});
    job.handle({ProcessEvent::Type::kResult, process.id, now, name});
  }
  ProcessEvent end = {ProcessEvent::Type::kProcessExited, process.id, now};
  if (!crashed.empty()) {
    job.handle({ProcessEvent::Type::kTestStarted, process.id, now, crashed});
    end.process_exit.signal = 11;
  }
  job.handle(end);
}

std::string outcomes(const std::vector<TaskResult>& results) {
  std::string text;
  for (const TaskResult& result : results) {
    text += result.attempt + " " + std::string(name_of(result.outcome)) + "; ";
  }
  return text;
}

TEST(job, a_crash_in_a_batch_fails_only_the_running_test_and_the_remaining_tests_still_run) {
  AssignedBatch job({}, {gtest_case(1), gtest_case(2), gtest_case(3)}, {});
  const std::optional<TestProcessSpec> first = job.next_process();
  ASSERT_TRUE(first && first->kind == ProcessKind::kGtest);
  EXPECT_EQ(first->names, (std::vector<std::string>{"s.t1", "s.t2", "s.t3"}));
  EXPECT_FALSE(job.next_process());
  finish(job, *first, {"s.t1"}, "s.t2");
  EXPECT_EQ(outcomes(job.drain_results({}, 0)), "3-1-50 passed; 3-2-50 crashed; ");
  EXPECT_FALSE(job.is_finished());
  const std::optional<TestProcessSpec> rest = job.next_process();
  ASSERT_TRUE(rest);
  EXPECT_EQ(rest->names, std::vector<std::string>{"s.t3"});
  finish(job, *rest, {"s.t3"});
  EXPECT_TRUE(job.is_finished());
  EXPECT_EQ(outcomes(job.drain_results({}, 0)), "3-3-50 passed; ");
  EXPECT_TRUE(job.drain_results({}, 0).empty()) << "each result is reported once";
}

TEST(job, a_malformed_payload_fails_only_its_own_task) {
  AssignedBatch job({}, {lease(1, "make"), lease(2, R"({"command": ["true"]})")}, {});
  const std::optional<TestProcessSpec> process = job.next_process();
  ASSERT_TRUE(process && process->kind == ProcessKind::kCommand);
  finish(job, *process, {""});
  const std::vector<TaskResult> results = job.drain_results({}, 7);
  EXPECT_EQ(outcomes(results), "3-1-50 failed; 3-2-50 passed; ");
  EXPECT_EQ(results[0].message, "the payload of the task is not a JSON object");
  EXPECT_EQ(results[1].output_size, 7U);
}

// One way in which a command's process can end.
struct End {
  std::optional<Outcome> result;                // empty if the process reports no result
  Outcome reported_outcome = Outcome::kPassed;  // the outcome in the kProcessExited event
  runner::ProcessExit process_exit = {};
};

TaskResult result_of_first(AssignedBatch job, const End& end) {
  const Instant now = Instant() + Duration::seconds(5);
  const uint32_t id = job.next_process().value().id;
  if (end.result) {
    ProcessEvent result = {ProcessEvent::Type::kResult, id, now};
    result.report.outcome = *end.result;
    result.report.duration = Duration::seconds(2);
    result.report.output = "a.cc:3: error: no\n";
    result.report.exit_code = 3;
    job.handle(result);
  }
  EXPECT_TRUE(job.drain_results(now, 0).empty()) << "the process has not ended";
  EXPECT_FALSE(job.next_process() || job.is_finished());
  ProcessEvent ended = {ProcessEvent::Type::kProcessExited, id, now};
  ended.report.outcome = end.reported_outcome;
  ended.process_exit = end.process_exit;
  job.handle(ended);
  return job.drain_results(now, 0).at(0);
}

TEST(job, a_command_gives_the_same_result_alone_as_in_a_batch_of_tasks) {
  std::vector<End> ends = {{}, {{}, Outcome::kFailed}, {{}, Outcome::kSkipped}};
  ends.push_back({.result = {}, .process_exit = {.signal = 9}});
  ends.push_back({.result = {}, .process_exit = {.timed_out = true}});
  for (size_t outcome = 0; outcome < runner::kOutcomeCount; ++outcome) {
    ends.push_back({static_cast<Outcome>(outcome)});
  }
  const std::string command = R"({"command": ["a"]})";
  RunPayload shared;
  for (const bool drops : {false, true}) {
    shared.drops_output_of_successes = drops;
    for (const End& end : ends) {
      const TaskResult one = result_of_first(AssignedBatch(shared, {lease(1, command)}, {}), end);
      const TaskResult planned =
          result_of_first(AssignedBatch(shared, {lease(1, command), lease(2, command)}, {}), end);
      EXPECT_EQ(std::tie(one.outcome, one.duration, one.exit_code, one.message, one.output),
                std::tie(planned.outcome, planned.duration, planned.exit_code, planned.message,
                         planned.output));
      EXPECT_EQ(is_failure(one.outcome), !end.result || is_failure(*end.result));
    }
  }
}

TEST(job, a_single_command_that_is_refused_or_stopped_does_not_start) {
  AssignedBatch refused({}, {lease(1, R"({"command": ["a"]})")}, {});
  refused.fail_all("no room");
  AssignedBatch stopped({}, {lease(1, R"({"command": ["a"]})")}, {});
  stopped.interrupt();
  for (AssignedBatch* const job : {&refused, &stopped}) {
    EXPECT_FALSE(job->next_process());
    EXPECT_TRUE(job->is_finished());
    EXPECT_EQ(outcomes(job->drain_results({}, 0)), "3-1-50 failed; ");
  }
}

TEST(job, a_task_without_a_program_to_run_fails) {
  for (const char* payload : {R"({"file": "test_a.py"})", R"({"group": [{"name": "a"}]})"}) {
    AssignedBatch job({}, {lease(1, payload)}, {});
    EXPECT_FALSE(job.next_process()) << payload;
    EXPECT_EQ(outcomes(job.drain_results({}, 0)), "3-1-50 failed; ") << payload;
  }
}

TEST(job, a_process_gets_the_shared_settings_of_the_run_plus_those_of_its_task) {
  RunPayload shared;
  shared.folder = "/src";
  shared.environment = {"A=run", "B=run"};
  AssignedBatch job(
      shared, {lease(1, R"({"command": ["a"], "folder": "sub", "environment": {"A": "own"}})")},
      {"W=1"});
  const std::optional<TestProcessSpec> process = job.next_process();
  ASSERT_TRUE(process);
  EXPECT_EQ(process->command.folder, "/src/sub");
  const runner::Environment environment = environment_of(process->command, {{"B", "worker"}});
  EXPECT_EQ(environment.at("A"), "own");
  EXPECT_EQ(environment.at("B"), "run");
  EXPECT_EQ(environment.at("W"), "1");
}

TEST(job, a_task_with_several_tests_fails_if_one_fails_and_reports_each_result) {
  AssignedBatch job({}, {lease(1, R"({"slots": 2, "group": [
      {"name": "setup", "command": ["up"]},
      {"name": "a", "command": ["a"], "needs": [0]},
      {"name": "b", "command": ["b"], "needs": [0]}]})")},
                    {});
  std::optional<TestProcessSpec> setup = job.next_process();
  ASSERT_TRUE(setup);
  EXPECT_FALSE(job.next_process()) << "the others need the setup";
  EXPECT_TRUE(setup->keeps_descendants);
  finish(job, *setup, {""});
  const std::optional<TestProcessSpec> a = job.next_process();
  const std::optional<TestProcessSpec> b = job.next_process();
  ASSERT_TRUE(a && b);
  finish(job, *a, {""});
  finish(job, *b, {}, "");
  const std::vector<TaskResult> results = job.drain_results(Instant() + Duration::seconds(6), 0);
  EXPECT_EQ(outcomes(results), "3-1-50 failed; ");
  const std::vector<runner::TestResultRecord> records = unpack_records(results.at(0).output);
  ASSERT_EQ(records.size(), 3U);
  EXPECT_FALSE(records[1].has_failed());
  EXPECT_TRUE(records[2].has_failed());
}

TEST(job, tests_of_pytest_are_reported_one_by_one) {
  RunPayload shared;
  shared.pytest_command = {"pytest"};
  AssignedBatch job(shared,
                    {lease(1, R"({"file": "t.py", "test": "t.py::a"})"),
                     lease(2, R"({"file": "t.py", "test": "t.py::gone"})")},
                    {});
  const std::optional<TestProcessSpec> process = job.next_process();
  ASSERT_TRUE(process && process->kind == ProcessKind::kPytest);
  EXPECT_EQ(process->names, (std::vector<std::string>{"t.py::a", "t.py::gone"}));
  job.handle({ProcessEvent::Type::kProcessStarted, process->id, {}});
  job.handle({ProcessEvent::Type::kTestsCollected, process->id, {}, {}, {"t.py::a"}});
  job.handle({ProcessEvent::Type::kResult, process->id, {}, "t.py::a"});
  EXPECT_EQ(outcomes(job.drain_results({}, 0)), "3-1-50 passed; ");
  job.handle({ProcessEvent::Type::kFileComplete, process->id, {}});
  EXPECT_EQ(outcomes(job.drain_results({}, 0)), "3-2-50 failed; ");
}

TEST(job, the_result_of_a_cancelled_task_is_not_reported) {
  AssignedBatch job({}, {gtest_case(1), gtest_case(2)}, {});
  const std::optional<TestProcessSpec> process = job.next_process();
  EXPECT_FALSE(job.cancel_attempt("3-1-50")) << "the other test still counts";
  EXPECT_TRUE(job.cancel_attempt("3-2-50"));
  job.interrupt();
  finish(job, *process, {}, "s.t1");
  EXPECT_TRUE(job.is_finished());
  EXPECT_TRUE(job.drain_results({}, 0).empty());
  EXPECT_EQ(job.cancelled_attempts().size(), 2U);
}

// ---- files --------------------------------------------------------------------------------------

class Folder {
 public:
  Folder()
      : path_(std::filesystem::temp_directory_path() / ("worker-" + std::to_string(getpid()))) {
    std::filesystem::create_directories(path_);
  }
  ~Folder() { std::filesystem::remove_all(path_); }
  [[nodiscard]] std::string operator/(const std::string& name) const { return path_ / name; }

 private:
  std::filesystem::path path_;
};

TEST(journal, a_killed_worker_reports_its_finished_and_lost_tasks_after_a_restart) {
  const Folder folder;
  const std::string path = folder / "journal";
  {
    Result<AttemptJournal> journal = AttemptJournal::open(path);
    ASSERT_TRUE(journal.ok());
    EXPECT_TRUE(journal->unreported().empty());
    journal->record_started({"3-1-50", "3-2-50", "3-3-50"});
    journal->record_results(
        {{.attempt = "3-1-50"}, {.attempt = "3-2-50", .outcome = Outcome::kFailed}});
    journal->record_acknowledged({"3-1-50"});
  }
  std::ofstream(path, std::ios::app) << "done 3-2-5";  // a torn line, as after a crash
  for (int restarts = 0; restarts < 2; ++restarts) {
    const Result<AttemptJournal> journal = AttemptJournal::open(path);
    ASSERT_TRUE(journal.ok());
    EXPECT_EQ(outcomes(journal->unreported()), "3-2-50 failed; 3-3-50 lost; ");
  }
}

TEST(outputs, reading_task_output_requires_its_secret_and_reports_the_end_of_the_output) {
  const Folder folder;
  OutputStore outputs(folder / "output", 1'000'000);
  outputs.open("3-50", "secret", false);
  EXPECT_FALSE(outputs.read("3-50", "wrong", 0));
  EXPECT_FALSE(outputs.read("3-60", "secret", 0));
  outputs.write("3-50", runner::StdStreamKind::kStdout, "hello ");
  outputs.write("3-50", runner::StdStreamKind::kStderr, "world");
  const auto first = outputs.read("3-50", "secret", 0);
  ASSERT_TRUE(first);
  EXPECT_EQ(first->bytes, "hello world");
  EXPECT_FALSE(first->is_last);
  EXPECT_EQ(outputs.size("3-50"), 11U);
  outputs.close("3-50");
  const auto last = outputs.read("3-50", "secret", 6);
  ASSERT_TRUE(last);
  EXPECT_EQ(last->bytes, "world");
  EXPECT_TRUE(last->is_last);
}

TEST(outputs, an_output_that_is_too_long_is_truncated_without_a_gap) {
  const Folder folder;
  OutputStore outputs(folder / "output", 1'000);
  outputs.open("3-50", "k", false);
  for (const size_t size : {200U, 100U, 10U}) {  // the second write exceeds the output's share
    outputs.write("3-50", runner::StdStreamKind::kStdout, std::string(size, 'x'));
  }
  EXPECT_EQ(outputs.read("3-50", "k", 0)->bytes.size(), 200U);
  EXPECT_EQ(outputs.size("3-50"), 310U);
}

TEST(outputs, task_output_is_not_appended_after_a_write_fails_on_a_full_disk) {
  const Folder folder;
  OutputStore outputs(folder / "output", 1'000'000);
  outputs.open("3-50", "k", false);
  outputs.write("3-50", runner::StdStreamKind::kStdout, std::string(1'000, 'a'));
  rlimit before = {};
  std::signal(SIGXFSZ, SIG_IGN);
  ASSERT_EQ(getrlimit(RLIMIT_FSIZE, &before), 0);
  const rlimit full = {1'500, before.rlim_max};  // simulates a full disk
  ASSERT_EQ(setrlimit(RLIMIT_FSIZE, &full), 0);
  outputs.write("3-50", runner::StdStreamKind::kStdout, std::string(1'000, 'b'));
  ASSERT_EQ(setrlimit(RLIMIT_FSIZE, &before), 0);
  outputs.write("3-50", runner::StdStreamKind::kStdout, "c");
  EXPECT_EQ(outputs.read("3-50", "k", 0)->bytes, std::string(1'000, 'a'));
}

TEST(outputs, the_oldest_outputs_are_deleted_at_the_size_limit) {
  const Folder folder;
  OutputStore outputs(folder / "output", 1'000);
  for (int batch = 0; batch < 20; ++batch) {
    const std::string name = "3-" + std::to_string(batch);
    outputs.open(name, "k", false);
    outputs.write(name, runner::StdStreamKind::kStdout, std::string(200, 'x'));
    outputs.write(name, runner::StdStreamKind::kStdout,
                  std::string(200, 'x'));  // exceeds its share
    outputs.close(name);
  }
  uint64_t total = 0;
  for (const auto& entry : std::filesystem::directory_iterator(folder / "output")) {
    total += entry.file_size();
  }
  EXPECT_LE(total, 1'000U);
  EXPECT_GE(total, 800U);
  EXPECT_EQ(frame_header(runner::StdStreamKind::kStderr, 0x0102), std::string("\2\2\1\0\0", 5));
}

TEST(inputs, a_run_whose_files_cannot_be_written_does_not_wait_for_them) {
  const std::string folder = ::testing::TempDir() + "inputs-full-" + std::to_string(getpid());
  UploadedInputs inputs(folder, 1'000'000);
  EXPECT_FALSE(inputs.poll_needs_upload("7"));
  (void)inputs.find("7", "key");
  EXPECT_TRUE(inputs.poll_needs_upload("7"));
  const std::string digest(64, 'a');
  const FileManifest manifest = {{"/project"}, {{"/project/a", digest, 1, false, ""}}};
  EXPECT_EQ(inputs.accept_manifest("7", to_json(manifest))->size(), 1U);
  std::filesystem::remove_all(folder);  // like a full disk, this makes all writes fail
  std::string piece;
  append_chunk({digest, 0, "x"}, piece);
  EXPECT_FALSE(inputs.accept_contents("7", piece).ok());
  const UploadedInputs::LookupResult found = inputs.find("7", "key");
  EXPECT_EQ(found.state, UploadedInputs::State::kFailed);
  EXPECT_EQ(found.error, "cannot store the files of the run: No such file or directory");
  EXPECT_FALSE(inputs.poll_needs_upload("7"));
}

TEST(inputs, a_file_that_keeps_changing_fails_the_wait_with_its_name) {
  const std::string folder = ::testing::TempDir() + "inputs-changes-" + std::to_string(getpid());
  UploadedInputs inputs(folder, 1'000'000);
  (void)inputs.find("7", "key");
  const std::string digest(64, 'a');
  const FileManifest manifest = {{"/project"}, {{"/project/a.db", digest, 1, false, ""}}};
  std::string piece;
  append_chunk({digest, 0, "x"}, piece);
  int tries = 0;
  for (; tries < 100 && inputs.poll_needs_upload("7"); ++tries) {
    EXPECT_EQ(inputs.accept_manifest("7", to_json(manifest))->size(), 1U);
    EXPECT_FALSE(inputs.accept_contents("7", piece).ok());
  }
  EXPECT_GT(tries, 10) << "most files can be sent soon";
  EXPECT_EQ(inputs.find("7", "key").error, "/project/a.db has changed while it was sent");
  std::filesystem::remove_all(folder);
}

// The files of a run, as a client sends them.
class Client {
 public:
  Client(UploadedInputs& inputs, std::string run, const std::vector<std::string>& texts)
      : inputs_(inputs), run_(std::move(run)), manifest_{{"/project"}, {}} {
    const std::string path = ::testing::TempDir() + "client-" + std::to_string(getpid());
    for (const std::string& text : texts) {
      std::ofstream(path) << text;
      const std::string digest = digest_of_file(path);
      manifest_.files.push_back({"/project/" + text, digest, text.size(), false, ""});
      append_chunk({digest, 0, text}, pieces_.emplace_back());
    }
    std::filesystem::remove(path);
  }
  // Sends the file list, and returns the number of files whose content the worker lacks.
  [[nodiscard]] size_t list() const {
    return inputs_.accept_manifest(run_, to_json(manifest_)).value().size();
  }
  [[nodiscard]] Status send(size_t file) const {
    return inputs_.accept_contents(run_, pieces_[file]);
  }

 private:
  UploadedInputs& inputs_;
  const std::string run_;
  FileManifest manifest_;
  std::vector<std::string> pieces_;
};

TEST(inputs, uploaded_files_are_not_reused_for_the_same_run_id_with_another_secret) {
  const std::string folder = ::testing::TempDir() + "inputs-clusters-" + std::to_string(getpid());
  UploadedInputs inputs(folder, 1'000'000);
  (void)inputs.find("1", "key");
  const Client old(inputs, "1", {"old"});
  EXPECT_EQ(old.list(), 1U);
  EXPECT_TRUE(old.send(0).ok());
  EXPECT_NE(inputs.find("1", "key").state, UploadedInputs::State::kMissing);
  EXPECT_EQ(inputs.find("1", "another").state, UploadedInputs::State::kMissing);
  EXPECT_EQ(Client(inputs, "1", {"new"}).list(), 1U);
  std::filesystem::remove_all(folder);
}

TEST(inputs, files_that_another_run_waits_for_are_not_removed) {
  const std::string folder = ::testing::TempDir() + "inputs-limit-" + std::to_string(getpid());
  UploadedInputs inputs(folder, 10);
  for (const char* const run : {"1", "2", "3"}) {
    (void)inputs.find(run, "key");
  }
  const Client first(inputs, "1", {"ten bytes."});
  EXPECT_EQ(first.list(), 1U);
  EXPECT_TRUE(first.send(0).ok());
  const Client slow(inputs, "2", {"ten bytes.", "not here"});
  EXPECT_EQ(slow.list(), 1U);
  const Client quick(inputs, "3", {"more bytes"});
  EXPECT_EQ(quick.list(), 1U);
  EXPECT_TRUE(quick.send(0).ok());  // exceeds the size limit of the stored files
  EXPECT_TRUE(slow.send(1).ok());
  EXPECT_TRUE(std::filesystem::exists(folder + "/runs/2/0/ten bytes."));
  std::filesystem::remove_all(folder);
}

TEST(inputs, no_file_outside_the_run_can_be_read) {
  const Folder folder;
  UploadedInputs inputs(folder / "files", 1'000);
  (void)inputs.find("1", "key");
  const Client client(inputs, "1", {"inside"});
  EXPECT_EQ(client.list(), 1U);
  EXPECT_TRUE(client.send(0).ok());
  const std::string run = folder / "files/runs/1";
  std::ofstream(folder / "secret") << "secret";
  std::filesystem::create_symlink(folder / "secret", run + "/0/link");
  EXPECT_EQ(inputs.read("1", run + "/0/inside", 0), "inside");
  EXPECT_EQ(inputs.read("1", run + "/../../../secret", 0), "");
  EXPECT_EQ(inputs.read("1", run + "/0/link", 0), "");
  const Result<FileManifest> artifacts = inputs.find_artifacts("1", run + "/../../..", {"secret"});
  EXPECT_TRUE(!artifacts.ok() || artifacts->files.empty());
}

TEST(inputs, no_file_is_created_through_a_symlink) {
  const Folder folder;
  std::filesystem::create_directories(folder / "outside");
  UploadedInputs inputs(folder / "files", 1'000);
  (void)inputs.find("1", "key");
  const FileManifest manifest = {
      {"/p"}, {{"/p/l", "", 0, false, folder / "outside"}, {"/p/l/m", "", 0, false, "x"}}};
  ASSERT_TRUE(inputs.accept_manifest("1", to_json(manifest)).ok());
  EXPECT_EQ(inputs.find("1", "key").state, UploadedInputs::State::kFailed);
  EXPECT_TRUE(std::filesystem::is_empty(folder / "outside"));
}

TEST(inputs, a_file_that_a_power_failure_has_damaged_is_sent_again) {
  const std::string folder = std::filesystem::temp_directory_path() / std::to_string(::getpid());
  const std::string contents = folder + "/contents/";
  std::filesystem::create_directories(contents);
  const auto keep = [&contents](const std::string& text) {
    std::ofstream(contents + "new") << text;
    std::string digest = digest_of_file(contents + "new");
    std::filesystem::rename(contents + "new", contents + digest);
    return digest;
  };
  const std::string sound = keep("sound");
  const std::string empty = keep("empty now");
  const std::string zeros = keep("zeros now");
  std::filesystem::resize_file(contents + empty, 0);
  std::ofstream(contents + zeros) << std::string(9, '\0');
  UploadedInputs inputs(folder, 1'000'000);
  (void)inputs.find("run", "key");
  const FileManifest manifest{{"/p"},
                              {{"/p/a", sound, 5, false, ""},
                               {"/p/b", empty, 9, false, ""},
                               {"/p/c", zeros, 9, false, ""},
                               {"/p/d", "", 0, false, "a"}}};
  const auto missing = inputs.accept_manifest("run", to_json(manifest));
  std::filesystem::remove_all(folder);
  ASSERT_TRUE(missing.ok()) << missing.status().message();
  EXPECT_EQ(std::set<std::string>(missing->begin(), missing->end()),
            (std::set<std::string>{empty, zeros}));
}

}  // namespace
}  // namespace quorate::worker
