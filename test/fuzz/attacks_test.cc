// SPDX-License-Identifier: Apache-2.0
// Generated attacks on every row of the table of Redis commands. Each example of
// testdata/commands.list has its words repeated up to the limits of a request, and replaced by the
// largest possible ones. It runs alone, in a transaction and in a script, on three shapes of data.
//
// The machine has a fraction of the real budget, so that an attack which exhausts it ends quickly.
// An attack must end within the same fraction of the promised time, plus a share for parsing its
// request. So a loop that is not charged to the budget makes the test fail. Small data hides
// the cost of cache misses, so the soak also runs the examples at real size, with the real budget.
#include <gtest/gtest.h>
#include <sys/resource.h>
#include <time.h>

#include <fstream>
#include <iostream>
#include <optional>
#include <set>
#include <sstream>

#include "base/prng.h"
#include "kv/machine/state.h"
#include "redis/lua/lua.h"
#include "test/fuzz/input_test.h"
#include "testing/seed.h"
#include "testing/tree.h"

namespace quorate::fuzz {
namespace {

using Words = std::vector<std::string>;

constexpr uint64_t kBudgetDivisor = 64;
constexpr double kPromisedSeconds = 10;
constexpr double kEntrySecondsMax = kPromisedSeconds / kBudgetDivisor;
constexpr double kLargestRequestSeconds = 0.5;
// The longest time without a yield, during which the node's event loop is blocked.
constexpr double kBlockedSecondsMax = 0.2;
// An eighth of the real budget, and what does not depend on it: copies of the request and reply.
constexpr uint64_t kBudgetBytes = redis::WorkBudget().memory_bytes / 8;
constexpr uint64_t kExtraBytesMax = kBudgetBytes + 256 * 1024 * 1024;
constexpr size_t kTransactionCommandsMax = 10'000;
constexpr size_t kLuaArgumentsMax = 7'000;
// Sanitizers and builds for debugging are many times slower, and use more memory.
constexpr bool kIsMeasured = QUORATE_IS_RELEASE;

// ---- requests -----------------------------------------------------------------------------------

const std::vector<Words>& examples() {
  static const std::vector<Words> kExamples = [] {
    std::vector<Words> all;
    std::ifstream file(testing::repository_path(QUORATE_TESTDATA "/commands.list"));
    for (std::string line; std::getline(file, line) && !line.starts_with("# The remaining");) {
      if (std::istringstream words(line); !line.empty() && line.front() != '#') {
        all.emplace_back(std::istream_iterator<std::string>(words),
                         std::istream_iterator<std::string>());
      }
    }
    return all;
  }();
  return kExamples;
}

const redis::Command& row_of(const Words& example) {
  const redis::Command* const command = redis::find_command(example[0]);
  ASSERT(command != nullptr, "an example names a command of the machine");
  const auto inner = std::ranges::find(command->subcommands, example.size() > 1 ? example[1] : "",
                                       &redis::Command::name);
  return inner == command->subcommands.end() ? *command : *inner;
}

// Returns the words of an example whose groups are repeated `count` times.
Words expand(const Words& example, size_t count, const std::string& member) {
  Words words;
  for (auto at = example.begin(); at != example.end(); ++at) {
    const bool is_group = *at == "[";
    const std::span<const std::string> part(at + is_group,
                                            is_group ? std::find(at, example.end(), "]") : at + 1);
    for (size_t number = 1; number <= (is_group ? count : 1); ++number) {
      for (const std::string& word : part) {
        std::string& added = words.emplace_back(word == "@"   ? member
                                                : word == "#" ? std::to_string(count)
                                                              : word);
        if (const size_t mark = word.find('%'); mark != word.npos) {
          added.replace(mark, 1, std::to_string(number));
        }
        if (word.starts_with("return~")) {
          std::ranges::replace(added, '~', ' ');
        }
      }
    }
    at += is_group ? std::ssize(part) + 1 : 0;
  }
  return words;
}

size_t bytes_of(const Words& words) {
  size_t bytes = 0;
  for (const std::string& word : words) {
    bytes += word.size() + 6;
  }
  return bytes;
}

enum class Mode : uint8_t { kAlone, kTransaction, kScript };
constexpr std::string_view kModeNames[] = {"alone", "in a transaction", "in a script"};

struct Attack {
  size_t example = 0;
  Mode mode = Mode::kAlone;
  bool repeats_groups = false;
  // The word at this position of the example, if it is not 0, is replaced or else repeated.
  size_t position = 0;
  const std::string* replacement = nullptr;

