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

// The unit of a metric's values, which are integers. Prometheus expects base units, so kNanos
// values are printed as seconds, and kPercent values as ratios. kUnitless values are printed
// unchanged.
enum class MetricUnit : uint8_t { kNanos, kPercent, kUnitless };

class Metrics {
 public:
  // These return the series with this name and these labels, and create it if it is new. The help
  // text of the first call is kept. REQUIRES: the name and the label names match
  // [a-zA-Z_][a-zA-Z0-9_]*, and the name was never used for another kind of metric.
  Counter& counter(std::string_view name, std::string_view help, const Labels& labels = {},
                   MetricUnit unit = MetricUnit::kUnitless);
  Gauge& gauge(std::string_view name, std::string_view help, const Labels& labels = {},
               MetricUnit unit = MetricUnit::kUnitless);
  Histogram& histogram(std::string_view name, std::string_view help, MetricUnit unit,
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
    MetricUnit unit = MetricUnit::kUnitless;
    const Counter* counter = nullptr;
    const Gauge* gauge = nullptr;
    const Histogram* histogram = nullptr;

    // Formats the value for the output. REQUIRES: the series is a counter or a gauge.
    [[nodiscard]] std::string value_text() const;
  };
  void for_each_series(const std::function<void(const Series&)>& visit) const;
  // Formats a value for the output, in its base unit.
  [[nodiscard]] static std::string format_value(uint64_t value, MetricUnit unit);

 private:
  enum class Kind : uint8_t { kCounter, kGauge, kHistogram };
  struct Family {
    Kind kind;
    MetricUnit unit = MetricUnit::kUnitless;
    std::string help;
    std::map<std::string, size_t, std::less<>> series;  // rendered labels -> index in the deque
  };

  Family& family(std::string_view name, std::string_view help, Kind kind, MetricUnit unit);
  static void write_histogram(std::string_view name, std::string_view labels, MetricUnit unit,
                              const Histogram& histogram, std::string& out);

  std::map<std::string, Family, std::less<>> families_;
  std::deque<Counter> counters_;
  std::deque<Gauge> gauges_;
  std::deque<Histogram> histograms_;
};

}  // namespace quorate
