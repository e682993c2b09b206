// SPDX-License-Identifier: Apache-2.0
// Transcripts: data-driven tests in testdata/*.txt, beside the code.
//
//   # What the test shows, in one sentence.
//   acquire a /leader          input: one line, one step
//   acquire b /leader wait
//   ----
//   a holds /leader token=1    expected output of all the lines above, up to an empty line
//   b waits for /leader
//
// To use transcripts, derive a class from TranscriptInterpreter that implements their commands, and
// run all files of a directory in one TEST:
//
//   TEST(lock, transcripts) {
//     quorate::testing::check_transcripts(QUORATE_TESTDATA, [] {
//       return std::make_unique<LockScript>();
//     });
//   }
//
// With QUORATE_REWRITE=1 in the environment (./dev test --rewrite), the expected output is replaced
// in place by the actual output; review the diff like code. Comments (lines that start with '#')
// are preserved. An empty output line is shown as "." because an empty line ends the block.
// Trailing whitespace is removed.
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

// Line: one parsed input line of a transcript.
//
//   put "a key" x=1 ttl=10s fast
//
// Here the verb is "put", the args are "a key" and "fast", and the options are x and ttl.
//
// Words are separated by blanks. Double quotes keep blanks together and allow \" \\ \n \r \t \0
// and \xHH; a word that starts with a quote is never an option. An option is key=value with a key
// of letters, digits, '_', '-' and '.'; its value may be quoted: key="two words".

// An error in the transcript itself. The runner catches it and prints it as the output of the line
// ("error: ..."), so that it shows in the diff.
class TranscriptError : public std::runtime_error {
 public:
  using std::runtime_error::runtime_error;
};

struct Line {
  std::string raw;                             // the unparsed line
  int number = 0;                              // the line number in the file, counted from 1
  std::string verb;                            // the first word
  std::vector<std::string> args;               // the other words, in order
  std::map<std::string, std::string> options;  // the key=value words

  [[nodiscard]] bool has_arg(size_t position) const { return position < args.size(); }
  [[nodiscard]] bool has_option(std::string_view option) const;

  // These throw TranscriptError if the word is missing (and has no fallback) or is not a number.
  [[nodiscard]] const std::string& arg(size_t position) const;
  [[nodiscard]] uint64_t arg_number(size_t position) const;
  [[nodiscard]] const std::string& option(std::string_view name) const;
  [[nodiscard]] std::string option(std::string_view name, std::string_view fallback) const;
  [[nodiscard]] uint64_t option_number(std::string_view name) const;
  [[nodiscard]] uint64_t option_number(std::string_view name, uint64_t fallback) const;
};

// Throws TranscriptError on an unterminated quote, a bad escape, or a duplicate option.
[[nodiscard]] Line parse_line(std::string_view raw, int number);

// Parses the whole word as a decimal number. Throws TranscriptError if it is not one.
[[nodiscard]] uint64_t parse_number(std::string_view word);

// Parses a number with a unit (us, ms, s, m, h) into microseconds: "10s" is 10'000'000. Throws
// TranscriptError if the word has another form.
[[nodiscard]] int64_t parse_duration_micros(std::string_view word);

// Interprets the lines of a transcript. Each file gets a new instance, so no state leaks.
class TranscriptInterpreter {
 public:
  TranscriptInterpreter() = default;
  TranscriptInterpreter(const TranscriptInterpreter&) = delete;
  TranscriptInterpreter& operator=(const TranscriptInterpreter&) = delete;
  virtual ~TranscriptInterpreter() = default;

  // Executes one input line and returns its output, which need not end with a newline. Throw
  // TranscriptError for an unknown command or a bad argument. The runner prints it as "error: ...".
  virtual std::string run(const Line& line) = 0;
};

using InterpreterFactory = std::function<std::unique_ptr<TranscriptInterpreter>()>;

// Runs every *.txt file of the directory in name order. Each file that differs causes one gtest
// failure with a diff. A directory without transcripts is a failure too. The path may be relative
// to the repository root, as QUORATE_TESTDATA is.
void check_transcripts(const std::string& directory, const InterpreterFactory& factory);

// The parser, runner and renderer below use neither files nor gtest, so that their own tests can
// observe failures. render(parse(text)) equals text, except for trailing whitespace and repeated
// empty lines between blocks.

struct TranscriptBlock {
  std::vector<std::string> prelude;  // comments and empty lines before the input
  std::vector<std::string> input;    // verbatim, including comments
  std::vector<std::string> expected;
  int input_line = 0;  // the line number of the first input line
};

struct Transcript {
  std::vector<TranscriptBlock> blocks;
  std::vector<std::string> epilogue;  // comments after the last block
  std::string error;                  // a parse error with its line number, or empty
};

[[nodiscard]] Transcript parse_transcript(std::string_view text);
[[nodiscard]] std::string render_transcript(const Transcript& transcript);

// Runs the block's input lines, and returns their output in the form that a transcript stores.
[[nodiscard]] std::vector<std::string> run_block(const TranscriptBlock& block,
                                                 TranscriptInterpreter& interpreter);

// Returns a diff with "- expected" and "+ actual" lines, or an empty string if they are equal.
[[nodiscard]] std::string describe_difference(const std::vector<std::string>& expected,
                                              const std::vector<std::string>& actual);

}  // namespace quorate::testing
