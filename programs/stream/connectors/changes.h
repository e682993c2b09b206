// SPDX-License-Identifier: Apache-2.0
// Changes: converts the messages of a changing table into flat JSON objects, one per row. An object
// that deletes its key has the field "_deleted": true.
//
//   upsert     {"id":1,"n":2}                                    as it is
//              the same with the key 1 in Kafka                  {"id":1,"n":2}
//              no value, and the key 1                           {"id":1,"_deleted":true}
//   debezium   {"op":"d","before":{"id":1}}                      {"id":1,"_deleted":true}
//              {"op":"u","before":{"id":1},"after":{"id":2}}     that, and {"id":2}
//
// The key of a Kafka message overrides the key fields in its value. A tombstone has only the
// message key, and must identify the same row.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/connectors/json.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

class Changes {
 public:
  // With `dates_deletions`, a deletion of Debezium gets the time of its commit as its event time.
  // The event itself only has the time of the row that it deletes.
  Changes(const kernel::Table& table, bool dates_deletions);

  // Appends zero, one or two objects. An empty `value` is a tombstone. An empty `key` means that
  // the message has none.
  [[nodiscard]] Status add(std::string_view key, std::string_view value,
                           std::vector<std::string>& objects);

 private:
  using Fields = std::vector<JsonFields::Member>;
  using Key = std::vector<std::string>;  // a JSON value for each column of key_; empty if unknown

  [[nodiscard]] Status add_event(std::string_view value, std::vector<std::string>& objects);
  // Removes the envelope of Kafka Connect, {"schema": ..., "payload": ...}, if there is one.
  [[nodiscard]] std::string_view payload_of(std::string_view text);
  [[nodiscard]] std::string deletion_of(Fields before, const Fields& event);
  [[nodiscard]] Key key_in(const Fields& fields) const;
  [[nodiscard]] Key key_of_message(std::string_view key);
  // Builds an object from the fields. Unless `key` is empty, it replaces their key columns.
  [[nodiscard]] std::string object_of(const Fields& fields, const Key& key, bool deletes) const;

  const bool is_debezium_;
  const bool has_keys_;               // true for Kafka, whose messages have keys
  std::vector<std::string> key_;      // the PRIMARY KEY columns; empty if one of them is computed
  std::vector<std::string> columns_;  // all columns that are not computed
  const std::string dated_column_;    // the event time if deletions are dated, or else empty
  const std::string time_form_;       // the option `timestamps`
  bool is_text_key_ = false;          // the first key column is a VARCHAR
  JsonFields json_;
};

}  // namespace quorate::stream
