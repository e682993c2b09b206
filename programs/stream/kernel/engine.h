// SPDX-License-Identifier: Apache-2.0
// Engine: the catalogue of a job, and the way from SQL to programs.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/functions.h"
#include "programs/stream/kernel/plan.h"
#include "programs/stream/kernel/row_files.h"

namespace quorate::stream::kernel {

// The last column of a changing table: true if the row deletes its key. The catalogue does not have
// it, so queries cannot name it. An updating result has such a column too.
inline constexpr const char* kDeleted = "_deleted";

struct Computed {
  std::string name;
  std::string expression;  // over columns that are read, those computed before, and the message
};

// A table that WITH (...) connects to the world.
struct Table {
  std::string name;
  std::vector<Column> columns;
  std::vector<Shape> shapes;  // of the columns
  std::map<std::string, std::string> options;
  std::string event_time;  // the column that the option `watermark` names
  Time keep = 0;           // the option `keep`: how long a join keeps a row; 0: for good
  Time ahead = 0;   // the option `ahead`: how far a row may be ahead of the clock; 0: not set
  uint64_t id = 0;  // in the catalogue: tables of other schemas may have the same name
  bool is_companion = false;  // it gets the late rows or the skipped lines of another table
  Time rotate = 0;     // the option `rotate`: how long a sink fills a file; 0: it has one file
  Time state_ttl = 0;  // the option: how long the state of an idle key is kept; 0: for good

  // A row of a changing table replaces or deletes the row with the same key.
  bool is_changing = false;
  std::vector<std::string> key;  // the columns of the PRIMARY KEY

  std::vector<Computed> computed;
  std::vector<std::string> inputs;  // the columns that those use
  std::vector<Column> message;      // the parts of a message that they use, such as _key
  std::string arrival;              // the column AS (_arrival), which is not among them
};

// Returns a subquery with the columns of `from`, and then the computed ones of the table.
[[nodiscard]] std::string with_computed(const Table& table, std::string from);

// Each table T with an event time has a companion T_late, which gets the rows of T that came after
// a window had closed.
[[nodiscard]] inline std::string late_table(const std::string& table) { return table + "_late"; }
// With on_error = 'skip', T_skipped gets the lines that cannot be read: place, line and error.
[[nodiscard]] inline std::string skipped_table(const std::string& table) {
  return table + "_skipped";
}

struct Statement {
  enum class Kind {
    kTable,     // CREATE TABLE ... WITH (...)
    kQuery,     // SELECT, or INSERT INTO a table
    kExplain,   // EXPLAIN of those
    kFunction,  // CREATE FUNCTION ... LANGUAGE python
    kOther,     // views, macros, types, settings: done by parse
  };
  Kind kind = Kind::kOther;
  Table table;
  std::string target;  // of an INSERT
  std::string text;    // as the script has it
  std::string place;   // where it begins, for errors of the running job: job.sql:5:1
  Plan plan;
};

// State is in its format, so another version may not read it.
[[nodiscard]] std::string engine_version();

// How an error in a script is shown: the place as compilers write it, the line, and a caret. The
// place is the first word at or after `position`.
[[nodiscard]] std::string show_error(std::string_view message, std::string_view name,
                                     std::string_view script, size_t position);

// The same error behind the place of its statement: for a job that runs.
[[nodiscard]] inline Status error_at(const std::string& place, const Status& status) {
  return status.ok() ? status : status.saying(place + ": " + status.message());
}

class Engine {
 public:
  [[nodiscard]] static Result<std::unique_ptr<Engine>> open();
  ~Engine();

  // For scripts that will run on another machine: from now on, read() changes nothing outside this
  // process. It accepts what depends on that machine, such as its files, and then whatever follows,
  // except for mistakes in the syntax.
  void only_check();
  // Before read(): scripts can use functions in Python and get_key(). `outside` must outlive all
  // programs of this engine.
  [[nodiscard]] Status connect(Outside& outside);
  // A query fails when the state of all queries would need more.
  [[nodiscard]] Status limit_memory(uint64_t bytes);

  // Before read(): a query over tables that end by themselves gives only its final rows. Without
  // this call, no table is taken to end.
  void know_ends(std::function<bool(const Table&)> will_end);
  // The bytes that state may have: the setting memory_limit.
  [[nodiscard]] uint64_t memory_limit() const;

  // Reads a script; later ones see its tables. The first error ends it; its text has the line and a
  // caret, and the name of the script in front.
  [[nodiscard]] Result<std::vector<Statement>> read(std::string_view name, std::string_view script);

  // Writes the rows that `rows` visits; no file if there are none.
  [[nodiscard]] Status write_files(const RowFiles& files, const Produce& rows);

  // The columns of a table that the queries use, in the order of the table.
  [[nodiscard]] std::vector<bool> used_columns(const std::string& table) const;

  // A program for the edges, which decode and encode: a query over single rows of the table
  // `connector_tables`, which has these columns.
  [[nodiscard]] Result<Chain> compile(const std::vector<Column>& columns, const std::string& sql);

 private:
  struct Body;
  explicit Engine(std::unique_ptr<Body> body);
  const std::unique_ptr<Body> body_;
};

}  // namespace quorate::stream::kernel
