// SPDX-License-Identifier: Apache-2.0
// Tests of rejected requests and closed connections, including their error messages.
#include "http/server_fixture_test.h"

namespace quorate::http {
namespace {

TEST_F(HttpServer, an_oversized_header_or_body_is_refused_with_a_message) {
  const uint16_t port = start();
  Client head(port);
  head.send("GET /hello/" + std::string(4000, 'a') + " HTTP/1.1\r\nHost: a\r\n\r\n");
  EXPECT_TRUE(head.read_all().starts_with("HTTP/1.1 431 "));
  Client body(port);
  body.send("POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 100001\r\n\r\n" +
            std::string(100'001, 'b'));
  const std::string answer = body.read_all();
  EXPECT_TRUE(answer.starts_with("HTTP/1.1 413 ")) << answer;
  EXPECT_NE(answer.find("\"code\":\"too_large\""), std::string::npos);
  Client chunked(port);
  chunked.send("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1ffff\r\n" +
               std::string(0x1ffff, 'c') + "\r\n0\r\n\r\n");
  EXPECT_TRUE(chunked.read_all().starts_with("HTTP/1.1 413 "));
}

TEST_F(HttpServer, chunk_extensions_and_trailers_have_a_size_limit) {
  const uint16_t port = start();
  for (const std::string begin : {"5;name=", "5\r\nhello\r\n0\r\nName: "}) {
    Client client(port);
    client.send("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + begin +
                std::string(100'000, 'x'));
    EXPECT_TRUE(client.read_all().starts_with("HTTP/1.1 431 ")) << begin;
  }
}

TEST_F(HttpServer, a_request_for_two_hosts_is_refused) {
  Client client(start());
  client.send("GET /hello/x HTTP/1.1\r\nHost: a\r\nhost: b\r\nConnection: close\r\n\r\n");
  EXPECT_TRUE(client.read_all().starts_with("HTTP/1.1 400 "));
}

TEST_F(HttpServer, an_unsupported_transfer_encoding_is_refused) {
  const uint16_t port = start();
  for (const std::string_view coding : {"gzip", "gzip, chunked", "identity", "chunked, gzip"}) {
    Client client(port);
    client.send("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: " + std::string(coding) +
                "\r\n\r\n0\r\n\r\nGET /hello HTTP/1.1\r\nHost: a\r\n\r\n");
    const std::string answers = client.read_all();
    EXPECT_TRUE(answers.starts_with("HTTP/1.1 501 Not Implemented\r\n")) << coding << answers;
    EXPECT_EQ(answers.find("HTTP/1.1", 1), std::string::npos) << coding << answers;
  }
}

struct SiteRow {
  const char* headers;
  const char* status;
  const char* status_of_changing_get = status;
};

TEST_F(HttpServer, cross_origin_writes_are_refused) {
  const SiteRow rows[] = {
      {"", "200"},
      {"Sec-Fetch-Site: same-origin\r\nOrigin: http://else\r\n", "200"},
      {"Sec-Fetch-Site: none\r\n", "200", "403"},
      {"User-Agent: Mozilla/5.0 (X11)\r\n", "200", "403"},
      {"User-Agent: Mozilla/5.0 (X11)\r\nSec-Fetch-Site: same-origin\r\n", "200"},
      {"User-Agent: Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1\r\n", "200"},
      {"User-Agent: curl/7.88.1\r\n", "200"},
      {"Sec-Fetch-Site: cross-site\r\n", "403"},
      {"Sec-Fetch-Site: same-site\r\nOrigin: http://a:8001\r\n", "403"},
      {"Origin: http://A:8001\r\n", "200"},
      {"Origin: http://a\r\n", "403"},
      {"Origin: null\r\n", "403"},
  };
  router_.add({.method = Method::kGet, .pattern = "/take", .is_mutating_get = true},
              [](const Request&, Responder responder) { responder.send({}); });
  const uint16_t port = start();
  for (const SiteRow& row : rows) {
    const std::pair<std::string, std::string> cases[] = {{"POST /echo", row.status},
                                                         {"GET /hello/x", "200"},
                                                         {"GET /take", row.status_of_changing_get}};
    for (const auto& [method, status] : cases) {
      Client client(port);
      client.send(method + " HTTP/1.1\r\nHost: a:8001\r\nConnection: close\r\n" + row.headers +
                  (method[0] == 'P' ? "Content-Length: 1\r\n\r\n1" : "\r\n"));
      const std::string answer = client.read_all();
      EXPECT_TRUE(answer.starts_with("HTTP/1.1 " + status)) << row.headers << method << answer;
    }
  }
}

TEST_F(HttpServer, a_dns_rebinding_request_is_refused) {
  options_.host_allowlist.emplace(std::vector<std::string>{"db1.example"});
  router_.add({.method = Method::kGet, .pattern = "/alive", .access = RouteAccess::kAnyone},
              [](const Request&, Responder responder) { responder.send({}); });
  const uint16_t port = start();
  // Host and Origin match, so a browser treats the request as same-origin (DNS rebinding).
  const auto ask = [port](const std::string& line, const std::string& host) {
    Client client(port);
    client.send(line + " HTTP/1.1\r\nHost: " + host + "\r\nConnection: close\r\nOrigin: http://" +
                host + "\r\nContent-Length: 0\r\n\r\n");
    return client.read_all().substr(9, 3);
  };
  for (const std::string line : {"GET /hello/x", "POST /echo"}) {
    EXPECT_EQ(ask(line, "evil.example:8001"), "403") << line;
    EXPECT_EQ(ask(line, "db1.example:8001"), "200") << line;
    EXPECT_EQ(ask(line, "127.0.0.1:8001"), "200") << line;
  }
  EXPECT_EQ(ask("GET /alive", "evil.example:8001"), "200") << "that is open everywhere";
}

TEST_F(HttpServer, a_body_of_exactly_the_limit_is_accepted) {
  Client client(start());
  client.send(
      "POST /echo HTTP/1.1\r\nHost: a\r\nConnection: close\r\n"
      "Content-Length: 100000\r\n\r\n" +
      std::string(100'000, 'b'));
  EXPECT_EQ(count(client.read_all(), "b"), 100'000u);
}

TEST_F(HttpServer, malformed_http_is_refused_with_a_message) {
  const uint16_t port = start();
  for (const char* bytes : {"\x16\x03\x01\x02\x05\r\n\r\n", "GET / HTTP/3.7\r\n\r\n",
                            "*1\r\n$4\r\n", "GET  / HTTP/1.1\r\n\r\n",
                            "POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n"
                            "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"}) {
    Client client(port);
    client.send(bytes);
    const std::string answer = client.read_all();
    EXPECT_TRUE(answer.starts_with("HTTP/1.1 400 ")) << bytes << answer;
    EXPECT_TRUE(client.ended()) << bytes;
  }
}

TEST_F(HttpServer, a_slow_header_or_body_times_out) {
  options_.header_timeout = options_.body_timeout = Duration::millis(200);
  const uint16_t port = start();
  Client head(port);
  head.send("GET /hello/a HTTP/1.1\r\nHost:");
  Client body(port);
  body.send("POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\n123");
  EXPECT_TRUE(head.read_all().starts_with("HTTP/1.1 408 "));
  EXPECT_TRUE(body.read_all().starts_with("HTTP/1.1 408 "));
}

TEST_F(HttpServer, an_idle_connection_is_closed) {
  options_.idle_timeout = Duration::millis(400);
  Client idle(start());
  EXPECT_EQ(idle.read_all(), "");
  EXPECT_TRUE(idle.ended());
}

TEST_F(HttpServer, a_reader_that_never_reads_is_cut_off) {
  options_.write_timeout = Duration::millis(400);
  Client greedy(start());
  greedy.send("GET /hello/a HTTP/1.1\r\nHost: a\r\n\r\n");
  greedy.read_until("hello a");  // the connection has been accepted
  for (int i = 0; i < 20; ++i) {
    greedy.send("GET /large HTTP/1.1\r\nHost: a\r\n\r\n");
  }
  size_t left = 1;
  const Instant end = clock_.now() + Duration::seconds(kWaitTimeout.count());
  while (left > 0 && clock_.now() < end) {
    std::this_thread::sleep_for(std::chrono::milliseconds(20));
    run([&] { left = server_->connections(); });
  }
  EXPECT_EQ(left, 0u);
}

TEST_F(HttpServer, a_connection_over_the_limit_gets_an_error) {
  const uint16_t port = start();
  std::vector<std::unique_ptr<Client>> clients;
  for (int i = 0; i < 8; ++i) {
    clients.push_back(std::make_unique<Client>(port));
    clients.back()->send("GET /hello/a HTTP/1.1\r\nHost: a\r\n\r\n");
    clients.back()->read_until("hello a");
  }
  Client extra(port);
  const std::string answer = extra.read_all();
  EXPECT_TRUE(answer.starts_with("HTTP/1.1 503 ")) << answer;
  EXPECT_NE(answer.find("resource_exhausted"), std::string::npos);
}

TEST_F(HttpServer, unknown_paths_methods_and_dropped_requests_have_clear_answers) {
  Client client(start());
  const auto ask = [&client](const std::string& line) {
    client.send(line + " HTTP/1.1\r\nHost: a\r\n\r\n");
    return client.read_until("\r\n\r\n");
  };
  EXPECT_TRUE(ask("GET /nowhere").starts_with("HTTP/1.1 404 "));
  EXPECT_NE(client.read_until("}}\n").find("no such path: /nowhere"), std::string::npos);
  EXPECT_TRUE(ask("GET /hello/").starts_with("HTTP/1.1 400 "));
  EXPECT_NE(client.read_until("}}\n").find("a name in the path /hello/ is empty"),
            std::string::npos);
  const std::string wrong = ask("DELETE /later");
  EXPECT_TRUE(wrong.starts_with("HTTP/1.1 405 ")) << wrong;
  EXPECT_NE(wrong.find("Allow: GET, HEAD, OPTIONS"), std::string::npos);
  client.read_until("}}\n");
  EXPECT_TRUE(ask("OPTIONS /echo").starts_with("HTTP/1.1 204 "));
  EXPECT_TRUE(ask("OPTIONS *").starts_with("HTTP/1.1 204 "));
  EXPECT_TRUE(ask("GET /never").starts_with("HTTP/1.1 500 "));
  client.read_until("}}\n");
  const std::string head = ask("HEAD /hello/me");
  EXPECT_NE(head.find("Content-Length: 8"), std::string::npos);
  EXPECT_TRUE(ask("GET /hello/%zz").starts_with("HTTP/1.1 400 ")) << "no body after HEAD";
}

TEST_F(HttpServer, a_duplicate_query_parameter_is_refused) {
  Client client(start());
  const auto ask = [&client](const std::string& target) {
    client.send("GET " + target + " HTTP/1.1\r\nHost: q\r\n\r\n");
    const std::string head = client.read_until("\r\n\r\n");
    return head.substr(9, 3) + client.read_until("\n");
  };
  const std::string refused = ask("/hello/you?ttl=1&a=1&t%74l=2");
  EXPECT_TRUE(refused.starts_with("400")) << refused;
  EXPECT_NE(refused.find("invalid_argument"), std::string::npos) << refused;
  EXPECT_NE(refused.find("'ttl' more than once"), std::string::npos) << refused;
  EXPECT_TRUE(ask("/hello/you?a&a").starts_with("400"));
  client.send("GET /hello/you?ttl=1&TTL=1 HTTP/1.1\r\nHost: q\r\n\r\n");
  EXPECT_NE(client.read_until("hello you").find(" 200 "), std::string::npos);
}

TEST_F(HttpServer, a_host_header_is_required_of_http_1_1_only) {
  const uint16_t port = start();
  Client modern(port);
  modern.send("GET /hello/a HTTP/1.1\r\n\r\n");
  EXPECT_TRUE(modern.read_until("}}").starts_with("HTTP/1.1 400 "));
  Client old(port);
  old.send("GET /hello/a HTTP/1.0\r\n\r\n");
  EXPECT_NE(old.read_all().find("hello a"), std::string::npos);
  EXPECT_TRUE(old.ended());
}

}  // namespace
}  // namespace quorate::http
