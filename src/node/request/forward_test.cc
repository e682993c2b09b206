// SPDX-License-Identifier: Apache-2.0
// Tests of request forwarding: the codec, and every way in which a hop can end.
#include "node/request/forward.h"

#include <gtest/gtest.h>

#include <utility>

#include "base/prng.h"
#include "state/claim.h"
#include "state/sessions.h"
#include "testing/seed.h"

namespace quorate::node {
namespace {

ForwardedRequest sample() {
  ForwardedRequest request;
  request.kind = ForwardKind::kQuery;
  request.group = GroupId(7);
  request.service = state::ServiceId::kLock;
  request.session = SessionId(9);
  request.sequence = 11;
  request.user = 0xdeadbeef;
  request.key = state::IdempotencyKey::of("key");
  request.mode = {state::Consistency::kBounded, Duration::millis(5)};
  request.body = "body";
  return request;
}

TEST(forward_codec, a_request_round_trips) {
  const Result<ForwardedRequest> back =
      decode_request(encode_request(sample(), Duration::millis(70)), Instant());
  ASSERT_TRUE(back.ok());
  EXPECT_EQ(back->kind, ForwardKind::kQuery);
  EXPECT_EQ(back->group, GroupId(7));
  EXPECT_EQ(back->service, state::ServiceId::kLock);
  EXPECT_EQ(back->session, SessionId(9));
  EXPECT_EQ(back->user, 0xdeadbeef);
  EXPECT_EQ(back->key, state::IdempotencyKey::of("key"));
  EXPECT_EQ(back->mode.consistency, state::Consistency::kBounded);
  EXPECT_EQ(back->mode.staleness_bound, Duration::millis(5));
  EXPECT_EQ(back->body, "body");
  EXPECT_EQ(back->deadline, Instant() + Duration::millis(70));
}

TEST(forward_codec, a_command_carries_a_sequence_number_instead_of_a_user) {
  ForwardedRequest request = sample();
  request.kind = ForwardKind::kCommand;
  const Result<ForwardedRequest> back = decode_request(encode_request(request, {}), Instant());
  ASSERT_TRUE(back.ok());
  EXPECT_EQ(back->sequence, 11u);
  EXPECT_EQ(back->user, 0u);
}

TEST(forward_codec, a_claim_round_trips_and_must_be_whole) {
  ForwardedRequest request = sample();
  request.claim = state::encode_claim({"jobs", 3, "nothing"});
  const std::string bytes = encode_request(request, {});
  EXPECT_EQ(decode_request(bytes, Instant())->claim, request.claim);
  EXPECT_FALSE(decode_request(bytes.substr(0, bytes.size() - 1), Instant()).ok());
}

TEST(forward_codec, a_request_of_an_unknown_kind_is_rejected) {
  ForwardedRequest request = sample();
  for (const int kind : {0, 6, 7, 9}) {
    request.kind = static_cast<ForwardKind>(kind);
    EXPECT_FALSE(decode_request(encode_request(request, {}), Instant()).ok()) << kind;
  }
}

TEST(forward_codec, a_timeout_of_more_than_a_day_is_sent_as_a_day) {
  constexpr Duration kDay = Duration::seconds(24 * 3'600);
  ForwardedRequest request;
  request.mode = {state::Consistency::kBounded, kDay + kDay};
  const Result<ForwardedRequest> back =
      decode_request(encode_request(request, kDay + kDay), Instant());
  ASSERT_TRUE(back.ok());
  EXPECT_EQ(back->mode.staleness_bound, kDay);
  EXPECT_EQ(back->deadline, Instant() + kDay);
}

TEST(forward_codec, a_response_round_trips) {
  const ForwardAnswer answer{Status(Reason::kOverloaded),
                             NodeId(3),
                             {GroupId(1), Index(5), Duration::millis(2), NodeId(2)},
                             "bytes"};
  const std::string bytes = encode_answer(answer);
  const Result<ForwardAnswer> back = decode_answer(bytes);
  ASSERT_TRUE(back.ok());
  EXPECT_EQ(back->status, answer.status);
  EXPECT_EQ(back->leader, NodeId(3));
  EXPECT_EQ(back->origin.index, Index(5));
  EXPECT_EQ(back->answer, "bytes");
}

TEST(forward_codec, a_node_query_is_not_decoded_as_a_group_request) {
  const std::string question = encode_node_query("how are you");
  EXPECT_EQ(decode_node_query(question), "how are you");
  EXPECT_FALSE(decode_request(question, Instant()).ok());
  EXPECT_EQ(decode_node_query(encode_request(sample(), Duration::millis(70))), std::nullopt);
  EXPECT_EQ(decode_node_query(""), std::nullopt);
}

TEST(forward_codec, damaged_bytes_are_refused) {
  Prng prng(testing::seed(3));
  const std::string request = encode_request(sample(), Duration::millis(70));
  const std::string answer = encode_answer({Status::success(), NodeId(), {}, "answer"});
  for (size_t size = 0; size < request.size(); ++size) {
    EXPECT_FALSE(decode_request(request.substr(0, size), Instant()).ok());
  }
  for (size_t size = 0; size < answer.size(); ++size) {
    EXPECT_FALSE(decode_answer(answer.substr(0, size)).ok());
  }
  const std::string later_version = "\x7f";
  EXPECT_FALSE(decode_request(later_version + request.substr(1), Instant()).ok());
  EXPECT_FALSE(decode_answer(later_version + answer.substr(1)).ok());
  for (int i = 0; i < 20'000; ++i) {
    std::string bytes(prng.below(60), ' ');
    for (char& byte : bytes) {
      byte = static_cast<char>(prng.next());
    }
    (void)decode_request(bytes, Instant());
    (void)decode_answer(bytes);
  }
}

// A cluster of fake nodes. Calls are recorded, and the test responds to them.
class ForwarderTest : public ::testing::Test, protected ForwarderDelegate {
 protected:
  struct Call {
    NodeId target;
    std::string body;
    state::IdempotencyKey key;
    UniqueFunction<void(const Status&, std::string_view)> done;
  };

  bool try_serve_locally(ForwardedRequest& request) override {
    if (!lead_here) {
      return false;
    }
    served += request.body;
    request.done(Status::success(), "here", {});
    return true;
  }
  bool has_unresolved_proposals(GroupId) override { return in_flight && !overtaken; }
  void mark_overtaken(GroupId) override { overtaken = true; }
  NodeId leader_of(GroupId) override { return leader; }
  NodeId next_follower_of(GroupId) override { return NodeId(3); }
  std::vector<NodeId> replicas_of(GroupId) override { return holders; }
  void call(NodeId target, std::string request, Duration,
            UniqueFunction<void(const Status&, std::string_view)> done) override {
    Result<ForwardedRequest> sent = decode_request(request, time);
    calls.push_back({target, std::move(sent->body), sent->key, std::move(done)});
  }
  Instant now() const override { return time; }

  std::unique_ptr<ForwardedRequest> make(ForwardKind kind, const std::string& name = "") {
    auto request = std::make_unique<ForwardedRequest>();
    request->kind = kind;
    request->group = GroupId(1);
    request->body = name;
    request->deadline = time + deadline_after;
    request->done = [this, name](const Status& status, std::string_view answer,
                                 const state::AnswerOrigin&) {
      heard += name + (name.empty() ? "" : "=");
      heard += status.ok() ? std::string(answer) : std::string(info_of(status.code()).name);
      heard += " ";
    };
    return request;
  }
  void start(ForwardKind kind, const state::IdempotencyKey& key = {}) {
    std::unique_ptr<ForwardedRequest> request = make(kind);
    request->key = key;
    forwarder.start(std::move(request));
  }
  void command(const std::string& name) { forwarder.start(make(ForwardKind::kCommand, name)); }
  // Returns the commands in flight, in the order in which they were sent.
  std::string sent() {
    std::string names;
    for (const Call& each : calls) {
      names += each.body;
    }
    return names;
  }
  void answer(const Status& status, NodeId hint = NodeId()) {
    ASSERT_FALSE(calls.empty());
    Call call = std::move(calls.front());
    calls.erase(calls.begin());
    call.done(Status::success(), encode_answer({status, hint, {}, status.ok() ? "yes" : ""}));
  }
  void fail(Code code) {
    ASSERT_FALSE(calls.empty());
    Call call = std::move(calls.front());
    calls.erase(calls.begin());
    call.done(Status(code, "link"), {});
  }
  void advance(int64_t millis) {
    time = time + Duration::millis(millis);
    forwarder.tick(time);
  }

  bool lead_here = false;
  bool in_flight = false;
  bool overtaken = false;
  NodeId leader = NodeId(2);
  std::vector<NodeId> holders = {NodeId(1), NodeId(2), NodeId(3)};
  Instant time = Instant() + Duration::seconds(1);
  std::vector<Call> calls;
  Duration deadline_after = Duration::millis(500);
  std::string heard;
  std::string served;
  OrderedForwarder forwarder{*this, NodeId(1)};
};

TEST_F(ForwarderTest, a_request_goes_to_the_leader_and_returns_its_response) {
  start(ForwardKind::kCommand);
  ASSERT_EQ(calls.size(), 1u);
  EXPECT_EQ(calls[0].target, NodeId(2));
  answer(Status::success());
  EXPECT_EQ(heard, "yes ");
}

TEST_F(ForwarderTest, follows_the_hint_of_a_node_that_does_not_lead) {
  leader = NodeId();
  start(ForwardKind::kCommand);
  answer(Status(Code::kNotLeader, ""), NodeId(9));
  ASSERT_EQ(calls.size(), 1u);
  EXPECT_EQ(calls[0].target, NodeId(9));
}

TEST_F(ForwarderTest, a_leader_hint_that_points_to_this_node_makes_it_try_the_next_replica) {
  leader = NodeId();
  start(ForwardKind::kQuery);
  ASSERT_EQ(calls.size(), 1u);
  const NodeId first = calls[0].target;
  answer(Status(Code::kNotLeader, ""), NodeId(1));
  advance(20);
  ASSERT_EQ(calls.size(), 1u);
  EXPECT_NE(calls[0].target, first) << "the next of those that hold the group";
  answer(Status::success());
  EXPECT_EQ(heard, "yes ");
}

TEST_F(ForwarderTest, a_request_waits_for_a_leader_and_runs_locally_if_this_node_is_elected) {
  leader = NodeId();
  holders = {};
  start(ForwardKind::kCommand);
  EXPECT_TRUE(calls.empty());
  EXPECT_EQ(forwarder.waiting_count(), 1u);
  lead_here = true;
  advance(20);
  EXPECT_EQ(heard, "here ");
}

TEST_F(ForwarderTest, a_request_fails_as_unavailable_if_no_leader_is_elected) {
  leader = NodeId();
  holders = {};
  start(ForwardKind::kCommand);
  advance(499);
  EXPECT_EQ(heard, "");
  advance(20);
  EXPECT_EQ(heard, "unavailable ");
}

TEST_F(ForwarderTest, a_command_on_a_broken_link_is_an_unknown_outcome) {
  start(ForwardKind::kCommand);
  fail(Code::kUnknownOutcome);
  EXPECT_EQ(heard, "unknown_outcome ");
}

TEST_F(ForwarderTest, a_command_with_an_idempotency_key_is_resent_after_a_broken_link) {
  start(ForwardKind::kCommand, state::IdempotencyKey::of("once"));
  fail(Code::kUnknownOutcome);
  EXPECT_EQ(heard, "");
  advance(20);
  answer(Status::success());
  EXPECT_EQ(heard, "yes ");
}

TEST_F(ForwarderTest, a_resent_command_is_marked_as_a_retry) {
  const state::IdempotencyKey key = state::IdempotencyKey::of("once");
  std::unique_ptr<ForwardedRequest> request = make(ForwardKind::kCommand);
  request->key = key;
  forwarder.start(std::move(request));
  EXPECT_EQ(calls[0].key, key);
  fail(Code::kUnavailable);  // it was never sent
  advance(100);
  EXPECT_EQ(calls[0].key, key);
  fail(Code::kUnknownOutcome);
  advance(20);
  EXPECT_EQ(calls[0].key, state::key_for_retry(key, Duration::millis(400)));
}

// An idempotency key makes a retry safe. It must not turn a definite failure into an unknown
// outcome.
TEST_F(ForwarderTest, an_undelivered_command_fails_definitely_even_with_an_idempotency_key) {
  leader = NodeId();
  start(ForwardKind::kCommand, state::IdempotencyKey::of("once"));
  answer(Status(Code::kNotLeader, ""));
  advance(20);
  fail(Code::kUnavailable);
  holders = {};
  advance(500);
  EXPECT_EQ(heard, "unavailable ");
}

TEST_F(ForwarderTest, an_outcome_stays_unknown_even_if_the_retry_is_refused) {
  start(ForwardKind::kCommand, state::IdempotencyKey::of("once"));
  fail(Code::kUnknownOutcome);
  advance(20);
  answer(Status(Code::kResourceExhausted, ""));
  EXPECT_EQ(heard, "unknown_outcome ");
  start(ForwardKind::kCommand, state::IdempotencyKey::of("once"));
  fail(Code::kUnknownOutcome);
  leader = NodeId();
  holders = {};
  advance(500);
  EXPECT_EQ(heard, "unknown_outcome unknown_outcome ");
}

TEST_F(ForwarderTest, a_query_is_retried_after_any_failure) {
  start(ForwardKind::kQuery);
  fail(Code::kUnknownOutcome);
  advance(20);
  fail(Code::kUnavailable);
  advance(20);
  answer(Status::success());
  EXPECT_EQ(heard, "yes ");
}

TEST_F(ForwarderTest, a_follower_read_goes_to_a_follower_and_its_retry_to_the_leader) {
  std::unique_ptr<ForwardedRequest> request = make(ForwardKind::kQuery);
  request->mode.consistency = state::Consistency::kFollower;
  forwarder.start(std::move(request));
  EXPECT_EQ(calls.at(0).target, NodeId(3));
  fail(Code::kUnknownOutcome);
  advance(20);
  EXPECT_EQ(calls.at(0).target, leader);
}

TEST_F(ForwarderTest, a_heartbeat_is_retried_after_any_failure) {
  start(ForwardKind::kHeartbeat);
  fail(Code::kUnknownOutcome);
  advance(20);
  answer(Status(Code::kNotLeader, ""), NodeId(9));
  answer(Status::success());
  EXPECT_EQ(heard, "yes ");
}

TEST_F(ForwarderTest, a_command_that_was_never_sent_is_retried) {
  start(ForwardKind::kCommand);
  fail(Code::kUnavailable);
  advance(20);
  answer(Status::success());
  EXPECT_EQ(heard, "yes ");
}

TEST_F(ForwarderTest, a_command_error_is_returned_without_a_retry) {
  start(ForwardKind::kCommand);
  answer(Status(Code::kPreconditionFailed, ""));
  EXPECT_EQ(heard, "precondition_failed ");
}

TEST_F(ForwarderTest, a_new_command_queues_behind_the_waiting_commands_of_its_group) {
  leader = NodeId();
  holders = {};
  command("a");
  command("b");
  leader = NodeId(2);
  command("c");
  EXPECT_EQ(sent(), "") << "c may not pass those before it";
  EXPECT_EQ(forwarder.waiting_count(), 3u);
  advance(20);
  EXPECT_EQ(sent(), "a") << "the first is tried alone";
  command("d");
  EXPECT_EQ(sent(), "a");
  answer(Status::success());
  EXPECT_EQ(sent(), "bcd");
  EXPECT_FALSE(forwarder.has_retry_queue(GroupId(1)));
  EXPECT_EQ(forwarder.waiting_count(), 0u);
  command("e");
  EXPECT_EQ(sent(), "bcde");
}

TEST_F(ForwarderTest, the_head_of_the_queue_keeps_its_place_when_it_is_refused) {
  leader = NodeId();
  holders = {};
  command("a");
  command("b");
  leader = NodeId(2);
  advance(20);
  answer(Status(Code::kNotLeader, ""));
  EXPECT_EQ(sent(), "");
  advance(20);
  EXPECT_EQ(sent(), "a");
  fail(Code::kUnknownOutcome);
  EXPECT_EQ(heard, "a=unknown_outcome ");
  EXPECT_EQ(sent(), "b") << "nobody is known to lead: the next is tried alone";
  answer(Status::success());
  EXPECT_EQ(heard, "a=unknown_outcome b=yes ");
  EXPECT_FALSE(forwarder.has_retry_queue(GroupId(1)));
}

TEST_F(ForwarderTest, a_redirected_command_does_not_overtake_a_queue_that_formed_meanwhile) {
  command("a");
  command("b");
  EXPECT_EQ(sent(), "ab");
  answer(Status(Code::kUnavailable, ""));
  answer(Status(Code::kNotLeader, ""), NodeId(3));
  EXPECT_EQ(sent(), "");
  advance(20);
  EXPECT_EQ(sent(), "a");
}

TEST_F(ForwarderTest, queued_commands_are_served_locally_in_order) {
  leader = NodeId();
  holders = {};
  command("a");
  command("b");
  command("c");
  lead_here = true;
  advance(20);
  EXPECT_EQ(served, "abc");
  EXPECT_EQ(heard, "a=here b=here c=here ");
}

TEST_F(ForwarderTest, queued_commands_fail_at_their_deadline) {
  leader = NodeId();
  holders = {};
  command("a");
  advance(100);
  command("b");
  advance(400);
  EXPECT_EQ(heard, "a=unavailable ");
  advance(100);
  EXPECT_EQ(heard, "a=unavailable b=unavailable ");
  EXPECT_FALSE(forwarder.has_retry_queue(GroupId(1)));
}

TEST_F(ForwarderTest, an_unresponsive_leader_does_not_block_the_queue_for_long) {
  leader = NodeId();
  holders = {};
  command("a");
  command("b");
  leader = NodeId(2);
  advance(20);
  EXPECT_EQ(sent(), "a");
  leader = NodeId(3);
  command("c");
  time = time + Duration::millis(100);
  forwarder.tick(time);
  EXPECT_EQ(sent(), "a");
  deadline_after = Duration::seconds(10);
  command("d");
  advance(600);
  EXPECT_EQ(heard, "b=unavailable c=unavailable ") << "their time was up";
  EXPECT_EQ(sent(), "ad");
  answer(Status::success());
  EXPECT_EQ(heard, "b=unavailable c=unavailable a=yes ") << "late, and true all the same";
  answer(Status::success());
  EXPECT_FALSE(forwarder.has_retry_queue(GroupId(1)));
}

// Regression test for seed 402554 of the plan lock_deadlocks: a frame was lost while there was no
// leader, and then this node was elected.
TEST_F(ForwarderTest, an_unresponsive_node_wrongly_guessed_as_leader_does_not_block_the_queue) {
  leader = NodeId();
  deadline_after = Duration::seconds(10);
  command("a");
  fail(Code::kUnavailable);
  advance(20);
  EXPECT_EQ(sent(), "a");
  command("b");
  advance(60);
  EXPECT_EQ(sent(), "a") << "who was asked may be the one that is elected";
  leader = calls.front().target;
  advance(60);
  EXPECT_EQ(sent(), "a");
  leader = NodeId(1);
  lead_here = true;
  advance(20);
  EXPECT_EQ(served, "b");
  EXPECT_FALSE(forwarder.has_retry_queue(GroupId(1)));
}

TEST_F(ForwarderTest, an_undelivered_command_is_not_resent_after_a_later_one_overtook_it) {
  for (const bool is_late : {false, true}) {
    leader = NodeId();
    forwarder.requeue(make(ForwardKind::kCommand, "a"), false);
    EXPECT_EQ(sent(), "a") << "on a guess";
    leader = calls.front().target == NodeId(2) ? NodeId(3) : NodeId(2);
    advance(is_late ? 100 : 0);
    command("b");
    EXPECT_EQ(sent(), "a");
    advance(60);
    EXPECT_EQ(sent(), "ab") << "another one leads";
    if (is_late) {
      answer(Status(Code::kNotLeader, ""), leader);
    } else {
      fail(Code::kUnavailable);
    }
    EXPECT_EQ(sent(), "b");
    answer(Status::success());
    advance(60);
    EXPECT_EQ(sent(), "");
    EXPECT_EQ(std::exchange(heard, ""), "a=unavailable b=yes ");
    EXPECT_FALSE(forwarder.has_retry_queue(GroupId(1)));
  }
}

// The idempotency key would allow a retry of "a", but it would then take effect after "b".
TEST_F(ForwarderTest, an_overtaken_command_with_an_unknown_outcome_is_not_retried) {
  leader = NodeId();
  auto request = make(ForwardKind::kCommand, "a");
  request->key = state::IdempotencyKey::of("once");
  forwarder.requeue(std::move(request), false);
  leader = calls.front().target == NodeId(2) ? NodeId(3) : NodeId(2);
  command("b");
  advance(60);
  EXPECT_EQ(sent(), "ab");
  fail(Code::kUnknownOutcome);
  answer(Status::success());
  advance(600);
  EXPECT_EQ(sent(), "");
  EXPECT_EQ(heard, "a=unknown_outcome b=yes ");
}

TEST_F(ForwarderTest, a_requeued_command_reaches_the_leader_before_later_commands) {
  forwarder.requeue(make(ForwardKind::kCommand, "a"), false);
  forwarder.requeue(make(ForwardKind::kCommand, "b"), false);
  command("c");
  EXPECT_EQ(sent(), "a");
  answer(Status::success());
  EXPECT_EQ(sent(), "bc");
  answer(Status::success());
  answer(Status::success());
  EXPECT_EQ(heard, "a=yes b=yes c=yes ");
}

// This node led the group and proposed "a" and "b", but does not know their outcome.
TEST_F(ForwarderTest, commands_of_overwritten_entries_go_before_those_queued_meanwhile) {
  in_flight = true;
  command("d");
  forwarder.requeue(make(ForwardKind::kCommand, "c"), false);
  advance(20);
  EXPECT_EQ(sent(), "") << "the leader is known, and yet they would overtake";
  forwarder.requeue(make(ForwardKind::kCommand, "b"), true);
  forwarder.requeue(make(ForwardKind::kCommand, "a"), true);
  in_flight = false;
  forwarder.resume(GroupId(1));
  EXPECT_EQ(sent(), "a");
  answer(Status::success());
  EXPECT_EQ(sent(), "bdc");
  EXPECT_TRUE(overtaken);
}

TEST_F(ForwarderTest, queued_commands_are_sent_as_soon_as_an_earlier_outcome_is_known) {
  in_flight = true;
  command("a");
  in_flight = false;
  forwarder.resume(GroupId(1));
  EXPECT_EQ(sent(), "a");
}

TEST_F(ForwarderTest, an_undecided_earlier_command_does_not_block_the_queue_for_long) {
  in_flight = true;
  deadline_after = Duration::seconds(10);
  command("a");
  start(ForwardKind::kQuery);
  EXPECT_EQ(sent(), "") << "the query";
  ASSERT_EQ(calls.size(), 1u) << "is held up by nothing";
  answer(Status::success());
  advance(20);
  advance(580);
  EXPECT_EQ(calls.size(), 0u);
  EXPECT_FALSE(overtaken);
  advance(20);
  EXPECT_EQ(sent(), "a");
  EXPECT_TRUE(overtaken) << "what is in flight must not be given back behind it";
}

TEST_F(ForwarderTest, commands_queued_behind_an_undecided_command_fail_at_their_deadline) {
  in_flight = true;
  command("a");
  advance(500);
  EXPECT_EQ(heard, "a=unavailable ");
  EXPECT_EQ(sent(), "");
  EXPECT_EQ(forwarder.waiting_count(), 0u);
}

}  // namespace
}  // namespace quorate::node
