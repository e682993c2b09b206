// SPDX-License-Identifier: Apache-2.0
// Plan: a query as a graph of operators that pass batches to each other.
#pragma once

#include <array>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/stream/kernel/flink/text.h"
#include "programs/stream/kernel/functions.h"
#include "programs/stream/kernel/program.h"
#include "programs/stream/kernel/row_codec.h"

namespace quorate::stream::kernel {

struct ColumnSpec {
  std::string name;
  std::string type;
  // True for the retraction flag, the extra last column of a query that can retract rows. A row in
  // which that column is true cancels an earlier row.
  bool is_retraction_flag = false;
};

// For each source, the expression that computes a value from its columns (key_tracer.h).
using Derivations = std::map<std::string, std::string>;
// Stands for a function of key_by() in a script of 0.3.0, which has no fingerprints.
inline constexpr const char* kUnknownKeyFunction = "key_by#unknown";

struct ColumnOrigin {
  Derivations value = {};
  std::map<std::string, Derivations> fields = {};  // if the value is a struct
  bool is_row = false;                             // a Python step has returned it
};

// These bytes enclose the expressions of keys in PlanNode::Step::definition.
inline constexpr char kKeyBegin = '\x0e';
inline constexpr char kKeyEnd = '\x0f';

// Assigns rows to windows by the timestamp in `column`. A window covers [begin, begin + size).
struct WindowSpec {
  Time size = 0;  // 0: all rows are one window, which ends with the input
  // The distance between the starts of windows. If `slide` is less than `size`, the windows
  // overlap. Rows are then grouped into "panes": intervals of length `slide` that several windows
  // share.
  Time slide = 0;
  size_t column = 0;
  // Subtract `offset` from the value in `column` to get the start of the row's window (or pane).
  // The offset is `size` if the column holds the window's end (window_end), and 0 otherwise.
  Time offset = 0;
  // If true, `column` is ignored, and all rows that arrive between two advances of the watermark
  // form one window. This is used after a session operator, which emits all rows of a session
  // together.
  bool is_per_watermark = false;

  [[nodiscard]] bool is_timed() const { return size > 0; }
};

// Says which past rows of each partition a window function (OVER) must retain to compute
// its result for future rows. Rows are ordered by event time.
struct RowRetention {
  bool keeps_all = false;
  size_t oldest_rows = 0;  // this many of the oldest rows
  size_t newest_rows = 0;  // this many of the newest rows
  Time age_max = 0;        // the rows that are at most this old
};

struct PlanNode {
  // Checkpoints contain the numbers of these kinds, so new ones must be appended.
  enum class Kind {
    kSource,        // all columns of a table
    kMap,           // filter and projection
    kAggregate,     // aggregation by window; adds two columns, begin and end
    kExpandPanes,   // copies a row into each sliding window that contains it
    kUnion,         // UNION ALL of the inputs
    kDropNullTime,  // drops rows whose timestamp in column times[0] is NULL or infinite
    kCheckUnique,   // passes rows on; fails if two rows of a window have the same sink key
    kSession,       // emits the rows of ended sessions, with their start and end
    kJoin,          // runs `query` over new rows of one input and all rows of the other
    kLookup,        // joins rows with ordinary tables, which do not change
    kQuery,         // runs `query` per window; the windows of all inputs have the same size
    // The remaining kinds buffer rows and process them in micro-batches
    // (operators/mini_batch.h).
    kLimit,              // the first rows
    kOver,               // OVER and ORDER BY, evaluated once the watermark has passed a row
    kUpdatingAggregate,  // aggregation without a window
    kRecomputeByKey,     // reruns `query` over all rows of each key that has changed
    kUpdatingJoin,       // reruns a join for each key that has changed
    kUpsert,             // reads a changelog: a row replaces the previous row with its key
    kNetChanges,         // last node of a query that retracts rows: emits the net changes
    kKeyedFunction,      // calls Python with state and timers for each key, in event-time order
  };
  // Describes the state of a node, so that it can be found again after the script was edited.
  struct Step {
    std::string view = {};        // the innermost view that has the node's clause, if any
    std::string definition = {};  // what the state depends on. If it is empty, `text` says that
    std::vector<std::vector<ColumnSpec>> inputs = {};  // the columns of the stored rows
    std::string function = {};                         // kKeyedFunction: its name
    // The state only remembers which rows were emitted, and the node also works without it.
    bool is_auxiliary = false;
    Derivations key = {};
    // These are set if the node joins updates with fixed tables, or emits the rows of such tables:
    // a query for a hash of those rows, and its result, which JobPlan::load() fills in.
    std::string fixed_rows_query = {};
    std::string fixed_rows_hash = {};
  };
  Kind kind = Kind::kSource;
  Step step;
  std::vector<size_t> inputs;  // indexes into Plan::nodes
  std::string text;            // description for EXPLAIN and error messages

