// SPDX-License-Identifier: Apache-2.0
// Report: the output format of every bench: a table for people and a JSON file for tools.
//
//   {"machine": {...}, "rows": [{"id", "what", "value", "unit", "bar", "better", "ok",
//                                "note", "proof", "figures"}]}
//
// A row is one measurement, and its "bar" is its target; "ok" says whether this run reached it. A
// skipped row has neither value nor verdict, and its note gives the reason. Absolute numbers from a
// noisy machine say little, so wherever possible a row is a ratio to another system, or to the
// hardware baseline, measured in the same run.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/histogram.h"

namespace quorate::bench {

// Two rules keep a bench from reporting a result for requests that failed or stored nothing:
//
// 1. Bench clients never return errors that a row could overlook. They call fail(). Only a load
//    that kills a node, and a wait for a server, may retry.
// 2. Report::add() requires a Proof, which can be constructed only if the row's data was found
//    after its load. A row without that check does not compile.

// A server that does not respond for this long has failed. No result depends on this limit, and
// even a busy machine must not reach it.
inline constexpr int kTimeoutSeconds = 120;

// Exits with code 1; callable from any thread. The servers die with it, and their logs are kept.
[[noreturn]] void fail(std::string_view why);
void require(bool holds, std::string_view otherwise);

class Proof {
 public:
  // Fails the run unless `found` equals `expected`, which must not be zero. `found` must come from
  // the server. `what` is a plural, such as "keys read back".
  Proof(std::string_view what, uint64_t found, uint64_t expected);
  [[nodiscard]] const std::string& text() const { return text_; }

 private:
  std::string text_;
};

enum class Better { kHigher, kLower };

struct Row {
  std::string id;
  std::string what;
  double value = 0;
  std::string unit;
  double bar = 0;
  Better better = Better::kHigher;
  std::string note;  // percentiles, CPU time and other details; not judged
  std::vector<std::pair<std::string, double>> metrics = {};  // numbers from the note, for tools
  std::string proof = {};  // set by the report; empty: the row was skipped

  [[nodiscard]] bool ok() const { return better == Better::kHigher ? value >= bar : value <= bar; }
};

struct Arguments {
  std::string name;
  bool quick = false;     // ends within 40 seconds; also set if `smallest` is
  bool smallest = false;  // only checks that each row works, even on a slow machine
  std::string json;       // file to write; empty: none
  std::string only;       // comma-separated ID prefixes of the rows to run
  std::string directory;  // where data goes; empty: under the current directory
                          // Used only by the comparisons with published results:
  std::vector<uint32_t> cluster_sizes = {1, 3, 5};
  uint64_t operations = 1'000;
  uint32_t runs = 3;
  std::string html;  // file to write; empty: none

  template <class T>
  [[nodiscard]] T sized(T if_full, std::type_identity_t<T> if_quick,
                        std::type_identity_t<T> if_smallest) const {
    return smallest ? if_smallest : quick ? if_quick : if_full;
  }
  // `id` is the ID of a row, or the common prefix of rows that are measured together.
  [[nodiscard]] bool wants(std::string_view id) const;
};

using Time = std::chrono::steady_clock;

// Zero if there are no values.
[[nodiscard]] double median(std::vector<double> values);
[[nodiscard]] double micros_since(Time::time_point begin);
// Zero if `end` is before `begin`.
[[nodiscard]] uint64_t nanos_between(Time::time_point begin, Time::time_point end);
[[nodiscard]] double seconds_between(Time::time_point begin, Time::time_point end);
// Returns a quantile (parts per million) of a histogram of nanoseconds, in milliseconds.
[[nodiscard]] double millis_at(const Histogram& took, uint32_t ppm);

class Report {
 public:
  explicit Report(std::string name) : name_(std::move(name)) {}
  // Records a property of the machine or the run, such as its cores or its fdatasync latency.
  void fact(const std::string& name, const std::string& value);
  // Adds the row and prints it immediately, so that a long run shows progress. Fails the run if the
  // value is not finite.
  void add(Row row, const Proof& proof);
  // Adds a row that was not measured, with the reason.
  void skip(std::string id, std::string what, std::string why);
  void header() const;
  [[nodiscard]] std::string to_json() const;
  [[nodiscard]] bool write_json(const std::string& path) const;
  [[nodiscard]] const std::vector<Row>& rows() const { return rows_; }
  [[nodiscard]] const std::vector<std::pair<std::string, std::string>>& facts() const {
    return facts_;
  }
  // Prints how long the whole run took, and how long each row took with its set-up.
  void tell_times() const;

 private:
  const std::chrono::steady_clock::time_point begin_ = std::chrono::steady_clock::now();
  std::chrono::steady_clock::time_point last_ = begin_;
  std::string times_;
  std::string name_;
  std::vector<std::pair<std::string, std::string>> facts_;
  std::vector<Row> rows_;
};

// Adds the facts needed to interpret the results: processor, cores, memory and kernel.
void describe_machine(Report& report);

// The frame of every bench. Prints `about` and the machine, calls `run` with a temporary directory,
// and writes the JSON. `run` must call header() after its own facts and before its first row.
// Returns the exit code.
int run_bench(const Arguments& arguments, const char* about,
              const std::function<void(Report& report, const std::string& directory)>& run);

// One value of a Comparison, next to the value that another system has published.
struct Cell {
  double published = 0;  // zero: nothing was published
  double measured = 0;   // zero: it was not measured
};

// A table of results, usually one column per cluster size. It is printed as text and plotted in
// HTML.
struct Comparison {
  struct Line {
    std::string what;
    std::map<uint32_t, Cell> cells = {};  // by column
  };
  std::string id;
  std::string title;
  std::string unit;
  Better better = Better::kLower;
  std::vector<Line> lines = {};
  std::string column_unit = {};  // empty: the columns are numbers of nodes
};

struct Comparing {
  const char* title;
  const char* about;
};
// Calls run_bench(), prints the tables, and writes the HTML page if --html was given.
[[nodiscard]] int run_comparison(
    const Arguments& arguments, const Comparing& comparing,
    const std::function<std::vector<Comparison>(Report& report, const std::string& directory)>&
        run);

}  // namespace quorate::bench
