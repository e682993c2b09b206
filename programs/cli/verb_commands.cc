// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/verb_commands.h"

#include <algorithm>
#include <array>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <deque>
#include <string>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "verb/schema.h"
#include "verb/service_info.h"

namespace quorate::cli {

namespace json = boost::json;
using verb::FieldInfo;
using verb::FieldType;

struct VerbCommand {
  std::string_view service;
  const verb::VerbInfo* verb = nullptr;
  verb::HttpRoute route = {};
  std::vector<FieldInfo> fields = {};
  std::string name = {};
  std::string usage = {};
  std::string help = {};
  std::deque<std::string> texts = {};  // owns the strings that `flags` refer to
  std::vector<FlagSpec> flags = {};
};

namespace {

// The Redis commands that have another name on the command line. A row without a service applies to
// all services.
constexpr std::pair<std::string_view, std::string_view> kShellAliases[] = {
    {"cache.drop", "delete-region"},  // "cache delete" deletes keys
    {"drop", "delete"},
    {"getmany", "get-many"},
    {"putmany", "put-many"},
    {"resetfence", "reset-fence"}};

constexpr FlagSpec kFenceFlag = {"--fence", "LOCK=TOKEN",
                                 "reject the write if a later holder of the lock has written here"};
constexpr FlagSpec kDomainFlag = {"--fence-domain", "N",
                                  "the domain of the lock in --fence (default: 0)"};

std::string_view name_of(std::string_view service, const verb::Verb& verb) {
  const std::string_view name = verb::command_name_of(verb);
  const std::string full_name = str_format("{}.{}", service, name);
  for (const auto& [redis_name, shell_name] : kShellAliases) {
    if (redis_name == full_name || redis_name == name) {
      return shell_name;
    }
  }
  return name;
}

std::string_view value_placeholder(const FieldInfo& field) {
  switch (field.type) {
    case FieldType::kNumber: return "N";
    case FieldType::kDuration: return "DURATION";
    case FieldType::kFlag: return field.is_optional ? "YES|NO" : "";
    default: return "TEXT";
  }
}

// Returns the placeholder of a field in the usage line, such as "RECEIPT..." for the list
// "receipts".
std::string placeholder_of(const FieldInfo& field) {
  std::string name(field.name);
  const bool is_list = field.type == FieldType::kList;
  if (is_list && name.ends_with("ies")) {
    name.replace(name.size() - 3, 3, "y");
  } else if (is_list && name.ends_with('s')) {
    name.pop_back();
  }
  std::transform(name.begin(), name.end(), name.begin(), [](char c) {
    return c >= 'a' && c <= 'z' ? static_cast<char>(c - 'a' + 'A') : c;
  });
  return name + (is_list ? "..." : "");
}

std::string example_word(const FieldInfo& field) {
  std::string text = verb::example_of(
      field.type == FieldType::kList && !field.items.empty() ? field.items.front() : field);
  std::erase(text, '"');
  if (!text.contains(' ')) {
    return text;
  }
  return str_format("'{}'", text);
}

// Returns a flag and a value to append to the example in a command's help. Only commands that
// change settings (PUT) get one, because their example would do nothing without a flag.
std::string example_setting(const VerbCommand& command) {
  const auto setting = std::ranges::find_if(command.fields, [](const FieldInfo& field) {
    return !field.is_required && !field.rule->example.empty();
  });
  const bool has_example_setting = command.route.method == "PUT" && setting != command.fields.end();
  if (!has_example_setting) {
    return "";
  }
  return str_format(" {} {}", flag_name_of(*setting), example_word(*setting));
}

// Turns the sentence that describes a field into a phrase for the help of its flag: "Time to wait
// (10s)." becomes "time to wait (10s)".
std::string sentence_to_phrase(std::string_view text) {
  std::string words(text);
  // Keep the capital letter of an abbreviation such as TTL.
  const bool is_abbreviation = words.size() > 1 && words[1] >= 'A' && words[1] <= 'Z';
  if (!is_abbreviation && !words.empty() && words[0] >= 'A' && words[0] <= 'Z') {
    words[0] = static_cast<char>(words[0] - 'A' + 'a');
  }
  words.resize(words.size() - (words.ends_with('.') ? 1 : 0));
  return words;
}

void fill_help_and_flags(VerbCommand& command) {
  command.help = str_format("{}Example:\n  quorate {} {}", wrapped(command.verb->verb.details),
                            command.service, command.name);
  for (const FieldInfo& field : command.fields) {
    if (field.is_required) {
      if (!command.usage.empty()) {
        command.usage += " ";
      }
      command.usage += placeholder_of(field);
      command.help += " " + example_word(field);
    } else {
      command.flags.push_back(make_flag_spec(field, command.texts));
    }
  }
  command.help += example_setting(command);
  if (command.verb->can_be_fenced) {
    command.flags.insert(command.flags.end(), {kFenceFlag, kDomainFlag});
  }
}

// Returns true if any of a request's fields is a list of structs. Such a list cannot be written on
// a command line, so no subcommand is generated for the request.
bool has_struct_list_field(const std::vector<FieldInfo>& fields) {
  return std::ranges::any_of(fields, [](const FieldInfo& field) {
    return !field.items.empty() && !field.items.front().name.empty();
  });
}

// ---- from the command line to a request ---------------------------------------------------------

Status put_flag(const FieldInfo& field, const std::string& flag, const std::string& value,
                json::object& body) {
  const json::string_view name(field.name.data(), field.name.size());
  if (field.type == FieldType::kNumber) {
    const Result<uint64_t> number = parse_unsigned_flag(value, flag);
    RETURN_IF_ERROR(number);
    body[name] = *number;
  } else if (field.type != FieldType::kFlag) {
    put_bytes(body, std::string(field.name), value);
  } else if (!field.is_optional || value == "yes" || value == "no") {
    body[name] = !field.is_optional || value == "yes";
  } else {
    return Status(Code::kInvalidArgument, flag + " must be yes or no");
  }
  return Status::success();
}

// Builds the HTTP request from the command line: its path, its query string and its JSON body.
Status build_request(const VerbCommand& command, const CommandContext& context,
                     client::HttpRequest& request) {
  const Arguments& arguments = context.arguments();
  json::object body;
  std::string path = command.route.pattern;
  size_t argument_index = 0;
  for (const FieldInfo& field : command.fields) {
    const std::string flag = flag_name_of(field);
    if (command.route.has_path_parameter(field.name)) {
      const size_t begin = path.find('{');
      const size_t end = path.find('}');
      path.replace(begin, end + 1 - begin, percent_encode(arguments.words[argument_index++]));
    } else if (field.is_required && field.type == FieldType::kList) {
      json::array items;
      for (; argument_index < arguments.words.size(); ++argument_index) {
        items.emplace_back(arguments.words[argument_index]);
      }
      body[json::string_view(field.name.data(), field.name.size())] = std::move(items);
    } else if (field.is_required) {
      RETURN_IF_ERROR(
          put_flag(field, placeholder_of(field), arguments.words[argument_index++], body));
    } else if (!command.route.is_query_parameter(field) && arguments.has(flag)) {
      RETURN_IF_ERROR(put_flag(field, flag, arguments.value(flag).value_or(""), body));
    }
  }
  UrlBuilder url(std::move(path));
  for (const FieldInfo& field : command.fields) {
    if (command.route.is_query_parameter(field) && !field.is_required &&
        arguments.has(flag_name_of(field))) {
      url.add(field.name,
              value_placeholder(field).empty() ? "true" : *arguments.value(flag_name_of(field)));
    }
  }
  url.add_flag(arguments, "--fence", "fence").add_flag(arguments, "--fence-domain", "fence_domain");
  request.method = std::string(command.route.method);
  request.target = url.text();
  request.body = body.empty() ? "" : json::serialize(body);
  return Status::success();
}

// ---- from an answer to a line -------------------------------------------------------------------

// Expands a template with the fields of the answer. "{count}" becomes the value of that field, and
// "{created?made:changed}" chooses a word by a boolean field. "(s)" becomes "s", or nothing if the
// text has the number 1.
std::string expand_template(std::string_view pattern, const json::object& answer) {
  std::string text;
  while (!pattern.empty()) {
    const size_t begin = std::min(pattern.find('{'), pattern.size());
    text.append(pattern.substr(0, begin));
    pattern.remove_prefix(begin);
    if (pattern.empty()) {
      break;
    }
    const size_t end = pattern.find('}');
    std::string_view name = pattern.substr(1, end - 1);
    pattern.remove_prefix(end + 1);
    const size_t question_mark = name.find('?');
    std::string_view choice;
    if (question_mark != std::string_view::npos) {
      choice = name.substr(question_mark + 1);
    }
    name = name.substr(0, question_mark);
    if (choice.empty()) {
      const json::value* const value = answer.if_contains({name.data(), name.size()});
      if (value != nullptr) {
        if (value->is_string()) {
          text += std::string(value->get_string());
        } else {
          text += json::serialize(*value);
        }
      }
    } else {
      const size_t colon = choice.find(':');
      text.append(get_flag(answer, name) ? choice.substr(0, colon) : choice.substr(colon + 1));
    }
  }
  if (const size_t plural = text.find("(s)"); plural != std::string::npos) {
    text.replace(plural, 3, !text.contains(" 1 ") ? "s" : "");
  }
  return text + "\n";
}

// Formats the fields of the answer as a table, in which "lease_left_ms": 4200 becomes "lease left
// 4200 ms". Absolute timestamps are omitted, because the answer also gives them as relative times.
std::string format_fields(const json::object& answer) {
  // A number of milliseconds above this limit (31 years) is a Unix timestamp, not a duration.
  constexpr uint64_t kDurationMillisMax = 1'000'000'000'000;
  std::vector<std::vector<std::string>> rows;
  for (const auto& field : answer) {
    const json::value& value = field.value();
    const std::string key(field.key());
    std::string name = key;
    const bool is_time = name.ends_with("_ms");
    if (is_time && get_number(answer, key) > kDurationMillisMax) {
      continue;
    }
    name.resize(name.size() - (is_time ? 3 : 0));
    std::replace(name.begin(), name.end(), '_', ' ');
    if (value.is_string()) {
      rows.push_back({name, std::string(value.get_string())});
    } else if (is_time) {
      rows.push_back({name, format_duration(get_number(answer, key))});
    } else {
      rows.push_back({name, json::serialize(value)});
    }
  }
  return table(rows);
}

// Prints the items that the request could not process. `verb.undone` names the response field that
// lists them. Returns true if there are such items, in which case the command fails.
bool report_unprocessed(const verb::Verb& verb, const json::object& answer,
                        CommandContext& context) {
  const json::array& unprocessed = get_list(answer, verb.unprocessed_field);
  for (const json::value& item : unprocessed) {
    context.io().error(str_format("{}: {}\n", verb.unprocessed_field, item.as_string()));
  }
  return !unprocessed.empty();
}

}  // namespace

std::string flag_name_of(const FieldInfo& field) {
  if (field.name == "drop") {
    return "--delete";
  }
  std::string name = "--" + std::string(field.name);
  std::replace(name.begin(), name.end(), '_', '-');
  return name;
}

FlagSpec make_flag_spec(const FieldInfo& field, std::deque<std::string>& texts) {
  return {texts.emplace_back(flag_name_of(field)), value_placeholder(field),
          texts.emplace_back(sentence_to_phrase(field.rule->text))};
}

std::string summary_text_of(const verb::Verb& verb, const json::object& answer) {
  if (verb.cli_text.empty()) {
    return format_fields(answer);
  }
  return expand_template(verb.cli_text, answer);
}

ExitCode run_verb(const VerbCommand& command, CommandContext& context) {
  client::HttpRequest request;
  if (const Status status = build_request(command, context, request); !status.ok()) {
    return context.usage_error(status.message());
  }
  const verb::Verb& verb = command.verb->verb;
  const Result<client::HttpResponse> response =
      command.verb->is_query ? context.call(std::move(request)) : context.write(std::move(request));
  const ExitCode exit = print_response(
      context, response,
      [&verb](const json::object& response_json) { return summary_text_of(verb, response_json); });
  const bool has_unprocessed = report_unprocessed(verb, response_object(response), context);
  return exit == ExitCode::kDone && has_unprocessed ? ExitCode::kRefused : exit;
}

std::vector<Command> verb_commands(const verb::ServiceInfo& service,
                                   std::span<const Command> overrides) {
  static std::deque<VerbCommand> storage;
  std::vector<Command> commands(overrides.begin(), overrides.end());
  for (const verb::VerbInfo& info : service.verbs()) {
    const std::string_view name = name_of(service.name.singular, info.verb);
    std::vector<FieldInfo> fields = verb::fields_of(info);
    if (!verb::has_command_name(info.verb) || info.verb.audience != verb::Audience::kUsers ||
        has_struct_list_field(fields) || std::ranges::count(commands, name, &Command::name) != 0) {
      continue;
    }
    const auto required_count =
        static_cast<size_t>(std::ranges::count(fields, true, &FieldInfo::is_required));
    VerbCommand& verb =
        storage.emplace_back(VerbCommand{.service = service.name.singular,
                                         .verb = &info,
                                         .route = verb::http_route_of(service.name, info),
                                         .fields = std::move(fields),
                                         .name = std::string(name)});
    fill_help_and_flags(verb);
    const bool is_variadic = verb.usage.ends_with("...");
    commands.push_back(
        {verb.name, verb.usage, info.verb.text, verb.help, verb.flags, required_count,
         is_variadic ? required_count + limits::kBatchItemsMax : required_count, nullptr, &verb});
  }
  return commands;
}

}  // namespace quorate::cli
