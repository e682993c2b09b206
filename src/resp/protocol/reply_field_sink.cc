// SPDX-License-Identifier: Apache-2.0
#include "resp/protocol/reply_field_sink.h"

#include <string>
#include <utility>

#include "verb/form.h"

namespace quorate::resp {

using verb::Field;

namespace {

// Finds the cursor for the next page. The cursor is the first field of this page's last item.
class NextCursorFinder final : public verb::NullFieldSink {
 public:
  void begin_object(const Field&) override { is_first_field_ = true; }
  void text(const Field&, std::string_view value) override {
    if (std::exchange(is_first_field_, false)) {
      last_cursor_ = value;
    }
  }
  void flag(const Field& field, bool value) override {
    if (field.name == "more") {
      has_more_ = value;
    }
  }
  [[nodiscard]] std::string_view next_cursor() const {
    return has_more_ ? last_cursor_ : std::string_view();
  }

 private:
  std::string_view last_cursor_;
  bool is_first_field_ = false;
  bool has_more_ = false;
};

}  // namespace

void ReplyFieldSink::write_page(const verb::AnyAnswerRef& answer, std::string_view list,
                                ReplyWriter& reply) {
  NextCursorFinder cursor_finder;
  answer.print(cursor_finder);
  reply.array(2);
  reply.bulk(cursor_finder.next_cursor());
  write(answer, list, reply);
}

void ReplyFieldSink::write(const verb::AnyAnswerRef& answer, std::string_view only_field,
                           ReplyWriter& reply) {
  if (only_field == "ok") {
    reply.ok();
    return;
  }
  ReplyFieldSink sink(only_field, reply);
  sink.push_level();
  answer.print(sink);
  if (only_field.empty()) {
    sink.close_map();
  } else {
    sink.erase_unwanted_field();
  }
}

// Some commands reply with only one field of their result (`only_field_`). The other top-level
// fields are first written as usual and then removed here, so that the functions that write a field
// need no special case.
void ReplyFieldSink::erase_unwanted_field() {
  if (unwanted_offset_ != kNone) {
    reply_.out().resize(unwanted_offset_);
    unwanted_offset_ = kNone;
  }
}

void ReplyFieldSink::begin_field(const Field& field, std::string_view suffix) {
  if (levels_.size() == 1 && !only_field_.empty()) {
    erase_unwanted_field();
    unwanted_offset_ = field.name == only_field_ ? kNone : reply_.out().size();
  } else if (!field.name.empty()) {
    ++levels_.back().fields;
    reply_.bulk(std::string(field.name) + std::string(suffix));
  }
}

void ReplyFieldSink::text(const Field& field, std::string_view value) {
  begin_field(field);
  reply_.bulk(value);
}

void ReplyFieldSink::number(const Field& field, uint64_t value) {
  begin_field(field);
  reply_.integer(static_cast<int64_t>(value));
}

void ReplyFieldSink::duration(const Field& field, Duration value) {
  begin_field(field, "_ms");
  reply_.integer(value.millis());
}

void ReplyFieldSink::stamp(const Field& field, Stamp value) {
  begin_field(field, "_ms");
  if (value == Stamp::never()) {
    reply_.null();
  } else {
    reply_.integer(value.millis());
  }
}

void ReplyFieldSink::begin_list(const Field& field, size_t size) {
  begin_field(field);
  reply_.array(size);
  push_level();
}

void ReplyFieldSink::begin_pairs(const Field& field, size_t size) {
  begin_field(field);
  reply_.map(size);
  push_level();
}

void ReplyFieldSink::begin_object(const Field& field) {
  is_flattened_.push_back(!field.name.empty());
  if (!is_flattened_.back()) {
    begin_field(field);
    push_level();
  }
}

void ReplyFieldSink::end_object() {
  if (!is_flattened_.back()) {
    close_map();
  }
  is_flattened_.pop_back();
}

void ReplyFieldSink::close_map() {
  const OpenObject level = levels_.back();
  levels_.pop_back();
  std::string head;
  ReplyWriter(head, reply_.protocol()).map(level.fields);
  reply_.out().insert(level.begin, head);
}

}  // namespace quorate::resp
