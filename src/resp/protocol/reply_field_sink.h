// SPDX-License-Identifier: Apache-2.0
// ReplyFieldSink: encodes the result of a service's command, such as QUEUE.EXTEND, as a RESP map.
// If the command's Verb::reply_field names a field, only that field is sent. The fields of nested
// structs are flattened into the map. Fields with default values are included, because clients look
// them up by name. Durations and timestamps are in milliseconds, and their field names end in
// "_ms".
#pragma once

#include <string_view>
#include <vector>

#include "redis/wire/reply.h"
#include "resp/protocol/parser.h"
#include "verb/any_api.h"

namespace quorate::resp {

class ReplyFieldSink final : public verb::FieldSink {
 public:
  // Writes the answer. If `only_field` is not empty, it writes only the field with that name.
  static void write(const verb::AnyAnswerRef& answer, std::string_view only_field,
                    ReplyWriter& reply);

  // Writes a page in the format of SCAN: the cursor of the next page (empty if there is none), and
  // the items of the answer's field `list`.
  static void write_page(const verb::AnyAnswerRef& answer, std::string_view list,
                         ReplyWriter& reply);

  void text(const verb::Field& field, std::string_view value) override;
  void number(const verb::Field& field, uint64_t value) override;
  void duration(const verb::Field& field, Duration value) override;
  void stamp(const verb::Field& field, Stamp value) override;
  void flag(const verb::Field& field, bool value) override { number(field, value ? 1 : 0); }
  void begin_list(const verb::Field& field, size_t size) override;
  void end_list() override { pop_level(); }
  void begin_object(const verb::Field& field) override;
  void end_object() override;
  void begin_pairs(const verb::Field& field, size_t size) override;
  void end_pairs() override { pop_level(); }
  [[nodiscard]] bool omits_defaults() const override { return false; }

 private:
  // An object that is being written. A RESP map starts with its number of fields, so the header is
  // inserted only when the object ends.
  struct OpenObject {
    size_t begin = 0;  // the offset of its first field in the reply
    size_t fields = 0;
  };

  ReplyFieldSink(std::string_view only_field, ReplyWriter& reply)
      : only_field_(only_field), reply_(reply) {}

  void begin_field(const verb::Field& field, std::string_view suffix = {});
  void push_level() { levels_.push_back({reply_.out().size(), 0}); }
  void pop_level() { levels_.pop_back(); }
  void close_map();
  void erase_unwanted_field();

  const std::string_view only_field_;  // the name of a top-level field; empty for all fields
  ReplyWriter& reply_;
  std::vector<OpenObject> levels_;
  std::vector<bool> is_flattened_;  // for each open object, whether it is flattened into its parent
  // If only one field is wanted (`only_field_`), other top-level fields are written and then
  // removed. This is the offset of the field to remove next, or kNone.
  size_t unwanted_offset_ = kNone;
  static constexpr size_t kNone = SIZE_MAX;
};

}  // namespace quorate::resp
