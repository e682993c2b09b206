// SPDX-License-Identifier: Apache-2.0
// Compares random histories, including deadlocks, with the model, and checks that replicas that
// reach the same index in different ways agree.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/mutant.h"
#include "base/prng.h"
#include "service/lock/model_test.h"
#include "service/lock/state.h"
#include "testing/seed.h"

namespace quorate::service::lock {
namespace {

// Mutation testing runs this binary once for each mutant.
[[maybe_unused]] const bool kMutantIsSet = [] {
  const char* const name = std::getenv("QUORATE_MUTANT");
  set_mutant(name == nullptr ? "" : name);
  return true;
}();

using ModelResult = Model::ModelResult;

constexpr Duration kDay = Duration::seconds(86'400);
constexpr size_t kOwnersOfModel = 7;
constexpr size_t kLocks = 5;

std::string owner_name(uint64_t number) { return "o" + std::to_string(number); }
// The locks with the highest numbers are mostly used as semaphores.
std::string lock_name(uint64_t number) { return "l" + std::to_string(number); }

ModelResult summary_text_of(const Answer& answer) {
  if (const AcquireResult* const acquired = std::get_if<AcquireResult>(&answer)) {
    return acquired->granted ? ModelResult::kGranted : ModelResult::kQueued;
  }
  const Status& status = std::get<Status>(answer);
  return status.code() == Code::kDeadlock             ? ModelResult::kDeadlock
         : status.message() == "the lock is not free" ? ModelResult::kBusy
                                                      : ModelResult::kRefused;
}

class Game {
 public:
  explicit Game(uint64_t seed) : prng_(seed), seed_(seed) {
    for (uint64_t number = 0; number < kOwnersOfModel; ++number) {
      (void)apply(OpenOwner{{DomainId(), keep(owner_name(number))}, kDay});
    }
  }

  void step() {
    const std::string owner = owner_name(prng_.below(kOwnersOfModel));
    const std::string name = lock_name(prng_.below(kLocks));
    newest_before_ = newest_;
    // A waiting owner does not acquire again here. The transcripts cover that case.
    const bool waits = model_.waits_of(owner) != nullptr;
    switch (prng_.below(waits ? 4 : 12)) {
      case 0: release(owner, name); break;
      case 1: cancel(owner); break;
      case 2: downgrade(owner, name); break;
      case 3: rare(owner, name); break;
      case 4:
      case 5: upgrade(owner, name); break;
      default: acquire(owner, name); break;
    }
    compare();
  }

  uint64_t deadlocks = 0;
  uint64_t queued = 0;

 private:
  // Keeps the string alive, because a command holds views until it is applied.
  std::string_view keep(std::string text) { return texts_.emplace_back(std::move(text)); }
  OwnerRef who(const std::string& owner) { return {DomainId(), keep(owner)}; }

  Answer apply(const Command& command) {
    now_ = now_ + Duration::millis(1);
    std::string bytes;
    write_verb<Command>(command, bytes);
    const Result<Command> decoded = State::decode_command(bytes);
    EXPECT_TRUE(decoded.ok()) << decoded.status().to_string();
    const Answer answer = state_.apply(*decoded, {now_, ++index_});
    state_.check_invariants();
    texts_.clear();
    return answer;
  }

  // Every token must be larger than all earlier ones, unless the lock was only re-entered.
  void check(const Answer& answer, ModelResult expected, bool is_fresh) {
    EXPECT_EQ(summary_text_of(answer), expected) << "seed " << seed_ << " index " << index_.value();
    deadlocks += expected == ModelResult::kDeadlock ? 1 : 0;
    queued += expected == ModelResult::kQueued ? 1 : 0;
    if (expected == ModelResult::kGranted && is_fresh) {
      const Token token = std::get<AcquireResult>(answer).token;
      EXPECT_GT(token, newest_) << "seed " << seed_ << " index " << index_.value();
      newest_ = token;
    }
  }

  void acquire(const std::string& owner, const std::string& name) {
    std::vector<Model::Item> items{item(name)};
    if (prng_.bernoulli(1, 4)) {
      const std::string other = lock_name(prng_.below(kLocks));
      if (other != name) {
        items.push_back(item(other));
      }
    }
    Acquire command{who(owner), {}, prng_.bernoulli(4, 5) ? kDay : Duration(), {}};
    bool is_fresh = false;
    for (const Model::Item& it : items) {
      command.items.push_back({keep(it.name), it.mode, it.permits, it.limit});
      is_fresh = is_fresh || !holds(owner, it.name);
    }
    const ModelResult expected = model_.acquire(owner, items, command.wait == kDay);
    check(apply(command), expected, is_fresh);
  }
  bool holds(const std::string& owner, const std::string& name) const {
    for (const std::string& holder : model_.holders(name)) {
      if (holder.starts_with(owner + " ")) {
        return true;
      }
    }
    return false;
  }
  Model::Item item(const std::string& name) {
    const bool is_semaphore = (name >= "l3") != prng_.bernoulli(1, 20);
    if (is_semaphore) {
      return {name, Mode::kPermits, 1 + prng_.below(3), 4};
    }
    return {name, prng_.bernoulli(1, 2) ? Mode::kShared : Mode::kExclusive, 0, 0};
  }
  void upgrade(const std::string& owner, const std::string& name) {
    const Duration wait = prng_.bernoulli(4, 5) ? kDay : Duration();
    const std::vector<std::string> before = model_.holders(name);
    const ModelResult expected = model_.upgrade(owner, name, wait == kDay);
    check(apply(Upgrade{who(owner), keep(name), wait}), expected, before != model_.holders(name));
  }
  void downgrade(const std::string& owner, const std::string& name) {
    const bool expected = model_.downgrade(owner, name);
    const Answer answer = apply(Downgrade{who(owner), keep(name)});
    EXPECT_EQ(!std::holds_alternative<Status>(answer), expected);
  }
  void release(const std::string& owner, const std::string& name) {
    const uint64_t count = prng_.below(3);
    const bool expected = model_.release(owner, name, count);
    const Answer answer = apply(Release{who(owner), keep(name), count, {}});
    EXPECT_EQ(std::holds_alternative<ReleaseResult>(answer), expected);
  }
  void cancel(const std::string& owner) {
    const bool expected = model_.cancel(owner);
    EXPECT_EQ(std::get<CancelResult>(apply(Cancel{who(owner), {}})).cancelled, expected);
  }
  void rare(const std::string& owner, const std::string& name) {
    if (prng_.bernoulli(1, 3)) {
      model_.break_all(name);
      (void)apply(Break{DomainId(), keep(name), {}});
    } else if (prng_.bernoulli(1, 3)) {
      model_.end(owner);
      (void)apply(CloseOwner{who(owner)});
      (void)apply(OpenOwner{who(owner), kDay});
    }
  }

  void compare() {
    for (uint64_t number = 0; number < kLocks; ++number) {
      const std::string name = lock_name(number);
      const Answer answer = state_.query(Info{DomainId(), name}, now_);
      std::vector<std::string> holders;
      std::vector<std::string> waiters;
      if (const LockDetails* const details = std::get_if<LockDetails>(&answer)) {
        for (const Holder& it : details->holders) {
          holders.push_back(std::string(it.owner) + " " +
                            std::to_string(static_cast<int>(it.mode)) + " " +
                            std::to_string(it.count));
          check_token(std::string(it.owner) + " " + name, it.token);
        }
        for (const Waiter& it : details->waiters) {
          waiters.emplace_back(it.owner);
        }
      }
      std::sort(holders.begin(), holders.end());
      ASSERT_EQ(holders, model_.holders(name)) << "seed " << seed_ << " index " << index_.value();
      ASSERT_EQ(waiters, model_.waiters(name)) << "seed " << seed_ << " index " << index_.value();
    }
    for (uint64_t number = 0; number < kOwnersOfModel; ++number) {
      ASSERT_FALSE(model_.is_stuck(owner_name(number)))
          << "seed " << seed_ << " index " << index_.value();
    }
  }

  // A holder's new token must be larger than all tokens issued before this step.
  void check_token(const std::string& place, Token token) {
    Token& known = tokens_[place];
    if (known != token) {
      EXPECT_GT(token, newest_before_) << "seed " << seed_ << " index " << index_.value();
    }
    known = token;
    newest_ = std::max(newest_, token);
  }

  Prng prng_;
  uint64_t seed_;
  State state_;
  Model model_;
  Stamp now_ = Stamp::from_millis(1'000);
  Index index_;
  Token newest_;
  Token newest_before_;
  std::map<std::string, Token> tokens_;  // by owner and lock
  std::deque<std::string> texts_;
};

TEST(lock_model, the_state_machine_matches_the_model_and_finds_the_true_deadlocks) {
  uint64_t deadlocks = 0;
  uint64_t queued = 0;
  for (uint64_t seed = 1; seed <= 150 && !::testing::Test::HasFailure(); ++seed) {
    Game game(seed);
    for (int step = 0; step < 300 && !::testing::Test::HasFailure(); ++step) {
      game.step();
    }
    deadlocks += game.deadlocks;
    queued += game.queued;
  }
  EXPECT_GT(deadlocks, 500u);
  EXPECT_GT(queued, 5'000u);
}

// Generates commands with short leases and waits on a few names, so that they interact.
class Story {
 public:
  explicit Story(uint64_t seed) : prng_(seed) {}

  std::string next() {
    std::string body;
    write_verb<Command>(command(), body);
    now_ = now_ + Duration::millis(prng_.between(0, 300));
    return body;
  }
  [[nodiscard]] Stamp now() const { return now_; }

 private:
  std::string_view name() { return texts_.emplace_back(lock_name(prng_.below(12))); }
  OwnerRef who() {
    return {DomainId(static_cast<uint32_t>(prng_.below(2))),
            texts_.emplace_back(owner_name(prng_.below(15)))};
  }
  Duration wait() { return Duration::millis(prng_.between(0, 3'000)); }
  Duration lease() { return Duration::millis(prng_.between(1'000, 4'000)); }
  Command command() {
    texts_.clear();
    switch (prng_.below(12)) {
      case 0: return OpenOwner{who(), lease()};
      case 1: return Renew{who()};
      case 2: return Release{who(), name(), prng_.below(2), {}};
      case 3: return Release{who(), name(), 0, {}};
      case 4: return Upgrade{who(), name(), wait()};
      case 5: return Downgrade{who(), name()};
      case 6: return Cancel{who(), {}};
      case 7: return ExpireDue{now_, 1 + prng_.below(9), {{who(), Duration()}}};
      case 8:
        return Acquire{who(), {{name(), Mode::kPermits, 1 + prng_.below(2), 2}}, wait(), lease()};
      case 9:
        return Acquire{who(), {{.name = name()}, {name(), Mode::kShared, 0, 0}}, wait(), lease()};
      case 10: return Acquire{who(), {{name(), Mode::kShared, 0, 0}}, wait(), lease()};
      default: return Acquire{who(), {{.name = name()}}, wait(), lease()};
    }
  }

  Prng prng_;
  Stamp now_ = Stamp::from_millis(1'000'000);
  std::deque<std::string> texts_;
};

std::unique_ptr<AnyMachine> make() { return make_machine_adapter<State>(); }

std::string image_of(AnyMachine& machine) {
  std::string image;
  const std::unique_ptr<SnapshotSource> source = machine.freeze();
  while (source->next(256, image)) {
  }
  return image;
}

Status restore(AnyMachine& machine, std::string_view image) {
  machine.restore_begin();
  RETURN_IF_ERROR(machine.restore_piece(image));
  return machine.restore_end();
}

TEST(lock_model, replicas_agree_even_through_snapshots_taken_during_writes) {
  for (uint64_t seed = 1; seed <= 30; ++seed) {
    Story story(seed);
    Prng prng(testing::seed(seed));
    const std::unique_ptr<AnyMachine> leader = make();
    std::unique_ptr<AnyMachine> follower = make();
    for (uint64_t index = 1; index <= 1'000; ++index) {
      const std::string body = story.next();
      std::string answer;
      std::string other_answer;
      const uint64_t offset = leader->steps() - follower->steps();
      leader->apply(body, {story.now(), Index(index)}, &answer);
      follower->apply(body, {story.now(), Index(index)}, &other_answer);
      ASSERT_EQ(leader->steps() - follower->steps(), offset) << "seed " << seed;
      ASSERT_EQ(answer, other_answer) << "seed " << seed << " index " << index;
      ASSERT_EQ(leader->digest(), follower->digest()) << "seed " << seed << " index " << index;
      if (prng.bernoulli(1, 20)) {
        leader->check_invariants();
        follower = make();
        ASSERT_TRUE(restore(*follower, image_of(*leader)).ok());
        follower->check_invariants();
        ASSERT_EQ(leader->digest(), follower->digest()) << "seed " << seed << " index " << index;
      }
    }
  }
}

// An owner that sends no heartbeats must not block others for longer than that.
TEST(lock_model, lease_expiry_is_bounded_relative_to_the_current_time_or_the_wait_deadline) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    Story story(seed);
    State state;
    for (uint64_t index = 1; index <= 1'000; ++index) {
      const std::string body = story.next();
      if (const Result<Command> command = State::decode_command(body); command.ok()) {
        (void)state.apply(*command, {story.now(), Index(index)});
      }
      for (uint64_t number = 0; number < 2 * 15; ++number) {
        const std::string name = owner_name(number / 2);
        const OwnerRef owner_ref{DomainId(static_cast<uint32_t>(number % 2)), name};
        const Answer answer = state.query(GetOwner{owner_ref, {}}, story.now());
        if (const OwnerDetails* const owner = std::get_if<OwnerDetails>(&answer)) {
          const bool covers = owner->is_transient && owner->wait.state == WaitState::kWaiting;
          const Stamp from = covers ? std::max(story.now(), owner->wait.deadline) : story.now();
          ASSERT_LE(owner->wait.lease_end, from + owner->lease + owner->lease / 4)
              << "seed " << seed << " index " << index << " " << name;
        }
      }
    }
  }
}

TEST(lock_model, a_snapshot_is_unaffected_by_later_writes) {
  Story story(7);
  const std::unique_ptr<AnyMachine> machine = make();
  std::unique_ptr<SnapshotSource> source;
  std::string image;
  uint64_t digest_then = 0;
  for (uint64_t index = 1; index <= 2'000; ++index) {
    std::string answer;
    machine->apply(story.next(), {story.now(), Index(index)}, &answer);
    if (source == nullptr && index % 100 == 0) {
      digest_then = machine->digest();
      image.clear();
      source = machine->freeze();
    }
    if (source != nullptr && !source->next(32, image)) {
      source.reset();
      const std::unique_ptr<AnyMachine> fresh = make();
      ASSERT_TRUE(restore(*fresh, image).ok());
      fresh->check_invariants();
      ASSERT_EQ(fresh->digest(), digest_then);
    }
  }
}

}  // namespace
}  // namespace quorate::service::lock
