// SPDX-License-Identifier: Apache-2.0
#include "bench/common/report.h"

#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <limits>
#include <sstream>

#include "base/format.h"

namespace quorate::bench {

void fail(std::string_view reason) {
  constexpr size_t kShownBytesMax = 600;
  std::fflush(stdout);
  std::fprintf(stderr, "bench: FAILED: %s\n",
               std::string(reason.substr(0, kShownBytesMax)).c_str());
  std::_Exit(1);
}

void require(bool condition, std::string_view message) {
  if (!condition) {
    fail(message);
  }
}

WorkloadEvidence::WorkloadEvidence(std::string_view description, uint64_t found, uint64_t expected)
    : text_(std::to_string(found) + " " + std::string(description)) {
  require(expected > 0, "nothing to verify: the workload produced 0 " + std::string(description));
  require(found == expected, str_format("{}, but {} were expected", text_, expected));
}

namespace {

std::string quoted(const std::string& text) {
  std::string out = "\"";
  for (const char c : text) {
    if (c == '"' || c == '\\') {
      out += '\\';
    }
    if (static_cast<unsigned char>(c) >= 0x20) {
      out += c;
    }
  }
  return out + "\"";
}

std::string format_number(double value) {
  char text[64];
  if (!std::isfinite(value)) {
    return "null";
  }
  std::snprintf(text, sizeof(text), std::fabs(value) >= 1000 ? "%.0f" : "%.4g", value);
  return text;
}

std::string processor_model() {
  std::ifstream info("/proc/cpuinfo");
  for (std::string line; std::getline(info, line);) {
    if (line.starts_with("model name")) {
      return line.substr(line.find(':') + 2);
    }
  }
  return "unknown";
}

std::string json_of(const std::vector<std::pair<std::string, double>>& metrics) {
  std::string out;
  for (const auto& [name, value] : metrics) {
    if (!out.empty()) {
      out += ", ";
    }
    out += quoted(name) + ": " + format_number(value);
  }
  return "{" + out + "}";
}

// Returns the sum, in CPU seconds, of the machine's idle time and the time used by this process and
// its exited children. All remaining CPU time went to other programs, kernel threads or the
// hypervisor.
double idle_plus_bench_cpu_seconds() {
  std::ifstream stat("/proc/stat");
  std::string skipped;
  double idle = 0;
  double iowait = 0;
  stat >> skipped >> skipped >> skipped >> skipped >> idle >> iowait;
  double seconds = (idle + iowait) / static_cast<double>(sysconf(_SC_CLK_TCK));
  while (waitpid(-1, nullptr, WNOHANG) > 0) {
  }
  for (const auto usage_target : {RUSAGE_SELF, RUSAGE_CHILDREN}) {
    rusage usage{};
    getrusage(usage_target, &usage);
    seconds += static_cast<double>(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) +
               static_cast<double>(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1e6;
  }
  return seconds;
}

// Calls `run`, and reports the share of the processors that other programs used meanwhile.
void measure_background_load(Report& report, const std::function<void()>& run) {
  constexpr double kBusyPercent = 10;  // kernel threads take a few per cent for the bench's own I/O
  prctl(PR_SET_CHILD_SUBREAPER, 1);    // the children of a killed server count as our own
  const Time::time_point begin = Time::now();
  const double before = idle_plus_bench_cpu_seconds();
  run();
  const double capacity =
      seconds_between(begin, Time::now()) * static_cast<double>(sysconf(_SC_NPROCESSORS_ONLN));
  const double percent =
      std::max(0.0, 100 * (1 - (idle_plus_bench_cpu_seconds() - before) / capacity));
  report.add_property("other_load_percent", format_number(std::round(percent)));
  if (percent > kBusyPercent) {
    std::printf("WARNING: the machine was busy with other programs, which distorts the results\n");
  }
}

}  // namespace

bool Arguments::wants(std::string_view id) const {
  std::istringstream prefixes(only_ids);
  for (std::string prefix; std::getline(prefixes, prefix, ',');) {
    if (id.starts_with(prefix) || prefix.starts_with(id)) {
      return true;
    }
  }
  return only_ids.empty();
}

double median(std::vector<double> values) {
  if (values.empty()) {
    return 0;
  }
  std::ranges::sort(values);
  return values[values.size() / 2];
}

double micros_since(Time::time_point begin) {
  return std::chrono::duration<double, std::micro>(Time::now() - begin).count();
}

uint64_t nanos_between(Time::time_point begin, Time::time_point end) {
  if (end < begin) {
    return 0;
  }
  return static_cast<uint64_t>(std::chrono::nanoseconds(end - begin).count());
}

double seconds_between(Time::time_point begin, Time::time_point end) {
  return static_cast<double>(nanos_between(begin, end)) / 1e9;
}

double quantile_millis(const Histogram& latency, uint32_t ppm) {
  return static_cast<double>(latency.quantile(ppm)) / 1e6;
}

double mean_millis(const Histogram& latency) { return static_cast<double>(latency.mean()) / 1e6; }

void Report::add_property(const std::string& name, const std::string& value) {
  properties_.emplace_back(name, value);
  std::printf("  %-24s %s\n", name.c_str(), value.c_str());
}

void Report::print_header() const {
  std::printf("\n%-28s %14s %-10s %14s  %-4s %s\n", "id", "value", "unit", "bar", "ok", "what");
}

void Report::add(ReportRow row, const WorkloadEvidence& evidence) {
  require(std::isfinite(row.value), str_format("the row {} has no value", row.id));
  row.evidence = evidence.text();
  const bool has_target = std::isfinite(row.target);
  const char* sign = "";
  const char* verdict = "";
  if (has_target) {
    sign = row.better == BetterDirection::kHigher ? ">=" : "<=";
    verdict = row.ok() ? "yes" : "NO";
  }
  std::printf("%-28s %14s %-10s %3s %10s  %-4s %s%s%s; checked: %s\n", row.id.c_str(),
              format_number(row.value).c_str(), row.unit.c_str(), sign,
              has_target ? format_number(row.target).c_str() : "none", verdict,
              row.description.c_str(), row.note.empty() ? "" : "; ", row.note.c_str(),
              row.evidence.c_str());
  std::fflush(stdout);
  const auto now = std::chrono::steady_clock::now();
  char elapsed[32];
  std::snprintf(elapsed, sizeof(elapsed), " %.1f",
                std::chrono::duration<double>(now - last_row_at_).count());
  last_row_at_ = now;
  row_timings_ += " " + row.id + elapsed;
  rows_.push_back(std::move(row));
}

void Report::add_values(const std::string& prefix, const std::string& description,
                        const std::vector<NamedValue>& values, const WorkloadEvidence& evidence) {
  for (const NamedValue& value : values) {
    const bool is_rate = value.unit[0] == '/';
    add({prefix + "_" + value.name, description, value.value, value.unit, HUGE_VAL,
         is_rate ? BetterDirection::kHigher : BetterDirection::kLower, ""},
        evidence);
  }
}

void Report::skip(std::string id, std::string description, std::string reason) {
  std::printf("%-28s %14s %-10s %3s %10s  %-4s %s; skipped: %s\n", id.c_str(), "-", "", "", "", "",
              description.c_str(), reason.c_str());
  ReportRow row;
  row.id = std::move(id);
  row.description = std::move(description);
  row.value = row.target = std::numeric_limits<double>::quiet_NaN();
  row.note = "skipped: " + reason;
  rows_.push_back(std::move(row));
}

void Report::print_timings() const {
  const std::chrono::duration<double> elapsed = std::chrono::steady_clock::now() - begin_;
  std::printf("\ntook %.1f s:%s\n", elapsed.count(), row_timings_.c_str());
}

std::string Report::to_json() const {
  std::string out = "{\"bench\": " + quoted(name_) + ", \"machine\": {";
  for (size_t i = 0; i < properties_.size(); ++i) {
    if (i != 0) {
      out += ", ";
    }
    out += quoted(properties_[i].first) + ": " + quoted(properties_[i].second);
  }
  out += "}, \"rows\": [";
  for (size_t i = 0; i < rows_.size(); ++i) {
    const ReportRow& row = rows_[i];
    const char* verdict = "null";
    if (std::isfinite(row.target)) {
      verdict = row.ok() ? "true" : "false";
    }
    out += (i == 0 ? "\n" : ",\n");
    out += "  {\"id\": " + quoted(row.id) + ", \"what\": " + quoted(row.description) +
           ", \"value\": " + format_number(row.value) + ", \"unit\": " + quoted(row.unit) +
           ", \"bar\": " + format_number(row.target) + ", \"better\": " +
           (row.better == BetterDirection::kHigher ? "\"higher\"" : "\"lower\"") +
           ", \"ok\": " + verdict + ", \"note\": " + quoted(row.note) +
           ", \"proof\": " + quoted(row.evidence) + ", \"figures\": " + json_of(row.metrics) + "}";
  }
  return out + "\n]}\n";
}

bool Report::write_json(const std::string& path) const {
  std::ofstream file(path);
  file << to_json();
  return static_cast<bool>(file.flush());
}

void raise_open_file_limit() {
  rlimit files = {};
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
    files.rlim_cur = files.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &files);
  }
}

