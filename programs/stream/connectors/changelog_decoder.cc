// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/changelog_decoder.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "programs/stream/connectors/json.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"

namespace quorate::stream {
namespace {

// Returns the raw JSON value of a field, or "" if it is missing or null.
std::string_view value_of(const std::vector<JsonFieldCompleter::Member>& fields,
                          const std::string& name) {
  std::vector<std::string> names;
  for (const JsonFieldCompleter::Member& field : fields) {
    names.push_back(field.name);
  }
  const size_t found = find_name(name, names).index;
  if (found == ColumnMatch::kNone || fields[found].value == "null") {
    return "";
  }
  return fields[found].value;
}

// Returns true for the placeholder that Debezium sends instead of a large (TOAST) Postgres value
// that an update has not changed. For binary columns, the placeholder is encoded in base64.
bool is_toast_placeholder(std::string_view value) {
  return value.contains("\"__debezium_unavailable_value\"") ||
         value == "\"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==\"";
}

// Converts milliseconds since 1970 to a JSON value. `format` is the time format, such as "ms", that
// the table's `timestamps` option selects.
std::string json_time(int64_t millis, const std::string& format) {
  const std::string fraction = "." + std::to_string(1'000 + millis % 1'000).substr(1);
  if (format == "s" || format == "ms" || format == "us") {
    if (format == "s") {
      return std::to_string(millis / 1'000) + fraction;
    }
    return std::to_string(millis) + (format == "us" ? "000" : "");
  }
  return json_string(format_utc(millis / 1'000, "%F %T") + fraction);
}

Status invalid_change_error(const std::string& reason) {
  return Status(Code::kInvalidArgument, reason);
}

}  // namespace

ChangelogDecoder::ChangelogDecoder(const kernel::ConnectorTable& table,
                                   bool deletions_use_commit_time)
    : is_debezium_(option(table, "format") == "debezium"),
      has_keys_(is_in_kafka(table)),
      deletion_time_column_(deletions_use_commit_time ? table.event_time : ""),
      time_format_(timestamp_format(table)) {
  for (const kernel::ColumnSpec& column : without_computed(table).columns) {
    columns_.push_back(column.name);
    if (std::ranges::contains(table.key, column.name)) {
      if (key_columns_.empty()) {
        is_text_key_ = column.type == "VARCHAR";
      }
      key_columns_.push_back(column.name);
    }
  }
  // The key of a Kafka message is normally copied into the PRIMARY KEY columns. Copy nothing if a
  // PRIMARY KEY column is computed: that column must get its value from its expression.
  if (key_columns_.size() < table.key.size()) {
    key_columns_.clear();
  }
}

Status ChangelogDecoder::add(std::string_view key, std::string_view value,
                             std::vector<std::string>& objects) {
  if (is_debezium_) {
    value = payload_of(value);
    if (!value.empty() && value != "null") {
      return add_debezium_event(value, objects);
    }
    // A tombstone (a message without a value) normally follows a Debezium delete event. Treat it as
    // a deletion too, because Kafka's log compaction may have removed that event.
    const Key message_key = key_of_message(key);
    if (!message_key.empty()) {
      objects.push_back(build_object({}, message_key, true));
    }
    return Status::success();
  }
  const Key message_key = key_of_message(key);
  Fields fields;
  if (!value.empty() && !json_.split(value, fields)) {
    return invalid_change_error("the line is not a JSON object");
  }
  const std::string_view deleted_flag = value_of(fields, kernel::kDeletedColumn);
  if (!deleted_flag.empty() && deleted_flag != "true" && deleted_flag != "false") {
    return invalid_change_error("the field _deleted must be true or false");
  }
  objects.push_back(
      build_object(fields, message_key, (value.empty() && has_keys_) || deleted_flag == "true"));
  return Status::success();
}

Status ChangelogDecoder::add_debezium_event(std::string_view value,
                                            std::vector<std::string>& objects) {
  Fields event;
  if (!json_.split(value, event) || value_of(event, "op").empty()) {
    return invalid_change_error(
        "the line is not a Debezium change event with op, before and after");
  }
  const std::string_view op = value_of(event, "op");
  Fields before;
  Fields after;
  const bool has_before = json_.split(value_of(event, "before"), before);
  if (op == "\"d\"") {
    if (!has_before) {
      return invalid_change_error("a deletion must have the row in the field 'before'");
    }
    objects.push_back(build_deletion(before, event));
    return Status::success();
  }
  if (op != "\"c\"" && op != "\"r\"" && op != "\"u\"") {
    return invalid_change_error(str_format(
        "the operation {} is not supported: only c, r, u and d are", escape_if_binary(op)));
  }
  if (!json_.split(value_of(event, "after"), after)) {
    return invalid_change_error("the event must have the row in the field 'after'");
  }
  for (const JsonFieldCompleter::Member& field : after) {
    if (is_toast_placeholder(field.value) &&
        find_name(field.name, columns_).index != ColumnMatch::kNone) {
      return invalid_change_error(
          str_format("the event lacks the unchanged value of {}. In Postgres, set REPLICA IDENTITY "
                     "FULL for the table",
                     field.name));
    }
  }
  // An update that changes the key also deletes the old key.
  if (const Key old_key = extract_key(before); !old_key.empty() && old_key != extract_key(after)) {
    objects.push_back(build_deletion(before, event));
  }
  objects.push_back(build_object(after, {}, false));
  return Status::success();
}

std::string ChangelogDecoder::build_deletion(Fields before, const Fields& event) {
  if (deletion_time_column_.empty()) {
    return build_object(before, {}, true);
  }
  std::erase_if(before, [this](const JsonFieldCompleter::Member& field) {
    return lower_case(field.name) == lower_case(deletion_time_column_);
  });
  Fields source;
  const bool has_commit_time =
      json_.split(value_of(event, "source"), source) && !value_of(source, "ts_ms").empty();
  std::string time;
  if (int64_t millis = 0;
      parse_whole_number(value_of(has_commit_time ? source : event, "ts_ms"), millis)) {
    time = json_time(millis, time_format_);
    before.push_back({deletion_time_column_, time});
  }
  return build_object(before, {}, true);
}

std::string_view ChangelogDecoder::payload_of(std::string_view text) {
  Fields fields;
  const auto has_field = [&fields](std::string_view name) {
    return std::ranges::any_of(fields, [name](const auto& field) { return field.name == name; });
  };
  const bool is_envelope = text.contains("\"payload\"") && json_.split(text, fields) &&
                           fields.size() == 2 && has_field("schema") && has_field("payload");
  if (is_envelope) {
    return value_of(fields, "payload");
  }
  return text;
}

ChangelogDecoder::Key ChangelogDecoder::extract_key(const Fields& fields) const {
  Key key;
  for (const std::string& column : key_columns_) {
    if (key.emplace_back(value_of(fields, column)).empty()) {
      return {};
    }
  }
  return key;
}

// Parses the key of a Kafka message. The key may be a JSON object with the PRIMARY KEY columns. If
// there is only one such column, the key may also be its bare value, as JSON or plain text.
ChangelogDecoder::Key ChangelogDecoder::key_of_message(std::string_view key) {
  key = has_keys_ ? payload_of(key) : "";
  Fields fields;
  if (Key message_key = json_.split(key, fields) ? extract_key(fields) : Key();
      !message_key.empty()) {
    return message_key;
  }
  if (key.empty() || key_columns_.size() != 1 || is_debezium_) {
    return {};
  }
  int64_t number = 0;
  if (!is_text_key_ && parse_whole_number(key, number)) {
    return {std::to_string(number)};
  }
  std::deque<std::string> unescaped;
  JsonScanner scanner(key, unescaped);
  std::string_view text;
  const bool is_json =
      scanner.consume_exactly("\"") && scanner.read_string(text) && scanner.is_at_end();
  return {json_string(escape_if_binary(is_json ? text : key))};
}

std::string ChangelogDecoder::build_object(const Fields& fields, const Key& key,
                                           bool is_deletion) const {
  std::string object = is_deletion ? R"({"_deleted":true)" : R"({"_deleted":false)";
  for (size_t i = 0; i < key.size(); ++i) {
    object += "," + json_string(key_columns_[i]) + ":" + key[i];
  }
  for (const JsonFieldCompleter::Member& field : fields) {
    const bool is_replaced = field.name == kernel::kDeletedColumn ||
                             (!key.empty() && find_name(field.name, key_columns_).is_exact);
    if (!is_replaced) {
      object.append(",").append(json_string(field.name)).append(":").append(field.value);
    }
  }
  return object + "}";
}

}  // namespace quorate::stream
