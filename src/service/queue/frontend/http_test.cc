// SPDX-License-Identifier: Apache-2.0
// Tests of the HTTP routes for queues on a real state machine, without sockets or consensus.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/text.h"
#include "http/bind_verbs.h"
#include "http/testing.h"
#include "listener/testing.h"
#include "service/queue/state.h"
#include "state/one_group_test.h"

namespace quorate::http {
namespace {

std::unique_ptr<state::AnyMachine> make() {
  return state::make_machine_adapter<service::queue::State>();
}

constexpr char kOneMessage[] = R"({"messages":[{"body":"x"}]})";

bool has(const Response& response, std::string_view part) { return response.body.contains(part); }

class QueuesOverHttp : public ::testing::Test {
 protected:
  QueuesOverHttp() { bind_verbs(any_, clock_, router_); }

  Response say(Method method, std::string target, std::string body = {}, TestHeaders headers = {}) {
    return send_test_request(router_, method, std::move(target), std::move(body),
                             std::move(headers));
  }
  Response post(std::string target, std::string body = {}, TestHeaders headers = {}) {
    return say(Method::kPost, "/v1/queues/" + std::move(target), std::move(body),
               std::move(headers));
  }
  Response get(std::string target) { return say(Method::kGet, "/v1/queues" + std::move(target)); }

  state::OneGroup group_{state::ServiceId::kQueue, make};
  listener::FakeClock clock_{group_.now};
  verb::Api<service::queue::State> api_{group_};
  verb::AnyApi any_{api_};
  Router router_;
};

TEST_F(QueuesOverHttp, a_message_can_be_produced_consumed_and_acknowledged) {
  EXPECT_EQ(
      post("jobs/a/produce", R"({"messages":[{"body":"resize 4711","key":"user-7","priority":3}]})")
          .body,
      "{\"ids\":[1],\"known\":0}\n");
  EXPECT_EQ(post("jobs/a/consume", R"({"lease":"9s"})").body,
            R"({"messages":[{"receipt":"1-1-1","id":1,"body":"resize 4711","key":"user-7",)"
            R"("priority":3,"deliveries":1,"produced_at_ms":1000}],"lease_end_ms":10000,)"
            R"("lease_left_ms":9000})"
            "\n");
  EXPECT_EQ(post("jobs/a/consume").body, "{\"messages\":[]}\n");
  EXPECT_EQ(post("jobs/a/ack", R"({"receipts":["1-1-1"]})").body, "{\"done\":1,\"stale\":[]}\n");
  const Response late = post("jobs/a/ack", R"({"receipts":["1-1-1"]})");
  EXPECT_EQ(late.status, 410);
  EXPECT_TRUE(has(late, "lease_lost")) << late.body;
}

TEST_F(QueuesOverHttp, a_batch_supports_all_message_attributes) {
  const std::string bytes("\0\xff", 2);
  EXPECT_EQ(
      post("q/produce", R"({"messages":[{"body":"a","headers":{"type":"x"},"id":"7"},)"
                        R"({"body_base64":")" +
                            base64_encode(bytes) +
                            R"("},)"
                            R"({"body":"a","id":"7"},{"body":"late","delay":"5s","ttl":60}]})")
          .body,
      "{\"ids\":[1,2,1,3],\"known\":1}\n");
  const Response taken = post("q/consume", R"({"limit":9})");
  EXPECT_TRUE(has(taken, R"("body":"a","headers":{"type":"x"},)")) << taken.body;
  EXPECT_TRUE(has(taken, R"("body_base64":")" + base64_encode(bytes) + "\"")) << taken.body;
  EXPECT_EQ(post("q/nack", R"({"receipts":["1-1-1","1-9-9"],"delay":"2s"})").body,
            "{\"done\":1,\"stale\":[\"1-9-9\"]}\n");
  EXPECT_EQ(post("q/extend", R"({"receipts":["1-2-2"],"lease":"3s"})").body,
            R"({"done":1,"lease_end_ms":4000,"lease_left_ms":3000,"stale":[]})"
            "\n");
  EXPECT_EQ(get("/q/messages?limit=2").body,
            R"({"messages":[{"id":1,"state":"delayed","deliveries":1,"produced_at_ms":1000,)"
            R"("until_ms":3000,"until_left_ms":2000,"priority":0,"headers":{"type":"x"},)"
            R"("body":"a"},{"id":2,"state":"in_flight","deliveries":1,"produced_at_ms":1000,)"
            R"("until_ms":4000,"until_left_ms":3000,"priority":0,"body_base64":"AP8="}],)"
            R"("more":true})"
            "\n");
  EXPECT_TRUE(has(get("/q/messages?after=2"), R"("more":false)"));
}

TEST_F(QueuesOverHttp, a_long_poll_returns_when_a_message_arrives) {
  const auto waiting =
      start_test_request(router_, Method::kPost, "/v1/queues/q/consume", R"({"wait":"20s"})");
  EXPECT_FALSE(waiting->has_responded);
  post("q/produce", kOneMessage);
  group_.tell();
  ASSERT_TRUE(waiting->has_responded);
  EXPECT_TRUE(has(waiting->sent_response, R"("body":"x")"));
  const auto in_vain =
      start_test_request(router_, Method::kPost, "/v1/queues/q/consume", R"({"wait":"20s"})");
  clock_.monotonic = clock_.monotonic + Duration::seconds(20);
  api_.waiters().poll(clock_.monotonic);
  EXPECT_EQ(in_vain->sent_response.body, "{\"messages\":[]}\n");
}

