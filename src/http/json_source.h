// SPDX-License-Identifier: Apache-2.0
// JsonSource: reads the fields of a verb from an HTTP request. A field comes from the path if the
// pattern names it, otherwise from the JSON body, or, without a body, from the query string. A
// scope, such as a domain of locks, is always in the query string.
#pragma once

#include <boost/json/object.hpp>
#include <boost/json/value.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "http/arguments.h"
#include "verb/form.h"

namespace quorate::http {

class JsonSource final : public verb::FieldSource {
 public:
  enum class In : uint8_t { kBody, kQuery };

  // The request must outlive it.
  JsonSource(const Request& request, In in);

  std::optional<std::string_view> text(const verb::Field& field) override;
  std::optional<uint64_t> number(const verb::Field& field) override;
  std::optional<Duration> duration(const verb::Field& field) override;
  std::optional<bool> flag(const verb::Field& field) override;
  void list(const verb::Field& field, UniqueFunction<void(FieldSource&)> each) override;
  void pairs(const verb::Field& field, Pairs each) override;
  // Unknown fields of the body are reported first, because a typing error explains a missing field.
  [[nodiscard]] Status finish() override;

 private:
  // An item of a list.
  JsonSource(const boost::json::value& item, std::string_view list, Arena& arena);

  [[nodiscard]] std::optional<std::string_view> outside_body(const verb::Field& field);
  // Null if it is not there.
  [[nodiscard]] const boost::json::value* find(const verb::Field& field);
  template <class T, class Read>
  [[nodiscard]] std::optional<T> read(Read read);

  const Request* request_ = nullptr;  // null: an item
  In in_ = In::kBody;
  boost::json::object body_;
  const boost::json::object* object_ = nullptr;
  const boost::json::value* item_ = nullptr;  // that is no object
  std::string_view list_;                     // of the item
  std::vector<std::string_view> asked_;
  Arena own_arena_;
  Arena& arena_;
};

}  // namespace quorate::http
