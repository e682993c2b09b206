// SPDX-License-Identifier: Apache-2.0
// Arguments: parses the arguments of a command by its table of flags, and formats the help from the
// same table.
//
//   quorate kv put KEY VALUE --ttl 30s        flags anywhere, "--flag value" or "--flag=value"
//   quorate kv put -- --odd-key value         after "--" nothing is a flag
#pragma once

#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::cli {

struct FlagSpec {
  std::string_view name;        // "--ttl"
  std::string_view value_name;  // the placeholder in the help, such as "DURATION"; empty if none
  std::string_view help;
};

struct Arguments {
  std::vector<std::string> words;
  std::map<std::string, std::string, std::less<>> flags;
  std::optional<size_t> words_before_dashes;  // the number of words before "--", if that was given

  [[nodiscard]] bool has(std::string_view flag) const { return flags.contains(flag); }
  [[nodiscard]] std::optional<std::string> value(std::string_view flag) const;
};

// Splits `words` into flags and positional arguments. `command_flags` has the flags of this
// command, and `shared_flags` those that every command accepts.
[[nodiscard]] Result<Arguments> parse_arguments(const std::vector<std::string>& words,
                                                std::span<const FlagSpec> command_flags,
                                                std::span<const FlagSpec> shared_flags);
[[nodiscard]] std::string describe_flags(std::span<const FlagSpec> flags);

struct DurationLimits {
  Duration min = {};
  // The default of 100 years can be added to any time without overflow.
  Duration max = Duration::seconds(int64_t{36'500} * 86'400);
};
// Parses "1500ms", "30s", "10m", "2h", "7d", or a number of seconds. Errors name the flag.
[[nodiscard]] Result<Duration> parse_duration_flag(std::string_view text, std::string_view flag,
                                                   const DurationLimits& limits = {});

}  // namespace quorate::cli
