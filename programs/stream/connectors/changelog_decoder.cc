// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/changelog_decoder.h"

#include <algorithm>
#include <ctime>

#include "base/text.h"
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
  const size_t found = find_name(name, names).number;
  if (found == ColumnMatch::kNone || fields[found].value == "null") {
    return "";
  }
  return fields[found].value;
}

// Returns true for the placeholder that Debezium sends instead of a large (TOAST) Postgres value
// that an update has not changed. For binary columns, the placeholder is encoded in base64.
bool is_unavailable(std::string_view value) {
  return value.find("\"__debezium_unavailable_value\"") != std::string_view::npos ||
         value == "\"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==\"";
}

// Converts milliseconds since 1970 to a JSON value. `form` is the time format, such as "ms", that
// the table's `timestamps` option selects.
std::string json_time(int64_t millis, const std::string& form) {
  const std::string fraction = "." + std::to_string(1'000 + millis % 1'000).substr(1);
  if (form == "s" || form == "ms" || form == "us") {
    if (form == "s") {
      return std::to_string(millis / 1'000) + fraction;
    }
    return std::to_string(millis) + (form == "us" ? "000" : "");
  }
  const std::time_t seconds = millis / 1'000;
  std::tm parts = {};
  char text[64] = {};
  (void)::gmtime_r(&seconds, &parts);
  (void)std::strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S", &parts);
  return json_text(text + fraction);
}

Status no_change(const std::string& why) { return Status(Code::kInvalidArgument, why); }

}  // namespace

ChangelogDecoder::ChangelogDecoder(const kernel::ConnectorTable& table, bool dates_deletions)
    : is_debezium_(option(table, "format") == "debezium"),
      has_keys_(is_in_kafka(table)),
      dated_column_(dates_deletions ? table.event_time : ""),
      time_form_(timestamps_of(table)) {
  for (const kernel::ColumnSpec& column : read_table(table).columns) {
    columns_.push_back(column.name);
    if (std::find(table.key.begin(), table.key.end(), column.name) != table.key.end()) {
      if (key_.empty()) {
        is_text_key_ = column.type == "VARCHAR";
      }
      key_.push_back(column.name);
    }
  }
  // The key of a Kafka message is normally copied into the PRIMARY KEY columns. Copy nothing if a
  // PRIMARY KEY column is computed: that column must get its value from its expression.
  if (key_.size() < table.key.size()) {
    key_.clear();
  }
}

Status ChangelogDecoder::add(std::string_view key, std::string_view value,
                             std::vector<std::string>& objects) {
  if (is_debezium_) {
    value = payload_of(value);
    if (!value.empty() && value != "null") {
      return add_event(value, objects);
    }
    // A tombstone (a message without a value) normally follows a Debezium delete event. Treat it as
    // a deletion too, because Kafka's log compaction may have removed that event.
    const Key known = key_of_message(key);
    if (!known.empty()) {
      objects.push_back(object_of({}, known, true));
    }
    return Status::success();
  }
  const Key known = key_of_message(key);
  Fields fields;
  if (!value.empty() && !json_.split(value, fields)) {
    return no_change("the line is not a JSON object");
  }
  const std::string_view mark = value_of(fields, kernel::kDeleted);
  if (!mark.empty() && mark != "true" && mark != "false") {
    return no_change("the field _deleted must be true or false");
  }
  objects.push_back(object_of(fields, known, (value.empty() && has_keys_) || mark == "true"));
  return Status::success();
}

Status ChangelogDecoder::add_event(std::string_view value, std::vector<std::string>& objects) {
  Fields event;
  if (!json_.split(value, event) || value_of(event, "op").empty()) {
    return no_change("the line is not a Debezium change event with op, before and after");
  }
  const std::string_view op = value_of(event, "op");
  Fields before;
  Fields after;
  const bool has_before = json_.split(value_of(event, "before"), before);
  if (op == "\"d\"") {
    if (!has_before) {
      return no_change("a deletion must have the row in the field 'before'");
    }
    objects.push_back(deletion_of(before, event));
    return Status::success();
  }
  if (op != "\"c\"" && op != "\"r\"" && op != "\"u\"") {
    return no_change("the operation " + as_text(op) + " is not supported: only c, r, u and d are");
  }
  if (!json_.split(value_of(event, "after"), after)) {
    return no_change("the event must have the row in the field 'after'");
  }
  for (const JsonFieldCompleter::Member& field : after) {
    if (is_unavailable(field.value) &&
        find_name(field.name, columns_).number != ColumnMatch::kNone) {
      return no_change("the event lacks the unchanged value of " + field.name +
                       ". In Postgres, set REPLICA IDENTITY FULL for the table");
    }
  }
  // An update that changes the key also deletes the old key.
  if (const Key old = key_in(before); !old.empty() && old != key_in(after)) {
    objects.push_back(deletion_of(before, event));
  }
  objects.push_back(object_of(after, {}, false));
  return Status::success();
}

std::string ChangelogDecoder::deletion_of(Fields before, const Fields& event) {
  if (dated_column_.empty()) {
    return object_of(before, {}, true);
  }
  std::erase_if(before, [this](const JsonFieldCompleter::Member& field) {
    return lower_case(field.name) == lower_case(dated_column_);
  });
  Fields source;
  const bool has_commit =
      json_.split(value_of(event, "source"), source) && !value_of(source, "ts_ms").empty();
  std::string time;
  if (int64_t millis = 0; read_whole(value_of(has_commit ? source : event, "ts_ms"), millis)) {
    time = json_time(millis, time_form_);
    before.push_back({dated_column_, time});
  }
  return object_of(before, {}, true);
}

std::string_view ChangelogDecoder::payload_of(std::string_view text) {
  Fields fields;
  const auto has = [&fields](std::string_view name) {
    return std::ranges::any_of(fields, [name](const auto& field) { return field.name == name; });
  };
  const bool is_envelope = text.find("\"payload\"") != std::string_view::npos &&
                           json_.split(text, fields) && fields.size() == 2 && has("schema") &&
                           has("payload");
  if (is_envelope) {
    return value_of(fields, "payload");
  }
  return text;
}

ChangelogDecoder::Key ChangelogDecoder::key_in(const Fields& fields) const {
  Key key;
  for (const std::string& column : key_) {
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
  if (Key known = json_.split(key, fields) ? key_in(fields) : Key(); !known.empty()) {
    return known;
  }
  if (key.empty() || key_.size() != 1 || is_debezium_) {
    return {};
  }
  int64_t number = 0;
  if (!is_text_key_ && read_whole(key, number)) {
    return {std::to_string(number)};
  }
  std::deque<std::string> unescaped;
  JsonScanner scanner(key, unescaped);
  std::string_view text;
  const bool is_json = scanner.take_exactly("\"") && scanner.read_text(text) && scanner.is_at_end();
  return {json_text(as_text(is_json ? text : key))};
}

std::string ChangelogDecoder::object_of(const Fields& fields, const Key& key, bool deletes) const {
  std::string object = deletes ? R"({"_deleted":true)" : R"({"_deleted":false)";
  for (size_t i = 0; i < key.size(); ++i) {
    object += "," + json_text(key_[i]) + ":" + key[i];
  }
  for (const JsonFieldCompleter::Member& field : fields) {
    const bool is_replaced =
        field.name == kernel::kDeleted || (!key.empty() && find_name(field.name, key_).is_exact);
    if (!is_replaced) {
      object.append(",").append(json_text(field.name)).append(":").append(field.value);
    }
  }
  return object + "}";
}

}  // namespace quorate::stream
