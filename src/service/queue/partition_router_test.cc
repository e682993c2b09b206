// SPDX-License-Identifier: Apache-2.0
// Tests of partitioned queues through the Api, on several groups that respond immediately.
#include "service/queue/partition_router.h"

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "service/queue/state.h"
#include "state/group_machine.h"
#include "verb/api.h"

namespace quorate::service::queue {
namespace {

class ManyGroups final : public Proposer, public AnswerSink {
 public:
  explicit ManyGroups(uint32_t count) {
    registry_.add(ServiceId::kQueue, [] { return make_machine_adapter<State>(); });
    for (uint32_t group = 1; group <= count; ++group) {
      groups_.push_back(std::make_unique<GroupMachine>(registry_, GroupId(group)));
    }
  }
  void propose(const state::Command& command, Done done) override {
    ++proposals;
    if (before != nullptr) {
      std::exchange(before, nullptr)();
    }
    if (const auto found = failing.find(command.group); found != failing.end()) {
      return done(found->second, {}, {command.group, {}, {}, {}});
    }
    BatchWriter batch;
    batch.add({.service = command.service, .key = command.key, .body = command.body});
    ASSERT_TRUE(machine(command.group).apply(batch.build(), {now, ++index_}, this).ok());
    const std::string answer = answer_;
    done(status_, answer, {command.group, index_, {}, NodeId(1)});
  }
  void query(const state::Query& query, Done done) override {
    std::string answer;
    ASSERT_TRUE(machine(query.group).query(query.service, query.body, now, answer).ok());
    done(Status(), answer, {query.group, index_, {}, NodeId(1)});
  }
  void add_listener(AppliedListener& listener) override { listener_ = &listener; }
  void remove_listener(AppliedListener&) override { listener_ = nullptr; }
  void tell() {
    for (uint32_t group = 1; group <= groups(); ++group) {
      listener_->on_applied(GroupId(group), state::GroupChanges::all());
    }
  }
  LocalReadView read_local(GroupId group, ServiceId service, ReadMode mode) override {
    const bool is_stale = failing.contains(group) && mode.consistency != Consistency::kEventual;
    return reads_here && !is_stale
               ? LocalReadView{machine(group).service(service), now, {group, index_, {}, {}}}
               : LocalReadView{};
  }
  [[nodiscard]] uint32_t groups() const override { return static_cast<uint32_t>(groups_.size()); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return GroupId(1 + partition_of_slot(slot, groups()));
  }
  void on_answer(size_t, const Status& status, std::string_view answer) override {
    status_ = status;
    answer_ = answer;
  }

  std::map<GroupId, Status> failing;  // for example, groups without a leader
  std::function<void()> before;       // called before the next proposal
  bool reads_here = true;
  size_t proposals = 0;
  Stamp now = Stamp::from_millis(1'000);

 private:
  GroupMachine& machine(GroupId group) { return *groups_.at(group.value() - 1); }

  Registry registry_;
  std::vector<std::unique_ptr<GroupMachine>> groups_;
  AppliedListener* listener_ = nullptr;
  Index index_;
  Status status_;
  std::string answer_;
};

class PartitionRouterTest : public ::testing::Test {
 protected:
  template <class V>
  Result<typename V::Answer> call(const V& verb, const CallOptions& options = {}) {
    Result<typename V::Answer> response = Status(Code::kTimeout, "no answer");
    (void)api.call(verb, options,
                   [&response](const Result<typename V::Answer>& answer, const AnswerOrigin&) {
                     response = answer;
                   });
    return response;
  }
  // Consumes without waiting, and returns the bodies and receipts.
  std::vector<std::pair<std::string, Receipt>> consume_now(uint64_t limit) {
    std::vector<std::pair<std::string, Receipt>> taken;
    (void)api.call(Consume{.queue = "q", .limit = limit}, {},
                   [&taken](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                     for (const MessageView& message : answer->messages) {
                       taken.emplace_back(message.body, answer->receipt_of(message));
                     }
                   });
    return taken;
  }
  [[nodiscard]] GroupId group_of(uint64_t partition) {
    return call(Partitions{"q"})->partitions.at(partition).group;
  }
  void make() { ASSERT_TRUE(call(Configure{.queue = "q", .partitions = 3}).ok()); }

