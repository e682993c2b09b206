// SPDX-License-Identifier: Apache-2.0
// Generated commands must have the same effects however a replica batches, undoes or restores them.
#include <gtest/gtest.h>

#include <sstream>
#include <string>
#include <vector>

#include "base/prng.h"
#include "kv/machine/state.h"

namespace quorate::kv {
namespace {

// In these patterns, N is a small number, T a TTL, V a value, and K any key.
constexpr std::string_view kBatchedPatterns[] = {"lpush l V",
                                                 "rpush l V N",
                                                 "lpop l",
                                                 "rpop l 3",
                                                 "lrange l 0 9",
                                                 "lmove l m left right",
                                                 "xadd x * f V",
                                                 "xadd x maxlen N * N V",
                                                 "xrevrange x + - count 3",
                                                 "xdel x 1-1 bad",
                                                 "hset h N V",
                                                 "hpexpire h T fields 1 N",
                                                 "hgetall h",
                                                 "zadd z N V",
                                                 "zpopmin z",
                                                 "sadd s V",
                                                 "set a V px 4000",
                                                 "set b V keepttl",
                                                 "append b V",
                                                 "set K V px T",
                                                 "get K",
                                                 "incr K",
                                                 "pexpire K 4000",
                                                 "pexpire K 4000",
                                                 "pexpire K T",
                                                 "pttl K",
                                                 "persist K",
                                                 "del K",
                                                 "del K",
                                                 "rename K K",
                                                 "copy K K replace",
                                                 "move K 1",
                                                 "object encoding K",
                                                 "lpush l"};

// Records everything that clients, watchers and other replicas can observe of a state machine.
class ObservedReplica {
 public:
  void apply(const Command& command, Stamp now) {
    const Revision revision = state.revision();
    const uint64_t steps = state.steps();
    const Answer answer = state.apply(command, {.at = now, .index = ++index_});
    if (const auto* const result = std::get_if<RedisBatchResult>(&answer)) {
      replies_.append(result->replies);
    }
    steps_ += state.steps() - steps;
    state.history().visit(revision, [this](const ChangeHistory::Entry& entry) {
      const Change& change = entry.change;
      events_ << change.revision.value() << ' ' << static_cast<int>(change.kind) << ' '
              << change.key << ' ' << change.version << ' ' << change.count << ' ' << change.value
              << ' ' << change.previous << ' ' << entry.expires.micros() << '\n';
      return true;
    });
  }
  void apply_and_undo(const Command& command, Stamp now) {
    state.begin_speculation();
    (void)state.apply(command, {.at = now, .index = ++index_});
    state.end_speculation(nullptr);
  }
  // Runs the commands like a script, and checks that their effects reproduce the same state.
  void speculate_and_replay(const std::string& commands, Stamp now) {
    std::string bytes;
    encode(RedisBatch{.is_speculative = true, .commands = commands}, bytes);
    SpeculationResult result;
    state.begin_speculation();
    state.speculate(bytes, {.at = now, .index = ++index_}, result);
    const uint64_t digest = state.digest();
    state.end_speculation(nullptr);
    apply(*decode_command(result.command), now);
    ASSERT_EQ(state.digest(), digest);
  }
  void restore(const std::string& image) {
    state.restore_begin();
    ASSERT_TRUE(state.restore_piece(image).ok() && state.restore_end().ok());
  }
  // Returns the observations since the last call.
  auto observations() {
    state.check_invariants();
    return std::tuple(std::exchange(replies_, {}), std::exchange(events_, {}).str(), steps_,
                      state.digest(), state.next_due().micros(), state.table().bytes());
  }

  State state;

