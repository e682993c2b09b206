// SPDX-License-Identifier: Apache-2.0
// Plan: a query as a graph of operators, of which each takes batches from others.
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
  bool marks_deletion = false;  // the last column of an updating result: the row is taken back
};

// Defines which rows belong together. Row times are times of a column; a window is [begin, begin +
// size).
struct Window {
  Time size = 0;   // 0: all rows are one window, which ends with the input
  Time slide = 0;  // less than the size: rows come by panes of this length, shared by windows
  size_t column = 0;
  Time offset = 0;  // how much the column is later than the begin of the window or pane
  // The rows that come between two advances of time are a window: whole sessions.
  bool is_whole = false;

  [[nodiscard]] bool is_timed() const { return size > 0; }
};

// Says which of its earlier rows a key needs for its next ones, in the order of event time.
struct Memory {
  bool has_all = false;
  size_t first = 0;  // so many of the oldest
  size_t last = 0;   // so many of the newest
  Time length = 0;   // those that are at most this old
};

struct Node {
  enum class Kind {
    kSource,     // all columns of a table
    kMap,        // map
    kAggregate,  // aggregation by window; adds two columns, begin and end
    kExpand,     // a row for each window that a pane is part of
    kUnion,      // all inputs
    kTimed,      // the rows whose column times[0] is neither NULL nor infinite
    kUnique,     // all rows; fails if two of one window have the same key of the sink
    kSession,    // rows whose session has ended, with its begin and end; query finds them
    kJoin,       // query over each new row of an input and all rows of the other
    kLookup,     // query over each batch and tables that do not change
    kQuery,      // query by window; each input has a window of its own, all of one size
    // These work in rounds (operators/rounds.h).
    kLimit,         // the first rows
    kOver,          // query over the rows that event time has passed, and some earlier ones
    kTotals,        // aggregation without a window
    kPartitions,    // query over all rows of the keys that have changed
    kUpdatingJoin,  // the same for a join
    kUpsert,        // a changing table: each row replaces the one of its key
    kChanges,       // the end of an updating query: what has really changed
  };
  Kind kind = Kind::kSource;
  std::vector<size_t> inputs;  // numbers of nodes
  std::string text;            // for people

  std::string table;
  std::shared_ptr<Map> map;
  std::shared_ptr<const Aggregation> aggregation;
  std::shared_ptr<Query> query;
  // One; of a query, one for each input; of a join too: the column of the event time, and as size
  // how long rows are kept (0: for good).
  std::vector<Window> windows;
  // Only the rows with the greatest value of this column in a window are needed; an aggregation.
  std::optional<size_t> greatest;
  bool left_waits = false;   // a join whose left rows wait until time has passed them by `delay`
  bool is_interval = false;  // a join of rows that are close in time; it drops late ones
  bool counts_late = true;   // false: another node counts the same rows
  Time delay = 0;            // by which the event time of its rows may be behind that of its inputs
  // The sink needs rows in order. So sessions come one end after the other, a lookup runs
  // `in_order`, and the check of the key lets rows wait for the other inputs of a union.
  bool is_ordered = false;
  std::shared_ptr<Query> in_order;  // as `query`, for rows with a number at their end; by that
  // For an ASOF join that forgets: finds the newest right row of each key. Its input is the result
  // of `map`, which appends the keys to right rows.
  std::shared_ptr<Query> newest;
  std::vector<size_t> times;  // of an expansion: the columns that name the window

  // ---- of nodes that work in rounds
  // The rows have one more column, a BOOLEAN: true takes back an equal row that came before.
  bool is_updating = false;
  std::vector<RowFormat> formats;  // of the rows of each input; of totals: of results and states
  RowFormat result;
  std::vector<Time> ttls;      // by input: a key is forgotten after so long without a row; 0: never
  std::vector<size_t> keys;    // the columns that identify a row; totals and upserts
  bool is_one_group = false;   // totals without GROUP BY, which have a row from the start
  bool gives_upserts = false;  // totals: a row replaces that of its group by itself
  std::optional<size_t> result_key;    // partitions: the column with the hash; none: there is one
  bool keeps_result_only = false;      // partitions: rows that have left the result never return
  std::array<bool, 2> is_linear = {};  // updating join: the rows of this side do not interact
  Memory memory;                       // over
  uint64_t offset = 0;                 // limit
  uint64_t limit = 0;
  std::optional<Chain> sink_key;  // changes, unique: gives the key of each row as a text
};

struct Plan {
  std::vector<std::string> unrepeatable;  // expressions that give something else when run again
  std::vector<Node> nodes;  // inputs stand before those that use them; the last one has the result
  std::vector<Column> columns;
  std::string obstacle;  // why it waits for the end of its input, and what to write instead

  [[nodiscard]] bool is_updating() const {
    return !columns.empty() && columns.back().marks_deletion;
  }
};

}  // namespace quorate::stream::kernel
