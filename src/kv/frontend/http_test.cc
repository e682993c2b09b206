// SPDX-License-Identifier: Apache-2.0
// Tests of the HTTP routes for keys and values.
#include <boost/json.hpp>

#include "base/text.h"
#include "http/arguments.h"
#include "kv/frontend/http_testing.h"

namespace quorate::http {
namespace {

TEST_F(KvOverHttp, keys_and_values_are_binary_safe) {
  const std::string bytes("\0\xff\r\n\"{}", 7);
  const std::string path = "/v1/kv/" + percent_encode(bytes);
  EXPECT_EQ(send(Method::kPut, path, bytes).body, "{\"version\":1,\"revision\":1}\n");
  const Response got = send(Method::kGet, path);
  EXPECT_EQ(got.body, bytes);
  EXPECT_EQ(got.content_type, "application/octet-stream");
  EXPECT_EQ(header(got, "ETag"), "\"1\"");
  EXPECT_EQ(header(got, "Quorate-Node"), "7");
  EXPECT_EQ(header(got, "Quorate-Staleness-Ms"), "3");
  const Response json = send(Method::kGet, path, "", {{"Accept", "application/json"}});
  const boost::json::value parsed = boost::json::parse(json.body);
  EXPECT_EQ(base64_decode(std::string_view(parsed.at("key_base64").as_string())), bytes);
  EXPECT_EQ(base64_decode(std::string_view(parsed.at("value_base64").as_string())), bytes);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/a/b/c", "x").status, 200);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/a%2Fb%2Fc").body, "x");
}

