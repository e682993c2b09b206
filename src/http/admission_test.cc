// SPDX-License-Identifier: Apache-2.0
// Tests of the limits on request bodies, before authentication and with concurrent senders.
#include <climits>
#include <future>
#include <optional>

#include "http/encoding.h"
#include "http/server_fixture_test.h"

namespace quorate::http {
namespace {

// Authenticates one administrator, by a token or by the password "late", which is slow to verify.
class TestGate final : public listener::Authenticator {
 public:
  explicit TestGate(boost::asio::io_context& loop) : loop_(loop) {}

  void authenticate(const listener::Credentials& credentials, std::string_view,
                    AuthCallback done) override {
    const auto known = std::make_shared<const Caller>(
        "ann", std::vector<Caller::Grant>{{Caller::kEveryService, true, 0, "", rights::kAll}});
    if (credentials.secret == "late") {
      boost::asio::post(loop_, [known, done = std::move(done)]() mutable { done(known); });
    } else if (credentials.secret == "right" && admissions_left-- > 0) {
      done(known);
    } else {
      done(Status(Code::kUnauthenticated, "wrong credentials"));
    }
  }
  void audit(std::string_view, std::string_view, std::string_view action,
             std::string_view outcome) override {
    notes.append(action).append(" ").append(outcome).append("\n");
  }
  [[nodiscard]] Status check_config_change_allowed() const override { return changes; }

  std::string notes;
  Status changes;
  int admissions_left = INT_MAX;  // after these, the token is revoked

