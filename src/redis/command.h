// SPDX-License-Identifier: Apache-2.0
// Command: an entry in the table of Redis data commands, with its name, arity, flags, key positions
// and implementation. The same implementation serves plain calls, transactions and scripts.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/codec.h"

namespace quorate::redis {

class Call;

// The words of a command; the first is its name.
using Arguments = std::span<const std::string_view>;

enum CommandFlag : uint32_t {
  // COMMAND reports these flags under their Redis names.
  kWrite = 1u << 0,
  kReadOnly = 1u << 1,
  kDenyOom = 1u << 2,  // may make the state larger
  kFast = 1u << 3,
  kAdmin = 1u << 4,
  kNoAuth = 1u << 5,
  kLoading = 1u << 6,
  kStale = 1u << 7,
  kNoScript = 1u << 8,
  kNoMulti = 1u << 9,
  kAllowBusy = 1u << 10,
  kBlocking = 1u << 11,      // may call Call::block()
  kMayReplicate = 1u << 12,  // changes the state, but no key by itself: PUBLISH, EVAL

  // The remaining flags do not exist in Redis.
  //
  // kBlindWrite: the reply reveals no stored value, so a client needs no read permission.
  kBlindWrite = 1u << 13,
  kAllKeys = 1u << 14,           // needs permission for all keys of the keyspace: KEYS, FLUSHDB
  kRunsInEveryGroup = 1u << 15,  // runs in each group of the keyspace: SCRIPT LOAD
  // An internal command, which clients cannot call. Its name begins with an underscore.
  kInternal = 1u << 16,
  // The command depends on Lua or libm, so replicas might compute different results. Only the
  // leader runs the command, and the log stores the resulting write commands (speculative
  // execution). The command must therefore make all its changes through Call::run_nested().
  kSpeculative = 1u << 17,
  // These tell a connection how to route the command.
  kRunsLua = 1u << 18,           // only the leader can run it, even if it only reads
  kStopsScript = 1u << 19,       // is served even while a script is running: SCRIPT KILL
  kConvertibleToPut = 1u << 20,  // SET: without options, it can be sent as the faster kv::Put
  // The command may read keys that are not among its arguments, as SORT_RO does with BY or GET. The
  // client's rights (ClientAccess) must be sent along, so that those keys can be checked.
  kReadsOtherKeys = 1u << 21,
  kSelectsDb = 1u << 22,  // changes the database of the connection
  kDangerous = 1u << 23,  // a grant can deny it (rights::kDangerous): KEYS, FLUSHALL
  kFirstFrontendFlag = 1u << 24,
};
inline constexpr uint32_t kWriteDenyOom = kWrite | kDenyOom;
inline constexpr uint32_t kWriteDenyOomFast = kWriteDenyOom | kFast;
inline constexpr uint32_t kReadFast = kReadOnly | kFast;

// True for a command that removes all keys or all scripts. The audit log records it.
[[nodiscard]] constexpr bool is_destructive(uint32_t flags) {
  return (flags & kDangerous) != 0 && (flags & kAllKeys) != 0 &&
         (flags & (kWrite | kMayReplicate)) != 0;
}

// Returns the categories (base/caller.h) by which a grant can deny a command. Every command of the
// group "scripting" has kNoScript, except HELP, so a single test rules out the common commands.
[[nodiscard]] constexpr uint8_t deniable_categories(uint32_t flags, std::string_view group) {
  if ((flags & (kDangerous | kNoScript)) == 0) [[likely]] {
    return 0;
  }
  return ((flags & kDangerous) != 0 ? rights::kDangerous : 0) |
         (group == "scripting" ? rights::kScripting : 0);
}

// A key that a command uses, and the rights (base/caller.h) that the client needs on that key.
struct KeyUse {
  std::string_view key;
  uint8_t rights;
};
using KeyUses = std::vector<KeyUse>;
inline constexpr uint8_t kReadWrite = rights::kRead | rights::kWrite;

// Counts key lookups, for keyspace_hits and keyspace_misses in INFO.
struct LookupCounters {
  uint64_t hits = 0;
  uint64_t misses = 0;

  void operator+=(const LookupCounters& other) {
    hits += other.hits;
    misses += other.misses;
  }
  bool operator==(const LookupCounters&) const = default;
};

// How often scripts have called one command, for INFO commandstats and the audit log.
struct ScriptCallCount {
  std::string_view name = {};
  std::string_view subcommand = {};  // empty if the command has none
  uint64_t executed = 0;
  uint64_t failed = 0;  // of those that were executed
  uint64_t denied = 0;  // not executed, because the user lacks a right

  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("subcommand", self.subcommand);
    io("executed", self.executed);
    io("failed", self.failed);
    io("denied", self.denied);
  }
  bool operator==(const ScriptCallCount&) const = default;
};

