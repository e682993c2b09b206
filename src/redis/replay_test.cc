// SPDX-License-Identifier: Apache-2.0
// Replays a committed log of each format level, and compares the digest after every entry. A
// failure means that replicas with this build would differ from replicas with an earlier one.
//
// testdata/levelN.script lists the commands, and testdata/gen/levelN.log has the log that was
// recorded from them. docs/formats/README.md says when and how to record it again. Each command has
// an idempotency key, so its reply is stored, and is a part of the digest too.
#include <gtest/gtest.h>

#include <cstdlib>
#include <fstream>
#include <iomanip>
#include <iterator>
#include <sstream>

#include "redis/harness_test.h"
#include "state/group_machine.h"
#include "testing/tree.h"

namespace quorate::redis {
namespace {

using Words = std::vector<std::string>;

std::string path_of(const std::string& folder, int level, const std::string& suffix) {
  return quorate::testing::repository_path(QUORATE_TESTDATA + folder + "level" +
                                           std::to_string(level) + suffix);
}

// One line of a recorded log.
struct Entry {
  int script_line = 0;
  int64_t millis = 0;
  uint64_t digest = 0;  // after the entry
  // The commands that have changed the state in this entry, each after a comma.
  std::string writes = "-";
  std::string payload;

  friend std::ostream& operator<<(std::ostream& out, const Entry& entry) {
    out << std::dec << entry.script_line << ' ' << entry.millis << ' ' << entry.digest << ' '
        << entry.writes << ' ' << std::hex << std::setfill('0');
    for (const char byte : entry.payload) {
      out << std::setw(2) << int{static_cast<uint8_t>(byte)};
    }
    return out << '\n';
  }
  friend std::istream& operator>>(std::istream& in, Entry& entry) {
    std::string hex;
    in >> entry.script_line >> entry.millis >> entry.digest >> entry.writes >> hex;
    entry.payload.clear();
    for (size_t at = 0; at < hex.size(); at += 2) {
      entry.payload.push_back(static_cast<char>(std::stoi(hex.substr(at, 2), nullptr, 16)));
    }
    return in;
  }
};

state::Registry registry_with_kv() {
  state::Registry registry;
  registry.add(state::ServiceId::kKv, [] {
    return state::make_machine_adapter<kv::State>(kv::State::Options{.make_interpreter = make_lua});
  });
  return registry;
}

// Returns the name of a command, with that of its subcommand: "xgroup|create".
std::string full_name(Arguments words) {
  std::string error;
  const Command* const parent = find_command(words.front());
  const Command* const command = find_command(words, error);
  return command == nullptr  ? error
         : command == parent ? std::string(command->name)
                             : std::string(parent->name) + "|" + std::string(command->name);
}

// Turns the lines of a script into log entries, as a leader would.
class Recorder final : private state::AnswerSink {
 public:
  Recorder(uint8_t level, std::ostream& out) : level_(level), out_(out) {}

  void run(const std::string& line) {
    ++line_;
    if (line.empty() || line.starts_with('#')) {
      return;
    }
    const bool must_fail = line.starts_with('!');
    const std::vector<Words> commands = parse(line.substr(must_fail ? 1 : 0));
    if (const Words& first = commands.front(); first[0] == "wait") {
      millis_ += std::stoll(first[1]);
      return propose_due();
    } else if (first[0] == "put") {
      std::string body;
      kv::encode(kv::Put{.key = first[1], .value = first[2]}, body);
      return propose(body, "");
    }
    run_commands(commands);
    EXPECT_EQ(replies_.starts_with('-'), must_fail) << line << ": " << replies_;
  }

 private:
  [[nodiscard]] std::vector<Words> parse(const std::string& line) const {
    std::vector<Words> commands(1);
    std::istringstream in(line);
    for (std::string word; in >> std::quoted(word, '"', '\0');) {
      if (const size_t at = word.find("\\n"); at != word.npos) {
        word.replace(at, 2, "\n");
      }
      if (word == ";") {
        commands.emplace_back();
      } else {
        commands.back().push_back(word == "$reply" ? last_string_ : word);
      }
    }
    std::ranges::for_each(commands, expand);
    return commands;
  }

