// SPDX-License-Identifier: Apache-2.0
// Tests of the HTTP routes for caches, on an in-process cluster without sockets.
#include <gtest/gtest.h>

#include <string>

#include "http/bind_verbs.h"
#include "http/testing.h"
#include "kv/cluster_test.h"
#include "listener/testing.h"
#include "service/cache/caches.h"
#include "service/cache/frontend/protocols.h"

namespace quorate::http {
namespace {

class CachesOverHttp : public ::testing::Test {
 protected:
  CachesOverHttp() {
    bind_verbs(any_, clock_, router_);
    bind_cache({{&any_, 1}, clock_, timer_}, router_);
  }
  Response say(Method method, std::string target, std::string body = {}) {
    return send_test_request(router_, method, std::move(target), std::move(body));
  }

  kv::Cluster cluster_;
  listener::FakeClock clock_{cluster_.now};
  listener::ManualTimer timer_;
  service::cache::Caches caches_{cluster_};
  verb::AnyApi any_{caches_};
  Router router_;
};

TEST_F(CachesOverHttp, a_value_is_sent_as_the_raw_body) {
  const std::string value("\0\xff", 2);
  EXPECT_EQ(say(Method::kPut, "/v1/caches/default/a/b?ttl=10m", value).body, "{\"version\":1}\n");
  EXPECT_EQ(say(Method::kGet, "/v1/caches/default/a/b").body, value);
  EXPECT_EQ(say(Method::kDelete, "/v1/caches/default/a/b").body, "{\"count\":1}\n");
  EXPECT_EQ(say(Method::kGet, "/v1/caches/default/a/b").status, 404);
  EXPECT_EQ(say(Method::kPut, "/v1/caches/default/a?tll=10m", value).status, 400);
  EXPECT_EQ(say(Method::kGet, "/v1/caches/nowhere/a").status, 404);
}

TEST_F(CachesOverHttp, batch_and_load_operations_use_json) {
  EXPECT_EQ(say(Method::kPost, "/v1/caches/default/put_many",
                R"({"items":[{"key":"a","value":"1"},{"key":"b","value":"2"}]})")
                .body,
            "{\"count\":2}\n");
  EXPECT_EQ(say(Method::kPost, "/v1/caches/default/get_many", R"({"keys":["b","none"]})").body,
            R"({"entries":[{"key":"b","value":"2","version":1,"expires_at_ms":null,)"
            R"("ttl_ms":null}],"missing":["none"]})"
            "\n");
  EXPECT_EQ(say(Method::kPost, "/v1/caches/default/load", R"({"key":"a"})").body,
            R"({"found":true,"value":"1","version":1})"
            "\n");
}

TEST_F(CachesOverHttp, keys_that_are_not_text_are_listed_in_base64) {
  EXPECT_EQ(say(Method::kPut, "/v1/caches/default/%FF%01", "1").status, 200);
  const std::string keys = R"({"keys_base64":["/wE=","YQ=="]})";
  const std::string found = say(Method::kPost, "/v1/caches/default/get_many", keys).body;
  EXPECT_TRUE(found.starts_with(R"({"entries":[{"key_base64":"/wE=","value":"1",)")) << found;
  EXPECT_EQ(say(Method::kPost, "/v1/caches/default/delete_many", keys).body, "{\"count\":1}\n");
  for (const char* wrong : {R"({"keys_base64":["?"]})", R"({"keys_base64":"YQ=="})",
                            R"({"keys":["a"],"keys_base64":["YQ=="]})"}) {
    EXPECT_EQ(say(Method::kPost, "/v1/caches/default/delete_many", wrong).status, 400) << wrong;
  }
}

}  // namespace
}  // namespace quorate::http
