// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/options.h"

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <iterator>
#include <optional>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/command_context.h"
#include "programs/runner/glob.h"
#include "programs/runner/processors.h"
#include "programs/worker/commands.h"
#include "programs/worker/test_environment.h"

namespace quorate::worker {
namespace {

constexpr uint32_t kSlotsMax = 4'096;
constexpr uint32_t kRetriesMax = 100;

constexpr cli::FlagSpec kFlags[] = {
    {"--slots", "N", "number of concurrent tests (also -j and -n; default: one per CPU)"},
    {"--retries", "N",
     "retry a failed test up to N times; if a retry passes, the test is reported as flaky"},
    {"--fail-fast", "[=N]", "start no more tests after the first failure, or after N (also -x)"},
    {"--last-failed", "", "run only the tests that failed last time (also --lf)"},
    {"--shard", "I/N", "run only part I of N equal parts, to split a run over N hosts"},
    {"--timeout", "DURATION", "time limit for tests that do not set their own"},
    {"--deadline", "DURATION", "time limit of the whole run; exit code 4 when it is reached"},
    {"--junit", "FILE", "write a JUnit report, for Jenkins, GitLab and others"},
    {"--json", "FILE", "write one JSON object per test"},
    {"--html", "FILE", "write an HTML report with a timeline"},
    {"--collect", "GLOB", "fetch matching files that tests create on workers; may be repeated"},
    {"--alone", "", "ctest, gtest: run every test in a process of its own"},
    {"--lazy", "", "pytest: import a test file only in the process that runs it"},
    {"--divide", "", "pytest: allow splitting a file's tests across processes"},
    {"--python", "PROGRAM",
     "pytest: the interpreter (default: the one that the pytest in PATH uses)"},
    {"--resource-spec-file", "FILE", "ctest: the resources available to RESOURCE_GROUPS"},
    {"--node", "HOST:PORT,...", "run on the workers of this cluster (default: $QUORATE_NODES)"},
    {"--pool", "POOL", "the worker pool to run in (default: 'default')"},
    {"--labels", "NAME,...", "run only on workers with all of these labels"},
    {"--env", "NAME,...|all",
     "also send these environment variables to the workers, as in DB_URL,'AWS_*'; may be repeated"},
    {"--local", "", "run on this host, even if QUORATE_NODES is set"},
    {"--help", "", "this text"},
};

// Flags of other test runners (ctest, pytest) that are accepted as aliases of our own flags.
constexpr std::pair<std::string_view, std::string_view> kAliases[] = {
    {"-j", "--slots"},
    {"-n", "--slots"},
    {"--parallel", "--slots"},
    {"-x", "--fail-fast"},
    {"--exitfirst", "--fail-fast"},
    {"--maxfail", "--fail-fast"},
    {"--lf", "--last-failed"},
    {"--output-junit", "--junit"},
    {"--rerun-failed", "--last-failed"},
    {"-h", "--help"}};

Status usage_error(std::string_view flag, std::string_view expected) {
  return Status(Code::kInvalidArgument, str_format("{} must be {}", flag, expected));
}

Status read_count(std::string_view flag, const std::string& text, uint32_t max, uint32_t& count) {
  uint32_t number = 0;
  if (!parse_whole_number(text, number) || number > max) {
    return usage_error(flag, str_format("a number up to {}", max));
  }
  count = number;
  return Status::success();
}

Status read_shard(const std::string& text, TestOptions& options) {
  const size_t slash = text.find('/');
  uint32_t index = 0;
  uint32_t count = 0;
  if (slash == std::string::npos ||
      !parse_whole_number(std::string_view(text).substr(0, slash), index) ||
      !parse_whole_number(std::string_view(text).substr(slash + 1), count) || index == 0 ||
      index > count) {
    return usage_error("--shard", "I/N with I from 1 to N, for example 2/5");
  }
  options.shard_index = index - 1;
  options.shard_count = count;
  return Status::success();
}

Status read_collect_glob(const std::string& glob, TestOptions& options) {
  if (!runner::is_confined_glob(glob) || glob.contains('\n')) {
    return usage_error("--collect", "a pattern for files below the current folder");
  }
  options.collect_globs.push_back(glob);
  return Status::success();
}

Status read_variables(const std::string& text, TestOptions& options) {
  for (const std::string& name : split_list(text)) {
    if (!is_variable_pattern(name)) {
      return usage_error("--env", "'all' or names of variables, without values");
    }
    // Jest and many pytest suites have a flag --env too, as in "--env QA". To ignore it silently
    // would run other tests than the user meant.
    if (name != "all" && name != "none" && !name.ends_with('*') &&
        std::getenv(name.c_str()) == nullptr) {
      return Status(
          Code::kInvalidArgument,
          str_format("--env names the variable {}, which is not set; to pass --env to {}, put it "
                     "after --; an optional variable belongs in quorate-test.json",
                     name, options.tool));
    }
    options.variables.push_back(name);
  }
  return Status::success();
}

Status apply_flag(std::string_view flag, const std::string& value, TestOptions& options) {
  const std::pair<std::string_view, std::string*> string_flags[] = {
      {"--junit", &options.junit_path},
      {"--json", &options.json_path},
      {"--html", &options.html_path},
      {"--python", &options.python},
      {"--node", &options.nodes},
      {"--pool", &options.pool},
      {"--resource-spec-file", &options.resource_file}};
  for (const auto& [name, text] : string_flags) {
    if (name == flag) {
      *text = value;
      return Status::success();
    }
  }
  const std::pair<std::string_view, bool*> switches[] = {{"--last-failed", &options.last_failed},
                                                         {"--alone", &options.isolates_tests},
                                                         {"--local", &options.forces_local_run},
                                                         {"--lazy", &options.imports_lazily},
                                                         {"--divide", &options.splits_files}};
  for (const auto& [name, is_on] : switches) {
    if (name == flag) {
      *is_on = true;
      return Status::success();
    }
  }
  if (flag == "--collect") {
    return read_collect_glob(value, options);
  }
  if (flag == "--labels") {
    options.labels.append_range(split_list(value));
    return Status();
  }
  if (flag == "--env") {
    return read_variables(value, options);
  }
  if (flag == "--slots") {
    options.has_slots = value != "auto";
    // Accept "auto", as in pytest-xdist's "-n auto". It keeps the default of one test per CPU.
    if (value == "auto") {
      return Status();
    }
    return read_count(flag, value, kSlotsMax, options.slots);
  }
  if (flag == "--retries") {
    return read_count(flag, value, kRetriesMax, options.retries);
  }
  if (flag == "--fail-fast") {
    uint32_t count = 1;
    if (!value.empty()) {
      RETURN_IF_ERROR(read_count(flag, value, UINT32_MAX, count));
    }
    options.failures_max = count;
    return Status::success();
  }
  if (flag == "--shard") {
    return read_shard(value, options);
  }
  const Result<Duration> duration =
      cli::parse_duration_flag(value, flag, {.min = Duration::millis(1)});
  RETURN_IF_ERROR(duration);
  (flag == "--timeout" ? options.time_limit : options.deadline) = *duration;
  return Status::success();
}

bool is_last_failed(const std::string& word) {
  return word == "--last-failed" || word == "--lf" || word == "--rerun-failed";
}

// Returns true for a short flag with an attached value, such as "-j4". Go's long flags also have a
// single dash ("-json"), so for `go test` the value must consist of digits.
bool is_short_with_value(const std::string& tool, const std::string& word) {
  return (word.starts_with("-j") || word.starts_with("-n")) && word.size() > 2 &&
         (tool != "go" || word.find_first_not_of("0123456789", 2) == std::string::npos);
}

const cli::FlagSpec* find_flag(std::string_view name) {
  for (const auto& [alias, canonical_name] : kAliases) {
    if (alias == name) {
      name = canonical_name;
    }
  }
  const auto found = std::find_if(std::begin(kFlags), std::end(kFlags),
                                  [name](const cli::FlagSpec& f) { return f.name == name; });
  return found == std::end(kFlags) ? nullptr : found;
}

}  // namespace

Result<TestOptions> parse_test_options(const std::string& tool,
                                       const std::vector<std::string>& words) {
  TestOptions options;
  options.tool = tool;
  options.slots = runner::usable_cpu_count();
  options.original_args = {tool};
  std::copy_if(words.begin(), words.end(), std::back_inserter(options.original_args),
               [](const std::string& word) { return !is_last_failed(word); });
  for (size_t at = 0; at < words.size(); ++at) {
    const std::string& word = words[at];
    if (word == "--") {
      // Everything after "--" goes to the tool. cargo also gets the "--" itself, which tells it to
      // pass the remaining arguments on to its test programs.
      if (tool != "cargo") {
        ++at;
      }
      options.tool_args.insert(options.tool_args.end(), words.begin() + static_cast<long>(at),
                               words.end());
      break;
    }
    const size_t equals = word.starts_with("--") ? word.find('=') : std::string::npos;
    std::string name = word.substr(0, equals);
    std::optional<std::string> value;
    if (equals != std::string::npos) {
      value = word.substr(equals + 1);
    } else if (is_short_with_value(tool, word)) {
      name = word.substr(0, 2);
      value = word.substr(2);
    }
    const cli::FlagSpec* flag = find_flag(name);
    if (flag == nullptr) {
      options.tool_args.push_back(word);
      continue;
    }
    const bool needs_value = !flag->value_name.empty() && !flag->value_name.starts_with("[");
    if (needs_value && !value) {
      if (at + 1 == words.size()) {
        return Status(Code::kInvalidArgument, word + " needs a value");
      }
      value = words[++at];
    } else if (flag->value_name.empty() && value) {
      return Status(Code::kInvalidArgument, name + " takes no value");
    }
    RETURN_IF_ERROR(apply_flag(flag->name, value.value_or(""), options));
    // --slots is the number of concurrent tests. With 0 or 1, pytest runs as one ordinary process.
    // The exception is "-n 1", which starts one worker process, as it does with pytest-xdist.
    if (flag->name == "--slots") {
      options.is_single_process = value == "0" || (value == "1" && name != "-n");
    }
  }
  return options;
}

namespace fs = std::filesystem;

std::string nodes_of(const TestOptions& options) {
  const char* const nodes = std::getenv("QUORATE_NODES");
  if (options.forces_local_run) {
    return "";
  }
  if (!options.nodes.empty() || nodes == nullptr) {
    return options.nodes;
  }
  return nodes;
}

Result<std::optional<client::Options>> cluster_options(const TestOptions& options) {
  cli::Arguments arguments;
  arguments.flags["--node"] = nodes_of(options);
  if (arguments.flags["--node"].empty()) {
    return std::optional<client::Options>();
  }
  Result<client::Options> client = cli::read_client_options(arguments);
  RETURN_IF_ERROR(client);
  return std::optional(std::move(*client));
}

Result<client::Options> cluster_options_for_run(TestOptions options, const runner::PastRun& run) {
  if (options.nodes.empty()) {
    options.nodes = run.nodes;
  }
  Result<std::optional<client::Options>> cluster = cluster_options(options);
  RETURN_IF_ERROR(cluster);
  if (!*cluster) {
    return Status(Code::kInvalidArgument, "no cluster is specified: use --node HOST:PORT");
  }
  return std::move(**cluster);
}

std::string cluster_suite_name(const std::string& suite) {
  std::error_code error;
  const fs::path current_dir = fs::current_path(error);
  // A suite should have the same name wherever the project is checked out, so make the build path
  // relative. "ctest /home/me/web/build" and "ctest /src/web/build" both become "web: ctest build".
  const size_t space = suite.find(' ');
  std::string name = str_format("{}: {}", current_dir.filename().string(), suite.substr(0, space));
  if (space != std::string::npos) {
    name += " " + fs::path(suite.substr(space + 1)).lexically_relative(current_dir).string();
  }
  constexpr size_t kNameBytesMax = 255;
  return name.substr(0, kNameBytesMax);
}

}  // namespace quorate::worker

namespace quorate::cli {

std::span<const FlagSpec> test_flags() { return worker::kFlags; }

}  // namespace quorate::cli
