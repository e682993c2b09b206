// SPDX-License-Identifier: Apache-2.0
// CommandTable: the command table of a Redis port. It finds commands by name, and keeps their
// statistics.
#pragma once

#include <deque>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/metrics.h"
#include "resp/commands/command_spec.h"

namespace quorate::resp {

class CommandTable {
 public:
  struct Entry {
    const CommandSpec* spec = nullptr;
    // For a subcommand, the row of its command; otherwise null.
    const CommandSpec* parent = nullptr;
    // The state machine's implementation of the command, or null if it has none. Some commands,
    // such as KEYS, also have a handler in this folder. The state machine's version is then only
    // used inside a MULTI.
    const redis::Command* command = nullptr;
    std::string name;  // for a subcommand, in the form "client|id"
    uint64_t calls = 0;
    uint64_t rejected = 0;  // calls that had the wrong arity, or were not allowed
    Counter* calls_total = nullptr;
    CommandStats stats = {};
    bool has_metrics = false;  // ensure_metrics() has been called
    std::vector<Entry*> subcommands;
  };

  using Families = std::span<const std::span<const CommandSpec>>;

  // Builds the table. `families` lists the commands that have a handler function. If
  // `has_data_commands` is true, the commands that the state machine runs are added too. `metrics`
  // may be null. REQUIRES: no name is in two families.
  CommandTable(Families families, Metrics* metrics, bool has_data_commands = true);
  CommandTable(const CommandTable&) = delete;
  CommandTable& operator=(const CommandTable&) = delete;

  // Ignores the case of the name. Returns null if there is no such command.
  [[nodiscard]] Entry* find(std::string_view name);
  // Returns the command or subcommand that the arguments begin with, or null.
  [[nodiscard]] Entry* find_by_arguments(Arguments arguments);
  // Like find_by_arguments(), but also checks the number of arguments. If it returns null, `error`
  // is Redis's error text.
  [[nodiscard]] Entry* find(Arguments arguments, std::string& error);
  // Creates a command's metrics if they do not exist yet. This happens on first use, because unused
  // commands would otherwise account for most of a node's metrics.
  void ensure_metrics(Entry& entry);
  void reset_counts();
  // All commands except subcommands, sorted by name.
  [[nodiscard]] const std::vector<Entry*>& commands() const { return commands_; }

 private:
  void add_data_command(const redis::Command& command);
  Entry& add(const CommandSpec& spec, const CommandSpec* parent);
  Entry& add(const redis::Command& command, const CommandSpec* parent);

  Metrics* const metrics_;
  // The rows that were built for the state machine's commands.
  std::deque<CommandSpec> data_command_specs_;
  std::deque<Entry> entries_;
  std::vector<Entry*> commands_;
  std::unordered_map<std::string_view, Entry*> by_name_;
};

}  // namespace quorate::resp