  ManyGroups groups{4};
  Api<State> api{groups};
};

TEST_F(PartitionRouterTest, a_node_that_is_cut_off_does_not_report_that_the_partitions_are_empty) {
  make();
  EXPECT_TRUE(consume_now(1).empty());
  for (uint32_t group = 1; group <= groups.groups(); ++group) {
    groups.failing[GroupId(group)] = Status(Code::kUnavailable, "no leader");
  }
  const Instant until = Instant() + Duration::seconds(1);
  std::vector<Code> codes;
  (void)api.call(Consume{.queue = "q"}, {.wait_until = until},
                 [&codes](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                   codes.push_back(answer.status().code());
                 });
  api.waiters().poll(until);
  EXPECT_EQ(codes, std::vector{Code::kUnavailable});
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
}

TEST_F(PartitionRouterTest, a_consume_acknowledges_in_all_partitions_before_it_waits) {
  make();
  for (const bool has_replica : {true, false}) {
    Consume next = {.queue = "q"};
    for (int sent = 0; sent < 3; ++sent) {
      ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());
      next.ack.push_back(consume_now(1).at(0).second);
    }
    groups.reads_here = has_replica;
    Api<State> other(groups);
    const CallOptions waits = {.wait_until = Instant() + Duration::seconds(1)};
    const uint64_t id = other.call(
        next, waits, [](const Result<ConsumeResult>&, const AnswerOrigin&) { ADD_FAILURE(); });
    EXPECT_EQ(call(Info{"q"})->counts.in_flight, 0u);
    EXPECT_EQ(other.waiting_count(), 1u);
    other.cancel_call(id);
    EXPECT_EQ(other.waiting_count(), 0u);
    EXPECT_EQ(call(next, waits)->stale_receipts, next.ack);
  }
}

TEST_F(PartitionRouterTest, a_consume_that_may_have_removed_a_message_is_not_repeated) {
  groups.failing[api.group_of("q")] = Status(Code::kUnknownOutcome, "the leader has changed");
  const CallOptions waits = {.wait_until = Instant() + Duration::seconds(1)};
  EXPECT_EQ(call(Consume{.queue = "q", .auto_ack = true}, waits).status().code(),
            Code::kUnknownOutcome);
}

TEST_F(PartitionRouterTest, a_retried_produce_is_deduplicated_despite_a_stale_partition_count) {
  groups.reads_here = false;
  Api<State> lagging(groups);
  (void)lagging.call(Produce{"q", {{.body = "learns of one partition"}}}, {},
                     [](const Result<ProduceResult>&, const AnswerOrigin&) {});
  ASSERT_TRUE(call(Purge{"q"}).ok());
  make();
  const Produce produce{"q",
                        {{.body = "1", .key = "a"},
                         {.body = "2", .key = "b"},
                         {.body = "3", .key = "c"},
                         {.body = "4", .key = "d"},
                         {.body = "5", .key = "e"}}};
  const CallOptions once{.key = IdempotencyKey::of("once")};
  const Result<ProduceResult> first = call(produce, once);
  ASSERT_TRUE(first.ok());
  std::vector<Result<ProduceResult>> again;
  for (int tries = 0; tries < 2; ++tries) {
    (void)lagging.call(produce, once,
                       [&again](const Result<ProduceResult>& answer, const AnswerOrigin&) {
                         again.push_back(answer);
                       });
  }
  ASSERT_TRUE(again.at(0).ok() && again.at(1).ok());
  EXPECT_EQ(*again[0], *first);
  EXPECT_EQ(*again[1], *first);
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 5u);
}

TEST_F(PartitionRouterTest, a_node_that_lags_does_not_show_one_partition_as_the_whole_queue) {
  groups.reads_here = false;
  const auto lags = [this](const auto& query, const auto& check) {
    Api<State> lagging(groups);
    ASSERT_TRUE(call(Configure{"q"}).ok());
    (void)lagging.call(Purge{"q"}, {},
                       [](const auto&, const AnswerOrigin&) {});  // it sees one partition
    make();
    for (int each = 0; each < 3; ++each) {
      ASSERT_TRUE(call(Produce{"q", {{.body = "in the next partition"}}}).ok());
    }
    (void)lagging.call(query, {}, [&](const auto& answer, const AnswerOrigin&) { check(*answer); });
    ASSERT_TRUE(call(Purge{"q"}).ok() && call(Drop{"q"}).ok());
  };
  lags(Info{"q"}, [](const QueueDetails& details) { EXPECT_EQ(details.counts.waiting, 3u); });
  lags(Peek{"q"}, [](const MessagePage& page) { EXPECT_EQ(page.messages.size(), 3u); });
  lags(Partitions{"q"},
       [](const PartitionList& places) { EXPECT_EQ(places.partitions.size(), 3u); });
}

TEST_F(PartitionRouterTest, the_partitions_share_the_size_limit_of_a_peek) {
  make();
  const std::string body(200'000, 'x');
  for (int each = 0; each < 90; ++each) {
    ASSERT_TRUE(call(Produce{"q", {{.body = body}}}).ok());
  }
  size_t seen = 0;
  Peek peek = {.queue = "q", .limit = 100};
  for (bool more = true; more;) {
    const Result<MessagePage> page = call(peek);
    EXPECT_LE(page->messages.size() * body.size(), limits::kScanBytesMax);
    seen += page->messages.size();
    peek.after = page->messages.back().id;
    more = page->more;
  }
  EXPECT_EQ(seen, 90u);
}

TEST_F(PartitionRouterTest, messages_of_a_key_stay_in_order_and_all_are_delivered) {
  make();
  Produce produce{"q", {}};
  std::vector<std::string> keys;
  for (int key = 0; key < 20; ++key) {
    keys.push_back("k" + std::to_string(key));
  }
  for (const char* body : {"1", "2", "3"}) {
    for (const std::string& key : keys) {
      produce.messages.push_back({.body = body, .key = key});
    }
  }
  const Result<ProduceResult> sent = call(produce);
  ASSERT_TRUE(sent.ok()) << sent.status().to_string();
  std::set<MessageId> ids;
  for (const ProduceResult::ProducedId& place : sent->messages) {
    EXPECT_TRUE(place.is_new && ids.insert(place.id).second);
  }
  EXPECT_EQ(ids.size(), 60u) << "no two messages of a queue have one number";
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 60u);
  std::map<std::string, int> bodies;
  for (size_t rounds = 0; rounds < 100 && call(Info{"q"})->counts.waiting != 0; ++rounds) {
    const auto taken = consume_now(100);
    ASSERT_FALSE(taken.empty());
    std::vector<Receipt> receipts;
    for (const auto& [body, receipt] : taken) {
      ++bodies[body];
      receipts.push_back(receipt);
    }
    EXPECT_EQ(call(Ack{"q", receipts})->processed_count, receipts.size());
  }
  EXPECT_EQ(bodies, (std::map<std::string, int>{{"1", 20}, {"2", 20}, {"3", 20}}));
}

TEST_F(PartitionRouterTest, the_sequence_numbers_of_a_writer_are_deduplicated_in_its_partition) {
  make();
  const std::vector<std::string> writers = {"a", "b", "c", "d", "e", "f", "g", "h"};
  std::set<uint64_t> partitions;
  for (const std::string& writer : writers) {
    const Result<ProduceResult> sent = call(Append{"q", writer, 1, {"one", "two"}});
    ASSERT_TRUE(sent.ok()) << sent.status().to_string();
    EXPECT_TRUE(sent->messages.at(0).is_new && sent->messages.at(1).is_new);
    partitions.insert(partition_of(sent->messages.at(0).id, 3));
  }
  EXPECT_EQ(partitions.size(), 3u) << "writers are spread over the partitions";
  groups.now = groups.now + Duration::seconds(86'400);  // message ids expire meanwhile
  for (const std::string& writer : writers) {
    const Result<ProduceResult> sent = call(Append{"q", writer, 2, {"two", "three"}});
    ASSERT_TRUE(sent.ok()) << sent.status().to_string();
    EXPECT_TRUE(!sent->messages.at(0).is_new && sent->messages.at(1).is_new);
  }
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 3 * writers.size());
}

TEST_F(PartitionRouterTest, one_call_acknowledges_receipts_of_several_partitions) {
  make();
  for (int at = 0; at < 6; ++at) {
    ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());  // round-robin over the partitions
  }
  std::vector<Receipt> receipts;
  for (int at = 0; at < 3; ++at) {
    for (const auto& [body, receipt] : consume_now(2)) {
      receipts.push_back(receipt);
    }
  }
  ASSERT_EQ(receipts.size(), 6u);
  EXPECT_EQ(call(Ack{"q", {receipts[0]}})->processed_count, 1u);
  const Result<ReceiptBatchResult> rest = call(Ack{"q", receipts});
  EXPECT_EQ(rest->processed_count, 5u);
  EXPECT_EQ(rest->stale_receipts, std::vector<Receipt>{receipts[0]});
  EXPECT_EQ(call(Ack{"q", receipts}).status().code(), Code::kLeaseLost);
}