HostFacts read_host_facts() {
  utsname name{};
  uname(&name);
  const auto pages = static_cast<double>(sysconf(_SC_PHYS_PAGES));
  return {name.nodename, processor_model(), sysconf(_SC_NPROCESSORS_ONLN),
          pages * static_cast<double>(sysconf(_SC_PAGE_SIZE)) / (1 << 30),
          std::string(name.sysname) + " " + name.release};
}

void describe_machine(Report& report) {
  const HostFacts host = read_host_facts();
  report.add_property("processor", host.cpu_model);
  report.add_property("cores", std::to_string(host.cores));
  report.add_property("memory_gib", format_number(host.memory_gib));
  report.add_property("kernel", host.kernel);
}

int run_bench(const Arguments& arguments, const char* description,
              const std::function<void(Report& report, const std::string& directory)>& run) {
  namespace fs = std::filesystem;
  const fs::path root =
      arguments.directory.empty() ? fs::path("bench-data") : fs::path(arguments.directory);
  const fs::path directory = fs::absolute(root) / (arguments.name + "-" + std::to_string(getpid()));
  fs::create_directories(directory);
  Report report(arguments.name);
  std::printf("bench %s: %s\n", arguments.name.c_str(), description);
  describe_machine(report);
  report.add_property("size",
                      arguments.by_mode("full", "quick", "smallest: results are meaningless"));
  report.add_property("directory", directory.string());
  raise_open_file_limit();
  measure_background_load(report, [&] { run(report, directory.string()); });
  fs::remove_all(directory);
  report.print_timings();
  if (report.rows().empty()) {
    std::fprintf(stderr, "bench %s: no measurement has an ID that begins with '%s'\n",
                 arguments.name.c_str(), arguments.only_ids.c_str());
    return 2;
  }
  if (!arguments.json_path.empty() && !report.write_json(arguments.json_path)) {
    std::fprintf(stderr, "bench: cannot write %s\n", arguments.json_path.c_str());
    return 1;
  }
  return 0;
}

}  // namespace quorate::bench