  std::string table;
  std::shared_ptr<FilterProject> map;
  std::shared_ptr<const GroupBySpec> aggregation;
  std::shared_ptr<WindowQuery> query;
  // The windows of the operator's input. kQuery and kJoin have one entry per input; other kinds
  // usually have a single entry. A join uses the entries differently: WindowSpec::column is the
  // input's event time column, and WindowSpec::size is how long the input's rows are retained (0:
  // forever).
  std::vector<WindowSpec> windows;
  // If set, this is the index of a result column of the aggregation. The query needs only the rows
  // with the highest value of that column in each window, so the others may be dropped.
  std::optional<size_t> max_filter_column;
  // True for a join of two streams whose condition has neither an equality comparison nor a time
  // bound. Such a join must compare every left row with every right row.
  bool is_nested_loop = false;
  // If true, a join holds each left row back until the watermark is `watermark_delay` past the
  // row's event time, when all its matches have arrived. ASOF joins and outer interval joins need
  // this.
  bool buffers_left = false;
  bool is_interval_join = false;  // an interval join, which drops late rows
  bool drops_late_rows = false;   // it drops each row that is behind its source's watermark
  bool counts_late_rows = true;   // false if another node already counts the same late rows
  Time watermark_delay = 0;       // how far the output watermark lags behind that of the inputs
  // True if the order of rows matters, because the sink keeps only the last row for each key.
  // Sessions (kSession) are then emitted in the order of their end times. A table join (kLookup)
  // runs `ordered_query` instead of `query`. A duplicate key check (kCheckUnique) after a UNION ALL
  // buffers a window's rows until that window has closed on all inputs.
  bool is_ordered = false;
  // kLookup: a variant of `query` that emits rows in input order. Each input row must carry its row
  // number in an extra last column, by which the query sorts.
  std::shared_ptr<WindowQuery> ordered_query;
  // An ASOF join that discards old rows must keep the newest right row of each key, because future
  // left rows can still match it. This query finds those rows. It reads the right input after `map`
  // has appended the join keys.
  std::shared_ptr<WindowQuery> newest_rows_query;
  // For an ASOF join with a changelog table: a query that turns the stored changes into row
  // versions, at most one for each key and time. It expects the row number as an extra last column.
  std::shared_ptr<WindowQuery> versions_query;
  // kLookup: the query has a volatile call, as of Python, whose cost no buffering can reduce.
  bool is_volatile = false;
  std::vector<size_t> time_columns;  // kExpandPanes: the columns that identify the window

  // ---- For the kinds from kLimit on
  // If is_updating is true, output rows have an extra BOOLEAN column. A row with TRUE in that
  // column retracts an earlier equal row.
  bool is_updating = false;
  // The encodings of the rows in the operator's state, normally one per input. An aggregation
  // without a window (kUpdatingAggregate) has two: one for its results and one for its aggregate
  // states. The second one of kKeyedFunction is the encoding that 0.2.0 used.
  std::vector<RowCodec> codecs;
  RowCodec result_codec;
  std::vector<Time> ttls;    // per input: idle time after which a key expires; 0: never
  std::vector<size_t> keys;  // kUpdatingAggregate, kUpsert: the columns that identify a row
  // True if the operator has no grouping key, as in an aggregate without GROUP BY. The operator may
  // then emit a row even without input.
  bool is_global = false;
  // For an aggregation without a window (kUpdatingAggregate): if true, a new result row overwrites
  // the row with the same key (an upsert), so no retraction is emitted.
  bool emits_upserts = false;
  // The next three fields are for kRecomputeByKey, which reruns a query for each key whose rows
  // have changed. `result_hash_column` is the index of the result column that holds the hash of
  // that key. It is unset if the operator has no key.
  std::optional<size_t> result_hash_column;
  // kRecomputeByKey: store only the result and not the input. That is enough if a row that has
  // dropped out of the result can never return, as in a top-n over append-only input.
  bool keeps_result_only = false;
  // kRecomputeByKey: the indexes of the result columns that hold aggregates. Filled only if every
  // aggregate is a count or an exact sum. adjust_sums() can then update the result from the changed
  // rows alone.
  std::vector<size_t> sum_columns;
  // kUpdatingJoin normally reruns the join over all rows of a changed key. This says for each side
  // whether joining only its changed rows is enough, as in an inner join (Planner::is_linear()).
  std::array<bool, 2> is_linear = {};
  RowRetention retention;  // kOver: the earlier rows to keep
  uint64_t offset = 0;     // kLimit: OFFSET; the next field is LIMIT
  uint64_t limit = 0;
  std::function<ExternalFunctions::Call()> function_factory;  // kKeyedFunction
  std::string function_name;                                  // kKeyedFunction
  // kNetChanges, kCheckUnique: computes each row's key in the target table, as a string.
  std::optional<FilterProjectChain> sink_key;

  [[nodiscard]] bool is_row_by_row() const {
    return kind == Kind::kSource || kind == Kind::kMap || kind == Kind::kExpandPanes ||
           kind == Kind::kUnion || kind == Kind::kDropNullTime || kind == Kind::kLookup;
  }
};

// Removes the numbers from a description that change when other steps are added: those of DuckDB's
// unnamed columns, and of the functions of the Python builder.
[[nodiscard]] std::string without_numbering(std::string text);

struct Plan {
  // The non-deterministic expressions of the query.
  std::vector<std::string> nondeterministic_expressions;
  std::vector<PlanNode> nodes;  // in topological order; the last node produces the result
  std::vector<ColumnSpec> columns;
  bool is_view = false;  // true for the plan of a materialized view that other queries read
  // Why the query cannot run incrementally, and how to rewrite it.
  std::string not_streamable_reason;
  FlinkQuery flink;  // only set after Engine::translate_for_flink()

  [[nodiscard]] bool is_updating() const {
    return !columns.empty() && columns.back().is_retraction_flag;
  }
};

}  // namespace quorate::stream::kernel