  // Repeats the words after "repeat N", with the numbers 1 to N in the place of '#'.
  static void expand(Words& words) {
    const auto mark = std::ranges::find(words, "repeat");
    if (mark == words.end()) {
      return;
    }
    const int count = std::stoi(mark[1]);
    const Words patterns(mark + 2, words.end());
    words.erase(mark, words.end());
    for (int number = 1; number <= count; ++number) {
      for (std::string word : patterns) {
        if (const size_t at = word.find('#'); at != word.npos) {
          word.replace(at, 1, std::to_string(number));
        }
        words.push_back(word);
      }
    }
  }

  void run_commands(const std::vector<Words>& commands) {
    std::string bytes;
    std::string name;
    uint32_t flags = 0;
    uint32_t position = 0;
    std::vector<kv::RedisBatch::CommandRange> transactions;
    for (const Words& command : commands) {
      if (command[0] == "MULTI") {
        transactions.push_back({.begin = position});
        continue;
      }
      if (command[0] == "EXEC") {
        transactions.back().end = position;
        continue;
      }
      ++position;
      const std::vector<std::string_view> words(command.begin(), command.end());
      append_command(words, bytes);
      std::string error;
      const Command* const spec = find_command(words, error);
      flags |= spec == nullptr ? 0 : spec->flags;
      name = commands.size() == 1 ? "," + full_name(words) : "";
    }
    using Kind = kv::RedisBatch::Kind;
    const std::string pop_id = std::to_string(line_);
    std::string body;
    kv::encode(kv::RedisBatch{.is_speculative = (flags & kSpeculative) != 0,
                              .kind = position > 1 && transactions.empty() ? Kind::kAtomic
                                      : (flags & kBlocking) != 0           ? Kind::kBlocking
                                                                           : Kind::kPipeline,
                              .commands = bytes,
                              .pop_id = pop_id,
                              .level = level_,
                              .transactions = transactions},
               body);
    propose(body, name);
  }

  void propose(std::string_view body, std::string writes) {
    state::BatchCommand command{.service = state::ServiceId::kKv,
                                .key = state::IdempotencyKey::of(std::to_string(line_)),
                                .body = body,
                                .level = level_};
    state::SpeculationResult result;
    if (machine_.execution_mode_of(command.service, body) == state::ExecutionMode::kSpeculative) {
      machine_.speculate(command, {Stamp::from_millis(millis_), index_.next()}, result);
      machine_.end_speculation(nullptr);
      command.body = result.command;
      const Result<kv::Command> effects =
          kv::decode_command(state::without_substitute_prefix(command.body));
      std::vector<std::string_view> words;
      for (Reader reader(kv::redis_batch_of(*effects)->commands); read_command(reader, words);) {
        writes += "," + full_name(words);
      }
    }
    state::BatchWriter batch;
    batch.add(command);
    append(batch.build(), writes);
  }

  void propose_due() {
    for (state::BatchWriter batch;; append(batch.build(), "")) {
      machine_.add_due_commands(Stamp::from_millis(millis_), batch);
      if (batch.empty()) {
        return;
      }
    }
  }

  void append(const std::string& payload, const std::string& writes) {
    const auto keys_digest = [this] { return machine_.service(state::ServiceId::kKv)->digest(); };
    const uint64_t before = keys_digest();
    const Status status = machine_.apply(payload, {Stamp::from_millis(millis_), ++index_}, this);
    EXPECT_TRUE(status.ok()) << "line " << line_ << ": " << status.message();
    out_ << Entry{line_, millis_, machine_.digest(), "-" + (keys_digest() == before ? "" : writes),
                  payload};
    ++millis_;
  }

