// SPDX-License-Identifier: Apache-2.0
// JsonSink: an answer as JSON. Bytes that are no text become "NAME_base64". Durations and stamps
// are milliseconds: "NAME_ms"; a stamp that never comes is null.
#pragma once

#include <string_view>

#include "base/time.h"
#include "http/json.h"
#include "verb/form.h"

namespace quorate::http {

class JsonSink final : public verb::FieldSink {
 public:
  enum class Kind : uint8_t { kAnswer, kExample };

  JsonSink(JsonWriter& json, Stamp now, Kind kind = Kind::kAnswer)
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
  [[nodiscard]] bool omits() const override { return kind_ == Kind::kAnswer; }
  [[nodiscard]] bool is_example() const override { return kind_ == Kind::kExample; }

 private:
  void name(const verb::Field& field);
  void millis(std::string_view name, int64_t value);

  JsonWriter& json_;
  const Stamp now_;
  const Kind kind_;
};

}  // namespace quorate::http
