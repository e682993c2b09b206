// SPDX-License-Identifier: Apache-2.0
// Parser: extracts commands from the bytes that a Redis client sends. Pure and incremental: it may
// be called after any byte, and never parses anything twice.
//
//   command = "*" count CRLF, count times ("$" length CRLF bytes CRLF)     an array, from libraries
//           | words CRLF                                                   inline, from people
//
// The caller owns the input buffer. It passes all unconsumed bytes to next(), and the parsed
// arguments point into them. The parser never allocates memory for a length that the client has
// merely announced, and a command never exceeds SizeLimits::request_bytes.
//
// A command that is over the limits, but that Redis would accept, is skipped without being
// buffered. Clients send a whole command before they read, so they would miss an earlier error.
//
// The error messages are the same as in Redis, since clients and users know them. After an error
// the beginning of the next command is unknown, so the connection has to end.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/limits.h"
#include "redis/wire/reply.h"

namespace quorate::resp {

using Arguments = std::span<const std::string_view>;
using redis::ReplyWriter;

class Parser {
 public:
  struct SizeLimits {
    size_t request_bytes = limits::kRequestBytesMax;
    size_t inline_bytes = limits::kRespInlineBytesMax;
    int64_t arguments = limits::kRespArgumentsMax;
    // True if the client has logged in. If not, length errors say "unauthenticated", as in Redis.
    bool is_authenticated = true;
  };
  enum class Outcome : uint8_t {
    kCommand,   // arguments() and consumed() are valid
    kSkipped,   // an empty command, or a part of an oversized one, was skipped; see consumed()
    kTooLarge,  // the end of an oversized command was skipped; consumed() is valid
    kNeedMore,  // call again when more bytes have arrived
    kError,     // see error()
  };

  Parser() : Parser(SizeLimits{}) {}
  explicit Parser(const SizeLimits& size_limits) : limits_(size_limits) {}

  // Parses the next command. `input` must begin where the last command ended. After the outcome
  // kNeedMore, pass the same bytes again, followed by the new ones.
  [[nodiscard]] Outcome next(std::string_view input);

  // The words of the command, of which there is at least one. They point into `input` or into the
  // parser, and are valid until the next call of next().
  [[nodiscard]] Arguments arguments() const { return arguments_; }
  // True if the command was a line of words instead of an array.
  [[nodiscard]] bool is_inline() const { return spans_.empty(); }
  [[nodiscard]] bool is_skipping() const { return is_skipping_; }
  // The number of bytes that the command used from the front of the input.
  [[nodiscard]] size_t consumed() const { return position_; }
  // After kNeedMore, this is the size that the input must reach before the parser can continue.
  [[nodiscard]] size_t bytes_needed() const { return bytes_needed_; }
  [[nodiscard]] const std::string& error() const { return error_; }
  // The memory that the parser uses, not counting the caller's input buffer.
  [[nodiscard]] size_t memory_bytes() const;
  // Changes the size limits, for all input that is not parsed yet.
  void set_limits(const SizeLimits& size_limits) { limits_ = size_limits; }
  // Frees memory that an unusually large command needed.
  void shrink();

 private:
  struct ArgumentSpan {
    size_t begin;
    size_t size;
  };
  enum class LineStatus : uint8_t { kComplete, kNeedMore, kTooLong };

  Outcome next_inline(std::string_view input);
  Outcome read_count(std::string_view input);
  Outcome read_length(std::string_view input);
  Outcome read_bulk(std::string_view input);
  Outcome skip_bulks(std::string_view input);
  Outcome end_command(Outcome outcome);
  Outcome fail(std::string text);
  Outcome fail_as_http();
  Outcome need_more(size_t bytes_needed);
  [[nodiscard]] LineStatus find_line(std::string_view input, std::string_view& line);
  [[nodiscard]] bool split_words(std::string_view line);

  SizeLimits limits_;
  size_t position_ = 0;     // the offset up to which the input has been parsed
  size_t scan_offset_ = 0;  // the offset up to which the end of the line has been searched
  size_t bytes_needed_ = 0;
  int64_t arguments_left_ = -1;   // arguments that are missing; -1 before the count
  int64_t bulk_length_ = -1;      // the length of the next argument; -1 before it is read
  bool is_command_done_ = true;   // the next call starts a new command
  bool is_first_command_ = true;  // no command has been parsed yet
  bool is_skipping_ = false;      // the rest of an oversized command is still to come
  size_t skipped_bytes_ = 0;      // the part of the current argument that was skipped
  std::vector<ArgumentSpan> spans_;
  std::vector<std::string_view> arguments_;
  std::vector<std::string> words_;  // the unquoted words of an inline command
  std::string error_;
};

// Fills `arguments` with the first argument after the name of each command in `input`, and returns
// their number. It stops at a command that is incomplete, inline or long. It does not validate the
// input, so the result is only a hint.
[[nodiscard]] size_t peek_first_arguments(std::string_view input,
                                          std::span<std::string_view> arguments);
// Parses a decimal number without a plus sign, blanks or leading zeros, like Redis.
[[nodiscard]] bool parse_integer(std::string_view text, int64_t& value);
// Parses a SCAN cursor as Redis does: a sign is allowed, and an empty string means 0. The server
// never returns a negative cursor, so negative values are treated as 0.
[[nodiscard]] bool parse_cursor(std::string_view text, uint64_t& value);

}  // namespace quorate::resp