  // Returns the command, as large as `bytes_max` allows.
  [[nodiscard]] Words words(const std::string& member, size_t bytes_max) const {
    Words changed = examples()[example];
    const auto word = changed.begin() + static_cast<ptrdiff_t>(position);
    if (replacement != nullptr) {
      *word = *replacement;
    } else if (position != 0) {
      std::erase_if(changed = {changed.begin(), word}, is_bracket);
      changed.insert(changed.end(), {"[", examples()[example][position], "]"});
      std::ranges::remove_copy_if(std::span(examples()[example]).subspan(position + 1),
                                  std::back_inserter(changed), is_bracket);
    }
    const Words once = expand(changed, 1, member);
    const Words twice = expand(changed, 2, member);
    const size_t added = twice.size() - once.size();
    if (added == 0 || !(repeats_groups || (position != 0 && replacement == nullptr))) {
      return once;
    }
    const size_t words_max = mode == Mode::kScript ? kLuaArgumentsMax : limits::kRespArgumentsMax;
    const size_t bytes_each = bytes_of(twice) - bytes_of(once) + 6 * added;  // and longer numbers
    const size_t room = bytes_max - std::min(bytes_max, bytes_of(once));
    return expand(changed, 1 + std::min((words_max - once.size()) / added, room / bytes_each),
                  member);
  }

  [[nodiscard]] std::string text() const {
    std::ostringstream out;
    std::ranges::copy(examples()[example], std::ostream_iterator<std::string>(out, " "));
    out << "(" << kModeNames[static_cast<size_t>(mode)]
        << (repeats_groups ? ", groups repeated" : "");
    if (replacement != nullptr) {
      out << ", word " << position << " = " << replacement->substr(0, 20) << " of "
          << replacement->size() << " bytes";
    } else if (position != 0) {
      out << ", word " << position << " repeated";
    }
    return out.str() + ")";
  }

  static bool is_bracket(const std::string& word) { return word == "[" || word == "]"; }
};

// The largest numbers, a name and a slow pattern of the largest size, a member, and a value.
const Words& largest_words() {
  static const Words kWords = [] {
    std::string pattern;
    while (pattern.size() < limits::kRedisPatternBytesMax) {
      pattern += "*a";
    }
    return Words{std::to_string(INT64_MAX),
                 std::to_string(-INT64_MAX),
                 "-2000000",
                 pattern,
                 std::string(limits::kRedisMemberBytesMax, '0'),
                 std::string(limits::kValueBytesMax, '1')};
  }();
  return kWords;
}

std::vector<Attack> attacks_on(size_t example) {
  const Words& words = examples()[example];
  const bool has_groups = std::ranges::count(words, "[") > 0;
  std::vector<Attack> all;
  for (const Mode mode : {Mode::kAlone, Mode::kTransaction, Mode::kScript}) {
    all.push_back({example, mode});
    if (has_groups) {
      all.push_back({example, mode, true});
    }
    for (size_t position = &row_of(words) == redis::find_command(words[0]) ? 1 : 2;
         position < words.size(); ++position) {
      if (Attack::is_bracket(words[position])) {
        continue;
      }
      all.push_back({example, mode, false, position});
      for (const std::string& word : largest_words()) {
        // A long name is most expensive if the command uses it once for each repetition.
        const bool is_name = word.size() == limits::kKeyBytesMax;
        all.push_back({example, mode, has_groups && is_name, position, &word});
      }
    }
  }
  return all;
}

// ---- the machine under attack -------------------------------------------------------------------

double thread_seconds() {
  timespec time{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_nsec) / 1e9;
}

uint64_t peak_resident_bytes() {
  rusage usage{};
  getrusage(RUSAGE_SELF, &usage);
  return static_cast<uint64_t>(usage.ru_maxrss) * 1024;
}

// Measures processor time. Like a node, it stops a speculative execution that takes too long.
struct TimedYielder final : state::Yielder {
  bool maybe_yield() override {
    const double now = thread_seconds();
    blocked = std::max(blocked, now - std::exchange(last, now));
    return !is_speculating || seconds() < kEntrySecondsMax / 4;
  }
  [[nodiscard]] double seconds() const { return last - begin; }

