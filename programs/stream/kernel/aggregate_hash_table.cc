// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/aggregate_hash_table.h"

#include <algorithm>
#include <numeric>
#include <utility>

namespace quorate::stream::kernel {
namespace {

using duckdb::ColumnDataCollection;
using duckdb::DataChunk;
using duckdb::FlatVector;
using duckdb::Vector;
using duckdb::VectorOperations;

// Creates an empty row collection. It uses the plain allocator, because DuckDB's buffer manager
// would allocate at least 256 KiB for each collection.
duckdb::unique_ptr<ColumnDataCollection> make_collection(duckdb::ClientContext& context,
                                                         const AggregateHashTable::Types& types) {
  return duckdb::make_uniq<ColumnDataCollection>(duckdb::Allocator::Get(context), types);
}

// Distributes rows over GroupByState::kPartitionCount partitions ("parts") by the hash of their
// key. Rows with the same key may be reordered.
class HashPartitioner final : public duckdb::PartitionedColumnData {
 public:
  // `partitioned` are the existing hash partitions, to which the rows are appended. The list may be
  // empty.
  HashPartitioner(duckdb::ClientContext& client, const AggregateHashTable::Types& columns,
                  size_t group_key_count, AggregateHashTable::Collections partitioned)
      : PartitionedColumnData(duckdb::PartitionedColumnDataType::RADIX, client, columns),
        key_columns_(group_key_count) {
    std::iota(key_columns_.begin(), key_columns_.end(), 0);
    partitions = std::move(partitioned);
    while (partitions.size() < GroupByState::kPartitionCount) {
      partitions.push_back(make_collection(client, columns));
    }
  }

  [[nodiscard]] AggregateHashTable::Collections partition(const ColumnDataCollection& rows) {
    State state;
    InitializeAppendState(state);
    for (DataChunk& chunk : rows.Chunks()) {
      Append(state, chunk);
    }
    FlushAppendState(state);
    return std::move(partitions);
  }

 private:
  using State = duckdb::PartitionedColumnDataAppendState;

  void InitializeAppendStateInternal(State& state) const override {
    for (const auto& partition : partitions) {
      state.partition_append_states.push_back(duckdb::make_uniq<duckdb::ColumnDataAppendState>());
      partition->InitializeAppend(*state.partition_append_states.back());
      state.partition_buffers.push_back(CreatePartitionBuffer());
    }
    state.fixed_partition_entries.resize(GroupByState::kPartitionCount);
  }

  // Chooses a row's partition by the middle bits of its hash. All rows of a partition share those
  // bits, so they must not be the lowest or highest bits, on which DuckDB's hash table relies.
  void ComputePartitionIndices(State& state, DataChunk& rows) override {
    rows.Hash(key_columns_, hashes_);
    duckdb::UnaryExecutor::Execute<duckdb::hash_t, duckdb::idx_t>(
        hashes_, state.partition_indices,
        [](duckdb::hash_t hash) { return (hash >> 40) % GroupByState::kPartitionCount; });
  }

  [[nodiscard]] duckdb::idx_t MaxPartitionIndex() const override {
    return GroupByState::kPartitionCount - 1;
  }
  [[nodiscard]] duckdb::idx_t BufferSize() const override { return 256; }

