// SPDX-License-Identifier: Apache-2.0
// Table: all commands by name, with what is counted of each.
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
    // If the machine has it. A row with an action of its own takes its place outside a MULTI.
    const redis::Command* command = nullptr;
    std::string name;  // "client|id" of a subcommand
    uint64_t calls = 0;
    uint64_t rejected = 0;  // by their arity, or because they were not allowed
    Counter* calls_total = nullptr;
    CallStats stats = {};
    bool is_measured = false;  // has its metrics, if there are any
    std::vector<Entry*> subcommands;
  };

  using Families = std::span<const std::span<const Row>>;

  // Has the machine's commands, too. `metrics` may be null. No name is in two families.
  Table(Families families, Metrics* metrics);
  Table(const Table&) = delete;
  Table& operator=(const Table&) = delete;

  // In any case. Null: there is no such command.
  [[nodiscard]] Entry* find(std::string_view name);
  // Returns the command or subcommand that the arguments begin with, or null.
  [[nodiscard]] Entry* named_by(Arguments arguments);
  // The same, but also checks the number of arguments. With null, it sets Redis's error text.
  [[nodiscard]] Entry* find(Arguments arguments, std::string& error);
  // Creates the metrics of a command before its first call. Those of unused commands would
  // otherwise be most of a node's metrics.
  void measure(Entry& entry);
  void forget_counts();
  // All commands that stand alone, by name.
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
