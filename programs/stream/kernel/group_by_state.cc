// SPDX-License-Identifier: Apache-2.0
// Each DISTINCT aggregate has its own hash table, keyed by group and value. So a value counts only
// once, even if it occurs in several slices of a sliding window or in several threads. finish()
// passes the distinct values to the aggregate function.
//
// New rows go into small "fresh" tables, which hold exactly the changes since the last checkpoint.
// A checkpoint swaps them for empty ones. The thread that writes the checkpoint then merges the
// swapped-out tables into the large "saved" tables, so that the operator does not have to wait. If
// a window closes before that merge, the operator's own thread merges the tables.
#include <algorithm>
#include <mutex>
#include <utility>

#include "base/codec.h"
#include "programs/stream/kernel/aggregate_hash_table.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/row_serialization.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {
namespace {

using duckdb::DataChunk;
using duckdb::idx_t;

// Makes each column i of `target` reference column `first` + i of `source`, without copying.
void reference_columns(DataChunk& target, DataChunk& source, size_t first) {
  for (idx_t column = 0; column < target.ColumnCount(); ++column) {
    target.data[column].Reference(source.data[first + column]);
  }
  target.SetCardinalityUnsafe(source.size());
}

void write_table(const AggregateHashTable::Collections& rows, std::string& out) {
  const size_t begin = out.size();
  // Reserve space for the length, which is filled in below.
  Writer(out).u64(0);
  std::vector<const duckdb::ColumnDataCollection*> views;
  for (const auto& collection : rows) {
    views.push_back(collection.get());
  }
  write_rows(views, out);
  std::string size;
  Writer(size).u64(out.size() - begin - sizeof(uint64_t));
  out.replace(begin, size.size(), size);
}

duckdb::unique_ptr<DataChunk> make_chunk(const duckdb::vector<duckdb::LogicalType>& types) {
  auto chunk = duckdb::make_uniq<DataChunk>();
  chunk->InitializeEmpty(types);
  return chunk;
}

size_t first_argument_index(const GroupBySpec& aggregation, size_t function) {
  size_t first = 0;
  for (size_t i = 0; i < function; ++i) {
    first += aggregation.functions[i]->GetChildren().size();
  }
  return first;
}

duckdb::vector<duckdb::LogicalType> distinct_key_types(const GroupBySpec& aggregation,
                                                       size_t function) {
  auto keys = aggregation.keys;
  for (const auto& argument : aggregation.functions[function]->GetChildren()) {
    keys.push_back(argument->GetReturnType());
  }
  return keys;
}

AggregateHashTable::Types result_types(const GroupBySpec& aggregation) {
  auto types = aggregation.keys;
  types.append_range(aggregation.result_types);
  return types;
}

std::unique_ptr<AggregateHashTable> make_main_table(const GroupBySpec& aggregation) {
  std::vector<duckdb::BoundAggregateExpression*> functions;
  for (const auto& function : aggregation.functions) {
    functions.push_back(function.get());
  }
  return std::make_unique<AggregateHashTable>(aggregation.context, aggregation.keys,
                                              aggregation.keys.size(), aggregation.arguments,
                                              functions);
}

Status visit_results(const GroupBySpec& aggregation, AggregateHashTable& table,
                     const BatchVisitor& visit) {
  Status result;
  const auto rows = make_chunk(result_types(aggregation));
  table.scan(aggregation.result_types, [&](DataChunk& keys, DataChunk& values) {
    for (idx_t column = 0; column < rows->ColumnCount(); ++column) {
      if (column < keys.ColumnCount()) {
        rows->data[column].Reference(keys.data[column]);
      } else {
        rows->data[column].Reference(values.data[column - keys.ColumnCount()]);
      }
    }
    rows->SetCardinalityUnsafe(keys.size());
    Batch batch(*rows);
    result = visit(batch);
    return result.ok();
  });
  return result;
}

Status visit_states(AggregateHashTable& table, const BatchVisitor& visit) {
  for (const auto& rows : table.export_groups()) {
    for (DataChunk& chunk : rows->Chunks()) {
      Batch batch(chunk);
      RETURN_IF_ERROR(visit(batch));
    }
  }
  return Status::success();
}

// Applies the FILTER clause of an aggregate to `rows`. The filter's condition has already been
// evaluated into a column of `arguments`.
void apply_filter(const duckdb::BoundAggregateExpression& function, DataChunk& arguments,
                  DataChunk& rows) {
  if (!function.GetFilter()) {
    return;
  }
  const auto column = function.GetFilter()->Cast<duckdb::BoundReferenceExpression>().Index();
  duckdb::UnifiedVectorFormat format;
  arguments.data[column].ToUnifiedFormat(format);
  const auto* values = duckdb::UnifiedVectorFormat::GetData<bool>(format);
  duckdb::SelectionVector selection(rows.size());
  idx_t count = 0;
  for (idx_t row = 0; row < rows.size(); ++row) {
    const auto index = format.sel->get_index(row);
    if (format.validity.RowIsValid(index) && values[index]) {
      selection.set_index(count++, row);
    }
  }
  rows.Slice(selection, count);
}

}  // namespace

