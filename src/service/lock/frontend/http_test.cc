// SPDX-License-Identifier: Apache-2.0
// Tests of the HTTP routes for locks.
#include <boost/json.hpp>

#include "base/text.h"
#include "service/lock/frontend/http_testing.h"
#include "service/lock/frontend/http_watch.h"

namespace quorate::http {
namespace {

bool has(const Response& response, std::string_view part) { return response.body.contains(part); }

TEST_F(LocksOverHttp, a_lock_can_be_acquired_inspected_and_released) {
  EXPECT_EQ(post("/v1/locks/a/b/acquire", R"({"owner":"me","lease":"8s"})").body,
            R"({"granted":true,"token":1,"lease_end_ms":1010000,"lease_left_ms":10000})"
            "\n");
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/a/b").body,
            R"({"holder_count":1,"waiter_count":0,"holders":[{"owner":"me","mode":"exclusive",)"
            R"("count":1,"token":1,"since_ms":1000000}],"waiters":[]})"
            "\n");
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks?prefix=a/").body,
            R"({"locks":[{"name":"a/b","mode":"exclusive","holders":1,"waiters":0,"owner":"me",)"
            R"("token":1}],"more":false})"
            "\n");
  EXPECT_EQ(post("/v1/locks/a/b/release", R"({"owner":"me","token":2})").status, 412);
  EXPECT_EQ(post("/v1/locks/a/b/release", R"({"owner":"me","token":1})").body, "{\"left\":0}\n");
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/a/b").status, 404);
  EXPECT_EQ(post("/v1/locks/a/b/release", R"({"owner":"me"})").status, 404);
}

TEST_F(LocksOverHttp, names_and_owners_are_binary_safe) {
  const std::string bytes("\0\xff/", 3);
  const std::string path = "/v1/locks/" + percent_encode(bytes);
  EXPECT_EQ(post(path + "/acquire", R"({"owner_base64":")" + base64_encode(bytes) + "\"}").status,
            200);
  EXPECT_TRUE(
      has(send_request(Method::kGet, path), R"("owner_base64":")" + base64_encode(bytes) + "\""));
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/lock-owners/" + percent_encode(bytes)),
                  R"("name_base64":")" + base64_encode(bytes) + "\""));
}

TEST_F(LocksOverHttp, a_waiting_call_is_answered_by_the_grant) {
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  EXPECT_EQ(post("/v1/locks/x/acquire", R"({"owner":"b"})").status, 412) << "no wait was asked";
  const auto waiting = begin_post("/v1/locks/x/acquire", R"({"owner":"b","wait":"5s"})");
  EXPECT_FALSE(waiting->has_responded);
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/locks/x"), R"("waiters":[{"owner":"b")"));
  post("/v1/locks/x/release", R"({"owner":"a"})");
  group_.notify();
  ASSERT_TRUE(waiting->has_responded);
  EXPECT_TRUE(has(waiting->sent_response, R"("granted":true,"token":2)"))
      << waiting->sent_response.body;
}

TEST_F(LocksOverHttp, a_wait_times_out) {
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  const auto waiting = begin_post("/v1/locks/x/acquire", R"({"owner":"b","wait":"5s"})");
  group_.advance_time(Duration::seconds(5));
  group_.notify();
  ASSERT_TRUE(waiting->has_responded);
  EXPECT_EQ(waiting->sent_response.status, 504) << waiting->sent_response.body;
}

TEST_F(LocksOverHttp, a_client_that_leaves_gives_up_its_wait) {
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  const auto waiting = begin_post("/v1/locks/x/acquire", R"({"owner":"b","wait":"5s"})");
  EXPECT_EQ(api_.waiting_count(), 1u);
  waiting->disconnect();
  EXPECT_EQ(api_.waiting_count(), 0u);
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/locks/x"), R"("waiter_count":0)"));
  EXPECT_EQ(waiting->sent_response.status, 503) << "for a server that stops";
}

TEST_F(LocksOverHttp, a_background_wait_can_be_polled) {
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  EXPECT_EQ(post("/v1/locks/x/acquire", R"({"owner":"b","wait":"5s","background":true})").body,
            R"({"granted":false,"ticket":3,"ahead":0,"deadline_ms":1005000,"wait_left_ms":5000,)"
            R"("lease_end_ms":1041000,"lease_left_ms":41000})"
            "\n");
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/lock-owners/b/wait"),
                  R"({"state":"waiting","ticket":3)"));
  post("/v1/locks/x/release", R"({"owner":"a"})");
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/lock-owners/b/wait"),
                  R"({"state":"granted","ticket":3,"token":2,)"));
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/lock-owners/b"),
                  R"("held":[{"name":"x","mode":"exclusive","count":1,"token":2}])"));
}

