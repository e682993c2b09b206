// SPDX-License-Identifier: Apache-2.0
// Sink: the end of a query, which writes its rows for programs (lines) or for people (a table).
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

// FileGuard: keeps earlier attempts of a job away from a file on a disk that machines share.
//
// An attempt may be suspended, and wake up when another worker has continued its job. It must not
// write or truncate the file any more. So the attempt that has opened the file last owns it:
//
//   out.json         the file
//   out.json.owner   names the owner; an attempt locks it, reads the name, writes to the file,
//   unlocks
//
// The lock makes sure that nobody else becomes the owner between the look and the write.

// Attempt: a process that runs a job, and perhaps not the only one.
struct Attempt {
  std::string name = {};  // another text for each
  // Fails with lease_lost if another attempt has the job now.
  std::function<Status()> check = {};
};

class FileGuard {
 public:
  // Makes this attempt the owner of the file, unless it has lost the job.
  [[nodiscard]] static Result<std::unique_ptr<FileGuard>> claim(const std::string& path,
                                                                const Attempt& attempt);

  // Runs the function if the file still belongs to this attempt.
  [[nodiscard]] Status write(const std::function<Status()>& function) const;

 private:
  FileGuard(std::string path, Attempt attempt)
      : path_(std::move(path)), attempt_(std::move(attempt)) {}

  const std::string path_;  // of the file that names the owner
  const Attempt attempt_;
};

// Takes text that is to be written at once.
using Write = std::function<Status(std::string_view)>;

struct Output {
  Write write;
  // Puts the text at this place of a file, which then ends behind it. To do it twice is as good as
  // once. None: the output cannot go back, so that a restart may repeat what came last.
  std::function<Status(uint64_t, std::string_view)> put = {};
  // For an output that remembers places for a while: where this process begins, which is another
  // place for each. None: at the begin of the file, or where a checkpoint has ended.
  std::optional<uint64_t> begin = {};
  // Says how many places a text takes. None: one for each byte.
  std::function<uint64_t(std::string_view)> count = {};
};

class Sink : public Operator {
 public:
  Sink() : Operator(1) {}

  // Writes what was gathered.
  [[nodiscard]] virtual Status flush() = 0;
  // The input has ended. When this returns, all rows are where they belong.
  [[nodiscard]] virtual Status finish() { return flush(); }

  // ---- with checkpoints: rows wait in the sink, leave it as a part of the checkpoint, and are put
  // out when that is complete. So each is there once, whenever the process is killed.

  // Before the first row: flush() writes nothing from now on.
  virtual void hold() {}
  [[nodiscard]] virtual size_t held_bytes() const { return 0; }
  // Returns the rows that were held, and holds them no longer.
  [[nodiscard]] virtual Result<std::string> seal() { return std::string(); }
  // Puts out what was sealed. After a restart this happens again.
  [[nodiscard]] virtual Status put_out(std::string_view) { return Status::success(); }
  // Adds the rows that another copy of this sink has sealed.
  [[nodiscard]] virtual Status absorb(std::string_view) { return Status::success(); }
  // Continues after the sealed rows, in another process.
  [[nodiscard]] virtual Status resume(std::string_view) { return Status::success(); }

  // A sink that can show what is not final is asked for it now and then: rows between begin and end
  // replace those of the preview before.
  [[nodiscard]] virtual bool wants_preview() { return false; }
  virtual void begin_preview() {}
  virtual void end_preview() {}
};

// For measurements.
class NullSink final : public Sink {
 public:
  [[nodiscard]] Status push(size_t, Batch&) override { return Status::success(); }
  [[nodiscard]] Status flush() override { return Status::success(); }
};

// The column as an expression of SQL, to be written as JSON. That has no numbers for "Infinity",
// "-Infinity" and "NaN", so they become these texts, which a source reads as numbers again.
[[nodiscard]] std::string json_value(const kernel::Column& column);
// An object with all columns, likewise. A row that is taken back has the field _deleted.
// REQUIRES: each name is there once.
[[nodiscard]] std::string json_expression(const std::vector<kernel::Column>& columns);

// The key of a row in this table, as an expression; empty: it has none.
[[nodiscard]] std::string key_expression(const kernel::Table& table);
// The value under that key. It is NULL if the row is deleted.
[[nodiscard]] std::string value_expression(const kernel::Table& table,
                                           std::vector<kernel::Column> columns);

// JSON or CSV.
[[nodiscard]] Result<std::unique_ptr<Sink>> make_line_sink(
    kernel::Engine& engine, const std::vector<kernel::Column>& columns, bool csv, bool header,
    Output output);

// Opens the output that the option `connector` names. `is_resumed`: a file keeps what is in it.
// `attempt`: others may have run the job before, and some may not know that they have lost it.
[[nodiscard]] Result<Output> open_output(const kernel::Table& table, bool is_resumed,
                                         const std::optional<Attempt>& attempt = {});
[[nodiscard]] Write standard_output();

}  // namespace quorate::stream