std::string format_key(const GroupBySpec& aggregation, const Batch& batch, size_t row) {
  std::string text;
  for (idx_t column = 0; column < aggregation.keys.size() && !aggregation.has_no_group_by;
       ++column) {
    if (column != 0) {
      text += ", ";
    }
    text += batch.chunk().GetValue(column, row).ToString();
  }
  return text;
}

RowBuffer make_result_buffer(const GroupBySpec& aggregation) {
  return RowBuffer(aggregation.context, std::make_unique<duckdb::ColumnDataCollection>(
                                            aggregation.context, result_types(aggregation)));
}

// ChangedGroups: the groups that were updated between two checkpoints, waiting to be serialized.
struct GroupByState::ChangedGroups {
  HashTables tables;
  SnapshotScope scope = SnapshotScope::kNothing;  // what the snapshot must contain
  bool needs_full_snapshot = false;
  std::string bytes = {};  // the serialized snapshot, set by merge_changes()
};

struct GroupByState::SavedGroups {
  SavedGroups(HashTables empty_tables, bool are_shared)
      : is_shared(are_shared), tables(std::move(empty_tables)) {}

  const bool is_shared;
  std::mutex mutex;  // guards all below
  HashTables tables;
  std::vector<std::shared_ptr<ChangedGroups>> changes = {};  // not yet merged into `tables`

  // Each checkpoint adds the groups that changed since the previous one to `changes`. This merges
  // them into `tables`, and serializes the full or incremental snapshot for each checkpoint.
  void merge_changes();
  void absorb(HashTables& delta);
  // Brings all groups together in the hash tables of `tables`. The groups may be in `changes`, in
  // columnar form (AggregateHashTable::export_groups()), or in `delta`, the changes since the last
  // checkpoint.
  void consolidate(HashTables& delta);
};

GroupByState::GroupByState(std::shared_ptr<const GroupBySpec> aggregation, size_t expected_groups,
                           bool is_shared)
    : aggregation_(std::move(aggregation)),
      saved_(std::make_shared<SavedGroups>(make_tables(), is_shared)),
      delta_(make_tables()) {
  delta_.main->reserve(expected_groups);
}

size_t GroupByState::group_count() const { return delta_.main->group_count(); }

size_t GroupByState::rows() const {
  const std::lock_guard lock(saved_->mutex);
  size_t rows = delta_.rows() + saved_->tables.rows();
  for (const std::shared_ptr<ChangedGroups>& change : saved_->changes) {
    rows += change->tables.rows();
  }
  return rows;
}

size_t GroupByState::HashTables::rows() const {
  size_t rows = main->rows();
  for (const auto& table : distinct) {
    if (table) {
      rows += table->rows();
    }
  }
  return rows;
}

size_t GroupByState::bytes() const {
  if (const std::unique_lock lock(saved_->mutex, std::try_to_lock); lock.owns_lock()) {
    saved_bytes_ = saved_->tables.bytes();
  }
  return saved_bytes_ + delta_.bytes();
}

size_t GroupByState::HashTables::bytes() const {
  size_t bytes = main->bytes();
  for (const auto& table : distinct) {
    if (table) {
      bytes += table->bytes();
    }
  }
  return bytes;
}

void GroupByState::HashTables::partition() const {
  main->export_partitions();
  for (const auto& table : distinct) {
    if (table) {
      table->export_partitions();
    }
  }
}

GroupByState::HashTables GroupByState::make_tables() const {
  HashTables tables;
  for (size_t i = 0; i < aggregation_->functions.size(); ++i) {
    tables.distinct.push_back(aggregation_->functions[i]->IsDistinct()
                                  ? std::make_unique<AggregateHashTable>(
                                        aggregation_->context, distinct_key_types(*aggregation_, i),
                                        aggregation_->keys.size(), AggregateHashTable::Types(),
                                        std::vector<duckdb::BoundAggregateExpression*>())
                                  : nullptr);
  }
  tables.main = make_main_table(*aggregation_);
  return tables;
}

void GroupByState::SavedGroups::absorb(HashTables& delta) {
  const auto absorb_table = [](std::unique_ptr<AggregateHashTable>& saved,
                               std::unique_ptr<AggregateHashTable>& table) {
    if (saved && saved->empty()) {
      saved.swap(table);
    } else if (saved && !table->empty()) {
      saved->absorb(*table);
    }
  };
  absorb_table(tables.main, delta.main);
  for (size_t i = 0; i < tables.distinct.size(); ++i) {
    absorb_table(tables.distinct[i], delta.distinct[i]);
  }
  if (is_shared && tables.rows() > kRowsPerStep) {
    tables.partition();
  }
}

