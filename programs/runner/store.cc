// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/store.h"

#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/discovered_tests.h"
#include "programs/runner/fields.h"
#include "programs/runner/plan/result.h"
#include "programs/runner/plan/words.h"
#include "programs/system/files.h"

namespace quorate::runner {

namespace fs = std::filesystem;
namespace json = boost::json;

namespace {

constexpr size_t kRunsKept = 20;
constexpr uint32_t kHistoryFormat = 1;
// The moving average of a test's duration is (3 * old average + new duration) / 4.
constexpr int64_t kOldAverageWeight = 3;

// Returns a directory name for the project that is readable, and unique for each path.
std::string project_folder_name(const std::string& project) {
  // The hash is FNV-1a. Unlike std::hash, it is the same in every build.
  uint64_t hash = 14'695'981'039'346'656'037U;
  for (const char c : project) {
    hash = (hash ^ static_cast<uint8_t>(c)) * 1'099'511'628'211U;
  }
  std::string digits;
  for (int at = 0; at < 12; ++at, hash >>= 4U) {
    digits += hex_digit(hash);
  }
  return str_format("{}-{}", fs::path(project).filename().string(), digits);
}

std::string run_file_stem(const std::string& id) {
  return str_format("run-{}{}", std::string(id.size() < 6 ? 6 - id.size() : 0, '0'), id);
}

std::vector<json::object> parse_json_lines(const std::string& text) {
  std::vector<json::object> objects;
  for (const std::string& line : split_lines(text)) {
    boost::system::error_code error;
    json::value value = json::parse(line, error);
    if (!error && value.is_object()) {
      objects.push_back(std::move(value.get_object()));
    }
  }
  return objects;
}

void update_history(const TestResultRecord& record, TestHistory& history) {
  // A test that did not run has no duration, and must not lower the mean.
  const Duration elapsed = record.report().duration;
  if (elapsed > Duration()) {
    if (history.mean_duration == Duration()) {
      history.mean_duration = elapsed;
    } else {
      history.mean_duration =
          (history.mean_duration * kOldAverageWeight + elapsed) / (kOldAverageWeight + 1);
    }
  }
  history.group = record.report().group;
  ++history.runs;
  if (record.has_failed()) {
    ++history.failures;
  }
  if (record.is_flaky()) {
    ++history.flaky;
  }
}

}  // namespace

bool PastResult::has_failed() const {
  return outcome == name_of(Outcome::kFailed) || outcome == name_of(Outcome::kCrashed) ||
         outcome == name_of(Outcome::kTimedOut) || outcome == name_of(Outcome::kLost);
}

std::string HistoryStore::user_cache_folder() {
  const char* const cache = std::getenv("XDG_CACHE_HOME");
  if (cache != nullptr && *cache == '/') {
    return cache;
  }
  const char* const home = std::getenv("HOME");
  return std::string(home == nullptr ? "/tmp" : home) + "/.cache";
}

HistoryStore::HistoryStore(const std::string& cache, const std::string& project)
    : folder_((fs::path(cache) / "quorate" / "tests" / project_folder_name(project)).string()) {
  load();
}

void HistoryStore::load() {
  for (const json::object& line :
       parse_json_lines(read_file_or_empty(fs::path(folder_) / "times.jsonl"))) {
    TestHistory& history = suites_[text_of(line, "suite")][text_of(line, "test")];
    history.mean_duration = from_seconds(number_of(line, "seconds"));
    history.runs = static_cast<uint32_t>(number_of(line, "runs"));
    history.failures = static_cast<uint32_t>(number_of(line, "failures"));
    history.flaky = static_cast<uint32_t>(number_of(line, "flaky"));
    history.group = text_of(line, "group");
  }
}

const std::map<std::string, TestHistory, std::less<>>& HistoryStore::tests_of(
    std::string_view suite) const {
  static const std::map<std::string, TestHistory, std::less<>> kNone;
  const auto found = suites_.find(suite);
  return found == suites_.end() ? kNone : found->second;
}

const TestHistory* HistoryStore::find(std::string_view suite, std::string_view test) const {
  const auto& tests = tests_of(suite);
  const auto found = tests.find(test);
  if (found == tests.end()) {
    return nullptr;
  }
  return &found->second;
}

std::vector<std::string> HistoryStore::suites() const {
  std::vector<std::string> names;
  for (const auto& [suite, tests] : suites_) {
    names.push_back(suite);
  }
  return names;
}

Status HistoryStore::record_results(const std::string& suite,
                                    const std::vector<TestResultRecord>& records) {
  auto& tests = suites_[suite];
  for (const TestResultRecord& record : records) {
    if (record.is_done) {
      update_history(record, tests[record.name]);
    }
  }
  std::string text;
  for (const auto& [name, histories] : suites_) {
    for (const auto& [test, history] : histories) {
      // Write the seconds with six decimals, because most unit tests take less than a millisecond.
      const std::string micros =
          std::to_string(1'000'000 + history.mean_duration.micros() % 1'000'000);
      text += "{\"suite\":" + json_string(name) + ",\"test\":" + json_string(test) +
              ",\"seconds\":" + std::to_string(history.mean_duration.micros() / 1'000'000) + "." +
              micros.substr(1) + ",\"runs\":" + std::to_string(history.runs) +
              ",\"failures\":" + std::to_string(history.failures) +
              ",\"flaky\":" + std::to_string(history.flaky) +
              (history.group.empty() ? "" : ",\"group\":" + json_string(history.group)) + "}\n";
    }
  }
  return write("times.jsonl", text);
}

Status HistoryStore::write(const std::string& name, std::string_view text) const {
  std::error_code error;
  fs::create_directories(folder_, error);
  // Only the owner may read the file, because it may contain the secret key of a run.
  const Status status =
      system::replace_file(fs::path(folder_) / name, text, {.mode = S_IRUSR | S_IWUSR});
  return status.ok() ? status : Status(Code::kUnavailable, status.message());
}

std::vector<uint32_t> HistoryStore::run_numbers() const {
  std::vector<uint32_t> numbers;
  std::error_code error;
  for (const auto& entry : fs::directory_iterator(folder_, error)) {
    const std::string stem = entry.path().stem().string();
    uint32_t number = 0;
    if (entry.path().extension() == ".json" && stem.starts_with("run-") &&
        parse_whole_number(std::string_view(stem).substr(4), number)) {
      numbers.push_back(number);
    }
  }
  std::ranges::sort(numbers);
  return numbers;
}

std::string HistoryStore::next_run_id() const {
  const std::vector<uint32_t> numbers = run_numbers();
  return std::to_string(numbers.empty() ? 1 : numbers.back() + 1);
}

std::string HistoryStore::path_of_results(const std::string& id) const {
  return (fs::path(folder_) / (run_file_stem(id) + ".jsonl")).string();
}

Status HistoryStore::add_run(const PastRun& run, const std::string& lines) {
  json::array args;
  for (const std::string& word : run.args) {
    args.emplace_back(word);
  }
  const json::object metadata = {{"format", kHistoryFormat},
                                 {"words", std::move(args)},
                                 {"date", run.date},
                                 {"summary", run.summary},
                                 {"cluster_run", run.cluster_run},
                                 {"pool", run.pool},
                                 {"key", run.output_secret_key},
                                 {"nodes", run.nodes}};
  // Write the results (.jsonl) before the summary (.json). runs() finds a run by its .json file, so
  // a reader never sees a run whose results are still missing.
  RETURN_IF_ERROR(write(run_file_stem(run.id) + ".jsonl", lines));
  RETURN_IF_ERROR(write(run_file_stem(run.id) + ".json", json::serialize(metadata) + "\n"));
  std::vector<uint32_t> numbers = run_numbers();
  std::error_code error;
  for (size_t at = 0; at + kRunsKept < numbers.size(); ++at) {
    const std::string name = run_file_stem(std::to_string(numbers[at]));
    fs::remove(fs::path(folder_) / (name + ".json"), error);
    fs::remove(fs::path(folder_) / (name + ".jsonl"), error);
  }
  return Status::success();
}

Result<PastRun> HistoryStore::load_run(const std::string& id) const {
  const std::vector<uint32_t> numbers = run_numbers();
  if (numbers.empty()) {
    return Status(Code::kNotFound, "no tests have been run in this folder");
  }
  PastRun run;
  run.id = id.empty() ? std::to_string(numbers.back()) : id;
  const std::vector<json::object> metadata =
      parse_json_lines(read_file_or_empty(fs::path(folder_) / (run_file_stem(run.id) + ".json")));
  if (metadata.empty()) {
    return Status(Code::kNotFound,
                  str_format("there is no run {}; the last one is {}", run.id, numbers.back()));
  }
  if (number_of(metadata[0], "format") > kHistoryFormat) {
    return Status(
        Code::kPreconditionFailed,
        str_format("run {} was written by a later release: upgrade Quorate to read it", run.id));
  }
  run.date = text_of(metadata[0], "date");
  run.summary = text_of(metadata[0], "summary");
  run.cluster_run = text_of(metadata[0], "cluster_run");
  run.pool = text_of(metadata[0], "pool");
  run.output_secret_key = text_of(metadata[0], "key");
  run.nodes = text_of(metadata[0], "nodes");
  run.args = strings_of(array_of(metadata[0], "words"));
  for (const json::object& line : parse_json_lines(read_file_or_empty(path_of_results(run.id)))) {
    run.results.push_back({text_of(line, "test"), text_of(line, "outcome"), bool_of(line, "flaky"),
                           from_seconds(number_of(line, "seconds")), text_of(line, "place"),
                           text_of(line, "message"), text_of(line, "detail"),
                           text_of(line, "output"), text_of(line, "attempt")});
  }
  return run;
}

}  // namespace quorate::runner
