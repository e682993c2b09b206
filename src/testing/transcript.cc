// SPDX-License-Identifier: Apache-2.0
#include "testing/transcript.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cctype>
#include <charconv>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <limits>
#include <optional>
#include <sstream>
#include <string_view>
#include <system_error>
#include <utility>
#include <vector>

#include "base/text.h"
#include "testing/tree.h"

namespace quorate::testing {
namespace {

[[noreturn]] void fail(const std::string& what) { throw TranscriptError(what); }

std::string quoted(std::string_view word) { return "\"" + std::string(word) + "\""; }

bool is_blank(char c) { return c == ' ' || c == '\t'; }

bool is_key_char(char c) {
  return std::isalnum(static_cast<unsigned char>(c)) != 0 || c == '_' || c == '-' || c == '.';
}

class LineTokenizer {
 public:
  explicit LineTokenizer(std::string_view text) : text_(text) {}

  struct Word {
    std::optional<std::string> key;
    std::string value;
  };

  [[nodiscard]] bool next(Word& word) {
    while (position_ < text_.size() && is_blank(text_[position_])) ++position_;
    if (position_ == text_.size()) return false;
    word = Word{};
    take_key(word);
    word.value = take_value();
    return true;
  }

 private:
  void take_key(Word& word) {
    size_t end = position_;
    while (end < text_.size() && is_key_char(text_[end])) ++end;
    if (end == position_ || end == text_.size() || text_[end] != '=') return;
    word.key = text_.substr(position_, end - position_);
    position_ = end + 1;
  }

  std::string take_value() {
    std::string value;
    bool in_quotes = false;
    for (; position_ < text_.size(); ++position_) {
      const char c = text_[position_];
      if (c == '"') {
        in_quotes = !in_quotes;
      } else if (in_quotes && c == '\\') {
        value += take_escape();
      } else if (!in_quotes && is_blank(c)) {
        break;
      } else {
        value += c;
      }
    }
    if (in_quotes) fail("the closing quote is missing");
    return value;
  }

  // Starts at the backslash, and leaves the position on the last character of the escape.
  char take_escape() {
    if (++position_ == text_.size()) fail("the closing quote is missing");
    switch (text_[position_]) {
      case 'n': return '\n';
      case 'r': return '\r';
      case 't': return '\t';
      case '0': return '\0';
      case '"': return '"';
      case '\\': return '\\';
      case 'x': break;
      default: fail(std::string("no such escape: \\") + text_[position_]);
    }
    if (position_ + 2 >= text_.size()) fail("\\x needs two hexadecimal digits");
    const int high = hex_value(text_[position_ + 1]);
    const int low = hex_value(text_[position_ + 2]);
    if (high < 0 || low < 0) fail("\\x needs two hexadecimal digits");
    const int value = high * 16 + low;
    position_ += 2;
    return static_cast<char>(value);
  }

