// SPDX-License-Identifier: Apache-2.0
// Tests of the encoding of commands and answers: values round-trip, arbitrary bytes do no harm, and
// the encoding of version 0 never changes.
#include "service/lock/commands.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/codec.h"
#include "base/limits.h"
#include "base/prng.h"
#include "service/lock/answers.h"
#include "service/lock/state.h"
#include "testing/seed.h"
#include "verb/declared_test.h"
#include "verb/records_test.h"

namespace quorate::service::lock {
namespace {

const OwnerRef kWho{DomainId(300), "o"};

std::vector<Command> commands() {
  return {
      OpenOwner{kWho, Duration::seconds(5)},
      Renew{kWho},
      CloseOwner{kWho},
      Acquire{kWho, {{.name = "x"}}, {}, Duration::seconds(9)},
      Acquire{kWho,
              {{.name = "x", .mode = Mode::kShared},
               {.name = std::string_view("\0y", 2),
                .mode = Mode::kPermits,
                .permits = 2,
                .limit = 300}},
              Duration::millis(1'500),
              {}},
      Upgrade{kWho, "x", Duration::seconds(1)},
      Downgrade{kWho, "x"},
      Release{kWho, "x", 0, Token(1u << 20)},
      Cancel{kWho, Ticket(7)},
      Break{DomainId(1), "x", ""},
      Break{DomainId(1), "x", "o"},
      ExpireDue{Stamp::from_micros(5), 9, {{kWho, Duration::seconds(1)}, {{DomainId(), "p"}, {}}}},
      ResolveDeadlock{kWho, Ticket(8), "o waits for x of p, p waits for y of o"}};
}

std::vector<Query> queries() {
  return {GetWait{kWho},
          Info{DomainId(2), "x"},
          List{DomainId(), "p", "q", 4},
          GetOwner{kWho, "x"},
          Stats{},
          Heartbeat{{kWho, {DomainId(), "p"}}},
          GetWaitEdges{{"o", "p"}}};
}

std::vector<Answer> answers() {
  const Stamp end = Stamp::from_micros(99);
  const WaitStatus wait{WaitState::kTimedOut, Ticket(4), Token(5), 6, end, end, "c"};
  return {Status(Code::kDeadlock, "a waits for x of a"),
          OwnerLease{OwnerIncarnation(3), true, end, 300},
          CloseResult{4},
          AcquireResult{.granted = true, .token = Token(300), .lease_end = end},
          AcquireResult{.ticket = Ticket(2), .waiters_ahead = 1, .deadline = end, .lease_end = end},
          ReleaseResult{2},
          CancelResult{true},
          BreakResult{3},
          ExpireResult{1, 2},
          wait,
          LockDetails{5,
                      4,
                      1,
                      1,
                      {{"o", Mode::kPermits, 4, Token(8), end}},
                      {{"p", Mode::kExclusive, 0, true, Ticket(9), end, end}},
                      Duration::millis(3),
                      Duration::seconds(4)},
          LockPage{{{"x", Mode::kExclusive, 0, 0, 1, 2, "a", Token(7)}}, true},
          OwnerDetails{OwnerIncarnation(1),
                       Duration::seconds(2),
                       true,
                       1,
                       {{"x", Mode::kShared, 2, Token(3)}},
                       wait,
                       {"y", "z"},
                       2},
          LockStats{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11},
          HeartbeatResult{{{OwnerIncarnation(3), end, 1}, {}}},
          WaitGraphPage{
              {{kWho, Ticket(2), end, {{"x", 0, 0, {{"p", 0}}}, {"s", 1, 2, {{"q", 2}}}}}}, true}};
}

TEST(lock_codec, commands_round_trip_and_truncation_is_detected) {
  expect_verbs_round_trip(commands());
}

TEST(lock_codec, queries_round_trip_and_truncation_is_detected) {
  expect_verbs_round_trip(queries());
}

TEST(lock_codec, responses_round_trip_and_truncation_is_detected) {
  expect_answers_round_trip(answers());
}

TEST(lock_codec, every_field_is_encoded) {
  expect_all_fields<Command>();
  expect_all_fields<Query>();
}

// Old logs and snapshots contain these bytes.
TEST(lock_codec, the_encoding_of_version_0_is_stable) {
  const OwnerRef owner{DomainId(), "o"};
  const Duration second = Duration::seconds(1);
  EXPECT_EQ(hex(verb_bytes(Command(OpenOwner{owner, second}))), "0000016fc0843d");
  EXPECT_EQ(hex(verb_bytes(Command(Acquire{owner, {{.name = "x"}}, {}, second}))),
            "0300016f0101780100c0843d");
  EXPECT_EQ(hex(verb_bytes(Command(Release{.owner = owner, .name = "x"}))), "0600016f01780100");
  EXPECT_EQ(hex(verb_bytes(Command(ExpireDue{Stamp::from_micros(1), 2, {}}))),
            "0901000000000000000200");
  EXPECT_EQ(hex(verb_bytes(Query(GetWait{owner}))), "0000016f");
  EXPECT_EQ(hex(answer_bytes(Answer(AcquireResult{.granted = true, .token = Token(5)}))),
            "00030105"
            "0000000000000000");
}

TEST(lock_codec, records_of_all_releases_are_read) {
  const OwnerRef owner{DomainId(), "p"};
  expect_image<State>(
      {OpenOwner{kWho, Duration::seconds(5)},
       Acquire{kWho,
               {{.name = "x"}, {.name = "s", .mode = Mode::kPermits, .permits = 2, .limit = 3}},
               {},
               {}},
       Break{kWho.domain, "x", "o"}, Acquire{owner, {{.name = "y"}}, {}, Duration::seconds(9)},
       Acquire{{DomainId(), "q"},
               {{.name = "y", .mode = Mode::kShared}},
               Duration::seconds(1),
               Duration::seconds(9)}},
      "010400000000000000020000000000000002000000000000000100000000000000000000000000000000"
      "0000000000000001000000000000000000000000000000030f007002c0a8a50438adab00000000000100"
      "0327007103c0a8a504a811b400000000000101000400e80300000000000028460f000000000001790000"
      "00050c01017079010102e803000000000000000410d8046f01c096b102f8615f0000000000020100060c"
      "d904016f73020201e803000000000000030005e70d0d57d07a27d6");
}

TEST(lock_codec, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(1));
  State state;
  uint64_t applied = 0;
  for (int round = 0; round < 50'000; ++round) {
    std::string bytes = noise(prng);
    if (prng.bernoulli(1, 2)) {
      const std::vector<Command> all = commands();
      bytes = verb_bytes(all[prng.below(all.size())]);
      bytes[prng.below(bytes.size())] = static_cast<char>(prng.below(256));
    }
    (void)read_answer<Answer>(bytes);
    const ApplyContext context{Stamp::from_micros(round), Index(static_cast<uint64_t>(round) + 1)};
    if (const Result<Command> command = State::decode_command(bytes); command.ok()) {
      (void)state.apply(*command, context);
      ++applied;
    }
    if (const Result<Query> query = State::decode_query(bytes); query.ok()) {
      (void)state.query(*query, context.at);
    }
  }
  EXPECT_GT(applied, 1'000u);
  state.check_invariants();
}

struct LimitRow {
  const char* what;
  Command command;
  Code code;
};

TEST(lock_codec, a_field_over_its_limit_is_refused) {
  const std::string name(limits::kLockNameBytesMax, 'n');
  const std::string long_name(limits::kLockNameBytesMax + 1, 'n');
  const std::string long_owner(limits::kNameBytesMax + 1, 'o');
  const Duration second = Duration::seconds(1);
  std::vector<std::string> names;
  Acquire many{kWho, {}, {}, second};
  for (size_t number = 0; number <= limits::kLockItemsMax; ++number) {
    names.push_back("n" + std::to_string(number));
  }
  for (const std::string& each : names) {
    many.items.push_back({.name = each});
  }
  const auto semaphore = [](uint64_t permits, uint64_t limit) {
    return Acquire{
        kWho, {{.name = "s", .mode = Mode::kPermits, .permits = permits, .limit = limit}}, {}, {}};
  };
  const LimitRow rows[] = {
      {"the greatest name", Downgrade{kWho, name}, Code::kOk},
      {"a name too long", Downgrade{kWho, long_name}, Code::kTooLarge},
      {"no name", Downgrade{kWho, ""}, Code::kInvalidArgument},
      {"an owner too long", Renew{{DomainId(), long_owner}}, Code::kTooLarge},
      {"no owner", Renew{}, Code::kInvalidArgument},
      {"a domain too great", Renew{{DomainId(limits::kKeyspacesMax + 1), "o"}},
       Code::kInvalidArgument},
      {"a lease too short", OpenOwner{kWho, Duration::millis(999)}, Code::kInvalidArgument},
      {"a lease too long", OpenOwner{kWho, Duration::seconds(86'401)}, Code::kInvalidArgument},
      {"a wait too long", Upgrade{kWho, "x", Duration::seconds(86'401)}, Code::kInvalidArgument},
      {"a wait into the past", Upgrade{kWho, "x", Duration::micros(-1)}, Code::kInvalidArgument},
      {"too many locks", many, Code::kTooLarge},
      {"no locks", Acquire{kWho, {}, {}, second}, Code::kInvalidArgument},
      {"permits of a lock", Acquire{kWho, {{.name = "x", .permits = 1}}, {}, {}},
       Code::kInvalidArgument},
      {"all permits", semaphore(3, 3), Code::kOk},
      {"more permits than there are", semaphore(4, 3), Code::kInvalidArgument},
      {"no permits", semaphore(0, 3), Code::kInvalidArgument},
      {"a semaphore too great", semaphore(1, limits::kLockPermitsMax + 1), Code::kInvalidArgument},
  };
  for (const LimitRow& row : rows) {
    EXPECT_EQ(check(row.command).code(), row.code) << row.what;
  }
}

TEST(lock_codec, commands_with_fields_of_maximum_length_can_be_applied) {
  const std::string owner(limits::kNameBytesMax, 'o');
  const std::string cycle(limits::kDeadlockReportBytesMax, 'c');
  std::vector<std::string> names(limits::kLockItemsMax,
                                 std::string(limits::kLockNameBytesMax, 'n'));
  std::vector<Acquire::Item> items;
  for (size_t at = 0; at < names.size(); ++at) {
    names[at].front() = static_cast<char>(at);
    items.push_back({.name = names[at]});
  }
  State state;
  uint64_t index = 0;
  const auto run = [&](const Command& command) {
    return code_from_bytes(state, command, {Stamp::from_millis(1), Index(++index)});
  };
  const Duration lease = Duration::seconds(60);
  EXPECT_EQ(run(Acquire{.owner = {{}, "p"}, .items = items, .lease = lease}), Code::kOk);
  EXPECT_EQ(run(Acquire{.owner = {{}, owner}, .items = items, .wait = lease, .lease = lease}),
            Code::kOk);
  EXPECT_EQ(run(ResolveDeadlock{.owner = {{}, owner}, .ticket = Ticket(index), .cycle = cycle}),
            Code::kOk);
  state.check_invariants();
}

}  // namespace
}  // namespace quorate::service::lock
