// SPDX-License-Identifier: Apache-2.0
// KeyQueryExecutor: the queries on keys, indexes and changes. It changes nothing, and owns the
// decompressed values that its answers point to.
//
// A scan reads at most one page of records. Expired records count towards that limit.
#pragma once

#include <deque>
#include <string>
#include <string_view>
#include <vector>

#include "kv/machine/key_store.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"

namespace quorate::kv {

class KeyQueryExecutor {
 public:
  explicit KeyQueryExecutor(const KeyStore& keys) : keys_(keys) {}

  // Begins a query, and invalidates the values decompressed for earlier ones.
  void begin_query() const { decompressed_.clear(); }
  Answer answer(const Get& query, Stamp now) const;
  Answer answer(const GetMany& query, Stamp now) const;
  Answer answer(const Scan& query, Stamp now) const;
  Answer answer(const Changes& query, Stamp now) const;
  Answer answer(const ReadChangeFeed& query, Stamp now) const;
  Answer answer(const Stats& query, Stamp now) const;
  Answer answer(const Find& query, Stamp now) const;
  Answer answer(const Indexes& query, Stamp now) const;
  // These implement the functions of State that have the same names, and are documented there.
  [[nodiscard]] Item get(KeyspaceId keyspace, std::string_view key, Stamp now) const;
  [[nodiscard]] Item get_keeping_earlier_values(const Get& query, Stamp now) const;
  [[nodiscard]] bool is_dropped(KeyspaceId keyspace) const;
  // Predicts, without reading from the disk, the keys whose values a query will read.
  [[nodiscard]] std::vector<std::string> table_keys_read_by(const Query& query, Stamp now) const;

 private:
  // Converts a record to an Item, decompressing the value if it is wanted.
  [[nodiscard]] Item to_item(const KeyRecord& record, bool with_value) const;
  [[nodiscard]] Status check_resume_revision(const ChangeHistory& source, Revision after) const;
  [[nodiscard]] const ChangeHistory& history() const { return keys_.sequencer().history(); }
  [[nodiscard]] Revision revision() const { return keys_.sequencer().revision(); }

  const KeyStore& keys_;
  mutable std::deque<std::string> decompressed_;
};

}  // namespace quorate::kv