TEST_F(KvOverHttp, an_unexpected_body_is_refused_and_changes_nothing) {
  send(Method::kPut, "/v1/kv/n", "5");
  EXPECT_EQ(send(Method::kPost, "/v1/kv/n/increment", R"({"by":100})").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/kv/n/touch?ttl=10s", R"({"ttl":"1h"})").status, 400);
  EXPECT_EQ(send(Method::kDelete, "/v1/kv/n", R"({"if_version":7})").status, 400);
  EXPECT_EQ(send(Method::kDelete, "/v1/kv/n", "n").status, 400);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/n").body, "5");
  EXPECT_EQ(header(send(Method::kGet, "/v1/kv/n"), "Quorate-Expires-At-Ms"), "none");
  EXPECT_EQ(send(Method::kPost, "/v1/kv/n/increment", "{}").status, 200);
}

struct ConditionRow {
  const char* query;
  const char* header;
  const char* header_value;
  int status;
};

TEST_F(KvOverHttp, a_conditional_put_returns_the_http_status_for_its_precondition) {
  send(Method::kPut, "/v1/kv/here", "1");
  const ConditionRow rows[] = {
      {"here?if_absent", "", "", 409},         {"gone?if_present=true", "", "", 404},
      {"here?if_version=9", "", "", 412},      {"here", "If-None-Match", "*", 409},
      {"here", "If-Match", "\"9\"", 412},      {"here?if_version=1", "", "", 200},
      {"here", "If-Match", "\"2\"", 200},      {"here", "If-Match", "*", 200},
      {"new?if_absent=true", "", "", 200},     {"here?if_absent&if_version=1", "", "", 400},
      {"here?if_version=x", "", "", 400},      {"here", "If-None-Match", "\"1\"", 400},
      {"here?iff_absent", "", "", 400},        {"here?if_value=x", "", "", 412},
      {"here?if_value=v", "", "", 200},        {"here?if_value_base64=dg", "", "", 200},
      {"here?if_value_base64=!", "", "", 400}, {"gone?if_value=", "", "", 412},
      {"here?if_modified=1", "", "", 412},     {"here?if_modified=7", "", "", 200},
  };
  for (const ConditionRow& row : rows) {
    TestHeaders headers;
    if (*row.header != '\0') {
      headers.emplace_back(row.header, row.header_value);
    }
    const Response response = send(Method::kPut, std::string("/v1/kv/") + row.query, "v", headers);
    EXPECT_EQ(response.status, row.status) << row.query << " " << row.header_value << response.body;
  }
}

TEST_F(KvOverHttp, a_key_expires_at_the_requested_time) {
  send(Method::kPut, "/v1/kv/k?ttl=30s", "v");
  EXPECT_EQ(header(send(Method::kGet, "/v1/kv/k"), "Quorate-Expires-At-Ms"), "1030000");
  EXPECT_EQ(send(Method::kPost, "/v1/kv/k/touch?ttl=1500ms").body,
            "{\"count\":1,\"expires_at_ms\":1001500,\"ttl_ms\":1500}\n");
  const Response meta = send(Method::kGet, "/v1/kv/k?meta");
  EXPECT_NE(meta.body.find("\"ttl_ms\":1500"), std::string::npos) << meta.body;
  EXPECT_EQ(meta.body.find("\"value\""), std::string::npos);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/k?keep_ttl", "w").status, 200);
  proposer_.now = proposer_.now + Duration::millis(1500);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/k").status, 404);
  send(Method::kPut, "/v1/kv/p?ttl=1s", "v");
  EXPECT_NE(send(Method::kPost, "/v1/kv/p/touch?persist").body.find("\"ttl_ms\":null"),
            std::string::npos);
  EXPECT_EQ(send(Method::kPost, "/v1/kv/p/touch").status, 400);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/p?ttl=1s&keep_ttl", "v").status, 400);
}

TEST_F(KvOverHttp, the_same_idempotency_key_does_a_write_once) {
  const TestHeaders key = {{"Idempotency-Key", "abc"}};
  const std::string first = send(Method::kPost, "/v1/kv/n/increment?by=5", "", key).body;
  EXPECT_NE(first.find("\"value\":5"), std::string::npos) << first;
  EXPECT_EQ(send(Method::kPost, "/v1/kv/n/increment?by=5", "", key).body, first);
  EXPECT_EQ(send(Method::kPost, "/v1/kv/n/increment?by=6", "", key).status, 400)
      << "another request under the same key";
  EXPECT_NE(send(Method::kPost, "/v1/kv/n/increment?by=-7").body.find("\"value\":-2"),
            std::string::npos);
}

TEST(idempotency_keys, identify_a_request_of_one_user_method_and_path) {
  const auto key = [](const char* user, Method method, std::string_view target) {
    Request request;
    request.method = method;
    request.target = target;
    request.headers = {{"Idempotency-Key", "order-4711"}};
    request.caller = std::make_shared<const Caller>(user, std::vector<Caller::Grant>());
    return read_call_options(request)->key;
  };
  const auto first = key("ann", Method::kPost, "/v1/kv/a%2Fb/increment?timeout=2s");
  EXPECT_EQ(key("ann", Method::kPost, "/v1/kv/a/b/increment"), first) << "the same path";
  EXPECT_NE(key("bob", Method::kPost, "/v1/kv/a/b/increment"), first);
  EXPECT_NE(key("ann", Method::kPut, "/v1/kv/a/b/increment"), first);
  EXPECT_NE(key("ann", Method::kPost, "/v1/kv/a/c/increment"), first);
}

TEST_F(KvOverHttp, an_ambiguous_request_is_refused) {
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range", R"({"start":"b","end":""})").status, 400);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/a?ttl=1s", "", {{"Quorate-Ttl", "2s"}}).status, 400);
}

TEST_F(KvOverHttp, the_retry_of_a_refused_request_gets_the_original_reason) {
  for (int round = 0; round < 2; ++round) {
    const Response missing =
        send(Method::kPost, "/v1/kv/none/touch?ttl=1s", "", {{"Idempotency-Key", "touch"}});
    EXPECT_NE(missing.body.find(R"("reason":"no_such_key")"), std::string::npos) << missing.body;
  }
}

