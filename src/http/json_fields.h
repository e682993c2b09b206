// SPDX-License-Identifier: Apache-2.0
// JsonFieldSource: reads the fields of a verb (a service's command or query) from an HTTP request.
// A field comes from the path if the route's pattern names it. Otherwise it comes from the JSON
// body or, without a body, from the query string. A field that selects a namespace, such as a lock
// domain, always comes from the query string.
#pragma once

#include <boost/json/object.hpp>
#include <boost/json/value.hpp>

#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "http/arguments.h"
#include "http/json.h"
#include "verb/form.h"

namespace quorate::http {

class JsonFieldSource final : public verb::FieldSource {
 public:
  enum class FieldLocation : uint8_t { kBody, kQuery };

  // `request` must outlive this object.
  JsonFieldSource(const Request& request, FieldLocation location);

  std::optional<std::string_view> text(const verb::Field& field) override;
  std::optional<uint64_t> number(const verb::Field& field) override;
  std::optional<Duration> duration(const verb::Field& field) override;
  std::optional<bool> flag(const verb::Field& field) override;
  void list(const verb::Field& field, UniqueFunction<void(FieldSource&)> on_item) override;
  void pairs(const verb::Field& field, PairVisitor on_pair) override;
  // Returns the first error. Unknown fields of the body are reported first, because a misspelled
  // name also explains why a required field is missing.
  [[nodiscard]] Status finish() override;

 private:
  // Creates the source for one item of a list.
  JsonFieldSource(const boost::json::value& item, std::string_view list_name,
                  DecodedBytesArena& arena);

  [[nodiscard]] std::optional<std::string_view> find_in_path_or_query(const verb::Field& field);
  // Returns null if the field is missing.
  [[nodiscard]] const boost::json::value* find(const verb::Field& field);
  template <class T, class Read>
  [[nodiscard]] std::optional<T> read_or_record_error(Read read);

  const Request* request_ = nullptr;  // null for an item of a list
  FieldLocation location_ = FieldLocation::kBody;
  boost::json::object body_;
  const boost::json::object* object_ = nullptr;
  // The list item that is being read, or null if the source reads a whole request. Asking for a
  // field with an empty name returns the item itself.
  const boost::json::value* item_ = nullptr;
  std::string_view list_name_;  // the name of the item's list
  std::vector<std::string_view> known_fields_;
  DecodedBytesArena own_arena_;
  DecodedBytesArena& arena_;
};

// JsonFieldSink: writes an answer as JSON. Bytes that are not text become "NAME_base64". Durations
// and timestamps become "NAME_ms", in milliseconds; Stamp::never() is null.

class JsonFieldSink final : public verb::FieldSink {
 public:
  enum class Kind : uint8_t { kAnswer, kExample };

  JsonFieldSink(JsonWriter& json, Stamp now, Kind kind = Kind::kAnswer)
      : json_(json), now_(now), kind_(kind) {}

  void text(const verb::Field& field, std::string_view value) override;
  void number(const verb::Field& field, uint64_t value) override;
  void signed_number(const verb::Field& field, int64_t value) override;
  void null(const verb::Field& field) override;
  void duration(const verb::Field& field, Duration value) override;
  void stamp(const verb::Field& field, Stamp value) override;
  void flag(const verb::Field& field, bool value) override;
  void begin_list(const verb::Field& field, size_t size) override;
  void end_list() override { json_.end_array(); }
  void begin_object(const verb::Field& field) override;
  void end_object() override { json_.end_object(); }
  void begin_pairs(const verb::Field& field, size_t) override { begin_object(field); }
  void end_pairs() override { end_object(); }
  [[nodiscard]] bool omits_defaults() const override { return kind_ == Kind::kAnswer; }
  [[nodiscard]] bool is_example() const override { return kind_ == Kind::kExample; }

 private:
  void write_key(const verb::Field& field);
  void write_millis(std::string_view name, int64_t value);

  JsonWriter& json_;
  const Stamp now_;
  const Kind kind_;
};

}  // namespace quorate::http