// Regression test: requests got the queue's default lease, and returned messages were redelivered
// without their delay.
TEST_F(PartitionRouterTest, the_lease_and_delay_of_a_request_apply_in_every_partition) {
  make();
  ASSERT_TRUE(call(Produce{"q", {{.body = "a", .key = "a"}, {.body = "b", .key = "b"}}}).ok());
  std::vector<Receipt> receipts;
  while (receipts.size() < 2) {
    for (const auto& [body, receipt] : consume_now(1)) {
      receipts.push_back(receipt);
    }
  }
  const Duration lease = Duration::seconds(7);
  EXPECT_EQ(call(Extend{"q", receipts, lease})->lease_end, groups.now + lease);
  const Result<MessagePage> extended = call(Peek{.queue = "q", .limit = 9});
  for (const MessageView& message : extended->messages) {
    EXPECT_EQ(message.state_timestamp, groups.now + lease);
  }
  EXPECT_EQ(call(Nack{"q", receipts, lease, true})->processed_count, 2u);
  const Result<MessagePage> returned = call(Peek{.queue = "q", .limit = 9});
  ASSERT_EQ(returned->messages.size(), 2u);
  for (const MessageView& message : returned->messages) {
    EXPECT_EQ(message.state, MessageState::kDelayed);
    EXPECT_EQ(message.state_timestamp, groups.now + lease);
    EXPECT_EQ(message.deliveries, 0u) << "no consumer has received it";
  }
}

