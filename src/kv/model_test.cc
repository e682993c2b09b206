// SPDX-License-Identifier: Apache-2.0
// Randomized tests: replicas that reach the same index in different ways are equal, a snapshot has
// the state at the time of freeze(), and rate limits are never exceeded.
#include <gtest/gtest.h>

#include <cstdlib>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/mutant.h"
#include "base/prng.h"
#include "kv/client/redis_translator.h"
#include "kv/machine/state.h"
#include "kv/verbs/index_key.h"
#include "kv/verbs/json_field.h"
#include "state/group_machine.h"
#include "state/string_disk_test.h"
#include "testing/seed.h"

namespace quorate::kv {
namespace {

// Mutation testing runs this binary once for each mutant.
[[maybe_unused]] const bool kMutantIsSet = [] {
  const char* const name = std::getenv("QUORATE_MUTANT");
  set_mutant(name == nullptr ? "" : name);
  return true;
}();

constexpr Stamp kBegin = Stamp::from_millis(1'000'000);

// Generates commands on a small set of keys, so that they interact.
class Story {
 public:
  explicit Story(uint64_t seed) : prng_(seed) {}

  std::string next() {
    std::string body;
    encode(command(), body);
    now_ = now_ + Duration::millis(prng_.between(0, 400));
    return body;
  }
  [[nodiscard]] Stamp now() const { return now_; }

