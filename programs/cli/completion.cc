// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/completion.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"

namespace quorate::cli {
namespace {

constexpr std::string_view kUsage =
    "Usage: quorate completion bash|zsh\n\n"
    "Prints a script that completes commands and flags. Examples:\n"
    "  source <(quorate completion bash)            # in this shell\n"
    "  quorate completion bash > /etc/bash_completion.d/quorate\n"
    "  quorate completion zsh > \"${fpath[1]}/_quorate\"\n";

// Quotes a text for the shell. Within single quotes, only the single quote itself needs escaping.
std::string shell_quoted(std::string_view text) {
  std::string out = "'";
  for (const char c : text) {
    if (c == '\'') {
      out += "'\\''";
    } else {
      out += c;
    }
  }
  return out + "'";
}

using Items = std::vector<CompletionItem>;

// Returns the completions that may follow `top_level_command`. They are the same for bash and zsh.
Items completions_after(const CompletionCommand& top_level_command) {
  Items items = top_level_command.subcommand_items;
  for (const Command& command : top_level_command.commands) {
    items.push_back({std::string(command.name), std::string(command.summary)});
  }
  return items;
}

// A function that formats the items as the shell code for one branch of a `case` statement.
using ItemFormatter = std::string (*)(const Items& items);

std::string case_branch(const std::string& pattern, const std::string& shell_code) {
  if (shell_code.empty()) {
    return "";
  }
  return str_format("      {}) {} ;;\n", pattern, shell_code);
}

std::string subcommand_branches(std::span<const CompletionCommand> top_level_commands,
                                ItemFormatter format_items) {
  std::string branches;
  for (const CompletionCommand& top_level_command : top_level_commands) {
    branches += case_branch(std::string(top_level_command.name),
                            format_items(completions_after(top_level_command)));
  }
  return branches;
}

std::string flag_branches(std::span<const CompletionCommand> top_level_commands,
                          ItemFormatter format_items) {
  std::string branches;
  for (const CompletionCommand& top_level_command : top_level_commands) {
    const std::string name(top_level_command.name);
    for (const Command& command : top_level_command.commands) {
      branches += case_branch(shell_quoted(str_format("{} {}", name, command.name)),
                              format_items(completion_flags(command.flags)));
    }
    branches += case_branch(shell_quoted(name + " ") + "*", format_items(top_level_command.flags));
  }
  return branches;
}

Items top_level_items(std::span<const CompletionCommand> top_level_commands) {
  Items items;
  for (const CompletionCommand& top_level_command : top_level_commands) {
    items.push_back({std::string(top_level_command.name), std::string(top_level_command.summary)});
  }
  items.push_back({"help", "list the commands and flags"});
  return items;
}

// ---- bash ---------------------------------------------------------------------------------------

std::string bash_words(const Items& items) {
  const std::string names = join(items, " ", &CompletionItem::name);
  if (names.empty()) {
    return "";
  }
  return "words=" + shell_quoted(names);
}

std::string bash_script(std::span<const CompletionCommand> top_level_commands) {
  return "# bash completion of quorate\n"
         "_quorate() {\n"
         "  local current=\"${COMP_WORDS[COMP_CWORD]}\" words='' at=$COMP_CWORD\n"
         "  local -a line=(\"${COMP_WORDS[@]}\")\n"
         "  COMPREPLY=()\n"
         "  if ((at > 1)) && [[ ${line[1]} == help ]]; then  # 'help kv put' is 'kv put'\n"
         "    line=(\"${line[0]}\" \"${line[@]:2}\")\n"
         "    ((at -= 1))\n"
         "  fi\n"
         "  if ((at == 1)); then\n"
         "    " +
         bash_words(top_level_items(top_level_commands)) +
         "\n"
         "  elif [[ $current == -* ]]; then\n"
         "    case \"${line[1]} ${line[2]}\" in\n" +
         flag_branches(top_level_commands, bash_words) +
         "    esac\n"
         "  elif ((at == 2)); then\n"
         "    case \"${line[1]}\" in\n" +
         subcommand_branches(top_level_commands, bash_words) +
         "    esac\n"
         "  fi\n"
         "  [[ -n $words ]] && COMPREPLY=($(compgen -W \"$words\" -- \"$current\"))\n"
         "}\n"
         "complete -o default -F _quorate quorate\n";
}

// ---- zsh ----------------------------------------------------------------------------------------

// Formats the items as an array for zsh's _describe function, which expects 'name:summary'.
std::string zsh_items(const Items& items) {
  const std::string list = join(items, " ", [](const CompletionItem& item) {
    return shell_quoted(item.name + (item.summary.empty() ? "" : ":" + item.summary));
  });
  if (list.empty()) {
    return "";
  }
  return str_format("items=({})", list);
}

std::string zsh_script(std::span<const CompletionCommand> top_level_commands) {
  return "#compdef quorate\n"
         "_quorate() {\n"
         "  local -a items line\n"
         "  local at=$CURRENT\n"
         "  line=(\"${words[@]}\")\n"
         "  if ((at > 2)) && [[ $line[2] == help ]]; then  # 'help kv put' is 'kv put'\n"
         "    line=(\"$line[1]\" \"${(@)line[3,-1]}\")\n"
         "    ((at -= 1))\n"
         "  fi\n"
         "  if ((at == 2)); then\n"
         "    " +
         zsh_items(top_level_items(top_level_commands)) +
         "\n"
         "  elif [[ $PREFIX == -* ]]; then\n"
         "    case \"$line[2] $line[3]\" in\n" +
         flag_branches(top_level_commands, zsh_items) +
         "    esac\n"
         "  elif ((at == 3)); then\n"
         "    case \"$line[2]\" in\n" +
         subcommand_branches(top_level_commands, zsh_items) +
         "    esac\n"
         "  fi\n"
         "  if (($#items)); then _describe quorate items; else _files; fi\n"
         "}\n"
         "compdef _quorate quorate\n";
}

}  // namespace

std::string subcommands_help(std::span<const Subcommand> subcommands, size_t column) {
  std::string help;
  for (const Subcommand& subcommand : subcommands) {
    const size_t summary_column = help.size() + column;
    help.append("  ").append(subcommand.name).append(" ").append(subcommand.arguments);
    if (help.size() < summary_column) {
      help.resize(summary_column, ' ');
    } else {
      help.append("\n").append(column, ' ');
    }
    for (const char c : subcommand.summary) {
      help += c;
      if (c == '\n') {
        help.append(column, ' ');
      }
    }
    help += '\n';
  }
  return help;
}

std::vector<CompletionItem> completion_words(std::span<const Subcommand> subcommands) {
  std::vector<CompletionItem> words;
  for (const Subcommand& subcommand : subcommands) {
    std::string summary(subcommand.summary);
    std::replace(summary.begin(), summary.end(), '\n', ' ');
    words.push_back({std::string(subcommand.name), summary});
  }
  return words;
}

std::vector<CompletionItem> completion_flags(std::span<const FlagSpec> command_flags) {
  Items items;
  for (const std::span<const FlagSpec> list : {command_flags, common_flags()}) {
    for (const FlagSpec& flag : list) {
      items.push_back({std::string(flag.name), std::string(flag.help)});
    }
  }
  return items;
}

std::string completion_script(Shell shell, std::span<const CompletionCommand> top_level_commands) {
  if (shell == Shell::kBash) {
    return bash_script(top_level_commands);
  }
  return zsh_script(top_level_commands);
}

ExitCode completion_main(std::span<const CompletionCommand> top_level_commands,
                         const std::vector<std::string>& arguments, ConsoleIo& io) {
  if (!arguments.empty() && (arguments[0] == "help" || arguments[0] == "--help")) {
    io.out(kUsage);
    return ExitCode::kDone;
  }
  if (arguments.size() != 1 || (arguments[0] != "bash" && arguments[0] != "zsh")) {
    io.error(kUsage);
    return ExitCode::kUsage;
  }
  io.out(
      completion_script(arguments[0] == "bash" ? Shell::kBash : Shell::kZsh, top_level_commands));
  return ExitCode::kDone;
}

}  // namespace quorate::cli
