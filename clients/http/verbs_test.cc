// SPDX-License-Identifier: Apache-2.0
// Tests of the requests generated from a verb's declaration, and of response decoding.
#include "clients/http/verbs.h"

#include <gtest/gtest.h>

namespace quorate::client {
namespace {

using verb::Rule;

struct Tag {
  std::string_view name = {};
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("value", self.value);
  }
  bool operator==(const Tag&) const = default;
};

constexpr Rule kNeeded = {.min = 1};

struct Piece {
  std::string_view name = {};
  uint64_t weight = 1;
  std::vector<uint64_t> sizes = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name, kNeeded);
    io("weight", self.weight);
    io("sizes", self.sizes);
  }
  bool operator==(const Piece&) const = default;
};

struct Stored {
  static constexpr Rule kAt = {.age_field = "age"};
  uint64_t count = 7;
  bool is_new = false;
  Duration lease = {};
  Stamp at = {};
  Stamp end = {};
  Piece first = {};
  std::vector<Piece> others = {};
  std::vector<Tag> tags = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("new", self.is_new);
    io("lease", self.lease);
    io("at", self.at, kAt);
    io("end", self.end);
    io("first", self.first);
    io("others", self.others);
    io("tags", self.tags);
  }
};

struct Store {
  static constexpr verb::Verb kVerb = {
      .name = "store", .text = "", .http = "POST /v1/boxes/{box...}/store"};
  static constexpr Rule kScopeRule = {.resource = verb::ResourceRole::kScope};
  static constexpr Rule kLease = {.default_value = 30'000};
  static constexpr Rule kPieces = {.resp_name = "piece"};
  uint64_t scope = 0;
  std::string_view box = {};
  uint64_t limit = 1;
  Duration lease = {};
  bool seal = false;
  std::optional<bool> paused = {};
  std::vector<Piece> pieces = {};
  std::vector<Tag> tags = {};
  static void fields(auto& self, auto& io) {
    io("shelf", self.scope, kScopeRule);
    io("box", self.box, kNeeded);
    io("limit", self.limit);
    io("lease", self.lease, kLease);
    io("seal", self.seal);
    io("paused", self.paused);
    io("pieces", self.pieces, kPieces);
    io("tags", self.tags);
  }
};

std::string line_of(const Store& store, const ExtraFields& more = {},
                    const verb::Verb& verb = Store::kVerb) {
  const HttpRequest request = make_http_request(verb, RequestFields(store), {}, more);
  return request.method + " " + request.target + " " + request.body;
}

Store full_store() {
  return {.scope = 2,
          .box = "a b",
          .limit = 0,
          .lease = Duration::seconds(2),
          .seal = true,
          .paused = false,
          .pieces = {{"\xff", 1, {4, 5}}, {"p", 0}},
          .tags = {{"t", "v"}}};
}

TEST(typed_requests, a_default_value_is_omitted_unless_the_server_would_assume_another) {
  EXPECT_EQ(line_of({.box = "a"}), R"(POST /v1/boxes/a/store {"lease":"0ms"})");
}

TEST(typed_requests, each_field_is_sent_where_the_http_route_expects_it) {
  EXPECT_EQ(line_of(full_store()),
            R"(POST /v1/boxes/a%20b/store?shelf=2 {"limit":0,"lease":"2000ms","seal":true,)"
            R"("paused":false,"pieces":[{"name_base64":"/w==","sizes":[4,5]},)"
            R"({"name":"p","weight":0}],"tags":{"t":"v"}})");
  EXPECT_EQ(line_of({.box = "a", .seal = true}, wait_field(Duration::seconds(1)),
                    {.name = "look", .text = "", .http = "GET /v1/boxes/{box...}"}),
            "GET /v1/boxes/a?lease=0ms&seal=true&wait=1000ms ");
}

TEST(typed_requests, text_overrides_replace_the_fields_of_the_request) {
  EXPECT_EQ(line_of({.box = "a"}, {{"lease", "1h"}, {"shelf", "3"}, {"fence", "x"}}),
            R"(POST /v1/boxes/a/store?shelf=3&fence=x {"lease":"1h"})");
}

TEST(typed_requests, resp_arguments_put_required_fields_first_and_prefix_items_with_a_count) {
  std::string line;
  for (const std::string& word :
       to_redis_command("box", Store::kVerb, RequestFields(full_store()))) {
    line += word + "|";
  }
  EXPECT_EQ(line,
            "BOX.STORE|a b|SHELF|2|LIMIT|0|LEASE|2000|SEAL|PAUSED|no|"
            "PIECE|5|\xff|SIZES|4|SIZES|5|PIECE|3|p|WEIGHT|0|TAGS|t|v|");
}

Result<DecodedResponse<Stored>> stored(const std::string& text) {
  return decode_response<Stored>(parse_body(text, "a node"));
}

TEST(typed_answers, all_kinds_of_fields_are_read) {
  const auto response =
      stored(R"({"count":18446744073709551615,"new":true,"lease_ms":12,"at_ms":1000,
      "age_ms":30,"end_ms":null,"first":{"name_base64":"/w=="},"others":[{"sizes":[1,2]}],
      "tags":{"a":"b","c_base64":"/w=="}})");
  ASSERT_TRUE(response.ok());
  EXPECT_EQ(response->count, UINT64_MAX);
  EXPECT_TRUE(response->is_new);
  EXPECT_EQ(response->lease, Duration::millis(12));
  EXPECT_EQ(response->age_of(response->at), Duration::millis(30));
  EXPECT_EQ(response->end, Stamp::never());
  EXPECT_EQ(response->first.name, "\xff");
  EXPECT_EQ(response->others, (std::vector<Piece>{{"", 1, {1, 2}}}));
  EXPECT_EQ(response->tags, (std::vector<Tag>{{"a", "b"}, {"c", "\xff"}}));
}

TEST(typed_answers, an_unknown_or_mistyped_field_is_ignored) {
  const auto response = stored(R"({"count":"many","lease_ms":-1,"first":3,"others":{},"later":1})");
  ASSERT_TRUE(response.ok());
  EXPECT_EQ(response->count, 7U);
  EXPECT_EQ(response->lease, Duration());
  EXPECT_EQ(response->first, Piece());
  EXPECT_TRUE(response->others.empty());
  EXPECT_EQ(stored("<html>").status().code(), Code::kInternal);
}

TEST(typed_answers, nested_structs_are_read_from_a_flat_redis_map) {
  const auto body = std::make_shared<ResponseBody>();
  body->tree = boost::json::array{"count", 2, "name", "p", "tags", boost::json::array{"a", "b"}};
  const auto response = decode_response<Stored>(body);
  EXPECT_EQ(response->count, 2U);
  EXPECT_EQ(response->first.name, "p");
  EXPECT_EQ(response->tags, (std::vector<Tag>{{"a", "b"}}));
}

}  // namespace
}  // namespace quorate::client
