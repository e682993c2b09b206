// SPDX-License-Identifier: Apache-2.0
// Transcripts: tests that are told as a story, in testdata/*.txt beside the code.
//
//   # What the story shows, in one sentence.
//   acquire a /leader          input: one line, one step
//   acquire b /leader wait
//   ----
//   a holds /leader token=1    expected output of all the lines above, up to an empty line
//   b waits for /leader
//
// A folder derives Script, understands its own verbs, and checks a directory with one TEST:
//
//   TEST(lock, transcripts) {
//     quorate::testing::check_transcripts(QUORATE_TESTDATA, [] {
//       return std::make_unique<LockScript>();
//     });
//   }
//
// With QUORATE_REWRITE=1 in the environment (./dev test --rewrite) the expected parts are replaced
// in place by what the code says; the diff is then reviewed as code. Comments ('#' at the start of
// a line, at the top, between blocks and between input lines) stay as they are. An empty line of
// output is shown as "." because an empty line ends the block; blanks at a line's end are cut.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <stdexcept>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::testing {

// Line: one input line of a transcript, taken apart.
//
//   put "a key" x=1 ttl=10s fast
//   verb ^   ^ args[0]      ^ args[1]; options: x -> "1", ttl -> "10s"
//
// Words are separated by blanks. Double quotes keep blanks together and allow \" \\ \n \r \t \0
// and \xHH; a word that starts with a quote is never an option. An option is key=value with a key
// of letters, digits, '_', '-' and '.'; its value may be quoted: key="two words".

// A script that cannot be understood. The runner prints it as the output of the line
// ("error: ..."), so that it shows in the diff. Test-only code may throw; it never leaves here.
class ScriptError : public std::runtime_error {
 public:
  using std::runtime_error::runtime_error;
};

struct Line {
  std::string raw;                             // the whole line as it stands in the file
  int number = 0;                              // in the file, from 1
  std::string verb;                            // the first word
  std::vector<std::string> args;               // the other words, in order
  std::map<std::string, std::string> options;  // the key=value words

  [[nodiscard]] bool has_arg(size_t position) const { return position < args.size(); }
  [[nodiscard]] bool has(std::string_view option) const;

  // These throw ScriptError if the word is missing (and has no fallback) or is not a number.
  [[nodiscard]] const std::string& arg(size_t position) const;
  [[nodiscard]] uint64_t arg_number(size_t position) const;
  [[nodiscard]] const std::string& option(std::string_view name) const;
  [[nodiscard]] std::string option(std::string_view name, std::string_view fallback) const;
  [[nodiscard]] uint64_t option_number(std::string_view name) const;
  [[nodiscard]] uint64_t option_number(std::string_view name, uint64_t fallback) const;
};

// Throws ScriptError on a quote that does not end, a bad escape, or an option given twice.
[[nodiscard]] Line parse_line(std::string_view raw, int number);

// The whole word as a decimal number; throws ScriptError otherwise.
[[nodiscard]] uint64_t parse_number(std::string_view word);

// A count with unit (us, ms, s, m, h) in microseconds: "10s" is 10'000'000. Throws ScriptError.
[[nodiscard]] int64_t parse_duration_micros(std::string_view word);

// One per file: what a file builds up does not leak into the next.
class Script {
 public:
  Script() = default;
  Script(const Script&) = delete;
  Script& operator=(const Script&) = delete;
  virtual ~Script() = default;

  // Does one step and says what happened, in whole lines; a last newline is added if it lacks.
  // An unknown verb or a bad argument is a ScriptError, which becomes "error: ..." in the output.
  virtual std::string run(const Line& line) = 0;
};

using ScriptFactory = std::function<std::unique_ptr<Script>()>;

// Runs every *.txt of the directory in order of name, one gtest failure per file that differs,
// with a diff that names file and line. A directory without any transcript is a failure too. Its
// path may count from the root of the tree, as that of QUORATE_TESTDATA does.
void check_transcripts(const std::string& directory, const ScriptFactory& factory);

// The text of a transcript as values: parse, run, render. Nothing here touches a file or gtest, so
// the runner's own tests can watch it fail. Invariant: render(parse(text)) is text, up to blanks
// at line ends and doubled empty lines between blocks.

struct Block {
  std::vector<std::string> prelude;  // comments and empty lines before the input
  std::vector<std::string> input;    // as it stands, comments between the lines included
  std::vector<std::string> expected;
  int input_line = 0;  // number in the file of the first input line
};

struct Transcript {
  std::vector<Block> blocks;
  std::vector<std::string> epilogue;  // comments after the last block
  std::string error;                  // not empty: the text is no transcript; says where
};

[[nodiscard]] Transcript parse_transcript(std::string_view text);
[[nodiscard]] std::string render_transcript(const Transcript& transcript);

// The output of a block, line by line, as a transcript shows it.
[[nodiscard]] std::vector<std::string> run_block(const Block& block, Script& script);

// "- expected" and "+ actual" around the lines that both have; empty if they are equal.
[[nodiscard]] std::string describe_difference(const std::vector<std::string>& expected,
                                              const std::vector<std::string>& actual);

}  // namespace quorate::testing
