// SPDX-License-Identifier: Apache-2.0
// Helpers for the HTTP routes of the key-value service: they parse request parameters and write
// response fields. Only this folder uses them.
#pragma once

#include <array>
#include <boost/json/object.hpp>
#include <optional>
#include <string_view>

#include "base/status.h"
#include "base/time.h"
#include "http/arguments.h"
#include "http/json_fields.h"
#include "http/message.h"
#include "kv/client/api.h"
#include "kv/verbs/request_builder.h"

namespace quorate::http {

// Reads the fields of an HTTP request on one key, such as a PUT. The key is in the path,
// the value is the body, and all other fields are in the query string.
class QueryStringFields final : public verb::FieldSource {
 public:
  QueryStringFields(const Request& request, kv::StringArena& arena)
      : request_(request), arena_(arena) {}

  std::optional<std::string_view> text(const verb::Field& field) override;
  std::optional<uint64_t> number(const verb::Field& field) override;
  std::optional<Duration> duration(const verb::Field& field) override;
  std::optional<bool> flag(const verb::Field& field) override;
  void list(const verb::Field&, UniqueFunction<void(FieldSource&)>) override {}
  void pairs(const verb::Field&, PairVisitor) override {}
  // This need not check for unknown parameters, because the route has already rejected them.
  [[nodiscard]] Status finish() override { return first_error(); }

 private:
  const Request& request_;
  kv::StringArena& arena_;
};

// Reads the fields of a key-value request from a JSON object, which must outlive the parsed
// request. It differs from JsonFieldSource in three ways. It knows the special field types of
// kv/verbs/request_builder.h. It accepts an object such as {"key_base64":...} in a list of keys.
// And it allocates no memory per list item, since a batch may have thousands.
class JsonBodyFields final : public verb::FieldSource {
 public:
  // `json` is the text of the object. Only the fields of kv::is_scalar_field() need it.
  JsonBodyFields(const boost::json::object& object, kv::StringArena& arena,
                 std::string_view json = {})
      : object_(object), arena_(arena), json_(json) {}

  std::optional<std::string_view> text(const verb::Field& field) override;
  std::optional<uint64_t> number(const verb::Field& field) override;
  std::optional<Duration> duration(const verb::Field& field) override;
  std::optional<bool> flag(const verb::Field& field) override;
  void list(const verb::Field& field, UniqueFunction<void(FieldSource&)> read_item) override;
  void pairs(const verb::Field&, PairVisitor) override {}
  // Returns the first error. Unknown fields are reported first, because a misspelled name also
  // explains why a required field is missing.
  [[nodiscard]] Status finish() override;
  // Returns the field's value, or null if it is missing. It also records the name as known, so that
  // finish() does not report it.
  const boost::json::value* find(std::string_view name);

 private:
  [[nodiscard]] std::optional<std::string_view> string_of(const boost::json::value* value,
                                                          std::string_view name);

  const boost::json::object& object_;
  kv::StringArena& arena_;
  const std::string_view json_;
  // Set if this object reads one item of a list. list_name_ is then the name of that list.
  const boost::json::value* item_ = nullptr;
  std::string_view list_name_;
  std::array<std::string_view, 12> known_names_;  // enough for the request with the most fields
  size_t known_name_count_ = 0;
};

// Parses the header Idempotency-Key and the query parameters timeout, fence and fence_domain.
[[nodiscard]] Result<kv::WriteOptions> read_write_options(const Request& request);
// Parses the query parameters `consistency`, `bound` (the maximum staleness) and `timeout`.
[[nodiscard]] Result<kv::ReadOptions> read_read_options(const Request& request);
// Converts the headers If-None-Match and If-Match to a condition, and stores it in `condition`.
// Fails if the query string has already set a different condition there.
[[nodiscard]] Status read_etags(const Request& request, kv::WriteCondition& condition);

// Writes the fields of a response, without braces.
void write_fields(const verb::StructWithFields auto& response, Stamp now, JsonWriter& json) {
  JsonFieldSink sink(json, now);
  verb::AnyAnswerRef(response).print(sink);
}

}  // namespace quorate::http
