// SPDX-License-Identifier: Apache-2.0
// Metrics: the counters, gauges and histograms of a process, and their Prometheus text format.
//
// A Metrics object is used by one thread only, so updates need no atomics or locks. Code looks up
// its Counter once, by name and labels, and keeps the reference, which is valid as long as the
// Metrics. Names follow quorate_<service>_<thing>_<unit>, and a counter's name ends in _total.
// merge() adds up the objects of several threads.
//
// Invariants: one name has one kind and one help text; a series exists once per set of labels.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/histogram.h"

namespace quorate {

// The labels in the order in which they are printed.
using Labels = std::vector<std::pair<std::string, std::string>>;

class Counter {
 public:
  void add(uint64_t n = 1) { value_ += n; }
  [[nodiscard]] uint64_t value() const { return value_; }

 private:
  uint64_t value_ = 0;
};

class Gauge {
 public:
  void set(int64_t value) { value_ = value; }
  void add(int64_t n) { value_ += n; }
  [[nodiscard]] int64_t value() const { return value_; }

 private:
  int64_t value_ = 0;
};

// The unit of a histogram's values. kNanos values are nanoseconds, and are printed as seconds.
// kUnitless values are printed unchanged.
enum class HistogramUnit : uint8_t { kNanos, kUnitless };

class Metrics {
 public:
  // These return the series with this name and these labels, and create it if it is new. The help
  // text of the first call is kept. REQUIRES: the name and the label names match
  // [a-zA-Z_][a-zA-Z0-9_]*, and the name was never used for another kind of metric.
  Counter& counter(std::string_view name, std::string_view help, const Labels& labels = {});
  Gauge& gauge(std::string_view name, std::string_view help, const Labels& labels = {});
  Histogram& histogram(std::string_view name, std::string_view help, HistogramUnit unit,
                       const Labels& labels = {});

  // Adds the values of another Metrics object. Counters, histograms and gauges are all summed.
  void merge(const Metrics& other);

  // Appends all metrics in the Prometheus text format (version 0.0.4), sorted by name and then by
  // labels.
  void write(std::string& out) const;

  // One time series, as for_each_series() passes it to its callback. for_each_series() uses the
  // same order as write(). Exactly one of the three pointers is set.
  struct Series {
    std::string_view name;
    std::string_view labels;  // the rendered labels, without braces
    HistogramUnit unit = HistogramUnit::kUnitless;
    const Counter* counter = nullptr;
    const Gauge* gauge = nullptr;
    const Histogram* histogram = nullptr;
  };
  void for_each_series(const std::function<void(const Series&)>& visit) const;
  // Formats a value for the output. Nanoseconds are converted to seconds.
  [[nodiscard]] static std::string format_value(uint64_t value, HistogramUnit unit);

 private:
  enum class Kind : uint8_t { kCounter, kGauge, kHistogram };
  struct Family {
    Kind kind;
    HistogramUnit unit = HistogramUnit::kUnitless;
    std::string help;
    std::map<std::string, size_t, std::less<>> series;  // rendered labels -> index in the deque
  };

  Family& family(std::string_view name, std::string_view help, Kind kind, HistogramUnit unit);
  static void write_histogram(std::string_view name, std::string_view labels, HistogramUnit unit,
                              const Histogram& histogram, std::string& out);

  std::map<std::string, Family, std::less<>> families_;
  std::deque<Counter> counters_;
  std::deque<Gauge> gauges_;
  std::deque<Histogram> histograms_;
};

}  // namespace quorate