// Depending on the mode, a second grant would re-enter the lock or take another permit.
TEST_F(LocksOverHttp, a_wait_that_is_continued_after_its_grant_is_not_granted_twice) {
  for (const std::string mode : {R"("mode":"exclusive")", R"("permits":1,"limit":1)"}) {
    const std::string wait = R"({"owner":"b","wait":"5s","background":true,)" + mode;
    post("/v1/locks/x/acquire", R"({"owner":"a",)" + mode + "}");
    const std::string queued = post("/v1/locks/x/acquire", wait + "}").body;
    const size_t ticket = queued.find(R"("ticket":)");
    ASSERT_NE(ticket, std::string::npos) << queued;
    post("/v1/locks/x/release", R"({"owner":"a"})");
    const std::string again = wait + "," + queued.substr(ticket, queued.find(',', ticket) - ticket);
    EXPECT_TRUE(has(post("/v1/locks/x/acquire", again + "}"), R"({"granted":true,"token":)"));
    EXPECT_EQ(post("/v1/locks/x/release", R"({"owner":"b"})").body, "{\"left\":0}\n");
  }
}

TEST_F(LocksOverHttp, resuming_a_wait_whose_lock_was_granted_and_released_does_not_grant_it) {
  send_request(Method::kPut, "/v1/lock-owners/b", R"({"lease":"60s"})");
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  const std::string wait = R"({"owner":"b","wait":"5s","background":true)";
  EXPECT_TRUE(has(post("/v1/locks/x/acquire", wait + "}"), R"("ticket":3)"));
  post("/v1/locks/x/release", R"({"owner":"a"})");
  post("/v1/locks/x/release", R"({"owner":"b"})");
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  EXPECT_TRUE(has(post("/v1/locks/x/acquire", wait + R"(,"ticket":3})"), R"({"granted":false,)"));
}

// This is how cross-domain deadlock detection ends a wait.
TEST_F(LocksOverHttp, a_background_wait_that_ends_in_a_deadlock_reports_the_cycle) {
  using namespace service::lock;
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  post("/v1/locks/x/acquire", R"({"owner":"b","wait":"5s","background":true})");
  api_.call(ResolveDeadlock{{DomainId(), "b"}, Ticket(3), "b waits for a"}, {},
            [](const Result<CancelResult>&, const state::AnswerOrigin&) {});
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/lock-owners/b/wait"),
                  R"({"state":"deadlock","ticket":3,"cycle":"b waits for a",)"));
}

