// SPDX-License-Identifier: Apache-2.0
// LineReader: reads the lines of a file or of standard input, as many at a time as are available.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::stream {

class LineReader {
 public:
  // Owns the descriptor. `name`: how errors call it.
  LineReader(int descriptor, std::string name);
  ~LineReader();
  LineReader(const LineReader&) = delete;
  LineReader& operator=(const LineReader&) = delete;

  // Waits for a line, then takes up to `max` that have come. None: the end. They are valid until
  // the next call.
  [[nodiscard]] Result<std::vector<std::string_view>> read(size_t max);
  // True if read() would not wait.
  [[nodiscard]] bool is_ready() const { return wait({}); }
  // The same, after waiting for at most so long.
  [[nodiscard]] bool wait(std::chrono::milliseconds timeout) const {
    return ended_ || buffer_.find('\n', begin_) != std::string::npos || has_more(timeout);
  }
  [[nodiscard]] const std::string& name() const { return name_; }

  // Returns where in the file the next line begins; fails for a pipe, which cannot be read again.
  [[nodiscard]] Result<uint64_t> position() const;
  // Covers all bytes before that position, so that a file is known again.
  [[nodiscard]] uint32_t checksum() const;
  // The same for another position. It reads the file up to there, and fails if that is shorter.
  [[nodiscard]] Result<uint32_t> checksum_at(uint64_t position) const;
  [[nodiscard]] Status seek(uint64_t position, uint32_t checksum);

 private:
  [[nodiscard]] bool has_line();
  [[nodiscard]] bool has_more(std::chrono::milliseconds wait = {}) const;
  [[nodiscard]] Status fill();
  void split_lines(std::vector<std::string_view>& lines, size_t max);

  const int descriptor_;
  const std::string name_;
  const int64_t first_;  // the position at the start
  std::string buffer_;
  uint32_t sum_ = 0;    // of the bytes before the buffer
  int64_t end_ = -1;    // of the buffer, in the file; below zero: this is no file
  size_t begin_ = 0;    // of what was not handed out
  size_t scanned_ = 0;  // no line ends between begin_ and here
  bool ended_ = false;
  bool is_at_begin_ = true;  // of the file
};

}  // namespace quorate::stream
