// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/ctest.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <cstdlib>
#include <filesystem>
#include <set>

#include "base/format.h"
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

int int_of(const json::value& value) {
  if (!value.is_number()) {
    return 0;
  }
  return static_cast<int>(value.to_number<double>());
}

bool is_true(const json::value& value) { return value.is_bool() && value.get_bool(); }

std::vector<RequirementGroup> parse_resource_groups(const json::value& value) {
  std::vector<RequirementGroup> groups;
  for (const json::value& group : value.is_array() ? value.get_array() : json::array()) {
    groups.emplace_back();
    const json::value* requirements = nullptr;
    if (group.is_object()) {
      requirements = group.get_object().if_contains("requirements");
    }
    for (const json::value& each : requirements != nullptr && requirements->is_array()
                                       ? requirements->get_array()
                                       : json::array()) {
      const json::object& requirement = each.as_object();
      groups.back().push_back({std::string(requirement.at(".type").as_string()),
                               static_cast<uint32_t>(int_of(requirement.at("slots")))});
    }
  }
  return groups;
}

// The names of the tests and fixtures that a test depends on. resolve_dependencies() converts them
// to test IDs once all tests have been read.
struct TestDependencies {
  std::vector<std::string> depends;
  std::vector<std::string> fixtures_setup;  // this and the next two lists hold fixture names
  std::vector<std::string> fixtures_required;
  std::vector<std::string> fixtures_cleanup;
};

void read_property(std::string_view name, const json::value& value, TestSpec& test,
                   TestDependencies& dependencies) {
  LaunchSpec& command = test.command;
  const std::pair<std::string_view, std::vector<std::string>*> lists[] = {
      {"DEPENDS", &dependencies.depends},
      {"FIXTURES_SETUP", &dependencies.fixtures_setup},
      {"FIXTURES_REQUIRED", &dependencies.fixtures_required},
      {"FIXTURES_CLEANUP", &dependencies.fixtures_cleanup},
      {"RESOURCE_LOCK", &test.locks},
      {"ENVIRONMENT", &command.environment},
      {"ENVIRONMENT_MODIFICATION", &command.environment_modifications},
      {"REQUIRED_FILES", &command.required_files},
      {"PASS_REGULAR_EXPRESSION", &command.rules.pass_patterns},
      {"FAIL_REGULAR_EXPRESSION", &command.rules.fail_patterns},
      {"SKIP_REGULAR_EXPRESSION", &command.rules.skip_patterns}};
  for (const auto& [known_name, list] : lists) {
    if (known_name == name) {
      *list = strings_of(value);
      return;
    }
  }
  if (name == "WORKING_DIRECTORY") {
    command.folder = value.is_string() ? std::string(value.get_string()) : "";
  } else if (name == "TIMEOUT") {
    // A TIMEOUT of zero means no limit, even if the project has a default limit.
    command.time_limit = seconds_of(value);
  } else if (name == "COST") {
    test.expected_duration = seconds_of(value);
  } else if (name == "WILL_FAIL") {
    command.rules.will_fail = is_true(value);
  } else if (name == "SKIP_RETURN_CODE") {
    command.rules.skip_code = int_of(value);
  } else if (name == "RUN_SERIAL") {
    test.is_serial = is_true(value);
  } else if (name == "PROCESSORS") {
    test.slots = static_cast<uint32_t>(std::max(1, int_of(value)));
  } else if (name == "RESOURCE_GROUPS") {
    test.resource_groups = parse_resource_groups(value);
  } else if (name == "DISABLED" && is_true(value)) {
    test.is_disabled = true;
    test.unrunnable_reason = "disabled";
  } else if (name == "TIMEOUT_AFTER_MATCH" && value.is_object()) {
    command.rules.timeout_restart_patterns = strings_of(value.get_object().at("regex"));
    command.rules.timeout_after_match = seconds_of(value.get_object().at("timeout"));
  }
}

void read_test(const json::object& object, Duration time_limit, TestSpec& test,
               TestDependencies& dependencies) {
  test.name = object.at("name").as_string();
  test.command.time_limit = time_limit;
  test.command.environment = {};
  if (const json::value* argv = object.if_contains("command")) {
    test.command.argv = strings_of(*argv);
  }
  if (const json::value* properties = object.if_contains("properties")) {
    for (const json::value& each : properties->as_array()) {
      const json::object& property = each.as_object();
      read_property(property.at("name").as_string(), property.at("value"), test, dependencies);
    }
  }
  if (test.command.argv.empty() && test.unrunnable_reason.empty()) {
    test.unrunnable_reason = "not built: its program does not exist";
  }
  test.command.environment.push_back("CTEST_INTERACTIVE_DEBUG_MODE=1");
}

