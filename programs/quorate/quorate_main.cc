// SPDX-License-Identifier: Apache-2.0
// The entry point of `quorate`: dispatches to the command named by the first argument.
#include <algorithm>
#include <deque>
#include <functional>
#include <iostream>
#include <iterator>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/backup/backup.h"
#include "programs/cli/bench_help.h"
#include "programs/cli/commands.h"
#include "programs/cli/commands/cache.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/commands/lock.h"
#include "programs/cli/commands/queue.h"
#include "programs/cli/commands/stream.h"
#include "programs/cli/commands/task.h"
#include "programs/cli/completion.h"
#include "programs/cli/external_program.h"
#include "programs/cli/verb_commands.h"
#include "programs/quorate/tour.h"
#include "programs/server/commands.h"
#include "programs/system/crash_report.h"
#include "programs/worker/commands.h"
#include "server/services/all_services.h"
#include "server/version.h"

namespace {

using quorate::server::Args;

using quorate::cli::CompletionItem;

// A top-level command, such as "kv" or "backup". The help text, shell completion and dispatch all
// use the one list that top_level_commands() returns.
struct TopLevelCommand {
  std::string_view name;
  std::string_view summary;
  std::function<int(const Args& words)> run;
  std::span<const quorate::cli::Command> commands = {};
  std::vector<CompletionItem> subcommand_items = {};
  std::vector<CompletionItem> flags = {};
  std::string_view heading = {};  // a section title, printed above this entry in the help
};

template <quorate::cli::ExitCode (*run)(const Args&, quorate::cli::ConsoleIo&)>
int run_client(const Args& words) {
  quorate::cli::ConsoleIo io = quorate::cli::standard_io();
  return static_cast<int>(run(words, io));
}

std::vector<CompletionItem> server_flags() {
  std::vector<CompletionItem> flags = {{"--config", "the configuration file"}};
  for (const quorate::server::ConfigKeySpec& key : quorate::server::config_keys()) {
    flags.push_back({quorate::server::flag_of(key.name), std::string(key.help)});
  }
  flags.push_back({"--help", "show this help"});
  return flags;
}

std::vector<CompletionItem> test_flag_items() {
  std::vector<CompletionItem> flags;
  for (const quorate::cli::FlagSpec& flag : quorate::cli::test_flags()) {
    flags.push_back({std::string(flag.name), std::string(flag.help)});
  }
  return flags;
}

const std::vector<TopLevelCommand>& top_level_commands();

int run_completion(const Args& words) {
  std::vector<quorate::cli::CompletionCommand> known;
  for (const TopLevelCommand& command : top_level_commands()) {
    known.push_back(
        {command.name, command.summary, command.commands, command.subcommand_items, command.flags});
  }
  quorate::cli::ConsoleIo io = quorate::cli::standard_io();
  return static_cast<int>(quorate::cli::completion_main(known, words, io));
}

bool asks_for_help(std::string_view word) {
  return word == "help" || word == "--help" || word == "-h";
}

quorate::cli::ExitCode run_bench(const Args& words, quorate::cli::ConsoleIo& io) {
  namespace cli = quorate::cli;
  // Only the help can be shown without that program, which also has the benchmarks of developers.
  if (words.empty() || (words[0] != "dev" && std::ranges::any_of(words, asks_for_help))) {
    Args topic = {"help"};
    if (const auto name = std::ranges::find_if_not(words, asks_for_help); name != words.end()) {
      topic.push_back(*name);
    }
    return cli::run_command("bench", cli::kBenchIntro, cli::kBenchCommands,
                            words.empty() ? words : topic, io);
  }
  return quorate::cli::exec_program(
      {"quorate-bench", "the bench program", "./dev build bench", "quorate"}, words, io);
}

int run_version(const Args&) {
  std::cout << "quorate " << quorate::server::kVersion << "\n";
  return 0;
}

std::vector<TopLevelCommand> demo_commands() {
  return {{"tour",
           "see what Quorate does, in two minutes on this host",
           run_client<quorate::cli::tour_main>,
           {},
           {},
           quorate::cli::completion_flags(quorate::cli::tour_flags())},
          {"dev",
           "run a cluster of three nodes in this terminal",
           quorate::server::dev_main,
           {},
           {},
           {{"--nodes", "number of nodes"},
            {"--dir", "data directory"},
            {"--port-offset", "added to each port"},
            {"--fresh", "delete the data of earlier runs"},
            {"--verbose", "print the whole log"},
            {"--help", "show the help"}}}};
}

// Returns the commands for the services. The services in the list below have hand-written commands.
// For every other service, the subcommands are generated from its declared operations (verbs).
std::vector<TopLevelCommand> service_commands() {
  namespace cli = quorate::cli;
  std::vector<TopLevelCommand> all = {
      {"kv", "read and write keys", run_client<cli::kv_main>, cli::kv_commands()},
      {"lock", "", run_client<cli::lock_main>, cli::lock_commands()},
      {"queue", "", run_client<cli::queue_main>, cli::queue_commands()},
      {"cache", "", run_client<cli::cache_main>, cli::cache_commands()},
      {"stream", "", run_client<cli::stream_main>, cli::stream_commands()},
      {"runs", "", run_client<cli::runs_main>, cli::runs_commands()},
      {"workers", "show and drain the task workers", run_client<cli::workers_main>,
       cli::workers_commands()},
      {"worker",
       "run tasks of the cluster on this host",
       run_client<cli::worker_main>,
       {},
       {},
       cli::completion_flags(cli::worker_flags())},
      {"exec",
       "run a command on any available task worker",
       run_client<cli::exec_main>,
       {},
       {},
       cli::completion_flags(cli::exec_flags())}};
  for (const quorate::verb::ServiceInfo& service : quorate::server::all_services()) {
    const auto found = std::ranges::find_if(all, [&service](const TopLevelCommand& command) {
      return command.name == service.name.singular || command.name == service.name.plural;
    });
    if (found != all.end()) {
      found->summary = service.name.description;
      continue;
    }
    static std::deque<std::vector<cli::Command>> commands;  // each TopLevelCommand points into this
    const std::vector<cli::Command>& subcommands =
        commands.emplace_back(cli::verb_commands(service, {}));
    all.push_back({service.name.singular, service.name.description,
                   [&service, &subcommands](const Args& words) {
                     cli::ConsoleIo io = cli::standard_io();
                     return static_cast<int>(cli::run_command(
                         service.name.singular, service.name.title, subcommands, words, io));
                   },
                   subcommands});
  }
  all.push_back({"keyspace", "manage named sets of keys", run_client<cli::keyspace_main>,
                 cli::keyspace_commands()});
  return all;
}

std::vector<TopLevelCommand> node_commands() {
  return {{"init",
           "generate the certificates and configuration of a new cluster",
           quorate::server::init_main,
           {},
           {},
           {{"--dir", "the directory to create"},
            {"--hosts", "extra host names for every certificate"}}},
          {"server", "run one node", quorate::server::server_main, {}, {}, server_flags()},
          {"config",
           "check a configuration, or show all settings",
           quorate::server::config_main,
           {},
           {{"check", "check that a server would start"},
            {"show", "show the effective settings"},
            {"keys", "list all settings"}},
           server_flags()},
          {"certs",
           "create certificates for TLS",
           quorate::server::certs_main,
           {},
           {{"node", "certificates of nodes"},
            {"client", "certificates of clients"},
            {"list", "list the certificates"}},
           {{"--dir", "certificate directory"}, {"--hosts", "host names of the nodes"}}},
          {"audit",
           "check an audit log",
           quorate::server::audit_main,
           {},
           {{"verify", "verify the hash chain of the log"}},
           {{"--after", "chain hash of the preceding log"},
            {"--contains", "a chain hash that the log must contain"}}}};
}

std::vector<TopLevelCommand> admin_commands() {
  namespace cli = quorate::cli;
  return {
      {"cluster", "show, add and delete nodes", run_client<cli::cluster_main>,
       cli::cluster_commands()},
      {"top",
       "show live statistics of the nodes",
       run_client<cli::top_main>,
       {},
       {},
       cli::completion_flags(cli::top_flags())},
      {"bench", "measure a cluster, and write a report with plots", run_client<run_bench>,
       cli::kBenchCommands},
      {"backup", "back up a running cluster", run_client<cli::backup_main>, cli::backup_commands()},
      {"restore",
       "restore a backup, or an archive to any point in time",
       run_client<cli::restore_main>,
       {},
       {},
       cli::completion_flags(cli::restore_flags())},
      {"user", "manage users", run_client<cli::user_main>, cli::user_commands()},
      {"token", "manage access tokens for programs", run_client<cli::token_main>,
       cli::token_commands()}};
}

std::vector<TopLevelCommand> other_commands() {
  return {{"test",
           "run the tests of a project in parallel, here or on task workers",
           quorate::cli::test_main,
           {},
           quorate::cli::completion_words(quorate::cli::test_subcommands()),
           test_flag_items()},
          {"completion",
           "print a script that completes commands in bash or zsh",
           run_completion,
           {},
           {{"bash"}, {"zsh"}}},
          {"version", "print the version", run_version}};
}

// Returns the top-level commands in the order in which the help lists them. A section's heading is
// stored in its first command.
const std::vector<TopLevelCommand>& top_level_commands() {
  static const std::vector<TopLevelCommand> kTopLevelCommands = [] {
    const std::pair<std::string_view, std::vector<TopLevelCommand> (*)()> kSections[] = {
        {"Try it:", demo_commands},
        {"Use a cluster:", service_commands},
        {"Operate a cluster:", admin_commands},
        {"Run a node:", node_commands},
        {"Without a cluster:", other_commands}};
    std::vector<TopLevelCommand> all;
    for (const auto& [heading, make] : kSections) {
      std::vector<TopLevelCommand> section = make();
      section.front().heading = heading;
      std::move(section.begin(), section.end(), std::back_inserter(all));
    }
    return all;
  }();
  return kTopLevelCommands;
}

std::string help() {
  std::string text =
      "Quorate is a Redis-compatible server that loses no acknowledged write when a host "
      "fails.\n"
      "It also has locks, queues, a cache, tasks and streams.\n\n"
      "Usage: quorate COMMAND [ARGUMENTS]\n";
  for (const TopLevelCommand& command : top_level_commands()) {
    text.append(command.heading.empty() ? "" : "\n").append(command.heading);
    text.append(command.heading.empty() ? "  " : "\n  ").append(command.name);
    text.append(12 - std::min<size_t>(command.name.size(), 11), ' ').append(command.summary) +=
        '\n';
  }
  return text +
         "  help        print this text; 'quorate help COMMAND' explains a command\n\n"
         "Start with: quorate tour\n";
}

int unknown_command(const std::string& name) {
  std::vector<std::string_view> known;
  for (const TopLevelCommand& command : top_level_commands()) {
    known.push_back(command.name);
  }
  std::string suggestion(quorate::closest_match(name, known));
  for (const std::string_view group : {"queue", "lock", "cluster", "kv"}) {
    const auto command = std::ranges::find_if(
        top_level_commands(), [group](const TopLevelCommand& each) { return each.name == group; });
    const std::string_view intended = quorate::cli::intended_command(name, command->commands);
    if (!intended.empty()) {
      suggestion = quorate::str_format("{} {}", group, intended);
    }
  }
  if (name == "run") {
    suggestion = "runs, or lock run";
  } else if (name == "node" || name == "nodes") {
    suggestion = "cluster";
  }
  std::cerr << "quorate: no such command: " << name;
  if (!suggestion.empty()) {
    std::cerr << "; did you mean " << suggestion << "?";
  }
  std::cerr << "\nSee: quorate help\n";
  return 2;
}

// Flags that all commands share may come first, as in "quorate --node a:8001 kv get x". This moves
// them after the command and subcommand ("kv get"), where the command's parser expects them.
Args move_flags_after_command(Args words) {
  Args flags;
  while (!words.empty() && words[0].starts_with("--")) {
    const std::string name = words[0].substr(0, words[0].find('='));
    const auto known = quorate::cli::common_flags();
    const auto flag =
        std::ranges::find_if(known, [&name](const auto& each) { return each.name == name; });
    if (flag == known.end() || name == "--help") {
      break;
    }
    const bool has_separate_value = !flag->value_name.empty() && name.size() == words[0].size();
    const auto end = words.begin() + (has_separate_value && words.size() > 1 ? 2 : 1);
    flags.insert(flags.end(), words.begin(), end);
    words.erase(words.begin(), end);
  }
  const size_t at = std::min<size_t>(words.size(), 2);
  words.insert(words.begin() + static_cast<long>(at), flags.begin(), flags.end());
  return words;
}

}  // namespace

int main(int count, char** arguments) {
  quorate::system::install_crash_report();
  Args words = move_flags_after_command(Args(arguments + 1, arguments + count));
  const bool wants_help = !words.empty() && asks_for_help(words[0]);
  if (words.empty() || (wants_help && (words.size() == 1 || words[1] == "--help"))) {
    (words.empty() ? std::cerr : std::cout) << help();
    return words.empty() ? 2 : 0;
  }
  if (wants_help) {  // "help kv put" becomes "kv help put"
    words.erase(words.begin());
    words.insert(words.begin() + 1, "help");
  }
  const bool wants_version = words[0] == "--version" || words[0] == "-v" || words[0] == "-V";
  const std::string name = wants_version ? "version" : words[0];
  for (const TopLevelCommand& command : top_level_commands()) {
    if (command.name == name) {
      return command.run({words.begin() + 1, words.end()});
    }
  }
  return unknown_command(name);
}
