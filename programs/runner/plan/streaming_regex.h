// SPDX-License-Identifier: Apache-2.0
// StreamingRegex: a regular expression in CMake's dialect, matched incrementally against a test's
// output.
//
// The dialect has . [set] ^ $ * + ? | ( ) and backslash escapes, but no {n} and no \d. '^' and '$'
// anchor to the whole output, not to a line.
//
// The matcher simulates a Thompson NFA, so it takes linear time and constant memory. A test may
// write gigabytes, and std::regex overflows the stack on much less.
#pragma once

#include <bitset>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::runner {

class StreamingRegex {
 public:
  [[nodiscard]] static Result<StreamingRegex> compile(std::string_view text);

 private:
  friend class RegexScanner;
  friend class RegexCompiler;

  enum class Opcode : uint8_t { kByte, kSplit, kBegin, kEnd, kMatch };
  struct Instruction {
    Opcode opcode = Opcode::kMatch;
    uint32_t next = 0;
    uint32_t alternative = 0;  // kSplit: the second branch
    std::bitset<256> bytes = {};
  };
  std::vector<Instruction> program_;
  uint32_t start_ = 0;
};

// Searches for one pattern in a text that arrives in pieces.
class RegexScanner {
 public:
  explicit RegexScanner(StreamingRegex pattern);
  void feed(std::string_view chunk);
  // Marks the end of the text, where '$' can match. Returns true if the pattern was found.
  bool finish();
  [[nodiscard]] bool found() const { return found_; }

 private:
  void add_epsilon_closure(uint32_t at, bool is_end);

  StreamingRegex pattern_;
  std::vector<uint32_t> states_;
  std::vector<uint32_t> next_states_;
  std::vector<uint32_t> stack_;
  // For each NFA state, the last generation_ (one per input byte) in which add_epsilon_closure()
  // visited it. This prevents adding a state twice for one input byte, without having to clear a
  // set each time.
  std::vector<uint64_t> visited_generation_;
  uint64_t generation_ = 1;
  bool at_begin_ = true;
  bool found_ = false;
};

}  // namespace quorate::runner
