// SPDX-License-Identifier: Apache-2.0
// Tests of the server with well-behaved clients, and with clients that disconnect.
#include "http/server.h"

#include <algorithm>

#include "base/prng.h"
#include "http/encoding.h"
#include "http/server_fixture_test.h"
#include "testing/seed.h"

namespace quorate::http {
namespace {

TEST_F(HttpServer, bodies_are_compressed_if_both_sides_support_it) {
  std::string body;
  while (body.size() < 5'000) {
    body += "{\"key\":" + std::to_string(body.size()) + "},";
  }
  const uint16_t port = start();
  const auto post = [&](std::string_view headers, std::string_view content) {
    Client client(port);
    client.send("POST /echo HTTP/1.1\r\nHost: q\r\nConnection: close\r\nContent-Length: " +
                std::to_string(content.size()) + "\r\n");
    client.send(std::string(headers) + "\r\n" + std::string(content));
    return client.read_all();
  };
  for (const ContentEncoding encoding : {ContentEncoding::kGzip, ContentEncoding::kZstd}) {
    const std::string name(name_of(encoding));
    const std::string in = "Content-Encoding: " + name + "\r\n";
    std::string packed;
    ASSERT_TRUE(compress_body(encoding, body, packed));
    const std::string plain = post(in, packed);
    EXPECT_NE(plain.find("\r\n\r\n" + body), std::string::npos) << plain.substr(0, 300);
    EXPECT_NE(plain.find("Vary: Accept-Encoding\r\n"), std::string::npos);
    const std::string both = post(in + "Accept-Encoding: " + name + "\r\n", packed);
    EXPECT_NE(both.find(in), std::string::npos);
    EXPECT_EQ(*decompress_body(encoding, both.substr(both.find("\r\n\r\n") + 4), 5'100), body);
    const std::string small = post("Accept-Encoding: " + name + "\r\n", "small");
    EXPECT_EQ(small.find("Content-Encoding"), std::string::npos);

    EXPECT_NE(post("Content-Encoding: br\r\n", packed).find(" 415 "), std::string::npos);
    const std::string neither = post(in, "neither");
    EXPECT_NE(neither.find(" 415 "), std::string::npos);
    EXPECT_NE(neither.find("Accept-Encoding: gzip, zstd\r\n"), std::string::npos);
    std::string bomb;
    ASSERT_TRUE(compress_body(encoding, std::string(10'000'000, 'x'), bomb));
    ASSERT_LT(bomb.size(), 100'000u);
    EXPECT_NE(post(in, bomb).find(" 413 "), std::string::npos);
  }
}

TEST_F(HttpServer, long_responses_are_compressed_unless_that_is_too_slow) {
  std::string noise;
  Prng prng(testing::seed(1));
  while (noise.size() < 600'000) {
    noise += static_cast<char>('0' + prng.below(64));
  }
  add(Method::kGet, "/alike", [](const Request&, Responder responder) {
    responder.send({.body = std::string(600'000, 'x')});
  });
  add(Method::kGet, "/noise",
      [&](const Request&, Responder responder) { responder.send({.body = noise}); });
  const uint16_t port = start();
  const auto get = [port](const std::string& path) {
    Client client(port);
    client.send("GET " + path + " HTTP/1.1\r\nHost: q\r\nConnection: close\r\n" +
                "Accept-Encoding: gzip\r\n\r\n");
    return client.read_all();
  };
  EXPECT_LT(get("/alike").size(), 10'000u);
  const std::string plain = get("/noise");
  EXPECT_EQ(plain.substr(plain.size() - noise.size()), noise);
}

TEST_F(HttpServer, the_connection_stays_open_after_a_response) {
  Client client(start());
  for (int i = 0; i < 3; ++i) {
    client.send("GET /hello/you%20all HTTP/1.1\r\nHost: a\r\n\r\n");
    const std::string answer = client.read_until("hello you all");
    EXPECT_TRUE(answer.starts_with("HTTP/1.1 200 OK\r\nDate: ")) << answer;
    EXPECT_NE(answer.find("\r\nContent-Length: 13\r\n"), std::string::npos);
    EXPECT_NE(answer.find("\r\nX-Evil: a  b\r\n"), std::string::npos);
  }
}

TEST_F(HttpServer, pipelined_requests_are_answered_in_order) {
  Client client(start());
  std::string requests;
  for (int i = 0; i < 300; ++i) {
    requests += "GET /" + std::string(i % 3 == 0 ? "later" : "hello/" + std::to_string(i)) +
                " HTTP/1.1\r\nHost: a\r\n\r\n";
  }
  client.send(requests + "GET /hello/last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
  const std::string answers = client.read_all();
  EXPECT_TRUE(client.ended());
  EXPECT_EQ(count(answers, "HTTP/1.1 200 OK"), 301u);
  size_t at = 0;
  for (int i = 0; i < 300; ++i) {
    at = answers.find(i % 3 == 0 ? "later" : "hello " + std::to_string(i), at);
    ASSERT_NE(at, std::string::npos) << i;
  }
}

TEST_F(HttpServer, a_long_pipeline_yields_to_other_connections) {
  std::vector<std::string> order;
  add(Method::kGet, "/n/{name}", [&order](const Request& request, Responder responder) {
    order.push_back(request.path_parameter("name"));
    responder.send({.body = order.back()});
  });
  const uint16_t port = start();
  Client busy(port);
  Client other(port);
  for (Client* const client : {&busy, &other}) {
    client->send("GET /hello/a HTTP/1.1\r\nHost: a\r\n\r\n");
    client->read_until("hello a");
  }
  run([&] {  // keeps the loop busy meanwhile
    std::string requests;
    for (int i = 0; i < 90; ++i) {
      requests += "GET /n/busy HTTP/1.1\r\nHost: a\r\n\r\n";
    }
    busy.send(requests);
    other.send("GET /n/other HTTP/1.1\r\nHost: a\r\n\r\n");
  });
  other.read_until("\r\n\r\nother");
  for (bool done = false; !done;) {
    run([&] { done = order.size() == 91; });
  }
  EXPECT_LT(std::find(order.begin(), order.end(), "other") - order.begin(), 70);
}

TEST_F(HttpServer, asynchronous_responses_are_sent_together_at_the_end_of_a_loop_iteration) {
  const uint16_t port = start();
  std::vector<UniqueFunction<void()>> ends;
  run([&] {
    server_->set_defer_function(
        [&ends](UniqueFunction<void()> end) { ends.push_back(std::move(end)); });
  });
  Client stays(port);
  Client finished(port);
  stays.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n");
  finished.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n");
  finished.end();
  for (bool held = false; !held;) {
    run([&] { held = held_.size() == 2; });
  }
  run([&] {
    held_[0].send({.body = "one"});
    held_[1].send({.body = "two"});
    ASSERT_EQ(ends.size(), 1u) << "one call for all of them";
  });
  EXPECT_FALSE(stays.has_heard());
  run([&] { std::exchange(ends, {})[0](); });
  EXPECT_NE(finished.read_all().find("200 OK"), std::string::npos);
  EXPECT_NE(stays.read_until("\r\n\r\n").find("200 OK"), std::string::npos);
  stays.send("GET /hello/next HTTP/1.1\r\nHost: a\r\n\r\n");
  EXPECT_NE(stays.read_until("hello next").find("200 OK"), std::string::npos)
      << "an answer at once waits for nobody";
}

TEST_F(HttpServer, a_server_destroyed_during_a_loop_iteration_leaves_no_callback_behind) {
  const uint16_t port = start();
  auto kept = std::make_shared<int>();
  const std::weak_ptr<int> left = kept;
  run([&] { server_->set_defer_function([kept = std::move(kept)](const auto&) {}); });
  Client client(port);
  client.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n");
  for (bool held = false; !held;) {
    run([&] { held = !held_.empty(); });
  }
  run([&] {
    held_[0].send({.body = "too late"});
    held_.clear();
    server_.reset();
  });
  for (int i = 0; i < 1'000 && !left.expired(); ++i) {
    run([] {});  // pending operations complete in the following turns
  }
  EXPECT_TRUE(left.expired());
}

TEST_F(HttpServer, a_client_that_has_finished_sending_still_gets_its_answers) {
  Client client(start());
  client.send("GET /later HTTP/1.1\r\nHost: a\r\n\r\nGET /hello/b HTTP/1.1\r\nHost: a\r\n\r\n");
  client.end();
  const std::string answers = client.read_all();
  EXPECT_EQ(count(answers, "HTTP/1.1 200 OK"), 2u) << answers;
}

TEST_F(HttpServer, a_request_may_come_byte_by_byte_and_a_body_in_chunks) {
  Client client(start());
  for (const char c :
       std::string_view("POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
                        "3\r\nabc\r\n4\r\ndefg\r\n0\r\n\r\n")) {
    client.send({&c, 1});
  }
  EXPECT_NE(client.read_until("abcdefg").find("Content-Length: 7"), std::string::npos);
}

TEST_F(HttpServer, a_client_that_expects_100_continue_gets_it) {
  Client client(start());
  client.send(
      "POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n"
      "Expect: 100-continue\r\n\r\n");
  EXPECT_EQ(client.read_until("\r\n\r\n"), "HTTP/1.1 100 Continue\r\n\r\n");
  client.send("hello");
  EXPECT_TRUE(client.read_until("hello").starts_with("HTTP/1.1 200"));
}

TEST_F(HttpServer, server_sent_events_are_streamed_until_the_client_disconnects) {
  const uint16_t port = start();
  {
    Client client(port);
    client.send("GET /events HTTP/1.1\r\nHost: a\r\n\r\n");
    EXPECT_NE(client.read_until("data: one\n\n").find("Transfer-Encoding: chunked"),
              std::string::npos);
    run([this] { EXPECT_TRUE(stream_->write(sse_event("tick", "2", "two"))); });
    client.read_until("data: two\n\n");
  }
  EXPECT_EQ(gone_.get_future().wait_for(kWaitTimeout), std::future_status::ready);
  run([this] { EXPECT_FALSE(stream_->write("x")); });
}

TEST_F(HttpServer, a_finished_stream_leaves_the_connection_usable) {
  Client client(start());
  client.send("GET /events HTTP/1.1\r\nHost: a\r\n\r\n");
  client.read_until("data: one\n\n");
  run([this] { stream_->finish(); });
  EXPECT_EQ(client.read_until("0\r\n\r\n"), "\r\n0\r\n\r\n");
  client.send("GET /hello/again HTTP/1.1\r\nHost: a\r\n\r\n");
  client.read_until("hello again");
}

TEST_F(HttpServer, a_reader_of_events_that_does_not_read_is_cut_off) {
  Client client(start());
  client.send("GET /events HTTP/1.1\r\nHost: a\r\n\r\n");
  client.read_until("data: one\n\n");
  bool open = true;
  for (int i = 0; i < 200 && open; ++i) {
    run([&] { open = stream_->write(std::string(100'000, 'z')); });
  }
  EXPECT_FALSE(open);
}

TEST_F(HttpServer, a_ping_does_not_disconnect_a_client_that_is_reading_a_large_event) {
  options_.stream_ping_interval = options_.idle_timeout = Duration::millis(1);
  const uint16_t port = start();
  Client client(port);
  client.send("GET /events HTTP/1.1\r\nHost: a\r\n\r\n");
  client.read_until("data: one\n\n");
  run([this] { EXPECT_TRUE(stream_->write(std::string(50'000'000, 'z'))); });
  for (int sweeps = 0; sweeps < 2; ++sweeps) {
    (void)Client(port).read_all();  // returns when the server next checks its timeouts
  }
  run([this] { EXPECT_TRUE(stream_->is_connected()); });
}

TEST_F(HttpServer, draining_finishes_the_requests_in_flight) {
  const uint16_t port = start();
  Client idle(port);
  Client busy(port);
  busy.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n");
  for (bool held = false; !held;) {
    run([&] { held = !held_.empty() && server_->connections() == 2; });
  }
  std::promise<void> drained;
  run([&] { server_->drain([&drained] { drained.set_value(); }); });
  EXPECT_EQ(idle.read_all(), "");
  run([this] { held_[0].send({.body = "at last"}); });
  const std::string answer = busy.read_until("at last");
  EXPECT_NE(answer.find("Connection: close"), std::string::npos);
  busy.end();
  EXPECT_EQ(drained.get_future().wait_for(kWaitTimeout), std::future_status::ready);
}

TEST_F(HttpServer, a_handler_is_notified_when_its_client_disconnects) {
  const uint16_t port = start();
  {
    Client client(port);
    client.send("GET /wait HTTP/1.1\r\nHost: a\r\n\r\n");
    for (bool held = false; !held;) {
      run([&] { held = !held_.empty(); });
    }
  }
  EXPECT_EQ(gone_.get_future().wait_for(kWaitTimeout), std::future_status::ready);
}

// A waiting client may send more requests. They are read, but not handled before the response.
TEST_F(HttpServer, a_request_pipelined_behind_a_long_poll_is_answered_after_it) {
  Client client(start());
  client.send("GET /wait HTTP/1.1\r\nHost: a\r\n\r\n");
  for (bool held = false; !held;) {
    run([&] { held = !held_.empty(); });
  }
  client.send("GET /hello/next HTTP/1.1\r\nHost: a\r\n\r\n");
  run([this] { held_[0].send({.body = "granted"}); });
  const std::string answers = client.read_until("hello next");
  EXPECT_LT(answers.find("granted"), answers.find("hello next"));
  client.end();
  (void)client.read_all();
  EXPECT_EQ(gone_.get_future().wait_for(std::chrono::seconds(0)), std::future_status::timeout);
}

TEST_F(HttpServer, draining_ends_long_polls) {
  const uint16_t port = start();
  Client busy(port);
  busy.send("GET /wait HTTP/1.1\r\nHost: a\r\n\r\n");
  for (bool held = false; !held;) {
    run([&] { held = !held_.empty(); });
  }
  std::promise<void> drained;
  run([&] { server_->drain([&drained] { drained.set_value(); }); });
  EXPECT_NE(busy.read_until("given up").find("HTTP/1.1 503 "), std::string::npos);
  busy.end();
  EXPECT_EQ(drained.get_future().wait_for(kWaitTimeout), std::future_status::ready);
}

TEST_F(HttpServer, an_answer_after_the_client_has_gone_is_harmless) {
  const uint16_t port = start();
  {
    Client client(port);
    client.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n");
    for (bool held = false; !held;) {
      run([&] { held = !held_.empty(); });
    }
  }
  run([this] {
    held_[0].send({.body = std::string(3'000'000, 'y')});
    held_[0].send({.body = "twice"});
  });
  Client next(port);
  next.send("GET /hello/x HTTP/1.1\r\nHost: a\r\n\r\n");
  next.read_until("hello x");
  std::string text;
  run([&] { metrics_.write(text); });
  EXPECT_NE(text.find("quorate_http_requests_total{route=\"GET /hello/{name}\",status=\"2xx\"} 1"),
            std::string::npos)
      << text;
}

}  // namespace
}  // namespace quorate::http