TEST_F(LocksOverHttp, several_locks_are_acquired_atomically) {
  post("/v1/locks/b/acquire", R"({"owner":"other"})");
  const std::string three = R"({"owner":"me","locks":[{"name":"a"},{"name":"b","mode":"shared"},)"
                            R"({"name":"s","permits":2,"limit":3}]})";
  EXPECT_EQ(post("/v1/locks:acquire", three).status, 412);
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/a").status, 404);
  post("/v1/locks/b/release", R"({"owner":"other"})");
  EXPECT_EQ(post("/v1/locks:acquire", three).status, 200);
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/locks/s"), R"({"limit":3,"used":2,)"));
  EXPECT_EQ(post("/v1/locks/s/acquire", R"({"owner":"you","permits":2,"limit":3})").status, 412);
  EXPECT_EQ(post("/v1/locks/s/acquire", R"({"owner":"you","limit":3})").status, 200);
}

TEST_F(LocksOverHttp, a_shared_lock_can_be_upgraded_and_downgraded) {
  post("/v1/locks/x/acquire", R"({"owner":"a","mode":"shared"})");
  post("/v1/locks/x/acquire", R"({"owner":"b","mode":"shared"})");
  EXPECT_EQ(post("/v1/locks/x/upgrade", R"({"owner":"a"})").status, 412);
  const auto waiting = begin_post("/v1/locks/x/upgrade", R"({"owner":"a","wait":3})");
  const Response victim = post("/v1/locks/x/upgrade", R"({"owner":"b","wait":3})");
  EXPECT_EQ(victim.status, 409);
  const std::string cycle = R"("b waits for x of a, a waits for x of b")";
  EXPECT_TRUE(has(victim, R"("message":)" + cycle)) << victim.body;
  EXPECT_TRUE(has(victim, R"("details":{"cycle":)" + cycle + "}")) << victim.body;
  post("/v1/locks/x/release", R"({"owner":"b"})");
  group_.notify();
  EXPECT_TRUE(has(waiting->sent_response, R"("granted":true)"));
  EXPECT_EQ(post("/v1/locks/x/downgrade", R"({"owner":"a"})").status, 200);
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/locks/x"), R"("mode":"shared")"));
  EXPECT_TRUE(has(send_request(Method::kGet, "/v1/locks:stats"),
                  R"("deadlocks_detected":1,"deadlocks_resolved":1)"));
}

TEST_F(LocksOverHttp, an_owner_lives_while_it_is_renewed) {
  EXPECT_EQ(send_request(Method::kPut, "/v1/lock-owners/me", R"({"lease":"8s"})").body,
            R"({"number":1,"opened":true,"lease_end_ms":1010000,"lease_left_ms":10000,"broken":0})"
            "\n");
  EXPECT_EQ(post("/v1/locks/x/acquire", R"({"owner":"me","lease":0})").status, 200);
  group_.advance_time(Duration::seconds(8));
  EXPECT_EQ(post("/v1/lock-owners/me/renew").status, 200);
  group_.advance_time(Duration::seconds(8));
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/x").status, 200);
  group_.advance_time(Duration::seconds(9));
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/x").status, 404);
  EXPECT_TRUE(has(post("/v1/lock-owners/me/renew"), "lease_lost"));
  EXPECT_TRUE(has(post("/v1/locks/x/acquire", R"({"owner":"me","lease":0})"), "lease_lost"));
}

TEST_F(LocksOverHttp, a_renewal_reports_how_many_locks_the_owner_has_lost) {
  send_request(Method::kPut, "/v1/lock-owners/me", R"({"lease":"8s"})");
  post("/v1/locks:acquire", R"({"owner":"me","locks":[{"name":"a"},{"name":"b"}],"lease":0})");
  EXPECT_TRUE(has(post("/v1/lock-owners/me/renew"), R"("broken":0)"));
  post("/v1/locks/a/break");
  EXPECT_TRUE(has(post("/v1/lock-owners/me/renew"), R"("broken":1)"));
  const Response owner = send_request(Method::kGet, "/v1/lock-owners/me");
  EXPECT_TRUE(has(owner, R"("broken":1)") && has(owner, R"("held":[{"name":"b")")) << owner.body;
}

TEST_F(LocksOverHttp, closing_an_owner_releases_all_its_locks) {
  post("/v1/locks:acquire", R"({"owner":"me","locks":[{"name":"a"},{"name":"b"}]})");
  EXPECT_EQ(send_request(Method::kDelete, "/v1/lock-owners/me").body, "{\"released\":2}\n");
  EXPECT_EQ(send_request(Method::kDelete, "/v1/lock-owners/me").body, "{\"released\":0}\n");
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks").body, "{\"locks\":[],\"more\":false}\n");
}

TEST_F(LocksOverHttp, a_wait_can_be_cancelled_and_a_lock_force_released) {
  post("/v1/locks/x/acquire", R"({"owner":"a"})");
  const auto waiting = begin_post("/v1/locks/x/acquire", R"({"owner":"b","wait":"5s"})");
  EXPECT_EQ(post("/v1/lock-owners/b/cancel", R"({"ticket":9})").body, "{\"cancelled\":false}\n");
  EXPECT_EQ(post("/v1/lock-owners/b/cancel").body, "{\"cancelled\":true}\n");
  group_.notify();
  EXPECT_EQ(waiting->sent_response.status, 410) << "the owner was only there for this wait";
  EXPECT_EQ(post("/v1/locks/x/break", R"({"owner":"c"})").status, 200);
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/x").status, 200);
  EXPECT_EQ(post("/v1/locks/x/break").body, "{\"count\":1}\n");
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/x").status, 404);
}

TEST_F(LocksOverHttp, lock_domains_are_isolated) {
  EXPECT_EQ(post("/v1/locks/x/acquire?domain=3", R"({"owner":"a"})").status, 200);
  EXPECT_EQ(post("/v1/locks/x/acquire", R"({"owner":"b"})").status, 200);
  EXPECT_EQ(post("/v1/locks/x/acquire?domain=x", R"({"owner":"b"})").status, 400);
  EXPECT_EQ(post("/v1/locks/x/acquire?domain=1000001", R"({"owner":"b"})").status, 400);
}

TEST_F(LocksOverHttp, a_retry_with_the_same_idempotency_key_acquires_the_lock_once) {
  const TestHeaders key = {{"Idempotency-Key", "k1"}};
  const std::string body = R"({"owner":"a"})";
  const Response first = send_request(Method::kPost, "/v1/locks/x/acquire", body, key);
  EXPECT_EQ(send_request(Method::kPost, "/v1/locks/x/acquire", body, key).body, first.body);
  EXPECT_EQ(post("/v1/locks/x/release", R"({"owner":"a"})").body, "{\"left\":0}\n");
}

TEST_F(LocksOverHttp, an_invalid_request_is_refused_and_changes_nothing) {
  const struct {
    const char* target;
    const char* body;
    const char* expected_text;
  } rows[] = {
      {"/v1/locks/x/acquire", "{", "not JSON"},
      {"/v1/locks/x/acquire", "[]", "must be a JSON object"},
      {"/v1/locks/x/acquire", "{}", "'owner' must not be empty"},
      {"/v1/locks/x/acquire", R"({"owner":1})", "'owner' must be a string"},
      {"/v1/locks/x/acquire", R"({"owner":"a","owner_base64":"YQ=="})", "not both"},
      {"/v1/locks/x/acquire", R"({"owner":"a","mod":"shared"})", "unknown field 'mod'"},
      {"/v1/locks/x/acquire", R"({"owner":"a","mode":"read"})", "'mode' must be"},
      {"/v1/locks/x/acquire", R"({"owner":"a","mode":"shared","permits":1})", "only a semaphore"},
      {"/v1/locks/x/acquire", R"({"owner":"a","permits":3,"limit":2})",
       "'permits' must be from 1 to 'limit'"},
      {"/v1/locks/x/acquire", R"({"owner":"a","lease":"10ms"})", "'lease' must be from 1s to 1d"},
      {"/v1/locks/x/acquire", R"({"owner":"a","wait":"2d"})", "'wait' must be at most 1d"},
      {"/v1/locks/x/acquire?wait=1", R"({"owner":"a"})", "unknown query parameter 'wait'"},
      {"/v1/locks/x/release", R"({"owner":"a","token":0})", "the token must not be 0"},
      {"/v1/locks:acquire", R"({"owner":"a"})", "'locks' must not be empty"},
      {"/v1/locks:acquire", R"({"owner":"a","locks":["x"]})", "must be an object"},
      {"/v1/locks:acquire", R"({"owner":"a","locks":[]})", "'locks' must not be empty"},
      {"/v1/locks:acquire", R"({"owner":"a","locks":[{"name":"x"},{"name":"x"}]})", "twice"},
  };
  for (const auto& row : rows) {
    const Response response = post(row.target, row.body);
    EXPECT_EQ(response.status, 400) << row.body << response.body;
    EXPECT_TRUE(has(response, row.expected_text)) << row.body << response.body;
  }
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks?limit=x").status, 400);
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks").body, "{\"locks\":[],\"more\":false}\n");
}

TEST_F(LocksOverHttp, an_environment_error_is_passed_to_the_client) {
  group_.injected_error = Status(Code::kUnavailable, "no leader");
  EXPECT_EQ(post("/v1/locks/x/acquire", R"({"owner":"a","wait":"5s"})").status, 503);
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks/x").status, 503);
}

TEST_F(LocksOverHttp, permissions_are_checked_for_each_lock_name) {
  const auto caller = std::make_shared<const Caller>(
      "ada", std::vector<Caller::Grant>{{static_cast<uint8_t>(state::ServiceId::kLock), false, 0,
                                         "a/", rights::kRead | rights::kWrite}});
  const auto as_ada = [&](Method method, std::string target, std::string body) {
    auto exchange = std::make_shared<RecordingExchange>();
    exchange->stored_request.method = method;
    exchange->target = std::move(target);
    exchange->body = std::move(body);
    exchange->stored_request.body = exchange->body;
    exchange->stored_request.caller = caller;
    Router::Match match = router_.find(method, *parse_target(exchange->target));
    exchange->stored_request.path_parameters = std::move(match.parameters);
    exchange->stored_request.query = parse_target(exchange->target)->query;
    match.route->handler(exchange->stored_request, Responder(exchange));
    return exchange->sent_response.status;
  };
  EXPECT_EQ(as_ada(Method::kPost, "/v1/locks/a/x/acquire", R"({"owner":"a/1"})"), 200);
  EXPECT_EQ(as_ada(Method::kPost, "/v1/locks/a/x/acquire", R"({"owner":"b/1"})"), 403);
  EXPECT_EQ(as_ada(Method::kPost, "/v1/locks/b/x/acquire", R"({"owner":"a/1"})"), 403);
  EXPECT_EQ(as_ada(Method::kPost, "/v1/locks/a/x/break", ""), 403);
  EXPECT_EQ(as_ada(Method::kDelete, "/v1/lock-owners/b/1", ""), 403);
  EXPECT_EQ(as_ada(Method::kGet, "/v1/locks", ""), 403);
  EXPECT_EQ(as_ada(Method::kGet, "/v1/locks?prefix=a/", ""), 200);
  EXPECT_EQ(as_ada(Method::kGet, "/v1/locks:watch", ""), 403);
}

// ---- watching -----------------------------------------------------------------------------------

TEST_F(LocksOverHttp, a_watch_ends_when_its_read_permission_is_revoked) {
  const auto watch = begin_watch("/v1/locks:watch?prefix=w/");
  watch->body_stream->bytes.clear();
  watch->stored_request.caller =
      std::make_shared<const Caller>("ada", std::vector<Caller::Grant>());
  post("/v1/locks/w/a/acquire", R"({"owner":"me"})");
  poll_watches();
  EXPECT_TRUE(watch->body_stream->bytes.starts_with(R"({"error":{"code":"permission_denied")"))
      << watch->body_stream->bytes;
  EXPECT_EQ(watch->body_stream->bytes.find("w/a"), std::string::npos);
  EXPECT_FALSE(watch->body_stream->is_connected());
  poll_watches();
}

TEST_F(LocksOverHttp, a_watch_reports_each_new_state) {
  post("/v1/locks/w/a/acquire", R"({"owner":"me"})");
  const auto watch = begin_watch("/v1/locks:watch?prefix=w/");
  const std::string first =
      R"({"type":"lock","name":"w/a","mode":"exclusive","holders":1,"waiters":0,"owner":"me",)"
      R"("token":1})"
      "\n{\"type\":\"ready\"}\n";
  EXPECT_EQ(watch->body_stream->bytes, first);
  poll_watches();
  post("/v1/locks/elsewhere/acquire", R"({"owner":"me"})");
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes, first) << "nothing that it watches has changed";
  watch->body_stream->bytes.clear();
  const auto waiting = begin_post("/v1/locks/w/a/acquire", R"({"owner":"you","wait":"5s"})");
  post("/v1/locks/w/a/release", R"({"owner":"me"})");
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes,
            R"({"type":"lock","name":"w/a","mode":"exclusive","holders":1,"waiters":0,)"
            R"("owner":"you","token":3})"
            "\n");
  watch->body_stream->bytes.clear();
  post("/v1/locks/w/a/release", R"({"owner":"you"})");
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes, "{\"type\":\"free\",\"name\":\"w/a\"}\n");
  EXPECT_EQ(waiting->sent_response.status, 200);
  watch->body_stream->is_open = false;
  clock_.monotonic = clock_.monotonic + Duration::seconds(1);
  poll_watches();
  EXPECT_TRUE(timer_.idle()) << "nobody looks on any more";
}