  bool is_speculating = false;
  double begin = thread_seconds();
  double last = begin;
  double blocked = 0;
};

struct Shape {
  size_t count;         // of the elements of each collection
  size_t member_bytes;  // the members differ only in their last bytes
};
constexpr Shape kShapes[] = {
    {30'000, 8}, {500, limits::kKeyBytesMax}, {8, limits::kRedisMemberBytesMax}};

class Victim {
 public:
  explicit Victim(Shape shape,
                  redis::WorkBudget budget = {redis::WorkBudget().steps / kBudgetDivisor,
                                              kBudgetBytes})
      : shape_(shape),
        machine_(kv::State::Options{.make_interpreter = redis::make_lua, .budget = budget}) {
    load({"set", "string",
          std::string(std::min(shape.count * shape.member_bytes, limits::kValueBytesMax), 'a')});
    load({"mset", "text", std::string(1'000, 'a'), "number", "1"});
    const std::string name = member_at(shape.count).substr(0, limits::kKeyBytesMax);
    load({"xgroup", "create", "stream", member_, "0", "mkstream"});
    for (size_t number = 1; number <= shape.count; ++number) {
      const std::string digits = std::to_string(number);
      const std::string member = number == shape.count ? member_ : member_at(number);
      load({"mset", "key" + digits, "v", name.substr(digits.size()) + digits, "v"});
      load({"rpush", "list", member});
      load({"sadd", "set", member});
      load({"zadd", "zset", digits, member});
      load({"hset", "hash", member, member});
      load({"xadd", "stream", "1-" + digits, "f", member});
      if (number % 2 == 0) {
        load({"xreadgroup", "group", member_, member_, "count", "1", "streams", "stream", ">"});
      }
    }
    load(expand({"pfadd", "sketch", "[", "%", "]"}, 20'000, {}));
    load(expand({"sadd", "tinyset", "[", "t%", "]"}, 128, {}));
    load(expand({"zadd", "tinyzset", "[", "%", "t%", "]"}, 128, {}));
    load(expand({"hset", "tinyhash", "[", "t%", std::string(24, 'v'), "]"}, 128, {}));
    load({"script", "load", "return 1"});
    load({"function", "load",
          "#!lua name=library\nredis.register_function{function_name='f', "
          "callback=function() return 1 end, flags={'no-writes'}}"});
    load({"_subscribe", "1", "c", "channel", "1"});
    digest_ = machine_.digest();
  }

  // Runs an attack and undoes it. Returns the first bytes of its reply.
  std::string run(const Attack& attack, size_t bytes_max = limits::kRequestBytesMax) {
    const std::string body = request_of(attack, bytes_max);
    if (kv::State::decode_command(body).status().code() == Code::kCorrupted) {
      seconds = blocked_seconds = 0;
      grown_bytes = 0;
      return "-ERR no node proposes an unknown subcommand";
    }
    TimedYielder yielder;
    yielder.is_speculating = machine_.execution_mode_of(body) == state::ExecutionMode::kSpeculative;
    std::string answer;
    if (attack.mode == Mode::kAlone && !yielder.is_speculating) {
      // A node first attempts a read without yielding. A write ends at once.
      machine_.query(query_, kNow, answer);
      yielder.maybe_yield();
      answer.clear();
    }
    const state::ApplyContext context{.at = kNow, .index = ++index_, .yielder = &yielder};
    const int64_t bytes_before = data_bytes();
    machine_.begin_speculation();
    if (yielder.is_speculating) {
      state::SpeculationResult result;
      machine_.speculate(body, context, result);
      answer = std::move(result.answer);
    } else {
      ASSERT(machine_.apply(body, context, &answer));
    }
    grown_bytes = data_bytes() - bytes_before;
    machine_.end_speculation(&yielder);
    yielder.maybe_yield();
    seconds = yielder.seconds();
    blocked_seconds = yielder.blocked;
    ASSERT(machine_.digest() == digest_, "all changes are undone");
    const kv::Answer decoded = kv::decode_answer(answer);
    const kv::RedisBatchResult* const result = std::get_if<kv::RedisBatchResult>(&decoded);
    return result != nullptr ? std::string(result->replies.substr(0, 200))
                             : "-" + std::get<Status>(decoded).message();
  }

  void check_invariants() { machine_.check_invariants(); }

  // These describe the last run().
  double seconds = 0;
  double blocked_seconds = 0;
  double share_of_largest_request = 0;
  int64_t grown_bytes = 0;  // of the keys and values, before the attack was undone

 private:
  static constexpr Stamp kNow = Stamp::from_millis(1'700'000'000'000);

  [[nodiscard]] int64_t data_bytes() const {
    return static_cast<int64_t>(state::machine_cast<kv::State>(&machine_)->usage().bytes);
  }
  [[nodiscard]] std::string member_at(size_t number) const {
    const std::string digits = std::to_string(number);
    return std::string(shape_.member_bytes - digits.size(), 'a') + digits;
  }

  static kv::RedisBatch run_of(const Words& words, std::string& commands) {
    const std::vector<std::string_view> views(words.begin(), words.end());
    redis::append_command(views, commands);
    return {.is_speculative = (row_of(words).flags & redis::kSpeculative) != 0,
            .commands = commands,
            .level = state::kFormatLevel};
  }

  void load(const Words& words) {
    std::string commands;
    std::string body;
    kv::encode(run_of(words, commands), body);
    const state::ApplyContext context{.at = kNow, .index = ++index_};
    if (machine_.execution_mode_of(body) == state::ExecutionMode::kSpeculative) {
      state::SpeculationResult result;
      machine_.begin_speculation();
      machine_.speculate(body, context, result);
      machine_.end_speculation(nullptr);
      body = result.command;
    }
    std::string answer;
    ASSERT(machine_.apply(body, context, &answer));
    ASSERT(!std::get<kv::RedisBatchResult>(kv::decode_answer(answer)).replies.starts_with('-'));
  }

  std::string request_of(const Attack& attack, size_t bytes_max) {
    // A transaction is shared evenly between repeating words and repeating the command.
    const size_t copies = attack.mode == Mode::kTransaction ? 100 : 1;
    Words words = attack.words(member_, bytes_max / copies);
    if (attack.mode == Mode::kScript) {
      words.insert(words.begin(), {"eval", "while true do redis.pcall(unpack(ARGV)) end", "0"});
    }
    std::string commands;
    kv::RedisBatch batch = run_of(words, commands);
    size_t count = 1;
    if (attack.mode == Mode::kTransaction) {
      const size_t fitting =
          std::min(bytes_max / bytes_of(words), limits::kRespArgumentsMax / words.size());
      for (const std::string one = commands; count < std::min(kTransactionCommandsMax, fitting);
           ++count) {
        commands += one;
      }
      batch.kind = kv::RedisBatch::Kind::kAtomic;
      batch.commands = commands;
    }
    share_of_largest_request =
        std::max(static_cast<double>(commands.size()) / limits::kRequestBytesMax,
                 static_cast<double>(count * words.size()) / limits::kRespArgumentsMax);
    query_.clear();
    if (attack.mode == Mode::kAlone) {
      kv::encode(kv::Query(batch), query_);
    }
    std::string body;
    kv::encode(batch, body);
    return body;
  }

  const Shape shape_;
  // It is also the name of a consumer group, so it is no longer than a key.
  const std::string member_ = member_at(0).substr(0, limits::kKeyBytesMax - 1) + 'z';
  state::MachineAdapter<kv::State> machine_;
  Index index_;
  uint64_t digest_ = 0;
  std::string query_;
};

// Runs the attacks with the real budget, and prints the slow ones.
void expect_promised_time(Shape shape, const std::vector<Attack>& attacks) {
  Victim victim(shape, {});
  for (const Attack& attack : attacks) {
    const std::string name = attack.text() + ", " + std::to_string(shape.count) + " elements";
    victim.run(attack);
    if (victim.seconds > kPromisedSeconds / 2) {
      std::cout << victim.seconds << " s: " << name << std::endl;
    }
    EXPECT_LE(victim.seconds, kPromisedSeconds) << name;
    EXPECT_LE(victim.blocked_seconds, kBlockedSecondsMax) << name;
  }
}

// Runs about one in `divisor` of the attacks. Those that only repeat an example meet every shape,
// and the others one shape each.
void run_attacks(uint64_t divisor) {
  Prng prng(testing::seed(1));
  size_t count = 0;
  double blocked_max = 0;
  double share_max = 0;
  for (size_t shape = 0; shape < std::size(kShapes); ++shape) {
    Victim victim(kShapes[shape]);
    // The share for parsing can hide work that is charged too little.
    std::vector<Attack> doubtful;
    std::ofstream("/proc/self/clear_refs") << "5";  // resets the peak of the resident memory
    const uint64_t bytes_max = peak_resident_bytes() + kExtraBytesMax;
    for (size_t example = 0, number = testing::seed(0); example < examples().size(); ++example) {
      for (const Attack& attack : attacks_on(example)) {
        if ((attack.position != 0 && ++number % std::size(kShapes) != shape) ||
            !prng.bernoulli(1, divisor)) {
          continue;
        }
        // Other programs can make a run slow, but an attack that is too slow is so each time.
        double share = 0;
        for (int attempt = 0;
             attempt == 0 || (kIsMeasured && attempt < 4 &&
                              (share > 1 || victim.blocked_seconds > kBlockedSecondsMax));
             ++attempt) {
          victim.run(attack);
          share = victim.seconds /
                  (kEntrySecondsMax + victim.share_of_largest_request * kLargestRequestSeconds);
        }
        if (victim.seconds > kEntrySecondsMax && attack.mode != Mode::kScript) {
          doubtful.push_back(attack);
        }
        ++count;
        blocked_max = std::max(blocked_max, victim.blocked_seconds);
        share_max = std::max(share_max, share);
        if (kIsMeasured) {
          SCOPED_TRACE(attack.text() + ", shape " + std::to_string(shape));
          EXPECT_LE(share, 1) << victim.seconds << " s";
          EXPECT_LE(victim.blocked_seconds, kBlockedSecondsMax);
          ASSERT_LE(peak_resident_bytes(), bytes_max);
        }
      }
    }
    victim.check_invariants();
    if (kIsMeasured && divisor == 1) {
      expect_promised_time(kShapes[shape], doubtful);
    }
  }
  std::cout << count << " attacks; the slowest took " << share_max
            << " of its time limit; the longest time without a yield was " << blocked_max << " s\n";
}

TEST(attacks, every_command_has_an_example_that_succeeds) {
  const std::set<std::string> failing = {"script kill", "function kill", "function load",
                                         "function restore", "_library library"};
  std::set<const redis::Command*> rows;
  Victim victim({300, 8});
  for (size_t example = 0; example < examples().size(); ++example) {
    const Words& words = examples()[example];
    rows.insert(&row_of(words));
    const std::string reply = victim.run({example});
    EXPECT_EQ(reply.starts_with('-'),
              words.size() > 1 && failing.contains(words[0] + " " + words[1]))
        << Attack{example}.text() << " " << reply;
  }
  for (const redis::Command* const command : redis::commands()) {
    for (const redis::Command& spec :
         command->subcommands.empty() ? std::span(command, 1) : command->subcommands) {
      EXPECT_TRUE(rows.contains(&spec)) << command->name << " " << spec.name;
    }
  }
}

// A command that is always allowed at the memory limit must not store a long argument.
TEST(attacks, every_command_that_can_add_data_is_flagged_in_the_command_table) {
  const std::string name(4'000, 'n');
  Victim victim({300, 8});
  for (size_t example = 0; example < examples().size(); ++example) {
    const Words& words = examples()[example];
    if (const redis::Command& command = row_of(words);
        redis::may_grow_state(command) || command.keys.uses_memory_reserve) {
      continue;
    }
    for (size_t position = 1; position < words.size(); ++position) {
      if (!Attack::is_bracket(words[position])) {
        const Attack attack{.example = example, .position = position, .replacement = &name};
        victim.run(attack);
        EXPECT_LT(victim.grown_bytes, 1'000) << words[0] << ", argument " << position;
      }
    }
  }
}

// The soak sets QUORATE_ALL_ATTACKS; the gate runs a sample.
TEST(attacks, hostile_commands_stay_within_the_limits_of_time_and_memory) {
  run_attacks(std::getenv("QUORATE_ALL_ATTACKS") != nullptr ? 1 : 250);
}

// Scripts are left out, because a timer stops them.
TEST(attacks, commands_on_a_million_elements_finish_in_the_documented_time) {
  if (std::getenv("QUORATE_ALL_ATTACKS") == nullptr || !kIsMeasured) {
    GTEST_SKIP() << "only the soak runs this test, in a release build";
  }
  std::vector<Attack> attacks;
  for (size_t example = 0; example < examples().size(); ++example) {
    std::ranges::copy_if(attacks_on(example), std::back_inserter(attacks), [](const Attack& each) {
      return each.position == 0 && each.mode != Mode::kScript;
    });
  }
  expect_promised_time({1'000'000, 8}, attacks);
}

// The fuzzer chooses among the same attacks, with any words, in requests of up to a megabyte. Its
// own limits of time and memory judge them.
void run_commands(Input& input) {
  static Victim victim({200, 40});
  const std::vector<Attack> attacks = attacks_on(input.below(examples().size()));
  Attack attack = input.one_of(attacks);
  const std::string word = input.flag() ? input.text() : std::to_string(input.number());
  if (attack.replacement != nullptr && !Attack::is_bracket(word)) {
    attack.replacement = &word;
    attack.repeats_groups = input.flag();
  }
  victim.run(attack, size_t{1} << (10 + input.below(11)));
}

}  // namespace

std::span<const Target> command_targets() {
  static constexpr Target kTargets[] = {{"commands", run_commands}};
  return kTargets;
}

}  // namespace quorate::fuzz
