// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/streaming_regex.h"

#include <string>
#include <utility>

#include "base/format.h"

namespace quorate::runner {
namespace {

// Maximum nesting of parentheses, which bounds the parser's recursion.
constexpr uint32_t kDepthMax = 200;

}  // namespace

// Compiles a pattern into an NFA with Thompson's construction. Each subexpression becomes a
// fragment of the NFA, whose outgoing transitions are filled in once the next fragment is known.
class RegexCompiler {
 public:
  explicit RegexCompiler(std::string_view text) : text_(text) {}

  Result<StreamingRegex> parse() {
    Fragment root = parse_alternation();
    if (error_.empty() && position_ < text_.size()) {
      error_ = "a ')' has no '('";
    }
    if (!error_.empty()) {
      return Status(Code::kInvalidArgument, error_);
    }
    patch(root, add({StreamingRegex::Opcode::kMatch}));
    pattern_.start_ = root.start;
    return std::move(pattern_);
  }

 private:
  struct Fragment {
    uint32_t start = 0;
    // The outgoing transitions that have no target yet. Each pair holds the index of an
    // instruction, and which of its fields to fill in: true for `alternative`, false for `next`.
    std::vector<std::pair<uint32_t, bool>> dangling_exits;
  };

  uint32_t add(StreamingRegex::Instruction instruction) {
    pattern_.program_.push_back(instruction);
    return static_cast<uint32_t>(pattern_.program_.size() - 1);
  }

  Fragment single_instruction_fragment(StreamingRegex::Instruction instruction) {
    const uint32_t at = add(instruction);
    return {at, {{at, false}}};
  }

  void patch(const Fragment& fragment, uint32_t target) {
    for (const auto& [at, is_second_branch] : fragment.dangling_exits) {
      StreamingRegex::Instruction& instruction = pattern_.program_[at];
      (is_second_branch ? instruction.alternative : instruction.next) = target;
    }
  }

  Fragment parse_alternation() {
    if (++depth_ > kDepthMax) {
      error_ = "parentheses are nested too deeply";
      return {};
    }
    Fragment fragment = parse_concatenation();
    while (error_.empty() && position_ < text_.size() && text_[position_] == '|') {
      ++position_;
      const Fragment right = parse_concatenation();
      fragment.start = add({StreamingRegex::Opcode::kSplit, fragment.start, right.start});
      fragment.dangling_exits.append_range(right.dangling_exits);
    }
    --depth_;
    return fragment;
  }

  Fragment parse_concatenation() {
    // Start with a no-op instruction, so that an empty sequence is a valid fragment too. The no-op
    // is a split whose two branches both lead to whatever follows.
    Fragment fragment = single_instruction_fragment({StreamingRegex::Opcode::kSplit});
    fragment.dangling_exits.push_back({fragment.start, true});
    while (error_.empty() && position_ < text_.size() && text_[position_] != '|' &&
           text_[position_] != ')') {
      Fragment part = parse_repetition();
      patch(fragment, part.start);
      fragment.dangling_exits = std::move(part.dangling_exits);
    }
    return fragment;
  }

  Fragment parse_repetition() {
    Fragment part = parse_atom();
    while (error_.empty() && position_ < text_.size() && is_repetition(text_[position_])) {
      const char kind = text_[position_++];
      const uint32_t split = add({StreamingRegex::Opcode::kSplit, part.start});
      if (kind == '?') {
        part.start = split;
        part.dangling_exits.push_back({split, true});
      } else {
        patch(part, split);
        part = {kind == '*' ? split : part.start, {{split, true}}};
      }
    }
    return part;
  }

  static bool is_repetition(char c) { return c == '*' || c == '+' || c == '?'; }

  Fragment parse_atom() {
    const char c = text_[position_++];
    if (c == '(') {
      Fragment inner = parse_alternation();
      if (error_.empty() && (position_ == text_.size() || text_[position_] != ')')) {
        error_ = "a '(' has no ')'";
      }
      ++position_;
      return inner;
    }
    if (is_repetition(c)) {
      error_ = str_format("nothing to repeat before '{}'", c);
      return {};
    }
    if (c == '^' || c == '$') {
      return single_instruction_fragment(
          {c == '^' ? StreamingRegex::Opcode::kBegin : StreamingRegex::Opcode::kEnd});
    }
    StreamingRegex::Instruction instruction = {StreamingRegex::Opcode::kByte};
    if (c == '[') {
      parse_char_class(instruction.bytes);
    } else if (c == '.') {
      instruction.bytes.set();
    } else if (c == '\\' && position_ == text_.size()) {
      error_ = "the pattern ends with a backslash";
    } else {
      instruction.bytes.set(static_cast<uint8_t>(c == '\\' ? text_[position_++] : c));
    }
    return single_instruction_fragment(instruction);
  }

