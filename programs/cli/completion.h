// SPDX-License-Identifier: Apache-2.0
// Completion: shell completion scripts, generated from the same tables as the parser and the help.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/cli/command_context.h"

namespace quorate::cli {

struct CompletionItem {
  std::string name;
  std::string summary = {};
};

// A subcommand of a command that has its own argument parser. One table of these gives both the
// help and the completion.
struct Subcommand {
  std::string_view name;
  std::string_view arguments;
  std::string_view summary;  // may have several lines
};

// Lists the subcommands, with their summaries beginning at `column`.
[[nodiscard]] std::string subcommands_help(std::span<const Subcommand> subcommands, size_t column);
[[nodiscard]] std::vector<CompletionItem> completion_words(std::span<const Subcommand> subcommands);

// A top-level command, such as "kv" or "server". Its subcommands normally come from the table
// `commands`. A command with its own argument parser instead lists its subcommands in
// `subcommand_items` and its flags in `flags`; the shell then offers the same flags for every
// subcommand.
struct CompletionCommand {
  std::string_view name;
  std::string_view summary;
  std::span<const Command> commands = {};
  std::vector<CompletionItem> subcommand_items = {};
  std::vector<CompletionItem> flags = {};
};

// Returns a command's own flags and the flags that every command accepts, as completion items.
[[nodiscard]] std::vector<CompletionItem> completion_flags(std::span<const FlagSpec> command_flags);

enum class Shell : uint8_t { kBash, kZsh };

[[nodiscard]] std::string completion_script(Shell shell,
                                            std::span<const CompletionCommand> top_level_commands);

// Runs `quorate completion bash|zsh`, which prints the script.
[[nodiscard]] ExitCode completion_main(std::span<const CompletionCommand> top_level_commands,
                                       const std::vector<std::string>& arguments, ConsoleIo& io);

}  // namespace quorate::cli
