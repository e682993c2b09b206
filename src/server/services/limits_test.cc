// SPDX-License-Identifier: Apache-2.0
// Tests every verb over every protocol, with each field at its limit and just beyond. The requests
// are generated from the declarations, so a new verb or field is covered automatically.
#include <gtest/gtest.h>

#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <optional>
#include <string>
#include <vector>

#include "base/text.h"
#include "resp/protocol/argument_field_source.h"
#include "server/services/resp_harness_test.h"
#include "verb/schema.h"

namespace quorate::resp {
namespace {

namespace json = boost::json;
using verb::FieldInfo;
using verb::FieldType;

// The tests of each protocol cover larger values.
constexpr uint64_t kTestedBytesMax = 1024 * 1024;

bool has_limit(const FieldInfo& field) {
  const bool is_sized = field.type == FieldType::kText || field.type == FieldType::kList;
  return field.type != FieldType::kFlag && field.type != FieldType::kPairs &&
         field.rule->max < (is_sized ? kTestedBytesMax : uint64_t{INT64_MAX});
}

json::value value_of_size(const FieldInfo& field, uint64_t size) {
  switch (field.type) {
    case FieldType::kText: return json::string(size, 'a');
    case FieldType::kDuration: return json::string(std::to_string(size) + "ms");
    case FieldType::kList: return json::array(size, json::parse(example_of(field)).at(0));
    default: return size;
  }
}

std::string plain(const json::value& value) {
  return value.is_string() ? std::string(value.get_string()) : json::serialize(value);
}

// One verb, with example values for its required fields and one field of a given size.
struct LimitCase {
  const verb::ServiceInfo& service;
  const verb::VerbInfo& verb;
  const std::vector<FieldInfo>& fields;
  const FieldInfo& tested;
  uint64_t size;

