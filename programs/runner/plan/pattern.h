// SPDX-License-Identifier: Apache-2.0
// Pattern: a regular expression in CMake's dialect, matched while the output of a test arrives.
//
// The dialect has . [set] ^ $ * + ? | ( ) and a backslash that makes the next character ordinary.
// There is no {n} and no \d. '^' and '$' stand for the ends of the whole output, not of a line.
// The time for matching grows linearly with the output, and memory does not grow: a test may write
// gigabytes, and std::regex would overflow the stack on much less.
#pragma once

#include <bitset>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::runner {

class Pattern {
 public:
  [[nodiscard]] static Result<Pattern> compile(std::string_view text);

 private:
  friend class Scanner;
  friend class PatternParser;

  enum class Step : uint8_t { kByte, kSplit, kBegin, kEnd, kFound };
  struct Instruction {
    Step step = Step::kFound;
    uint32_t next = 0;
    uint32_t other = 0;  // kSplit: the second way
    std::bitset<256> bytes = {};
  };
  std::vector<Instruction> program_;
  uint32_t start_ = 0;
};

// Looks for one pattern in a text that arrives in pieces.
class Scanner {
 public:
  explicit Scanner(Pattern pattern);
  void feed(std::string_view piece);
  // The text is complete: '$' may match now. Returns whether the pattern was found anywhere.
  bool finish();
  [[nodiscard]] bool found() const { return found_; }

 private:
  void follow(uint32_t at, bool is_end);

  Pattern pattern_;
  std::vector<uint32_t> states_;
  std::vector<uint32_t> next_;
  std::vector<uint32_t> stack_;
  std::vector<uint64_t> seen_;  // per instruction: the round in which it was reached
  uint64_t round_ = 1;
  bool at_begin_ = true;
  bool found_ = false;
};

}  // namespace quorate::runner
