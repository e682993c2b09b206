// SPDX-License-Identifier: Apache-2.0
// TableMarks: lets a job change a table only if its state matches the table, and no other job has
// claimed the table.
//
// Rows in a sink cannot be taken back, and a queue does not deliver acknowledged messages again. A
// job that started from an old savepoint, or without state, would repeat rows, leave stale ones,
// or miss messages. So each such table has a field in a hash of its keyspace. The field holds a
// random number, the table's "mark", and the submission that owns the table.
//
//   1. A job checks all of its tables before it claims any, so a refused job changes nothing. A
//      table must have no other active owner, and one of the two marks in the job's checkpoint.
//      If the checkpoint has no mark for it, the table must have no rows yet.
//   2. A checkpoint that changes the table stores the table's current mark and a new one.
//   3. Once it is complete, the job sets the field to the new mark, and then changes the table.
//
// A user accepts a table as it is by setting its field to "accept".
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"
#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

// The keys that a table can write.
struct KeyRange {
  std::string prefix = {};
  bool is_one_key = false;  // the prefix is the whole key
};
// Derives the range from the literal at the start of the key expression. Without such a literal,
// the range has all keys. REQUIRES: has_named_rows(table).
[[nodiscard]] KeyRange key_range_of(const kernel::Table& table);

class TableMarks {
 public:
  using ClientOf = std::function<Result<Client*>(const std::string& keyspace)>;

  // `assignment` must outlive this object. It is null for a job that runs locally.
  TableMarks(ClientOf client_of, const Assignment* assignment);

  // Finds the tables that need a mark. `saved` is the result of save() in the restored checkpoint,
  // or empty. Call it once, before the other functions.
  [[nodiscard]] Status open(const std::vector<kernel::Statement>& statements,
                            std::string_view saved);
  // Gives the table a new mark, if it needs one. The mark is random if `value` is 0.
  void advance(const std::string& table, uint64_t value = 0);
  // Returns the marks, for a checkpoint.
  [[nodiscard]] std::string save() const;
  // Writes the marks that have changed; the first call claims all tables. Fails with
  // kPreconditionFailed, and says how to proceed, if the job must not use a table.
  [[nodiscard]] Status publish();

 private:
  struct Mark {
    std::set<std::string> tables = {};  // several tables may name the same topic, for example
    std::string keyspace = {};
    std::string field = {};
    std::string subject = {};  // a restored mark applies to the tables with the same subject
    std::string before = {};
    std::string after = {};
    std::optional<KeyRange> keys = {};  // set for strings, hashes and sorted sets
    bool is_source = false;
    bool is_restored = false;
  };
  using Fields = std::map<std::string, std::string>;
  // For each keyspace and field, the expected value and the new one. Empty means missing.
  using Changes = std::map<std::string, std::map<std::string, std::pair<std::string, std::string>>>;

  void add_sink(const kernel::Table& table, bool is_updating);
  Mark& add(const kernel::Table& table, const std::string& field, const std::string& subject);
  [[nodiscard]] Status restore(std::string_view saved);
  [[nodiscard]] Status claim();
  [[nodiscard]] Result<Changes> plan_claim();
  // Returns false if a field does not have the expected value.
  [[nodiscard]] Result<bool> write(const Changes& changes);

  // Reads the field of the mark, and the fields of other jobs' tables whose keys overlap with it.
  [[nodiscard]] Result<Fields> read_fields(const Mark& mark) const;
  [[nodiscard]] Status check_owner(const Mark& mark, const std::string& field,
                                   const std::string& value) const;
  [[nodiscard]] Status fence_off(const Mark& mark, const std::string& pool,
                                 const std::string& job) const;
  // Returns why the job's state does not match the table, or "" if it does.
  [[nodiscard]] Result<std::string> find_mismatch(const Mark& mark, const Fields& fields) const;

  const ClientOf client_of_;
  const Assignment* const assignment_;
  const std::string job_;    // POOL/JOB/; empty for a job that runs locally
  const std::string owner_;  // job_ and the time of the submission, or a random number
  std::map<std::pair<std::string, std::string>, Mark> marks_;  // by keyspace and field
  bool has_claimed_ = false;
};

}  // namespace quorate::stream
