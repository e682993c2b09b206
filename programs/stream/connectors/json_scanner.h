// SPDX-License-Identifier: Apache-2.0
// The pieces of a JSON text, one after the other. Each call returns false if what comes is no such
// piece, or if it is valid but rare: then the text is left to a complete parser.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>

namespace quorate::stream {

class JsonScanner {
 public:
  // Texts with escapes are built in `unescaped`.
  JsonScanner(std::string_view text, std::deque<std::string>& unescaped)
      : at_(text.data()), end_(text.data() + text.size()), unescaped_(unescaped) {}

  // Takes the character, with the space around it, if it comes next.
  [[nodiscard]] bool consume(char wanted) {
    skip_space();
    if (at_ == end_ || *at_ != wanted) {
      return false;
    }
    ++at_;
    skip_space();
    return true;
  }
  // Takes exactly these bytes, if they come next.
  [[nodiscard]] bool take_exactly(std::string_view wanted) {
    if (static_cast<size_t>(end_ - at_) < wanted.size() ||
        std::string_view(at_, wanted.size()) != wanted) {
      return false;
    }
    at_ += wanted.size();
    return true;
  }
  [[nodiscard]] bool is_at_end() const { return at_ == end_; }
  [[nodiscard]] char next() const { return at_ == end_ ? '\0' : *at_; }

  // Starts after the opening quote.
  [[nodiscard]] bool read_text(std::string_view& text);
  [[nodiscard]] bool read_integer(int64_t& number);
  [[nodiscard]] bool read_double(double& number);
  // Any value.
  [[nodiscard]] bool skip_value(int depth = 0);

 private:
  void skip_space() {
    while (at_ != end_ && (*at_ == ' ' || *at_ == '\t' || *at_ == '\n' || *at_ == '\r')) {
      ++at_;
    }
  }
  // The bytes of a number, if it is written as JSON has it.
  [[nodiscard]] bool read_number(std::string_view& token);
  [[nodiscard]] bool unescape(std::string_view escaped, std::string& text) const;
  [[nodiscard]] bool skip_members(char close, int depth);

  const char* at_;
  const char* const end_;
  std::deque<std::string>& unescaped_;
};

}  // namespace quorate::stream
