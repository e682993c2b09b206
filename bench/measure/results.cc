// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/results.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <cmath>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "bench/measure/published.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"

namespace quorate::bench {
namespace {

using JsonObject = boost::json::object;
using JsonArray = boost::json::array;
using TableRows = std::vector<std::vector<std::string>>;

// Above this share of its time, the generator's only thread limits the rate or adds latency.
constexpr double kBusyGeneratorShare = 0.85;
constexpr double kReachedRateShare = 0.95;
// Fewer operations than this say too little about whether a fixed rate was reached.
constexpr double kRateSampleMin = 1'000;
constexpr size_t kShownErrorBytesMax = 300;

// ---- JSON ---------------------------------------------------------------------------------------

JsonObject latency_to_json(const Histogram& latency) {
  JsonObject millis = {{"mean", rounded_for_json(mean_millis(latency))}};
  for (const auto& [name, ppm] : {std::pair("p50", 500'000U),
                                  {"p90", 900'000},
                                  {"p95", 950'000},
                                  {"p99", 990'000},
                                  {"p999", 999'000},
                                  {"max", 1'000'000}}) {
    millis[name] = rounded_for_json(quantile_millis(latency, ppm));
  }
  return millis;
}

JsonObject operation_to_json(const OperationStats& operation, const LoadStats& step,
                             double offset_seconds) {
  JsonArray timeline;
  for (const TimelinePoint& point : operation.timeline) {
    JsonObject entry = {{"seconds", rounded_for_json(offset_seconds + point.seconds)},
                        {"per_second", std::llround(point.per_second)}};
    if (point.per_second > 0) {
      entry.insert(
          {{"p50_ms", rounded_for_json(point.p50_ms)}, {"p99_ms", rounded_for_json(point.p99_ms)}});
    }
    timeline.push_back(std::move(entry));
  }
  return {{"name", operation.name},
          {"count", operation.count},
          {"seconds", rounded_for_json(step.seconds)},
          {"per_second", rounded_for_json(step.rate_of(operation.count))},
          {"latency_ms", latency_to_json(operation.latency)},
          {"timeline", std::move(timeline)}};
}

double step_rate(const LoadStats& step, const std::vector<std::string>& operations) {
  uint64_t count = 0;
  for (const OperationStats& operation : step.operations) {
    if (operations.empty() || std::ranges::contains(operations, operation.name)) {
      count += operation.count;
    }
  }
  return step.rate_of(count);
}

JsonArray warnings_of(const WorkloadResult& result, double fixed_rate) {
  JsonArray warnings;
  const double busy_share = std::ranges::max(result.steps, {}, &LoadStats::busy_share).busy_share;
  if (busy_share > kBusyGeneratorShare) {
    warnings.emplace_back(
        str_format("the load generator was the bottleneck: it was busy or waiting for a CPU "
                   "{:.0f} % of the time",
                   100 * std::min(busy_share, 1.0)));
  }
  const bool is_behind = std::ranges::any_of(result.steps, [&](const LoadStats& step) {
    return fixed_rate * step.seconds >= kRateSampleMin &&
           step_rate(step, result.rate_operations) < kReachedRateShare * fixed_rate;
  });
  if (is_behind) {
    warnings.emplace_back(
        str_format("the rate stayed below the requested {} a second", grouped_digits(fixed_rate)));
  }
  return warnings;
}

// Combines everything but the operations of the steps.
LoadStats total_of(const std::vector<LoadStats>& steps) {
  LoadStats total;
  for (const LoadStats& step : steps) {
    total.errors += step.errors;
    total.unknown_outcomes += step.unknown_outcomes;
    if (total.first_error.empty()) {
      total.first_error = step.first_error.substr(0, kShownErrorBytesMax);
    }
    total.longest_pause_ms = std::max(total.longest_pause_ms, step.longest_pause_ms);
    total.cpu_seconds += step.cpu_seconds;
    total.busy_share = std::max(total.busy_share, step.busy_share);
    total.counters.append_range(step.counters);
    for (const LoadCheck& check : step.checks) {
      if (!std::ranges::contains(total.checks, check.text, &LoadCheck::text)) {
        total.checks.push_back(check);
      }
    }
  }
  return total;
}

// ---- the summary --------------------------------------------------------------------------------

double number_at(const boost::json::value& object, std::string_view name) {
  return object.at(name).to_number<double>();
}

std::string text_at(const boost::json::value& object, std::string_view name) {
  return std::string(object.at(name).as_string());
}

std::string format_millis(double millis) {
  if (millis >= 1'000) {
    return str_format("{:.1f} s", millis / 1e3);
  }
  if (millis >= 100) {
    return str_format("{:.0f} ms", millis);
  }
  return millis >= 10 ? str_format("{:.1f} ms", millis) : str_format("{:.2f} ms", millis);
}

TableRows operation_rows(const boost::json::value& run) {
  TableRows rows = {{"LOAD", "OPERATION", "PER SECOND", "MEDIAN", "P99", "SLOWEST"}};
  for (const boost::json::value& load : run.at("loads").as_array()) {
    for (const boost::json::value& operation : load.at("operations").as_array()) {
      const boost::json::value& latency = operation.at("latency_ms");
      rows.push_back({text_at(load, "name"), text_at(operation, "name"),
                      grouped_digits(number_at(operation, "per_second")),
                      format_millis(number_at(latency, "p50")),
                      format_millis(number_at(latency, "p99")),
                      format_millis(number_at(latency, "max"))});
    }
  }
  return rows;
}

// Returns a table with the rates of each cluster size in one column.
TableRows comparison_rows(const JsonArray& runs) {
  TableRows rows = {{"LOAD", "OPERATIONS PER SECOND"}};
  for (const boost::json::value& run : runs) {
    const size_t nodes = run.at("cluster").at("nodes").as_array().size();
    rows[0].push_back(str_format("{} {}", nodes, nodes == 1 ? "NODE" : "NODES"));
    const TableRows measured = operation_rows(run);
    for (const std::vector<std::string>& cells : std::span(measured).subspan(1)) {
      auto row = std::ranges::find_if(
          rows, [&](const auto& other) { return other[0] == cells[0] && other[1] == cells[1]; });
      if (row == rows.end()) {
        row = rows.insert(row, {cells[0], cells[1]});
      }
      row->resize(rows[0].size() - 1, "-");
      row->push_back(cells[2]);
    }
  }
  for (std::vector<std::string>& row : rows) {
    row.resize(rows[0].size(), "-");
  }
  return rows;
}

// The sentences below the table, which cover all loads of all runs.
class SummaryNotes {
 public:
  void add_run(const boost::json::value& run) {
    for (const boost::json::value& load : run.at("loads").as_array()) {
      add_load(load);
    }
  }

  [[nodiscard]] std::string text() const {
    std::string text;
    if (!has_failed_ && !passed_.empty()) {
      text += cli::wrapped(passed_.size() > 2 ? "All checks passed."
                                              : "Checked: " + join(passed_, "; ") + ".");
    }
    if (errors_ + unknown_outcomes_ == 0) {
      text += "No request failed.\n";
    } else {
      text += str_format("Failed requests: {} without an effect, {} with an unknown outcome.\n",
                         grouped_digits(errors_), grouped_digits(unknown_outcomes_));
    }
    for (const uint64_t node : down_nodes_) {
      text += str_format("Node {} was down for all or part of the run.\n", node);
    }
    if (duplicates_ > 0) {
      text += str_format("Messages that were delivered again: {}.\n", grouped_digits(duplicates_));
    }
    text += str_format("The longest pause was {}", format_millis(longest_pause_ms_));
    if (elections_ > 0) {
      text += str_format(". Groups elected a leader {}", cli::pluralize(elections_, "time"));
    }
    return text + ".\n" + join(notes_, "");
  }

 private:
  void add_load(const boost::json::value& load) {
    const std::string name = text_at(load, "name");
    for (const boost::json::value& check : load.at("checks").as_array()) {
      if (!check.at("passed").as_bool()) {
        has_failed_ = true;
        add_note(str_format("FAILED: {}: {}", name, text_at(check, "text")));
        add_first_error(load);
      } else if (!std::ranges::contains(passed_, text_at(check, "text"))) {
        passed_.push_back(text_at(check, "text"));
      }
    }
    for (const boost::json::value& warning : load.at("warnings").as_array()) {
      add_note(str_format("Warning: {}: {}", name, std::string_view(warning.as_string())));
    }
    errors_ += number_at(load, "errors");
    unknown_outcomes_ += number_at(load, "unknown_outcomes");
    longest_pause_ms_ = std::max(longest_pause_ms_, number_at(load, "longest_pause_ms"));
    elections_ += load.at("elections").as_array().size();
    for (const boost::json::value& node : load.at("down_nodes").as_array()) {
      down_nodes_.insert(node.to_number<uint64_t>());
    }
    if (load.at("counters").as_object().contains("duplicates")) {
      duplicates_ += number_at(load.at("counters"), "duplicates");
    }
  }
  void add_first_error(const boost::json::value& load) {
    if (const std::string error = text_at(load, "first_error"); !error.empty()) {
      add_note("The first error was: " + error);
    }
  }
  void add_note(const std::string& sentence) {
    const std::string note = cli::wrapped(cli::escape_for_terminal(sentence) + ".");
    if (!std::ranges::contains(notes_, note)) {
      notes_.push_back(note);
    }
  }

  std::vector<std::string> passed_;
  std::vector<std::string> notes_;
  std::set<uint64_t> down_nodes_;
  bool has_failed_ = false;
  double errors_ = 0;
  double unknown_outcomes_ = 0;
  double duplicates_ = 0;
  double longest_pause_ms_ = 0;
  uint64_t elections_ = 0;
};

}  // namespace

JsonObject load_to_json(std::string_view name, const WorkloadResult& result,
                        const WorkloadContext& context) {
  TimeSpan span = {result.steps.front().begin, result.steps.front().begin};
  JsonArray operations;
  for (const LoadStats& step : result.steps) {
    span.end = std::max(span.end, step.begin + std::chrono::duration_cast<Time::duration>(
                                                   std::chrono::duration<double>(step.seconds)));
    for (const OperationStats& operation : step.operations) {
      // After Ctrl-C in the warm-up, the only latencies are those of the last requests.
      if (context.is_interrupted() ? operation.count > 0 : operation.latency.count() > 0) {
        operations.push_back(
            operation_to_json(operation, step, seconds_between(span.begin, step.begin)));
      }
    }
  }
  const LoadStats total = total_of(result.steps);
  JsonArray checks;
  for (const LoadCheck& check : total.checks) {
    checks.push_back({{"text", check.text}, {"passed", check.has_passed}});
  }
  JsonObject counters;
  for (const NamedValue& counter : total.counters) {
    counters[counter.name] = rounded_for_json(counter.value);
  }
  JsonObject load = {
      {"name", name},
      {"description", result.description},
      {"settings", result.settings},
      {"seconds", rounded_for_json(seconds_between(span.begin, span.end))},
      {"per_second", rounded_for_json(step_rate(result.steps.front(), result.rate_operations))},
      {"errors", total.errors},
      {"unknown_outcomes", total.unknown_outcomes},
      {"first_error", total.first_error},
      {"longest_pause_ms", rounded_for_json(total.longest_pause_ms)},
      {"counters", std::move(counters)},
      {"checks", std::move(checks)},
      {"warnings", warnings_of(result, context.settings.per_second)},
      {"generator",
       {{"cpu_seconds", rounded_for_json(total.cpu_seconds)},
        {"busy_percent", std::lround(100 * total.busy_share)}}},
      {"elections", context.cluster.elections(span)},
      {"down_nodes", context.cluster.down_nodes(span)},
      {"operations", std::move(operations)},
      {"nodes", context.cluster.resource_usage(span)}};
  load["published"] =
      compare_with_published(load, cli::get_list(context.cluster.description(), "nodes").size(),
                             context.settings.per_second);
  return load;
}

std::string describe_interruption(const JsonArray& runs, double seconds) {
  std::optional<double> last_step_seconds;
  for (const boost::json::value& run : runs) {
    for (const boost::json::value& load : run.at("loads").as_array()) {
      for (const boost::json::value& operation : load.at("operations").as_array()) {
        last_step_seconds = number_at(operation, "seconds");
      }
    }
  }
  if (!last_step_seconds) {
    return "The run was interrupted before anything was measured.";
  }
  if (*last_step_seconds < seconds) {
    return str_format(
        "The run was interrupted, so its last step was measured for only {:.1f} of {} s.",
        *last_step_seconds, seconds);
  }
  return "The run was interrupted, so any later steps were not measured.";
}

std::string left_out_text(const JsonArray& runs) {
  std::vector<std::string> lines;
  for (const boost::json::value& run : runs) {
    for (const boost::json::value& load : run.at("left_out").as_array()) {
      const std::string line = cli::wrapped(cli::escape_for_terminal(
          str_format("Left out {}: {}.", text_at(load, "name"), text_at(load, "reason"))));
      if (!std::ranges::contains(lines, line)) {
        lines.push_back(line);
      }
    }
  }
  return join(lines, "");
}

std::string json_text(const boost::json::value& value) {
  if (value.is_double()) {
    return str_format("{}", value.get_double());
  }
  if (value.is_array()) {
    return "[" + join(value.get_array(), ",", json_text) + "]";
  }
  if (!value.is_object()) {
    return boost::json::serialize(value);
  }
  const auto member_text = [](const boost::json::key_value_pair& member) {
    return boost::json::serialize(member.key()) + ":" + json_text(member.value());
  };
  return "{" + join(value.get_object(), ",", member_text) + "}";
}

std::string summary_text(const JsonObject& results) {
  const JsonArray& runs = cli::get_list(results, "runs");
  SummaryNotes notes;
  for (const boost::json::value& run : runs) {
    notes.add_run(run);
  }
  const TableRows rows = runs.size() == 1 ? operation_rows(runs.front()) : comparison_rows(runs);
  std::string text = rows.size() > 1 ? "\n" + cli::table(rows, 2) + "\n" : "\n";
  if (cli::get_flag(results, "interrupted")) {
    text += cli::wrapped(cli::get_bytes(results, "interruption"));
  }
  return text + notes.text() + left_out_text(runs);
}

// The data is inside a script element, which a '<' in an error message could end.
std::string report_html(const JsonObject& results) {
  constexpr std::string_view kPlaceholder = "<!-- results -->";
  std::string page(kReportPage);
  return page.replace(page.find(kPlaceholder), kPlaceholder.size(),
                      join(split(json_text(results), '<'), "\\u003c"));
}

std::string grouped_digits(double value) {
  std::string digits = std::to_string(std::llround(value));
  for (size_t at = digits.size(); at > 3; at -= 3) {
    digits.insert(at - 3, ",");
  }
  return digits;
}

}  // namespace quorate::bench
