// SPDX-License-Identifier: Apache-2.0
// Plan: a query as a graph of operators that pass batches to each other.
#pragma once

#include <array>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/stream/kernel/flink_text.h"
#include "programs/stream/kernel/program.h"
#include "programs/stream/kernel/row_format.h"

namespace quorate::stream::kernel {

struct Column {
  std::string name;
  std::string type;
  // True for the retraction flag, the extra last column of a query that can retract rows. A row in
  // which that column is true cancels an earlier row.
  bool marks_deletion = false;
};

// Assigns rows to windows by the timestamp in `column`. A window covers [begin, begin + size).
struct Window {
  Time size = 0;  // 0: all rows are one window, which ends with the input
  // The distance between the starts of windows. If it is less than `size`, the windows overlap, and
  // rows are grouped into "panes" of this length that several windows share.
  Time slide = 0;
  size_t column = 0;
  // Subtracting this from the column gives the start of the window or pane. It is `size` if the
  // column is window_end, and otherwise 0.
  Time offset = 0;
  // If true, `column` is ignored, and all rows that arrive between two advances of the watermark
  // form one window. This is used after a session operator, which emits all rows of a session
  // together.
  bool is_whole = false;

  [[nodiscard]] bool is_timed() const { return size > 0; }
};

// Memory: says which past rows of each partition a window function (OVER) must retain to compute
// its result for future rows. Rows are ordered by event time.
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
    kExpand,     // copies a row into each sliding window that contains it
    kUnion,      // UNION ALL of the inputs
    kTimed,      // drops rows whose timestamp in column times[0] is NULL or infinite
    kUnique,     // passes rows on; fails if two rows of a window have the same sink key
    kSession,    // emits the rows of ended sessions, with their start and end
    kJoin,       // runs `query` over new rows of one input and all rows of the other
    kLookup,     // joins rows with ordinary tables, which do not change
    kQuery,      // runs `query` per window; the windows of all inputs have the same size
    // The remaining kinds buffer rows and process them in micro-batches (operators/rounds.h).
    kLimit,         // the first rows
    kOver,          // OVER and ORDER BY, evaluated once the watermark has passed a row
    kTotals,        // aggregation without a window
    kPartitions,    // reruns `query` over all rows of each key that has changed
    kUpdatingJoin,  // reruns a join for each key that has changed
    kUpsert,        // reads a changelog: a row replaces the previous row with its key
    kChanges,       // last node of a query that retracts rows: emits the net changes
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
  // If set, this is the index of a result column of the aggregation. The query needs only the rows
  // with the highest value of that column in each window, so the others may be dropped.
  std::optional<size_t> greatest;
  // True for a join of two streams that has neither an equality nor a time bound.
  bool compares_all_pairs = false;
  // For a join: a left row is joined only once the watermark is `delay` past its event time.
  bool left_waits = false;
  bool is_interval = false;  // an interval join, which drops late rows
  bool counts_late = true;   // false if another node already counts the same late rows
  Time delay = 0;            // how far the output watermark lags behind that of the inputs
  // True if the order of rows matters, because the sink keeps only the last row for each key. The
  // effect depends on the kind: kSession emits sessions ordered by end time, kLookup runs
  // `in_order` instead of `query`, and kUnique after a UNION ALL buffers rows until all inputs have
  // closed their window.
  bool is_ordered = false;
  // For a lookup: a variant of `query` that keeps the order of its input. It expects the row number
  // as an extra last column and sorts by it.
  std::shared_ptr<Query> in_order;
  // For an ASOF join that discards old rows: a query that finds the newest right row of each key,
  // which must be kept. Its input is the output of `map`, which appends the join keys to right
  // rows.
  std::shared_ptr<Query> newest;
  // For an ASOF join with a changelog table: a query that turns the stored changes into row
  // versions, at most one for each key and time. It expects the row number as an extra last column.
  std::shared_ptr<Query> versions;
  std::vector<size_t> times;  // kExpand: the columns that identify the window

  // ---- For the kinds from kLimit on
  // If is_updating is true, output rows have an extra BOOLEAN column. A row in which it is true
  // retracts an earlier equal row.
  bool is_updating = false;
  // The encoding of the stored rows of each input. kTotals instead has two entries: the encoding of
  // its results and that of its aggregate states.
  std::vector<RowFormat> formats;
  RowFormat result;
  std::vector<Time> ttls;    // per input: idle time after which a key expires; 0: never
  std::vector<size_t> keys;  // kTotals, kUpsert: the columns that identify a row
  // True if the node has no key, as in an aggregate without GROUP BY. It may then emit a row even
  // without input.
  bool is_one_group = false;
  // kTotals: a new result replaces the old one by key, so the old one is not retracted.
  bool gives_upserts = false;
  // kPartitions: the result column with the hash of the key. Unset if the node has no key.
  std::optional<size_t> result_key;
  // kPartitions: store only the result and not the input. That is enough if a row that has dropped
  // out of the result can never return, as in a top-n over append-only input.
  bool keeps_result_only = false;
  // kPartitions: the result columns of the aggregates, if all of them are counts or exact sums.
  // These can be updated incrementally by adjust_sums(), without rereading the group.
  std::vector<size_t> sums;
  // kUpdatingJoin: for each side, whether its changed rows can be joined on their own, without the
  // other rows of their key (see Planner::is_linear()).
  std::array<bool, 2> is_linear = {};
  Memory memory;        // kOver: the earlier rows to keep
  uint64_t offset = 0;  // kLimit: OFFSET; the next field is LIMIT
  uint64_t limit = 0;
  // kChanges, kUnique: computes each row's key in the target table, as a string.
  std::optional<Chain> sink_key;
};

struct Plan {
  std::vector<std::string> unrepeatable;  // the non-deterministic expressions of the query
  std::vector<Node> nodes;                // in topological order; the last node produces the result
  std::vector<Column> columns;
  bool is_view = false;  // true for the plan of a materialized view that other queries read
  std::string obstacle;  // why the query cannot run incrementally, and how to rewrite it
  FlinkQuery flink;      // only set after Engine::translate_for_flink()

  [[nodiscard]] bool is_updating() const {
    return !columns.empty() && columns.back().marks_deletion;
  }
};

}  // namespace quorate::stream::kernel