  [[nodiscard]] std::optional<json::value> value_of(const FieldInfo& field) const {
    if (&field == &tested) {
      return value_of_size(field, size);
    }
    return field.is_required ? std::optional(json::parse(example_of(field))) : std::nullopt;
  }
};

// These functions return the error message, or an empty string on success.
std::string ask_by_http(ServerHarness& harness, const LimitCase& limit_case) {
  const verb::HttpRoute route = verb::http_route_of(limit_case.service.name, limit_case.verb);
  std::string path = route.pattern;
  std::string query;
  json::object body;
  for (const FieldInfo& field : limit_case.fields) {
    const std::optional<json::value> value = limit_case.value_of(field);
    if (route.has_path_parameter(field.name)) {
      const size_t begin = path.find("{" + std::string(field.name));
      path.replace(begin, path.find('}', begin) + 1 - begin, plain(value.value_or("a")));
    } else if (value.has_value() && route.is_query_parameter(field)) {
      const json::array all = value->is_array() ? value->get_array() : json::array{*value};
      query += (query.empty() ? "?" : "&") + std::string(field.name) + "=";
      query += percent_encode(plain(all.empty() ? "" : all.front()));
    } else if (value.has_value()) {
      body[field.name] = *value;
    }
  }
  const http::Method method = route.method == "GET"    ? http::Method::kGet
                              : route.method == "PUT"  ? http::Method::kPut
                              : route.method == "POST" ? http::Method::kPost
                                                       : http::Method::kDelete;
  const http::Response response = http::send_test_request(
      harness.router(), method, path + query, route.has_body() ? json::serialize(body) : "");
  return response.status >= 400 ? response.body : "";
}

std::string ask_by_words(ServerHarness& harness, const LimitCase& limit_case) {
  std::vector<std::string> words = {std::string(limit_case.service.name.singular) + "." +
                                    std::string(verb::command_name_of(limit_case.verb.verb))};
  for (const bool required : {true, false}) {
    for (const FieldInfo& field : limit_case.fields) {
      const std::optional<json::value> value = limit_case.value_of(field);
      if (!value.has_value() || field.is_required != required) {
        continue;
      }
      for (const json::value& each : value->is_array() ? value->get_array() : json::array{*value}) {
        if (!required) {
          words.emplace_back(keyword_of(field));
        }
        const bool is_time = field.type == FieldType::kDuration;
        words.push_back(
            !is_time ? plain(each)
                     : std::to_string(&field == &limit_case.tested ? limit_case.size : 10'000));
      }
    }
  }
  const std::string reply = harness.peer("a").round_trip(command_of(words));
  return reply.starts_with('-') ? reply : "";
}

// Returns true if the request was rejected because of this limit.
bool expect_limit(LimitCase limit_case, std::string (*ask)(ServerHarness&, const LimitCase&)) {
  SCOPED_TRACE(std::string(limit_case.service.name.singular) + " " +
               std::string(limit_case.verb.verb.name) + " " + std::string(limit_case.tested.name));
  ServerHarness harness;
  ++limit_case.size;
  const std::string beyond = ask(harness, limit_case);
  EXPECT_NE(beyond, "");
  EXPECT_EQ(harness.groups.proposals, 0u) << beyond;
  --limit_case.size;
  return ask(harness, limit_case) != beyond;
}

TEST(limits, each_declared_field_is_accepted_at_its_limit_and_refused_beyond_it) {
  ServerHarness harness;
  size_t by_http = 0;
  size_t by_words = 0;
  for (const verb::ServiceInfo& service : server::all_services()) {
    for (const verb::VerbInfo& verb : service.verbs()) {
      const std::vector<FieldInfo> fields = verb::fields_of(verb);
      const bool has_route = verb::has_generated_route(verb.verb);
      // A handwritten Redis command may take other arguments than its verb declares.
      const CommandTable::Entry* const entry = harness.frontend.context().table.find(
          std::string(service.name.singular) + "." + std::string(verb::command_name_of(verb.verb)));
      const bool has_words = entry != nullptr && entry->spec->verb != nullptr;
      for (const FieldInfo& field : fields) {
        if (!has_limit(field)) {
          continue;
        }
        const LimitCase limit_case{service, verb, fields, field, field.rule->max};
        if (has_route && (field.type != FieldType::kList ||
                          !verb::http_route_of(service.name, verb).is_query_parameter(field))) {
          by_http += expect_limit(limit_case, ask_by_http) ? 1 : 0;
        }
        by_words += has_words && expect_limit(limit_case, ask_by_words) ? 1 : 0;
      }
    }
  }
  // A request that is rejected for another reason proves nothing, so enough must hit their limit.
  EXPECT_GT(by_http, 130u);
  EXPECT_GT(by_words, 80u);
}

TEST(limits, a_pipeline_has_a_limit_of_bytes_in_flight) {
  ServerHarness harness;
  harness.groups.holds = true;
  const std::string set = command_of({"SET", "k", std::string(100'000, 'v')});
  for (int count = 0; count < 100; ++count) {
    harness.peer("a").send(set);
  }
  EXPECT_LT(harness.groups.held(), 25u);
  std::string replies;
  while (harness.groups.held() != 0) {
    harness.groups.release(1);
    replies += harness.peer("a").receive();
  }
  EXPECT_EQ(replies.size(), 100 * std::string_view("+OK\r\n").size());
}

// This also covers keys, and the handwritten commands and routes.
TEST(limits, no_command_or_route_crashes_the_node_with_a_long_argument_in_any_position) {
  for (const size_t size : {limits::kKeyBytesMax, limits::kKeyBytesMax + 2}) {
    const std::string word(size, 'a');
    ServerHarness harness;
    for (const CommandTable::Entry* const entry : harness.frontend.context().table.commands()) {
      for (size_t count = 1; count <= 5; ++count) {
        for (size_t place = 1; place <= count; ++place) {
          std::vector<std::string> words(count + 1, "1");
          words[0] = entry->name;
          words[place] = word;
          (void)harness.peer(entry->name).round_trip(command_of(words));
        }
      }
    }
    for (const http::Router::Route& route : harness.router().routes()) {
      std::string target;
      for (const std::string_view segment : route.segments) {
        target += "/" + (segment.starts_with('{') ? word : std::string(segment));
      }
      (void)http::send_test_request(harness.router(), route.doc.method, target,
                                    std::string(route.doc.body_example));
    }
    EXPECT_EQ(harness.peer("another").round_trip("PING\r\n"), "+PONG\r\n");
  }
}

}  // namespace
}  // namespace quorate::resp
