// SPDX-License-Identifier: Apache-2.0
// TableVersionGuard: lets a job change a table only if the job's state matches the table's
// contents, and no other job has claimed the table.
//
// Rows in a sink cannot be taken back, and a queue does not redeliver acknowledged messages. So a
// job that started from an old savepoint, or without state, could duplicate rows, leave stale rows
// behind, or miss messages. To detect that, each keyspace has a hash with one field per sink or
// queue that needs this protection. The field holds the table's "mark", a random number that acts
// as the version of its contents, and the job submission that owns the table.
//
//   1. A job checks all of its tables before it claims any, so a refused job changes nothing. A
//      table must have no other active owner. Its mark must equal one of the two marks in the job's
//      checkpoint (see step 2). If the checkpoint has no mark for a table, the table must be empty.
//   2. A checkpoint that changes the table stores the table's current mark and a new one.
//   3. Once the checkpoint is complete, the job writes the new mark, and then changes the table.
//
// To override the check and use a table as it is, a user sets its field to "accept".
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// The keys that a table can write.
struct KeyRange {
  std::string prefix = {};
  bool is_one_key = false;  // the prefix is the whole key
};
// Derives the key prefix from the string literal at the start of the table's key expression, as in
// 'user:' || id. Without such a literal, the range covers all keys. REQUIRES:
// has_keyed_rows(table).
[[nodiscard]] KeyRange key_range_of(const kernel::ConnectorTable& table);

class TableVersionGuard {
 public:
  using ClientOf = std::function<Result<Client*>(const std::string& keyspace)>;

  // `assignment` must outlive this object. It is null for a job that runs locally.
  TableVersionGuard(ClientOf client_of, const Assignment* assignment);

  // Finds the tables that need a mark. `saved` is the result of save() in the restored checkpoint,
  // or empty. With `accepts_edits`, a table keeps its mark if its name or columns have changed.
  // Call it once, before the other functions.
  [[nodiscard]] Status open(const std::vector<kernel::Statement>& statements,
                            std::string_view saved, bool accepts_edits = false);
  // Chooses the next mark (the version of the table's contents), for publish() to write: `value`,
  // or a random number if `value` is 0. Does nothing for a table without a mark.
  void choose_next_mark(const std::string& table, uint64_t value = 0);
  // Returns the marks, for a checkpoint.
  [[nodiscard]] std::string save() const;
  // Writes the changed marks to the cluster. The first call also makes this job the owner of all
  // its tables. If the job must not use a table, returns kPreconditionFailed with a message that
  // tells the user how to proceed.
  [[nodiscard]] Status publish();

 private:
  struct VersionMark {
    std::set<std::string> tables = {};  // several tables may name the same topic, for example
    std::string keyspace = {};
    std::string field = {};
    // Identifies the table independently of the job's name. On a restore, it is used to find the
    // table's saved version (its mark) in the checkpoint.
    std::string table_identity = {};
    std::string current_mark = {};
    std::string next_mark = {};
    std::optional<KeyRange> keys = {};  // set for strings, hashes and sorted sets
    bool is_source = false;
    bool is_restored = false;
  };
  using Fields = std::map<std::string, std::string>;
  // A set of compare-and-set operations: keyspace -> hash field -> (expected value, new value). An
  // empty string stands for a field that does not exist.
  using Changes = std::map<std::string, std::map<std::string, std::pair<std::string, std::string>>>;

  void add_sink(const kernel::ConnectorTable& table, bool is_updating);
  VersionMark& add(const kernel::ConnectorTable& table, const std::string& field,
                   const std::string& identity);
  [[nodiscard]] Status restore(std::string_view saved, bool accepts_edits);
  [[nodiscard]] Status claim();
  [[nodiscard]] Result<Changes> plan_claim();
  // Applies the changes with compare-and-set. Returns false if a hash field does not have its
  // expected value.
  [[nodiscard]] Result<bool> write(const Changes& changes);

  // Reads the hash field that stores the table's version (its mark) and owner. Also reads the
  // fields of other jobs' tables whose key ranges overlap with this table's.
  [[nodiscard]] Result<Fields> read_fields(const VersionMark& version) const;
  [[nodiscard]] Status check_owner(const VersionMark& version, const std::string& field,
                                   const std::string& value) const;
  [[nodiscard]] Status fence_off(const VersionMark& version, const std::string& pool,
                                 const std::string& job) const;
  // Checks that the table's contents are the version that the job's restored state expects. Returns
  // a description of the mismatch, or "".
  [[nodiscard]] Result<std::string> find_mismatch(const VersionMark& version,
                                                  const Fields& fields) const;

  const ClientOf client_of_;
  const Assignment* const assignment_;
  const std::string job_prefix_;  // POOL/JOB/; empty for a job that runs locally
  const std::string owner_;       // job_prefix_ plus the submission time; random for a local job
  std::map<std::pair<std::string, std::string>, VersionMark> versions_;  // by keyspace and field
  bool has_claimed_ = false;
};

}  // namespace quorate::stream
