// SPDX-License-Identifier: Apache-2.0
// Tests of the command line that need no cluster: flags, help and exit codes.
#include <gtest/gtest.h>

#include <fstream>

#include "base/limits.h"
#include "programs/backup/backup.h"
#include "programs/cli/commands.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/completion.h"

namespace quorate::cli {
namespace {

struct Said {
  ExitCode exit = ExitCode::kDone;
  std::string out;
  std::string error;
};

Said say(ExitCode (*run)(const std::vector<std::string>&, ConsoleIo&),
         const std::vector<std::string>& words) {
  Said response;
  ConsoleIo io;
  io.out = [&response](std::string_view text) { response.out += text; };
  io.error = [&response](std::string_view text) { response.error += text; };
  io.read_input = [] { return std::string("{\"key\":\"a\",\"value\":\"1\"}\nnot json\n"); };
  response.exit = run(words, io);
  return response;
}

constexpr FlagSpec kFlags[] = {{"--ttl", "DURATION", "t"}, {"--force", "", "f"}};

TEST(arguments, flags_may_appear_anywhere_before_a_double_dash) {
  const Result<Arguments> parsed = parse_arguments(
      {"a", "--ttl=5s", "-", "--force", "b", "--", "--ttl"}, kFlags, common_flags());
  ASSERT_TRUE(parsed.ok());
  EXPECT_EQ(parsed->words, (std::vector<std::string>{"a", "-", "b", "--ttl"}));
  EXPECT_EQ(parsed->value("--ttl"), "5s");
  EXPECT_TRUE(parsed->has("--force"));
  EXPECT_FALSE(parsed->has("--json"));
}

TEST(arguments, a_list_that_is_given_twice_has_the_items_of_both) {
  constexpr FlagSpec kGrant[] = {{"--grant", "GRANT,...", ""}};
  const Result<Arguments> parsed = parse_arguments(
      {"--grant", "a,b", "--ttl", "1s", "--grant=c", "--ttl", "2s"}, kFlags, kGrant);
  ASSERT_TRUE(parsed.ok());
  EXPECT_EQ(parsed->value("--grant"), "a,b,c");
  EXPECT_EQ(parsed->value("--ttl"), "2s");
}

struct WrongRow {
  std::vector<std::string> words;
  const char* error;
};

TEST(arguments, an_error_names_the_invalid_argument) {
  const WrongRow rows[] = {{{"--tl", "5s"}, "no such flag: --tl; did you mean --ttl?"},
                           {{"--ttl"}, "--ttl needs a value"},
                           {{"--ttl", ""}, "the value of --ttl is empty"},
                           {{"--ttl="}, "the value of --ttl is empty"},
                           {{"--force=yes"}, "--force takes no value"}};
  for (const WrongRow& row : rows) {
    EXPECT_EQ(parse_arguments(row.words, kFlags, {}).status().message(), row.error);
  }
}

TEST(arguments, a_duration_has_a_unit_or_defaults_to_seconds) {
  const std::pair<const char*, int64_t> rows[] = {
      {"0", 0},         {"250ms", 250},      {"30s", 30'000},     {"30", 30'000},
      {"10m", 600'000}, {"24h", 86'400'000}, {"7d", 604'800'000}, {"36500d", 3'153'600'000'000}};
  for (const auto& [text, millis] : rows) {
    const Result<Duration> span = parse_duration_flag(text, "--keep");
    ASSERT_TRUE(span.ok()) << text;
    EXPECT_EQ(span->millis(), millis) << text;
  }
  for (const char* const text : {"", "s", "7 d", "-1s", "1y", "1.5s", "36501d", "99999999999d"}) {
    EXPECT_EQ(parse_duration_flag(text, "--keep").status().code(), Code::kInvalidArgument) << text;
  }
}

TEST(arguments, a_duration_outside_its_limits_is_refused) {
  const DurationLimits limits = {.min = Duration::millis(1), .max = Duration::seconds(86'400)};
  EXPECT_TRUE(parse_duration_flag("1ms", "--lease", limits).ok());
  EXPECT_TRUE(parse_duration_flag("24h", "--lease", limits).ok());
  EXPECT_EQ(parse_duration_flag("0s", "--lease", limits).status().message(),
            "--lease must be a duration such as 1500ms, 30s or 10m");
  EXPECT_EQ(parse_duration_flag("86401", "--lease", limits).status().message(),
            "--lease must be at most 1d");
}

struct UsageRow {
  ExitCode (*run)(const std::vector<std::string>&, ConsoleIo&);
  std::vector<std::string> words;
  const char* error;
};

TEST(commands, a_usage_error_points_to_the_help) {
  const UsageRow rows[] = {
      {kv_main, {}, "Usage: quorate kv COMMAND"},
      {kv_main, {"gett", "k"}, "did you mean get?"},
      {kv_main, {"get"}, "usage: quorate kv get KEY"},
      {kv_main, {"get"}, "an argument is missing"},
      {kv_main, {"put", "", "x"}, "quorate: a key must not be empty\nSee: quorate help kv put"},
      {kv_main, {"delete", ""}, "a key must not be empty"},
      {token_main, {"create", ""}, "a name must not be empty"},
      {kv_main, {"get", "a", "b"}, "unexpected argument: b"},
      {kv_main, {"get", "a", "b"}, "See: quorate help kv get"},
      {cluster_main, {"ls"}, "did you mean status?"},
      {kv_main, {"get", "a", "--timeout", "x"}, "--timeout must be a duration"},
      {kv_main, {"get", "a", "--timeout", "0s"}, "--timeout must be a duration"},
      {backup_main, {"follow", "d", "--keep", "a week"}, "--keep must be a duration"},
      {kv_main, {"set", "k", "v"}, "did you mean put?"},
      {kv_main, {"rm", "k"}, "did you mean delete?"},
      {cluster_main, {"set-replication", "x"}, "'x' is not a number"},
      {kv_main, {"get", "a", "--node", "nowhere"}, "is not HOST:PORT"},
      {kv_main, {"get", "a", "--node", "redis://h:7001"}, "is not HOST:PORT"},
      {kv_main, {"get", "a", "--node", "h:80011"}, "'h:80011' is not HOST:PORT"},
      {kv_main, {"get", "a", "--node", "h:"}, "'h:' is not HOST:PORT"},
      {cluster_main, {"replace-node", "1"}, "usage: quorate cluster replace-node OLD NEW"},
      {cluster_main,
       {"delete-node", "two"},
       "'two' is not a number\nSee: quorate help cluster delete-node"},
      {cluster_main, {"replace-node", "1", "x"}, "'x' is not a number"},
      {cluster_main, {"transfer", "g", "1"}, "'g' is not a number"},
      {cluster_main, {"add-node", "h:1", "--weight", "much"}, "'much' is not a number"},
      {token_main, {"create", "ci", "--grant", "reader:kvv:x"}, "prefix, write reader::kvv:x"},
      {kv_main, {"touch", "k"}, "give either --ttl or --persist"},
      {kv_main, {"touch", "k", "--ttl", "1s", "--persist"}, "give either"},
      {kv_main, {"touch-many", "k"}, "give either"},
      {kv_main, {"put", "k", "v", "--file", "f"}, "give a value or --file"},
      {kv_main, {"put", "k", "v", "--if-absent", "--if-version", "1"}, "at most one"},
      {kv_main, {"cas", "k", "v"}, "exactly one"},
      {kv_main, {"delete", "a", "b", "--if-value", "x"}, "a single key"},
      {kv_main, {"incr", "k", "x"}, "'x' is not a whole number"},
      {kv_main, {"decr", "k", "-9223372036854775808"}, "is not a whole number"},
      {kv_main, {"set-range", "k", "x", "v"}, "OFFSET must be a whole number"},
      {kv_main, {"put-many", "a"}, "'a' is not KEY=VALUE"},
      {kv_main, {"put-many", "-"}, "line 2 is not a JSON object"},
      {kv_main, {"put-many", "a=1", "--file", "f"}, "KEY=VALUE or --file"},
      {kv_main, {"scan", "--limit", "x"}, "--limit must be"},
      {kv_main, {"scan", "a", "--prefix", "b"}, "give a prefix, or"},
      {kv_main, {"scan", "--start", "a", "--prefix", "b"}, "give a prefix, or"},
      {kv_main, {"delete-range"}, "--all to delete every key"},
      {kv_main, {"delete-range", "--prefix", "a", "--all"}, "--all to delete every key"},
      {kv_main, {"txn", "not json"}, "not a JSON object"},
      {kv_main, {"watch", "a", "--prefix", "b"}, "give either PREFIX or --prefix"},
      {kv_main, {"watch", "--count", "x"}, "--count must be"},
      {backup_main, {"verify"}, "usage: quorate backup verify FILE|DIR|-"},
      {restore_main, {}, "usage: quorate restore FILE|DIR|-"},
      {keyspace_main, {"configure", "a"}, "give --keys-max, --bytes-max,"},
      {keyspace_main, {"create", "a", "--partitions", "x"}, "--partitions must be"},
      {keyspace_main, {"create", "a", "--keys-max", "x"}, "--keys-max must be"},
      {kv_main, {"rate-limit", "a", "--burst", "x"}, "--burst must be"},
  };
  for (const UsageRow& row : rows) {
    const Said response = say(row.run, row.words);
    EXPECT_EQ(response.exit, ExitCode::kUsage);
    EXPECT_NE(response.error.find(row.error), std::string::npos) << response.error;
    EXPECT_EQ(response.out, "");
  }
}

// The condition is checked per request, so a second request could be rejected after the first was
// stored.
TEST(commands, a_conditional_put_many_is_refused_if_it_exceeds_one_request) {
  const std::string path = ::testing::TempDir() + "items_under_one_condition";
  std::ofstream file(path);
  for (size_t at = 0; at <= limits::kBatchItemsMax; ++at) {
    file << "{\"key\":\"" << at << "\",\"value\":\"\"}\n";
  }
  file.close();
  const Said response = say(kv_main, {"put-many", "--if-all-absent", "--file", path, "--node",
                                      "127.0.0.1:1", "--timeout", "100ms"});
  EXPECT_EQ(response.exit, ExitCode::kUsage);
  EXPECT_NE(response.error.find("only the first 10000 of 10001 items fit"), std::string::npos)
      << response.error;
}

TEST(commands, the_error_for_a_missing_file_names_the_file) {
  const Said response = say(kv_main, {"put", "k", "-f", "/nonexistent"});
  EXPECT_EQ(response.exit, ExitCode::kRefused);
  EXPECT_NE(response.error.find("cannot read /nonexistent"), std::string::npos) << response.error;
}

struct FileRow {
  ExitCode (*run)(const std::vector<std::string>&, ConsoleIo&);
  std::vector<std::string> words;
  ExitCode exit;
};

TEST(commands, a_directory_given_as_a_file_is_refused_before_any_request_is_sent) {
  const std::string directory = ::testing::TempDir();
  const FileRow rows[] = {
      {kv_main, {"put", "k", "--file", directory}, ExitCode::kRefused},
      {kv_main, {"txn", "-f", directory}, ExitCode::kRefused},
      {kv_main, {"put-many", "--file", directory}, ExitCode::kRefused},
      {kv_main, {"import", directory}, ExitCode::kRefused},
      {kv_main, {"export", directory}, ExitCode::kRefused},
      {backup_main, {directory}, ExitCode::kRefused},
      {kv_main, {"get", "k", "--token", "@" + directory}, ExitCode::kUsage},
      {kv_main, {"get", "k", "--tls-authority", directory}, ExitCode::kUsage},
      {kv_main, {"get", "k", "--tls", "--tls-key", directory}, ExitCode::kUsage},
  };
  for (const FileRow& row : rows) {
    std::vector<std::string> words = row.words;
    words.insert(words.end(), {"--node", "127.0.0.1:1", "--timeout", "1"});
    const Said response = say(row.run, words);
    EXPECT_EQ(response.exit, row.exit) << row.words[0] << ": " << response.error;
    EXPECT_NE(response.error.find(directory + ": Is a directory"), std::string::npos)
        << row.words[0] << ": " << response.error;
  }
}

TEST(commands, every_command_on_keys_has_an_example) {
  for (const std::span<const Command> commands :
       {kv_commands(), keyspace_commands(), backup_commands()}) {
    for (const Command& command : commands) {
      EXPECT_NE(command.help.find("xample"), std::string_view::npos) << command.name;
    }
  }
}

TEST(commands, help_fits_on_a_terminal_of_80_columns) {
  for (const auto run :
       {kv_main, keyspace_main, backup_main, cluster_main, user_main, token_main}) {
    std::string text = say(run, {"help"}).out;
    for (const char* const name : {"put", "txn", "create", "follow", "add", "add-node", "status"}) {
      text += say(run, {"help", name}).out;
    }
    for (size_t at = 0; at < text.size(); at = text.find('\n', at) + 1) {
      EXPECT_LE(text.find('\n', at) - at, 80) << text.substr(at, 120);
    }
  }
}

TEST(completion, shell_completion_scripts_list_every_command_and_flag) {
  const CompletionCommand words[] = {{"kv", "keys", kv_commands()},
                                     {"dev", "what's this", {}, {{"up", "x"}}, {{"--fast", "y"}}}};
  for (const Shell shell : {Shell::kBash, Shell::kZsh}) {
    const std::string script = completion_script(shell, words);
    for (const Command& command : kv_commands()) {
      EXPECT_NE(script.find("'kv " + std::string(command.name) + "')"), std::string::npos);
      for (const FlagSpec& flag : command.flags) {
        EXPECT_NE(script.find(flag.name), std::string::npos) << flag.name;
      }
    }
    EXPECT_NE(script.find("'dev '*) "), std::string::npos) << script;
    EXPECT_NE(script.find("      dev) "), std::string::npos) << script;
  }
  EXPECT_NE(completion_script(Shell::kZsh, words).find("'dev:what'\\''s this'"), std::string::npos);
}

TEST(commands, an_unreachable_cluster_is_reported_as_unavailable) {
  const Said response = say(kv_main, {"put", "k", "v", "--node", "127.0.0.1:1", "--timeout", "1"});
  EXPECT_EQ(response.exit, ExitCode::kUnavailable)
      << "nothing was sent, so nothing can have been done";
  EXPECT_NE(response.error.find("cannot connect"), std::string::npos) << response.error;
  const Said json = say(kv_main, {"get", "k", "--node", "127.0.0.1:1", "--timeout", "1", "--json"});
  EXPECT_NE(json.out.find("{\"error\":{\"code\":\"unavailable\""), std::string::npos) << json.out;
}

TEST(commands, every_command_in_the_overview_has_a_help_page) {
  for (const auto run : {kv_main, keyspace_main, cluster_main}) {
    const Said overview = say(run, {"help"});
    EXPECT_EQ(overview.exit, ExitCode::kDone);
    size_t pages = 0;
    for (size_t at = overview.out.find("\n  "); at != std::string::npos;
         at = overview.out.find("\n  ", at + 1)) {
      const size_t end = overview.out.find(' ', at + 3);
      const std::string name = overview.out.substr(at + 3, end - at - 3);
      if (name.starts_with("--")) {
        break;
      }
      const Said page = say(run, {"help", name});
      EXPECT_NE(page.out.find(name), std::string::npos) << name;
      EXPECT_EQ(say(run, {name, "--help"}).out, page.out) << name;
      ++pages;
    }
    EXPECT_GE(pages, 5u);
  }
}

TEST(commands, each_status_code_maps_to_an_exit_code) {
  EXPECT_EQ(exit_code_of(Code::kOk), ExitCode::kDone);
  EXPECT_EQ(exit_code_of(Code::kNotFound), ExitCode::kRefused);
  EXPECT_EQ(exit_code_of(Code::kUnavailable), ExitCode::kUnavailable);
  EXPECT_EQ(exit_code_of(Code::kUnknownOutcome), ExitCode::kUnknownOutcome);
}

}  // namespace
}  // namespace quorate::cli