 private:
  boost::asio::io_context& loop_;
};

class HttpAdmission : public HttpServer {
 protected:
  ~HttpAdmission() override { stop(); }
  TestGate gate_{loop_};
};

std::string head(size_t bytes, const std::string& more = "") {
  return "POST /echo?a=b HTTP/1.1\r\nHost: a\r\nConnection: close\r\n" + more +
         "Content-Length: " + std::to_string(bytes) + "\r\n\r\n";
}

TEST_F(HttpAdmission, a_large_unauthenticated_request_is_refused_before_its_body_arrives) {
  options_.authenticator = &gate_;
  const uint16_t port = start();
  for (const std::string who : {"", "Authorization: Bearer wrong\r\n"}) {
    Client client(port);
    client.send(head(90'000, who + "Expect: 100-continue\r\n"));
    const std::string answer = client.read_until("}}");
    EXPECT_TRUE(answer.starts_with("HTTP/1.1 401 ")) << answer;
    EXPECT_NE(answer.find("WWW-Authenticate: Bearer"), std::string::npos) << answer;
  }
  Client chunked(port);
  chunked.send("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n");
  EXPECT_TRUE(chunked.read_until("}}").starts_with("HTTP/1.1 401 "));
  stop();
  EXPECT_EQ(gate_.notes, "POST /echo 401\nPOST /echo 401\nPOST /echo 401\n");
}

TEST_F(HttpAdmission, an_authenticated_client_may_send_a_large_body) {
  options_.authenticator = &gate_;
  const uint16_t port = start();
  // The Basic credentials are ann:late.
  for (const std::string who : {"Bearer right", "Basic YW5uOmxhdGU="}) {
    Client waiting_client(port);
    waiting_client.send(head(90'000, "Authorization: " + who + "\r\nExpect: 100-continue\r\n"));
    EXPECT_TRUE(waiting_client.read_until("\r\n\r\n").starts_with("HTTP/1.1 100 ")) << who;
    waiting_client.send(std::string(90'000, 'b'));
    EXPECT_EQ(count(waiting_client.read_all(), "b"), 90'000u) << who;
    Client hasty(port);
    hasty.send(head(90'000, "Authorization: " + who + "\r\n") + std::string(90'000, 'b'));
    EXPECT_EQ(count(hasty.read_all(), "b"), 90'000u) << who;
  }
}

class HttpRevocation : public HttpAdmission {
 protected:
  HttpRevocation() {
    options_.authenticator = &gate_;
    options_.body_bytes_max = 5'000'000;
    router_.add({.method = Method::kPost, .pattern = "/wipe", .is_destructive = true},
                [](const Request&, Responder responder) { responder.send({}); });
  }
  // Sends a body that takes several steps to decompress, and returns the status of the response.
  std::string send_compressed() {
    std::string packed;
    EXPECT_TRUE(compress_body(ContentEncoding::kZstd, std::string(4'000'000, 'b'), packed));
    Client client(start());
    client.send(
        "POST /wipe HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n"
        "Content-Encoding: zstd\r\nContent-Length: " +
        std::to_string(packed.size()) + "\r\n\r\n" + packed);
    const std::string status = client.read_until("\r\n").substr(9, 3);
    stop();
    return status;
  }
};

TEST_F(HttpRevocation, a_token_that_is_revoked_while_the_body_is_decompressed_is_refused) {
  gate_.admissions_left = 2;
  EXPECT_EQ(send_compressed(), "401");
  EXPECT_EQ(gate_.notes, "POST /wipe 401\n");
}

TEST_F(HttpRevocation, a_request_that_is_admitted_several_times_is_audited_once) {
  EXPECT_EQ(send_compressed(), "200");
  EXPECT_EQ(gate_.notes, "POST /wipe started\nPOST /wipe requested\n");
}

TEST_F(HttpAdmission, an_invalid_destructive_request_is_not_audited_as_requested) {
  router_.add({.method = Method::kPost, .pattern = "/wipe", .is_destructive = true},
              [](const Request&, Responder responder) {
                responder.send(error_response(Status(Code::kInvalidArgument, "no")));
              });
  options_.authenticator = &gate_;
  Client client(start());
  client.send("POST /wipe HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n\r\n");
  EXPECT_TRUE(client.read_until("\r\n").starts_with("HTTP/1.1 400 "));
  stop();
  EXPECT_EQ(gate_.notes, "POST /wipe started\nPOST /wipe 400\n");
}

TEST_F(HttpAdmission, a_destructive_request_is_audited_before_it_runs_and_with_its_response) {
  router_.add({.method = Method::kPost, .pattern = "/wipe", .is_destructive = true},
              [this](const Request&, Responder responder) {
                EXPECT_EQ(gate_.notes, "POST /wipe new started\n");
                responder.send({});
              });
  options_.authenticator = &gate_;
  Client client(start());
  client.send("POST /wipe?keyspace=new HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n\r\n");
  EXPECT_TRUE(client.read_until("\r\n").starts_with("HTTP/1.1 200 "));
  stop();
  EXPECT_EQ(gate_.notes, "POST /wipe new started\nPOST /wipe new requested\n");
}

TEST_F(HttpAdmission, an_invalid_keyspace_name_does_not_inflate_the_audit_line) {
  router_.add({.method = Method::kPost, .pattern = "/wipe", .is_destructive = true},
              [](const Request&, Responder responder) { responder.send({}); });
  options_.authenticator = &gate_;
  Client client(start());
  client.send(
      "POST /wipe?keyspace=a%01%01%01 HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n\r\n");
  EXPECT_TRUE(client.read_until("\r\n").starts_with("HTTP/1.1 200 "));
  stop();
  EXPECT_EQ(gate_.notes, "POST /wipe a started\nPOST /wipe a requested\n");
}

TEST_F(HttpAdmission, a_change_that_fails_halfway_is_audited_as_requested) {
  router_.add({.method = Method::kPost, .pattern = "/nodes", .access = RouteAccess::kAdmin},
              [](const Request&, Responder responder) {
                responder.send(error_response(Status(Code::kUnavailable, "no leader")));
              });
  options_.authenticator = &gate_;
  Client client(start());
  client.send("POST /nodes HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n\r\n");
  EXPECT_TRUE(client.read_until("\r\n").starts_with("HTTP/1.1 503 "));
  stop();
  EXPECT_EQ(gate_.notes, "POST /nodes requested\n");
}

TEST_F(HttpAdmission, a_change_is_audited_even_if_its_client_has_gone) {
  std::promise<void> is_answered;
  std::optional<Responder> pending;
  router_.add({.method = Method::kPost, .pattern = "/nodes", .access = RouteAccess::kAdmin},
              [&](const Request&, Responder responder) {
                pending.emplace(std::move(responder)).on_disconnect([&] {
                  pending->send({});
                  is_answered.set_value();
                });
              });
  options_.authenticator = &gate_;
  Client(start()).send("POST /nodes HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n\r\n");
  is_answered.get_future().wait();
  stop();
  EXPECT_EQ(gate_.notes, "POST /nodes 200\n");
}

TEST_F(HttpAdmission, an_admin_can_read_but_not_write_while_the_audit_log_is_unavailable) {
  for (const Method method : {Method::kGet, Method::kPost}) {
    router_.add({.method = method, .pattern = "/nodes", .access = RouteAccess::kAdmin},
                [](const Request&, Responder responder) { responder.send({}); });
  }
  router_.add(
      as_read_only(
          {.method = Method::kPost, .pattern = "/nodes:dump", .access = RouteAccess::kAdmin}),
      [](const Request&, Responder responder) { responder.send({}); });
  gate_.changes = Status(Code::kUnavailable, "no audit log");
  options_.authenticator = &gate_;
  const uint16_t port = start();
  const auto status_of = [port](const std::string& line) {
    Client client(port);
    client.send(line + " HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer right\r\n\r\n");
    return client.read_until("\r\n").substr(9, 3);
  };
  EXPECT_EQ(status_of("GET /nodes"), "200");
  EXPECT_EQ(status_of("POST /nodes:dump"), "200");
  EXPECT_EQ(status_of("POST /nodes"), "503");
  stop();
  EXPECT_EQ(gate_.notes, "POST /nodes requested\n") << "a read is no change";
}

TEST_F(HttpAdmission, incomplete_requests_share_one_memory_budget) {
  options_.input_bytes_max = 150'000;
  const uint16_t port = start();
  const std::string half(80'000, 'b');
  Client first(port);
  first.send("POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 90000\r\n\r\n" + half);
  Client second(port);
  std::string answer;
  // Retry until the server has read enough of the first request.
  const Instant end = clock_.now() + Duration::seconds(kWaitTimeout.count());
  while (!answer.starts_with("HTTP/1.1 503 ") && clock_.now() < end) {
    Client asking(port);
    asking.send(head(90'000) + half + std::string(10'000, 'b'));
    answer = asking.read_all();
  }
  EXPECT_NE(answer.find("unfinished requests"), std::string::npos) << answer;
  second.send(head(5) + "small");
  EXPECT_NE(second.read_all().find("small"), std::string::npos);
  first.send(std::string(10'000, 'b'));
  EXPECT_EQ(count(first.read_until(half + std::string(10'000, 'b')), "b"), 90'000u);
  Client third(port);
  third.send(head(90'000) + half + std::string(10'000, 'b'));
  EXPECT_EQ(count(third.read_all(), "b"), 90'000u) << "there is room again";
}

}  // namespace
}  // namespace quorate::http
