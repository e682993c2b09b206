// SPDX-License-Identifier: Apache-2.0
// AggregateHashTable: the states of aggregate functions by key. They live in a hash table while
// rows arrive, and are exported as columns for saving or merging.
//
// A large table can be merged into others part by part. Groups are partitioned by hash, so a group
// is in the same part of every table, and the hash table of one part fits into the CPU caches.
#pragma once

#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

class AggregateHashTable {
 public:
  using Collections = duckdb::vector<duckdb::unique_ptr<duckdb::ColumnDataCollection>>;
  using Types = duckdb::vector<duckdb::LogicalType>;

  // The first `group_key_count` of `keys` are the GROUP BY columns. In the table of a DISTINCT
  // aggregate, the aggregate's arguments follow as further keys, so that each value is stored once
  // per group.
  AggregateHashTable(duckdb::ClientContext& context, Types keys, size_t group_key_count,
                     Types arguments,
                     const std::vector<duckdb::BoundAggregateExpression*>& functions)
      : context_(context),
        key_types_(std::move(keys)),
        group_key_count_(group_key_count),
        argument_types_(std::move(arguments)),
        functions_(functions.begin(), functions.end()) {}

  // Sets the expected number of groups, which avoids rehashing.
  void reserve(size_t groups) { expected_groups_ = groups; }

  // Aggregates the rows. `functions` are the indexes of the aggregates to update.
  void push(duckdb::DataChunk& keys, duckdb::DataChunk& arguments,
            const duckdb::unsafe_vector<duckdb::idx_t>& functions);
  // Creates the groups for these keys without aggregating a row.
  void ensure_groups(duckdb::DataChunk& keys);

  // Moves all groups from the hash table into columnar ("exported") form, in which they can be
  // saved or merged, and returns them. They still belong to this table.
  [[nodiscard]] const Collections& export_groups();
  [[nodiscard]] Types exported_types();
  // Like export_groups(), but partitioned into GroupByState::kPartitionCount collections. The table
  // stays partitioned from now on.
  const Collections& export_partitions();
  // Copies rows in the format of export_groups() into this table. Unlike combine(), this may
  // postpone merging the rows that have equal keys.
  void import(const duckdb::ColumnDataCollection& rows);
  // Merges aggregate states in the format of export_groups() directly into the hash table.
  void combine(duckdb::DataChunk& rows);
  // Merges a copy of the hash partitions [first, end) of `other` into this table.
  void merge(AggregateHashTable& other, size_t first, size_t end);
  // Moves all groups of `other` into this table.
  void absorb(AggregateHashTable& other);

  // Merges all exported groups back into the hash table. scan() does this implicitly.
  void reload_exported();
  // scan() calls visit(keys, values) for all groups, and stops early if `visit` returns false.
  using Visitor = std::function<bool(duckdb::DataChunk& keys, duckdb::DataChunk& values)>;
  void scan(const Types& result_types, const Visitor& visit);

  [[nodiscard]] size_t group_count() const { return table_ ? table_->Count() : 0; }
  // The number of groups in the hash table plus those in columnar form (see export_groups()). A key
  // may be counted more than once.
  [[nodiscard]] size_t rows() const { return group_count() + exported_rows(); }
  [[nodiscard]] size_t bytes() const;
  [[nodiscard]] bool empty() const { return rows() == 0; }

 private:
  using HashTable = duckdb::GroupedAggregateHashTable;

  void ensure_table(size_t expected_groups = 0);
  [[nodiscard]] bool is_partitioned() const {
    return exported_.size() == GroupByState::kPartitionCount;
  }
  [[nodiscard]] size_t exported_rows() const;
  void export_table();
  [[nodiscard]] duckdb::unique_ptr<duckdb::ColumnDataCollection> export_states(
      HashTable& table) const;
  void add_partitioned(const duckdb::ColumnDataCollection& rows);
  void merge_exported();
  void combine(const duckdb::ColumnDataCollection& rows);
  void combine_states(const duckdb::AggregateObject& function,
                      const duckdb::AggregateStateLayout& layout,
                      const duckdb::Vector& state_column, size_t count, duckdb::Vector& targets);

  duckdb::ClientContext& context_;
  const Types key_types_;
  const size_t group_key_count_;
  const Types argument_types_;
  const duckdb::vector<duckdb::BoundAggregateExpression*> functions_;
  duckdb::unique_ptr<HashTable> table_;
  // The older groups, which were moved out of table_ into columnar form. There is one collection,
  // or one per part after export_partitions() was called.
  Collections exported_;
  size_t merged_rows_ = 0;  // size of exported_ when it last had no duplicate keys
  size_t expected_groups_ = 0;
  std::vector<duckdb::data_t> states_;  // a buffer that combine_states() reuses
};

}  // namespace quorate::stream::kernel