// Converts the names in `dependencies` to test IDs. TestSpec::prerequisites receives the setup
// tests of required fixtures, which must pass first. TestSpec::run_after receives the tests from
// CTest's DEPENDS property, which only have to finish first.
void resolve_dependencies(const std::vector<TestDependencies>& dependencies,
                          std::vector<TestSpec>& tests) {
  std::map<std::string, TestId> ids_by_name;
  std::map<std::string, std::vector<TestId>> setups;
  for (TestId id = 0; id < tests.size(); ++id) {
    ids_by_name[tests[id].name] = id;
    for (const std::string& fixture : dependencies[id].fixtures_setup) {
      setups[fixture].push_back(id);
    }
  }
  for (TestId id = 0; id < tests.size(); ++id) {
    std::set<TestId> setup_ids;
    for (const std::string& fixture : dependencies[id].fixtures_required) {
      setup_ids.insert(setups[fixture].begin(), setups[fixture].end());
    }
    tests[id].prerequisites.assign(setup_ids.begin(), setup_ids.end());
    for (const std::string& fixture : dependencies[id].fixtures_cleanup) {
      tests[id].cleaned_up_setups.insert(tests[id].cleaned_up_setups.end(), setups[fixture].begin(),
                                         setups[fixture].end());
    }
    for (const std::string& name : dependencies[id].depends) {
      const auto found = ids_by_name.find(name);
      if (found != ids_by_name.end() && !setup_ids.contains(found->second)) {
        tests[id].run_after.push_back(found->second);
      }
    }
  }
}

void warn_about_invalid_patterns(const TestSpec& test, std::vector<std::string>& warnings) {
  const VerdictRules& rules = test.command.rules;
  for (const auto* list : {&rules.pass_patterns, &rules.fail_patterns, &rules.skip_patterns,
                           &rules.timeout_restart_patterns}) {
    for (const std::string& text : *list) {
      const Result<StreamingRegex> pattern = StreamingRegex::compile(text);
      if (!pattern.ok()) {
        warnings.push_back(
            str_format("{}: the regular expression '{}' is invalid and will never match: {}",
                       test.name, text, pattern.status().message()));
      }
    }
  }
}

// ---- tests of GoogleTest programs ---------------------------------------------------------------

// These constants recognize the tests that CMake's gtest_discover_tests() registers. Their command
// is `PROGRAM --gtest_filter=Suite.name --gtest_also_run_disabled_tests`, followed by any arguments
// that the project adds.
constexpr std::string_view kFilterFlag = "--gtest_filter=";
constexpr std::string_view kRunDisabledFlag = "--gtest_also_run_disabled_tests";
constexpr std::string_view kSkipPattern = "\\[  SKIPPED \\]";

// Returns true if the test is a single GoogleTest case that can share a process with others. CTest
// properties such as WILL_FAIL or RESOURCE_LOCK rule that out.
bool is_gtest_case(const TestSpec& test) {
  const LaunchSpec& command = test.command;
  const VerdictRules& rules = command.rules;
  const bool has_default_rules =
      !rules.will_fail && rules.skip_code < 0 && rules.pass_patterns.empty() &&
      rules.fail_patterns.empty() && rules.timeout_restart_patterns.empty() &&
      (rules.skip_patterns.empty() ||
       rules.skip_patterns == std::vector<std::string>{std::string(kSkipPattern)});
  return command.argv.size() >= 3 && command.argv[1].starts_with(kFilterFlag) &&
         command.argv[1].find_first_of("*?:-", kFilterFlag.size()) == std::string::npos &&
         command.argv[2] == kRunDisabledFlag && has_default_rules && test.locks.empty() &&
         test.resource_groups.empty() && !test.is_serial && test.slots == 1 &&
         test.run_after.empty() && test.prerequisites.empty() && command.required_files.empty() &&
         test.unrunnable_reason.empty();
}

// Finds GoogleTest cases whose commands differ only in --gtest_filter, and gives them the same
// TestSpec::family. Tests of one family can run in one process, which saves its startup time.
void assign_gtest_families(DiscoveredTests& found) {
  std::set<TestId> depended_on;
  for (const TestSpec& test : found.tests) {
    depended_on.insert(test.run_after.begin(), test.run_after.end());
    depended_on.insert(test.prerequisites.begin(), test.prerequisites.end());
  }
  std::vector<std::pair<LaunchSpec, std::string>> families;
  for (TestId id = 0; id < found.tests.size(); ++id) {
    TestSpec& test = found.tests[id];
    if (depended_on.contains(id) || !is_gtest_case(test)) {
      continue;
    }
    LaunchSpec program = test.command;
    test.case_name = program.argv[1].substr(kFilterFlag.size());
    program.argv.erase(program.argv.begin() + 1, program.argv.begin() + 3);
    // CTest lists the tests of one program consecutively, so it is enough to compare this program
    // with the previous one.
    if (families.empty() || families.back().first != program) {
      families.emplace_back(program, str_format("{} {}", families.size(), program.argv[0]));
    }
    test.family = families.back().second;
    found.programs.emplace(test.family, std::move(program));
  }
}

