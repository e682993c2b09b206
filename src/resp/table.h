// SPDX-License-Identifier: Apache-2.0
// Table: finds the row of a command by its name, and keeps the statistics of each command.
#pragma once

#include <deque>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/metrics.h"
#include "resp/command.h"

namespace quorate::resp {

class Table {
 public:
  struct Entry {
    const Row* row = nullptr;
    const Row* parent = nullptr;  // of a subcommand
    // Null unless the state machine has this command. If the row has a handler, too, the state
    // machine only runs the command inside a MULTI.
    const redis::Command* command = nullptr;
    std::string name;  // for a subcommand, in the form "client|id"
    uint64_t calls = 0;
    uint64_t rejected = 0;  // because of their arity, or inside a MULTI
    Counter* calls_total = nullptr;
    CallStats stats = {};
    bool is_measured = false;  // measure() has been called
    std::vector<Entry*> subcommands;
  };

  using Families = std::span<const std::span<const Row>>;

  // Adds the commands of the state machine to the families. `metrics` may be null. REQUIRES: no
  // name is in two families.
  Table(Families families, Metrics* metrics);
  Table(const Table&) = delete;
  Table& operator=(const Table&) = delete;

  // Ignores the case of the name. Returns null if there is no such command.
  [[nodiscard]] Entry* find(std::string_view name);
  // Returns the command or subcommand that the arguments begin with, or null.
  [[nodiscard]] Entry* named_by(Arguments arguments);
  // Like named_by(), but also checks the number of arguments. If it returns null, `error` is
  // Redis's error text.
  [[nodiscard]] Entry* find(Arguments arguments, std::string& error);
  // Creates the metrics of a command before its first call. Those of unused commands would
  // otherwise be most of a node's metrics.
  void measure(Entry& entry);
  void forget_counts();
  // All commands except subcommands, sorted by name.
  [[nodiscard]] const std::vector<Entry*>& commands() const { return commands_; }

 private:
  Entry& add(const Row& row, const Row* parent);
  Entry& add(const redis::Command& command, const Row* parent);

  Metrics* const metrics_;
  std::deque<Row> rows_;  // of the machine's commands
  std::deque<Entry> entries_;
  std::vector<Entry*> commands_;
  std::unordered_map<std::string_view, Entry*> by_name_;
};

}  // namespace quorate::resp