TEST_F(LocksOverHttp, a_change_during_the_pause_of_a_watch_is_reported_after_the_pause) {
  const auto watch = begin_watch("/v1/locks:watch?prefix=");
  (void)watch->body_stream->read();
  post("/v1/locks/x/acquire", R"({"owner":"me"})");
  group_.notify();
  timer_.fire(3);
  EXPECT_EQ(watch->body_stream->bytes, "");
  clock_.monotonic = clock_.monotonic + Duration::millis(10);
  timer_.fire();
  EXPECT_NE(watch->body_stream->bytes.find(R"("name":"x")"), std::string::npos);
}

TEST_F(LocksOverHttp, a_watch_survives_a_period_without_a_replica_or_leader) {
  const auto watch = begin_watch("/v1/locks:watch?prefix=");
  (void)watch->body_stream->read();
  post("/v1/locks/x/acquire", R"({"owner":"me"})");
  group_.injected_error = Status(Code::kUnavailable, "no leader");
  poll_watches();
  clock_.monotonic = clock_.monotonic + Duration::millis(250);
  timer_.fire(3);
  EXPECT_EQ(watch->body_stream->bytes, "");
  group_.injected_error = {};
  clock_.monotonic = clock_.monotonic + Duration::millis(250);
  group_.notify({});
  timer_.fire();
  EXPECT_NE(watch->body_stream->bytes.find(R"("name":"x")"), std::string::npos);
}

