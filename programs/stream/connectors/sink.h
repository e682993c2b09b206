// SPDX-License-Identifier: Apache-2.0
// Sink: the last operator of a query, which writes its rows to an output.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/engine.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

// One execution of a job by one process. The processes of earlier attempts may still be
// running.
struct JobAttempt {
  std::string name = {};        // unique for each attempt
  std::string submission = {};  // equal for all attempts of one submission of the job

  // Fails with kLeaseLost if another attempt has taken over the job.
  std::function<Status()> check_lease = {};
};

// Fences earlier attempts of a job from a file on a shared disk.
//
// An attempt may be suspended, and wake up after another worker has taken over its job. It must not
// write or truncate the file then. So the attempt that opened the file last is its owner:
//
//   out.json         the file
//   out.json.owner   names the owner. A writer locks it, checks the name, writes, and unlocks
//
// The lock ensures that ownership cannot change between the check and the write.
class FileFence {
 public:
  // Makes `attempt` the owner of the file. Fails if another attempt has taken over the job.
  [[nodiscard]] static Result<std::unique_ptr<FileFence>> claim(const std::string& path,
                                                                const JobAttempt& attempt);

  // Calls `function`, which writes to the file, while the ".owner" file is locked. Fails without
  // calling it if another attempt of the job has taken over the file.
  [[nodiscard]] Status write(const std::function<Status()>& function) const;

 private:
  FileFence(std::string path, JobAttempt attempt)
      : path_(std::move(path)), attempt_(std::move(attempt)) {}

  const std::string path_;  // path of the owner file
  const JobAttempt attempt_;
};

// Writes text to an output immediately.
using WriteTextCallback = std::function<Status(std::string_view)>;

struct OutputCallbacks {
  WriteTextCallback write;
  // Writes the text at the given position and truncates the output after it, so repeating a call is
  // harmless. An output that cannot seek leaves `put` unset, and may get its last rows twice after
  // a restart.
  std::function<Status(uint64_t, std::string_view)> put = {};
  // Optional. Announces the position and text of a later call of `put`, so that the output can
  // prepare for that write. Called before the checkpoint that contains the text is stored.
  std::function<Status(uint64_t, std::string_view)> reserve = {};
  // The position of the first write. Some outputs, such as queues, drop a row whose position they
  // have seen before, so they set a value that is unique to this process. If unset, writing starts
  // at 0, or after the rows of the restored checkpoint.
  std::optional<uint64_t> start_position = {};
  // Returns the amount by which writing the given text advances the output position. If unset, the
  // position advances by the size of the text in bytes.
  std::function<uint64_t(std::string_view)> count_positions = {};
  // How long the output can deduplicate: if a checkpoint's rows are written again within this time,
  // they are ignored.
  kernel::Time dedup_retention = kernel::kEndOfTime;
};

class Sink : public Operator {
 public:
  Sink() : Operator(1) {}

  // Writes the buffered rows.
  [[nodiscard]] virtual Status flush() = 0;
  // Returns true while rows that were passed to commit() are still being written in the background.
  [[nodiscard]] virtual bool is_writing() const { return false; }
  // Called at the end of input. Returns when all rows are written.
  [[nodiscard]] virtual Status finish() { return flush(); }

  // ---- Checkpoints: the sink buffers its rows, and saves them in the next checkpoint. It writes
  // them only once that checkpoint is complete, so each row appears exactly once, even after a
  // crash.

  // Makes the sink keep its rows for the next checkpoint (see seal()), so that flush() writes
  // nothing. Call it before the first row.
  virtual void buffer_until_checkpoint() {}
  [[nodiscard]] virtual size_t buffered_bytes() const { return 0; }
  // Removes the buffered rows and returns them for a checkpoint.
  [[nodiscard]] virtual Result<std::string> seal() { return std::string(); }
  // Called with the result of seal() before its checkpoint is stored. The output may prepare for
  // these rows, for example by creating deduplication counters.
  [[nodiscard]] virtual Status reserve(std::string_view) { return Status::success(); }
  // Writes a checkpoint's rows (the result of seal()) to the output, once the checkpoint is
  // complete. This function must be idempotent, because it gets the same rows again after a
  // restart.
  [[nodiscard]] virtual Status commit(std::string_view) { return Status::success(); }
  // Returns false if commit() might duplicate a checkpoint's rows, because the output no longer
  // remembers whether it has received them. The arguments are the rows and the checkpoint's age.
  [[nodiscard]] virtual Result<bool> can_deduplicate(std::string_view, kernel::Time) {
    return true;
  }
  // Appends the rows of another sink to this sink's buffer. The argument is the result of the other
  // sink's seal(). Used to merge the output of parallel reader threads, which each have a sink.
  [[nodiscard]] virtual Status append_sealed(std::string_view) { return Status::success(); }
  // Called when a job resumes, with what seal() returned for its checkpoint. The sink then
  // continues at the output position after those rows.
  [[nodiscard]] virtual Status resume(std::string_view) { return Status::success(); }

