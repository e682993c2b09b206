// SPDX-License-Identifier: Apache-2.0
// Plan: a query as a graph of operators that pass batches to each other.
#pragma once

#include <array>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/stream/kernel/program.h"
#include "programs/stream/kernel/row_format.h"

namespace quorate::stream::kernel {

struct Column {
  std::string name;
  std::string type;
  bool marks_deletion = false;  // the last column of an updating result; true retracts the row
};

// Assigns rows to windows by the timestamp in `column`. A window covers [begin, begin + size).
struct Window {
  Time size = 0;   // 0: all rows are one window, which ends with the input
  Time slide = 0;  // if less than `size`, rows are grouped into panes of this length
  size_t column = 0;
  Time offset = 0;  // value of the column minus the start of its window or pane
  // If true, all rows between two watermark advances form one window. Used for complete sessions.
  bool is_whole = false;

  [[nodiscard]] bool is_timed() const { return size > 0; }
};

// The earlier rows of a key that a window function needs for future rows, in event time order.
struct Memory {
  bool has_all = false;
  size_t first = 0;  // this many of the oldest rows
  size_t last = 0;   // this many of the newest rows
  Time length = 0;   // the rows that are at most this old
};

struct Node {
  enum class Kind {
    kSource,     // all columns of a table
    kMap,        // filter and projection
    kAggregate,  // aggregation by window; adds two columns, begin and end
    kExpand,     // copies a row into each window that contains its pane
    kUnion,      // UNION ALL of the inputs
    kTimed,      // the rows whose column times[0] is neither NULL nor infinite
    kUnique,     // passes rows on; fails if two rows of a window have the same sink key
    kSession,    // the rows of ended sessions, with session start and end
    kJoin,       // runs `query` over new rows of one input and all rows of the other
    kLookup,     // joins each batch with fixed tables
    kQuery,      // runs `query` per window; the windows of all inputs have the same size
    // These work in rounds (operators/rounds.h).
    kLimit,         // the first rows
    kOver,          // OVER and ORDER BY, evaluated once the watermark has passed a row
    kTotals,        // aggregation without a window
    kPartitions,    // query over all rows of the keys that have changed
    kUpdatingJoin,  // the same for a join
    kUpsert,        // a changing table: each row replaces the one of its key
    kChanges,       // the end of an updating query: emits the net changes
  };
  Kind kind = Kind::kSource;
  std::vector<size_t> inputs;  // indexes into Plan::nodes
  std::string text;            // description for EXPLAIN and error messages

  std::string table;
  std::shared_ptr<Map> map;
  std::shared_ptr<const Aggregation> aggregation;
  std::shared_ptr<Query> query;
  // Usually one entry. kQuery and kJoin have one per input. For a join, `column` is the event time
  // and `size` is how long rows are retained (0: forever).
  std::vector<Window> windows;
  // For an aggregation: only the rows with the maximum of this column in each window are needed.
  std::optional<size_t> greatest;
  bool left_waits = false;   // join: left rows wait until the watermark is `delay` past them
  bool is_interval = false;  // an interval join, which drops late rows
  bool counts_late = true;   // false if another node already counts the same late rows
  Time delay = 0;            // how far the output watermark lags behind that of the inputs
  // True if the sink needs rows in order. Sessions are then emitted in the order of their ends, a
  // lookup runs `in_order`, and the key check buffers rows until all inputs of a union have caught
  // up.
  bool is_ordered = false;
  // like `query`, but sorts by an extra last input column with the row number
  std::shared_ptr<Query> in_order;
  // For an ASOF join that discards old rows: finds the newest right row of each key. Its input is
  // the result of `map`, which appends the keys to right rows.
  std::shared_ptr<Query> newest;
  std::vector<size_t> times;  // kExpand: the columns that identify the window

  // ---- For nodes that work in rounds
  // If true, rows have an extra BOOLEAN column. A row in which it is true retracts an earlier equal
  // row.
  bool is_updating = false;
  // row format of each input; for totals, the formats of results and states
  std::vector<RowFormat> formats;
  RowFormat result;
  std::vector<Time> ttls;            // per input: idle time after which a key expires; 0: never
  std::vector<size_t> keys;          // the columns that identify a row; totals and upserts
  bool is_one_group = false;         // totals without GROUP BY, which have a row even without input
  bool gives_upserts = false;        // totals: emit upserts instead of retractions
  std::optional<size_t> result_key;  // partitions: the hash column; unset for a single partition
  bool keeps_result_only = false;    // partitions: rows that have left the result never return
  std::array<bool, 2> is_linear = {};  // updating join: see Planner::is_linear()
  Memory memory;                       // over
  uint64_t offset = 0;                 // limit
  uint64_t limit = 0;
  std::optional<Chain> sink_key;  // changes, unique: computes the sink key of each row as a string
};

struct Plan {
  std::vector<std::string> unrepeatable;  // the non-deterministic expressions of the query
  std::vector<Node> nodes;                // in topological order; the last node produces the result
  std::vector<Column> columns;
  std::string obstacle;  // why the query cannot run incrementally, and how to rewrite it

  [[nodiscard]] bool is_updating() const {
    return !columns.empty() && columns.back().marks_deletion;
  }
};

}  // namespace quorate::stream::kernel