  void on_answer(size_t, const Status&, std::string_view bytes) override {
    const kv::Answer answer = kv::decode_answer(bytes);
    const auto* const result = std::get_if<kv::RedisBatchResult>(&answer);
    replies_ = result == nullptr ? "-" : result->replies;
    if (replies_.starts_with('$')) {
      last_string_ = Harness::shown(replies_);
    }
  }

  const uint8_t level_;
  std::ostream& out_;
  const state::Registry registry_ = registry_with_kv();
  state::GroupMachine machine_{registry_, GroupId(1)};
  int line_ = 0;
  int64_t millis_ = 1'700'000'000'000;
  Index index_;
  std::string replies_;
  std::string last_string_;
};

// Returns the committed log of a level. It first records the log if QUORATE_RECORD names the level.
std::vector<Entry> log_of(int level) {
  const std::string path = path_of("/gen/", level, ".log");
  if (const char* const wanted = std::getenv("QUORATE_RECORD");
      wanted != nullptr && wanted == std::to_string(level)) {
    std::ostringstream log;
    Recorder recorder(static_cast<uint8_t>(level), log);
    std::ifstream script(path_of("/", level, ".script"));
    for (std::string line; std::getline(script, line);) {
      recorder.run(line);
    }
    std::ofstream(path) << log.str();
  }
  std::ifstream file(path);
  return {std::istream_iterator<Entry>(file), {}};
}

// The log of a level must cover the write commands that the level has added.
void expect_coverage(const std::vector<Entry>& log, int level) {
  std::string covered;
  for (const Entry& entry : log) {
    covered += entry.writes + ",";
  }
  const auto check = [&](const Command& spec, const std::string& name) {
    EXPECT_TRUE(!spec.may_change_state() || spec.level.number() != level ||
                covered.find("," + name + ",") != covered.npos)
        << "no entry in the log of level " << level << " changes the state with " << name;
  };
  for (const Command* const command : commands()) {
    const std::string name(command->name);
    check(*command, name);
    for (const Command& subcommand : command->subcommands) {
      check(subcommand, name + "|" + std::string(subcommand.name));
    }
  }
}

TEST(replay, the_recorded_log_of_each_format_level_covers_its_writes_and_replays_identically) {
  for (int level = state::kBaselineLevel; level <= state::kFormatLevel; ++level) {
    const std::vector<Entry> log = log_of(level);
    expect_coverage(log, level);
    const state::Registry registry = registry_with_kv();
    state::GroupMachine machine(registry, GroupId(1));
    Index index;
    for (const Entry& entry : log) {
      const Status status =
          machine.apply(entry.payload, {Stamp::from_millis(entry.millis), ++index}, nullptr);
      ASSERT_TRUE(status.ok() && machine.digest() == entry.digest)
          << "line " << entry.script_line << " of level" << level
          << ".script has another effect or reply, which needs a new format level. "
          << status.message();
    }
    machine.check_invariants();
    EXPECT_EQ(machine.level(), level);
  }
}

TEST(levels, no_command_has_a_format_level_above_that_of_the_release) {
  for (const Command* const command : commands()) {
    EXPECT_LE(command->level.number(), state::kFormatLevel) << command->name;
    for (const Command& subcommand : command->subcommands) {
      EXPECT_LE(subcommand.level.number(), state::kFormatLevel) << subcommand.name;
    }
  }
}

// Applies the batch to an empty group, and returns why the replica halts.
std::string halt_at(const kv::Command& command) {
  std::string body;
  kv::encode(command, body);
  state::BatchWriter batch;
  batch.add({.service = state::ServiceId::kKv, .body = body});
  const state::Registry registry = registry_with_kv();
  state::GroupMachine machine(registry, GroupId(1));
  const Status status = machine.apply(batch.build(), {Stamp::from_millis(1), Index(1)}, nullptr);
  EXPECT_EQ(machine.service(state::ServiceId::kKv)->digest(), 0u) << "nothing was applied";
  EXPECT_EQ(machine.check_can_apply({.service = state::ServiceId::kKv, .body = body}).message(),
            status.message());
  return status.message();
}

TEST(levels, a_replica_halts_at_an_unknown_redis_command_or_format_version) {
  using Kind = kv::RedisBatch::Kind;
  const std::string known = "\3\3set\1k\1v";
  const std::string unknown = known + "\2\6future\1k";
  const std::string why = "there is no Redis command ";
  for (const Kind kind : {Kind::kPipeline, Kind::kAtomic, Kind::kBlocking, Kind::kEffects}) {
    EXPECT_EQ(halt_at(kv::RedisBatch{.kind = kind, .commands = unknown}),
              why + "'future' at format level 1");
  }
  EXPECT_EQ(
      halt_at(kv::RedisBatch{.kind = Kind::kAtomic, .commands = known, .else_commands = unknown}),
      why + "'future' at format level 1");
  EXPECT_EQ(halt_at(kv::Fenced{{verb::DomainId(), "l", Token(1)},
                               kv::RedisBatch{.commands = "\2\6xgroup\1x"}}),
            why + "'xgroup x' at format level 1");
  const kv::RedisBatch newer{.commands = known, .level = state::kFormatLevel + 1};
  EXPECT_NE(halt_at(newer).find("of format level"), std::string::npos);
  std::string body;
  EXPECT_EQ(kv::encode(newer, body), newer.level) << "the log entry gets this level";
}

TEST(levels, the_error_for_an_inactive_command_or_option_names_the_finalize_command) {
  const auto of_options = [](Arguments words) -> uint8_t { return words.size() > 1 ? 8 : 0; };
  const Command command{
      "new", -1, kWrite, kNoKey, "", "", FormatLevel(7).with_option_levels(of_options), ""};
  const std::string_view words[] = {"new", "option"};
  const std::string advice =
      ", which is not active yet; upgrade all nodes, then run 'quorate cluster upgrade finalize'";
  EXPECT_EQ(level_error(command, Arguments(words, 1), 6),
            "ERR 'new' needs format level 7" + advice);
  EXPECT_EQ(level_error(command, Arguments(words, 1), 7), "");
  EXPECT_EQ(level_error(command, words, 7), "ERR an option of 'new' needs format level 8" + advice);
  EXPECT_EQ(level_error(command, words, 8), "");
}

TEST(levels, a_script_cannot_use_commands_of_an_inactive_format_level) {
  for (const std::string words : {"'delex','k'", "'digest','k'", "'msetex',1,'k','v'",
                                  "'set','k','v','ifne','v'", "'bitop','one','k','k'"}) {
    const Words eval = {"eval", "return redis.call(" + words + ")", "0"};
    Harness harness;
    harness.level = 1;
    EXPECT_NE(harness.run(eval).find("quorate cluster upgrade finalize"), std::string::npos)
        << words;
    harness.level = 2;
    EXPECT_FALSE(harness.run(eval).starts_with('-')) << words;
  }
}

// A node with the older release does not know these options, and so lets them into the log.
TEST(levels, a_replica_treats_an_option_of_an_inactive_format_level_as_a_syntax_error) {
  for (const char* const line : {"set k v ifne w", "set k v ifdeq 1", "set k v ifdne 1",
                                 "set k v ifeq w xx", "set k v ifeq w ifeq w", "bitop diff k a b",
                                 "bitop diff1 k a b", "bitop andor k a b", "bitop one k a"}) {
    Harness harness;
    harness.level = 1;
    EXPECT_EQ(harness(line), "-ERR syntax error") << line;
    harness.level = 2;
    EXPECT_FALSE(harness(line).starts_with('-')) << line;
  }
}

TEST(levels, an_operand_that_spells_a_newer_option_needs_no_newer_format_level) {
  const std::string_view words[] = {"set", "ifne", "ifne", "ifeq", "ifne"};
  EXPECT_EQ(level_error(*find_command("set"), words, 1), "");
}

}  // namespace
}  // namespace quorate::redis