TEST_F(LocksOverHttp, a_watch_of_one_lock_shows_its_holders) {
  const auto watch = begin_watch("/v1/locks:watch?name=x", {{"Accept", "text/event-stream"}});
  EXPECT_EQ(watch->body_stream->bytes, "event: ready\ndata: {\"type\":\"ready\"}\n\n");
  watch->body_stream->bytes.clear();
  post("/v1/locks/x/acquire", R"({"owner":"me"})");
  poll_watches();
  EXPECT_NE(watch->body_stream->bytes.find(R"("holders":[{"owner":"me")"), std::string::npos);
  watch->body_stream->bytes.clear();
  group_.now = group_.now + Duration::millis(10);
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes, "");
  clock_.monotonic = clock_.monotonic + Duration::seconds(6);
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes, "") << "events have pings of their own";
}

TEST_F(LocksOverHttp, a_watch_ends_if_it_covers_more_locks_than_the_node_can_track) {
  const auto watches = std::make_shared<LockWatches>(api_, clock_, timer_, 0);
  router_.add({.method = Method::kGet, .pattern = "/watch"},
              [&watches](const Request& request, const Responder& responder) {
                EXPECT_TRUE(watches->watch(request, responder).ok());
              });
  for (int lock = 0; lock < 40; ++lock) {
    post("/v1/locks/" + std::to_string(lock) + std::string(1'000, 'x') + "/acquire",
         R"({"owner":"me"})");
  }
  const auto few = begin_watch("/watch?prefix=1");
  const auto all = begin_watch("/watch");
  EXPECT_TRUE(few->body_stream->is_connected());
  EXPECT_FALSE(all->body_stream->is_connected());
  EXPECT_NE(all->body_stream->bytes.find(R"({"error":{"code":"resource_exhausted")"),
            std::string::npos);
}

TEST_F(LocksOverHttp, a_watch_sends_keepalives_and_respects_backpressure) {
  const auto watch = begin_watch("/v1/locks:watch?prefix=");
  watch->body_stream->bytes.clear();
  clock_.monotonic = clock_.monotonic + Duration::seconds(6);
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes, "{\"type\":\"progress\"}\n");
  watch->body_stream->bytes.clear();
  watch->body_stream->extra_queued_bytes = 1'000'000;
  post("/v1/locks/x/acquire", R"({"owner":"me"})");
  poll_watches();
  EXPECT_EQ(watch->body_stream->bytes, "");
  watch->body_stream->extra_queued_bytes = 0;
  (void)watch->body_stream->read();
  timer_.fire();
  EXPECT_NE(watch->body_stream->bytes.find(R"("name":"x")"), std::string::npos);
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks:watch?prefix=a&name=b").status, 400);
  EXPECT_EQ(send_request(Method::kGet, "/v1/locks:watch?format=xml").status, 400);
}

}  // namespace
}  // namespace quorate::http