// Merges the tables from oldest to newest, ending with `delta`, because the results of SQL's
// first() and list() depend on row order.
void GroupByState::SavedGroups::consolidate(HashTables& delta) {
  merge_changes();
  tables.main->reload_exported();
  for (const auto& table : tables.distinct) {
    if (table) {
      table->reload_exported();
    }
  }
  absorb(delta);
}

void GroupByState::SavedGroups::merge_changes() {
  for (const std::shared_ptr<ChangedGroups>& change : std::exchange(changes, {})) {
    // An incremental snapshot holds only these changes, so it is serialized before they are merged
    // into `tables`. A full snapshot is serialized after the merge.
    if (change->scope == SnapshotScope::kChanges) {
      change->bytes = to_bytes(change->tables, change->needs_full_snapshot);
    }
    absorb(change->tables);
    if (change->scope == SnapshotScope::kAll) {
      change->bytes = to_bytes(tables, true);
    }
    change->tables = {};
  }
}

GroupByState::~GroupByState() = default;
GroupByState::GroupByState(GroupByState&&) noexcept = default;
GroupByState& GroupByState::operator=(GroupByState&&) noexcept = default;

Status GroupByState::push(Batch& batch) {
  return catch_as_status([&] {
    const auto keys = make_chunk(aggregation_->keys);
    reference_columns(*keys, batch.chunk(), 0);
    const auto arguments = make_chunk(aggregation_->arguments);
    reference_columns(*arguments, batch.chunk(), keys->ColumnCount());
    duckdb::unsafe_vector<idx_t> non_distinct;
    for (size_t i = 0; i < delta_.distinct.size(); ++i) {
      if (!delta_.distinct[i]) {
        non_distinct.push_back(i);
        continue;
      }
      const auto rows = make_chunk(distinct_key_types(*aggregation_, i));
      const size_t first = first_argument_index(*aggregation_, i);
      for (size_t column = 0; column < rows->ColumnCount(); ++column) {
        if (column < keys->ColumnCount()) {
          rows->data[column].Reference(keys->data[column]);
        } else {
          rows->data[column].Reference(arguments->data[first + column - keys->ColumnCount()]);
        }
      }
      rows->SetCardinalityUnsafe(keys->size());
      apply_filter(*aggregation_->functions[i], *arguments, *rows);
      DataChunk empty_chunk;
      empty_chunk.SetCardinalityUnsafe(rows->size());
      if (rows->size() > 0) {
        delta_.distinct[i]->push(*rows, empty_chunk, {});
      }
    }
    delta_.main->push(*keys, *arguments, non_distinct);
  });
}

Status GroupByState::merge(GroupByState& other, size_t first, size_t end) {
  return catch_as_status([&] {
    const std::lock_guard lock(other.saved_->mutex);
    other.saved_->merge_changes();
    for (const HashTables* const tables : {&other.saved_->tables, &other.delta_}) {
      delta_.main->merge(*tables->main, first, end);
      for (size_t i = 0; i < tables->distinct.size(); ++i) {
        if (tables->distinct[i]) {
          delta_.distinct[i]->merge(*tables->distinct[i], first, end);
        }
      }
    }
  });
}

Status GroupByState::partition() {
  return catch_as_status([&] {
    const std::lock_guard lock(saved_->mutex);
    saved_->merge_changes();
    saved_->tables.partition();
    delta_.partition();
  });
}

// Serializes the groups. The flag `is_full` comes first, and is true for a full snapshot. If there
// are any groups, the main table and the tables of the DISTINCT aggregates follow, each with a
// length prefix.
std::string GroupByState::to_bytes(const HashTables& tables, bool is_full) {
  std::string bytes;
  Writer(bytes).boolean(is_full);
  if (!tables.main->empty()) {
    write_table(tables.main->export_groups(), bytes);
    for (const auto& table : tables.distinct) {
      if (table) {
        write_table(table->export_groups(), bytes);
      }
    }
  }
  return bytes;
}

SnapshotSerializer GroupByState::snapshot(SnapshotScope scope) {
  const size_t expected_groups = group_count();
  snapshotted_rows_ += delta_.rows();
  auto changes = std::make_shared<ChangedGroups>(ChangedGroups{
      std::exchange(delta_, make_tables()), scope, std::exchange(needs_full_snapshot_, false)});
  delta_.main->reserve(expected_groups);
  const std::lock_guard lock(saved_->mutex);
  saved_->changes.push_back(changes);
  return [saved = saved_, changes]() -> Result<std::string> {
    const std::lock_guard merge_lock(saved->mutex);
    RETURN_IF_ERROR(catch_as_status([&] { saved->merge_changes(); }));
    return std::move(changes->bytes);
  };
}

