// SPDX-License-Identifier: Apache-2.0
// JsonSink: an answer as JSON. Bytes that are no text become "NAME_base64". Durations and stamps
// are milliseconds: "NAME_ms"; a stamp that never comes is null.
#pragma once

#include <string_view>

#include "base/time.h"
#include "http/json.h"
#include "verb/form.h"

namespace quorate::edge::http {

class JsonSink final : public service::FieldSink {
 public:
  enum class Kind : uint8_t { kAnswer, kExample };

  JsonSink(JsonWriter& json, Stamp now, Kind kind = Kind::kAnswer)
      : json_(json), now_(now), kind_(kind) {}

  void text(const service::Field& field, std::string_view value) override;
  void number(const service::Field& field, uint64_t value) override;
  void signed_number(const service::Field& field, int64_t value) override;
  void null(const service::Field& field) override;
  void duration(const service::Field& field, Duration value) override;
  void stamp(const service::Field& field, Stamp value) override;
  void flag(const service::Field& field, bool value) override;
  void begin_list(const service::Field& field, size_t size) override;
  void end_list() override { json_.end_array(); }
  void begin_object(const service::Field& field) override;
  void end_object() override { json_.end_object(); }
  void begin_pairs(const service::Field& field, size_t) override { begin_object(field); }
  void end_pairs() override { end_object(); }
  [[nodiscard]] bool omits() const override { return kind_ == Kind::kAnswer; }
  [[nodiscard]] bool is_example() const override { return kind_ == Kind::kExample; }

 private:
  void name(const service::Field& field);
  void millis(std::string_view name, int64_t value);

  JsonWriter& json_;
  const Stamp now_;
  const Kind kind_;
};

}  // namespace quorate::edge::http
