// SPDX-License-Identifier: Apache-2.0
// QuietSink: for code that wants a few fields of an answer. It ignores all others.
#pragma once

#include <string_view>

#include "verb/form.h"

namespace quorate::verb {

class QuietSink : public FieldSink {
 public:
  void text(const Field&, std::string_view) override {}
  void number(const Field&, uint64_t) override {}
  void duration(const Field&, Duration) override {}
  void stamp(const Field&, Stamp) override {}
  void flag(const Field&, bool) override {}
  void begin_list(const Field&, size_t) override {}
  void end_list() override {}
  void begin_object(const Field&) override {}
  void end_object() override {}
  void begin_pairs(const Field&, size_t) override {}
  void end_pairs() override {}
  [[nodiscard]] bool omits() const override { return false; }
};

}  // namespace quorate::verb
