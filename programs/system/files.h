// SPDX-License-Identifier: Apache-2.0
// Reads, writes and replaces files. If the path is a directory, or the disk fails, the error names
// the path and the reason. A read error is never mistaken for the end of the file.
//
// A failed read returns kNotFound, and a failed write returns kInvalidArgument. The exception is a
// failure for which a retry may help, such as a full disk: it returns kUnavailable.
#pragma once

#include <cstdio>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"

#include <sys/types.h>

namespace quorate::system {

struct FileCloser {
  void operator()(std::FILE* file) const { (void)std::fclose(file); }
};
using File = std::unique_ptr<std::FILE, FileCloser>;

// Reads a whole file. The path "-" is standard input.
[[nodiscard]] Result<std::string> read_file(const std::string& path);
// Checks that a file which will be read later is readable. It does not open the file, because
// opening and closing a named pipe could block, or break its writer.
[[nodiscard]] Status check_readable(const std::string& path);

// Reads a file line by line, with one line in memory.
class LineReader {
 public:
  // "-" is standard input.
  [[nodiscard]] static Result<LineReader> open(const std::string& path);
  // Reads the next line into `line`, without the line terminator. Returns false at the end of the
  // file.
  [[nodiscard]] Result<bool> next(std::string& line);

 private:
  LineReader(File file, std::string path) : file_(std::move(file)), path_(std::move(path)) {}

  File file_;  // none: standard input
  std::string path_;
};

// Opens a file for writing, and truncates it if it exists. When saving a response, call this before
// sending the request, so that a bad path is reported before the request takes effect.
[[nodiscard]] Result<File> create_file(const std::string& path);
[[nodiscard]] Status write_file(std::FILE* file, std::string_view bytes, const std::string& path);

struct ReplaceOptions {
  mode_t mode = 0666;       // permissions of the new file, before the umask
  bool is_durable = false;  // the new file survives a power cut once it has its name
  std::string_view temp_suffix = ".part";
};

// AtomicFileWriter writes to a temporary file, which finish() renames to the given path. An
// existing file thus stays intact until the new one is complete. A path that is not a regular file
// (a pipe, /dev/stdout) is written directly.
class AtomicFileWriter {
 public:
  [[nodiscard]] static Result<AtomicFileWriter> open(const std::string& path,
                                                     const ReplaceOptions& options = {});
  AtomicFileWriter() = default;
  AtomicFileWriter(AtomicFileWriter&&) = default;
  AtomicFileWriter& operator=(AtomicFileWriter&&) = default;
  ~AtomicFileWriter();
  [[nodiscard]] std::FILE* get() const { return file_.get(); }
  [[nodiscard]] const std::string& temp_path() const { return temp_path_; }
  [[nodiscard]] Status write(std::string_view bytes) { return write_file(get(), bytes, path_); }
  [[nodiscard]] Status finish();

 private:
  File file_;
  std::string path_;
  bool is_durable_ = false;
  std::string temp_path_;  // the temporary name; empty if the file is written directly
};

// Replaces a file atomically by one with these contents.
[[nodiscard]] Status replace_file(const std::string& path, std::string_view bytes,
                                  const ReplaceOptions& options = {});
// Gives a complete file its final name. It serves files that are written in several steps, which
// may span a restart; all others use AtomicFileWriter.
[[nodiscard]] Status publish_file(const std::string& source, const std::string& target);
// Syncs a file or a directory. The empty path is the current directory.
[[nodiscard]] Status sync_path(const std::string& path);

// Returns the directory in which our programs keep data for this user, ~/.local/state/quorate by
// default. It may not exist yet.
[[nodiscard]] std::string state_folder();

// Returns the Status for a failed write to `path`, with the reason from errno.
[[nodiscard]] Status write_error(const std::string& path);

}  // namespace quorate::system