 private:
  std::string_view key() { return texts_.emplace_back("key" + std::to_string(prng_.below(60))); }
  std::string_view value() {
    const size_t size = prng_.bernoulli(1, 100) ? 9'000 : prng_.below(50);
    if (prng_.bernoulli(1, 2)) {
      return texts_.emplace_back("{\"a\":" + std::to_string(prng_.between(-5, 5)) +
                                 ",\"b\":{\"c\":\"" + std::to_string(prng_.below(90)) + "\"}}");
    }
    std::string& text = texts_.emplace_back(size, static_cast<char>('a' + prng_.below(26)));
    for (uint64_t at = prng_.below(4); at > 0 && size > 0; --at) {
      text[prng_.below(size)] = static_cast<char>('A' + prng_.below(26));
    }
    return text;
  }
  Expiration lifetime() {
    switch (prng_.below(4)) {
      case 0: return Expiration::with_ttl(Duration::millis(prng_.between(1, 5'000)));
      case 1: return Expiration::keep_ttl();
      default: return {};
    }
  }
  const RedisBatch& run_of(const TranslatedRequest& request) {
    return operations_.emplace(request).batch();
  }
  Command command() {
    texts_.clear();
    const KeyspaceId keyspace(static_cast<uint32_t>(prng_.below(3)));
    if (prng_.bernoulli(1, 50)) {
      return prng_.bernoulli(1, 3) ? index_command() : space_command();
    }
    if (prng_.bernoulli(1, 8)) {
      return Fenced{{DomainId(), prng_.bernoulli(1, 2) ? "l" : "m", Token(1 + prng_.below(40))},
                    Put{keyspace, key(), value(), lifetime()}};
    }
    switch (prng_.below(12)) {
      case 0: return run_of(Delete{keyspace, key(), {}, prng_.bernoulli(1, 2)});
      case 1:
        return run_of(
            Touch{keyspace, key(), lifetime(), static_cast<Touch::TtlCondition>(prng_.below(5))});
      case 2: return run_of(Increment{keyspace, key(), prng_.between(-9, 9), lifetime()});
      case 3: return run_of(Append{keyspace, key(), value()});
      case 4: return run_of(SetRange{keyspace, key(), prng_.below(100), value()});
      case 5:
        return PutMany{keyspace,
                       prng_.bernoulli(1, 4),
                       {{key(), value(), lifetime()}, {key(), value(), lifetime()}}};
      case 6: return run_of(DeleteMany{keyspace, {key(), key()}});
      case 7:
        return RateLimit{keyspace,
                         key(),
                         1 + prng_.below(5),
                         1 + prng_.below(3),
                         Duration::millis(prng_.between(1, 3'000)),
                         1};
      case 8:
        return run_of(Txn{keyspace,
                          {{key()}},
                          {Put{keyspace, key(), value()}, Get{keyspace, key()}},
                          {Delete{keyspace, key()}}});
      case 9: return ExpireDue{now_, 1 + prng_.below(5)};
      case 10: return DeleteRange{keyspace, {key(), {}}, prng_.below(3)};
      default: return Put{keyspace, key(), value(), lifetime(), {}, prng_.bernoulli(1, 3)};
    }
  }

  Command index_command() {
    const KeyspaceId keyspace(static_cast<uint32_t>(prng_.below(6)));
    const std::string_view index = prng_.bernoulli(1, 2) ? "first" : "second";
    switch (prng_.below(6)) {
      case 0: return DropIndex{keyspace, index};
      case 1:
      case 2: return Cleanup{1 + prng_.below(30)};
      case 3: return CreateIndex{keyspace, index, "b.c", true};
      default: return CreateIndex{keyspace, index, "a", false};
    }
  }

  Command space_command() {
    const KeyspaceId keyspace(static_cast<uint32_t>(3 + prng_.below(40)));
    switch (prng_.below(6)) {
      case 0: return DropKeyspace{keyspace};
      case 3:
      case 4:
        return SetCompression{KeyspaceId(static_cast<uint32_t>(prng_.below(4))), ++revision_,
                              prng_.below(3) * 16};
      case 1: return Cleanup{1 + prng_.below(5)};
      case 2: return PutMany{keyspace, false, {{key(), value(), lifetime()}, {key(), value()}}};
      default:
        return SetKeyspace{KeyspaceId(static_cast<uint32_t>(prng_.below(4))), ++revision_,
                           20 + prng_.below(60), prng_.below(2) * 3'000};
    }
  }

  Prng prng_;
  uint64_t revision_ = 0;
  Stamp now_ = kBegin;
  std::deque<std::string> texts_;
  std::optional<RedisTranslator> operations_;
};

std::unique_ptr<AnyMachine> make(state::SpillDisk* disk = nullptr) {
  return make_machine_adapter<State>(State::Options{.history_bytes_max = 10'000, .disk = disk});
}

std::string image_of(AnyMachine& machine) {
  std::string image;
  const std::unique_ptr<SnapshotSource> source = machine.freeze();
  while (source->next(4'096, image)) {
  }
  return image;
}

Status restore(AnyMachine& machine, std::string_view image) {
  machine.restore_begin();
  RETURN_IF_ERROR(machine.restore_piece(image));
  return machine.restore_end();
}

// With an even seed, the leader moves its values to disk every few commands.
TEST(kv_model, replicas_agree_even_through_snapshots_taken_during_writes) {
  for (uint64_t seed = 1; seed <= 40; ++seed) {
    Story story(seed);
    Prng prng(testing::seed(seed));
    state::EagerStringDisk disk;
    std::unique_ptr<AnyMachine> leader = make(seed % 2 == 0 ? &disk : nullptr);
    std::unique_ptr<AnyMachine> follower = make();
    std::unique_ptr<SnapshotSource> source;
    std::string image;
    uint64_t digest_then = 0;
    for (uint64_t index = 1; index <= 1'500; ++index) {
      const std::string body = story.next();
      std::string answer;
      std::string other_answer;
      leader->apply(body, {story.now(), Index(index)}, &answer);
      follower->apply(body, {story.now(), Index(index)}, &other_answer);
      ASSERT_EQ(answer, other_answer) << "seed " << seed << " index " << index;
      ASSERT_EQ(leader->digest(), follower->digest()) << "seed " << seed << " index " << index;
      if (prng.bernoulli(1, 3)) {
        disk.spill(*leader);
      }
      if (source == nullptr && prng.bernoulli(1, 100)) {
        digest_then = leader->digest();
        image.clear();
        source = leader->freeze();
      }
      if (source != nullptr && !source->next(1 + prng.below(300), image)) {
        source.reset();
        std::unique_ptr<AnyMachine> restored = make();
        ASSERT_TRUE(restore(*restored, image).ok()) << "seed " << seed;
        ASSERT_EQ(restored->digest(), digest_then) << "seed " << seed << " index " << index;
        restored->check_invariants();
      }
      if (source == nullptr && prng.bernoulli(1, 200)) {
        std::unique_ptr<AnyMachine> fresh = make();
        ASSERT_TRUE(restore(*fresh, image_of(*follower)).ok());
        follower = std::move(fresh);
      }
    }
    source.reset();
    leader->check_invariants();
    follower->check_invariants();
    EXPECT_EQ(leader->next_due(), follower->next_due());
    EXPECT_EQ(image_of(*leader), image_of(*follower));
    EXPECT_EQ(disk.table_budget().blocks.reads > 0, seed % 2 == 0);
  }
}

TEST(kv_model, a_damaged_snapshot_is_refused_and_leaves_an_empty_state) {
  Story story(7);
  std::unique_ptr<AnyMachine> machine = make();
  for (uint64_t index = 1; index <= 100; ++index) {
    std::string answer;
    machine->apply(story.next(), {story.now(), Index(index)}, &answer);
  }
  const std::string image = image_of(*machine);
  std::unique_ptr<AnyMachine> other = make();
  for (size_t cut = 0; cut < image.size(); cut += 3) {
    EXPECT_FALSE(restore(*other, std::string_view(image).substr(0, cut)).ok());
    EXPECT_EQ(other->digest(), 0u);
  }
  for (size_t at = 0; at < image.size() * 8; ++at) {
    std::string bad = image;
    bad[at / 8] ^= static_cast<char>(1 << at % 8);
    const Status status = restore(*other, bad);
    // The revision precedes the table in the image, and only the group's digest covers it.
    ASSERT_TRUE(!status.ok() || other->digest() != machine->digest()) << at;
  }
  EXPECT_TRUE(restore(*other, image).ok());
  EXPECT_EQ(other->digest(), machine->digest());
}

// A watcher's copy of the keys. A value is unknown after an event that omits it.
using Mirror = std::map<std::string, std::optional<std::string>>;

void follow(const Change& change, Mirror& mirror) {
  const std::string key(change.key);
  const auto old = mirror.extract(key);
  if (change.value_omitted) {
    ASSERT_FALSE(old.empty());
    EXPECT_TRUE(!old.mapped().has_value() || old.mapped()->size() >= kInPlaceBytesMin);
    mirror[key] = std::nullopt;
    return;
  }
  EXPECT_EQ(change.had_previous, !old.empty());
  EXPECT_TRUE(old.empty() || !old.mapped().has_value() || *old.mapped() == change.previous);
  if (change.kind == Change::Kind::kPut) {
    mirror[key] = change.value;
  }
}

// Reading the changes since any revision and applying them must give the current keys.
TEST(kv_model, a_watcher_that_follows_the_changes_ends_with_the_same_keys) {
  for (uint64_t seed = 1; seed <= 10; ++seed) {
    Story story(seed);
    State state;
    Mirror mirror;
    Revision seen;
    for (uint64_t index = 1; index <= 800; ++index) {
      const std::string body = story.next();
      const Result<Command> command = State::decode_command(body);
      ASSERT_TRUE(command.ok());
      (void)state.apply(*command, {story.now(), Index(index)});
      if (index % 7 != 0) {
        continue;
      }
      const Answer answer = state.query(Query(Changes{{}, {}, seen, 0}), story.now());
      for (const Change& change : std::get<ChangeList>(answer).changes) {
        EXPECT_GT(change.revision, seen);
        follow(change, mirror);
      }
      seen = std::get<ChangeList>(answer).resume_after;
    }
    const Answer last = state.query(Query(Changes{{}, {}, seen, 0}), story.now());
    for (const Change& change : std::get<ChangeList>(last).changes) {
      follow(change, mirror);
    }
    // Expired keys that have not been removed yet are still in the mirror, so query at a time in
    // the past.
    const Answer page = state.query(Query(Scan{}), kBegin);
    EXPECT_EQ(std::get<ScanPage>(page).items.size(), mirror.size());
    for (const Item& item : std::get<ScanPage>(page).items) {
      const std::optional<std::string>& value = mirror.at(std::string(item.key));
      EXPECT_TRUE(!value.has_value() || *value == item.value);
    }
  }
}

// In any period, a bucket must not grant more than its initial tokens plus the refill.
TEST(kv_model, a_rate_limit_grants_exactly_the_available_tokens) {
  for (uint64_t seed = 1; seed <= 50; ++seed) {
    Prng prng(testing::seed(seed));
    State state;
    const RateLimit ask{.name = "b",
                        .burst = 1 + prng.below(10),
                        .tokens = 1 + prng.below(7),
                        .period = Duration::micros(prng.between(1, 3'000'000)),
                        .cost = 1};
    const auto period = static_cast<uint64_t>(ask.period.micros());
    Stamp now = kBegin;
    uint64_t granted = 0;
    bool was_refused = true;
    for (int step = 0; step < 5'000; ++step) {
      now = now + Duration::micros(prng.between(0, ask.period.micros() / 4));
      const RateLimitResult result =
          std::get<RateLimitResult>(state.apply(Command(ask), {now, Index(1)}));
      granted += result.allowed ? 1 : 0;
      was_refused = was_refused && (result.allowed || result.retry_after > Duration());
      const auto elapsed = static_cast<uint64_t>((now - kBegin).micros());
      ASSERT_LE(granted * period, ask.burst * period + elapsed * ask.tokens) << "seed " << seed;
      if (!result.allowed) {
        const Stamp then = now + result.retry_after;
        now = then;
        const RateLimitResult again =
            std::get<RateLimitResult>(state.apply(Command(ask), {then, Index(1)}));
        ASSERT_TRUE(again.allowed) << "what retry_after promised, seed " << seed;
        ++granted;
      }
    }
    EXPECT_TRUE(was_refused);
    state.check_invariants();
  }
}

// An index must find the same keys as a scan, after any history.
TEST(kv_model, an_index_lookup_matches_a_full_scan) {
  size_t found = 0;
  for (uint64_t seed = 1; seed <= 40; ++seed) {
    Story story(seed);
    State state;
    (void)state.apply(Command(CreateIndex{{}, "numbers", "a", false}), {kBegin, Index(1)});
    for (uint64_t index = 2; index <= 600; ++index) {
      const std::string body = story.next();
      const Result<Command> command = State::decode_command(body);
      ASSERT_TRUE(command.ok());
      (void)state.apply(*command, {story.now(), Index(index)});
      if (index % 50 != 0) {
        continue;
      }
      std::string three;
      ASSERT_TRUE(append_ordered(parse_scalar("3"), three));
      const std::string end = prefix_end(three);
      std::vector<std::string> expected;
      const Answer page = state.query(Query(Scan{}), story.now());
      for (const Item& item : std::get<ScanPage>(page).items) {
        if (find_field(item.value, "a").text == "3") {
          expected.emplace_back(item.key);
        }
      }
      const Answer hits =
          state.query(Query(Find{.index = "numbers", .begin = three, .end = end}), story.now());
      std::vector<std::string> keys;
      for (const IndexHit& hit : std::get<FindResult>(hits).hits) {
        keys.emplace_back(hit.key());
      }
      ASSERT_EQ(keys, expected) << "seed " << seed << " index " << index;
      found += keys.size();
      state.check_invariants();
    }
  }
  EXPECT_GT(found, 100u);
}

}  // namespace
}  // namespace quorate::kv