// ---- files of the build tree --------------------------------------------------------------------

// Returns the value of a line such as "TimeOut: 1500" from `text`, the contents of the build tree's
// DartConfiguration.tcl. ctest's JSON listing does not contain these settings.
std::string find_setting(const std::string& text, const std::string& name) {
  const size_t at = ("\n" + text).find(str_format("\n{}: ", name));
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
    const size_t seconds_pos = line.rfind(' ');
    const size_t runs_pos = seconds_pos == std::string::npos || seconds_pos == 0
                                ? seconds_pos
                                : line.rfind(' ', seconds_pos - 1);
    if (runs_pos != std::string::npos) {
      costs[line.substr(0, runs_pos)] =
          from_seconds(std::strtod(line.c_str() + seconds_pos, nullptr));
    }
    begin = end + 1;
  }
  for (TestSpec& test : tests) {
    const auto found = costs.find(test.name);
    if (found != costs.end() && test.expected_duration == Duration()) {
      test.expected_duration = found->second;
    }
  }
}

}  // namespace

Result<DiscoveredTests> parse_ctest_listing(std::string_view text, Duration time_limit) {
  DiscoveredTests found;
  try {
    const json::value document = json::parse({text.data(), text.size()});
    std::vector<TestDependencies> dependencies;
    for (const json::value& each : document.as_object().at("tests").as_array()) {
      read_test(each.as_object(), time_limit, found.tests.emplace_back(),
                dependencies.emplace_back());
      warn_about_invalid_patterns(found.tests.back(), found.warnings);
    }
    resolve_dependencies(dependencies, found.tests);
  } catch (const std::exception& error) {
    return Status(
        Code::kInvalidArgument,
        std::string("cannot parse the output of ctest --show-only=json-v1: ") + error.what());
  }
  return found;
}

Status read_resources(std::string_view text, ResourcePool& resources) {
  try {
    resources.mark_configured();
    const json::value document = json::parse({text.data(), text.size()});
    for (const json::value& machine : document.as_object().at("local").as_array()) {
      for (const auto& [type, ids] : machine.as_object()) {
        for (const json::value& each : ids.as_array()) {
          const json::value* slots = each.as_object().if_contains("slots");
          resources.add(std::string(type), std::string(each.as_object().at("id").as_string()),
                        slots == nullptr ? 1 : static_cast<uint32_t>(int_of(*slots)));
        }
      }
    }
  } catch (const std::exception& error) {
    return Status(Code::kInvalidArgument, error.what());
  }
  return Status::success();
}

Result<DiscoveredTests> discover_ctest_tests(const CtestOptions& options) {
  LaunchSpec list_command;
  list_command.argv = {"ctest", "--test-dir", options.folder, "--show-only=json-v1"};
  list_command.argv.append_range(options.arguments);
  const Result<CapturedOutput> captured = run_and_capture(list_command);
  RETURN_IF_ERROR(captured);
  if (captured->process_exit.exit_code != 0 || captured->process_exit.signal != 0) {
    return Status(Code::kInvalidArgument,
                  "ctest cannot list the tests: " + describe(captured->process_exit));
  }
  const Result<std::string> settings = read_text_file(options.folder + "/DartConfiguration.tcl");
  Duration time_limit = options.time_limit;
  if (time_limit == Duration() && settings.ok()) {
    time_limit = from_seconds(std::strtod(find_setting(*settings, "TimeOut").c_str(), nullptr));
  }
  // ctest prints "Internal ctest changing into directory" before the JSON.
  const size_t begin = captured->output.find("{");
  Result<DiscoveredTests> found = parse_ctest_listing(
      std::string_view(captured->output).substr(std::min(begin, captured->output.size())),
      time_limit);
  RETURN_IF_ERROR(found);
  if (!options.resource_file.empty()) {
    const Result<std::string> text = read_text_file(options.resource_file);
    RETURN_IF_ERROR(text);
    const Status status = read_resources(*text, found->resources);
    if (!status.ok()) {
      return status.with_message(str_format("{}: {}", options.resource_file, status.message()));
    }
  }
  const Result<std::string> costs =
      read_text_file(options.folder + "/Testing/Temporary/CTestCostData.txt");
  read_costs(costs.ok() ? *costs : "", found->tests);
  if (!options.isolates_tests) {
    assign_gtest_families(*found);
  }
  return found;
}

}  // namespace quorate::runner
