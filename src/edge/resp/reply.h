// SPDX-License-Identifier: Apache-2.0
// Reply: encodes answers in RESP2 or RESP3. Pure.
//
// Types of RESP3 that RESP2 lacks are converted like in Redis: a map becomes an array of twice the
// size, a null the null bulk string, a boolean an integer, a double a bulk string. An array or map
// announces its size, and exactly so many elements must follow.
#pragma once

#include <concepts>
#include <cstdint>
#include <string>
#include <string_view>

namespace quorate::edge::resp {

class Reply {
 public:
  // Appends to `out`.
  Reply(std::string& out, int protocol) : out_(out), protocol_(protocol) {}

  void ok() { out_.append("+OK\r\n"); }
  // A short text without line ends.
  void simple(std::string_view text);
  // An error such as "ERR something is wrong"; line ends become blanks.
  void error(std::string_view text);
  void integer(int64_t value);
  void bulk(std::string_view bytes);
  void null();
  void null_array();
  void boolean(bool value);
  void number(double value);
  // Text for people, such as that of INFO.
  void verbatim(std::string_view text);
  void array(size_t size) { head('*', size); }
  void map(size_t pairs);
  void set(size_t size);
  // A pair of a map.
  void field(std::string_view name, std::string_view value) {
    bulk(name);
    bulk(value);
  }
  void field(std::string_view name, std::integral auto value) {
    bulk(name);
    integer(static_cast<int64_t>(value));
  }
  // A message that is no reply to a command; in RESP2 it is an array.
  void push(size_t size);

  [[nodiscard]] int protocol() const { return protocol_; }
  [[nodiscard]] std::string& out() { return out_; }

 private:
  void head(char kind, size_t size);

  std::string& out_;
  const int protocol_;
};

}  // namespace quorate::edge::resp