// Estimates how many bytes a command copies, within the state or into its reply, if one of its keys
// holds a string of `size` bytes. A node uses the estimate to throttle expensive commands.
using CopyEstimator = uint64_t (*)(Arguments arguments, uint64_t size);
[[nodiscard]] inline uint64_t nothing_copied(Arguments, uint64_t) { return 0; }
[[nodiscard]] inline uint64_t all_copied(Arguments, uint64_t size) { return size; }
// True if an argument at position `first` or later equals `lower_word`, ignoring case.
[[nodiscard]] bool has_option(Arguments arguments, size_t first, std::string_view lower_word);
// Estimates the bytes copied by a command such as SET, which copies the old value only if the
// option GET is given. The options begin at argument kFirstOption.
template <size_t kFirstOption>
[[nodiscard]] uint64_t copied_if_get_option(Arguments arguments, uint64_t size) {
  return has_option(arguments, kFirstOption, "get") ? size : 0;
}
// These estimate how many bytes SETRANGE and SETBIT write to pad the string with zeros, up to
// the offset in their second argument.
[[nodiscard]] uint64_t setrange_padding_bytes(Arguments arguments, uint64_t size);
[[nodiscard]] uint64_t setbit_padding_bytes(Arguments arguments, uint64_t size);

// Describes which arguments of a command are keys, as in the reply of Redis's COMMAND.
struct KeyPositions {
  int first = 0;  // position among the arguments; 0: none
  int last = 0;   // negative: counted from the end
  int step = 0;
  // An optional function that appends each key of the command, and the rights needed on that key,
  // to `uses`. Set `find_keys` if the key positions depend on other arguments, or if the keys need
  // different rights. The function must tolerate any arguments of the right arity; the command
  // itself rejects malformed arguments.
  void (*find_keys)(Arguments arguments, KeyUses& uses) = nullptr;
  CopyEstimator copy_estimator = nullptr;  // null: see Command::copy_estimator()
  // True for a command like LMOVE, which mostly moves or delivers existing data, but may need a
  // little more memory, for example for the name of a new key. A node at its memory limit still
  // accepts such a command, until it has also used up its memory reserve.
  bool uses_memory_reserve = false;

  [[nodiscard]] constexpr KeyPositions with_copy_estimator(CopyEstimator estimate) const {
    return {first, last, step, find_keys, estimate, uses_memory_reserve};
  }
  [[nodiscard]] constexpr KeyPositions using_memory_reserve() const {
    return {first, last, step, find_keys, copy_estimator, true};
  }
};
inline constexpr KeyPositions kNoKey = {};
inline constexpr KeyPositions kOneKey = {1, 1, 1};
inline constexpr KeyPositions kEachKey = {1, -1, 1};
// A helper for KeyPositions::find_keys, for arguments of the form "numkeys key [key ...]" as in
// EVAL. `at` is the position of numkeys.
void add_numkeys_keys(Arguments arguments, size_t at, uint8_t rights, KeyUses& uses);

// The format level (state::kFormatLevel) of the release that added a command or an option.
// It has no default constructor, so a row of the table that omits its level does not compile.
class FormatLevel {
 public:
  // Returns the format level that the newest option in `arguments` needs. The function must
  // tolerate any arguments of the right arity.
  using LevelFromOptions = uint8_t (*)(Arguments arguments);

  constexpr explicit FormatLevel(uint8_t number, LevelFromOptions level_from_options = nullptr)
      : number_(number), level_from_options_(level_from_options) {}
  // Use this for a command that gained options in a later release. `options` returns the format
  // level that a call's options need. The command must treat them as unknown while
  // BatchContext::level is lower, so that old and new replicas both reject them until the cluster
  // is upgraded.
  [[nodiscard]] constexpr FormatLevel with_option_levels(LevelFromOptions options) const {
    return FormatLevel(number_, options);
  }

  [[nodiscard]] constexpr uint8_t number() const { return number_; }
  [[nodiscard]] uint8_t required_for(Arguments arguments) const {
    if (level_from_options_ == nullptr) {
      return number_;
    }
    return std::max(number_, level_from_options_(arguments));
  }

 private:
  uint8_t number_;
  LevelFromOptions level_from_options_;
};
// A format level is a version of the command set. Once a level is released, its commands must never
// change, because old and new replicas must execute them identically. A new command or option
// belongs to the next level.
inline constexpr FormatLevel kLevel1{1};
inline constexpr FormatLevel kLevel2{2};
inline constexpr FormatLevel kLevel3{3};

