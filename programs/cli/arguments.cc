// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/arguments.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "programs/cli/table.h"

namespace quorate::cli {
namespace {

// The flags of 0.3.0 that have a new name.
constexpr std::pair<std::string_view, std::string_view> kRenamedFlags[] = {{"--with", "--contains"},
                                                                           {"--drop", "--delete"}};

const FlagSpec* find_flag(std::string_view name, std::span<const FlagSpec> flags) {
  for (const FlagSpec& flag : flags) {
    if (flag.name == name) {
      return &flag;
    }
  }
  return nullptr;
}

Status unknown_flag_error(std::string_view name, std::span<const FlagSpec> command_flags,
                          std::span<const FlagSpec> shared_flags) {
  std::vector<std::string_view> known;
  for (const std::span<const FlagSpec> flags : {command_flags, shared_flags}) {
    for (const FlagSpec& flag : flags) {
      known.push_back(flag.name);
    }
  }
  std::string_view suggestion = closest_match(name, known);
  for (const auto& [former, current] : kRenamedFlags) {
    if (name == former && find_flag(current, command_flags) != nullptr) {
      suggestion = current;
    }
  }
  return Status(Code::kInvalidArgument,
                str_format("no such flag: {}{}", name,
                           suggestion.empty() ? "" : str_format("; did you mean {}?", suggestion)));
}

// The values of a repeated list flag are concatenated. For any other flag the last value wins, so
// that users can override the flags of an alias or a script.
Status set_flag(const FlagSpec& flag, std::string_view value, Arguments& arguments) {
  // An empty value probably comes from an unset shell variable. It is rejected, because an empty
  // prefix, for example, would select all keys.
  if (value.empty()) {
    return Status(Code::kInvalidArgument, str_format("the value of {} is empty", flag.name));
  }
  std::string& stored = arguments.flags[std::string(flag.name)];
  const bool appends = flag.value_name.ends_with(",...") && !stored.empty();
  stored = (appends ? stored + "," : "") + std::string(value);
  return Status::success();
}

}  // namespace

std::optional<std::string> Arguments::value(std::string_view flag) const {
  const auto at = flags.find(flag);
  if (at == flags.end()) {
    return std::nullopt;
  }
  return at->second;
}

Result<Arguments> parse_arguments(const std::vector<std::string>& words,
                                  std::span<const FlagSpec> command_flags,
                                  std::span<const FlagSpec> shared_flags) {
  Arguments arguments;
  for (size_t i = 0; i < words.size(); ++i) {
    const std::string& word = words[i];
    if (word == "--") {
      arguments.words_before_dashes = arguments.words.size();
      arguments.words.insert(arguments.words.end(), words.begin() + static_cast<long>(i) + 1,
                             words.end());
      return arguments;
    }
    // Words with a single dash are arguments, such as "-" for standard input or the number "-5".
    // The only short flags are -h and -f.
    if (!word.starts_with("--") && word != "-h" && word != "-f") {
      arguments.words.push_back(word);
      continue;
    }
    const size_t equals = word.find('=');
    std::string name;
    if (word == "-h") {
      name = "--help";
    } else if (word == "-f") {
      name = "--file";
    } else {
      name = word.substr(0, equals);
    }
    const FlagSpec* flag = find_flag(name, command_flags);
    if (flag == nullptr) {
      flag = find_flag(name, shared_flags);
    }
    if (flag == nullptr) {
      return unknown_flag_error(name, command_flags, shared_flags);
    }
    if (flag->value_name.empty() != (equals == std::string::npos) && flag->value_name.empty()) {
      return Status(Code::kInvalidArgument, name + " takes no value");
    }
    if (flag->value_name.empty()) {
      arguments.flags[name] = "";
    } else if (equals != std::string::npos) {
      RETURN_IF_ERROR(set_flag(*flag, word.substr(equals + 1), arguments));
    } else if (i + 1 < words.size()) {
      RETURN_IF_ERROR(set_flag(*flag, words[++i], arguments));
    } else {
      return Status(Code::kInvalidArgument, name + " needs a value");
    }
  }
  return arguments;
}

std::string describe_flags(std::span<const FlagSpec> flags) {
  std::string text;
  for (const FlagSpec& flag : flags) {
    std::string left_column = "  " + std::string(flag.name);
    left_column.append(flag.value_name.empty() ? "" : " ").append(flag.value_name);
    text += format_help_entry(std::move(left_column), flag.help, 26);
  }
  return text;
}

Result<Duration> parse_duration_flag(std::string_view text, std::string_view flag,
                                     const DurationLimits& limits) {
  const std::optional<Duration> duration = parse_duration(text, DurationSyntax::kArgument);
  if (duration.has_value() && *duration > limits.max) {
    return Status(Code::kInvalidArgument,
                  str_format("{} must be at most {}d", flag, limits.max.millis() / 86'400'000));
  }
  if (!duration.has_value() || *duration < limits.min) {
    return Status(Code::kInvalidArgument,
                  std::string(flag) + " must be a duration such as 1500ms, 30s or 10m");
  }
  return *duration;
}

}  // namespace quorate::cli
