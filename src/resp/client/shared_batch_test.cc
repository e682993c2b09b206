// SPDX-License-Identifier: Apache-2.0
// Tests of transactions and connection commands that share a batch with other commands.
#include <gtest/gtest.h>

#include "resp/script_test.h"

namespace quorate::resp {
namespace {

class SharedBatchTest : public ::testing::Test {
 protected:
  // Sends the commands at once. Semicolons separate them.
  void send(std::string_view commands) {
    std::string lines;
    for (const char c : commands) {
      lines += c == ';' ? "\r\n" : std::string(1, c);
    }
    harness_.peer("a").send(lines + "\r\n");
  }
  // Returns the replies so far, without those of MULTI and of queued commands.
  std::string received() {
    harness_.run();
    std::string text = shown(harness_.peer("a").receive());
    for (const std::string_view reply : {"+OK +QUEUED ", "+QUEUED "}) {
      for (size_t at = 0; (at = text.find(reply, at)) != text.npos;) {
        text.erase(at, reply.size());
      }
    }
    return text;
  }
  std::string ask(std::string_view commands) {
    groups_.proposals = 0;
    send(commands);
    return received();
  }
  void use_keyspace(const kv::Keyspaces::CreateRequest& request) {
    harness_.keyspaces.create(request, [](const Status&, const kv::Keyspace&) {});
    ASSERT_EQ(ask("KV.USE " + request.name), "+OK ");
  }

