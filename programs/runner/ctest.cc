// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/ctest.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <cstdlib>
#include <filesystem>
#include <set>

#include "programs/runner/fields.h"
#include "programs/runner/plan/streaming_regex.h"

namespace quorate::runner {

namespace json = boost::json;

namespace {

Duration seconds_of(const json::value& value) {
  if (!value.is_number()) {
    return Duration();
  }
  return from_seconds(value.to_number<double>());
}

int whole_of(const json::value& value) {
  if (!value.is_number()) {
    return 0;
  }
  return static_cast<int>(value.to_number<double>());
}

bool is_true(const json::value& value) { return value.is_bool() && value.get_bool(); }

std::vector<RequirementGroup> groups_of(const json::value& value) {
  std::vector<RequirementGroup> groups;
  for (const json::value& group : value.is_array() ? value.get_array() : json::array()) {
    groups.emplace_back();
    const json::value* all = nullptr;
    if (group.is_object()) {
      all = group.get_object().if_contains("requirements");
    }
    for (const json::value& each :
         all != nullptr && all->is_array() ? all->get_array() : json::array()) {
      const json::object& requirement = each.as_object();
      groups.back().push_back({std::string(requirement.at(".type").as_string()),
                               static_cast<uint32_t>(whole_of(requirement.at("slots")))});
    }
  }
  return groups;
}

// The names of the tests and fixtures that a test depends on. link_tests() converts them to test
// IDs once all tests have been read.
struct TestDependencies {
  std::vector<std::string> depends;
  std::vector<std::string> setup;  // this and the next two lists hold fixture names
  std::vector<std::string> required;
  std::vector<std::string> cleanup;
};

void read_property(std::string_view name, const json::value& value, TestSpec& test,
                   TestDependencies& links) {
  LaunchSpec& command = test.command;
  const std::pair<std::string_view, std::vector<std::string>*> lists[] = {
      {"DEPENDS", &links.depends},
      {"FIXTURES_SETUP", &links.setup},
      {"FIXTURES_REQUIRED", &links.required},
      {"FIXTURES_CLEANUP", &links.cleanup},
      {"RESOURCE_LOCK", &test.locks},
      {"ENVIRONMENT", &command.environment},
      {"ENVIRONMENT_MODIFICATION", &command.modifications},
      {"REQUIRED_FILES", &command.required_files},
      {"PASS_REGULAR_EXPRESSION", &command.rules.pass},
      {"FAIL_REGULAR_EXPRESSION", &command.rules.fail},
      {"SKIP_REGULAR_EXPRESSION", &command.rules.skip}};
  for (const auto& [known, list] : lists) {
    if (known == name) {
      *list = texts_of(value);
      return;
    }
  }
  if (name == "WORKING_DIRECTORY") {
    command.folder = value.is_string() ? std::string(value.get_string()) : "";
  } else if (name == "TIMEOUT") {
    // A TIMEOUT of zero means no limit, even if the project has a default limit.
    command.time_limit = seconds_of(value);
  } else if (name == "COST") {
    test.expected = seconds_of(value);
  } else if (name == "WILL_FAIL") {
    command.rules.will_fail = is_true(value);
  } else if (name == "SKIP_RETURN_CODE") {
    command.rules.skip_code = whole_of(value);
  } else if (name == "RUN_SERIAL") {
    test.is_serial = is_true(value);
  } else if (name == "PROCESSORS") {
    test.slots = static_cast<uint32_t>(std::max(1, whole_of(value)));
  } else if (name == "RESOURCE_GROUPS") {
    test.groups = groups_of(value);
  } else if (name == "DISABLED" && is_true(value)) {
    test.is_disabled = true;
    test.refusal = "disabled";
  } else if (name == "TIMEOUT_AFTER_MATCH" && value.is_object()) {
    command.rules.limit_starts = texts_of(value.get_object().at("regex"));
    command.rules.limit_after_start = seconds_of(value.get_object().at("timeout"));
  }
}

void read_test(const json::object& object, Duration time_limit, TestSpec& test,
               TestDependencies& links) {
  test.name = object.at("name").as_string();
  test.command.time_limit = time_limit;
  test.command.environment = {};
  if (const json::value* words = object.if_contains("command")) {
    test.command.words = texts_of(*words);
  }
  if (const json::value* properties = object.if_contains("properties")) {
    for (const json::value& each : properties->as_array()) {
      const json::object& property = each.as_object();
      read_property(property.at("name").as_string(), property.at("value"), test, links);
    }
  }
  if (test.command.words.empty() && test.refusal.empty()) {
    test.refusal = "not built: its program does not exist";
  }
  test.command.environment.push_back("CTEST_INTERACTIVE_DEBUG_MODE=1");
}

// Converts the names in `links` to test IDs. TestSpec::needs receives the setup tests of required
// fixtures, which must pass first. TestSpec::after receives the tests from CTest's DEPENDS
// property, which only have to finish first.
void link_tests(const std::vector<TestDependencies>& links, std::vector<TestSpec>& tests) {
  std::map<std::string, TestId> numbers;
  std::map<std::string, std::vector<TestId>> setups;
  for (TestId id = 0; id < tests.size(); ++id) {
    numbers[tests[id].name] = id;
    for (const std::string& fixture : links[id].setup) {
      setups[fixture].push_back(id);
    }
  }
  for (TestId id = 0; id < tests.size(); ++id) {
    std::set<TestId> needs;
    for (const std::string& fixture : links[id].required) {
      needs.insert(setups[fixture].begin(), setups[fixture].end());
    }
    tests[id].needs.assign(needs.begin(), needs.end());
    for (const std::string& fixture : links[id].cleanup) {
      tests[id].cleans_up.insert(tests[id].cleans_up.end(), setups[fixture].begin(),
                                 setups[fixture].end());
    }
    for (const std::string& name : links[id].depends) {
      const auto found = numbers.find(name);
      if (found != numbers.end() && !needs.contains(found->second)) {
        tests[id].after.push_back(found->second);
      }
    }
  }
}

void warn_of_patterns(const TestSpec& test, std::vector<std::string>& warnings) {
  const VerdictRules& rules = test.command.rules;
  for (const auto* list : {&rules.pass, &rules.fail, &rules.skip, &rules.limit_starts}) {
    for (const std::string& text : *list) {
      const Result<StreamingRegex> pattern = StreamingRegex::compile(text);
      if (!pattern.ok()) {
        warnings.push_back(test.name + ": the regular expression '" + text +
                           "' is invalid and will never match: " + pattern.status().message());
      }
    }
  }
}

// ---- tests of GoogleTest programs ---------------------------------------------------------------

// These constants recognize the tests that CMake's gtest_discover_tests() registers. Their command
// is `PROGRAM --gtest_filter=Suite.name --gtest_also_run_disabled_tests`, followed by any arguments
// that the project adds.
constexpr std::string_view kFilter = "--gtest_filter=";
constexpr std::string_view kDisabledToo = "--gtest_also_run_disabled_tests";
constexpr std::string_view kSkipped = "\\[  SKIPPED \\]";

// Returns true if the test is a single GoogleTest case that can share a process with others. CTest
// properties such as WILL_FAIL or RESOURCE_LOCK rule that out.
bool is_gtest_case(const TestSpec& test) {
  const LaunchSpec& command = test.command;
  const VerdictRules& rules = command.rules;
  const bool has_plain_rules =
      !rules.will_fail && rules.skip_code < 0 && rules.pass.empty() && rules.fail.empty() &&
      rules.limit_starts.empty() &&
      (rules.skip.empty() || rules.skip == std::vector<std::string>{std::string(kSkipped)});
  return command.words.size() >= 3 && command.words[1].starts_with(kFilter) &&
         command.words[1].find_first_of("*?:-", kFilter.size()) == std::string::npos &&
         command.words[2] == kDisabledToo && has_plain_rules && test.locks.empty() &&
         test.groups.empty() && !test.is_serial && test.slots == 1 && test.after.empty() &&
         test.needs.empty() && command.required_files.empty() && test.refusal.empty();
}

// Finds GoogleTest cases whose commands differ only in --gtest_filter, and gives them the same
// TestSpec::family. Tests of one family can run in one process, which saves its startup time.
void group_cases(DiscoveredTests& found) {
  std::set<TestId> needed;
  for (const TestSpec& test : found.tests) {
    needed.insert(test.after.begin(), test.after.end());
    needed.insert(test.needs.begin(), test.needs.end());
  }
  std::vector<std::pair<LaunchSpec, std::string>> families;
  for (TestId id = 0; id < found.tests.size(); ++id) {
    TestSpec& test = found.tests[id];
    if (needed.contains(id) || !is_gtest_case(test)) {
      continue;
    }
    LaunchSpec program = test.command;
    test.case_name = program.words[1].substr(kFilter.size());
    program.words.erase(program.words.begin() + 1, program.words.begin() + 3);
    // CTest lists the tests of one program consecutively, so it is enough to compare this program
    // with the previous one.
    if (families.empty() || families.back().first != program) {
      families.emplace_back(program, std::to_string(families.size()) + " " + program.words[0]);
    }
    test.family = families.back().second;
    found.programs.emplace(test.family, std::move(program));
  }
}

// ---- files of the build tree --------------------------------------------------------------------

// Returns the value of a line such as "TimeOut: 1500" from `text`, the contents of the build tree's
// DartConfiguration.tcl. ctest's JSON listing does not contain these settings.
std::string setting(const std::string& text, const std::string& name) {
  const size_t at = ("\n" + text).find("\n" + name + ": ");
  if (at == std::string::npos) {
    return "";
  }
  const size_t begin = at + name.size() + 2;
  return text.substr(begin, text.find('\n', begin) - begin);
}

// Fills in missing test durations from `text`, the contents of CTestCostData.txt. ctest records
// earlier runs in that file, as lines of the form "NAME RUNS SECONDS" followed by a line "---".
void read_costs(const std::string& text, std::vector<TestSpec>& tests) {
  std::map<std::string, Duration> costs;
  size_t begin = 0;
  while (begin < text.size() && text.compare(begin, 3, "---") != 0) {
    const size_t end = std::min(text.find('\n', begin), text.size());
    const std::string line = text.substr(begin, end - begin);
    const size_t last = line.rfind(' ');
    const size_t middle = last == std::string::npos || last == 0 ? last : line.rfind(' ', last - 1);
    if (middle != std::string::npos) {
      costs[line.substr(0, middle)] = from_seconds(std::strtod(line.c_str() + last, nullptr));
    }
    begin = end + 1;
  }
  for (TestSpec& test : tests) {
    const auto found = costs.find(test.name);
    if (found != costs.end() && test.expected == Duration()) {
      test.expected = found->second;
    }
  }
}

}  // namespace

Result<DiscoveredTests> read_ctest(std::string_view text, Duration time_limit) {
  DiscoveredTests found;
  try {
    const json::value whole = json::parse({text.data(), text.size()});
    std::vector<TestDependencies> links;
    for (const json::value& each : whole.as_object().at("tests").as_array()) {
      read_test(each.as_object(), time_limit, found.tests.emplace_back(), links.emplace_back());
      warn_of_patterns(found.tests.back(), found.warnings);
    }
    link_tests(links, found.tests);
  } catch (const std::exception& error) {
    return Status(
        Code::kInvalidArgument,
        std::string("cannot parse the output of ctest --show-only=json-v1: ") + error.what());
  }
  return found;
}

Status read_resources(std::string_view text, ResourcePool& resources) {
  try {
    resources.set_known();
    const json::value whole = json::parse({text.data(), text.size()});
    for (const json::value& machine : whole.as_object().at("local").as_array()) {
      for (const auto& [type, ids] : machine.as_object()) {
        for (const json::value& each : ids.as_array()) {
          const json::value* slots = each.as_object().if_contains("slots");
          resources.add(std::string(type), std::string(each.as_object().at("id").as_string()),
                        slots == nullptr ? 1 : static_cast<uint32_t>(whole_of(*slots)));
        }
      }
    }
  } catch (const std::exception& error) {
    return Status(Code::kInvalidArgument, error.what());
  }
  return Status::success();
}

Result<DiscoveredTests> find_ctest(const CtestOptions& options) {
  LaunchSpec list;
  list.words = {"ctest", "--test-dir", options.folder, "--show-only=json-v1"};
  list.words.insert(list.words.end(), options.arguments.begin(), options.arguments.end());
  const Result<CapturedOutput> captured = capture(list);
  RETURN_IF_ERROR(captured);
  if (captured->ending.exit_code != 0 || captured->ending.signal != 0) {
    return Status(Code::kInvalidArgument,
                  "ctest cannot list the tests: " + describe(captured->ending));
  }
  const Result<std::string> settings = read_text(options.folder + "/DartConfiguration.tcl");
  Duration time_limit = options.time_limit;
  if (time_limit == Duration() && settings.ok()) {
    time_limit = from_seconds(std::strtod(setting(*settings, "TimeOut").c_str(), nullptr));
  }
  // ctest prints "Internal ctest changing into directory" before the JSON.
  const size_t begin = captured->output.find("{");
  Result<DiscoveredTests> found = read_ctest(
      std::string_view(captured->output).substr(std::min(begin, captured->output.size())),
      time_limit);
  RETURN_IF_ERROR(found);
  if (!options.resource_file.empty()) {
    const Result<std::string> text = read_text(options.resource_file);
    RETURN_IF_ERROR(text);
    const Status read = read_resources(*text, found->resources);
    if (!read.ok()) {
      return read.saying(options.resource_file + ": " + read.message());
    }
  }
  const Result<std::string> costs =
      read_text(options.folder + "/Testing/Temporary/CTestCostData.txt");
  read_costs(costs.ok() ? *costs : "", found->tests);
  if (!options.alone) {
    group_cases(*found);
  }
  return found;
}

}  // namespace quorate::runner
