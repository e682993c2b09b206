// SPDX-License-Identifier: Apache-2.0
#include "redis/command.h"

#include <algorithm>
#include <array>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "redis/families.h"
#include "state/decimal.h"
#include "state/machine.h"

namespace quorate::redis {
namespace {

constexpr size_t kQuotedBytesMax = 128;

// A hash table of commands with linear probing. A lookup must be fast, because every replica looks
// up each command that it applies. Lookups therefore neither copy nor allocate.
class CommandIndex {
 public:
  CommandIndex() {
    for (const std::span<const Command> family :
         {string_commands(), key_commands(), bit_commands(), hyperloglog_commands(),
          hash_commands(), hash_ttl_commands(), set_commands(), sort_commands(), list_commands(),
          sorted_set_commands(), geo_commands(), stream_commands(), script_commands(),
          pubsub_commands(), server_commands(), versioned_commands()}) {
      for (const Command& command : family) {
        const size_t slot = slot_of(command.name);
        ASSERT(slots_[slot] == nullptr, "duplicate command name");
        slots_[slot] = commands_.emplace_back(&command);
      }
    }
    ASSERT(commands_.size() < kSlotCount / 2);
  }

  [[nodiscard]] const Command* find(std::string_view name) const {
    if (name.size() > kNameBytesMax) {
      return nullptr;
    }
    return slots_[slot_of(name)];
  }
  [[nodiscard]] std::span<const Command* const> all() const { return commands_; }

 private:
  static constexpr size_t kSlotCount = 1024;
  static constexpr size_t kNameBytesMax = 32;
  // Setting this bit makes the hash ignore the case of ASCII letters, without a branch.
  static constexpr uint8_t kLowerCaseBit = 'a' - 'A';

  // Returns the slot that holds the name, or the empty slot where it belongs.
  [[nodiscard]] size_t slot_of(std::string_view name) const {
    size_t slot = 0;
    for (const char letter : name) {
      slot = slot * 31 + (static_cast<uint8_t>(letter) | kLowerCaseBit);
    }
    for (slot %= kSlotCount;
         slots_[slot] != nullptr && !equals_ignore_case(name, slots_[slot]->name);) {
      slot = (slot + 1) % kSlotCount;
    }
    return slot;
  }