  Harness harness_;
  TwoGroups& groups_ = harness_.groups;
};

constexpr char kTwoIncrements[] = "MULTI;INCR n;EXEC;MULTI;INCR n;EXEC";

TEST_F(SharedBatchTest, transactions_and_connection_commands_do_not_split_a_batch) {
  EXPECT_EQ(ask("INCR n;MULTI;INCR n;GET n;EXEC;PING;ECHO e;SELECT 0;MULTI;SET n 7;EXEC;GET n"),
            ":1 *2 :2 $1 2 +PONG $1 e +OK *1 +OK $1 7 ");
  EXPECT_EQ(groups_.proposals, 1u);
}

TEST_F(SharedBatchTest, a_transaction_of_one_set_gets_the_reply_of_exec) {
  EXPECT_EQ(ask("MULTI;SET k v;EXEC"), "*1 +OK ");
}

TEST_F(SharedBatchTest, transactions_that_only_read_need_no_entry_in_the_log) {
  EXPECT_EQ(ask("MULTI;GET n;EXEC;MULTI;GET n;EXISTS n;EXEC"), "*1 $-1 *2 $-1 :0 ");
  EXPECT_EQ(groups_.proposals, 0u);
}

TEST_F(SharedBatchTest, a_change_of_the_database_waits_for_the_batches_in_flight) {
  groups_.holds = true;
  send("INCR n");
  send("MULTI;INCR n;EXEC;SELECT 1;INCR n");
  groups_.holds = false;
  groups_.release(1);
  EXPECT_EQ(received(), ":1 *1 :2 +OK :1 ");
}

TEST_F(SharedBatchTest, some_transactions_need_a_batch_of_their_own) {
  const std::string large = "SET n " + std::string(50'000, '1') + ";";
  const std::string transactions[] = {"MULTI;SELECT 0;DEL n;EXEC", "MULTI;DEL n;CLIENT ID;EXEC",
                                      "MULTI;DEL n;FENCE lock 1 EXEC",
                                      "MULTI;" + large + large + large + "DEL n;EXEC"};
  for (const std::string& transaction : transactions) {
    EXPECT_TRUE(ask("DEL n;" + transaction + ";INCR n").ends_with(" :1 "));
    EXPECT_EQ(groups_.proposals, 3u) << transaction.substr(0, 40);
  }
  EXPECT_EQ(ask("WATCH n;INCR n;MULTI;INCR n;EXEC"), "+OK :2 *-1 ");
}

TEST_F(SharedBatchTest, transactions_are_sent_alone_until_the_upgrade_is_finalized) {
  groups_.level = kv::kPipelinedTransactionsLevel - 1;
  EXPECT_EQ(ask(kTwoIncrements), "*1 :1 *1 :2 ");
  EXPECT_EQ(groups_.proposals, 2u);
  ++groups_.level;
  EXPECT_EQ(ask(kTwoIncrements), "*1 :3 *1 :4 ");
  EXPECT_EQ(groups_.proposals, 1u);
}

TEST_F(SharedBatchTest, transactions_are_sent_alone_while_memory_is_short) {
  groups_.short_of_memory = true;
  EXPECT_EQ(ask("MULTI;DEL n;EXEC;MULTI;DEL n;EXEC"), "*1 :0 *1 :0 ");
  EXPECT_EQ(groups_.proposals, 2u);
}

TEST_F(SharedBatchTest, a_transaction_fails_alone_if_memory_becomes_short_while_it_waits) {
  groups_.holds = true;
  send("INCR n");
  send("MULTI;GET n;EXEC;MULTI;GET n;INCR n;EXEC;INCR n;MULTI;DEL n;EXEC;MULTI;INCR n;EXEC");
  groups_.short_of_memory = true;
  groups_.holds = false;
  groups_.release(1);
  const std::string error =
      "-" + redis::error_text(groups_.memory_shortage_error(state::ServiceId::kKv)) + " ";
  EXPECT_EQ(received(), ":1 *1 $1 1 " + error + error + "*1 :1 " + error);
}

// A later deletion in the same batch must not make room for an earlier transaction.
TEST_F(SharedBatchTest, a_quota_applies_to_the_net_change_of_each_transaction) {
  use_keyspace({.name = "small", .requested = {.keys_max = 1}});
  const std::string replies =
      ask("MULTI;INCR a;EXEC;MULTI;INCR a;INCR b;GET b;EXEC;MULTI;INCR c;DEL a;EXEC;MGET a b c");
  EXPECT_TRUE(replies.starts_with("*1 :1 -OOM ")) << replies;
  EXPECT_TRUE(replies.ends_with("the transaction was undone *2 :1 :1 *3 $-1 $-1 $1 1 ")) << replies;
  EXPECT_EQ(groups_.proposals, 1u);
}

TEST_F(SharedBatchTest, a_refused_transaction_has_the_same_replies_as_alone_and_spares_the_others) {
  use_keyspace({.name = "users"});
  ASSERT_EQ(ask(R"(KV.CREATEINDEX mails mail UNIQUE;SET ann '{"mail":1}')"), ":1 +OK ");
  for (const std::string refused :
       {R"(SET bob '{"mail":1}')", "SETRANGE n 9000000 x", "SET '' v", "NOSUCH"}) {
    const std::string commands =
        "DEL n;MULTI;INCR n;EXEC;MULTI;INCR n;" + refused + ";INCR n;EXEC;MULTI;INCR n;EXEC;DEL n";
    groups_.level = kv::kPipelinedTransactionsLevel - 1;
    const std::string alone = ask(commands);
    EXPECT_TRUE(alone.starts_with(":0 *1 :1 -") && alone.ends_with(" *1 :2 :1 ")) << alone;
    ++groups_.level;
    EXPECT_EQ(ask(commands), alone);
    // After TOOLARGE, a transaction is tried again without the replies that came before it.
    EXPECT_EQ(groups_.proposals, refused.starts_with("SETRANGE") ? 2u : 1u) << commands;
  }
}

TEST_F(SharedBatchTest, a_batch_pauses_only_between_transactions) {
  harness_.peer("a").round_trip(command_of({"SET", "{n}large", std::string(1'100'000, 'v')}));
  groups_.proposals = 0;
  send("INCR n;MULTI;GET {n}large;INCR n;EXEC;INCR n;MULTI;INCR n;INCR n;EXEC");
  EXPECT_TRUE(harness_.peer("a").receive().contains("v\r\n:2\r\n"));
  EXPECT_EQ(received(), ":3 *2 :4 :5 ");
  EXPECT_EQ(groups_.proposals, 2u);
}

TEST_F(SharedBatchTest, a_transaction_without_a_right_fails_alone) {
  harness_.context().authenticator = &harness_.gate;
  ASSERT_EQ(ask("AUTH ann secret"), "+OK ");
  EXPECT_EQ(ask("INCR ann:n;MULTI;INCR ann:n;INCR other;EXEC;MULTI;INCR ann:n;EXEC"),
            ":1 -NOPERM ann may not call incr on 'other' "
            "-EXECABORT Transaction discarded because of previous errors. *1 :2 ");
  EXPECT_EQ(groups_.proposals, 1u);
}

TEST_F(SharedBatchTest, a_waiting_transaction_does_not_run_after_its_rights_were_revoked) {
  harness_.context().authenticator = &harness_.gate;
  ASSERT_EQ(ask("AUTH ann secret"), "+OK ");
  groups_.holds = true;
  send("INCR ann:n");
  send("MULTI;INCR ann:n;EXEC");
  harness_.gate.knows_ann = false;
  harness_.clock.advance(Duration::seconds(2));
  groups_.holds = false;
  groups_.release(1);
  harness_.run();
  EXPECT_TRUE(harness_.peer("a").socket().closed);
  EXPECT_EQ(harness_.ask("AUTH root\r\nGET ann:n", "root"), "+OK\r\n$1\r\n1\r\n");
}

TEST_F(SharedBatchTest, a_closed_connection_runs_its_complete_transactions_and_no_part_of_another) {
  groups_.holds = true;
  send("INCR n");
  send("MULTI;INCR n;INCR n;EXEC;MULTI;INCR n;EXEC;MULTI;INCR n");
  harness_.client("a").connection().close();
  groups_.holds = false;
  groups_.release(1);
  harness_.run();
  EXPECT_EQ(harness_.ask("GET n", "b"), "$1\r\n4\r\n");
}

TEST_F(SharedBatchTest, no_transaction_is_sent_after_an_unknown_outcome) {
  groups_.holds = true;
  send(kTwoIncrements);
  send(kTwoIncrements);
  groups_.failure = Status(Code::kUnknownOutcome, "the leader has failed");
  groups_.release(1);
  EXPECT_TRUE(harness_.peer("a").socket().closed);
  EXPECT_EQ(groups_.proposals, 1u);
}

TEST_F(SharedBatchTest, waiting_transactions_count_against_the_limit_for_commands_in_flight) {
  groups_.holds = true;
  for (int count = 0; count < 100; ++count) {
    send("MULTI;SET k" + std::to_string(count) + " " + std::string(30'000, 'v') + ";EXEC");
  }
  listener::ByteReservation others = harness_.frontend.server().reserve_input();
  EXPECT_FALSE(others.try_reserve(listener::ByteBudget::kBytesMax - 500'000));
}

TEST_F(SharedBatchTest, an_invalidation_follows_the_reply_of_the_transaction_that_read_the_key) {
  ask("HELLO 3;CLIENT TRACKING ON");
  groups_.holds = true;
  send("INCR {k}n");
  send("MULTI;GET k;EXEC;PING");
  groups_.holds = false;
  harness_.ask("SET k 1", "b");
  EXPECT_EQ(received(), "");
  groups_.release(1);
  EXPECT_EQ(received(), ":1 *1 $1 1 +PONG >2 $10 invalidate *1 $1 k ");
}

TEST_F(SharedBatchTest, noloop_hides_only_the_own_writes_of_a_batch_with_an_undone_transaction) {
  ask("HELLO 3;CLIENT TRACKING ON BCAST NOLOOP");
  const std::string replies = ask("MULTI;INCR k;EXEC;MULTI;INCR k;SETRANGE k 9000000 x;EXEC");
  EXPECT_TRUE(replies.ends_with("the transaction was undone ")) << replies;
  harness_.ask("INCR k", "b");
  EXPECT_EQ(received(), ">2 $10 invalidate *1 $1 k ");
}

}  // namespace
}  // namespace quorate::resp
