// SPDX-License-Identifier: Apache-2.0
// ChangelogDecoder: converts the messages of a changelog (upserts or Debezium events) into flat
// JSON objects, one per row. An object that deletes its key has the field "_deleted": true.
//
//   upsert     {"id":1,"n":2}                                    unchanged
//              the same with the key 1 in Kafka                  {"id":1,"n":2}
//              no value, and the key 1                           {"id":1,"_deleted":true}
//   debezium   {"op":"d","before":{"id":1}}                      {"id":1,"_deleted":true}
//              {"op":"u","before":{"id":1},"after":{"id":2}}     a deletion of 1, then {"id":2}
//
// The key of a Kafka message, if present, overrides the key fields in the message's value. A later
// tombstone has only the message key, and must refer to the same row.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/connectors/json.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

class ChangelogDecoder {
 public:
  // If `deletions_use_commit_time` is true, a Debezium delete event gets its commit time as its
  // event time. Otherwise the deletion would have the old timestamp of the row that it deletes.
  ChangelogDecoder(const kernel::ConnectorTable& table, bool deletions_use_commit_time);

  // Converts one message into up to two rows, and appends them to `objects` as JSON. An empty
  // `value` is a tombstone. `key` is empty if the message has no key.
  [[nodiscard]] Status add(std::string_view key, std::string_view value,
                           std::vector<std::string>& objects);

 private:
  using Fields = std::vector<JsonFieldCompleter::Member>;
  // A JSON value for each column of key_columns_; empty if unknown.
  using Key = std::vector<std::string>;

  [[nodiscard]] Status add_debezium_event(std::string_view value,
                                          std::vector<std::string>& objects);
  // Removes the envelope of Kafka Connect, {"schema": ..., "payload": ...}, if there is one.
  [[nodiscard]] std::string_view payload_of(std::string_view text);
  [[nodiscard]] std::string build_deletion(Fields before, const Fields& event);
  [[nodiscard]] Key extract_key(const Fields& fields) const;
  [[nodiscard]] Key key_of_message(std::string_view key);
  // Builds a JSON object from `fields`. A non-empty `key` overrides the values of the key columns.
  [[nodiscard]] std::string build_object(const Fields& fields, const Key& key,
                                         bool is_deletion) const;

  const bool is_debezium_;
  const bool has_keys_;  // true for Kafka, whose messages have keys
  // The PRIMARY KEY columns; empty if one of them is computed.
  std::vector<std::string> key_columns_;
  std::vector<std::string> columns_;  // all columns that are not computed
  // The event time column into which the commit time of a deletion is written. Empty if deletions
  // keep the timestamp of the deleted row.
  const std::string deletion_time_column_;
  const std::string time_format_;  // the option `timestamps`
  bool is_text_key_ = false;       // the first key column is a VARCHAR
  JsonFieldCompleter json_;
};

}  // namespace quorate::stream
