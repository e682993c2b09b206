// SPDX-License-Identifier: Apache-2.0
#include "base/metrics.h"

#include <algorithm>

#include "base/assert.h"
#include "base/format.h"

namespace quorate {
namespace {

bool is_valid_name(std::string_view name) {
  if (name.empty() || (name.front() >= '0' && name.front() <= '9')) {
    return false;
  }
  for (const char c : name) {
    const bool is_letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
    if (!is_letter && !(c >= '0' && c <= '9') && c != '_') {
      return false;
    }
  }
  return true;
}

// Escapes text for the Prometheus format. Backslashes and line feeds are always escaped. Double
// quotes are only escaped if `escape_quotes` is true, as label values require.
void escape(std::string_view text, bool escape_quotes, std::string& out) {
  for (const char c : text) {
    if (c == '\\') {
      out += "\\\\";
    } else if (c == '\n') {
      out += "\\n";
    } else if (c == '"' && escape_quotes) {
      out += "\\\"";
    } else {
      out += c;
    }
  }
}

// Renders labels as `a="1",b="2"`. The result is both the key of a series and its text between the
// braces in the output.
std::string render_labels(const Labels& labels) {
  std::string text;
  for (const auto& [name, value] : labels) {
    ASSERT(is_valid_name(name), "invalid label name");
    if (!text.empty()) {
      text += ',';
    }
    text += name;
    text += "=\"";
    escape(value, true, text);
    text += '"';
  }
  return text;
}

// Moves the decimal point `places` to the left without floating point: 1500, 9 -> 0.0000015.
std::string format_decimal(uint64_t value, size_t places) {
  std::string text = std::to_string(value);
  text.insert(0, std::max(text.size(), places + 1) - text.size(), '0');
  text.insert(text.size() - places, 1, '.');
  text.erase(text.find_last_not_of('0') + 1);
  if (text.ends_with('.')) {
    text.pop_back();
  }
  return text;
}

std::string format_number(uint64_t value, MetricUnit unit) {
  switch (unit) {
    case MetricUnit::kNanos: return format_decimal(value, 9);
    case MetricUnit::kPercent: return format_decimal(value, 2);
    case MetricUnit::kUnitless: break;
  }
  return std::to_string(value);
}

std::string format_signed(int64_t value, MetricUnit unit) {
  if (value < 0) {
    return "-" + format_number(0 - static_cast<uint64_t>(value), unit);
  }
  return format_number(static_cast<uint64_t>(value), unit);
}

void write_line(std::string_view name, std::string_view labels, std::string_view value,
                std::string& out) {
  out += name;
  if (!labels.empty()) {
    out += '{';
    out += labels;
    out += '}';
  }
  out += ' ';
  out += value;
  out += '\n';
}

// Returns the series with these labels, and creates it in `pool` if it is new.
template <class Pool>
auto& find_or_add(std::map<std::string, size_t, std::less<>>& series, std::string labels,
                  Pool& pool) {
  const auto [at, added] = series.try_emplace(std::move(labels), pool.size());
  if (added) {
    pool.emplace_back();
  }
  return pool[at->second];
}

}  // namespace

Metrics::Family& Metrics::family(std::string_view name, std::string_view help, Kind kind,
                                 MetricUnit unit) {
  auto at = families_.find(name);
  if (at == families_.end()) {
    ASSERT(is_valid_name(name), "invalid metric name");
    at = families_.emplace(name, Family{kind, unit, std::string(help), {}}).first;
  }
  ASSERT(at->second.kind == kind && at->second.unit == unit,
         "the metric is already registered with a different kind or unit");
  return at->second;
}

Counter& Metrics::counter(std::string_view name, std::string_view help, const Labels& labels,
                          MetricUnit unit) {
  return find_or_add(family(name, help, Kind::kCounter, unit).series, render_labels(labels),
                     counters_);
}

Gauge& Metrics::gauge(std::string_view name, std::string_view help, const Labels& labels,
                      MetricUnit unit) {
  return find_or_add(family(name, help, Kind::kGauge, unit).series, render_labels(labels), gauges_);
}

Histogram& Metrics::histogram(std::string_view name, std::string_view help, MetricUnit unit,
                              const Labels& labels) {
  return find_or_add(family(name, help, Kind::kHistogram, unit).series, render_labels(labels),
                     histograms_);
}

void Metrics::merge(const Metrics& other) {
  for (const auto& [name, other_family] : other.families_) {
    Family& own_family = family(name, other_family.help, other_family.kind, other_family.unit);
    for (const auto& [labels, series_index] : other_family.series) {
      switch (other_family.kind) {
        case Kind::kCounter:
          find_or_add(own_family.series, labels, counters_)
              .add(other.counters_[series_index].value());
          break;
        case Kind::kGauge:
          find_or_add(own_family.series, labels, gauges_).add(other.gauges_[series_index].value());
          break;
        case Kind::kHistogram:
          find_or_add(own_family.series, labels, histograms_)
              .merge(other.histograms_[series_index]);
          break;
      }
    }
  }
}

void Metrics::write_histogram(std::string_view name, std::string_view labels, MetricUnit unit,
                              const Histogram& histogram, std::string& out) {
  // The exported bucket bounds are powers of two. These are also bounds of Histogram's buckets, so
  // the counts are exact, and a histogram needs only about thirty lines. The lowest bound is about
  // 8 microseconds for durations, and 32 for other values.
  const int min_exponent = unit == MetricUnit::kNanos ? 13 : Histogram::kSubBucketBits;
  const int max_exponent = unit == MetricUnit::kNanos ? 36 : 30;
  const std::string bucket = std::string(name) + "_bucket";
  std::string prefix;
  if (!labels.empty()) {
    prefix = std::string(labels) + ",";
  }
  for (int bits = min_exponent; bits <= max_exponent; ++bits) {
    write_line(bucket, prefix + "le=\"" + format_number(uint64_t{1} << bits, unit) + "\"",
               std::to_string(histogram.count_below_power_of_two(bits)), out);
  }
  write_line(bucket, prefix + "le=\"+Inf\"", std::to_string(histogram.count()), out);
  write_line(std::string(name) + "_sum", labels, format_number(histogram.sum(), unit), out);
  write_line(std::string(name) + "_count", labels, std::to_string(histogram.count()), out);
}

void Metrics::for_each_series(const std::function<void(const Series&)>& visit) const {
  for (const auto& [name, family] : families_) {
    for (const auto& [labels, series_index] : family.series) {
      Series series{.name = name, .labels = labels, .unit = family.unit};
      switch (family.kind) {
        case Kind::kCounter: series.counter = &counters_[series_index]; break;
        case Kind::kGauge: series.gauge = &gauges_[series_index]; break;
        case Kind::kHistogram: series.histogram = &histograms_[series_index]; break;
      }
      visit(series);
    }
  }
}

std::string Metrics::Series::value_text() const {
  if (counter != nullptr) {
    return format_number(counter->value(), unit);
  }
  return format_signed(gauge->value(), unit);
}

std::string Metrics::format_value(uint64_t value, MetricUnit unit) {
  return format_number(value, unit);
}

void Metrics::write(std::string& out) const {
  static constexpr std::string_view kKinds[] = {"counter", "gauge", "histogram"};
  for (const auto& [name, family] : families_) {
    out += str_format("# HELP {} ", name);
    escape(family.help, false, out);
    out += str_format("\n# TYPE {} ", name);
    out += kKinds[static_cast<size_t>(family.kind)];
    out += '\n';
    for (const auto& [labels, series_index] : family.series) {
      switch (family.kind) {
        case Kind::kCounter:
          write_line(name, labels, format_number(counters_[series_index].value(), family.unit),
                     out);
          break;
        case Kind::kGauge:
          write_line(name, labels, format_signed(gauges_[series_index].value(), family.unit), out);
          break;
        case Kind::kHistogram:
          write_histogram(name, labels, family.unit, histograms_[series_index], out);
          break;
      }
    }
  }
}

}  // namespace quorate
