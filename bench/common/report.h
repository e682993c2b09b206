// SPDX-License-Identifier: Apache-2.0
// Report: the one form of every bench: a table for people and a JSON file for tools.
//
//   {"machine": {...}, "rows": [{"id", "what", "value", "unit", "bar", "better", "ok",
//                                "note", "proof", "figures"}]}
//
// A row that was not measured has neither value nor verdict; its note says why.
// A row's `ok` says whether its bar was reached in this run. Absolute figures of a noisy machine
// say little, so rows are ratios to a peer or to the machine's own limit measured in the same run
// wherever that can be.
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

// Proof: why a bench cannot print a figure of requests that failed or stored nothing.
//
// 1. The clients of the benches never return an error for a row to overlook. They call fail(). Only
//    a load that kills a node, and a wait for a server, try again.
// 2. Report::add() takes a Proof, and a Proof exists only if the row's data was found after its
//    load. So a row without that check does not compile.

// A server that does not respond for so long has failed. No figure depends on this bound, and a
// busy machine must not reach it.
inline constexpr int kTimeoutSeconds = 120;

// Ends the run with the code 1, from any thread. The servers end with it, and their logs stay.
[[noreturn]] void fail(std::string_view why);
void require(bool holds, std::string_view otherwise);

class Proof {
 public:
  // Ends the run unless `found` equals `expected`, which must not be zero. `what` is a plural, such
  // as "keys read back". `found` must come from the server.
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
  std::string note;  // percentiles, CPU, whatever explains the figure; not judged
  std::vector<std::pair<std::string, double>> metrics = {};  // parts of the note, for tools
  std::string proof = {};  // set by the report; empty: the row was skipped

  [[nodiscard]] bool ok() const { return better == Better::kHigher ? value >= bar : value <= bar; }
};

struct Arguments {
  std::string name;
  bool quick = false;     // ends within 40 seconds; also set if `smallest` is
  bool smallest = false;  // only shows that each row works, on a machine of any speed
  std::string json;       // file to write; empty: none
  std::string only;       // run just the rows whose ids begin with this, or with one of "a,b"
  std::string directory;  // where data goes; empty: under the current directory
  // Only the comparisons with published figures use these:
  std::vector<uint32_t> cluster_sizes = {1, 3, 5};
  uint64_t operations = 1'000;
  uint32_t runs = 3;
  std::string html;  // file to write; empty: none

  template <class T>
  [[nodiscard]] T sized(T if_full, std::type_identity_t<T> if_quick,
                        std::type_identity_t<T> if_smallest) const {
    return smallest ? if_smallest : quick ? if_quick : if_full;
  }
  // `id`: a row, or the beginning that rows have in common if they are measured together.
  [[nodiscard]] bool wants(std::string_view id) const;
};

using Time = std::chrono::steady_clock;

// Zero if there are no values.
[[nodiscard]] double median(std::vector<double> values);
[[nodiscard]] double micros_since(Time::time_point begin);
// Zero if `end` is the earlier one.
[[nodiscard]] uint64_t nanos_between(Time::time_point begin, Time::time_point end);
[[nodiscard]] double seconds_between(Time::time_point begin, Time::time_point end);
// A quantile of a histogram of nanoseconds.
[[nodiscard]] double millis_at(const Histogram& took, uint32_t ppm);

class Report {
 public:
  explicit Report(std::string name) : name_(std::move(name)) {}
  // A fact describes the machine or the run: its cores, its fdatasync, where the clients ran.
  void fact(const std::string& name, const std::string& value);
  // Adds the row and prints it at once, so that a long run shows how far it is. Ends the run if
  // the value is not a number.
  void add(Row row, const Proof& proof);
  // Says why the row was not measured.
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

// Adds what a reader needs to place the figures: processor, cores, memory, kernel.
void describe_machine(Report& report);

// Every bench runs in here. It gets a directory of its own, which is removed afterwards. `about`
// and the machine are printed first, and the JSON is written last. `run` must print the header
// after its own facts and before its first row. Returns the exit code.
int run_bench(const Arguments& arguments, const char* about,
              const std::function<void(Report& report, const std::string& directory)>& run);

// Comparison: a table of figures for several sizes of a cluster, each beside what another system
// has published; as text, and as one HTML page with a plot per table.

struct Cell {
  double published = 0;  // zero: nothing was published
  double measured = 0;   // zero: it was not measured
};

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
// Calls run_bench(), prints the tables, and writes their page if the arguments name one.
[[nodiscard]] int run_comparison(
    const Arguments& arguments, const Comparing& comparing,
    const std::function<std::vector<Comparison>(Report& report, const std::string& directory)>&
        run);

}  // namespace quorate::bench