TEST_F(KvOverHttp, a_retry_whose_idempotency_key_may_have_expired_is_not_applied) {
  const auto repeat = [this](std::string_view age) {
    return send(Method::kPost, "/v1/kv/n/increment", "",
                {{"Idempotency-Key", "abc"}, {"Idempotency-Age", age}});
  };
  const Response refused = repeat("600000");
  EXPECT_EQ(refused.status, 504);
  EXPECT_NE(refused.body.find(R"("reason":"forgotten")"), std::string::npos) << refused.body;
  EXPECT_EQ(repeat("soon").status, 400);
  EXPECT_EQ(repeat("3000").status, 200) << "so young that its answer would be here";
  EXPECT_EQ(repeat("600000").status, 200) << "the answer of the first time";
  EXPECT_EQ(send(Method::kGet, "/v1/kv/n").body, "1");
}

TEST_F(KvOverHttp, a_write_under_a_fence_is_refused_once_a_later_holder_has_written) {
  EXPECT_EQ(send(Method::kPut, "/v1/kv/k?fence=a=b=33", "first").status, 200);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/k", "second", {{"Quorate-Fence", "a=b=35"}}).status, 200);
  const Response late = send(Method::kPut, "/v1/kv/k?fence=a=b=33", "late");
  EXPECT_EQ(late.status, 412);
  EXPECT_NE(late.body.find("\"precondition_failed\""), std::string::npos) << late.body;
  EXPECT_NE(late.body.find("the token 33 of the lock 'a=b' is older than 35"), std::string::npos)
      << late.body;
  for (const char* target : {"/v1/kv/k/touch?persist&fence=a=b=34", "/v1/kv/k/append?fence=a=b=34",
                             "/v1/kv/k/increment?fence=a=b=34"}) {
    EXPECT_EQ(send(Method::kPost, target).status, 412) << target;
  }
  EXPECT_EQ(send(Method::kDelete, "/v1/kv/k?fence=a=b=34").status, 412);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:txn",
                 R"({"fence":{"lock":"a=b","token":34},"then":[{"op":"delete","key":"k"}]})")
                .status,
            412);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:txn",
                 R"({"fence":{"lock":"a=b","token":35},"then":[{"op":"get","key":"k"}]})")
                .status,
            200);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/k?fence=a=b=1&fence_domain=7", "w").status, 200);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/k").body, "w");
}

TEST_F(KvOverHttp, a_fence_names_a_lock_and_a_token) {
  for (const char* query :
       {"fence=7", "fence=l=", "fence=l=0", "fence==7", "fence=l=x", "fence_domain=1",
        "fence=l=7&fence_domain=x", "fence=l=7&fence_domain=4294967296"}) {
    EXPECT_EQ(send(Method::kPut, std::string("/v1/kv/k?") + query, "v").status, 400) << query;
  }
  for (const char* fence :
       {"7", R"({"lock":"l"})", R"({"token":7})", R"({"lock":"l","token":7,"x":1})",
        R"({"lock":"l","token":7,"domain":4294967296})"}) {
    const std::string body = std::string(R"({"fence":)") + fence + "}";
    EXPECT_EQ(send(Method::kPost, "/v1/kv:txn", body).status, 400) << body;
  }
  EXPECT_EQ(send(Method::kPost, "/v1/kv:rate_limit?fence=l=7", R"({"name":"n"})").status, 400);
}

TEST_F(KvOverHttp, an_unchanged_value_is_not_sent_again) {
  send(Method::kPut, "/v1/kv/k", "v");
  const Response same = send(Method::kGet, "/v1/kv/k", "", {{"If-None-Match", "\"1\""}});
  EXPECT_EQ(same.status, 304);
  EXPECT_EQ(same.body, "");
  send(Method::kPut, "/v1/kv/k", "w");
  EXPECT_EQ(send(Method::kGet, "/v1/kv/k", "", {{"If-None-Match", "\"1\""}}).body, "w");
}