Status GroupByState::import(const SnapshotChain& chain) {
  return catch_as_status([&] {
    // Skip to the last full snapshot (first byte 1), because it supersedes all pieces before it.
    const auto is_full = [](std::string_view snapshot_bytes) {
      return snapshot_bytes.starts_with('\1');
    };
    auto snapshot_bytes = std::find_if(chain.rbegin(), chain.rend(), is_full).base();
    for (snapshot_bytes -= snapshot_bytes == chain.begin() ? 0 : 1; snapshot_bytes != chain.end();
         ++snapshot_bytes) {
      Reader reader(*snapshot_bytes);
      (void)reader.boolean();
      if (reader.remaining() == 0) {
        continue;
      }
      const auto import = [&](AggregateHashTable& table) {
        table.import(*read_rows(reader.raw(reader.u64()), table.exported_types()));
      };
      import(*delta_.main);
      for (const auto& table : delta_.distinct) {
        if (table) {
          import(*table);
        }
      }
      if (!reader.done()) {
        throw duckdb::InvalidInputException("the state of an aggregate is damaged");
      }
    }
  });
}

Status GroupByState::consolidate() {
  return catch_as_status([&] {
    const std::lock_guard lock(saved_->mutex);
    saved_->consolidate(delta_);
  });
}

AggregateHashTable& GroupByState::merged_table(const DistinctFilter& select) {
  saved_->consolidate(delta_);
  HashTables& tables = saved_->tables;
  // An aggregate without GROUP BY returns one row even if it had no input.
  if (aggregation_->has_no_group_by && tables.main->empty()) {
    DataChunk keys;
    keys.Initialize(aggregation_->context, aggregation_->keys);
    keys.data[0].Reference(duckdb::Value::TINYINT(0), duckdb::count_t(1));
    keys.SetCardinalityUnsafe(1);
    tables.main->ensure_groups(keys);
  }
  tables.main->reload_exported();
  for (size_t i = 0; i < tables.distinct.size(); ++i) {
    if (!tables.distinct[i]) {
      continue;
    }
    const auto keys = make_chunk(aggregation_->keys);
    DataChunk arguments;
    arguments.Initialize(aggregation_->context, aggregation_->arguments);
    const size_t first = first_argument_index(*aggregation_, i);
    const auto aggregate_values = [&](Batch& values) {
      DataChunk& rows = values.chunk();
      reference_columns(*keys, rows, 0);
      arguments.Reset();
      for (size_t column = keys->ColumnCount(); column < rows.ColumnCount(); ++column) {
        arguments.data[first + column - keys->ColumnCount()].Reference(rows.data[column]);
      }
      arguments.SetCardinalityUnsafe(rows.size());
      tables.main->push(*keys, arguments, {i});
    };
    tables.distinct[i]->scan({}, [&](DataChunk& rows, DataChunk&) {
      Batch values(rows);
      if (select) {
        select_rows(values, select(i, values), aggregate_values);
      } else {
        aggregate_values(values);
      }
      return true;
    });
  }
  return *tables.main;
}

Status GroupByState::finish(const BatchVisitor& visit) {
  Status result;
  const Status scan_status = catch_as_status([&] {
    const std::lock_guard lock(saved_->mutex);
    result = visit_results(*aggregation_, merged_table(nullptr), visit);
  });
  if (!result.ok()) {
    return result;
  }
  return scan_status;
}

Status GroupByState::finish_partial(const DistinctFilter& select, const BatchVisitor& visit) {
  Status result;
  const Status scan_status = catch_as_status([&] {
    const std::lock_guard lock(saved_->mutex);
    result = visit_states(merged_table(select), visit);
  });
  if (!result.ok()) {
    return result;
  }
  return scan_status;
}

Status merge_states(const GroupBySpec& aggregation, const BatchProducer& states_in_order,
                    const BatchVisitor& visit_result_rows,
                    const BatchVisitor& visit_merged_states) {
  Status result;
  const Status merge_status = catch_as_status([&] {
    const auto table = make_main_table(aggregation);
    table->reserve(kBatchRowsMax);
    result = states_in_order(
        [&](Batch& rows) { return catch_as_status([&] { table->combine(rows.chunk()); }); });
    if (result.ok()) {
      result = visit_results(aggregation, *table, visit_result_rows);
    }
    if (result.ok()) {
      result = visit_states(*table, visit_merged_states);
    }
  });
  if (!result.ok()) {
    return result;
  }
  return merge_status;
}

std::vector<RowCodec> codecs_of(const GroupBySpec& aggregation) {
  return {codec_of(result_types(aggregation)),
          codec_of(make_main_table(aggregation)->exported_types())};
}

}  // namespace quorate::stream::kernel
