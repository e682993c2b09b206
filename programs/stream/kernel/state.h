// SPDX-License-Identifier: Apache-2.0
// Operator state that can be checkpointed and merged: RowBuffer (raw rows) and GroupByState
// (aggregates by key).
//
// For a checkpoint, both classes return a snapshot, which another thread serializes while the state
// keeps changing. The bytes can be imported in any process. An import merges with the existing
// state, so groups with the same key become one. Checkpoints, sliding windows and parallel readers
// all rely on this merging.
//
// Snapshots are incremental. The first snapshot (or "piece") has the full state, and each later one
// has the changes since the previous snapshot. The format of a piece is:
//
//   is_whole u8 (1: a full snapshot, which supersedes earlier pieces), then the rows or groups
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/batch.h"

namespace duckdb {
class ClientContext;
class ColumnDataCollection;
}  // namespace duckdb

namespace quorate::stream::kernel {

using BatchVisitor = std::function<Status(Batch&)>;

// A producer of batches: calls `visit` for each of them.
using BatchProducer = std::function<Status(const BatchVisitor& visit)>;

// Returns the error for a job that has exceeded its memory limit.
[[nodiscard]] inline Status out_of_memory_error() {
  return Status(Reason::kOutOfMemory).with_message("the job needs more memory than its limit");
}

// Selects what a snapshot contains: the full state, the changes since the previous snapshot, or
// nothing. A kNothing snapshot still counts as the previous snapshot for the next kChanges.
enum class SnapshotScope : uint8_t { kAll, kChanges, kNothing };

// A function that serializes the state as it was at a checkpoint barrier. It is called once, on any
// thread, and must return before the engine is destroyed.
using SnapshotSerializer = std::function<Result<std::string>()>;

// A full snapshot and the incremental snapshots after it, oldest first. If several of these
// "pieces" are full snapshots, everything before the last full one is ignored.
using SnapshotChain = std::vector<std::string_view>;

struct RowConversion;

class RowBuffer {
 public:
  // The context must outlive this object.
  RowBuffer(duckdb::ClientContext& context, std::unique_ptr<duckdb::ColumnDataCollection> rows);
  ~RowBuffer();
  RowBuffer(RowBuffer&&) noexcept;
  RowBuffer& operator=(RowBuffer&&) noexcept;

  [[nodiscard]] size_t count() const;
  [[nodiscard]] size_t bytes() const;
  [[nodiscard]] Status push(Batch& batch);
  [[nodiscard]] Status for_each(const BatchVisitor& visit) const;
  void clear();
  // remove() moves the rows that `selector` selects into `removed`. `selector` is called for each
  // batch, and must return the indexes of the selected rows in ascending order.
  using RowSelector = std::function<std::vector<uint32_t>(const Batch&)>;
  [[nodiscard]] Status remove(const RowSelector& selector, RowBuffer& removed);

  [[nodiscard]] Result<SnapshotSerializer> snapshot(SnapshotScope scope);
  // Adds the rows of these snapshots. The next snapshot includes them as changes.
  [[nodiscard]] Status import(const SnapshotChain& chain,
                              const RowConversion* conversion = nullptr);

  [[nodiscard]] duckdb::ColumnDataCollection& collection() const { return *rows_; }

 private:
  duckdb::ClientContext* context_;
  std::unique_ptr<duckdb::ColumnDataCollection> rows_;
  bool needs_full_snapshot_ = true;  // no snapshot since construction or clear()
  uint64_t saved_rows_ = 0;          // number of leading rows that earlier snapshots contain
  // Snapshots are incremental, so the next one must record which of the rows saved earlier have
  // been removed. Each call of remove() adds a list with their indexes, in ascending order.
  std::vector<std::vector<uint64_t>> removals_;
};

struct GroupBySpec;  // the keys and functions of a GROUP BY; see program_body.h
class AggregateHashTable;

// Formats the keys of a row for display. Returns "" if there is no GROUP BY.
[[nodiscard]] std::string format_key(const GroupBySpec& aggregation, const Batch& batch,
                                     size_t row);

// Returns an empty collection for the rows of GroupByState::finish().
[[nodiscard]] RowBuffer make_result_buffer(const GroupBySpec& aggregation);

// Merges intermediate aggregate states, as produced by GroupByState::finish_partial(), by group
// key. First calls `visit_result_rows` with each group's keys and final values. Then calls
// `visit_merged_states` with the merged intermediate states.
[[nodiscard]] Status merge_states(const GroupBySpec& aggregation,
                                  const BatchProducer& states_in_order,
                                  const BatchVisitor& visit_result_rows,
                                  const BatchVisitor& visit_merged_states);

// The aggregate states of a GROUP BY for one window, or for one pane (a slice of time that
// several sliding windows share).
class GroupByState {
 public:
  // Groups are hash-partitioned into this many parts, which can be merged one at a time.
  static constexpr size_t kPartitionCount = 64;
  // Merging this many rows takes about two milliseconds.
  static constexpr size_t kRowsPerStep = 65'536;
  // A sliding window is computed by merging its panes (time slices). The merge is split into steps
  // by hash partition only if the average pane has at least this many rows. For smaller panes, the
  // fixed cost per partition would at least double the total time.
  static constexpr size_t kSplitMergeRowsMin = 16'384;

