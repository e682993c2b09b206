// SPDX-License-Identifier: Apache-2.0
// Tests of transactions, ranges and watches over HTTP.
#include <boost/json.hpp>

#include "kv/frontend/http_testing.h"

namespace quorate::http {
namespace {

namespace json = boost::json;

class WatchOverHttp : public KvOverHttp {
 protected:
  std::shared_ptr<RecordingExchange> watch(std::string query, TestHeaders headers = {}) {
    return start_test_request(router_, Method::kGet, "/v1/kv:watch" + query, "",
                              std::move(headers));
  }
  // Returns the stream's new output. This node has no replicas, so the watch polls the leaders.
  std::string seen(const RecordingExchange& exchange) {
    clock_.monotonic = clock_.monotonic + Duration::millis(100);
    proposer_.notify();
    timer_.fire(3);
    return exchange.body_stream == nullptr ? "no stream" : exchange.body_stream->read();
  }
  void put(std::string key, std::string value) { send(Method::kPut, "/v1/kv/" + key, value); }
};

TEST_F(WatchOverHttp, each_change_is_streamed_as_a_line_with_its_previous_value) {
  put("{a}1", "old");
  const auto lines = watch("?prefix={a}");
  EXPECT_EQ(lines->sent_response.content_type, "application/x-ndjson");
  EXPECT_EQ(seen(*lines), R"({"type":"ready","cursor":"2:1"})"
                          "\n");
  put("{a}1", "new");
  send(Method::kDelete, "/v1/kv/{a}1");
  EXPECT_EQ(seen(*lines),
            R"({"type":"put","key":"{a}1","value":"new","version":2,"previous":"old",)"
            R"("revision":2,"group":2,"cursor":"2:2"})"
            "\n"
            R"({"type":"delete","key":"{a}1","previous":"new","revision":3,"group":2,)"
            R"("cursor":"2:3"})"
            "\n");
}

TEST_F(WatchOverHttp, the_id_of_an_event_is_a_cursor_from_which_a_watch_can_resume) {
  const auto first = watch("?prefix=k", {{"Accept", "text/event-stream"}});
  EXPECT_EQ(first->sent_response.content_type, "text/event-stream");
  EXPECT_NE(seen(*first).find("event: ready\nid: 1:0,2:0\ndata: {"), std::string::npos);
  put("k1", "1");
  const std::string events = seen(*first);
  const size_t id = events.find("id: ") + 4;
  const std::string cursor = events.substr(id, events.find('\n', id) - id);
  first->body_stream->finish();
  put("k2", "2");
  const auto second = watch("?prefix=k&format=events", {{"Last-Event-ID", cursor}});
  const std::string rest = seen(*second);
  EXPECT_EQ(rest.find("\"key\":\"k1\""), std::string::npos) << rest;
  EXPECT_NE(rest.find("\"key\":\"k2\""), std::string::npos) << rest;
}

TEST_F(WatchOverHttp, a_slow_reader_misses_nothing_and_a_disconnected_reader_is_dropped) {
  const auto lines = watch("?prefix={a}");
  lines->body_stream->extra_queued_bytes = 1'000'000;
  (void)seen(*lines);
  put("{a}1", "1");
  EXPECT_EQ(seen(*lines), "");
  lines->body_stream->extra_queued_bytes = 0;
  (void)lines->body_stream->read();
  EXPECT_NE(seen(*lines).find("{a}1"), std::string::npos);
  lines->body_stream->finish();
  (void)seen(*lines);
  EXPECT_TRUE(timer_.idle()) << "nobody watches, so nothing runs";
}

TEST_F(WatchOverHttp, a_watch_that_resumes_far_behind_progresses_despite_large_values) {
  const std::string value(1'500'000, '\x01');  // each byte takes six in JSON
  for (int number = 0; number < 8; ++number) {
    put("{a}" + std::to_string(number), value);
  }
  const auto lines = watch("?prefix={a}&after=0");
  size_t seen_keys = 0;
  std::string text;  // output that has not been counted yet
  for (int times = 0; times < 1'000 && seen_keys < 8; ++times) {
    clock_.monotonic = clock_.monotonic + Duration::seconds(6);  // a heartbeat is due too
    text += seen(*lines);
    ASSERT_TRUE(lines->body_stream->is_connected()) << "cut off after " << seen_keys;
    for (size_t at = 0; (at = text.find("\"}\n")) != std::string::npos;) {
      seen_keys += text.find(R"("type":"put")") < at ? 1 : 0;
      text.erase(0, at + 3);
    }
  }
  EXPECT_EQ(seen_keys, 8u);
}

TEST_F(WatchOverHttp, an_idle_watch_reports_its_cursor_periodically) {
  const auto lines = watch("?prefix={a}");
  (void)seen(*lines);
  put("{a}1", "1");
  (void)seen(*lines);
  clock_.monotonic = clock_.monotonic + Duration::seconds(6);
  EXPECT_EQ(seen(*lines), R"({"type":"progress","cursor":"2:1"})"
                          "\n");
}

TEST_F(WatchOverHttp, a_watcher_whose_read_permission_is_revoked_gets_only_an_error) {
  const auto lines = watch("?prefix={a}");
  (void)seen(*lines);
  const auto caller = [](uint8_t allowed) {
    return std::make_shared<const Caller>(
        "ada", std::vector<Caller::Grant>{{.prefix = "{a}", .rights = allowed}});
  };
  lines->stored_request.caller = caller(rights::kRead);
  put("{a}1", "1");
  EXPECT_NE(seen(*lines).find("\"value\":\"1\""), std::string::npos);
  lines->stored_request.caller = caller(rights::kWrite);
  put("{a}1", "2");
  const std::string last = seen(*lines);
  EXPECT_TRUE(last.starts_with(R"({"error":{"code":"permission_denied")")) << last;
  EXPECT_EQ(last.find("value"), std::string::npos) << last;
  EXPECT_FALSE(lines->body_stream->is_connected());
}

TEST_F(WatchOverHttp, wrong_cursors_are_refused_before_the_stream_begins) {
  for (const char* query : {"?after=x", "?after=7", "?after=1:1", "?after=1:0,2:99",
                            "?after=1:0,2:", "?after=", "?after=1:0,2:0,3:0,4:0", "?format=xml",
                            "?prefx=a", "?prefix_base64=!", "?prefix={a}&after=99"}) {
    EXPECT_EQ(watch(query)->sent_response.status, 400) << query;
  }
  EXPECT_EQ(watch("?after=1:0,2:0")->sent_response.status, 200);
  EXPECT_EQ(watch("?prefix={a}&after=0")->sent_response.status, 200);
}

TEST_F(WatchOverHttp, a_cursor_older_than_the_history_gets_a_compacted_error) {
  put("{a}1", "1");
  for (int number = 0; number < 20; ++number) {
    put("{a}1", std::string(1'000'000, 'x'));
  }
  const auto late = watch("?prefix={a}&after=0");
  EXPECT_EQ(late->sent_response.status, 412);
  EXPECT_NE(late->sent_response.body.find("\"details\":{\"compacted\":true}"), std::string::npos)
      << late->sent_response.body;
}

TEST_F(WatchOverHttp, a_transaction_runs_either_its_then_or_its_else_branch) {
  const std::string body =
      R"({"compare":[{"key":"{u}seat","exists":false}],)"
      R"("then":[{"op":"put","key":"{u}seat","value":"12A","ttl":"10s"},)"
      R"({"op":"increment","key":"{u}n","by":-2},{"op":"append","key":"{u}log","value":"x"}],)"
      R"("else":[{"op":"get","key":"{u}seat"},{"op":"delete","key":"{u}seat","if_version":9},)"
      R"({"op":"touch","key":"{u}seat","persist":true},)"
      R"({"op":"set_range","key":"{u}seat","offset":1,"value":"3"}]})";
  EXPECT_EQ(send(Method::kPost, "/v1/kv:txn", body).body,
            R"({"held":true,"revision":3,"answers":[{"version":1,"revision":1,"bytes":3},)"
            R"({"value":-2,"version":1,"revision":2},{"version":1,"revision":3,"bytes":1}]})"
            "\n");
  const json::value second = json::parse(send(Method::kPost, "/v1/kv:txn", body).body);
  EXPECT_FALSE(second.at("held").as_bool());
  EXPECT_EQ(second.at("answers").at(0).at("value").as_string(), "12A");
  EXPECT_EQ(second.at("answers").at(1).at("error").at("code").as_string(), "precondition_failed");
  EXPECT_TRUE(second.at("answers").at(2).at("ttl_ms").is_null());
  EXPECT_EQ(send(Method::kGet, "/v1/kv/{u}seat").body, "13A");
}

TEST_F(WatchOverHttp, wrong_transactions_are_refused_before_anything_is_proposed) {
  proposer_.injected_error = Status(Code::kInternal, "must not be reached");
  for (const char* body :
       {"{}", R"({"then":{}})", R"({"then":[1]})", R"({"then":[{"op":"put","key":"a"}]})",
        R"({"then":[{"op":"jump","key":"a"}]})", R"({"then":[{"op":"get"}]})",
        R"({"then":[{"op":"get","key":"a","value":"1"}]})",
        R"({"then":[{"op":"touch","key":"a"}]})",
        R"({"then":[{"op":"put","key":"a","value":"1","ttl":"1s","keep_ttl":true}]})",
        R"({"then":[{"op":"put","key":"a","value":"1","if_version":1,"if_absent":true}]})",
        R"({"compare":[{"key":"a"}],"then":[{"op":"get","key":"a"}]})",
        R"({"compare":[{"key":"a","version":1,"value":"x"}]})",
        R"({"compare":[{"key":"a","version":1,"is":"~"}]})",
        R"({"compare":[{"key":"a","exists":true,"is":"<"}]})",
        R"({"then":[{"op":"increment","key":"a","by":"1"}]})",
        R"({"then":[{"op":"get","key":"a"},{"op":"get","key":"b"}]})"}) {
    EXPECT_EQ(send(Method::kPost, "/v1/kv:txn", body).status, 400) << body;
  }
}

TEST_F(WatchOverHttp, a_range_can_be_deleted_but_deleting_all_keys_must_be_explicit) {
  for (const char* key : {"k1", "k2", "k3", "x"}) {
    put(key, key);
  }
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range", "{}").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range", R"({"prefix":""})").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range", R"({"start":"k2","end":"k3"})").body,
            "{\"count\":1,\"more\":false}\n");
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range", R"({"prefix":"k"})").body,
            "{\"count\":2,\"more\":false}\n");
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range", R"({"all":true})").body,
            "{\"count\":1,\"more\":false}\n");
}

TEST_F(WatchOverHttp, a_part_of_a_value_is_overwritten) {
  put("k", "hello");
  EXPECT_NE(send(Method::kPost, "/v1/kv/k/set_range?offset=7", "W").body.find("\"bytes\":8"),
            std::string::npos);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/k").body, std::string("hello\0\0W", 8));
  EXPECT_EQ(send(Method::kPost, "/v1/kv/k/set_range", "W").status, 400);
}

TEST_F(WatchOverHttp, a_touch_can_be_conditional_on_the_current_expiry_time) {
  put("k?ttl=10s", "v");
  EXPECT_NE(send(Method::kPost, "/v1/kv/k/touch?ttl=5s&when=gt").body.find("\"count\":0"),
            std::string::npos);
  EXPECT_NE(send(Method::kPost, "/v1/kv/k/touch?ttl=5s&when=lt").body.find("\"count\":1"),
            std::string::npos);
  EXPECT_EQ(send(Method::kPost, "/v1/kv/k/touch?ttl=5s&when=never").status, 400);
}

}  // namespace
}  // namespace quorate::http