// The Redis version that we report. Client libraries use it to decide which commands they can send.
// Scripts can read it, so changing it needs a new format level.
inline constexpr std::string_view kRedisVersion = "7.4.0";

struct Command {
  std::string_view name;  // lower case
  int arity;              // includes the name; -N means at least N
  uint32_t flags;
  KeyPositions keys;
  std::string_view group;  // as in COMMAND DOCS, such as "string"
  std::string_view since;  // the version of Redis that introduced it
  FormatLevel level;
  // A one-line description for COMMAND DOCS. For a subcommand, it also appears in the reply to
  // HELP. That reply comes from the state machine and must be the same on all replicas, so changing
  // a subcommand's summary needs a new format level.
  std::string_view summary;
  void (*function)(Call& call) = nullptr;     // null if there are subcommands
  std::span<const Command> subcommands = {};  // named without the parent: "create"

  [[nodiscard]] bool may_change_state() const { return (flags & (kWrite | kMayReplicate)) != 0; }
  // True if the command neither changes the state nor runs a script.
  [[nodiscard]] bool is_plain_read() const {
    return !may_change_state() && (flags & kRunsLua) == 0;
  }
  // Appends the keys that this call uses, and the rights that it needs on them, to `uses`.
  // REQUIRES: the arguments match the arity.
  void add_keys(Arguments arguments, KeyUses& uses) const;
  // Returns the function that estimates how many bytes the command copies, by which a node
  // throttles expensive commands. This is `keys.copied` if it is set. By default, a write that can
  // apply to a string is assumed to copy the whole string, and any other command to copy nothing.
  [[nodiscard]] CopyEstimator copy_estimator() const;
};

// True if the command may make the state larger: it has kDenyOom, or it is a script that may write.
// A node that is short of memory refuses such commands. Unlike in Redis, LMOVE and similar commands
// are exempt, because workers need them to drain a queue.
[[nodiscard]] constexpr bool may_grow_state(const Command& command) {
  if (command.keys.uses_memory_reserve) {
    return false;
  }
  constexpr uint32_t kScript = kSpeculative | kMayReplicate;
  return (command.flags & kDenyOom) != 0 || (command.flags & (kScript | kReadOnly)) == kScript;
}

// True if the command adds new elements to a list, as the producer of a job does. LMOVE and similar
// commands only move an element, and LSET replaces one.
[[nodiscard]] constexpr bool is_list_push(const Command& command) {
  return command.group == "list" && may_grow_state(command) && command.name != "lset";
}

[[nodiscard]] std::span<const Command* const> commands();
// Finds a command by name, ignoring case. Returns null if there is none.
[[nodiscard]] const Command* find_command(std::string_view name);
// Finds the commands of one batch by name, like find_command(). A pipeline often repeats a command,
// so the last result is reused. The names must outlive this object.
class CommandFinder {
 public:
  [[nodiscard]] const Command* find(std::string_view name) {
    if (name != name_) {
      name_ = name;
      command_ = find_command(name);
    }
    return command_;
  }

 private:
  std::string_view name_;
  const Command* command_ = nullptr;
};
// Finds the command or subcommand and checks its arity. On failure, returns null and sets `error`
// to Redis's error text.
[[nodiscard]] const Command* find_command(Arguments arguments, std::string& error);
// A new command or option may only be used once the cluster has been upgraded to its format level.
// Returns the error text if the cluster's `active_level` is too low for this call, otherwise an
// empty string. REQUIRES: the arguments match the arity.
[[nodiscard]] std::string level_error(const Command& command, Arguments arguments,
                                      uint8_t active_level);
// Searches the encoded commands (see append_command()) for one that does not exist at this format
// level, and returns its name.
[[nodiscard]] std::optional<std::string> first_unknown_command(std::string_view commands,
                                                               uint8_t level);
[[nodiscard]] constexpr bool has_arity(int arity, Arguments arguments) {
  const auto count = static_cast<int64_t>(arguments.size());
  if (arity < 0) {
    return count >= -arity;
  }
  return count == arity;
}
[[nodiscard]] std::string wrong_arity_error(std::string_view name);
[[nodiscard]] std::string unknown_command_error(Arguments arguments);
[[nodiscard]] std::string unknown_subcommand_error(Arguments arguments);

// Encodes a command for the log: the number of words as a varint, then each word with its length.
void append_command(Arguments arguments, std::string& out);
// Decodes the next command that append_command() has written. Returns false at the end of the
// input, or if it is corrupt; reader.ok() tells which. The command replaces all but the first
// `prefix_words` words.
[[nodiscard]] bool read_command(Reader& reader, std::vector<std::string_view>& words,
                                size_t prefix_words = 0);

}  // namespace quorate::redis