  // `expected_groups` estimates the number of groups. `is_shared` is true for a time slice that
  // several sliding windows share; if such a slice is large, it is hash-partitioned in advance for
  // merging.
  explicit GroupByState(std::shared_ptr<const GroupBySpec> aggregation, size_t expected_groups = 0,
                        bool is_shared = false);
  ~GroupByState();
  GroupByState(GroupByState&&) noexcept;
  GroupByState& operator=(GroupByState&&) noexcept;

  // Returns the number of groups that have received rows since the last snapshot.
  [[nodiscard]] size_t group_count() const;
  // Returns the number of entries that a merge would process. A group may be counted several times,
  // because each snapshot starts a new hash table.
  [[nodiscard]] size_t rows() const;
  // Aggregates a batch. Its columns must be the group keys, the arguments of the aggregate
  // functions, and the results of their FILTER clauses, in this order.
  [[nodiscard]] Status push(Batch& batch);
  // Merges a copy of the hash partitions [first, end) of `other` into this object.
  [[nodiscard]] Status merge(GroupByState& other, size_t first = 0, size_t end = kPartitionCount);
  // Splits the groups into their hash partitions in advance. Without this call, the first merge()
  // of a range of partitions does the splitting. partition() may run on another thread if no other
  // thread uses the object meanwhile.
  [[nodiscard]] Status partition();
  // A snapshot takes over the active hash table, so that another thread can serialize it, and new
  // rows go into an empty table. finish() must merge these tables again. Returns true if that would
  // be slow; see consolidate().
  [[nodiscard]] bool needs_consolidation() const { return snapshotted_rows_ >= kRowsPerStep; }
  // Each snapshot starts a new hash table. This merges the tables in advance, so that finish() is
  // fast. It may run on another thread if no other thread uses the object meanwhile.
  [[nodiscard]] Status consolidate();
  // Visits the final rows: the keys of each group, followed by its aggregate values.
  [[nodiscard]] Status finish(const BatchVisitor& visit);

  // Like finish(), but visits the intermediate state of each aggregate instead of its value. For a
  // DISTINCT aggregate, `select` receives batches of group keys and values, and returns the rows to
  // include. The caller uses it to leave out values that it has counted before.
  using DistinctFilter = std::function<std::vector<uint32_t>(size_t function, const Batch& values)>;
  [[nodiscard]] Status finish_partial(const DistinctFilter& select, const BatchVisitor& visit);
  // Estimates the memory usage without waiting for other threads.
  [[nodiscard]] size_t bytes() const;

  [[nodiscard]] SnapshotSerializer snapshot(SnapshotScope scope);
  // Adds the groups of these snapshots. The next snapshot includes them as changes.
  [[nodiscard]] Status import(const SnapshotChain& chain);

 private:
  struct HashTables {
    [[nodiscard]] size_t rows() const;
    [[nodiscard]] size_t bytes() const;
    void partition() const;

    std::unique_ptr<AggregateHashTable> main;
    std::vector<std::unique_ptr<AggregateHashTable>> distinct;  // one for each DISTINCT aggregate
  };
  struct ChangedGroups;
  struct SavedGroups;
  [[nodiscard]] HashTables make_tables() const;
  // Merges all hash tables into the main table and returns it. REQUIRES: saved_->mutex is held.
  AggregateHashTable& merged_table(const DistinctFilter& select);
  [[nodiscard]] static std::string to_bytes(const HashTables& tables, bool is_full);

  std::shared_ptr<const GroupBySpec> aggregation_;
  bool needs_full_snapshot_ = true;  // no snapshot has been taken yet
  size_t snapshotted_rows_ = 0;      // total rows that snapshots have moved out of delta_
  mutable size_t saved_bytes_ = 0;   // last known size of saved_
  // State up to the last snapshot; shared with pending snapshots.
  std::shared_ptr<SavedGroups> saved_;
  HashTables delta_;  // changes since the last snapshot
};

}  // namespace quorate::stream::kernel