  // A sink that can display provisional results asks for them with wants_preview(). The rows
  // between begin_preview() and end_preview() replace the previous preview.
  [[nodiscard]] virtual bool wants_preview() { return false; }
  virtual void begin_preview() {}
  virtual void end_preview() {}
};

// Writes the rows of a restored checkpoint. The checkpoint may be too old for the sink to tell
// whether they were already written. The table option `if_unconfirmed` then selects what to do:
// "write" risks duplicates, and "skip" risks losing the rows. Without the option, the call fails.
[[nodiscard]] Status commit_restored_rows(Sink& sink, std::string_view sealed, kernel::Time age,
                                          std::string_view if_unconfirmed);

// Discards all rows. Used for benchmarks.
class NullSink final : public Sink {
 public:
  [[nodiscard]] Status push(size_t, Batch&) override { return Status::success(); }
  [[nodiscard]] Status flush() override { return Status::success(); }
};

// Returns a SQL expression for the column's value in JSON. JSON has no numbers for "Infinity",
// "-Infinity" and "NaN", so they become strings, which a source parses as numbers again.
[[nodiscard]] std::string json_value(const kernel::ColumnSpec& column);
// Returns a SQL expression for a JSON object with all columns. A retracted row gets the field
// "_deleted": true.
// REQUIRES: the column names are unique.
[[nodiscard]] std::string json_expression(const std::vector<kernel::ColumnSpec>& columns);

// Returns a SQL expression for the column's value as a field of a Redis hash or stream entry: JSON
// for a list, struct or map, and otherwise plain text. A NULL result means that the field is
// omitted.
[[nodiscard]] std::string field_text(const kernel::ColumnSpec& column);

// The SQL expressions that compute a row's entry in a Redis sorted set.
struct SortedSetExpressions {
  std::string key;
  std::string member;
  std::string score;
};
[[nodiscard]] SortedSetExpressions sorted_set_expressions(const kernel::ConnectorTable& table);

// Returns a SQL expression for the key that identifies a row, or "" if the table has no key. If the
// table writes to Redis sorted sets, the expression combines the Redis key and the member.
[[nodiscard]] std::string key_expression(const kernel::ConnectorTable& table);
// Returns a SQL expression for the value to store under a row's key: the table's option `value`, or
// else the row in the table's format. It yields NULL for a deleted row.
[[nodiscard]] std::string value_expression(const kernel::ConnectorTable& table,
                                           std::vector<kernel::ColumnSpec> columns);

enum class LineFormat : uint8_t {
  kJson,
  kCsv,
  kCsvWithHeader,
  kVerbatim,  // the value of the only column, which must not contain a line break
  kFramed,    // the same with a length prefix instead of a line break, so it may contain any bytes
};
// Returns the format of a table in a file or on standard output.
[[nodiscard]] LineFormat line_format_of(const kernel::ConnectorTable& table, bool allows_header);

// Creates a sink that writes one line per row.
[[nodiscard]] Result<std::unique_ptr<Sink>> make_line_sink(
    kernel::Engine& engine, const std::vector<kernel::ColumnSpec>& columns, LineFormat format,
    OutputCallbacks output);

// Creates a sink that writes each row as one line of JSON: [name, value, name, value, ...]. The
// values come from field_text(). NULL columns are omitted, and a row of only NULLs is an error.
[[nodiscard]] Result<std::unique_ptr<Sink>> make_field_sink(
    kernel::Engine& engine, const std::vector<kernel::ColumnSpec>& columns, OutputCallbacks output);

// Opens the output that the option `connector` names. A file is truncated unless `is_resumed`. If
// `attempt` is set, a FileFence fences off earlier attempts that may still be running.
[[nodiscard]] Result<OutputCallbacks> open_output(const kernel::ConnectorTable& table,
                                                  bool is_resumed,
                                                  const std::optional<JobAttempt>& attempt = {});
[[nodiscard]] WriteTextCallback standard_output();

}  // namespace quorate::stream
