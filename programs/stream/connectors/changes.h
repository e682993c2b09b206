// SPDX-License-Identifier: Apache-2.0
// Changes: turns the messages of a changing table into plain objects of JSON, one for each row. An
// object that deletes its key has the field "_deleted": true.
//
//   upsert     {"id":1,"n":2}                                    as it is
//              the same with the key 1 in Kafka                  {"id":1,"n":2}
//              no value, and the key 1                           {"id":1,"_deleted":true}
//   debezium   {"op":"d","before":{"id":1}}                      {"id":1,"_deleted":true}
//              {"op":"u","before":{"id":1},"after":{"id":2}}     that, and {"id":2}
//
// The key of a message in Kafka wins over the fields of its value, because a tombstone has only the
// key, and must find the same row.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/connectors/json.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

class Changes {
 public:
  explicit Changes(const kernel::Table& table);

  // Appends no object, one, or two. An empty value is a tombstone; an empty key is none.
  [[nodiscard]] Status add(std::string_view key, std::string_view value,
                           std::vector<std::string>& objects);

 private:
  using Fields = std::vector<JsonFields::Member>;
  using Key = std::vector<std::string>;  // a value in JSON for each of key_; empty: unknown

  [[nodiscard]] Status add_event(std::string_view value, std::vector<std::string>& objects);
  // Removes the envelope of Kafka Connect, {"schema": ..., "payload": ...}, if there is one.
  [[nodiscard]] std::string_view payload_of(std::string_view text);
  [[nodiscard]] Key key_in(const Fields& fields) const;
  [[nodiscard]] Key key_of_message(std::string_view key);
  // The fields, in which the key is replaced unless that is empty.
  [[nodiscard]] std::string object_of(const Fields& fields, const Key& key, bool deletes) const;

  const bool is_debezium_;
  const bool has_keys_;           // its messages
  std::vector<std::string> key_;  // the columns of the key that are not computed
  bool is_text_key_ = false;      // the first one
  JsonFields json_;
};

}  // namespace quorate::stream