  duckdb::vector<duckdb::idx_t> key_columns_;
  Vector hashes_{duckdb::LogicalType::HASH};
};

duckdb::AggregateStateSpillPlan spill_plan_of(const duckdb::TupleDataLayout& layout) {
  duckdb::AggregateStateSpillPlan plan;
  plan.exported_types = layout.GetTypes();
  for (const auto& function : layout.GetAggregates()) {
    plan.state_layouts.push_back(function.function.GetStateType(function.GetFunctionData()));
    plan.exported_types.push_back(plan.state_layouts.back().type);
  }
  return plan;
}

}  // namespace

void AggregateHashTable::push(DataChunk& keys, DataChunk& arguments,
                              const duckdb::unsafe_vector<duckdb::idx_t>& functions) {
  ensure_table(expected_groups_);
  table_->AddChunk(keys, arguments, functions);
}

void AggregateHashTable::ensure_groups(DataChunk& keys) {
  ensure_table();
  Vector addresses(duckdb::LogicalType::POINTER);
  table_->FindOrCreateGroups(keys, addresses);
}

const AggregateHashTable::Collections& AggregateHashTable::export_groups() {
  export_table();
  // Each export of the hash table adds a row for each of its keys, so a key may occur repeatedly.
  // Merge such rows whenever the size has doubled, which keeps the amortized cost constant.
  if (exported_rows() > 2 * merged_rows_ + kBatchRowsMax) {
    merge_exported();
  }
  return exported_;
}

AggregateHashTable::Types AggregateHashTable::exported_types() {
  ensure_table();
  return spill_plan_of(table_->GetLayout()).exported_types;
}

const AggregateHashTable::Collections& AggregateHashTable::export_partitions() {
  export_table();
  if (!is_partitioned()) {
    if (exported_rows() > merged_rows_) {
      merge_exported();
    }
    for (const auto& rows : std::exchange(exported_, {})) {
      add_partitioned(*rows);
    }
  }
  return export_groups();
}

void AggregateHashTable::import(const ColumnDataCollection& rows) {
  if (is_partitioned()) {
    combine(rows);
    return;
  }
  export_table();
  if (exported_.empty()) {
    exported_.push_back(make_collection(context_, rows.Types()));
    merged_rows_ = 0;
  }
  exported_.front()->Append(rows);
}

void AggregateHashTable::merge(AggregateHashTable& other, size_t first, size_t end) {
  if (other.empty()) {
    return;
  }
  const bool is_whole_table = first == 0 && end == GroupByState::kPartitionCount;
  const Collections& rows = is_whole_table ? other.export_groups() : other.export_partitions();
  for (size_t i = first; i < std::min(end, rows.size()); ++i) {
    combine(*rows[i]);
  }
}

void AggregateHashTable::absorb(AggregateHashTable& other) {
  for (const auto& rows : other.export_groups()) {
    if (is_partitioned()) {
      add_partitioned(*rows);
    } else {
      combine(*rows);
    }
  }
  other.exported_.clear();
}

void AggregateHashTable::reload_exported() {
  if (exported_rows() > 0) {
    // exported_ holds older aggregate states than the hash table. Append the table's states to it
    // first, so that all states are merged from oldest to newest. Aggregates such as first() and
    // list() depend on that order.
    export_table();
    ensure_table(exported_rows());
    for (const auto& rows : std::exchange(exported_, {})) {
      combine(*rows);
    }
  }
}

void AggregateHashTable::scan(const Types& result_types, const Visitor& visit) {
  reload_exported();
  ensure_table();
  duckdb::AggregateHTScanState state;
  table_->InitializeScan(state);
  DataChunk keys;
  keys.Initialize(context_, key_types_);
  DataChunk values;
  values.Initialize(context_, result_types);
  duckdb::RowOperationsState finalize_state(*table_->GetAggregateAllocator());
  while (table_->ScanGroups(state, keys)) {
    if (keys.size() == 0) {
      continue;
    }
    values.Reset();
    values.SetChildCardinality(keys.size());
    duckdb::RowOperations::FinalizeStates(finalize_state, *table_->GetLayoutPtr(),
                                          state.scan_states.chunk_state.row_locations, values, 0);
    if (!visit(keys, values)) {
      return;
    }
  }
}

void AggregateHashTable::ensure_table(size_t expected_groups) {
  if (!table_) {
    table_ = duckdb::make_uniq<HashTable>(
        context_, duckdb::Allocator::Get(context_), key_types_, argument_types_, functions_,
        std::max(HashTable::InitialCapacity(), HashTable::GetCapacityForCount(expected_groups)));
  }
}

size_t AggregateHashTable::bytes() const {
  size_t bytes = table_ ? table_->GetSizeInBytes() : 0;
  for (const auto& rows : exported_) {
    bytes += rows->SizeInBytes();
  }
  return bytes;
}

size_t AggregateHashTable::exported_rows() const {
  size_t count = 0;
  for (const auto& rows : exported_) {
    count += rows->Count();
  }
  return count;
}

// Converts the aggregate states of all groups to plain columns, which can be saved or merged.
// Appends them to exported_, and destroys the hash table.
void AggregateHashTable::export_table() {
  const auto table = std::move(table_);
  if (!table || table->Count() == 0) {
    return;
  }
  auto rows = export_states(*table);
  if (is_partitioned()) {
    add_partitioned(*rows);
  } else if (exported_.empty()) {
    merged_rows_ = rows->Count();
    exported_.push_back(std::move(rows));
  } else {
    exported_.front()->Append(*rows);
  }
}

duckdb::unique_ptr<ColumnDataCollection> AggregateHashTable::export_states(HashTable& table) const {
  const auto layout = table.GetLayoutPtr();
  const auto plan = spill_plan_of(*layout);
  Collections partitioned;
  partitioned.push_back(make_collection(context_, plan.exported_types));
  const auto rows = table.AcquirePartitionedData()->GetUnpartitioned();
  duckdb::ArenaAllocator arena(duckdb::Allocator::Get(context_));
  duckdb::AggregateStateSpilling::ExportStates(context_, *layout, plan, *rows, partitioned, 0,
                                               arena);
  return std::move(partitioned.front());
}

// Appends `rows` (keys with their aggregate states) to the hash partitions in exported_.
// REQUIRES: the keys in `rows` are unique. Partitioning could swap two rows with the same key, and
// some aggregates must merge the states of a key in their original order.
void AggregateHashTable::add_partitioned(const ColumnDataCollection& rows) {
  exported_ = HashPartitioner(context_, rows.Types(), group_key_count_, std::move(exported_))
                  .partition(rows);
}

// A key has one row in exported_ for each time that it was moved out of the hash table. Merges
// these rows into one. REQUIRES: the hash table is empty.
void AggregateHashTable::merge_exported() {
  for (auto& rows : exported_) {
    ensure_table(rows->Count());
    combine(*rows);
    rows = export_states(*std::exchange(table_, nullptr));
  }
  merged_rows_ = exported_rows();
}

// Merges `rows` into the hash table. They hold keys and aggregate states as plain columns, the form
// that export_table() produces.
void AggregateHashTable::combine(const ColumnDataCollection& rows) {
  ensure_table(std::max<size_t>(rows.Count(), expected_groups_));
  for (DataChunk& chunk : rows.Chunks()) {
    combine(chunk);
  }
}

void AggregateHashTable::combine(DataChunk& rows) {
  ensure_table(expected_groups_);
  const duckdb::TupleDataLayout& layout = table_->GetLayout();
  const auto plan = spill_plan_of(layout);
  DataChunk keys;
  keys.InitializeEmpty(key_types_);
  Vector groups(duckdb::LogicalType::POINTER);
  duckdb::SelectionVector new_groups(kBatchRowsMax);
  size_t column = 0;
  for (; column < keys.ColumnCount(); ++column) {
    keys.data[column].Reference(rows.data[column]);
  }
  keys.SetCardinalityUnsafe(rows.size());
  table_->FindOrCreateGroups(keys, rows.data[column], groups, new_groups);
  // `groups` points to the row of each group. Advance the pointers from one aggregate's state to
  // the next.
  VectorOperations::AddInPlace(groups, static_cast<int64_t>(layout.GetAggrOffset()));
  for (size_t i = 0; i < plan.state_layouts.size(); ++i) {
    const duckdb::AggregateObject& function = layout.GetAggregates()[i];
    combine_states(function, plan.state_layouts[i], rows.data[++column], rows.size(), groups);
    VectorOperations::AddInPlace(groups, static_cast<int64_t>(function.payload_size));
  }
}

// Merges the states of one aggregate, given as a plain column (`state_column`), into the states
// that `targets` points to. DuckDB's AggregateStateSpilling::ImportStates() is not used, because it
// first converts the states to rows. That takes twice as long and consumes the input.
void AggregateHashTable::combine_states(const duckdb::AggregateObject& function,
                                        const duckdb::AggregateStateLayout& layout,
                                        const Vector& state_column, size_t count, Vector& targets) {
  duckdb::ArenaAllocator& arena = *table_->GetAggregateAllocator();
  duckdb::AggregateStateInput input(function.function, function.GetFunctionData());
  states_.resize(layout.total_state_size * count);
  Vector sources(duckdb::LogicalType::POINTER);
  auto* const addresses = FlatVector::GetDataMutable<duckdb::data_ptr_t>(sources);
  for (size_t row = 0; row < count; ++row) {
    addresses[row] = states_.data() + row * layout.total_state_size;
    function.function.GetStateInitCallback()(input, &addresses[row], 1);
  }
  FlatVector::SetSize(sources, duckdb::count_t(count));
  duckdb::AggregateStateSerialization::DeserializeStates(function.function, layout, state_column,
                                                         count, states_.data(), arena,
                                                         duckdb::StateMemoryOwnership::OWNED);
  duckdb::AggregateInputData data(function, arena, duckdb::AggregateCombineType::ALLOW_DESTRUCTIVE);
  function.function.GetStateCombineCallback()(sources, targets, data, count);
}

}  // namespace quorate::stream::kernel