TEST_F(KvOverHttp, a_cached_response_is_not_used_with_an_old_expiry) {
  const auto tag = [this] { return header(send(Method::kGet, "/v1/kv/k"), "ETag"); };
  const auto ask = [this](const std::string& seen, const char* accept) {
    return send(Method::kGet, "/v1/kv/k", "", {{"If-None-Match", seen}, {"Accept", accept}}).status;
  };
  send(Method::kPut, "/v1/kv/k?ttl=60s", "v");
  const std::string first = tag();
  EXPECT_EQ(ask(first, "*/*"), 304);
  EXPECT_EQ(ask(first, "application/json"), 200) << "its ttl_ms counts down";
  send(Method::kPost, "/v1/kv/k/touch?ttl=90s");
  EXPECT_EQ(ask(first, "*/*"), 200);
  const std::string second = tag();
  EXPECT_EQ(ask(second, "*/*"), 304);
  send(Method::kPost, "/v1/kv/k/touch?persist");
  EXPECT_EQ(ask(second, "*/*"), 200);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/k", "w", {{"If-Match", second}}).status, 200)
      << "nobody has changed the value";
}

TEST_F(KvOverHttp, many_keys_are_stored_found_listed_and_deleted) {
  EXPECT_EQ(send(Method::kPost, "/v1/kv:put_many",
                 R"({"items":[{"key":"a","value":"1"},{"key":"b","value_base64":"AP8"},)"
                 R"({"key_base64":"Yw==","value":"3","ttl":60},{"key":"d","value":"4"}]})")
                .body,
            "{\"count\":4}\n");
  const boost::json::value many = boost::json::parse(
      send(Method::kPost, "/v1/kv:get_many", R"({"keys":["b","none",{"key_base64":"Yw=="}]})")
          .body);
  EXPECT_EQ(many.at("items").at(0).at("value_base64").as_string(), "AP8=");
  EXPECT_TRUE(many.at("items").at(1).is_null());
  EXPECT_EQ(many.at("items").at(2).at("key").as_string(), "c");
  EXPECT_EQ(many.at("items").at(2).at("ttl_ms").as_int64(), 60'000);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:touch_many", R"({"keys":["a","d"],"ttl":"5s"})").body,
            "{\"count\":2}\n");
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_many", R"({"keys":["a","zz"]})").body,
            "{\"count\":1}\n");
  const Response stats = send(Method::kGet, "/v1/kv:stats");
  EXPECT_NE(stats.body.find("\"keys\":3"), std::string::npos) << stats.body;
}

TEST_F(KvOverHttp, a_scan_resumes_after_its_last_page_in_both_directions) {
  for (const char* key : {"k1", "k2", "k3", "k4", "k5", "x"}) {
    send(Method::kPut, std::string("/v1/kv/") + key, key);
  }
  for (const bool reverse : {false, true}) {
    std::string seen;
    std::string resume;
    for (int pages = 0; pages < 10; ++pages) {
      const boost::json::object query = {
          {"prefix", "k"}, {"limit", 2}, {"reverse", reverse}, {"resume", resume}};
      const boost::json::value page = boost::json::parse(
          send(Method::kPost, "/v1/kv:scan", boost::json::serialize(query)).body);
      for (const boost::json::value& item : page.at("items").as_array()) {
        seen += std::string(item.at("key").as_string()) + " ";
      }
      const boost::json::value* more = page.as_object().if_contains("resume");
      if (more == nullptr) {
        break;
      }
      resume = std::string(more->as_string());
    }
    EXPECT_EQ(seen, reverse ? "k5 k4 k3 k2 k1 " : "k1 k2 k3 k4 k5 ");
  }
}

TEST_F(KvOverHttp, a_rate_limit_is_checked_and_charged_atomically) {
  const std::string take = R"({"name":"login","burst":2,"tokens":1,"period":"10s"})";
  EXPECT_NE(send(Method::kPost, "/v1/kv:rate_limit", take).body.find("\"allowed\":true"),
            std::string::npos);
  send(Method::kPost, "/v1/kv:rate_limit", take);
  const Response refused = send(Method::kPost, "/v1/kv:rate_limit", take);
  EXPECT_NE(refused.body.find("\"allowed\":false"), std::string::npos) << refused.body;
  EXPECT_NE(refused.body.find("\"retry_after_ms\":10000"), std::string::npos) << refused.body;
}

