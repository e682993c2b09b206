// SPDX-License-Identifier: Apache-2.0
// Engine: holds the catalogue of a job, and compiles SQL scripts into plans.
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
#include "programs/stream/kernel/row_file_writer.h"

namespace quorate::stream::kernel {

// The name of the hidden last column of a changing table (one that is read as upserts and
// deletions). It is true if the row deletes its key. The column is not in DuckDB's catalogue, so
// queries cannot refer to it. The result of an updating query has such a column too.
inline constexpr const char* kDeletedColumn = "_deleted";

struct ComputedColumn {
  std::string name;
  std::string expression;  // may use input columns, earlier computed columns and message metadata
};

// A table that has a connector, declared by CREATE TABLE ... WITH (...).
struct ConnectorTable {
  std::string name;
  std::vector<ColumnSpec> columns;
  std::vector<JsonShape> json_shapes;  // one per column
  std::map<std::string, std::string> options;
  std::string event_time;  // the column that the option `watermark` names
  Time retention = 0;      // option `keep`: how long a join retains a row; 0: forever
  // The option `ahead`: how far a row may be ahead of the clock; 0: not set.
  Time future_skew_max = 0;
  uint64_t id = 0;  // catalogue id; needed because other schemas may have a table of the same name
  bool is_companion = false;  // receives the late rows or skipped lines of another table
  Time rotation_period = 0;   // option `rotate`: how long a sink writes to one file; 0: no rotation
  Time state_ttl = 0;         // option `state_ttl`: how long an idle key is retained; 0: forever

  std::optional<Time> start_time;  // set if the option `start` is a timestamp

  // How far the watermark lags behind the event time, if that lag is constant. Only set with the
  // option `follow_clock`, or when the script is translated for Apache Flink.
  std::optional<Time> watermark_delay;
  bool follows_clock = false;

  // True for a materialized view without a connector, whose rows go directly from its query to the
  // queries that read it. If the view's query can retract rows, is_changelog is true too, and a row
  // with the kDeletedColumn flag cancels an earlier identical row.
  bool is_view = false;
  std::vector<ColumnOrigin> origins;  // for each column of such a view

  // True if the table is a changelog: each row replaces or deletes the row with the same key.
  bool is_changelog = false;
  std::vector<std::string> key;  // the columns of the PRIMARY KEY

  std::vector<ComputedColumn> computed_columns;
  // The columns that the expressions in `computed_columns` use.
  std::vector<std::string> computed_inputs;
  // The message metadata that those expressions use, such as _key.
  std::vector<ColumnSpec> metadata_columns;
  // The column declared AS (_arrival), which holds the time when a row was read. It is not listed
  // in `computed_columns`. Empty if there is none.
  std::string arrival_column;
};

// Returns a subquery with the columns of `from`, followed by the table's computed columns.
[[nodiscard]] std::string with_computed_columns(const ConnectorTable& table, std::string from);

// Each table T with an event time has a companion table T_late, which receives the rows of T that
// arrived too late for a window or another step.
[[nodiscard]] inline std::string late_table(const std::string& table) { return table + "_late"; }
// A table T with on_error = 'skip' has a companion table T_skipped, which receives the unparsable
// input lines. T_skipped has the columns `place`, `line` and `error`.
[[nodiscard]] inline std::string skipped_table(const std::string& table) {
  return table + "_skipped";
}

// If a temporal join reads `table`, the decoder must give each deletion its own timestamp. The
// planner signals this by marking a dummy table as used (Engine::used_columns()). Returns the name
// of that dummy table.
[[nodiscard]] inline std::string versions_table(const std::string& table) {
  return table + " versions";
}

struct Statement {
  enum class Kind {
    kTable,     // CREATE TABLE ... WITH (...); a materialized view is a table and a query
    kQuery,     // SELECT, or INSERT INTO a table
    kExplain,   // EXPLAIN of a query
    kFunction,  // CREATE FUNCTION ... LANGUAGE python
    kOther,     // views, macros, types, settings: already executed by Engine::read()
  };
  Kind kind = Kind::kOther;
  ConnectorTable table;
  PythonFunction function;
  std::string target;    // the table that an INSERT writes to
  std::string text;      // the statement as written in the script
  std::string location;  // its position, for runtime errors: job.sql:5:1
  Plan plan;
};

// Returns the version of DuckDB. State is stored in DuckDB's format, so another version may be
// unable to read it.
[[nodiscard]] std::string engine_version();

// Formats an error in a script as compilers do: name:line:column, the message, the source line and
// a caret. The caret points to the first word at or after `position`.
[[nodiscard]] std::string format_script_error(std::string_view message, std::string_view name,
                                              std::string_view script, size_t position);

// Prefixes a runtime error with the position of its statement.
[[nodiscard]] inline Status error_at(const std::string& location, const Status& status) {
  if (!status.ok()) {
    return status.with_message(location + ": " + status.message());
  }
  return status;
}

class Engine {
 public:
  [[nodiscard]] static Result<std::unique_ptr<Engine>> open();
  ~Engine();

