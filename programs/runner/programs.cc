// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/programs.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <filesystem>

#include "base/format.h"
#include "programs/runner/fields.h"
#include "programs/runner/glob.h"

namespace quorate::runner {

namespace json = boost::json;

namespace {

constexpr int kSkipCode = 77;  // as in Automake and Meson

bool is_disabled_case(std::string_view name) {
  return name.starts_with("DISABLED_") || name.contains(".DISABLED_") ||
         name.contains("/DISABLED_");
}

// ---- list ---------------------------------------------------------------------------------------

Status line_error(size_t number, const std::string& text) {
  return Status(Code::kInvalidArgument, str_format("line {}: {}", number, text));
}

std::vector<std::string> shell_command(const std::string& text) { return {"sh", "-c", text}; }

// Parses a test's "needs" field, such as {"slots": 2, "lock": "port 80"} or {"lock": ["a", "b"]}.
Status read_needs(const json::value& value, size_t line, TestSpec& test) {
  if (!value.is_object()) {
    return line_error(line, "needs must be an object");
  }
  for (const auto& [name, need] : value.get_object()) {
    if (name == "slots" && need.is_int64() && need.get_int64() > 0) {
      test.slots = static_cast<uint32_t>(need.get_int64());
    } else if (name == "lock" && need.is_string()) {
      test.locks.emplace_back(need.get_string());
    } else if (name == "lock" && need.is_array()) {
      for (const json::value& each : need.get_array()) {
        test.locks.push_back(each.is_string() ? std::string(each.get_string()) : "");
      }
    } else {
      return line_error(
          line, "'needs' accepts 'slots' (a positive number) and 'lock' (names); invalid field: " +
                    std::string(name));
    }
  }
  return Status::success();
}

Status read_command(const json::value& value, size_t line, TestSpec& test) {
  if (value.is_string()) {
    test.command.argv = shell_command(std::string(value.get_string()));
    return Status::success();
  }
  for (const json::value& each : value.is_array() ? value.get_array() : json::array()) {
    test.command.argv.push_back(each.is_string() ? std::string(each.get_string()) : "");
  }
  if (test.command.argv.empty()) {
    return line_error(line, "command must be a shell command or an array of arguments");
  }
  return Status();
}

Status read_field(std::string_view name, const json::value& value, size_t line, TestSpec& test) {
  if (name == "command") {
    return read_command(value, line, test);
  }
  if (name == "needs") {
    return read_needs(value, line, test);
  }
  if ((name == "name" || name == "cwd") && value.is_string()) {
    (name == "name" ? test.name : test.command.folder) = value.get_string();
    return Status::success();
  }
  if (name == "timeout" && value.is_number() && value.to_number<double>() > 0) {
    test.command.time_limit = from_seconds(value.to_number<double>());
    return Status::success();
  }
  const bool is_junit =
      name == "junit" && value.is_string() && is_confined_glob(value.get_string());
  if ((is_junit || (name == "tap" && value == true)) && test.command.adapter.empty()) {
    test.command.adapter = name;
    test.command.report_glob = is_junit ? value.get_string() : "";
    return Status::success();
  }
  if (name == "env" && value.is_object()) {
    for (const auto& [key, text] : value.get_object()) {
      if (!text.is_string()) {
        return line_error(line, str_format("env.{} must be a string", key));
      }
      test.command.environment.push_back(str_format("{}={}", key, text.get_string()));
    }
    return Status::success();
  }
  return line_error(line, std::string(name) +
                              " is unknown or has an invalid value; the fields are name, command, "
                              "cwd, env, timeout (seconds), needs, and either junit (a glob for "
                              "report files below cwd) or tap (must be true)");
}

Status parse_json_test(std::string_view text, size_t line, TestSpec& test) {
  boost::system::error_code error;
  const json::value value = json::parse({text.data(), text.size()}, error);
  if (error || !value.is_object()) {
    return line_error(line, "this is not a JSON object: " + error.message());
  }
  for (const auto& [name, each] : value.get_object()) {
    RETURN_IF_ERROR(read_field(name, each, line, test));
  }
  if (test.command.argv.empty()) {
    return line_error(line, "command is missing");
  }
  return Status::success();
}

}  // namespace

Result<std::vector<ListedCase>> read_gtest_list(std::string_view text) {
  std::vector<ListedCase> cases;
  try {
    const json::value document = json::parse({text.data(), text.size()});
    for (const json::value& suite : document.as_object().at("testsuites").as_array()) {
      const std::string suite_name = text_of(suite.as_object(), "name");
      for (const json::value& each : suite.as_object().at("testsuite").as_array()) {
        const json::object& test = each.as_object();
        const json::value* line = test.if_contains("line");
        const bool has_line = line != nullptr && line->is_int64();
        cases.push_back(
            {str_format("{}.{}", suite_name, text_of(test, "name")),
             has_line ? str_format("{}:{}", text_of(test, "file"), line->get_int64()) : ""});
      }
    }
  } catch (const std::exception& error) {
    return Status(Code::kInvalidArgument, error.what());
  }
  return cases;
}

Result<DiscoveredTests> discover_gtest_tests(const TestProgramOptions& options) {
  DiscoveredTests found;
  for (const std::string& path : options.programs) {
    std::error_code error;
    LaunchSpec program;
    program.time_limit = options.time_limit;
    program.argv = {std::filesystem::absolute(path, error).string()};
    program.argv.append_range(options.arguments);
    // Unset GoogleTest's sharding variables. The runner chooses the tests of each process, and
    // GoogleTest would skip some of them if it sharded that selection again.
    program.environment_modifications = {"GTEST_TOTAL_SHARDS=unset:", "GTEST_SHARD_INDEX=unset:"};
    const std::string listing_path = options.folder + "/list.json";
    LaunchSpec list_command = program;
    list_command.argv.insert(list_command.argv.end(),
                             {"--gtest_list_tests", "--gtest_output=json:" + listing_path});
    const Result<CapturedOutput> captured = run_and_capture(list_command);
    RETURN_IF_ERROR(captured);
    const Result<std::string> text = read_text_file(listing_path);
    const Result<std::vector<ListedCase>> cases =
        text.ok() ? read_gtest_list(*text) : Result<std::vector<ListedCase>>(text.status());
    std::filesystem::remove(listing_path, error);
    if (!cases.ok()) {
      return Status(Code::kInvalidArgument,
                    str_format("{} does not list its tests as GoogleTest does ({})", path,
                               describe(captured->process_exit)));
    }
    // Drop the user's --gtest_filter, which has already been applied to the listing. Each process
    // later gets a filter that names exactly its tests.
    std::erase_if(program.argv,
                  [](const std::string& arg) { return arg.starts_with("--gtest_filter"); });
    std::string prefix;
    if (options.programs.size() > 1) {
      prefix = std::filesystem::path(path).filename().string() + ": ";
    }
    for (size_t at = 0; at < cases->size(); ++at) {
      const ListedCase& each = (*cases)[at];
      TestSpec test;
      test.name = prefix + each.name;
      test.case_name = each.name;
      test.is_disabled = is_disabled_case(each.name);
      test.unrunnable_reason = test.is_disabled ? "disabled" : "";
      test.family = path + (options.isolates_tests ? str_format(" {}", at) : "");
      found.programs.emplace(test.family, program);
      found.tests.push_back(std::move(test));
    }
  }
  return found;
}

Result<DiscoveredTests> parse_test_list(std::string_view text, Duration time_limit) {
  DiscoveredTests found;
  for (size_t number = 1; !text.empty(); ++number) {
    const size_t end = text.find('\n');
    std::string line(text.substr(0, end));
    text.remove_prefix(end == std::string_view::npos ? text.size() : end + 1);
    const size_t begin = line.find_first_not_of(" \t\r");
    if (begin == std::string::npos || line[begin] == '#') {
      continue;
    }
    TestSpec test;
    test.command.time_limit = time_limit;
    test.command.rules.skip_code = kSkipCode;
    if (line[begin] == '{') {
      RETURN_IF_ERROR(parse_json_test(line, number, test));
    } else {
      test.command.argv = shell_command(line);
    }
    if (test.name.empty()) {
      test.name = line.substr(begin);
    }
    found.tests.push_back(std::move(test));
  }
  return found;
}

}  // namespace quorate::runner
