// SPDX-License-Identifier: Apache-2.0
// FlinkRelation: a query in the SQL of Apache Flink, which grows by one relational operator at a
// time.
//
// Flink chooses its streaming operators by the columns that a query uses. A GROUP BY of the raw
// bounds of a window has final rows, for example, and so has a join on two rowtime attributes.
// These special columns are hidden here: the values of a query are always ordinary columns, and a
// field only notes which hidden column it corresponds to. So this class alone decides which
// operator Flink uses, and knows whether its rows are final.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/flink_text.h"

namespace quorate::stream::kernel {

struct FlinkField {
  enum class Role : uint8_t { kPlain, kBegin, kEnd, kSessionKey };

  std::string name;
  std::string type = {};
  duckdb::ColumnBinding binding = {};  // the column of DuckDB's plan, if it is one
  Role role = Role::kPlain;            // what it is for the window of its relation
  // If this is not empty, it names a rowtime attribute. The field's value is that time plus
  // `offset`, apart from a fraction of a millisecond.
  std::string rowtime = {};
  Time offset = 0;
  Time keep = 0;               // the option `keep` of the table whose event time this is
  bool is_comparable = false;  // it is the result of flink_comparable()

  [[nodiscard]] bool is_bound() const { return role == Role::kBegin || role == Role::kEnd; }
};
using FlinkFields = std::vector<FlinkField>;

// FlinkScope: what the relations of one query share.
struct FlinkScope {
  size_t names = 0;  // the number of column names that are in use
  FlinkQuery query;
};

class FlinkRelation {
 public:
  struct Call {
    std::string function;  // the text before the argument, such as "SUM(DISTINCT "
    FlinkField argument;
    std::string type;
    std::string rest = {};  // the text after the argument
  };
  struct Order {
    FlinkField field;
    bool is_descending = false;
    bool has_nulls_first = false;
  };
  // The bounds of an interval join on the right rowtime minus the left rowtime. `left` and `right`
  // are the indexes of these time fields in the two inputs.
  struct Interval {
    size_t left = 0;
    size_t right = 0;
    Time lower = kBeginOfTime;
    Time upper = kEndOfTime;
  };
  struct Equality {
    size_t left = 0;
    size_t right = 0;
    bool matches_null = false;
  };
  struct Join {
    std::string type = "INNER";  // or LEFT, RIGHT, FULL
    std::vector<Equality> keys = {};
    std::optional<Interval> interval = {};
    bool ignores_keep = false;  // the query has no such join, so `keep` does not apply
    // Returns the SQL for the join conditions besides the keys, given the fields of both sides.
    std::function<std::string(const FlinkFields&)> condition = {};
  };

  FlinkRelation(FlinkScope& scope, std::string select, bool is_updating)
      : scope_(&scope), select_(std::move(select)), is_updating_(is_updating) {}

  // Adds a computed field. Its expression must not use a field from the directly preceding calls of
  // add(), unless flush() was called in between.
  FlinkField add(const std::string& expression, std::string type);
  // Lets the next call of add() use the fields that have been added so far.
  void flush();
  // Selects only the fields and their hidden columns, under new names.
  void rename();
  void filter(const std::string& condition);
  // Appends the start and the end of each window that contains the row. With a slide of 0, these
  // are sessions of `key`, and `size` is their gap. REQUIRES: `time` has a rowtime.
  void add_window(const FlinkField& time, Time size, Time slide, const FlinkField* key = nullptr);
  // Appends another field for the start or the end of the window.
  FlinkField add_bound(FlinkField::Role role);
  // Makes the bounds of a session ordinary fields. Flink can only aggregate sessions as a whole.
  void forget_session();
  // Applies a GROUP BY. Afterwards, the fields are the keys followed by the results of the calls.
  void group(const FlinkFields& keys, const std::vector<Call>& calls);
  // Removes duplicates. With `may_wait`, a row may be held back until the watermark has passed it.
  void distinct(bool may_wait = false);
  // Keeps the row of each key that arrives first. REQUIRES: !is_updating().
  void keep_any(const FlinkFields& keys);
  // Keeps the first rows of each partition, and appends their row number.
  void top(const FlinkFields& partitions, const std::vector<Order>& orders, int64_t count);
  // Sorts each partition, so that over() sees rows with the same rowtime in this order.
  // REQUIRES: the first order is ascending, and has a rowtime.
  void sort(const FlinkFields& partitions, const std::vector<Order>& orders);
  // Fails the job if a time has a fraction of a millisecond, which its rowtime would lack.
  void require_millis(const FlinkField& time);
  // Appends the results of window functions that are ordered by the rowtime of `time`.
  void over(const std::vector<Call>& calls, const FlinkFields& partitions, const FlinkField& time,
            const std::string& frame);
  void limit(uint64_t count, uint64_t offset);
  // Notes that the rows depend on the order of their arrival at this step. Flink may compute each
  // copy of a relation separately, so join() and unite() refuse two inputs with the same step.
  void note_arbitrary(const std::string& step) { arbitrary_.insert(step); }
  // Appends the fields of `right`.
  void join(FlinkRelation right, Join join);
  // Returns the UNION ALL of relations with the same number of fields.
  [[nodiscard]] static FlinkRelation unite(std::vector<FlinkRelation> inputs);

  // Returns the query, whose columns are the fields.
  [[nodiscard]] std::string result();
  [[nodiscard]] bool is_updating() const { return is_updating_; }
  // Returns true if each group of these keys is complete when its window closes.
  [[nodiscard]] bool is_by_window(const FlinkFields& keys) const;

  // The caller may drop, repeat and reorder the fields, and set their bindings.
  FlinkFields fields;

 private:
  struct Window {
    Time size = 0;
    Time slide = 0;  // 0 for a session
    Time shift = 0;  // the values of the fields are this much later than the hidden bounds
    std::string begin = {};
    std::string end = {};
    std::string time = {};  // Flink's window_time; empty if an operator has dropped it

    [[nodiscard]] bool is_like(const Window& other) const {
      return slide > 0 && size == other.size && slide == other.slide && shift == other.shift;
    }
  };

  [[nodiscard]] std::string new_name() const { return "c" + std::to_string(++scope_->names); }
  [[nodiscard]] std::string from();
  void forget_window();
  void forget_rowtimes();
  void merge_arbitrary(const FlinkRelation& other);
  void add_neutral_row(const std::vector<Call>& calls);
  void keep_first(const std::string& partitions, const std::string& order, int64_t count);
  [[nodiscard]] std::optional<Interval> retention(const FlinkRelation& right) const;
  void join_rows(FlinkRelation& right, const Join& join, bool is_by_window);

  FlinkScope* scope_;
  std::string select_;
  std::string added_;  // the expressions that add() has not yet put into select_
  std::optional<Window> window_;
  std::set<std::string> arbitrary_;
  bool is_updating_ = false;
};

}  // namespace quorate::stream::kernel
