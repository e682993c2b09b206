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
#include "programs/stream/kernel/bytes.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {
namespace {

using duckdb::DataChunk;
using duckdb::idx_t;

// Makes each column i of `target` reference column `first` + i of `source`, without copying.
void refer(DataChunk& target, DataChunk& source, size_t first) {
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
  for (const auto& some : rows) {
    views.push_back(some.get());
  }
  write_rows(views, out);
  std::string size;
  Writer(size).u64(out.size() - begin - sizeof(uint64_t));
  out.replace(begin, size.size(), size);
}

duckdb::unique_ptr<DataChunk> chunk_of(const duckdb::vector<duckdb::LogicalType>& types) {
  auto chunk = duckdb::make_uniq<DataChunk>();
  chunk->InitializeEmpty(types);
  return chunk;
}

size_t first_argument(const GroupBySpec& aggregation, size_t function) {
  size_t first = 0;
  for (size_t i = 0; i < function; ++i) {
    first += aggregation.functions[i]->GetChildren().size();
  }
  return first;
}

duckdb::vector<duckdb::LogicalType> distinct_keys(const GroupBySpec& aggregation, size_t function) {
  auto keys = aggregation.keys;
  for (const auto& argument : aggregation.functions[function]->GetChildren()) {
    keys.push_back(argument->GetReturnType());
  }
  return keys;
}

AggregateHashTable::Types result_types(const GroupBySpec& aggregation) {
  auto types = aggregation.keys;
  types.insert(types.end(), aggregation.results.begin(), aggregation.results.end());
  return types;
}

std::unique_ptr<AggregateHashTable> main_table(const GroupBySpec& aggregation) {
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
  const auto rows = chunk_of(result_types(aggregation));
  table.scan(aggregation.results, [&](DataChunk& keys, DataChunk& values) {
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
  for (const auto& rows : table.exported()) {
    for (DataChunk& chunk : rows->Chunks()) {
      Batch batch(chunk);
      RETURN_IF_ERROR(visit(batch));
    }
  }
  return Status::success();
}

// Applies the FILTER clause of an aggregate to `rows`. The filter's condition has already been
// evaluated into a column of `arguments`.
void select_rows(const duckdb::BoundAggregateExpression& function, DataChunk& arguments,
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

std::string key_of(const GroupBySpec& aggregation, const Batch& batch, size_t row) {
  std::string text;
  for (idx_t column = 0; column < aggregation.keys.size() && !aggregation.without_keys; ++column) {
    if (column != 0) {
      text += ", ";
    }
    text += batch.chunk().GetValue(column, row).ToString();
  }
  return text;
}

RowBuffer results_of(const GroupBySpec& aggregation) {
  return RowBuffer(aggregation.context, std::make_unique<duckdb::ColumnDataCollection>(
                                            aggregation.context, result_types(aggregation)));
}

// ChangedGroups: the groups that were updated between two checkpoints, waiting to be serialized.
struct GroupByState::ChangedGroups {
  HashTables tables;
  SnapshotScope scope = SnapshotScope::kNothing;  // what the snapshot must contain
  bool is_first = false;
  std::string bytes = {};  // the serialized snapshot, set by merge_changes()
};

struct GroupByState::SavedGroups {
  SavedGroups(HashTables empty, bool are_shared)
      : is_shared(are_shared), tables(std::move(empty)) {}

  const bool is_shared;
  std::mutex mutex;  // guards all below
  HashTables tables;
  std::vector<std::shared_ptr<ChangedGroups>> changes = {};  // not yet merged into `tables`

  // Each checkpoint adds the groups that changed since the previous one to `changes`. This merges
  // them into `tables`, and serializes the full or incremental snapshot for each checkpoint.
  void merge_changes();
  void absorb(HashTables& fresh);
  // Brings all groups together in the hash tables of `tables`. The groups may be in `changes`, in
  // columnar form (AggregateHashTable::exported()), or in `fresh`, the changes since the last
  // checkpoint.
  void gather(HashTables& fresh);
};

GroupByState::GroupByState(std::shared_ptr<const GroupBySpec> aggregation, size_t expected,
                           bool is_shared)
    : aggregation_(std::move(aggregation)),
      saved_(std::make_shared<SavedGroups>(make_tables(), is_shared)),
      fresh_(make_tables()) {
  fresh_.main->expect(expected);
}

size_t GroupByState::groups() const { return fresh_.main->groups(); }

size_t GroupByState::rows() const {
  const std::lock_guard lock(saved_->mutex);
  size_t rows = fresh_.rows() + saved_->tables.rows();
  for (const std::shared_ptr<ChangedGroups>& one : saved_->changes) {
    rows += one->tables.rows();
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
  return saved_bytes_ + fresh_.bytes();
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

void GroupByState::HashTables::divide() const {
  main->parts();
  for (const auto& table : distinct) {
    if (table) {
      table->parts();
    }
  }
}

GroupByState::HashTables GroupByState::make_tables() const {
  HashTables tables;
  for (size_t i = 0; i < aggregation_->functions.size(); ++i) {
    tables.distinct.push_back(aggregation_->functions[i]->IsDistinct()
                                  ? std::make_unique<AggregateHashTable>(
                                        aggregation_->context, distinct_keys(*aggregation_, i),
                                        aggregation_->keys.size(), AggregateHashTable::Types(),
                                        std::vector<duckdb::BoundAggregateExpression*>())
                                  : nullptr);
  }
  tables.main = main_table(*aggregation_);
  return tables;
}

void GroupByState::SavedGroups::absorb(HashTables& fresh) {
  const auto absorb_one = [](std::unique_ptr<AggregateHashTable>& saved,
                             std::unique_ptr<AggregateHashTable>& table) {
    if (saved && saved->empty()) {
      saved.swap(table);
    } else if (saved && !table->empty()) {
      saved->absorb(*table);
    }
  };
  absorb_one(tables.main, fresh.main);
  for (size_t i = 0; i < tables.distinct.size(); ++i) {
    absorb_one(tables.distinct[i], fresh.distinct[i]);
  }
  if (is_shared && tables.rows() > kRowsPerStep) {
    tables.divide();
  }
}

// Merges the tables from oldest to newest, ending with `fresh`, because the results of SQL's
// first() and list() depend on row order.
void GroupByState::SavedGroups::gather(HashTables& fresh) {
  merge_changes();
  tables.main->gather();
  for (const auto& table : tables.distinct) {
    if (table) {
      table->gather();
    }
  }
  absorb(fresh);
}

void GroupByState::SavedGroups::merge_changes() {
  for (const std::shared_ptr<ChangedGroups>& one : std::exchange(changes, {})) {
    // An incremental snapshot holds only these changes, so it is serialized before they are merged
    // into `tables`. A full snapshot is serialized after the merge.
    if (one->scope == SnapshotScope::kChanges) {
      one->bytes = to_bytes(one->tables, one->is_first);
    }
    absorb(one->tables);
    if (one->scope == SnapshotScope::kAll) {
      one->bytes = to_bytes(tables, true);
    }
    one->tables = {};
  }
}

GroupByState::~GroupByState() = default;
GroupByState::GroupByState(GroupByState&&) noexcept = default;
GroupByState& GroupByState::operator=(GroupByState&&) noexcept = default;

Status GroupByState::push(Batch& batch) {
  return guarded([&] {
    const auto keys = chunk_of(aggregation_->keys);
    refer(*keys, batch.chunk(), 0);
    const auto arguments = chunk_of(aggregation_->arguments);
    refer(*arguments, batch.chunk(), keys->ColumnCount());
    duckdb::unsafe_vector<idx_t> plain;
    for (size_t i = 0; i < fresh_.distinct.size(); ++i) {
      if (!fresh_.distinct[i]) {
        plain.push_back(i);
        continue;
      }
      const auto rows = chunk_of(distinct_keys(*aggregation_, i));
      const size_t first = first_argument(*aggregation_, i);
      for (size_t column = 0; column < rows->ColumnCount(); ++column) {
        if (column < keys->ColumnCount()) {
          rows->data[column].Reference(keys->data[column]);
        } else {
          rows->data[column].Reference(arguments->data[first + column - keys->ColumnCount()]);
        }
      }
      rows->SetCardinalityUnsafe(keys->size());
      select_rows(*aggregation_->functions[i], *arguments, *rows);
      DataChunk nothing;
      nothing.SetCardinalityUnsafe(rows->size());
      if (rows->size() > 0) {
        fresh_.distinct[i]->push(*rows, nothing, {});
      }
    }
    fresh_.main->push(*keys, *arguments, plain);
  });
}

Status GroupByState::merge(GroupByState& other, size_t first, size_t end) {
  return guarded([&] {
    const std::lock_guard lock(other.saved_->mutex);
    other.saved_->merge_changes();
    for (const HashTables* const tables : {&other.saved_->tables, &other.fresh_}) {
      fresh_.main->merge(*tables->main, first, end);
      for (size_t i = 0; i < tables->distinct.size(); ++i) {
        if (tables->distinct[i]) {
          fresh_.distinct[i]->merge(*tables->distinct[i], first, end);
        }
      }
    }
  });
}

Status GroupByState::divide() {
  return guarded([&] {
    const std::lock_guard lock(saved_->mutex);
    saved_->merge_changes();
    saved_->tables.divide();
    fresh_.divide();
  });
}

// Serializes the groups. The flag `is_whole` comes first, and is true for a full snapshot. If there
// are any groups, the main table and the tables of the DISTINCT aggregates follow, each with a
// length prefix.
std::string GroupByState::to_bytes(const HashTables& tables, bool is_whole) {
  std::string bytes;
  Writer(bytes).boolean(is_whole);
  if (!tables.main->empty()) {
    write_table(tables.main->exported(), bytes);
    for (const auto& table : tables.distinct) {
      if (table) {
        write_table(table->exported(), bytes);
      }
    }
  }
  return bytes;
}

SnapshotSerializer GroupByState::snapshot(SnapshotScope scope) {
  const size_t expected = groups();
  moved_ += fresh_.rows();
  auto changes = std::make_shared<ChangedGroups>(
      ChangedGroups{std::exchange(fresh_, make_tables()), scope, std::exchange(is_new_, false)});
  fresh_.main->expect(expected);
  const std::lock_guard lock(saved_->mutex);
  saved_->changes.push_back(changes);
  return [saved = saved_, changes]() -> Result<std::string> {
    const std::lock_guard settling(saved->mutex);
    RETURN_IF_ERROR(guarded([&] { saved->merge_changes(); }));
    return std::move(changes->bytes);
  };
}

Status GroupByState::import(const SnapshotChain& pieces) {
  return guarded([&] {
    // Skip to the last full snapshot (first byte 1), because it supersedes all pieces before it.
    const auto is_whole = [](std::string_view piece) { return piece.starts_with('\1'); };
    auto piece = std::find_if(pieces.rbegin(), pieces.rend(), is_whole).base();
    for (piece -= piece == pieces.begin() ? 0 : 1; piece != pieces.end(); ++piece) {
      Reader reader(*piece);
      (void)reader.boolean();
      if (reader.left() == 0) {
        continue;
      }
      const auto import = [&](AggregateHashTable& table) {
        table.import(*from_bytes(reader.raw(reader.u64()), table.exported_types()));
      };
      import(*fresh_.main);
      for (const auto& table : fresh_.distinct) {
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

Status GroupByState::gather() {
  return guarded([&] {
    const std::lock_guard lock(saved_->mutex);
    saved_->gather(fresh_);
  });
}

AggregateHashTable& GroupByState::complete(const Select& select) {
  saved_->gather(fresh_);
  HashTables& all = saved_->tables;
  // An aggregate without GROUP BY returns one row even if it had no input.
  if (aggregation_->without_keys && all.main->empty()) {
    DataChunk keys;
    keys.Initialize(aggregation_->context, aggregation_->keys);
    keys.data[0].Reference(duckdb::Value::TINYINT(0), duckdb::count_t(1));
    keys.SetCardinalityUnsafe(1);
    all.main->touch(keys);
  }
  all.main->gather();
  for (size_t i = 0; i < all.distinct.size(); ++i) {
    if (!all.distinct[i]) {
      continue;
    }
    const auto keys = chunk_of(aggregation_->keys);
    DataChunk arguments;
    arguments.Initialize(aggregation_->context, aggregation_->arguments);
    const size_t first = first_argument(*aggregation_, i);
    const auto count = [&](Batch& values) {
      DataChunk& rows = values.chunk();
      refer(*keys, rows, 0);
      arguments.Reset();
      for (size_t column = keys->ColumnCount(); column < rows.ColumnCount(); ++column) {
        arguments.data[first + column - keys->ColumnCount()].Reference(rows.data[column]);
      }
      arguments.SetCardinalityUnsafe(rows.size());
      all.main->push(*keys, arguments, {i});
    };
    all.distinct[i]->scan({}, [&](DataChunk& rows, DataChunk&) {
      Batch values(rows);
      if (select) {
        pick(values, select(i, values), count);
      } else {
        count(values);
      }
      return true;
    });
  }
  return *all.main;
}

Status GroupByState::finish(const BatchVisitor& visit) {
  Status result;
  const Status scan = guarded([&] {
    const std::lock_guard lock(saved_->mutex);
    result = visit_results(*aggregation_, complete(nullptr), visit);
  });
  if (!result.ok()) {
    return result;
  }
  return scan;
}

Status GroupByState::drain(const Select& select, const BatchVisitor& visit) {
  Status result;
  const Status scan = guarded([&] {
    const std::lock_guard lock(saved_->mutex);
    result = visit_states(complete(select), visit);
  });
  if (!result.ok()) {
    return result;
  }
  return scan;
}

Status merge_states(const GroupBySpec& aggregation, const BatchProducer& states_in_order,
                    const BatchVisitor& results, const BatchVisitor& states) {
  Status result;
  const Status run = guarded([&] {
    const auto table = main_table(aggregation);
    table->expect(kBatchRowsMax);
    result = states_in_order(
        [&](Batch& rows) { return guarded([&] { table->combine(rows.chunk()); }); });
    if (result.ok()) {
      result = visit_results(aggregation, *table, results);
    }
    if (result.ok()) {
      result = visit_states(*table, states);
    }
  });
  if (!result.ok()) {
    return result;
  }
  return run;
}

std::vector<RowCodec> formats_of(const GroupBySpec& aggregation) {
  return {format_of(result_types(aggregation)),
          format_of(main_table(aggregation)->exported_types())};
}

}  // namespace quorate::stream::kernel
