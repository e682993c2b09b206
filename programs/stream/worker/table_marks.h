// SPDX-License-Identifier: Apache-2.0
// TableMarks: refuses a job whose state is older than the tables that it has changed.
//
// Rows in a sink cannot be taken back, and a queue does not deliver acknowledged messages again. A
// job that started from an old savepoint, or without state, would repeat rows, leave stale ones,
// or miss messages. So each such table has a key in the cluster with a random value, its "mark":
//
//   1. A checkpoint that changes the table stores the table's current mark and a new one.
//   2. Once it is complete, the job sets the key to the new mark, and then changes the table.
//
// A job may continue only if the key has one of the two marks of its checkpoint, or is missing.
// Deleting the key is how a user accepts the table as it is.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"
#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

class TableMarks {
 public:
  using ClientOf = std::function<Result<Client*>(const std::string& keyspace)>;

  // `assignment` is null for a job that runs locally.
  TableMarks(ClientOf client_of, const Assignment* assignment);

  // Finds the tables that need a mark. `saved` is the result of save() in the restored checkpoint,
  // or empty. Call it once, before the other functions.
  [[nodiscard]] Status open(const std::vector<kernel::Statement>& statements,
                            std::string_view saved);
  // Gives the table a new mark, if it needs one. The mark is random if `value` is 0.
  void advance(const std::string& table, uint64_t value = 0);
  // Returns the marks, for a checkpoint.
  [[nodiscard]] std::string save() const;
  // Writes the marks that have changed; the first call checks all of them. Fails with
  // kPreconditionFailed, and says how to proceed, if a key has an unknown mark.
  [[nodiscard]] Status publish();

 private:
  struct Mark {
    std::set<std::string> tables = {};  // several tables may name the same topic, for example
    std::string keyspace = {};
    std::string key = {};
    std::string subject = {};  // a restored mark applies to the tables with the same subject
    std::string before = {};   // empty if the job expects the key to be missing
    std::string after = {};
    bool is_published = false;
  };

  void add_sink(const kernel::Table& table, bool is_updating);
  [[nodiscard]] Status add_queue_source(const kernel::Table& table);
  Mark& add(const kernel::Table& table, const std::string& key, const std::string& subject);
  [[nodiscard]] Status restore(std::string_view saved);

  const ClientOf client_of_;
  const std::string job_;   // POOL/JOB; empty for a job that runs locally
  const bool is_in_flink_;  // Flink adds files to a directory instead of truncating a file
  std::map<std::pair<std::string, std::string>, Mark> marks_;  // by keyspace and key
};

}  // namespace quorate::stream