TEST_F(KvOverHttp, a_read_can_choose_its_consistency_level) {
  send(Method::kPut, "/v1/kv/k", "v");
  send(Method::kGet, "/v1/kv/k?consistency=bounded&bound=250ms");
  EXPECT_EQ(proposer_.last_mode.consistency, state::Consistency::kBounded);
  EXPECT_EQ(proposer_.last_mode.staleness_bound.millis(), 250);
  send(Method::kGet, "/v1/kv/k?consistency=follower");
  EXPECT_EQ(proposer_.last_mode.consistency, state::Consistency::kFollower);
  proposer_.staleness = Duration::nanos(INT64_MAX);
  const Response old = send(Method::kGet, "/v1/kv/k?consistency=eventual");
  EXPECT_EQ(header(old, "Quorate-Node"), "7");
  EXPECT_EQ(header(old, "Quorate-Staleness-Ms"), "none") << "nobody can tell";
  for (const char* wrong : {"consistency=strong", "consistency=bounded", "bound=1s",
                            "consistency=bounded&bound=x", "timeout=0s", "timeout=301s"}) {
    EXPECT_EQ(send(Method::kGet, std::string("/v1/kv/k?") + wrong).status, 400) << wrong;
  }
}

TEST_F(KvOverHttp, keys_are_found_by_a_field_of_their_values_over_both_groups) {
  for (int at = 0; at < 10; ++at) {
    const std::string value = R"({"user":{"age":)" + std::to_string(at % 5) + "}}";
    send(Method::kPut, "/v1/kv/k" + std::to_string(at), value);
  }
  EXPECT_EQ(
      send(Method::kPost, "/v1/kv:create_index", R"({"index":"ages","field":"user.age"})").body,
      "{\"changed\":true}\n");
  EXPECT_EQ(send(Method::kPost, "/v1/kv:find", R"({"index":"ages"})").status, 412) << "not built";
  kv::run_cleanup(proposer_);
  EXPECT_EQ(send(Method::kGet, "/v1/kv:indexes").body,
            R"({"indexes":[{"index":"ages","field":"user.age","unique":false,"state":"ready",)"
            R"("entries":10}]})"
            "\n");
  const auto keys_of = [](const Response& page) {
    std::string keys;
    const boost::json::value body = boost::json::parse(page.body);
    for (const auto& item : body.at("items").as_array()) {
      keys += std::string(item.at("key").as_string()) + " ";
    }
    return keys;
  };
  const auto find = [&](const std::string& query) {
    return send(Method::kPost, "/v1/kv:find", R"({"index":"ages",)" + query + "}");
  };
  EXPECT_EQ(keys_of(find(R"("equals":3)")), "k3 k8 ");
  EXPECT_EQ(keys_of(find(R"("equals":3.0,"reverse":true)")), "k8 k3 ");
  EXPECT_EQ(keys_of(find(R"("above":2,"to":4)")), "k3 k8 k4 k9 ");
  EXPECT_EQ(keys_of(find(R"("below":1,"keys_only":true)")), "k0 k5 ");
  EXPECT_EQ(keys_of(find(R"("equals":"3")")), "");
  std::string walked;
  std::string resume;
  do {
    const Response page = find(R"("limit":3)" + resume);
    walked += keys_of(page);
    const boost::json::value body = boost::json::parse(page.body);
    resume.clear();
    for (const char* const name : {"resume", "resume_base64"}) {
      if (const auto* const text = body.as_object().if_contains(name)) {
        resume = std::string(",\"") + name + "\":" + boost::json::serialize(*text);
      }
    }
  } while (!resume.empty());
  EXPECT_EQ(walked, "k0 k5 k1 k6 k2 k7 k3 k8 k4 k9 ");
  EXPECT_EQ(find(R"("equals":[1])").status, 400);
  EXPECT_EQ(find(R"("from":1,"to":"9")").status, 400) << "no value lies between two types";
  EXPECT_EQ(find(R"("equals":1,"from":1)").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:create_index",
                 R"({"index":"mails","field":"mail","unique":true})")
                .status,
            400)
      << "over several groups";
  EXPECT_EQ(send(Method::kPost, "/v1/kv:drop_index", R"({"index":"ages"})").status, 200);
  EXPECT_EQ(find(R"("equals":3)").status, 404);
}