TEST_F(QueuesOverHttp, a_client_that_disconnects_consumes_no_message) {
  const auto waiting =
      start_test_request(router_, Method::kPost, "/v1/queues/q/consume", R"({"wait":"20s"})");
  EXPECT_EQ(api_.waiters().waiting_count(), 1u);
  waiting->disconnect();
  EXPECT_EQ(api_.waiters().waiting_count(), 0u);
  EXPECT_EQ(waiting->sent_response.status, 503) << "for a server that stops";
}

TEST_F(QueuesOverHttp, a_late_acknowledgement_is_refused_under_a_fence) {
  post("q/produce", kOneMessage);
  post("q/consume?fence=leader=33", R"({"lease":"1s"})");
  group_.now = group_.now + Duration::seconds(1);
  group_.run_due();
  const Response again = post("q/consume", "", {{"Quorate-Fence", "leader=35"}});
  EXPECT_TRUE(has(again, R"("receipt":"1-1-2")")) << again.body;
  const Response late = post("q/ack?fence=leader=33", R"({"receipts":["1-1-2"]})");
  EXPECT_EQ(late.status, 412);
  EXPECT_TRUE(has(late, "fenced off")) << late.body;
  EXPECT_EQ(post("q/ack?fence=leader=35", R"({"receipts":["1-1-2"]})").status, 200);
}

TEST_F(QueuesOverHttp, a_queue_is_made_changed_listed_and_removed) {
  EXPECT_EQ(say(Method::kPut, "/v1/queues/q", R"({"lease":"1m","paused":true})").body,
            "{\"created\":true}\n");
  EXPECT_EQ(say(Method::kPut, "/v1/queues/q", R"({"deliveries_max":1,"paused":false})").body,
            "{\"created\":false}\n");
  post("q/produce", kOneMessage);
  EXPECT_EQ(get("/q").body,
            R"({"settings":{"lease_ms":60000,"deliveries_max":1,"ttl_ms":0,)"
            R"("dedup_window_ms":300000,"messages_max":0,"bytes_max":0,"drops_oldest":false,)"
            R"("paused":false,"partitions":1},)"
            R"("waiting":1,"delayed":0,"in_flight":0,"dead":0,"bytes":12,)"
            R"("produced":1,"delivered":0,"redelivered":0,"acknowledged":0,"expired":0,"died":0,)"
            R"("dropped":0,"oldest_ms":1000,"oldest_age_ms":0})"
            "\n");
  post("q/consume");
  post("q/nack", R"({"receipts":["1-1-1"]})");
  EXPECT_TRUE(has(get("/q/messages?dead"), R"("state":"dead","deliveries":1)"));
  EXPECT_EQ(post("q/redrive").body, "{\"count\":1}\n");
  EXPECT_EQ(say(Method::kDelete, "/v1/queues/q").status, 412);
  EXPECT_EQ(say(Method::kDelete, "/v1/queues/q/messages").body, "{\"count\":1}\n");
  EXPECT_TRUE(has(get(""), R"({"queues":[{"name":"q","paused":false,"waiting":0,)"));
  EXPECT_EQ(get("?prefix=r").body, "{\"queues\":[],\"more\":false}\n");
  EXPECT_EQ(say(Method::kDelete, "/v1/queues/q").body, "{\"removed\":true}\n");
  EXPECT_EQ(get("/q").status, 404);
}

TEST_F(QueuesOverHttp, an_invalid_request_is_refused_and_changes_nothing) {
  const struct {
    Response response;
    int status;
    const char* says;
  } kRows[] = {
      {post("q/produce", "{"), 400, "not JSON"},
      {post("q/produce", "{}"), 400, "'messages' must not be empty"},
      {post("q/produce", R"({"messages":7})"), 400, "'messages' must be a list"},
      {post("q/produce", R"({"messages":["x"]})"), 400, "must be an object"},
      {post("q/produce", R"({"messages":[{"text":"x"}]})"), 400, "unknown field 'text'"},
      {post("q/produce", R"({"messages":[{"headers":{"a":1}}]})"), 400, "must be a string"},
      {post("q/produce", R"({"messages":[{"body":"x","priority":10}]})"), 400,
       "'messages[0].priority' must be from 0 to 9"},
      {post("q/produce?prio=1", kOneMessage), 400, "unknown query parameter 'prio'"},
      {post("q/consume", R"({"limit":0})"), 400, "'limit' must be from 1 to 10000"},
      {post("q/ack", R"({"receipts":["x"]})"), 400, "a receipt must look like"},
      {post("q/ack", R"({"receipts":[7]})"), 400, "each of 'receipts' must be a string"},
      {post("q/ack?fence=7", R"({"receipts":["1-1-1"]})"), 400, "LOCK=TOKEN"},
      {get("/q"), 404, "no such queue"},
  };
  for (const auto& row : kRows) {
    EXPECT_EQ(row.response.status, row.status) << row.says;
    EXPECT_TRUE(has(row.response, row.says)) << row.response.body;
  }
}

}  // namespace
}  // namespace quorate::http
