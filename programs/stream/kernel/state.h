// SPDX-License-Identifier: Apache-2.0
// State that a barrier can export, and that can be merged: Rows (as they came) and Groups
// (aggregates by key).
//
// At a barrier both give a snapshot, which another thread turns into bytes while they change. They
// come back from these bytes, in another process as well. To merge is to import
// twice: two exports of the same key make one group. That is all that checkpoints, sliding windows
// and a change of the number of workers need.
//
// Bytes come in pieces. The first one holds everything, and each later one what has changed since:
//
//   whole u8 (1: earlier pieces are void), then what Rows or Groups write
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

using Visit = std::function<Status(Batch&)>;

// Calls `visit` with some batches.
using Produce = std::function<Status(const Visit& visit)>;

// The message of a status that says so.
[[nodiscard]] inline Status no_memory() {
  return Status(Reason::kShortOfMemory).saying("the job needs more memory than its limit");
}

// Scope: what a snapshot holds. Changes are those since the last one, whatever that one held.
enum class Scope : uint8_t { kAll, kChanges, kNothing };

// Snapshot: writes the bytes of a state as it was at a barrier. It is called once, on any thread,
// and must end before the engine does.
using Snapshot = std::function<Result<std::string>()>;

// Pieces of one state, the oldest first. The list may begin with pieces that a later one replaces.
using Pieces = std::vector<std::string_view>;

class Rows {
 public:
  // The context must outlive it.
  Rows(duckdb::ClientContext& context, std::unique_ptr<duckdb::ColumnDataCollection> rows);
  ~Rows();
  Rows(Rows&&) noexcept;
  Rows& operator=(Rows&&) noexcept;

  [[nodiscard]] size_t count() const;
  [[nodiscard]] size_t bytes() const;
  [[nodiscard]] Status push(Batch& batch);
  [[nodiscard]] Status each(const Visit& visit) const;
  void clear();
  // Moves rows into `removed`: of each batch those whose numbers `pick` returns, in order.
  using Pick = std::function<std::vector<uint32_t>(const Batch&)>;
  [[nodiscard]] Status remove(const Pick& pick, Rows& removed);

  [[nodiscard]] Result<Snapshot> snapshot(Scope scope);
  // Adds the rows of snapshots. They count as changes.
  [[nodiscard]] Status import(const Pieces& pieces);

  [[nodiscard]] duckdb::ColumnDataCollection& collection() const { return *rows_; }

 private:
  duckdb::ClientContext* context_;
  std::unique_ptr<duckdb::ColumnDataCollection> rows_;
  bool is_new_ = true;  // there was no snapshot since this was empty
  uint64_t saved_ = 0;  // the first rows, which it knows
  // For each remove() since: the numbers of those among them that went, in order.
  std::vector<std::vector<uint64_t>> removals_;
};

struct Aggregation;  // which keys and which functions; made by the planner
class StateTable;

// The keys of a row as people read them; empty if there is no GROUP BY.
[[nodiscard]] std::string key_of(const Aggregation& aggregation, const Batch& batch, size_t row);

// Takes the rows that Groups::finish() gives.
[[nodiscard]] Rows results_of(const Aggregation& aggregation);

// Merges two sets of states, as Groups::drain() gives them. `results` gets the keys and values of
// all groups, and then `states` gets their new states.
[[nodiscard]] Status merge_states(const Aggregation& aggregation, const Produce& states_in_order,
                                  const Visit& results, const Visit& states);

// The groups of one pane or window.
class Groups {
 public:
  // Groups are in parts, which have about the same size and can be merged one by one.
  static constexpr size_t kParts = 64;
  // To merge so many takes about two milliseconds.
  static constexpr size_t kRowsPerStep = 65'536;
  // Each part has a fixed cost: with fewer rows in a pane, to merge it part by part takes at least
  // twice as long as to merge it at once.
  static constexpr size_t kRowsToDivide = 16'384;

  // `expected`: how many there will be, perhaps. `is_shared`: others will merge them more than
  // once.
  explicit Groups(std::shared_ptr<const Aggregation> aggregation, size_t expected = 0,
                  bool is_shared = false);
  ~Groups();
  Groups(Groups&&) noexcept;
  Groups& operator=(Groups&&) noexcept;

  // How many have had rows since the last snapshot.
  [[nodiscard]] size_t groups() const;
  // How many would have to be merged; a group may count a few times.
  [[nodiscard]] size_t rows() const;
  // Columns: keys, arguments, filters, as the planner arranged them.
  [[nodiscard]] Status push(Batch& batch);
  // Adds a copy of what the other holds in the parts from `first` to before `end`.
  [[nodiscard]] Status merge(Groups& other, size_t first = 0, size_t end = kParts);
  // Sorts the groups into their parts, which the first merge of some parts would have to do. It may
  // run on another thread, if nobody else uses the object meanwhile.
  [[nodiscard]] Status divide();
  // True if finish() would first have to merge many groups that snapshots have moved away.
  [[nodiscard]] bool is_scattered() const { return moved_ >= kRowsPerStep; }
  // Does that merging. It may run on another thread, if nobody else uses the object meanwhile.
  [[nodiscard]] Status gather();
  // The groups with the values of their aggregates: keys, then values.
  [[nodiscard]] Status finish(const Visit& visit);

  // Instead of finish(): each group once, as its keys and the states of its aggregates. A DISTINCT
  // aggregate counts the rows that `select` returns, of batches with keys and values.
  using Select = std::function<std::vector<uint32_t>(size_t function, const Batch& values)>;
  [[nodiscard]] Status drain(const Select& select, const Visit& visit);
  // An estimate that does not wait for other threads.
  [[nodiscard]] size_t bytes() const;

  [[nodiscard]] Snapshot snapshot(Scope scope);
  // Adds the groups of snapshots. They count as changes.
  [[nodiscard]] Status import(const Pieces& pieces);

 private:
  struct Tables {
    [[nodiscard]] size_t rows() const;
    [[nodiscard]] size_t bytes() const;
    void divide() const;

    std::unique_ptr<StateTable> main;
    std::vector<std::unique_ptr<StateTable>> distinct;  // one for each DISTINCT aggregate
  };
  struct Changes;
  struct Saved;
  [[nodiscard]] Tables make_tables() const;
  // Returns the one table with all groups. The caller must hold the mutex.
  StateTable& complete(const Select& select);
  [[nodiscard]] static std::string to_bytes(const Tables& tables, bool is_whole);

  std::shared_ptr<const Aggregation> aggregation_;
  bool is_new_ = true;              // there was no snapshot
  size_t moved_ = 0;                // rows of all snapshots
  mutable size_t saved_bytes_ = 0;  // when bytes() last saw them
  std::shared_ptr<Saved> saved_;    // what snapshots know; shared with those that are not written
  Tables fresh_;                    // what has changed since
};

}  // namespace quorate::stream::kernel