  // Parses a character class whose "[" has already been read. In a class, a backslash is an
  // ordinary character, and so is a "]" that comes first.
  void parse_char_class(std::bitset<256>& bytes) {
    const bool is_negated = position_ < text_.size() && text_[position_] == '^';
    if (is_negated) {
      ++position_;
    }
    const size_t begin = position_;
    while (position_ < text_.size() && (text_[position_] != ']' || position_ == begin)) {
      const auto first = static_cast<uint8_t>(text_[position_++]);
      uint8_t last = first;
      if (position_ + 1 < text_.size() && text_[position_] == '-' && text_[position_ + 1] != ']') {
        last = static_cast<uint8_t>(text_[position_ + 1]);
        position_ += 2;
      }
      if (last < first) {
        error_ = "a range in [] ends before it begins";
      }
      for (uint32_t byte = first; byte <= last; ++byte) {
        bytes.set(byte);
      }
    }
    if (position_ == text_.size()) {
      error_ = "a '[' has no ']'";
    }
    ++position_;
    if (is_negated) {
      bytes.flip();
    }
  }

  std::string_view text_;
  size_t position_ = 0;
  uint32_t depth_ = 0;
  std::string error_;
  StreamingRegex pattern_;
};

Result<StreamingRegex> StreamingRegex::compile(std::string_view text) {
  return RegexCompiler(text).parse();
}

RegexScanner::RegexScanner(StreamingRegex pattern)
    : pattern_(std::move(pattern)), visited_generation_(pattern_.program_.size(), 0) {
  add_epsilon_closure(pattern_.start_, false);
  states_.swap(next_states_);
  at_begin_ = false;
}

void RegexScanner::feed(std::string_view chunk) {
  for (size_t at = 0; at < chunk.size() && !found_; ++at) {
    const auto byte = static_cast<uint8_t>(chunk[at]);
    ++generation_;
    next_states_.clear();
    for (const uint32_t state : states_) {
      const StreamingRegex::Instruction& instruction = pattern_.program_[state];
      if (instruction.opcode == StreamingRegex::Opcode::kByte && instruction.bytes.test(byte)) {
        add_epsilon_closure(instruction.next, false);
      }
    }
    // Restart the pattern at every position, because a match may begin anywhere in the text.
    add_epsilon_closure(pattern_.start_, false);
    states_.swap(next_states_);
  }
}

bool RegexScanner::finish() {
  const std::vector<uint32_t> final_states = states_;
  ++generation_;
  for (const uint32_t state : final_states) {
    if (pattern_.program_[state].opcode == StreamingRegex::Opcode::kEnd) {
      add_epsilon_closure(state, true);
    }
  }
  return found_;
}

// Adds the epsilon closure of `at` to next_states_: all states reachable without consuming a byte.
void RegexScanner::add_epsilon_closure(uint32_t at, bool is_end) {
  stack_.push_back(at);
  while (!stack_.empty()) {
    const uint32_t state = stack_.back();
    stack_.pop_back();
    if (visited_generation_[state] == generation_) {
      continue;
    }
    visited_generation_[state] = generation_;
    const StreamingRegex::Instruction& instruction = pattern_.program_[state];
    switch (instruction.opcode) {
      case StreamingRegex::Opcode::kMatch: found_ = true; break;
      case StreamingRegex::Opcode::kByte: next_states_.push_back(state); break;
      case StreamingRegex::Opcode::kSplit:
        stack_.push_back(instruction.next);
        stack_.push_back(instruction.alternative);
        break;
      case StreamingRegex::Opcode::kBegin:
        if (at_begin_) {
          stack_.push_back(instruction.next);
        }
        break;
      case StreamingRegex::Opcode::kEnd:
        if (is_end) {
          stack_.push_back(instruction.next);
        } else {
          next_states_.push_back(state);
        }
        break;
    }
  }
}

}  // namespace quorate::runner
