// SPDX-License-Identifier: Apache-2.0
// Tests of the encoding of commands and answers: values round-trip, arbitrary bytes do no harm, and
// the encoding of version 0 never changes.
#include "kv/verbs/commands.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/codec.h"
#include "base/limits.h"
#include "base/prng.h"
#include "kv/machine/state.h"
#include "kv/verbs/results.h"
#include "testing/seed.h"
#include "verb/declared_test.h"
#include "verb/records_test.h"

namespace quorate::kv {
namespace {

std::vector<Command> commands() {
  const KeyspaceId keyspace(300);
  return {
      Put{.key = "k", .value = "v"},
      Put{keyspace,
          "k",
          std::string_view("\0x", 2),
          Expiration::with_ttl(Duration::seconds(5)),
          {WriteCondition::Kind::kValue, 0, "old"},
          true},
      Put{keyspace,
          "k",
          "",
          Expiration::until(Stamp::from_millis(77)),
          {WriteCondition::Kind::kVersion, 9, {}},
          false},
      Put{keyspace, "k", "", Expiration::keep_ttl(), {WriteCondition::Kind::kAbsent, 0, {}}, false},
      kv::RedisBatch{.is_speculative = true,
                     .keyspace = keyspace,
                     .seed = 9,
                     .commands = "\1\4ping",
                     .access = {"ann", true, {{"a", 3}}, 5, 9},
                     .growth = kv::RedisBatch::GrowthPolicy::kOnlyIfDraining},
      kv::RedisBatch{
          .kind = kv::RedisBatch::Kind::kAtomic,
          .db = 3,
          .watched = {{1, "k", Revision(2), 3, Revision(4)}},
          .compares =
              {{"k", Compare::Property::kValue, Compare::Relation::kLess, 0, "v"},
               {"k", Compare::Property::kModified, Compare::Relation::kGreater, 5, {}},
               {"k", Compare::Property::kExpiryTime, Compare::Relation::kLess, 1u << 30, {}}},
          .else_commands = "\1\4ping"},
      kv::RedisBatch{.commands = "\1\4ping\1\4ping", .transactions = {{0, 1}, {1, 2}}},
      kv::RedisBatch{.kind = kv::RedisBatch::Kind::kBlocking, .pop_id = "h"},
      kv::RedisBatch{.kind = kv::RedisBatch::Kind::kEffects,
                     .digest = 7,
                     .executed_at = Stamp::from_micros(8),
                     .answer = "a"},
      AcknowledgePops{{"a", "b"}, true},
      SweepDeleted{12},
      DropSubscriptions{1u << 30},
      Evict{keyspace, {"a"}},
      SetEvictionTarget{uint64_t{1} << 36},
      PutMany{keyspace, true, {{"a", "1"}, {"b", "2"}}},
      PutMany{keyspace, false, {{"a", "1", Expiration::keep_ttl()}, {"b", "2"}}},
      DeleteRange{keyspace, {"a", "b"}, 12, true},
      RateLimit{keyspace, "n", 10, 3, Duration::seconds(60), 2},
      ExpireDue{Stamp::from_micros(123), 45},
      SetKeyspace{keyspace, 3, 1'000, 1u << 30},
      SetCompression{keyspace, 4, 1'024},
      CreateIndex{keyspace, "mails", "user.mail", true},
      DropIndex{keyspace, "mails"},
      ResetFence{keyspace, "report", 3},
      Flush{keyspace, true},
      DropKeyspace{keyspace},
      Cleanup{99},
      Fenced{{DomainId(3), "report", Token(1u << 20)},
             Put{keyspace, "k", "v", {}, {WriteCondition::Kind::kVersion, 9, {}}, true}},
      Fenced{{DomainId(), "r", Token(1)},
             kv::RedisBatch{.keyspace = keyspace, .commands = "\2\3del\1k"}},
  };
}

std::vector<Query> queries() {
  const KeyspaceId keyspace(1);
  return {Get{.key = "k"},
          Get{keyspace, "k", false},
          GetMany{keyspace, {"a", "b"}, false},
          Scan{keyspace, {"a", "b"}, true, false, 7, 9, 11},
          Changes{keyspace, "p", Revision(8), 9, 10},
          Stats{keyspace},
          Find{keyspace, "mails", "b", "e", "a", true, false, 7, 9},
          Indexes{keyspace},
          kv::RedisBatch{.keyspace = keyspace, .commands = "\1\4ping"},
          RenewSubscriptions{7},
          ReadChangeFeed{Revision(9), 5, 6}};
}

std::vector<Answer> answers() {
  const Item item{"k", "v", 3, Revision(1), Revision(9), Stamp::from_micros(5), 1};
  const Item forever{"k", "", 1, Revision(1), Revision(1), Stamp::never(), 99};
  Item forever_key = forever;
  forever_key.key = "key";
  return {
      Status(Reason::kNoSuchKey),
      GetResult{item},
      PutResult{Revision(9), 3, 10, item},
      DeleteResult{2, Revision(10), true, forever},
      PutManyResult{10, Revision(500)},
      GetManyResult{{item, Item{}, forever}},
      ScanPage{{item, forever}, "k", Revision(4)},
      RedisBatchResult{RedisBatchResult::Outcome::kBlocked,
                       true,
                       3,
                       Revision(9),
                       "_\r\n",
                       {3},
                       true,
                       100,
                       "again"},
      RateLimitResult{true, 3, Duration::micros(1), Duration::seconds(100)},
      ChangeList{{{Change::Kind::kPut, Revision(1), "k", "v", 1, "", false},
                  {Change::Kind::kExpire, Revision(2), "k", "", 0, "v", true}},
                 Revision(2),
                 Revision(3)},
      KeyspaceUsage{1, 2, 3, Revision(4), Revision(5), 6, 7, 8},
      ExpireResult{17},
      AdminResult{3},
      FindResult{{{std::string_view("\x20k"), item}, {std::string_view("\x21key"), forever_key}},
                 "\x21key",
                 Revision(4)},
      IndexList{{{"mails", "user.mail", true, IndexStage::kFailed, 7, "k"}}},
      ChangeFeedPage{
          {{KeyspaceId(1), {Change::Kind::kTouch, Revision(2), "k", "", 3, "", false}},
           {KeyspaceId(2), {Change::Kind::kIndexDropped, Revision(3), "ages", "", 0, "", false}}},
          Revision(3),
          Revision(4)}};
}

TEST(kv_codec, commands_round_trip_and_truncation_is_detected) {
  expect_all_fields<Command>();
  expect_verbs_round_trip(commands());
}

TEST(kv_codec, queries_round_trip_and_truncation_is_detected) {
  expect_all_fields<Query>();
  expect_verbs_round_trip(queries());
}

TEST(kv_codec, responses_round_trip_and_truncation_is_detected) {
  expect_answers_round_trip(answers());
}

template <class T>
std::string bytes_of(const T& value) {
  std::string bytes;
  encode(value, bytes);
  return bytes;
}

TEST(kv_codec, the_fast_paths_encode_the_same_bytes) {
  const Put put{.key = "k", .value = "v", .expiration = Expiration::keep_ttl()};
  const Get get{.key = "k"};
  EXPECT_EQ(bytes_of(put), bytes_of(Command(put)));
  EXPECT_EQ(bytes_of(get), bytes_of(Query(get)));
}

TEST(kv_codec, transactions_in_a_pipeline_need_their_format_level_and_must_be_in_order) {
  kv::RedisBatch batch{.commands = "\1\4ping", .transactions = {{0, 1}}};
  std::string bytes;
  EXPECT_EQ(kv::encode(batch, bytes), kPipelinedTransactionsLevel);
  EXPECT_EQ(hex(bytes),
            "43000000000601047069"
            "6e67010000000000008080"
            "010000"
            "010001");
  batch.transactions = {{0, 2}, {1, 3}};
  EXPECT_EQ(batch.error().code, Code::kInvalidArgument);
  batch.transactions = {{1, 1}};
  EXPECT_EQ(batch.error().code, Code::kInvalidArgument);
}

// Old logs and snapshots contain these bytes.
TEST(kv_codec, the_encoding_of_version_0_is_stable) {
  EXPECT_EQ(hex(bytes_of(Command(Put{.key = "k", .value = "v"}))), "0000016b0176000000");
  EXPECT_EQ(hex(bytes_of(Command(kv::RedisBatch{.commands = "\2\3del\1k"}))),
            "0300000000070203"
            "64656c016b010000000000008080"
            "010000");
  EXPECT_EQ(hex(bytes_of(Command(PutMany{.items = {{"a", "1"}}}))), "010000010161013100");
  EXPECT_EQ(hex(bytes_of(Command(ExpireDue{Stamp::from_micros(1), 2}))), "05010000000000000002");
  EXPECT_EQ(hex(bytes_of(Query(Get{.key = "k"}))), "0000016b01");
  EXPECT_EQ(hex(bytes_of(Answer(PutResult{Revision(5), 1, 3, {}}))),
            "0002050103"
            "00");
  EXPECT_EQ(hex(bytes_of(Answer(Status(Code::kNotFound, "x")))), "010178");
}

TEST(kv_codec, records_of_all_releases_are_read) {
  const KeyspaceId keyspace(2);
  const std::string packed(200, 'a');
  expect_image<State>(
      {SetKeyspace{keyspace, 3, 1'000, 1u << 20}, SetCompression{keyspace, 4, 64},
       CreateIndex{keyspace, "mails", "mail", true}, Cleanup{99},
       Put{keyspace, "j", R"({"mail":"a@b"})", Expiration::with_ttl(Duration::seconds(5))},
       Put{keyspace, "p", packed}, Put{.key = "k", .value = "v"},
       RateLimit{keyspace, "n", 10, 3, Duration::seconds(60), 2},
       Fenced{{DomainId(3), "report", Token(7)}, Put{keyspace, "k", "v"}}},
      "0507000000000000000305006b0006000176031a106a01040001284f4c00000000007b226d61696c223a"
      "22614062227d0305106b00070001760311107002050001c8011f610100af5061616161610315116e409c"
      "710200000000e80300000000000080a4e803000a091200037265706f727407e8a3e3d08c000000070912"
      "71756f74610403e8078080400440080913006d61696c73000101046d61696c000c001301000040614062"
      "00016a0009a7558af93b1de9fd");
}

// The same bytes go to a plain State and to two hosted machines, one that produces answers and one
// that does not.
TEST(kv_codec, arbitrary_bytes_are_handled_safely_and_identically_on_every_replica) {
  Prng prng(testing::seed(1));
  State state;
  MachineAdapter<State> heard;
  MachineAdapter<State> undelivered;
  uint64_t applied = 0;
  for (int round = 0; round < 100'000; ++round) {
    std::string bytes = noise(prng);
    if (prng.bernoulli(1, 2)) {
      const std::vector<Command> all = commands();
      bytes = bytes_of(all[prng.below(all.size())]);
      bytes[prng.below(bytes.size())] = static_cast<char>(prng.below(256));
    }
    (void)decode_answer(bytes);
    const ApplyContext context{Stamp::from_micros(round), Index(static_cast<uint64_t>(round) + 1)};
    std::string answer;
    std::string expected;
    for (int step = 0; step < 3; ++step) {
      heard.prefetch_self(step);
    }
    heard.prefetch_more(heard.prefetch(bytes));
    heard.apply(bytes, context, &answer);
    undelivered.apply(bytes, context, nullptr);
    const Result<Command> command = State::decode_command(bytes);
    Put put;
    const bool is_put = command.ok() && std::holds_alternative<Put>(*command);
    ASSERT_EQ(decode(bytes, put), is_put);
    if (command.ok()) {
      ASSERT_TRUE(!is_put || put == std::get<Put>(*command));
      encode(state.apply(*command, context), expected);
      ASSERT_EQ(answer, expected);
      ++applied;
    }
    if (const Result<Query> query = decode_query(bytes); query.ok()) {
      (void)state.query(*query, context.at);
    }
  }
  EXPECT_GT(applied, 1'000u);
  state.check_invariants();
  EXPECT_EQ(heard.digest(), state.digest());
  EXPECT_EQ(undelivered.digest(), state.digest());
}

TEST(kv_codec, a_forged_count_cannot_allocate_more_memory_than_the_input_size) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(1);  // put_many
  writer.varint(0);
  writer.u8(0);
  writer.varint(limits::kBatchItemsMax + 1);
  bytes.append(40'000, '\0');
  EXPECT_FALSE(decode_command(bytes).ok());
}

struct LimitRow {
  const char* what;
  Command command;
  Code code;
};

TEST(kv_codec, a_field_over_its_limit_is_refused) {
  const std::string key(limits::kKeyBytesMax, 'k');
  const std::string long_key(limits::kKeyBytesMax + 1, 'k');
  const std::string value(limits::kValueBytesMax, 'v');
  const std::string long_value(limits::kValueBytesMax + 1, 'v');
  PutMany batch;
  batch.items.assign(limits::kBatchItemsMax, {"k", "v"});
  PutMany long_batch;
  long_batch.items.assign(limits::kBatchItemsMax + 1, {"k", "v"});
  const LimitRow rows[] = {
      {"the greatest key and value", Put{.key = key, .value = value}, Code::kOk},
      {"a key too long", Put{.key = long_key}, Code::kTooLarge},
      {"a value too long", Put{.key = "k", .value = long_value}, Code::kTooLarge},
      {"no key", Put{.value = "v"}, Code::kInvalidArgument},
      {"the greatest batch", batch, Code::kOk},
      {"a batch too long", long_batch, Code::kTooLarge},
      {"an empty batch", PutMany{}, Code::kInvalidArgument},
      {"a time to live of nothing", Put{.key = "k", .expiration = Expiration::with_ttl(Duration())},
       Code::kInvalidArgument},
      {"a keyspace too great", Put{.keyspace = KeyspaceId(kDatabaseIdMax + 1), .key = "k"},
       Code::kInvalidArgument},
  };
  for (const LimitRow& row : rows) {
    EXPECT_EQ(check(row.command).code(), row.code) << row.what;
  }
  EXPECT_EQ(check(SetRange{.key = "k", .offset = limits::kValueBytesMax, .value = "x"}).code(),
            Code::kTooLarge);
}

TEST(kv_codec, the_upper_bound_of_a_prefix_sorts_directly_after_its_keys) {
  EXPECT_EQ(prefix_end("a"), "b");
  EXPECT_EQ(prefix_end("a\xff\xff"), "b");
  EXPECT_EQ(prefix_end("\xff"), "");
  EXPECT_EQ(prefix_end(""), "");
}

}  // namespace
}  // namespace quorate::kv
