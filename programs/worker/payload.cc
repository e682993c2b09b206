// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/payload.h"

#include <boost/json/array.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <span>

#include "base/format.h"
#include "base/text.h"
#include "clients/http/json_bytes.h"
#include "programs/runner/fields.h"
#include "programs/system/subprocess.h"
#include "programs/worker/result_text.h"

namespace quorate::worker {

namespace json = boost::json;
using runner::array_of;
using runner::bool_of;
using runner::LaunchSpec;
using runner::number_of;
using runner::strings_of;
using runner::TestSpec;
using runner::text_of;
using runner::VerdictRules;

namespace {

// ---- encoding: fields with their default value are omitted --------------------------------------

void put(json::object& object, std::string_view name, const std::string& text) {
  if (!text.empty()) {
    object[name] = text;
  }
}

void put(json::object& object, std::string_view name, const std::vector<std::string>& texts) {
  if (!texts.empty()) {
    object[name] = json::array(texts.begin(), texts.end());
  }
}

void put(json::object& object, std::string_view name, const std::vector<uint32_t>& numbers) {
  if (!numbers.empty()) {
    object[name] = json::array(numbers.begin(), numbers.end());
  }
}

void put(json::object& object, std::string_view name, bool flag) {
  if (flag) {
    object[name] = true;
  }
}

void put(json::object& object, std::string_view name, uint32_t number, uint32_t default_value) {
  if (number != default_value) {
    object[name] = number;
  }
}

void put(json::object& object, std::string_view name, Duration duration) {
  if (duration != Duration()) {
    object[name] = duration.millis();
  }
}

void put(json::object& object, std::string_view name, json::object part) {
  if (!part.empty()) {
    object[name] = std::move(part);
  }
}

json::object environment_object(const std::vector<std::string>& lines) {
  json::object object;
  for (const std::string& line : lines) {
    const size_t equals = line.find('=');
    object[line.substr(0, equals)] = equals == std::string::npos ? "" : line.substr(equals + 1);
  }
  return object;
}

json::object rules_object(const VerdictRules& rules) {
  json::object object;
  put(object, "will_fail", rules.will_fail);
  if (rules.skip_code >= 0) {
    object["skip_code"] = rules.skip_code;
  }
  put(object, "pass", rules.pass_patterns);
  put(object, "fail", rules.fail_patterns);
  put(object, "skip", rules.skip_patterns);
  put(object, "limit_starts", rules.timeout_restart_patterns);
  put(object, "limit_after_start_ms", rules.timeout_after_match);
  return object;
}

void put_command(json::object& object, const LaunchSpec& command) {
  put(object, "command", command.argv);
  put(object, "folder", command.folder);
  put(object, "environment", environment_object(command.environment));
  put(object, "modify", command.environment_modifications);
  put(object, "required_files", command.required_files);
  if (!command.input.empty()) {
    client::put_bytes(object, "input", command.input);
  }
  put(object, "time_limit_ms", command.time_limit);
  put(object, "rules", rules_object(command.rules));
  put(object, "adapter", command.adapter);
  put(object, "reports", command.report_glob);
}

json::object test_object(const TestSpec& test) {
  json::object object = {{"name", test.name}};
  put_command(object, test.command);
  put(object, "slots", test.slots, 1);
  put(object, "serial", test.is_serial);
  put(object, "locks", test.locks);
  put(object, "after", test.run_after);
  put(object, "needs", test.prerequisites);
  put(object, "cleans_up", test.cleaned_up_setups);
  put(object, "expected_ms", test.expected_duration);
  put(object, "refusal", test.unrunnable_reason);
  put(object, "disabled", test.is_disabled);
  return object;
}

json::array resources_array(const std::vector<runner::RequirementGroup>& groups) {
  json::array all;
  for (const runner::RequirementGroup& group : groups) {
    json::array list;
    for (const runner::ResourceRequirement& each : group) {
      list.push_back(json::object{{"type", each.type}, {"slots", each.slots}});
    }
    all.push_back(std::move(list));
  }
  return all;
}

// ---- decoding: the JSON may come from any client ------------------------------------------------

// The highest value of the JSON field "format" that this worker accepts; a missing field means 1. A
// release that changes the meaning of a field must write a higher value, so that older workers
// reject the payload instead of misreading it.
constexpr uint32_t kPayloadFormat = 1;

uint32_t count_of(const json::object& object, std::string_view name, uint32_t default_value) {
  const json::value* const value = object.if_contains(name);
  if (value != nullptr && value->is_int64() && value->get_int64() >= 0 &&
      value->get_int64() <= UINT32_MAX) {
    return static_cast<uint32_t>(value->get_int64());
  }
  return default_value;
}

bool is_string(const json::value& value) { return value.is_string(); }
// A NUL byte would silently truncate an argument, a path or an environment variable.
bool is_nul_free_string(const json::value& value) {
  return value.is_string() && value.get_string().find('\0') == json::string::npos;
}
bool is_boolean(const json::value& value) { return value.is_bool(); }
bool is_json_object(const json::value& value) { return value.is_object(); }
bool is_count(const json::value& value) { return value.is_int64() && value.get_int64() >= 0; }
bool is_int32_count(const json::value& value) {
  return is_count(value) && value.get_int64() <= INT32_MAX;
}
bool is_nul_free_string_array(const json::value& value) {
  return value.is_array() && std::ranges::all_of(value.get_array(), is_nul_free_string);
}
bool is_command(const json::value& value) {
  return is_nul_free_string(value) || is_nul_free_string_array(value);
}
bool is_base64_string(const json::value& value) {
  return value.is_string() && base64_decode(std::string_view(value.get_string())).has_value();
}
bool is_environment(const json::value& value) {
  return value.is_object() && std::ranges::all_of(value.get_object(), [](const auto& variable) {
           return is_nul_free_string(variable.value()) &&
                  variable.key().find_first_of(json::string_view("=\0", 2)) == json::string::npos;
         });
}
bool is_count_array(const json::value& value) {
  return value.is_array() && std::ranges::all_of(value.get_array(), is_int32_count);
}
bool is_object_array(const json::value& value) {
  return value.is_array() && std::ranges::all_of(value.get_array(), is_json_object);
}
bool is_array_of_object_arrays(const json::value& value) {
  return value.is_array() && std::ranges::all_of(value.get_array(), is_object_array);
}

struct JsonObjectSchema;

// The type that one or more JSON fields must have. `names` lists the fields, separated by spaces.
// `matches` checks a value, and `expected` describes the type in error messages.
struct FieldTypeRule {
  std::string_view names;
  bool (*matches)(const json::value&);
  std::string_view expected;
  // The schema of objects nested in the value, if any.
  const JsonObjectSchema* nested_schema = nullptr;
};

// The fields that a JSON object may have: those in `rules`, plus all fields of the schema `base`.
struct JsonObjectSchema {
  std::span<const FieldTypeRule> rules;
  const JsonObjectSchema* base = nullptr;
};

constexpr FieldTypeRule kEnvironmentField = {
    "environment", is_environment,
    "an object of strings; NUL bytes are not allowed, and names must not contain '='"};
constexpr FieldTypeRule kVerdictRuleFields[] = {
    {"will_fail", is_boolean, "true or false"},
    {"skip_code", is_int32_count, "a whole number"},
    {"limit_after_start_ms", is_count, "a whole number"},
    {"pass fail skip limit_starts", is_nul_free_string_array, "a list of strings"}};
constexpr JsonObjectSchema kVerdictRuleSchema = {kVerdictRuleFields};
constexpr FieldTypeRule kCommandFields[] = {
    {"command", is_command, "a string or a list of strings, without NUL"},
    {"folder adapter reports", is_nul_free_string, "a string without NUL"},
    {"input", is_string, "a string"},
    {"input_base64", is_base64_string, "base64"},
    kEnvironmentField,
    {"modify required_files", is_nul_free_string_array, "a list of strings"},
    {"time_limit_ms", is_count, "a whole number"},
    {"rules", is_json_object, "an object", &kVerdictRuleSchema}};
constexpr JsonObjectSchema kCommandSchema = {kCommandFields};
constexpr FieldTypeRule kTestFields[] = {
    {"name refusal", is_string, "a string"},
    {"slots", is_int32_count, "a whole number"},
    {"expected_ms", is_count, "a whole number"},
    {"serial disabled", is_boolean, "true or false"},
    {"locks", is_nul_free_string_array, "a list of strings"},
    {"after needs cleans_up", is_count_array, "a list of whole numbers"}};
constexpr JsonObjectSchema kTestSchema = {kTestFields, &kCommandSchema};
constexpr FieldTypeRule kResourceFields[] = {{"type", is_nul_free_string, "a string without NUL"},
                                             {"slots", is_int32_count, "a whole number"}};
constexpr JsonObjectSchema kResourceSchema = {kResourceFields};
constexpr FieldTypeRule kPayloadFields[] = {
    {"file", is_nul_free_string, "a string without NUL"},
    {"case test", is_string, "a string"},
    {"format slots retries", is_int32_count, "a whole number"},
    {"listed separate_errors", is_boolean, "true or false"},
    {"program", is_json_object, "an object", &kCommandSchema},
    {"group", is_object_array, "a list of objects", &kTestSchema},
    {"resources", is_array_of_object_arrays, "a list of lists of objects", &kResourceSchema}};
constexpr JsonObjectSchema kPayloadSchema = {kPayloadFields, &kCommandSchema};
constexpr FieldTypeRule kSetupFields[] = {
    {"command folder", is_nul_free_string, "a string without NUL"},
    {"lock keep", is_nul_free_string_array, "a list of strings"}};
constexpr JsonObjectSchema kSetupSchema = {kSetupFields};
constexpr FieldTypeRule kRunPayloadFields[] = {
    {"folder marker key", is_nul_free_string, "a string without NUL"},
    kEnvironmentField,
    {"pytest", is_nul_free_string_array, "a list of strings"},
    {"format", is_int32_count, "a whole number"},
    {"pytest_time_limit_millis", is_count, "a whole number"},
    {"pytest_whole drop_output_of_successes", is_boolean, "true or false"},
    {"setup", is_json_object, "an object", &kSetupSchema}};
constexpr JsonObjectSchema kRunPayloadSchema = {kRunPayloadFields};

const FieldTypeRule* find_field_rule(const JsonObjectSchema& schema, const std::string& name) {
  const auto rule = std::ranges::find_if(schema.rules, [&name](const FieldTypeRule& each) {
    return !name.contains(' ') &&
           (str_format(" {} ", each.names)).find(str_format(" {} ", name)) != name.npos;
  });
  if (rule != schema.rules.end()) {
    return &*rule;
  }
  if (schema.base == nullptr) {
    return nullptr;
  }
  return find_field_rule(*schema.base, name);
}

// Checks an object, or all objects in nested lists, against `schema`. An error message starts with
// a verb ("has the unknown field ..."); the caller prepends the name of the object.
Status check_schema(const json::value& value, const JsonObjectSchema& schema) {
  if (value.is_array()) {
    for (const json::value& each : value.get_array()) {
      RETURN_IF_ERROR(check_schema(each, schema));
    }
    return Status::success();
  }
  const json::object& object = value.get_object();
  for (const json::key_value_pair& field : object) {
    const std::string name(field.key());
    const FieldTypeRule* const rule = find_field_rule(schema, name);
    if (rule == nullptr) {
      return Status(Code::kInvalidArgument, str_format("has the unknown field \"{}\"", name));
    }
    if (!rule->matches(field.value())) {
      return Status(Code::kInvalidArgument,
                    str_format("is wrong: \"{}\" must be {}", name, rule->expected));
    }
    if (rule->nested_schema != nullptr) {
      RETURN_IF_ERROR(check_schema(field.value(), *rule->nested_schema));
    }
  }
  if (object.contains("input") && object.contains("input_base64")) {
    return Status(Code::kInvalidArgument, "has both \"input\" and \"input_base64\"");
  }
  return Status::success();
}

// Parses and validates an object. Unknown, repeated or mistyped fields are errors at any depth:
// ignoring one could run the command in the wrong directory or without an argument.
Result<json::object> parse_object(std::string_view text, const std::string& object_name,
                                  const JsonObjectSchema& schema) {
  const auto make_error = [&object_name](const std::string& reason) {
    return Status(Code::kInvalidArgument, str_format("{} {}", object_name, reason));
  };
  Result<json::object> object = client::parse_user_object(text);
  if (!object.ok()) {
    return make_error(object.status().message());
  }
  if (const uint32_t format = count_of(*object, "format", 1); format > kPayloadFormat) {
    return make_error(
        str_format("has format {}, and this worker reads format {}: upgrade the worker", format,
                   kPayloadFormat));
  }
  json::value value = std::move(*object);
  if (const Status status = check_schema(value, schema); !status.ok()) {
    return make_error(status.message());
  }
  return std::move(value.get_object());
}

Duration duration_of(const json::object& object, std::string_view name) {
  constexpr double kMillisPerSecond = 1e3;
  return runner::from_seconds(number_of(object, name) / kMillisPerSecond);
}

std::vector<std::string> environment_lines(const json::object& object) {
  std::vector<std::string> lines;
  const json::value* const value = object.if_contains("environment");
  for (const auto& [name, text] :
       value != nullptr && value->is_object() ? value->get_object() : json::object()) {
    if (text.is_string()) {
      lines.push_back(str_format("{}={}", name, text.get_string()));
    }
  }
  return lines;
}

VerdictRules read_rules(const json::object& command) {
  VerdictRules rules;
  const json::value* const value = command.if_contains("rules");
  if (value == nullptr || !value->is_object()) {
    return rules;
  }
  const json::object& object = value->get_object();
  rules.will_fail = bool_of(object, "will_fail");
  if (object.contains("skip_code")) {
    rules.skip_code = static_cast<int>(count_of(object, "skip_code", 0));
  }
  rules.pass_patterns = strings_of(array_of(object, "pass"));
  rules.fail_patterns = strings_of(array_of(object, "fail"));
  rules.skip_patterns = strings_of(array_of(object, "skip"));
  rules.timeout_restart_patterns = strings_of(array_of(object, "limit_starts"));
  rules.timeout_after_match = duration_of(object, "limit_after_start_ms");
  return rules;
}

LaunchSpec read_command(const json::object& object) {
  LaunchSpec command;
  const std::string script = text_of(object, "command");
  if (script.empty()) {
    command.argv = strings_of(array_of(object, "command"));
  } else {
    command.argv = std::vector<std::string>{"sh", "-c", script};
  }
  command.folder = text_of(object, "folder");
  command.environment = environment_lines(object);
  command.environment_modifications = strings_of(array_of(object, "modify"));
  command.required_files = strings_of(array_of(object, "required_files"));
  command.input = client::get_bytes(object, "input");
  command.time_limit = duration_of(object, "time_limit_ms");
  command.rules = read_rules(object);
  command.adapter = text_of(object, "adapter");
  command.report_glob = text_of(object, "reports");
  return command;
}

// A task may run several tests (TaskPayload::grouped_tests). Reads the dependencies of one such
// test, which are indexes into that list.
std::vector<uint32_t> read_indexes(const json::object& object, std::string_view name) {
  std::vector<uint32_t> items;
  for (const json::value& each : array_of(object, name)) {
    items.push_back(static_cast<uint32_t>(each.get_int64()));
  }
  return items;
}

Status check_test(const TestSpec& test, size_t group_size) {
  const auto make_error = [&test](const std::string& reason) {
    return Status(Code::kInvalidArgument,
                  str_format("the test \"{}\" of the task {}", test.name, reason));
  };
  for (const auto* const dependencies :
       {&test.run_after, &test.prerequisites, &test.cleaned_up_setups}) {
    if (std::ranges::any_of(*dependencies,
                            [group_size](uint32_t at) { return at >= group_size; })) {
      return make_error("refers to a test that is not in its group");
    }
  }
  if (test.command.argv.empty() && test.unrunnable_reason.empty()) {
    return make_error("has no \"command\"");
  }
  return Status::success();
}

TestSpec read_test(const json::object& object) {
  TestSpec test;
  test.name = text_of(object, "name");
  test.command = read_command(object);
  test.slots = count_of(object, "slots", 1);
  test.is_serial = bool_of(object, "serial");
  test.locks = strings_of(array_of(object, "locks"));
  test.run_after = read_indexes(object, "after");
  test.prerequisites = read_indexes(object, "needs");
  test.cleaned_up_setups = read_indexes(object, "cleans_up");
  test.expected_duration = duration_of(object, "expected_ms");
  test.unrunnable_reason = text_of(object, "refusal");
  test.is_disabled = bool_of(object, "disabled");
  return test;
}

std::vector<runner::RequirementGroup> read_resources(const json::object& object) {
  std::vector<runner::RequirementGroup> groups;
  for (const json::value& list : array_of(object, "resources")) {
    runner::RequirementGroup& group = groups.emplace_back();
    for (const json::value& each : list.get_array()) {
      group.push_back(
          {text_of(each.get_object(), "type"), count_of(each.get_object(), "slots", 1)});
    }
  }
  return groups;
}

// ---- the fields of RunPayload that are encoded as environment variables -------------------------

constexpr std::string_view kWorkerHomeLine = "QUORATE_RUN_HOME=worker";
// The value has a line "COUNT WORKER" for each worker.
constexpr std::string_view kPytestNumbersPrefix = "QUORATE_RUN_WORKERS=";

std::vector<std::string> encode_run_variables(const RunPayload& run_payload) {
  std::vector<std::string> lines = run_payload.environment;
  if (run_payload.uses_worker_home) {
    lines.emplace_back(kWorkerHomeLine);
  }
  if (!run_payload.pytest_numbers.empty()) {
    const auto line_of = [](const PytestNumbers& each) {
      return str_format("{} {}", each.count, each.worker);
    };
    lines.push_back(std::string(kPytestNumbersPrefix) +
                    join(run_payload.pytest_numbers, "\n", line_of));
  }
  return lines;
}

std::vector<PytestNumbers> decode_pytest_numbers(std::string_view text) {
  std::vector<PytestNumbers> numbers;
  uint32_t first = 0;
  for (const std::string_view line : split(text, '\n')) {
    const size_t space = line.find(' ');
    if (uint32_t count = 0;
        space != line.npos && parse_whole_number(line.substr(0, space), count)) {
      numbers.push_back({std::string(line.substr(space + 1)), first, count});
      first += count;
    }
  }
  return numbers;
}

void decode_run_variables(const std::vector<std::string>& lines, RunPayload& run_payload) {
  run_payload.uses_worker_home = std::ranges::contains(lines, kWorkerHomeLine);
  for (const std::string& line : lines) {
    const bool is_unused_home = run_payload.uses_worker_home && line.starts_with("HOME=");
    if (line.starts_with(kPytestNumbersPrefix)) {
      run_payload.pytest_numbers = decode_pytest_numbers(line.substr(kPytestNumbersPrefix.size()));
    } else if (line != kWorkerHomeLine && !is_unused_home) {
      run_payload.environment.push_back(line);
    }
  }
}

}  // namespace

std::string to_json(const TaskPayload& payload) {
  json::object object;
  put_command(object, payload.command);
  json::object program;
  put_command(program, payload.gtest_program);
  put(object, "program", std::move(program));
  put(object, "case", payload.case_name);
  put(object, "file", payload.pytest_file);
  put(object, "test", payload.pytest_test_name);
  put(object, "listed", payload.was_collected);
  if (!payload.grouped_tests.empty()) {
    json::array group;
    for (const TestSpec& test : payload.grouped_tests) {
      group.push_back(test_object(test));
    }
    object["group"] = std::move(group);
  }
  put(object, "slots", payload.slots, 1);
  put(object, "retries", payload.retries, 0);
  if (!payload.resources.empty()) {
    object["resources"] = resources_array(payload.resources);
  }
  put(object, "separate_errors", payload.separates_stderr);
  return json::serialize(object);
}

Result<TaskPayload> parse_task_payload(std::string_view text) {
  const Result<json::object> object = parse_object(text, "the payload of the task", kPayloadSchema);
  RETURN_IF_ERROR(object);
  TaskPayload payload;
  payload.command = read_command(*object);
  if (const json::value* const program = object->if_contains("program");
      program != nullptr && program->is_object()) {
    payload.gtest_program = read_command(program->get_object());
  }
  payload.case_name = text_of(*object, "case");
  payload.pytest_file = text_of(*object, "file");
  payload.pytest_test_name = text_of(*object, "test");
  payload.was_collected = bool_of(*object, "listed");
  const json::array& group = array_of(*object, "group");
  for (const json::value& each : group) {
    payload.grouped_tests.push_back(read_test(each.get_object()));
    RETURN_IF_ERROR(check_test(payload.grouped_tests.back(), group.size()));
  }
  payload.slots = count_of(*object, "slots", 1);
  payload.retries = count_of(*object, "retries", 0);
  payload.resources = read_resources(*object);
  payload.separates_stderr = bool_of(*object, "separate_errors");
  if (payload.command.argv.empty() && payload.gtest_program.argv.empty() &&
      payload.pytest_file.empty() && payload.grouped_tests.empty()) {
    return Status(Code::kInvalidArgument,
                  "the payload of the task has no \"command\" field; set it to a shell command or "
                  "a list of arguments");
  }
  return payload;
}

std::string keep_public_fields(std::string_view text) {
  const Result<json::object> object = client::parse_user_object(text);
  if (!object.ok()) {
    return std::string(text);
  }
  json::object kept;
  for (const char* const name : {"command", "input", "input_base64", "folder", "environment"}) {
    if (const json::value* const value = object->if_contains(name)) {
      kept[name] = *value;
    }
  }
  return json::serialize(kept);
}

std::string to_json(const RunPayload& run_payload) {
  json::object object;
  put(object, "folder", run_payload.folder);
  put(object, "environment", environment_object(encode_run_variables(run_payload)));
  put(object, "pytest", run_payload.pytest_command);
  put(object, "pytest_whole", run_payload.pytest_imports_all_files);
  if (run_payload.pytest_time_limit != Duration()) {
    object["pytest_time_limit_millis"] = run_payload.pytest_time_limit.millis();
  }
  put(object, "marker", run_payload.shared_folder_marker);
  put(object, "key", run_payload.secret_key);
  put(object, "drop_output_of_successes", run_payload.drops_output_of_successes);
  json::object setup;
  put(setup, "command", run_payload.setup.command);
  put(setup, "folder", run_payload.setup.folder);
  put(setup, "lock", run_payload.setup.lock_files);
  put(setup, "keep", run_payload.setup.outputs);
  put(object, "setup", std::move(setup));
  return json::serialize(object);
}

Result<RunPayload> parse_run_payload(std::string_view text) {
  RunPayload run_payload;
  if (text.empty()) {
    return run_payload;
  }
  const Result<json::object> object =
      parse_object(text, "the shared part of the run", kRunPayloadSchema);
  RETURN_IF_ERROR(object);
  run_payload.folder = text_of(*object, "folder");
  decode_run_variables(environment_lines(*object), run_payload);
  run_payload.pytest_command = strings_of(array_of(*object, "pytest"));
  run_payload.pytest_imports_all_files = bool_of(*object, "pytest_whole");
  run_payload.pytest_time_limit = Duration::millis(
      static_cast<int64_t>(runner::number_of(*object, "pytest_time_limit_millis")));
  run_payload.shared_folder_marker = text_of(*object, "marker");
  run_payload.secret_key = text_of(*object, "key");
  run_payload.drops_output_of_successes = bool_of(*object, "drop_output_of_successes");
  const json::object& setup = runner::object_of(*object, "setup");
  run_payload.setup = {text_of(setup, "command"), text_of(setup, "folder"),
                       strings_of(array_of(setup, "lock")), strings_of(array_of(setup, "keep"))};
  return run_payload;
}

namespace {

// Environment variables that are specific to the client's machine and are not forwarded to workers.
// A name that ends with an underscore matches all variables with that prefix.
constexpr std::string_view kMachineSpecificVariables[] = {
    "DISPLAY",        "HOSTNAME", "TMPDIR",        "SHLVL",    "_",        "TERM",
    "LINES",          "COLUMNS",  "INVOCATION_ID", "SSH_",     "DBUS_",    "XDG_RUNTIME_DIR",
    "XDG_SESSION_ID", "WAYLAND_", "SYSTEMD_",      "JOURNAL_", "QUORATE_", "MAKEFLAGS"};

bool is_machine_specific(std::string_view name) {
  return std::any_of(std::begin(kMachineSpecificVariables), std::end(kMachineSpecificVariables),
                     [name](std::string_view each) {
                       return each == name ||
                              (each.size() > 1 && each.ends_with('_') && name.starts_with(each));
                     });
}

bool is_in_name_list(std::string_view name, std::string_view names) {
  return (str_format(",{},", names)).contains(str_format(",{},", name));
}

}  // namespace

std::vector<std::string> environment_to_send(std::string_view selection) {
  std::vector<std::string> lines;
  for (const auto& [name, value] : system::inherited_environment()) {
    const bool is_wanted = selection == "all"
                               ? !is_machine_specific(name)
                               : selection != "none" && is_in_name_list(name, selection);
    if (is_wanted && is_utf8(name) && is_utf8(value)) {
      lines.push_back(str_format("{}={}", name, value));
    }
  }
  return lines;
}

namespace json = boost::json;
using client::get_bytes;
using client::put_bytes;
using runner::number_of;

namespace {

// This line is prepended to an encoded list of test results that had to be shortened.
constexpr std::string_view kPartialResultsPrefix = "partial\n";
constexpr size_t kShortTextBytes = 500;
// If the results are too large, only this many failed tests keep their message and output.
constexpr size_t kFailuresWithOutputMax = 20;

json::object attempt_object(const runner::Attempt& attempt, size_t text_bytes_max) {
  const runner::AttemptReport& report = attempt.report;
  json::object object = {{"outcome", static_cast<uint32_t>(report.outcome)},
                         {"micros", report.duration.micros()},
                         {"started", (attempt.started_at - Instant()).micros()},
                         {"slot", attempt.slot}};
  const std::pair<const char*, std::string_view> texts[] = {{"message", report.message},
                                                            {"detail", report.detail},
                                                            {"output", report.output},
                                                            {"place", report.location}};
  for (const auto& [name, text] : texts) {
    if (!text.empty()) {
      put_bytes(object, name, text.substr(0, text_bytes_max));
    }
  }
  return object;
}

runner::Attempt read_attempt(const json::object& object) {
  runner::Attempt attempt;
  const auto outcome = static_cast<size_t>(std::max(0.0, number_of(object, "outcome")));
  if (outcome < runner::kOutcomeCount) {
    attempt.report.outcome = static_cast<runner::Outcome>(outcome);
  } else {
    attempt.report.outcome = runner::Outcome::kFailed;
  }
  attempt.report.duration = Duration::micros(static_cast<int64_t>(number_of(object, "micros")));
  attempt.report.message = get_bytes(object, "message");
  attempt.report.detail = get_bytes(object, "detail");
  attempt.report.output = get_bytes(object, "output");
  attempt.report.location = get_bytes(object, "place");
  attempt.slot = static_cast<uint32_t>(std::max(0.0, number_of(object, "slot")));
  attempt.started_at =
      Instant() + Duration::micros(static_cast<int64_t>(number_of(object, "started")));
  return attempt;
}

std::string to_json_lines(std::span<const runner::TestResultRecord> records,
                          size_t text_bytes_max) {
  std::string text;
  for (const runner::TestResultRecord& record : records) {
    json::array attempts;
    for (const runner::Attempt& attempt : record.attempts) {
      attempts.push_back(attempt_object(attempt, text_bytes_max));
    }
    json::object object = {{"done", record.is_done}, {"attempts", std::move(attempts)}};
    put_bytes(object, "name", record.name);
    text += json::serialize(object) + "\n";
  }
  return text;
}

bool is_failed_or_unfinished(const runner::TestResultRecord& record) {
  return !record.is_done || record.has_failed();
}

void drop_long_texts(std::vector<runner::TestResultRecord>& records) {
  size_t failures = 0;
  for (runner::TestResultRecord& record : records) {
    if (is_failed_or_unfinished(record) && ++failures <= kFailuresWithOutputMax) {
      continue;
    }
    for (runner::Attempt& attempt : record.attempts) {
      attempt.report.message = attempt.report.detail = attempt.report.output = "";
      attempt.report.location.clear();
    }
  }
}

// Returns a single record that summarizes `records`.
runner::TestResultRecord summary_of(std::span<const runner::TestResultRecord> records) {
  runner::TestResultRecord summary = {
      str_format("{} and {} more tests", records.front().name.substr(0, kShortTextBytes),
                 records.size() - 1),
      std::vector<runner::Attempt>(1), true};
  if (std::ranges::any_of(records, is_failed_or_unfinished)) {
    summary.attempts[0].report.outcome = runner::Outcome::kFailed;
  }
  return summary;
}

}  // namespace

// Encodes test records, shrinking them in steps until they fit into a task result. Step 1 truncates
// messages and outputs. Step 2 keeps these texts only for the first failed tests. Step 3 moves the
// failed tests to the front, and replaces a growing tail of the list with one summary record. If
// the records had to be shrunk, the optional `full_records` receives their full text.
std::string pack_records(std::vector<runner::TestResultRecord> records, std::string* full_records) {
  std::string lines = to_json_lines(records, SIZE_MAX);
  std::optional<std::string> packed = pack_untruncated(lines);
  if (packed) {
    return *packed;
  }
  if (full_records != nullptr) {
    *full_records = std::move(lines);
  }
  for (size_t max = kPackedBytesMax / 8; !packed && max >= kShortTextBytes; max /= 4) {
    packed = pack_untruncated(std::string(kPartialResultsPrefix) + to_json_lines(records, max));
  }
  drop_long_texts(records);
  if (!packed) {
    packed = pack_untruncated(std::string(kPartialResultsPrefix) +
                              to_json_lines(records, kShortTextBytes));
  }
  std::stable_partition(records.begin(), records.end(), is_failed_or_unfinished);
  const std::span<const runner::TestResultRecord> all = records;
  for (size_t count = all.size() * 3 / 4; !packed; count = count * 3 / 4) {
    packed = pack_untruncated(
        std::string(kPartialResultsPrefix) + to_json_lines(all.first(count), kShortTextBytes) +
        to_json_lines(std::vector{summary_of(all.subspan(count))}, kShortTextBytes));
  }
  return *packed;
}

bool has_truncated_records(std::string_view packed) {
  return unpack(packed).starts_with(kPartialResultsPrefix);
}

std::vector<runner::TestResultRecord> unpack_records(std::string_view packed) {
  const std::string lines = unpack(packed);
  std::string_view text = lines;
  std::vector<runner::TestResultRecord> records;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    boost::system::error_code error;
    const json::value value = json::parse({text.data(), end}, error);
    text.remove_prefix(std::min(end + 1, text.size()));
    if (error || !value.is_object()) {
      continue;
    }
    runner::TestResultRecord& record = records.emplace_back();
    record.name = get_bytes(value.get_object(), "name");
    for (const json::value& each : runner::array_of(value.get_object(), "attempts")) {
      if (each.is_object()) {
        record.attempts.push_back(read_attempt(each.get_object()));
      }
    }
    record.is_done = runner::bool_of(value.get_object(), "done") && !record.attempts.empty();
  }
  return records;
}

}  // namespace quorate::worker