  std::string_view text_;
  size_t position_ = 0;
};

int64_t unit_micros(std::string_view unit) {
  if (unit == "us") return 1;
  if (unit == "ms") return 1'000;
  if (unit == "s") return 1'000'000;
  if (unit == "m") return 60'000'000;
  if (unit == "h") return 3'600'000'000;
  fail("no such unit of time: " + quoted(unit));
}

}  // namespace

bool Line::has_option(std::string_view option) const {
  return options.contains(std::string(option));
}

const std::string& Line::arg(size_t position) const {
  if (!has_arg(position)) {
    fail(verb + ": argument " + std::to_string(position + 1) + " is missing");
  }
  return args[position];
}

uint64_t Line::arg_number(size_t position) const { return parse_number(arg(position)); }

const std::string& Line::option(std::string_view name) const {
  const auto found = options.find(std::string(name));
  if (found == options.end()) fail(verb + ": option " + std::string(name) + "= is missing");
  return found->second;
}

std::string Line::option(std::string_view name, std::string_view fallback) const {
  if (has_option(name)) {
    return option(name);
  }
  return std::string(fallback);
}

uint64_t Line::option_number(std::string_view name) const { return parse_number(option(name)); }

uint64_t Line::option_number(std::string_view name, uint64_t fallback) const {
  if (has_option(name)) {
    return option_number(name);
  }
  return fallback;
}

Line parse_line(std::string_view raw, int number) {
  Line line;
  line.raw = raw;
  line.number = number;
  LineTokenizer words(raw);
  LineTokenizer::Word word;
  if (!words.next(word)) fail("the line is empty");
  if (word.key.has_value()) fail("the line starts with an option");
  line.verb = word.value;
  while (words.next(word)) {
    if (!word.key.has_value()) {
      line.args.push_back(std::move(word.value));
    } else if (!line.options.emplace(*word.key, std::move(word.value)).second) {
      fail("option " + *word.key + "= is given twice");
    }
  }
  return line;
}

uint64_t parse_number(std::string_view word) {
  uint64_t value = 0;
  const auto [end, error] = std::from_chars(word.data(), word.data() + word.size(), value);
  if (error != std::errc{} || end != word.data() + word.size()) {
    fail("not a number: " + quoted(word));
  }
  return value;
}

int64_t parse_duration_micros(std::string_view word) {
  size_t digits = 0;
  while (digits < word.size() && word[digits] >= '0' && word[digits] <= '9') ++digits;
  const uint64_t count = parse_number(word.substr(0, digits));
  const int64_t unit = unit_micros(word.substr(digits));
  if (count > static_cast<uint64_t>(std::numeric_limits<int64_t>::max() / unit)) {
    fail("the duration is too long: " + quoted(word));
  }
  return static_cast<int64_t>(count) * unit;
}

namespace {

namespace fs = std::filesystem;

bool must_rewrite() {
  const char* value = std::getenv("QUORATE_REWRITE");
  return value != nullptr && std::string_view(value) == "1";
}

std::vector<fs::path> transcripts_of(const std::string& directory) {
  std::vector<fs::path> paths;
  std::error_code error;
  for (const fs::directory_entry& entry :
       fs::directory_iterator(repository_path(directory), error)) {
    if (entry.path().extension() == ".txt") paths.push_back(entry.path());
  }
  std::ranges::sort(paths);
  return paths;
}

std::string read_all(const fs::path& path) {
  std::ifstream in(path, std::ios::binary);
  std::ostringstream text;
  text << in.rdbuf();
  return text.str();
}

// Writes a temporary file and renames it, so that an interrupted rewrite leaves the old file
// intact.
bool write_all(const fs::path& path, const std::string& text) {
  const fs::path temp_path = path.string() + ".new";
  std::ofstream out(temp_path, std::ios::binary);
  out << text;
  out.close();
  std::error_code error;
  if (out) fs::rename(temp_path, path, error);
  return out && !error;
}

// Runs all blocks, stores their actual output in the transcript, and returns the differences.
std::string run_all(const fs::path& path, Transcript& transcript,
                    TranscriptInterpreter& interpreter) {
  std::string differences;
  for (TranscriptBlock& block : transcript.blocks) {
    std::vector<std::string> actual = run_block(block, interpreter);
    const std::string difference = describe_difference(block.expected, actual);
    if (!difference.empty()) {
      differences += path.string() + ":" + std::to_string(block.input_line) + ":\n";
      for (const std::string& line : block.input) differences += "    " + line + '\n';
      differences += "    ----\n" + difference + '\n';
    }
    block.expected = std::move(actual);
  }
  return differences;
}

void check_transcript(const fs::path& path, TranscriptInterpreter& interpreter) {
  const std::string text = read_all(path);
  Transcript transcript = parse_transcript(text);
  if (!transcript.error.empty()) {
    ADD_FAILURE_AT(path.c_str(), 1) << path.string() << ": " << transcript.error;
    return;
  }
  const std::string differences = run_all(path, transcript, interpreter);
  if (differences.empty()) return;
  if (!must_rewrite()) {
    ADD_FAILURE_AT(path.c_str(), 1)
        << "the transcript and the code differ (- expected, + actual; ./dev test --rewrite saves "
           "the actual output as the expected output)\n"
        << differences;
  } else if (!write_all(path, render_transcript(transcript))) {
    ADD_FAILURE_AT(path.c_str(), 1) << "cannot rewrite " << path.string();
  }
}

}  // namespace

void check_transcripts(const std::string& directory, const InterpreterFactory& factory) {
  const std::vector<fs::path> paths = transcripts_of(directory);
  if (paths.empty()) ADD_FAILURE() << "no transcript (*.txt) in " << directory;
  for (const fs::path& path : paths) check_transcript(path, *factory());
}

namespace {

constexpr std::string_view kSeparator = "----";

std::vector<std::string> split_lines(std::string_view text) {
  std::vector<std::string> lines;
  while (!text.empty()) {
    const size_t end = text.find('\n');
    lines.emplace_back(trim_end(text.substr(0, end)));
    text.remove_prefix(end == std::string_view::npos ? text.size() : end + 1);
  }
  return lines;
}

bool is_comment(const std::string& line) { return line.starts_with('#'); }

// A single-pass parser. Each take_* function leaves next_ at the first line that it did not
// consume.
class Parser {
 public:
  explicit Parser(std::vector<std::string> lines) : lines_(std::move(lines)) {}

