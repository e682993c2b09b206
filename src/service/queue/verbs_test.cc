// SPDX-License-Identifier: Apache-2.0
// Tests of the queue verbs: their encoding, which old logs and snapshots contain, their limits, and
// the rights that they need.
#include "service/queue/verbs.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/limits.h"
#include "base/prng.h"
#include "service/queue/state.h"
#include "testing/seed.h"
#include "verb/declared_test.h"
#include "verb/permit.h"
#include "verb/records_test.h"

namespace quorate::service::queue {
namespace {

const Receipt kReceipt{QueueIncarnation(3), MessageId(300), DeliveryNumber(42)};
const Fence kFence{DomainId(1), "leader", Token(7)};
constexpr Duration kSecond = Duration::seconds(1);

std::vector<GoldenEncoding<Command>> commands() {
  return {
      {Configure{.queue = "q"}, "000171000000000000000000"},
      {Configure{"q", kSecond, 3, kSecond, kSecond, 5, 6, true, false, 4},
       "00017101c0843d010301c0843d01c0843d01050106"
       "010101000104"},
      {Configure{.queue = "q", .fence_lifetime = kSecond}, "40017100000000000000000001c0843d"},
      {Produce{"q", {{.body = "b"}}},
       "0101710101620000000000"
       "00"},
      {Produce{"q",
               {{.body = std::string_view("\0b", 2),
                 .key = "k",
                 .headers = {{"h", "v"}, {"i", ""}},
                 .priority = 9,
                 .delay = kSecond,
                 .ttl = kSecond,
                 .dedup_id = "id"}}},
       "010171010200620"
       "16b020168017601690009c0843dc0843d026964"},
      {Consume{"q", 2, {}, {kReceipt}, true}, "02017102000103ac022a01"},
      {Ack{"q", {kReceipt}}, "0301710103ac022a"},
      {Nack{"q", {kReceipt}, kSecond, true}, "0401710103ac022ac0843d01"},
      {Extend{"q", {kReceipt}, kSecond}, "0501710103ac022ac0843d"},
      {Purge{"q", true, MessageId(9)}, "0601710109"},
      {Redrive{"q", MessageId(9)}, "07017109"},
      {Drop{"q"}, "08017100"},
      {Fenced{kFence, Ack{"q", {kReceipt}}}, "0901066c6561646572070201710103ac022a"},
      {RunDue{Stamp::from_micros(1), 2}, "0a010000000000000002"},
      {Restore{"q",
               {{.message_id = MessageId(300),
                 .body = "b",
                 .key = "k",
                 .headers = {{"h", "v"}},
                 .priority = 9,
                 .delay = kSecond,
                 .ttl = kSecond,
                 .deliveries = 2,
                 .age = kSecond,
                 .dead_for = kSecond}},
               {{"id", MessageId(3), kSecond}},
               MessageId(4)},
       "0b017101ac020162016b010168017609c0843dc0843d02c0843d01c0843d"
       "0102696403c0843d04"},
      {Partitioned{1, 3, Ack{"q", {kReceipt}}}, "0c01030301710103ac022a"},
      {Partitioned{1, 3, Append{"q", "w", 7, {"a"}}}, "0c01030a0171017707010161"},
      {Append{"q", "w", 7, {"a", "bc"}},
       "0d01710177070201610262"
       "63"},
      {ResetFence{"q", "l", verb::DomainId(3)}, "0e0171016c03"},
  };
}

std::vector<GoldenEncoding<Query>> queries() {
  return {{Info{"q"}, "000171"},
          {List{"p", "q", 4}, "010170017104"},
          {Peek{"q", true, MessageId(3), 5}, "020171010305"},
          {Stats{}, "03"},
          {Export{"q", MessageId(1), "id", MessageId(2)}, "040171010269640200"},
          {Partitions{"q"}, "050171"}};
}

std::vector<Answer> answers() {
  const Stamp at = Stamp::from_micros(99);
  const MessageView message{
      MessageId(300), MessageState::kInFlight, DeliveryNumber(4), 2, at, at, 3, "k", {{"h", "v"}},
      "body"};
  const Settings settings{
      Duration::seconds(1), 2, Duration::seconds(3), Duration::seconds(4), 5, 6, true, true, 7};
  const MessageCounts counts{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12};
  return {Status(Code::kLeaseLost, "the receipt is stale"),
          ConfigureResult{true},
          ProduceResult{{{MessageId(1), true}, {MessageId(300), false}}},
          ConsumeResult{QueueIncarnation(2), at, {message}, {kReceipt}},
          ReceiptBatchResult{2, at, {kReceipt}},
          BulkOperationResult{3, true, MessageId(9)},
          DropResult{},
          RunDueResult{4},
          QueueDetails{QueueIncarnation(2), settings, counts, at},
          QueuePage{{{"q", true, counts}}, true},
          MessagePage{{message}, true},
          QueueStats{2, counts},
          ExportPage{{{message, at}}, {{"id", MessageId(3), at}}, MessageId(4), true},
          PartitionMismatch{"q", 3},
          PartitionList{{{1, GroupId(2), NodeId(3), counts}}}};
}

TEST(queue_verbs, the_encoding_of_commands_is_stable) { expect_golden(commands()); }
TEST(queue_verbs, the_encoding_of_queries_is_stable) { expect_golden(queries()); }

TEST(queue_verbs, records_of_all_releases_are_read) {
  expect_record<DeliveryState>({"0302030400000000000000"});
  expect_record<QueueRecord>(
      {"01020304050607080901010c0d0e0f1011121314151617181901",
       "01020304050607080901010c0e0f101112131415161718191a01011d000000000000001e"});
  expect_record<DedupRecord>({"01020000000000000003"});
}

TEST(queue_verbs, every_field_is_encoded) {
  expect_all_fields<Command>();
  expect_all_fields<Query>();
}

TEST(queue_verbs, responses_round_trip_and_truncation_is_detected) {
  expect_answers_round_trip(answers());
  EXPECT_EQ(hex(answer_bytes(Answer(ProduceResult{{{MessageId(5), true}}}))), "0002010501");
}

TEST(queue_verbs, a_receipt_round_trips_through_text) {
  EXPECT_EQ(text_of(kReceipt), "3-300-42");
  EXPECT_EQ(*Receipt::parse("3-300-42"), kReceipt);
  for (const char* text : {"", "3", "3-300", "3-300-", "3-300-42-", "3-300-42x", "-300-42", "0-1-1",
                           "3--42", " 3-300-42", "3-300-99999999999999999999"}) {
    EXPECT_EQ(Receipt::parse(text).status().code(), Code::kInvalidArgument) << text;
  }
}

TEST(queue_verbs, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(1));
  State state;
  uint64_t applied = 0;
  const std::vector<GoldenEncoding<Command>> all = commands();
  for (int round = 0; round < 50'000; ++round) {
    std::string bytes = noise(prng);
    if (prng.bernoulli(1, 2)) {
      bytes = verb_bytes(all[prng.below(all.size())].verb);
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

TEST(queue_verbs, the_error_for_an_exceeded_limit_names_the_field) {
  const std::string name(limits::kNameBytesMax, 'n');
  const std::string long_name(limits::kNameBytesMax + 1, 'n');
  const std::string body(limits::kValueBytesMax + 1, 'b');
  const std::string value(limits::kQueueHeaderBytesMax, 'v');
  const auto one = [](const Produce::Message& message) { return Produce{"q", {message}}; };
  const auto bad = [](const char* says) { return Status(Code::kInvalidArgument, says); };
  const auto large = [](const char* says) { return Status(Code::kTooLarge, says); };
  const struct {
    Command command;
    Status status;
  } kRows[] = {
      {Drop{name}, Status()},
      {Drop{long_name}, large("'queue' must have at most 255 bytes")},
      {Drop{""}, bad("'queue' must not be empty")},
      {Produce{"q", {}}, bad("'messages' must not be empty")},
      {one({}), Status()},
      {one({.body = body}), large("'messages[0].body' must have at most 8 MiB")},
      {one({.key = long_name}), large("'messages[0].key' must have at most 255 bytes")},
      {one({.dedup_id = long_name}), large("'messages[0].id' must have at most 255 bytes")},
      {Produce{"q", {{}, {.priority = 10}}}, bad("'messages[1].priority' must be from 0 to 9")},
      {one({.headers = {{"h", value}}}),
       large("the headers of a message must have at most 16 KiB")},
      {one({.headers = {{"", "v"}}}), bad("'messages[0].headers[0].name' must not be empty")},
      {one({.delay = Duration::seconds(INT64_C(4'000'000'000))}),
       bad("'messages[0].delay' must be at most 36600d")},
      {Produce{"q", std::vector<Produce::Message>(limits::kBatchItemsMax + 1)},
       large("'messages' must have at most 10000 items")},
      {Produce{"q", std::vector<Produce::Message>(3, {.body = std::string_view(body).substr(1)})},
       large("the bodies of a batch must have at most 16 MiB together")},
      {Consume{"q", 0, {}}, bad("'limit' must be from 1 to 10000")},
      {Consume{"q", 1, Duration::micros(999)}, bad("'lease' must be from 1ms to 1d, or 0")},
      {Consume{"q", 1, Duration::seconds(86'401)}, bad("'lease' must be from 1ms to 1d, or 0")},
      {Configure{.queue = "q", .lease = Duration()}, bad("'lease' must be from 1ms to 1d")},
      {Ack{"q", {}}, bad("'receipts' must not be empty")},
      {Fenced{{}, Ack{"q", {kReceipt}}}, bad("'fence_lock' must not be empty")},
  };
  for (const auto& row : kRows) {
    EXPECT_EQ(check(row.command), row.status) << row.status.message();
  }
}

// ---- rights -------------------------------------------------------------------------------------

constexpr uint8_t kQueue = static_cast<uint8_t>(ServiceId::kQueue);
constexpr uint8_t kLock = static_cast<uint8_t>(ServiceId::kLock);

Caller with(uint8_t bits) { return {"ada", {{kQueue, false, 0, "a/", bits}}}; }

template <class Verbs>
Code permitted(const Caller& caller, const Verbs& verb) {
  return std::visit(
      [&caller](const auto& chosen) { return permit(&caller, ServiceId::kQueue, chosen).code(); },
      verb);
}

// The table lists the rights that each command needs on the queues under "a/". All are required.
TEST(queue_verbs, each_command_needs_its_rights) {
  const struct {
    Command command;
    uint8_t needs;
  } kRows[] = {
      {Configure{.queue = "a/q"}, rights::kAdmin},
      {Produce{"a/q", {{}}}, rights::kWrite},
      {Consume{.queue = "a/q"}, kConsumeRights},
      {Ack{"a/q", {kReceipt}}, kConsumeRights},
      {Nack{.queue = "a/q"}, kConsumeRights},
      {Extend{.queue = "a/q"}, kConsumeRights},
      {Purge{.queue = "a/q"}, rights::kAdmin},
      {Redrive{.queue = "a/q"}, rights::kAdmin},
      {Drop{"a/q"}, rights::kAdmin},
      {Restore{.queue = "a/q"}, rights::kAdmin},
  };
  for (const auto& row : kRows) {
    EXPECT_EQ(permitted(with(row.needs), row.command), Code::kOk) << row.command.index();
    for (const uint8_t right : {rights::kRead, rights::kWrite, rights::kAdmin}) {
      const Caller less = with(static_cast<uint8_t>(rights::kAll & ~right));
      const Code expected = (row.needs & right) != 0 ? Code::kPermissionDenied : Code::kOk;
      EXPECT_EQ(permitted(less, row.command), expected) << row.command.index();
    }
  }
}

TEST(queue_verbs, queues_of_other_users_and_internal_commands_are_not_accessible) {
  const Caller ada = with(rights::kAll);
  const Command kRows[] = {Produce{"b/q", {{}}}, Consume{.queue = "b/q"}, Drop{"a"}, RunDue{}};
  for (const Command& command : kRows) {
    EXPECT_EQ(permitted(ada, command), Code::kPermissionDenied) << command.index();
  }
  const Query kRefused[] = {Info{"b/q"}, Peek{.queue = "b/q"},  List{}, List{.prefix = "a"},
                            Stats{},     Export{.queue = "b/q"}};
  for (const Query& query : kRefused) {
    EXPECT_EQ(permitted(ada, query), Code::kPermissionDenied) << query.index();
  }
  const Query kAllowed[] = {Info{"a/q"}, Peek{.queue = "a/q"}, List{.prefix = "a/"},
                            Export{.queue = "a/q"}};
  for (const Query& query : kAllowed) {
    EXPECT_EQ(permitted(ada, query), Code::kOk) << query.index();
  }
  EXPECT_EQ(permit(&ada, ServiceId::kQueue, Drop{"b"}).message(), "ada may not call drop on 'b'");
  EXPECT_TRUE(permit(nullptr, ServiceId::kQueue, Drop{"b"}).ok());
}

// A fence locks out other clients, so it also requires the right to acquire the lock.
TEST(queue_verbs, using_a_lock_as_a_fence_needs_permission_to_acquire_it) {
  const Fence fence{DomainId(), "a/leader", Token(1)};
  const Caller consumer = with(rights::kAll);
  EXPECT_EQ(permit_fence(&consumer, fence).message(), "ada may not use this lock as a fence");
  EXPECT_TRUE(permit_fence(&consumer, {}).ok());
  const Caller locker{"ada", {{kLock, false, 0, "a/", rights::kWrite}}};
  EXPECT_TRUE(permit_fence(&locker, fence).ok());
}

TEST(queue_verbs, commands_with_fields_of_maximum_length_can_be_applied) {
  const std::string name(limits::kNameBytesMax, 'n');
  const std::string body(limits::kValueBytesMax, 'b');
  const std::string value(limits::kQueueHeaderBytesMax / limits::kQueueHeadersMax - 1, 'v');
  const std::vector<MessageHeader> headers(limits::kQueueHeadersMax, {"h", value});
  State state;
  uint64_t index = 0;
  const auto run = [&](const Command& command) {
    return code_from_bytes(state, command, {Stamp::from_millis(1), Index(++index)});
  };
  EXPECT_EQ(run(Configure{.queue = name, .deliveries_max = 1}), Code::kOk);
  EXPECT_EQ(run(Produce{name, {{.body = body, .key = name, .headers = headers, .dedup_id = name}}}),
            Code::kOk);
  const Answer taken = state.apply(Consume{.queue = name}, {Stamp::from_millis(1), Index(++index)});
  const auto& delivered = std::get<ConsumeResult>(taken);
  ASSERT_EQ(delivered.messages.size(), 1u);
  const Receipt receipt = delivered.receipt_of(delivered.messages.front());
  EXPECT_EQ(run(Nack{name, {receipt}}), Code::kOk) << "it is dead then, with a record of its own";
  Restore::Message restored{
      .message_id = MessageId(9), .body = body, .key = name, .headers = headers};
  restored.dead_for = Duration::seconds(1);
  EXPECT_EQ(run(Restore{.queue = name, .messages = {restored}}), Code::kOk);
  state.check_invariants();
}

}  // namespace
}  // namespace quorate::service::queue
