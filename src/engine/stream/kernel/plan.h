// SPDX-License-Identifier: Apache-2.0
// Plan: a query as a graph of operators, of which each takes batches from others.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "engine/stream/kernel/program.h"

namespace quorate::stream::kernel {

struct Column {
  std::string name;
  std::string type;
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

struct Node {
  enum class Kind {
    kSource,     // all columns of a table
    kMap,        // map
    kAggregate,  // aggregation by window; adds two columns, begin and end
    kExpand,     // a row for each window that a pane is part of
    kUnion,      // all inputs
    kSession,    // rows whose session has ended, with its begin and end; query finds them
    kJoin,       // query over each new row of an input and all rows of the other
    kLookup,     // query over each batch and tables that do not change
    kQuery,      // query by window; each input has a window of its own, all of one size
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
  bool is_as_of = false;  // a join whose left rows wait until time has passed them
  // For an ASOF join that forgets: finds the newest right row of each key. Its input is the result
  // of `map`, which appends the keys to right rows.
  std::shared_ptr<Query> newest;
  std::vector<size_t> times;  // of an expansion: the columns that name the window
};

struct Plan {
  std::vector<std::string> unrepeatable;  // expressions that give something else when run again
  std::vector<Node> nodes;  // inputs stand before those that use them; the last one has the result
  std::vector<Column> columns;
};

}  // namespace quorate::stream::kernel