  std::array<const Command*, kSlotCount> slots_{};
  std::vector<const Command*> commands_;
};

inline const CommandIndex& command_index() {
  static const CommandIndex kCommandIndex;
  return kCommandIndex;
}

// Quotes a word for an error message. Redis formats the word as a C string, so we also cut it at
// the first zero byte.
std::string quote_truncated(std::string_view word, size_t bytes_max) {
  return "'" + std::string(word.substr(0, std::min(word.find('\0'), bytes_max))) + "'";
}

}  // namespace

std::span<const Command* const> commands() { return command_index().all(); }

const Command* find_command(std::string_view name) { return command_index().find(name); }

const Command* find_command(Arguments arguments, std::string& error) {
  const Command* const command = find_command(arguments.front());
  if (command == nullptr) {
    error = unknown_command_error(arguments);
    return nullptr;
  }
  if (!has_arity(command->arity, arguments)) {
    error = wrong_arity_error(command->name);
    return nullptr;
  }
  if (command->subcommands.empty()) {
    return command;
  }
  for (const Command& subcommand : command->subcommands) {
    if (equals_ignore_case(arguments[1], subcommand.name)) {
      if (has_arity(subcommand.arity, arguments)) {
        return &subcommand;
      }
      error = wrong_arity_error(std::string(command->name) + "|" + std::string(subcommand.name));
      return nullptr;
    }
  }
  error = unknown_subcommand_error(arguments);
  return nullptr;
}

std::string level_error(const Command& command, Arguments arguments, uint8_t active_level) {
  const uint8_t required_level = command.level.required_for(arguments);
  if (required_level <= active_level) {
    return {};
  }
  const std::string_view subject_prefix =
      command.level.number() > active_level ? "'" : "an option of '";
  return "ERR " + state::not_finalized_error(std::string(subject_prefix).append(command.name) + "'",
                                             required_level);
}

// Returns the name of the first command or subcommand that does not exist at format level `level`.
// Options are not checked. This must be fast: every replica calls it for each command it applies.
[[gnu::flatten]] std::optional<std::string> first_unknown_command(std::string_view commands,
                                                                  uint8_t level) {
  CommandFinder finder;
  for (Reader reader(commands); reader.remaining() > 0;) {
    const uint64_t count = reader.count(1);
    const std::string_view name = reader.bytes();
    std::string_view subcommand;
    if (count > 1) {
      subcommand = reader.bytes();
    }
    for (uint64_t at = 2; at < count; ++at) {
      (void)reader.bytes();
    }
    if (count == 0 || !reader.ok()) {
      break;  // read_command() stops at the same place
    }
    const Command* const command = finder.find(name);
    if (command == nullptr || command->level.number() > level) {
      return quote_truncated(name, kQuotedBytesMax);
    }
    if (!command->subcommands.empty() && count > 1) {
      const auto matches_subcommand = [&](const Command& candidate) {
        return equals_ignore_case(subcommand, candidate.name) && candidate.level.number() <= level;
      };
      if (std::ranges::none_of(command->subcommands, matches_subcommand)) {
        return quote_truncated(std::string(command->name).append(" ").append(subcommand),
                               kQuotedBytesMax);
      }
    }
  }
  return std::nullopt;
}

std::string wrong_arity_error(std::string_view name) {
  return str_format("ERR wrong number of arguments for '{}' command", name);
}

std::string unknown_command_error(Arguments arguments) {
  std::string arguments_text;
  for (size_t at = 1; at < arguments.size() && arguments_text.size() < kQuotedBytesMax; ++at) {
    arguments_text += quote_truncated(arguments[at], kQuotedBytesMax - arguments_text.size()) + " ";
  }
  return str_format("ERR unknown command {}, with args beginning with: {}",
                    quote_truncated(arguments[0], kQuotedBytesMax), arguments_text);
}

std::string unknown_subcommand_error(Arguments arguments) {
  return str_format("ERR unknown subcommand {}. Try {} HELP.",
                    quote_truncated(arguments[1], kQuotedBytesMax), upper_case(arguments[0]));
}

bool has_option(Arguments arguments, size_t first, std::string_view lower_word) {
  // Most calls have no options at all.
  return arguments.size() > first &&
         std::ranges::any_of(arguments.subspan(first), [lower_word](std::string_view word) {
           return equals_ignore_case(word, lower_word);
         });
}

namespace {

// Parses an offset. Returns UINT64_MAX if it is invalid or negative.
uint64_t parse_offset(std::string_view word) {
  int64_t number = 0;
  const bool is_offset = state::parse_int64(word, number) && number >= 0;
  if (is_offset) {
    return static_cast<uint64_t>(number);
  }
  return UINT64_MAX;
}

// Returns the number of zeros that pad a string up to `offset`. An offset beyond the size limit of
// a value gives 0, because the command is then refused before it writes anything.
uint64_t padding_bytes(uint64_t size, uint64_t offset) {
  if (offset > limits::kValueBytesMax) {
    return 0;
  }
  return std::max(size, offset) - size;
}

}  // namespace

uint64_t setrange_padding_bytes(Arguments arguments, uint64_t size) {
  return padding_bytes(size, parse_offset(arguments[2]));
}

uint64_t setbit_padding_bytes(Arguments arguments, uint64_t size) {
  return padding_bytes(size, parse_offset(arguments[2]) / 8);
}

CopyEstimator Command::copy_estimator() const {
  static constexpr std::string_view kNonStringGroups[] = {"list",   "hash", "set",   "sorted-set",
                                                          "stream", "geo",  "pubsub"};
  if (keys.copy_estimator != nullptr) {
    return keys.copy_estimator;
  }
  const bool copies_value = may_change_state() && std::ranges::find(kNonStringGroups, group) ==
                                                      std::end(kNonStringGroups);
  return copies_value ? all_copied : nothing_copied;
}

void Command::add_keys(Arguments arguments, KeyUses& uses) const {
  if (keys.find_keys != nullptr) {
    return keys.find_keys(arguments, uses);
  }
  uint8_t required_rights = kReadWrite;
  if ((flags & kWrite) == 0) {
    required_rights = rights::kRead;
  } else if ((flags & kBlindWrite) != 0) {
    required_rights = rights::kWrite;
  }
  const auto count = static_cast<int>(arguments.size());
  const int last = std::min(keys.last < 0 ? count + keys.last : keys.last, count - 1);
  if (keys.last < 0 && uses.empty()) {
    uses.reserve(arguments.size());  // growing to a million keys would block the event loop longer
  }
  for (int at = keys.first; at > 0 && at <= last; at += keys.step) {
    uses.push_back({arguments[static_cast<size_t>(at)], required_rights});
  }
}

void add_numkeys_keys(Arguments arguments, size_t at, uint8_t rights, KeyUses& uses) {
  int64_t count = 0;
  if (at < arguments.size() && state::parse_int64(arguments[at], count) && count > 0 &&
      static_cast<uint64_t>(count) < arguments.size() - at) {
    if (uses.size() <= 1) {
      uses.reserve(arguments.size());  // as in Command::add_keys()
    }
    for (const std::string_view key : arguments.subspan(at + 1, static_cast<size_t>(count))) {
      uses.push_back({key, rights});
    }
  }
}

void append_command(Arguments arguments, std::string& out) {
  Writer writer(out);
  writer.varint(arguments.size());
  for (const std::string_view word : arguments) {
    writer.bytes(word);
  }
}

// This is flattened because it runs several times for each command. In a unity build, GCC reaches
// its limit on inlining before it gets here, and then calls even string_view::substr().
[[gnu::flatten]] bool read_command(Reader& reader, std::vector<std::string_view>& words,
                                   size_t prefix_words) {
  if (reader.remaining() == 0) {
    return false;
  }
  words.resize(prefix_words + reader.count(1));
  for (std::string_view& word : std::span(words).subspan(prefix_words)) {
    word = reader.bytes();
  }
  if (words.size() == prefix_words) {
    reader.fail();
  }
  return reader.ok();
}

}  // namespace quorate::redis