TEST_F(PartitionRouterTest, a_message_in_any_partition_wakes_a_waiting_consumer_without_polling) {
  make();
  std::string heard;
  const Instant until = Instant::from_nanos(1'000'000'000);
  const auto wait = [&] {
    return api.call(Consume{.queue = "q"}, {.wait_until = until},
                    [&heard](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                      heard = answer->messages.empty() ? "nothing" : answer->messages[0].body;
                    });
  };
  for (const char* key : {"a", "b", "c", "d"}) {
    heard.clear();
    (void)wait();
    EXPECT_EQ(api.waiters().waiting_count(), 1u);
    const size_t before = groups.proposals;
    groups.tell();
    EXPECT_EQ(groups.proposals, before) << "nobody asks while there is nothing";
    ASSERT_TRUE(call(Produce{"q", {{.body = key, .key = key}}}).ok());
    groups.tell();
    EXPECT_EQ(heard, key);
    EXPECT_EQ(api.waiters().waiting_count(), 0u);
  }
  heard.clear();
  api.cancel_call(wait());
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
  (void)wait();
  api.waiters().poll(until);
  EXPECT_EQ(heard, "nothing");
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
  EXPECT_EQ(api.waiters().next_poll(), Instant::never());
}

// Each partition has one message, and one partition's group has no leader.
TEST_F(PartitionRouterTest, a_leaderless_group_does_not_block_the_other_partitions) {
  make();
  for (int at = 0; at < 3; ++at) {
    ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());
  }
  const GroupId gone = group_of(1);
  groups.failing[gone] = Status(Code::kTimeout, "no leader");
  EXPECT_EQ(consume_now(1).size() + consume_now(1).size(), 2u);
  EXPECT_EQ(call(Consume{.queue = "q"}).status().code(), Code::kTimeout)
      << "nobody knows that there is nothing";

  size_t heard = 0;
  const Instant until = Instant::from_nanos(1'000'000'000);
  for (int client = 0; client < 2; ++client) {
    (void)api.call(Consume{.queue = "q"}, {.wait_until = until},
                   [&heard](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                     heard += answer->messages.size();
                   });
  }
  EXPECT_EQ(heard, 0u);
  while (call(Info{"q"})->counts.waiting == 1) {  // until a message is in another partition
    (void)call(Produce{"q", {{.body = "y"}}});
  }
  groups.tell();
  EXPECT_EQ(heard, 1u);
  groups.failing.clear();
  api.waiters().poll(Instant::from_nanos(1'000'000));
  api.waiters().poll(Instant::from_nanos(200'000'000));
  EXPECT_EQ(heard, 2u) << "the message of the group that has a leader again";
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
}

TEST_F(PartitionRouterTest, a_request_that_may_have_been_applied_is_never_reported_as_refused) {
  make();
  Produce produce{"q", {}};
  const std::vector<std::string> keys = {"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"};
  for (const std::string& key : keys) {
    produce.messages.push_back({.body = "x", .key = key});
  }
  for (uint64_t unknown = 0; unknown < 3; ++unknown) {
    for (uint64_t partition = 0; partition < 3; ++partition) {
      groups.failing[group_of(partition)] =
          Status(partition == unknown ? Code::kUnknownOutcome : Code::kTimeout, "no leader");
    }
    EXPECT_EQ(call(produce).status().code(), Code::kUnknownOutcome) << unknown;
  }
  groups.failing.clear();
  groups.failing[group_of(2)] = Status(Code::kTimeout, "no leader");
  EXPECT_EQ(call(produce).status().code(), Code::kUnknownOutcome) << "the others have their share";
}

TEST_F(PartitionRouterTest, producing_to_two_queues_alternately_fills_their_partitions_evenly) {
  make();
  ASSERT_TRUE(call(Configure{.queue = "p", .partitions = 2}).ok());
  for (int at = 0; at < 6; ++at) {
    ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());
    ASSERT_TRUE(call(Produce{"p", {{.body = "x"}}}).ok());
  }
  for (const char* queue : {"q", "p"}) {
    const Result<PartitionList> places = call(Partitions{queue});
    for (const PartitionList::PartitionInfo& place : places->partitions) {
      EXPECT_EQ(place.counts.waiting, 6 / places->partitions.size()) << queue;
    }
  }
}