  // Switches to validation mode, for scripts that will run on another machine. In this mode, read()
  // has no side effects outside this process. It stops checking at the first statement that depends
  // on that machine, for example on its files. After that, it only reports syntax errors.
  void enable_validation_mode();
  // Makes read() translate each query to the SQL of Apache Flink too, and fail if that is
  // impossible.
  void translate_for_flink();
  // Translates an expression over `columns`, of which it needs only the SQL and the DuckDB type.
  // With `result_column`, an unused column name, the value may have a join.
  [[nodiscard]] Result<FlinkValue> flink_value(const FlinkValues& columns,
                                               const std::string& expression,
                                               const std::string& result_column = {});
  // Returns true if validation (enable_validation_mode()) was incomplete, because the script needs
  // something that only the machine that will run it has, such as a local file. read() has then
  // left out that statement and all later ones.
  [[nodiscard]] bool has_stopped_checking() const;
  // Enables Python functions and get_key(). Call it before read(). `functions` must outlive all
  // queries that this engine compiles.
  [[nodiscard]] Status set_external_functions(ExternalFunctions& functions);
  // Limits the total state of all queries. A query that exceeds the limit fails.
  [[nodiscard]] Status set_memory_limit(uint64_t bytes);

  // Tells the planner which tables are bounded, that is, have an end that a query can wait for. A
  // query over bounded tables emits only its final result, instead of updates along the way. By
  // default, all tables are unbounded. Call it before read().
  void set_bounded_predicate(std::function<bool(const ConnectorTable&)> is_bounded);
  // Returns the setting memory_limit: the maximum size of all state, in bytes.
  [[nodiscard]] uint64_t memory_limit() const;

  // Parses and plans a script. Later scripts can use its tables. Stops at the first error, which is
  // formatted by format_script_error().
  [[nodiscard]] Result<std::vector<Statement>> read(std::string_view name, std::string_view script);

  // Returns the only value of a query over fixed tables, as text.
  [[nodiscard]] Result<std::string> query_value(const std::string& sql);

  // Writes the batches that `rows` produces. Creates no file if there are no rows.
  [[nodiscard]] Status write_files(const RowFileSpec& files, const BatchProducer& rows);

  // Returns for each column of the table whether any query uses it.
  [[nodiscard]] std::vector<bool> used_columns(const std::string& table) const;

  // Compiles a row-by-row query, which connectors use to decode and encode rows. `sql` must select
  // from the temporary table `edge`, which has the given columns.
  [[nodiscard]] Result<FilterProjectChain> compile(const std::vector<ColumnSpec>& columns,
                                                   const std::string& sql);
  // Matches the columns by name, and fills new ones with NULL. Fails if a column or a field of a
  // struct has changed its type, or may have been renamed.
  [[nodiscard]] Result<RowConversion> make_conversion(std::vector<ColumnSpec> from,
                                                      const std::vector<ColumnSpec>& to);

 private:
  struct Body;
  explicit Engine(std::unique_ptr<Body> body);
  const std::unique_ptr<Body> body_;
};

}  // namespace quorate::stream::kernel
