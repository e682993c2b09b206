// SPDX-License-Identifier: Apache-2.0
// Report: the output format of every bench: a table for people and a JSON file for tools.
//
//   {"machine": {...}, "rows": [{"id", "what", "value", "unit", "bar", "better", "ok",
//                                "note", "proof", "figures"}]}
//
// A row is one measurement. Its "bar" is the target value, and "ok" says whether this run reached
// it; both are null for a row without a target. A skipped row has null for "value" and "ok", and
// its note gives the reason. Absolute numbers from a noisy machine say little, so wherever possible
// a row is a ratio to another system, or to the hardware baseline, measured in the same run.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/histogram.h"

namespace quorate::bench {

// Two rules keep a bench from reporting a result for requests that failed or stored nothing:
//
// 1. Bench clients call fail() on an error instead of returning it, so it cannot be overlooked.
//    They may retry only in a bench that kills a node, or while waiting for a server to start.
// 2. Report::add() takes a WorkloadEvidence, which can be constructed only if the expected data was
//    found on the server after the load. A measurement without that check does not compile.

// The run fails if a server does not respond for this long. The limit only detects hangs, so it is
// long enough for a heavily loaded machine.
inline constexpr int kTimeoutSeconds = 120;

// Prints `reason` and exits with code 1. It may be called from any thread. The server processes die
// with this one, and their logs are kept.
[[noreturn]] void fail(std::string_view reason);
void require(bool condition, std::string_view message);

// Evidence that a workload had its effect, such as the number of written keys that were read back.
class WorkloadEvidence {
 public:
  // Fails the run unless `found` equals `expected`, which must not be zero. `found` must come from
  // the server. `description` is a plural, such as "keys read back".
  WorkloadEvidence(std::string_view description, uint64_t found, uint64_t expected);
  [[nodiscard]] const std::string& text() const { return text_; }

 private:
  std::string text_;
};

enum class BetterDirection { kHigher, kLower };

struct ReportRow {
  std::string id;
  std::string description;
  double value = 0;
  std::string unit;
  double target = 0;
  BetterDirection better = BetterDirection::kHigher;
  std::string note;  // percentiles, CPU time and other details; not judged
  std::vector<std::pair<std::string, double>> metrics = {};  // numbers from the note, for tools
  std::string evidence = {};  // the text of the WorkloadEvidence; empty if the row was skipped

  [[nodiscard]] bool ok() const {
    return better == BetterDirection::kHigher ? value >= target : value <= target;
  }
};

struct NamedValue {
  std::string name;
  double value;
  const char* unit;
};

struct Arguments {
  std::string name;
  bool quick = false;            // --quick: finish within 40 seconds; implied by `smoke_test`
  bool smoke_test = false;       // --smallest: only check that each measurement runs
  bool is_quiet = false;         // starting a cluster prints nothing
  std::string json_path;         // file to write; empty: none
  std::string only_ids;          // comma-separated ID prefixes of the rows to run
  std::string directory;         // where data goes; empty: under the current directory
  std::string server_program;    // the program to measure; empty: quorate_program()
  std::string baseline_program;  // for `bench queue`: another program to measure in turn
  // The following options apply only to `bench redundancy` and `bench regions`.
  std::vector<uint32_t> cluster_sizes = {1, 3, 5};
  uint64_t operations = 1'000;
  uint32_t runs = 3;

  template <class T>
  [[nodiscard]] T by_mode(T if_full, std::type_identity_t<T> if_quick,
                          std::type_identity_t<T> if_smoke_test) const {
    if (smoke_test) {
      return if_smoke_test;
    }
    if (quick) {
      return if_quick;
    }
    return if_full;
  }
  // Returns true if the measurement `id` should run, because --only either selects it or was not
  // given. `id` may also be the common prefix of several rows that are measured together.
  [[nodiscard]] bool wants(std::string_view id) const;
};

using Time = std::chrono::steady_clock;

// Returns the median, or 0 if `values` is empty.
[[nodiscard]] double median(std::vector<double> values);
[[nodiscard]] double micros_since(Time::time_point begin);
// Returns the nanoseconds from `begin` to `end`, or 0 if `end` is earlier.
[[nodiscard]] uint64_t nanos_between(Time::time_point begin, Time::time_point end);
[[nodiscard]] double seconds_between(Time::time_point begin, Time::time_point end);
// Returns a quantile of a histogram of nanoseconds, converted to milliseconds. `ppm` is in parts
// per million: 990'000 is p99.
[[nodiscard]] double quantile_millis(const Histogram& latency, uint32_t ppm);
[[nodiscard]] double mean_millis(const Histogram& latency);

class Report {
 public:
  explicit Report(std::string name) : name_(std::move(name)) {}
  // Records a property of the machine or the run, such as its cores or its fdatasync latency.
  void add_property(const std::string& name, const std::string& value);
  // Adds the row and prints it immediately, so that a long run shows progress. Fails the run if the
  // value is not finite.
  void add(ReportRow row, const WorkloadEvidence& evidence);
  // Reports several measurements of one workload, with one row per element of `values`. These rows
  // have no target, and their IDs are "<prefix>_<name of the value>".
  void add_values(const std::string& prefix, const std::string& description,
                  const std::vector<NamedValue>& values, const WorkloadEvidence& evidence);
  // Adds a row that was not measured, with the reason.
  void skip(std::string id, std::string description, std::string reason);
  void print_header() const;
  [[nodiscard]] std::string to_json() const;
  [[nodiscard]] bool write_json(const std::string& path) const;
  [[nodiscard]] const std::vector<ReportRow>& rows() const { return rows_; }
  // Prints how long the whole run took, and how long each row took with its set-up.
  void print_timings() const;

 private:
  const std::chrono::steady_clock::time_point begin_ = std::chrono::steady_clock::now();
  std::chrono::steady_clock::time_point last_row_at_ = begin_;
  std::string row_timings_;
  std::string name_;
  std::vector<std::pair<std::string, std::string>> properties_;
  std::vector<ReportRow> rows_;
};

struct HostFacts {
  std::string name;
  std::string cpu_model;
  int64_t cores = 0;
  double memory_gib = 0;
  std::string kernel;
};
[[nodiscard]] HostFacts read_host_facts();
// Raises the limit on open files to its maximum, because some loads open 10,000 connections.
void raise_open_file_limit();

// Adds the facts needed to interpret the results: processor, cores, memory and kernel.
void describe_machine(Report& report);

// Runs a bench: prints `description` and a description of the machine, calls `run` with a temporary
// directory, and writes the JSON file. `run` must call Report::print_header() after its last
// add_property() and before its first row. Prints a warning if other programs kept the machine
// busy. Returns the exit code.
int run_bench(const Arguments& arguments, const char* description,
              const std::function<void(Report& report, const std::string& directory)>& run);

}  // namespace quorate::bench