struct BadRow {
  Method method;
  const char* target;
  const char* body;
  int status;
};

TEST_F(KvOverHttp, bad_requests_are_refused_before_anything_is_proposed) {
  proposer_.injected_error = Status(Code::kInternal, "must not be reached");
  const BadRow rows[] = {
      {Method::kPost, "/v1/kv:put_many", "{", 400},
      {Method::kPost, "/v1/kv:put_many", "[]", 400},
      {Method::kPost, "/v1/kv:put_many", R"({"items":{}})", 400},
      {Method::kPost, "/v1/kv:put_many", R"({"items":[{"key":"a"}]})", 400},
      {Method::kPost, "/v1/kv:put_many", R"({"items":[{"key":"","value":""}]})", 400},
      {Method::kPost, "/v1/kv:put_many", R"({"items":[{"key":"a","value_base64":"?"}]})", 400},
      {Method::kPost, "/v1/kv:put_many", R"({"items":[{"key":"a","key_base64":"YQ","value":"1"}]})",
       400},
      {Method::kPost, "/v1/kv:put_many", R"({"items":[{"key":"a","value":1}]})", 400},
      {Method::kPost, "/v1/kv:put_many", R"({"itmes":[]})", 400},
      {Method::kPost, "/v1/kv:get_many", R"({"keys":[1]})", 400},
      {Method::kPost, "/v1/kv:scan", R"({"prefix":"a","start":"b"})", 400},
      {Method::kPost, "/v1/kv:touch_many", R"({"keys":["a"]})", 400},
      {Method::kPut, "/v1/kv/k?ttl=soon", "", 400},
      // Internal fields and values of the verbs, which clients must not set.
      {Method::kPost, "/v1/kv:scan", R"({"bytes_max":8000000})", 400},
      {Method::kPost, "/v1/kv:scan", R"({"chance":1})", 400},
      {Method::kPost, "/v1/kv:scan", R"({"keyspace":3})", 400},
      {Method::kPost, "/v1/kv:find", R"({"index":"i","begin":"a"})", 400},
      {Method::kPost, "/v1/kv/k/touch?ttl=1s&when=xx_lt", "", 400},
      {Method::kDelete, "/v1/kv/k?if_absent", "", 400},
      // Fields that would be ignored, or whose default would do harm.
      {Method::kPost, "/v1/kv:delete_range", R"({"prefix":"a","limit_base64":"MQ"})", 400},
      {Method::kPost, "/v1/kv:delete_range", R"({"prefix":""})", 400},
      {Method::kPost, "/v1/kv/k/set_range", "v", 400},
      {Method::kPost, "/v1/kv:txn", R"({"then":[{"op":"put","key":"k"}]})", 400},
      {Method::kPost, "/v1/kv:txn", R"({"then":[{"op":"get","key":"k"}],"fence":null})", 400},
  };
  for (const BadRow& row : rows) {
    EXPECT_EQ(send(row.method, row.target, row.body).status, row.status) << row.target << row.body;
  }
  EXPECT_EQ(send(Method::kPut, "/v1/kv/" + std::string(4097, 'k'), "v").status, 413);
}

TEST_F(KvOverHttp, an_environment_error_maps_to_its_http_status) {
  proposer_.injected_error = Status(Code::kUnknownOutcome, "the leader went away");
  const Response lost = send(Method::kPut, "/v1/kv/k", "v");
  EXPECT_EQ(lost.status, 504);
  EXPECT_NE(lost.body.find("\"code\":\"unknown_outcome\""), std::string::npos);
  EXPECT_NE(lost.body.find("\"retry\":\"with_key\""), std::string::npos);
}

}  // namespace
}  // namespace quorate::http
