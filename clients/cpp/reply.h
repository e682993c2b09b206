// SPDX-License-Identifier: Apache-2.0
// The client side of RESP2: an incremental parser for replies, and the encoding of commands.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "quorate/client.h"

namespace quorate::wire {

// An error reply becomes a Status. Its first word selects the code; unknown words, including those
// of Redis's own errors, map to invalid_argument.
using ParsedReply = Result<Reply>;

class ReplyParser {
 public:
  enum class ParseStatus : uint8_t { kIncomplete, kComplete, kMalformed };

  static constexpr size_t kTextBytesMax = 64u << 20;
  static constexpr size_t kItemsMax = 4u << 20;
  static constexpr size_t kLineBytesMax = 64u << 10;
  static constexpr size_t kDepthMax = 16;

  // Consumes one reply from the front of `bytes`. On kComplete, `out` has it. On kIncomplete, the
  // rest of `bytes` must be passed again with more data appended. On kMalformed, the data is
  // malformed and the connection must be closed.
  [[nodiscard]] ParseStatus parse(std::string_view& bytes, ParsedReply& out);

 private:
  struct PartialArray {
    Reply array;
    size_t remaining;
  };

  [[nodiscard]] ParseStatus parse_value(std::string_view& bytes, ParsedReply& out);
  [[nodiscard]] ParseStatus parse_bulk_string(std::string_view& bytes, std::string_view number,
                                              size_t line_length, ParsedReply& out);
  [[nodiscard]] ParseStatus begin_array(std::string_view number, ParsedReply& out);

  std::vector<PartialArray> open_arrays_;  // incomplete arrays, the innermost last
};

[[nodiscard]] Status status_of_error(std::string_view text);
void append_command(const std::vector<std::string_view>& words, std::string& out);
// The two parts of append_command(): the array header and the arguments.
void append_array_header(size_t words, std::string& out);
void append_words(const std::vector<std::string_view>& words, std::string& out);

}  // namespace quorate::wire
