// SPDX-License-Identifier: Apache-2.0
// Completion: shell completion scripts, generated from the same tables as the parser and the help.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "cli/session.h"

namespace quorate::cli {

struct CompletionItem {
  std::string name;
  std::string summary = {};
};

// A word after "quorate". It has either a table of commands, or words and flags that it parses
// itself. In the second case, its flags are offered after each of its words.
struct CompletionWord {
  std::string_view name;
  std::string_view summary;
  std::span<const Command> commands = {};
  std::vector<CompletionItem> words = {};
  std::vector<CompletionItem> flags = {};
};

// Returns the flags as items, together with those that every command of the tables has.
[[nodiscard]] std::vector<CompletionItem> completion_flags(std::span<const Flag> own);

enum class Shell : uint8_t { kBash, kZsh };

[[nodiscard]] std::string completion_script(Shell shell, std::span<const CompletionWord> words);

// quorate completion bash|zsh
[[nodiscard]] Exit completion_main(std::span<const CompletionWord> words,
                                   const std::vector<std::string>& arguments, Io& io);

}  // namespace quorate::cli
