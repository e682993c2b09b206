// SPDX-License-Identifier: Apache-2.0
// StateTable: the states of aggregate functions by key. They are in a hash table while rows come.
// To save or merge them, it exports them as columns.
//
// A table with many groups can be merged into others part by part. The parts go by the hash of the
// group, so a group is in the same part of every table, and the hash table of one part is small
// enough for the caches of the processor.
#pragma once

#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

class StateTable {
 public:
  using Collections = duckdb::vector<duckdb::unique_ptr<duckdb::ColumnDataCollection>>;
  using Types = duckdb::vector<duckdb::LogicalType>;

  // `group_keys`: how many of the keys are those of the group.
  StateTable(duckdb::ClientContext& context, Types keys, size_t group_keys, Types arguments,
             const std::vector<duckdb::BoundAggregateExpression*>& functions)
      : context_(context),
        keys_(std::move(keys)),
        group_keys_(group_keys),
        arguments_(std::move(arguments)),
        functions_(functions.begin(), functions.end()) {}

  // How many groups will come, perhaps: a table that grows has to be built again.
  void expect(size_t groups) { expected_ = groups; }

  // `functions`: the numbers of those that see the rows.
  void push(duckdb::DataChunk& keys, duckdb::DataChunk& arguments,
            const duckdb::unsafe_vector<duckdb::idx_t>& functions);
  // Makes the group of these keys without a row.
  void touch(duckdb::DataChunk& keys);

  // All that is held; it stays.
  [[nodiscard]] const Collections& exported();
  [[nodiscard]] Types exported_types();
  // The same in Groups::kParts collections, by the hash of the group. From now on the table keeps
  // it like this.
  const Collections& parts();
  // Adds a copy of exported rows.
  void import(const duckdb::ColumnDataCollection& rows);
  // The same, straight into the hash table.
  void combine(duckdb::DataChunk& rows);
  // Adds a copy of the groups in some parts of the other.
  void merge(StateTable& other, size_t first, size_t end);
  // Takes all groups of the other, which is empty afterwards.
  void absorb(StateTable& other);

  // Merges all that was exported into the hash table. scan() does so otherwise.
  void gather();
  // Calls visit(keys, values) for all groups, while it returns true.
  using Visitor = std::function<bool(duckdb::DataChunk& keys, duckdb::DataChunk& values)>;
  void scan(const Types& results, const Visitor& visit);

  [[nodiscard]] size_t groups() const { return table_ ? table_->Count() : 0; }
  // The same, and what was exported: a key may be there many times.
  [[nodiscard]] size_t rows() const { return groups() + exported_rows(); }
  [[nodiscard]] size_t bytes() const;
  [[nodiscard]] bool empty() const { return rows() == 0; }

 private:
  using HashTable = duckdb::GroupedAggregateHashTable;

  void open(size_t expected = 0);
  [[nodiscard]] bool has_parts() const { return exported_.size() == Groups::kParts; }
  [[nodiscard]] size_t exported_rows() const;
  void export_table();
  [[nodiscard]] duckdb::unique_ptr<duckdb::ColumnDataCollection> export_states(
      HashTable& table) const;
  void add_parts(const duckdb::ColumnDataCollection& rows);
  void merge_exported();
  void combine(const duckdb::ColumnDataCollection& rows);
  void combine_states(const duckdb::AggregateObject& function,
                      const duckdb::AggregateStateLayout& layout, const duckdb::Vector& exported,
                      size_t count, duckdb::Vector& targets);

  duckdb::ClientContext& context_;
  const Types keys_;
  const size_t group_keys_;
  const Types arguments_;
  const duckdb::vector<duckdb::BoundAggregateExpression*> functions_;
  duckdb::unique_ptr<HashTable> table_;
  Collections exported_;    // came before what is in the table; one with all, or one for each part
  size_t merged_rows_ = 0;  // of exported_, when each key was last there once
  size_t expected_ = 0;
  std::vector<duckdb::data_t> states_;  // for combine_states()
};

}  // namespace quorate::stream::kernel
