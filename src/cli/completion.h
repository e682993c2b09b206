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

// A word that may follow "quorate", such as "kv" or "server". Either it has a table of `commands`,
// or it parses its arguments itself and lists them in `words` and `flags`. In the second case, the
// shell offers the same flags after each of the words.
struct CompletionWord {
  std::string_view name;
  std::string_view summary;
  std::span<const Command> commands = {};
  std::vector<CompletionItem> words = {};
  std::vector<CompletionItem> flags = {};
};

// Returns a command's own flags and the flags that every command accepts, as completion items.
[[nodiscard]] std::vector<CompletionItem> completion_flags(std::span<const Flag> own);

enum class Shell : uint8_t { kBash, kZsh };

[[nodiscard]] std::string completion_script(Shell shell, std::span<const CompletionWord> words);

// Runs `quorate completion bash|zsh`, which prints the script.
[[nodiscard]] Exit completion_main(std::span<const CompletionWord> words,
                                   const std::vector<std::string>& arguments, Io& io);

}  // namespace quorate::cli