TEST_F(PartitionRouterTest, an_empty_restore_gets_a_response) {
  make();
  EXPECT_EQ(call(Restore{.queue = "q"})->count, 0u);
}

TEST_F(PartitionRouterTest, the_number_of_partitions_is_chosen_while_the_queue_is_empty) {
  ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());
  EXPECT_EQ(call(Configure{.queue = "q", .partitions = 3}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(call(Configure{.queue = "p", .partitions = 5}).status().code(), Code::kInvalidArgument)
      << "more than there are groups";
  EXPECT_EQ(call(Purge{.queue = "q"})->count, 1u);
  EXPECT_TRUE(call(Configure{.queue = "q", .partitions = 3}).ok());
  EXPECT_TRUE(call(Configure{.queue = "new", .partitions = 3})->created);
  EXPECT_EQ(call(Configure{.queue = "q", .partitions = 2}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(call(Configure{.queue = "q", .lease = Duration::seconds(9)})->created, false);
  EXPECT_EQ(call(Info{"q"})->settings.partitions, 3u);
  EXPECT_EQ(call(Info{"q"})->settings.lease, Duration::seconds(9));
  EXPECT_EQ(call(Consume{.queue = "q"}, {.fence = {{}, "lock", Token(1)}}).status().code(),
            Code::kInvalidArgument);
  const Result<PartitionList> places = call(Partitions{"q"});
  ASSERT_EQ(places->partitions.size(), 3u);
  EXPECT_NE(places->partitions[0].group, places->partitions[1].group);
}

TEST_F(PartitionRouterTest, a_removed_queue_is_gone_from_all_groups) {
  make();
  ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());
  EXPECT_EQ(call(Drop{"q"}).status().code(), Code::kPreconditionFailed);
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 1u) << "nothing has changed";
  EXPECT_EQ(call(Purge{.queue = "q"})->count, 1u);
  EXPECT_TRUE(call(Drop{"q"}).ok());
  EXPECT_EQ(call(Info{"q"}).status().code(), Code::kNotFound);
  EXPECT_EQ(call(Produce{"q", {{.body = "y"}}})->messages[0].id, MessageId(1));
  EXPECT_EQ(call(Info{"q"})->settings.partitions, 1u);
}

TEST_F(PartitionRouterTest, a_removal_that_failed_halfway_can_be_undone_or_repeated) {
  make();
  for (const bool is_undone : {true, false}) {
    groups.failing[group_of(1)] = Status(Code::kTimeout, "no leader");
    EXPECT_EQ(call(Drop{"q"}).status().code(), Code::kTimeout);
    groups.failing.clear();
    EXPECT_EQ(call(Info{"q"}).status().code(), Code::kPreconditionFailed) << "one is missing";
    EXPECT_TRUE(is_undone ? call(Configure{.queue = "q", .partitions = 3}).ok()
                          : call(Drop{"q"}).ok());
    EXPECT_EQ(call(Info{"q"}).ok(), is_undone);
  }
}

TEST(QueuePartition, a_refused_reconfiguration_does_not_cancel_a_pending_queue_deletion) {
  State state;
  const auto apply = [&state](uint64_t partitions, const Partitioned::Op& op) {
    const Answer answer =
        state.apply(Partitioned{0, partitions, op}, {Stamp::from_millis(1'000), Index(1)});
    const Status* const refusal = std::get_if<Status>(&answer);
    return refusal == nullptr ? Code::kOk : refusal->code();
  };
  const Produce produce{"q", {{.body = "x"}}};
  EXPECT_EQ(apply(3, Configure{.queue = "q"}), Code::kOk);
  EXPECT_EQ(apply(3, Drop{.queue = "q", .is_prepare_phase = true}), Code::kOk);
  EXPECT_EQ(apply(2, Configure{.queue = "q"}), Code::kPreconditionFailed);
  EXPECT_EQ(apply(3, produce), Code::kUnavailable) << "the queue is still being removed";
  EXPECT_EQ(apply(3, Configure{.queue = "q"}), Code::kOk);
  EXPECT_EQ(apply(3, produce), Code::kOk);
}

// A message arrives between the check of the queue and its removal.
TEST_F(PartitionRouterTest, a_queue_deletion_that_fails_halfway_keeps_the_deduplication_ids) {
  make();
  std::vector<std::string> ids;
  Produce produce{"q", {}};
  for (int id = 0; id < 12; ++id) {
    ids.push_back("id" + std::to_string(id));
  }
  for (const std::string& id : ids) {
    produce.messages.push_back({.body = "x", .dedup_id = id});
  }
  ASSERT_TRUE(call(produce).ok());
  ASSERT_EQ(call(Purge{.queue = "q"})->count, 12u);
  groups.before = [this] {
    const Produce late{"q", {{.body = "late"}}};
    while (call(Partitions{"q"})->partitions[0].counts.waiting == 0) {
      ASSERT_TRUE(call(late).ok());
    }
  };
  EXPECT_EQ(call(Drop{"q"}).status().code(), Code::kPreconditionFailed);
  const Result<ProduceResult> again = call(produce);
  ASSERT_TRUE(again.ok()) << again.status().to_string();
  for (const ProduceResult::ProducedId& place : again->messages) {
    EXPECT_FALSE(place.is_new);
  }
}

TEST_F(PartitionRouterTest, a_waiting_consumer_detects_repartitioning_at_once) {
  std::string heard;
  const Instant until = Instant::from_nanos(1'000'000'000);
  for (const uint64_t partitions : {3, 1, 2}) {
    heard.clear();
    (void)api.call(Consume{.queue = "q"}, {.wait_until = until},
                   [&heard](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                     heard = answer->messages.empty() ? "nothing" : answer->messages[0].body;
                   });
    (void)call(Drop{"q"});
    ASSERT_TRUE(call(Configure{.queue = "q", .partitions = partitions}).ok());
    groups.tell();
    ASSERT_EQ(heard, "");
    EXPECT_EQ(api.waiters().waiting_count(), 1u);
    std::string key = "k";
    while (partition_of(key, partitions) != partitions - 1) {
      key += "k";
    }
    ASSERT_TRUE(call(Produce{"q", {{.body = "x", .key = key}}}).ok());
    groups.tell();
    EXPECT_EQ(heard, "x") << partitions;
    for (const auto& [body, receipt] : consume_now(1)) {
      ADD_FAILURE() << "it was delivered twice: " << body;
    }
    ASSERT_TRUE(call(Purge{.queue = "q"}).ok());
  }
}

TEST_F(PartitionRouterTest, one_of_two_concurrent_requests_for_different_partition_counts_fails) {
  groups.reads_here = false;
  Api<State> elsewhere{groups};
  (void)elsewhere.call(Info{"q"}, {}, [](const Result<QueueDetails>&, const AnswerOrigin&) {});
  make();
  Code response = Code::kOk;
  (void)elsewhere.call(Configure{.queue = "q", .partitions = 2}, {},
                       [&response](const Result<ConfigureResult>& answer, const AnswerOrigin&) {
                         response = answer.ok() ? Code::kOk : answer.status().code();
                       });
  EXPECT_EQ(response, Code::kPreconditionFailed);
  EXPECT_EQ(call(Info{"q"})->settings.partitions, 3u);
}

// This node has no replica, so it queries each queue's partitions once and caches the result.
TEST_F(PartitionRouterTest, a_node_without_a_replica_learns_the_partition_count_from_refusals) {
  make();
  groups.reads_here = false;
  Api<State> elsewhere{groups};
  const auto send = [&elsewhere](std::string_view queue) {
    Code response = Code::kTimeout;
    (void)elsewhere.call(Produce{queue, {{.body = "x"}}}, {},
                         [&response](const Result<ProduceResult>& answer, const AnswerOrigin&) {
                           response = answer.ok() ? Code::kOk : answer.status().code();
                         });
    return response;
  };
  EXPECT_EQ(send("q"), Code::kOk);
  EXPECT_EQ(send("other"), Code::kOk);
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 1u);
  ASSERT_TRUE(call(Purge{.queue = "other"}).ok());
  ASSERT_TRUE(call(Configure{.queue = "other", .partitions = 2}).ok());
  EXPECT_EQ(send("other"), Code::kOk) << "the first attempt assumes one partition";
  EXPECT_EQ(call(Info{"other"})->counts.waiting, 1u);
}

// The node wrongly assumes one partition, so its command is rejected. That rejection must not be
// stored under the idempotency key.
TEST_F(PartitionRouterTest, a_request_with_a_stale_partition_count_can_reuse_its_idempotency_key) {
  groups.reads_here = false;
  Api<State> elsewhere{groups};
  const auto send = [&elsewhere](const CallOptions& options) {
    Code response = Code::kOk;
    (void)elsewhere.call(Produce{"q", {{.body = "x"}}}, options,
                         [&response](const Result<ProduceResult>& answer, const AnswerOrigin&) {
                           response = answer.ok() ? Code::kOk : answer.status().code();
                         });
    return response;
  };
  ASSERT_EQ(send({}), Code::kOk);
  ASSERT_EQ(call(Purge{.queue = "q"})->count, 1u);
  make();
  const CallOptions keyed = {.key = IdempotencyKey::of("a")};
  EXPECT_EQ(send(keyed), Code::kOk);
  EXPECT_EQ(send(keyed), Code::kOk);
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 1u);
}

// A retried request carries its age in the last bytes of its idempotency key.
TEST_F(PartitionRouterTest, a_late_retry_of_a_produce_returns_the_original_message_ids) {
  make();
  const Produce produce{"q", {{.body = "x", .key = "a"}, {.body = "y"}}};
  for (int request = 0; request < 20; ++request) {
    const IdempotencyKey key = IdempotencyKey::of(std::to_string(request));
    const Result<ProduceResult> first = call(produce, {.key = key});
    ASSERT_TRUE(first.ok()) << first.status().to_string();
    for (const int late : {1, 20}) {
      const Result<ProduceResult> again =
          call(produce, {.key = key_for_retry(key, Duration::seconds(late))});
      ASSERT_TRUE(again.ok()) << again.status().to_string();
      EXPECT_EQ(again->messages, first->messages);
    }
  }
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 40u);
}

TEST_F(PartitionRouterTest, a_consumer_of_a_node_without_a_replica_finds_all_partitions) {
  make();
  for (int at = 0; at < 3; ++at) {
    ASSERT_TRUE(call(Produce{"q", {{.body = "x"}}}).ok());
  }
  groups.reads_here = false;
  size_t heard = 0;
  for (const Instant until : {Instant(), Instant::from_nanos(1'000'000'000)}) {
    Api<State> elsewhere{groups};
    (void)elsewhere.call(Consume{.queue = "q"}, {.wait_until = until},
                         [&heard](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                           heard += answer->messages.size();
                         });
    elsewhere.waiters().poll(Instant::from_nanos(100'000'000));
    EXPECT_EQ(elsewhere.waiters().waiting_count(), 0u);
  }
  EXPECT_EQ(heard, 2u);
}

TEST_F(PartitionRouterTest, a_fence_on_a_partitioned_queue_is_refused_even_by_an_outdated_node) {
  groups.reads_here = false;
  Api<State> elsewhere{groups};
  ASSERT_TRUE(call(Configure{.queue = "q"}).ok());
  (void)elsewhere.call(Produce{"q", {{.body = "x"}}}, {},
                       [](const Result<ProduceResult>&, const AnswerOrigin&) {});
  ASSERT_EQ(call(Purge{.queue = "q"})->count, 1u);
  make();
  Code response = Code::kOk;
  (void)elsewhere.call(Produce{"q", {{.body = "x"}}}, {.fence = {{}, "lock", Token(1)}},
                       [&response](const Result<ProduceResult>& answer, const AnswerOrigin&) {
                         response = answer.ok() ? Code::kOk : answer.status().code();
                       });
  EXPECT_EQ(response, Code::kInvalidArgument);
  EXPECT_EQ(call(Info{"q"})->counts.waiting, 0u);
}

}  // namespace
}  // namespace quorate::service::queue
