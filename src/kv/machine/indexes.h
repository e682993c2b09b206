// SPDX-License-Identifier: Apache-2.0
// SecondaryIndexes: the indexes on JSON fields, for all keyspaces of a Raft group. Every write of a
// key updates them. Building and dropping an index happen incrementally, in the background.
//
// An entry is a record with an empty value, whose key is (index number, encoded value, key). Every
// write updates its entries at once, even while the index is being built. So the build only adds
// missing entries and needs no lock against writers.
//
// Invariants:
//   1. A ready index has one entry for each key whose JSON has a value to index, and no others.
//   2. An index is in memory if and only if its definition is in the table. So a replica that
//      restores a snapshot in the middle of a build or a drop behaves like the other replicas.
#pragma once

#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "kv/machine/change_cost.h"
#include "kv/machine/record.h"
#include "state/table.h"

namespace quorate::kv {

class SecondaryIndexes {
 public:
  struct Index {
    std::string name;
    IndexRecord record;
    uint64_t entry_count = 0;  // derived from the table
  };

  explicit SecondaryIndexes(Table& table) : table_(table) {}

  // Sets the yielder of the current command, or null. Parsing a document of at least
  // kLargeDocumentBytes is followed by a yield, because a write may parse three of them.
  void set_yielder(state::Yielder* yielder) { yielder_ = yielder; }
  static constexpr size_t kLargeDocumentBytes = 1024 * 1024;
  // The cost of the index entries that were visited or changed, in the unit of KeyStore::work().
  [[nodiscard]] uint64_t work() const { return work_; }
  void reset_work() { work_ = 0; }
  [[nodiscard]] ChangeCost change_cost() const { return change_cost_; }

  // Returns true if the index is new, and false if an identical one exists. If the keyspace is
  // empty (`has_keys` is false), there is nothing to build, and the index is ready at once.
  [[nodiscard]] Result<bool> create(const CreateIndex& command, bool has_keys);
  // Returns false if there is no such index, or it is being dropped already.
  [[nodiscard]] bool drop(const DropIndex& command);
  // drop_all() stops maintaining the indexes of a dropped keyspace. The caller then erases their
  // records from the group's table, and passes the key of each erased record to erase_index().
  void drop_all(KeyspaceId keyspace);
  void erase_index(KeyspaceId keyspace, std::string_view table_key);
  // Does background work on the keyspace's indexes: builds new ones, and removes the entries of
  // dropped or failed ones. Each step decrements `steps_left`. Returns true if no work remains.
  [[nodiscard]] bool run_background_work(KeyspaceId keyspace, Stamp at, uint64_t& steps_left);

  // Updating the indexes takes two calls. plan_updates() computes the changes from the key's old
  // and new value, and must come before the key is changed, because `before` may point into the
  // table. write_planned_updates() applies them afterwards. Pass an empty value for a missing key
  // or a collection. plan_updates() returns the work to charge: the size of both values, once for
  // each index.
  [[nodiscard]] uint64_t plan_updates(KeyspaceId keyspace, std::string_view key,
                                      std::string_view before, std::string_view after);
  void write_planned_updates();

  // Updates the in-memory list of indexes and their entry counts when a table record is added
  // (`sign` is 1) or removed (-1). Called while a snapshot is restored or changes are rolled back.
  // Returns false if the record is malformed.
  [[nodiscard]] bool update_derived_state(const TableKeyParts& parts, std::string_view record,
                                          int64_t sign);
  void clear() { indexes_.clear(); }

  [[nodiscard]] bool empty() const { return indexes_.empty(); }
  // The indexes of a keyspace, in the order of their names.
  [[nodiscard]] std::span<const Index> indexes_of(KeyspaceId keyspace) const;
  // Fails if the index does not exist, is still being built, or has failed.
  [[nodiscard]] Result<const Index*> find_ready(KeyspaceId keyspace, std::string_view name) const;
  [[nodiscard]] bool has_background_work(KeyspaceId keyspace) const;
  [[nodiscard]] std::vector<KeyspaceId> keyspaces() const;
  // Fails if writing `value` to `key` would violate a unique index.
  [[nodiscard]] Status check_unique(KeyspaceId keyspace, std::string_view key,
                                    std::string_view value, Stamp at) const;
  [[nodiscard]] Status check_unique(const PutMany& command, const ApplyContext& context) const;
  // REQUIRES: the keyspace was not dropped.
  void check_invariants(KeyspaceId keyspace) const;

 private:
  struct PlannedUpdate {
    Index* index;
    std::string entry;
    bool is_insert;
  };

  [[nodiscard]] std::span<Index> mutable_indexes_of(KeyspaceId keyspace);
  [[nodiscard]] const Index* find(KeyspaceId keyspace, std::string_view name) const;
  void charge(std::string_view entry) const;
  void put_definition(KeyspaceId keyspace, const Index& index);
  void add_entry(Index& index, const std::string& entry);
  [[nodiscard]] bool is_value_taken(KeyspaceId keyspace, const std::string& prefix,
                                    std::string_view key, Stamp at) const;
  [[nodiscard]] bool build(KeyspaceId keyspace, Index& index, Stamp at, uint64_t& steps_left);
  [[nodiscard]] bool clear_entries(KeyspaceId keyspace, Index& index, uint64_t& steps_left);

  Table& table_;
  std::map<KeyspaceId, std::vector<Index>> indexes_;  // no list is empty
  // The changes from plan_updates() that are not yet written.
  std::vector<PlannedUpdate> planned_updates_;
  state::Yielder* yielder_ = nullptr;
  mutable uint64_t work_ = 0;
  ChangeCost change_cost_;
};

}  // namespace quorate::kv
