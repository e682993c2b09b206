// SPDX-License-Identifier: Apache-2.0
// Tests of the HTTP routes for keyspaces.
#include <boost/json.hpp>

#include "kv/frontend/http_testing.h"

namespace quorate::http {
namespace {

using KeyspacesOverHttp = KvOverHttp;

TEST_F(KeyspacesOverHttp, a_keyspace_can_be_created_used_changed_and_dropped) {
  EXPECT_EQ(send(Method::kPost, "/v1/keyspaces", R"({"name":"orders","keys_max":2})").body,
            R"({"name":"orders","id":1,"state":"ready","revision":1,"partitions":1,"keys_max":2,)"
            R"("bytes_max":null,"compress_above":null,"volatile":false,"local_reads":false})"
            "\n");
  for (const char* key : {"a", "b"}) {
    EXPECT_EQ(send(Method::kPut, std::string("/v1/kv/") + key + "?keyspace=orders", "1").status,
              200);
  }
  const Response full = send(Method::kPut, "/v1/kv/c", "1", {{"Quorate-Keyspace", "orders"}});
  EXPECT_EQ(full.status, 507) << full.body;
  EXPECT_NE(full.body.find("quota_exceeded"), std::string::npos);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/a").status, 404) << "the default keyspace has no such key";
  EXPECT_NE(send(Method::kGet, "/v1/keyspaces/orders")
                .body.find(R"("keys":2,"bytes":4,"saved_bytes":0})"),
            std::string::npos);
  EXPECT_EQ(send(Method::kPut, "/v1/keyspaces/orders", R"({"keys_max":null})").status, 200);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/c?keyspace=orders", "1").status, 200);
  EXPECT_EQ(send(Method::kDelete, "/v1/keyspaces/orders").status, 200);
  EXPECT_EQ(send(Method::kPut, "/v1/kv/c?keyspace=orders", "1").status, 404);
}

TEST_F(KeyspacesOverHttp, every_route_accepts_a_keyspace) {
  send(Method::kPost, "/v1/keyspaces", R"({"name":"s","partitions":2})");
  const std::string in = "?keyspace=s";
  send(Method::kPost, "/v1/kv:put_many" + in,
       R"({"items":[{"key":"a","value":"1"},)"
       R"({"key":"b","value":"2"}]})");
  EXPECT_NE(send(Method::kPost, "/v1/kv:scan" + in, "{}").body.find("\"key\":\"b\""),
            std::string::npos);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:scan", "{}").body, "{\"items\":[]}\n");
  EXPECT_NE(send(Method::kPost, "/v1/kv/n/increment" + in).body.find("\"value\":1"),
            std::string::npos);
  EXPECT_NE(send(Method::kPost, "/v1/kv:txn" + in, R"({"then":[{"op":"get","key":"a"}]})")
                .body.find("\"value\":\"1\""),
            std::string::npos);
  EXPECT_NE(send(Method::kGet, "/v1/kv:stats" + in).body.find("\"keys\":3"), std::string::npos);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:delete_range" + in, R"({"all":true})").body,
            "{\"count\":3,\"more\":false}\n");
}

TEST_F(KeyspacesOverHttp, a_keyspace_with_one_partition_allows_transactions_across_any_keys) {
  send(Method::kPost, "/v1/keyspaces", R"({"name":"one"})");
  const std::string keys = R"({"then":[{"op":"put","key":"a","value":"1"},)"
                           R"({"op":"put","key":"b","value":"1"},)"
                           R"({"op":"put","key":"c","value":"1"}]})";
  EXPECT_EQ(send(Method::kPost, "/v1/kv:txn?keyspace=one", keys).status, 200);
  EXPECT_EQ(send(Method::kPost, "/v1/kv:txn", keys).status, 400) << "several groups";
  const auto watch = start_test_request(router_, Method::kGet, "/v1/kv:watch?keyspace=one&after=1");
  timer_.fire(50);
  EXPECT_NE(watch->body_stream->bytes.find("\"revision\":3"), std::string::npos);
}

TEST_F(KeyspacesOverHttp, wrong_requests_are_refused) {
  EXPECT_EQ(send(Method::kPost, "/v1/keyspaces", "{}").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/keyspaces", R"({"name":"a","partitions":3})").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/keyspaces", R"({"name":"a","keys_max":-1})").status, 400);
  EXPECT_EQ(send(Method::kPost, "/v1/keyspaces", R"({"name":"default"})").status, 409);
  EXPECT_EQ(send(Method::kDelete, "/v1/keyspaces/default").status, 400);
  EXPECT_EQ(send(Method::kGet, "/v1/keyspaces/none").status, 404);
  EXPECT_EQ(send(Method::kGet, "/v1/kv/a?keyspace=none").status, 404);
  EXPECT_EQ(send(Method::kGet, "/v1/keyspaces?limit=x").status, 400);
  EXPECT_NE(send(Method::kGet, "/v1/keyspaces").body.find("\"default\""), std::string::npos);
}

}  // namespace
}  // namespace quorate::http