 private:
  Index index_;
  uint64_t steps_ = 0;
  std::string replies_;
  std::ostringstream events_;
};

class BatchingTest : public ::testing::TestWithParam<uint64_t> {
 protected:
  std::string expand(const std::string& word) {
    switch (word.front()) {
      case 'N': return std::to_string(prng.below(40));
      case 'T': return std::to_string(1 + prng.below(2'000));
      case 'V': return std::string(prng.below(prng.below(30) == 0 ? 5'000 : 90), 'v');
      case 'K': return std::string(1, "ablmxhzs"[prng.below(8)]);
      default: return word;
    }
  }
  std::string command_from(const std::string& pattern) {
    std::vector<std::string> words;
    std::istringstream input(pattern);
    for (std::string word; input >> word;) {
      words.push_back(expand(word));
    }
    std::string command;
    redis::append_command(std::vector<std::string_view>(words.begin(), words.end()), command);
    return command;
  }
  // Returns encoded commands. A pattern is often repeated, which keeps its collection open.
  std::vector<std::string> generate() {
    std::vector<std::string> commands(1 + prng.below(40));
    std::string pattern;
    for (std::string& command : commands) {
      if (pattern.empty() || prng.below(3) == 0) {
        pattern = kBatchedPatterns[prng.below(std::size(kBatchedPatterns))];
      }
      command = command_from(pattern);
    }
    return commands;
  }
  static std::string joined(const std::vector<std::string>& commands) {
    std::string all;
    for (const std::string& command : commands) {
      all += command;
    }
    return all;
  }
  static std::string image_of(std::unique_ptr<SnapshotSource> source) {
    std::string image;
    while (source->next(4'096, image)) {
    }
    source.reset();  // a parameter may live until the end of the caller's statement
    return image;
  }

  Prng prng{GetParam()};
  Stamp now = Stamp::from_millis(1'700'000'000'000);
  ObservedReplica batched;
  ObservedReplica single;  // is restored before each command, so it keeps nothing open
};

TEST_P(BatchingTest, a_pipeline_equals_its_commands_one_by_one_with_snapshots_in_between) {
  // A quota undoes some commands, and makes writes work on the expiry queue.
  const SetKeyspace quota{.revision = 1, .bytes_max = GetParam() % 2 * 12'000};
  batched.apply(quota, now);
  single.apply(quota, now);
  for (int round = 0; round < 400; ++round) {
    now = now + Duration::millis(static_cast<int64_t>(prng.below(round % 9 == 0 ? 4'500 : 100)));
    std::unique_ptr<SnapshotSource> snapshot = batched.state.freeze();
    if (prng.below(3) == 0) {
      batched.apply_and_undo(RedisBatch{.commands = joined(generate())}, now);
    }
    const std::vector<std::string> commands = generate();
    batched.apply(RedisBatch{.commands = joined(commands)}, now);
    ASSERT_TRUE(image_of(std::move(snapshot)) == image_of(single.state.freeze())) << round;
    for (const std::string& command : commands) {
      single.restore(image_of(single.state.freeze()));
      single.apply(RedisBatch{.commands = command}, now);
    }
    for (const Command& background :
         {Command(ExpireDue{now, prng.below(3)}), Command(SweepDeleted{2})}) {
      batched.apply(background, now);
      single.apply(background, now);
    }
    ASSERT_EQ(batched.observations(), single.observations()) << round;
  }
}

TEST_P(BatchingTest, replayed_effects_reproduce_the_state_of_the_speculative_execution) {
  batched.apply(SetKeyspace{.revision = 1, .bytes_max = 12'000}, now);
  batched.speculate_and_replay(command_from("set fixed 1 exat 1800000000"), now);
  for (int round = 0; round < 400; ++round) {
    now = now + Duration::millis(static_cast<int64_t>(prng.below(100)));
    batched.speculate_and_replay(joined(generate()) + command_from("set session 1 px 4000"), now);
    now = now + Duration::millis(round % 3 == 0 ? 3'900 : 0);
    batched.speculate_and_replay(command_from("expireat fixed 1800000000"), now);
  }
}

INSTANTIATE_TEST_SUITE_P(seeds, BatchingTest, ::testing::Range<uint64_t>(0, 6));

}  // namespace
}  // namespace quorate::kv