  Transcript parse() {
    Transcript out;
    while (out.error.empty()) {
      TranscriptBlock block;
      take_prelude(block);
      if (at_end()) {
        out.epilogue = std::move(block.prelude);
        break;
      }
      out.error = take_input(block);
      take_expected(block);
      out.blocks.push_back(std::move(block));
    }
    if (out.error.empty() && out.blocks.empty()) out.error = "line 1: there is no block";
    return out;
  }

 private:
  [[nodiscard]] bool at_end() const { return next_ == lines_.size(); }

  void take_prelude(TranscriptBlock& block) {
    while (!at_end() && (lines_[next_].empty() || is_comment(lines_[next_]))) {
      block.prelude.push_back(lines_[next_++]);
    }
  }

  std::string take_input(TranscriptBlock& block) {
    block.input_line = static_cast<int>(next_) + 1;
    while (!at_end() && !lines_[next_].empty() && lines_[next_] != kSeparator) {
      block.input.push_back(lines_[next_++]);
    }
    if (block.input.empty()) return line_prefix(block) + "a block has no input";
    if (at_end() || lines_[next_] != kSeparator) {
      return line_prefix(block) + "the input is not followed by ----";
    }
    ++next_;
    return {};
  }

  void take_expected(TranscriptBlock& block) {
    while (!at_end() && !lines_[next_].empty()) block.expected.push_back(lines_[next_++]);
  }

  static std::string line_prefix(const TranscriptBlock& block) {
    return "line " + std::to_string(block.input_line) + ": ";
  }

  std::vector<std::string> lines_;
  size_t next_ = 0;
};

std::string run_line(const std::string& raw, int number, TranscriptInterpreter& interpreter) {
  try {
    return interpreter.run(parse_line(raw, number));
  } catch (const TranscriptError& error) {
    return std::string("error: ") + error.what();
  }
}

void append_lines(const std::vector<std::string>& lines, std::string& out) {
  for (const std::string& line : lines) out += line + '\n';
}

// Element [i][j] is the length of the longest common subsequence of left[i..] and right[j..].
using Table = std::vector<std::vector<size_t>>;

Table lcs_lengths(const std::vector<std::string>& left, const std::vector<std::string>& right) {
  Table table(left.size() + 1, std::vector<size_t>(right.size() + 1, 0));
  for (size_t i = left.size(); i-- > 0;) {
    for (size_t j = right.size(); j-- > 0;) {
      if (left[i] == right[j]) {
        table[i][j] = table[i + 1][j + 1] + 1;
      } else {
        table[i][j] = std::max(table[i + 1][j], table[i][j + 1]);
      }
    }
  }
  return table;
}

}  // namespace

Transcript parse_transcript(std::string_view text) { return Parser(split_lines(text)).parse(); }

std::string render_transcript(const Transcript& transcript) {
  std::string out;
  for (const TranscriptBlock& block : transcript.blocks) {
    append_lines(block.prelude, out);
    append_lines(block.input, out);
    out += std::string(kSeparator) + '\n';
    append_lines(block.expected, out);
  }
  append_lines(transcript.epilogue, out);
  return out;
}

std::vector<std::string> run_block(const TranscriptBlock& block,
                                   TranscriptInterpreter& interpreter) {
  std::vector<std::string> output;
  int number = block.input_line;
  for (const std::string& raw : block.input) {
    if (!is_comment(raw)) {
      for (std::string& line : split_lines(run_line(raw, number, interpreter))) {
        output.push_back(line.empty() ? "." : std::move(line));
      }
    }
    ++number;
  }
  return output;
}

std::string describe_difference(const std::vector<std::string>& expected,
                                const std::vector<std::string>& actual) {
  if (expected == actual) return {};
  const Table common = lcs_lengths(expected, actual);
  std::string out;
  size_t i = 0;
  size_t j = 0;
  while (i < expected.size() || j < actual.size()) {
    const bool both_have_lines = i < expected.size() && j < actual.size();
    if (both_have_lines && expected[i] == actual[j]) {
      out += "    " + expected[i++] + '\n';
      ++j;
    } else if (j == actual.size() || (both_have_lines && common[i + 1][j] >= common[i][j + 1])) {
      out += "  - " + expected[i++] + '\n';
    } else {
      out += "  + " + actual[j++] + '\n';
    }
  }
  return out;
}

}  // namespace quorate::testing
