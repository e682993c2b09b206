// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/streaming_regex.h"

#include <string>
#include <utility>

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
    Fragment whole = alternatives();
    if (error_.empty() && at_ < text_.size()) {
      error_ = "a ')' has no '('";
    }
    if (!error_.empty()) {
      return Status(Code::kInvalidArgument, error_);
    }
    patch(whole, add({StreamingRegex::Opcode::kFound}));
    pattern_.start_ = whole.start;
    return std::move(pattern_);
  }

 private:
  struct Fragment {
    uint32_t start = 0;
    // The outgoing transitions that have no target yet. Each pair holds the index of an
    // instruction, and which of its fields to fill in: true for `other`, false for `next`.
    std::vector<std::pair<uint32_t, bool>> ends;
  };

  uint32_t add(StreamingRegex::Instruction instruction) {
    pattern_.program_.push_back(instruction);
    return static_cast<uint32_t>(pattern_.program_.size() - 1);
  }

  Fragment single(StreamingRegex::Instruction instruction) {
    const uint32_t at = add(instruction);
    return {at, {{at, false}}};
  }

  void patch(const Fragment& fragment, uint32_t target) {
    for (const auto& [at, is_other] : fragment.ends) {
      StreamingRegex::Instruction& instruction = pattern_.program_[at];
      (is_other ? instruction.other : instruction.next) = target;
    }
  }

  Fragment alternatives() {
    if (++depth_ > kDepthMax) {
      error_ = "parentheses are nested too deeply";
      return {};
    }
    Fragment all = sequence();
    while (error_.empty() && at_ < text_.size() && text_[at_] == '|') {
      ++at_;
      const Fragment right = sequence();
      all.start = add({StreamingRegex::Opcode::kSplit, all.start, right.start});
      all.ends.insert(all.ends.end(), right.ends.begin(), right.ends.end());
    }
    --depth_;
    return all;
  }

  Fragment sequence() {
    // Start with a no-op instruction, so that an empty sequence is a valid fragment too. The no-op
    // is a split whose two branches both lead to whatever follows.
    Fragment all = single({StreamingRegex::Opcode::kSplit});
    all.ends.push_back({all.start, true});
    while (error_.empty() && at_ < text_.size() && text_[at_] != '|' && text_[at_] != ')') {
      Fragment part = repeated();
      patch(all, part.start);
      all.ends = std::move(part.ends);
    }
    return all;
  }

  Fragment repeated() {
    Fragment part = atom();
    while (error_.empty() && at_ < text_.size() && is_repetition(text_[at_])) {
      const char kind = text_[at_++];
      const uint32_t split = add({StreamingRegex::Opcode::kSplit, part.start});
      if (kind == '?') {
        part.start = split;
        part.ends.push_back({split, true});
      } else {
        patch(part, split);
        part = {kind == '*' ? split : part.start, {{split, true}}};
      }
    }
    return part;
  }

  static bool is_repetition(char c) { return c == '*' || c == '+' || c == '?'; }

  Fragment atom() {
    const char c = text_[at_++];
    if (c == '(') {
      Fragment inner = alternatives();
      if (error_.empty() && (at_ == text_.size() || text_[at_] != ')')) {
        error_ = "a '(' has no ')'";
      }
      ++at_;
      return inner;
    }
    if (is_repetition(c)) {
      error_ = std::string("nothing to repeat before '") + c + "'";
      return {};
    }
    if (c == '^' || c == '$') {
      return single({c == '^' ? StreamingRegex::Opcode::kBegin : StreamingRegex::Opcode::kEnd});
    }
    StreamingRegex::Instruction instruction = {StreamingRegex::Opcode::kByte};
    if (c == '[') {
      read_set(instruction.bytes);
    } else if (c == '.') {
      instruction.bytes.set();
    } else if (c == '\\' && at_ == text_.size()) {
      error_ = "the pattern ends with a backslash";
    } else {
      instruction.bytes.set(static_cast<uint8_t>(c == '\\' ? text_[at_++] : c));
    }
    return single(instruction);
  }

  // Parses a character class whose "[" has already been read. In a class, a backslash is an
  // ordinary character, and so is a "]" that comes first.
  void read_set(std::bitset<256>& bytes) {
    const bool is_negated = at_ < text_.size() && text_[at_] == '^';
    if (is_negated) {
      ++at_;
    }
    const size_t begin = at_;
    while (at_ < text_.size() && (text_[at_] != ']' || at_ == begin)) {
      const auto first = static_cast<uint8_t>(text_[at_++]);
      uint8_t last = first;
      if (at_ + 1 < text_.size() && text_[at_] == '-' && text_[at_ + 1] != ']') {
        last = static_cast<uint8_t>(text_[at_ + 1]);
        at_ += 2;
      }
      if (last < first) {
        error_ = "a range in [] ends before it begins";
      }
      for (uint32_t byte = first; byte <= last; ++byte) {
        bytes.set(byte);
      }
    }
    if (at_ == text_.size()) {
      error_ = "a '[' has no ']'";
    }
    ++at_;
    if (is_negated) {
      bytes.flip();
    }
  }

  std::string_view text_;
  size_t at_ = 0;
  uint32_t depth_ = 0;
  std::string error_;
  StreamingRegex pattern_;
};

Result<StreamingRegex> StreamingRegex::compile(std::string_view text) {
  return RegexCompiler(text).parse();
}

RegexScanner::RegexScanner(StreamingRegex pattern)
    : pattern_(std::move(pattern)), seen_(pattern_.program_.size(), 0) {
  follow(pattern_.start_, false);
  states_.swap(next_);
  at_begin_ = false;
}

void RegexScanner::feed(std::string_view piece) {
  for (size_t at = 0; at < piece.size() && !found_; ++at) {
    const auto byte = static_cast<uint8_t>(piece[at]);
    ++round_;
    next_.clear();
    for (const uint32_t state : states_) {
      const StreamingRegex::Instruction& instruction = pattern_.program_[state];
      if (instruction.step == StreamingRegex::Opcode::kByte && instruction.bytes.test(byte)) {
        follow(instruction.next, false);
      }
    }
    // Restart the pattern at every position, because a match may begin anywhere in the text.
    follow(pattern_.start_, false);
    states_.swap(next_);
  }
}

bool RegexScanner::finish() {
  const std::vector<uint32_t> last = states_;
  ++round_;
  for (const uint32_t state : last) {
    if (pattern_.program_[state].step == StreamingRegex::Opcode::kEnd) {
      follow(state, true);
    }
  }
  return found_;
}

// Adds the epsilon closure of `at` to next_: all states reachable without consuming a byte.
void RegexScanner::follow(uint32_t at, bool is_end) {
  stack_.push_back(at);
  while (!stack_.empty()) {
    const uint32_t state = stack_.back();
    stack_.pop_back();
    if (seen_[state] == round_) {
      continue;
    }
    seen_[state] = round_;
    const StreamingRegex::Instruction& instruction = pattern_.program_[state];
    switch (instruction.step) {
      case StreamingRegex::Opcode::kFound: found_ = true; break;
      case StreamingRegex::Opcode::kByte: next_.push_back(state); break;
      case StreamingRegex::Opcode::kSplit:
        stack_.push_back(instruction.next);
        stack_.push_back(instruction.other);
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
          next_.push_back(state);
        }
        break;
    }
  }
}

}  // namespace quorate::runner
