// SPDX-License-Identifier: Apache-2.0
#include "bench/common/report.h"

#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <limits>
#include <set>
#include <sstream>

namespace quorate::bench {

void fail(std::string_view why) {
  constexpr size_t kShownBytesMax = 600;
  std::fflush(stdout);
  std::fprintf(stderr, "bench: FAILED: %s\n", std::string(why.substr(0, kShownBytesMax)).c_str());
  std::_Exit(1);
}

void require(bool holds, std::string_view otherwise) {
  if (!holds) {
    fail(otherwise);
  }
}

Proof::Proof(std::string_view what, uint64_t found, uint64_t expected)
    : text_(std::to_string(found) + " " + std::string(what)) {
  require(expected > 0, "the load did nothing: it expects no " + std::string(what));
  require(found == expected, text_ + ", but " + std::to_string(expected) + " were expected");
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

std::string number(double value) {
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

// Raises the limit on open files to its maximum, because some benches open 10,000 connections.
void allow_many_files() {
  rlimit files = {};
  if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
    files.rlim_cur = files.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &files);
  }
}

std::string json_of(const std::vector<std::pair<std::string, double>>& metrics) {
  std::string out;
  for (const auto& [name, value] : metrics) {
    out += (out.empty() ? "" : ", ") + quoted(name) + ": " + number(value);
  }
  return "{" + out + "}";
}

}  // namespace

bool Arguments::wants(std::string_view id) const {
  std::istringstream prefixes(only);
  for (std::string prefix; std::getline(prefixes, prefix, ',');) {
    if (id.starts_with(prefix) || prefix.starts_with(id)) {
      return true;
    }
  }
  return only.empty();
}

double median(std::vector<double> values) {
  if (values.empty()) {
    return 0;
  }
  std::sort(values.begin(), values.end());
  return values[values.size() / 2];
}

double micros_since(Time::time_point begin) {
  return std::chrono::duration<double, std::micro>(Time::now() - begin).count();
}

uint64_t nanos_between(Time::time_point begin, Time::time_point end) {
  return end < begin ? 0 : static_cast<uint64_t>(std::chrono::nanoseconds(end - begin).count());
}

double seconds_between(Time::time_point begin, Time::time_point end) {
  return static_cast<double>(nanos_between(begin, end)) / 1e9;
}

double millis_at(const Histogram& took, uint32_t ppm) {
  return static_cast<double>(took.quantile(ppm)) / 1e6;
}

void Report::fact(const std::string& name, const std::string& value) {
  facts_.emplace_back(name, value);
  std::printf("  %-24s %s\n", name.c_str(), value.c_str());
}

void Report::header() const {
  std::printf("\n%-18s %14s %-10s %14s  %-4s %s\n", "id", "value", "unit", "bar", "ok", "what");
}

void Report::add(Row row, const Proof& proof) {
  require(std::isfinite(row.value), "the row " + row.id + " has no value");
  row.proof = proof.text();
  const bool barred = std::isfinite(row.bar);
  const char* sign = !barred ? "" : row.better == Better::kHigher ? ">=" : "<=";
  std::printf("%-18s %14s %-10s %3s %10s  %-4s %s%s%s; checked: %s\n", row.id.c_str(),
              number(row.value).c_str(), row.unit.c_str(), sign,
              barred ? number(row.bar).c_str() : "none", row.ok() ? "yes" : "NO", row.what.c_str(),
              row.note.empty() ? "" : "; ", row.note.c_str(), row.proof.c_str());
  std::fflush(stdout);
  const auto now = std::chrono::steady_clock::now();
  char took[32];
  std::snprintf(took, sizeof(took), " %.1f", std::chrono::duration<double>(now - last_).count());
  last_ = now;
  times_ += " " + row.id + took;
  rows_.push_back(std::move(row));
}

void Report::skip(std::string id, std::string what, std::string why) {
  std::printf("%-18s %14s %-10s %3s %10s  %-4s %s; skipped: %s\n", id.c_str(), "-", "", "", "", "",
              what.c_str(), why.c_str());
  Row row;
  row.id = std::move(id);
  row.what = std::move(what);
  row.value = row.bar = std::numeric_limits<double>::quiet_NaN();
  row.note = "skipped: " + why;
  rows_.push_back(std::move(row));
}

void Report::tell_times() const {
  const std::chrono::duration<double> took = std::chrono::steady_clock::now() - begin_;
  std::printf("\ntook %.1f s:%s\n", took.count(), times_.c_str());
}

std::string Report::to_json() const {
  std::string out = "{\"bench\": " + quoted(name_) + ", \"machine\": {";
  for (size_t i = 0; i < facts_.size(); ++i) {
    out += (i == 0 ? "" : ", ") + quoted(facts_[i].first) + ": " + quoted(facts_[i].second);
  }
  out += "}, \"rows\": [";
  for (size_t i = 0; i < rows_.size(); ++i) {
    const Row& row = rows_[i];
    out += (i == 0 ? "\n" : ",\n");
    out += "  {\"id\": " + quoted(row.id) + ", \"what\": " + quoted(row.what) +
           ", \"value\": " + number(row.value) + ", \"unit\": " + quoted(row.unit) +
           ", \"bar\": " + number(row.bar) +
           ", \"better\": " + (row.better == Better::kHigher ? "\"higher\"" : "\"lower\"") +
           ", \"ok\": " +
           (row.proof.empty() ? "null"
            : row.ok()        ? "true"
                              : "false") +
           ", \"note\": " + quoted(row.note) + ", \"proof\": " + quoted(row.proof) +
           ", \"figures\": " + json_of(row.metrics) + "}";
  }
  return out + "\n]}\n";
}

bool Report::write_json(const std::string& path) const {
  std::ofstream file(path);
  file << to_json();
  return static_cast<bool>(file.flush());
}

void describe_machine(Report& report) {
  utsname name{};
  uname(&name);
  report.fact("processor", processor_model());
  report.fact("cores", std::to_string(sysconf(_SC_NPROCESSORS_ONLN)));
  const double pages = static_cast<double>(sysconf(_SC_PHYS_PAGES));
  report.fact("memory_gib",
              number(pages * static_cast<double>(sysconf(_SC_PAGE_SIZE)) / (1 << 30)));
  report.fact("kernel", std::string(name.sysname) + " " + name.release);
}

int run_bench(const Arguments& arguments, const char* about,
              const std::function<void(Report& report, const std::string& directory)>& run) {
  namespace fs = std::filesystem;
  const fs::path root =
      arguments.directory.empty() ? fs::path("bench-data") : fs::path(arguments.directory);
  const fs::path directory = fs::absolute(root) / (arguments.name + "-" + std::to_string(getpid()));
  fs::create_directories(directory);
  Report report(arguments.name);
  std::printf("bench %s: %s\n", arguments.name.c_str(), about);
  describe_machine(report);
  report.fact("size", arguments.sized("full", "quick", "smallest: the figures mean nothing"));
  report.fact("directory", directory.string());
  allow_many_files();
  run(report, directory.string());
  fs::remove_all(directory);
  report.tell_times();
  if (report.rows().empty()) {
    std::fprintf(stderr, "bench %s: no row begins with '%s'\n", arguments.name.c_str(),
                 arguments.only.c_str());
    return 2;
  }
  if (!arguments.json.empty() && !report.write_json(arguments.json)) {
    std::fprintf(stderr, "bench: cannot write %s\n", arguments.json.c_str());
    return 1;
  }
  return 0;
}

namespace {

constexpr double kPlotWidth = 1'000;
constexpr double kPlotHeight = 260;
constexpr double kTextHeight = 40;
constexpr double kGap = 0.25;  // the share of each group's width that is left empty

constexpr const char* kStyle = R"(
:root { color-scheme: light dark; --line: #8884; --theirs: #9a9a9a; --ours: #2f6fde; }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 64rem; margin: 2rem auto; padding: 0 1rem; }
h1 { font-size: 1.4rem; } h2 { font-size: 1.1rem; margin-top: 2.5rem; }
table { border-collapse: collapse; } .facts { opacity: .7; }
th, td { padding: .2rem .9rem .2rem 0; text-align: right; border-bottom: 1px solid var(--line); }
th:first-child, td:first-child { text-align: left; }
svg { width: 100%; margin-top: 1rem; } text { font-size: 13px; fill: currentColor; }
.theirs { fill: var(--theirs); } .ours { fill: var(--ours); } .axis { stroke: var(--line); }
)";

std::string format_value(double value) {
  if (value == 0) {
    return "-";
  }
  char text[32];
  std::snprintf(text, sizeof(text), value >= 100 ? "%.0f" : value >= 10 ? "%.1f" : "%.2f", value);
  std::string digits = text;
  for (size_t at = std::min(digits.find('.'), digits.size()); at > 3; at -= 3) {
    digits.insert(at - 3, ",");
  }
  return digits;
}

std::string escaped(const std::string& text) {
  std::string out;
  for (const char c : text) {
    out += c == '<' ? "&lt;" : c == '&' ? "&amp;" : std::string(1, c);
  }
  return out;
}

std::set<uint32_t> sizes_of(const Comparison& table) {
  std::set<uint32_t> sizes;
  for (const Comparison::Line& line : table.lines) {
    for (const auto& [nodes, cell] : line.cells) {
      sizes.insert(nodes);
    }
  }
  return sizes;
}

std::string column_text(const Comparison& table, uint32_t column) {
  const std::string nodes = column == 1 ? "node" : "nodes";
  return std::to_string(column) + " " + (table.column_unit.empty() ? nodes : table.column_unit);
}

Cell cell_of(const Comparison::Line& line, uint32_t nodes) {
  const auto found = line.cells.find(nodes);
  return found == line.cells.end() ? Cell() : found->second;
}

// Draws one group of bars per line, and one pair of bars per column. The scale is logarithmic,
// because the values of a table can differ by a factor of thousands.
std::string plot_of(const Comparison& table) {
  double min = HUGE_VAL;
  double max = 0;
  for (const Comparison::Line& line : table.lines) {
    for (const auto& [nodes, cell] : line.cells) {
      for (const double value : {cell.published, cell.measured}) {
        min = value > 0 ? std::min(min, value) : min;
        max = std::max(max, value);
      }
    }
  }
  if (max == 0) {
    return "";
  }
  const double floor = std::floor(std::log10(min)) - 0.1;
  const double scale = kPlotHeight / (std::log10(max) + 0.1 - floor);
  const std::set<uint32_t> sizes = sizes_of(table);
  const double group = kPlotWidth / static_cast<double>(table.lines.size());
  const double bar = group * (1 - kGap) / static_cast<double>(2 * sizes.size());
  std::string bars;
  char text[400];
  for (size_t at = 0; at < table.lines.size(); ++at) {
    const Comparison::Line& line = table.lines[at];
    double x = group * static_cast<double>(at);
    std::snprintf(text, sizeof(text), "<text x=\"%.1f\" y=\"%.0f\">%s</text>\n", x,
                  kPlotHeight + kTextHeight / 2, escaped(line.what).c_str());
    bars += text;
    for (const uint32_t nodes : sizes) {
      const Cell cell = cell_of(line, nodes);
      for (const auto& [value, name] :
           {std::pair(cell.published, "theirs"), std::pair(cell.measured, "ours")}) {
        const double height = value > 0 ? (std::log10(value) - floor) * scale : 0;
        std::snprintf(text, sizeof(text),
                      "<rect class=\"%s\" x=\"%.1f\" y=\"%.1f\" width=\"%.1f\" height=\"%.1f\">"
                      "<title>%s, %s: %s %s</title></rect>\n",
                      name, x, kPlotHeight - height, bar * 0.9, height,
                      name[0] == 't' ? "published" : "measured", column_text(table, nodes).c_str(),
                      format_value(value).c_str(), escaped(table.unit).c_str());
        bars += text;
        x += bar;
      }
    }
  }
  std::snprintf(text, sizeof(text),
                "<svg viewBox=\"0 0 %.0f %.0f\">\n<line class=\"axis\" x1=\"0\" "
                "x2=\"%.0f\" y1=\"%.0f\" y2=\"%.0f\"/>\n",
                kPlotWidth, kPlotHeight + kTextHeight, kPlotWidth, kPlotHeight, kPlotHeight);
  return text + bars + "</svg>\n";
}

std::string table_of(const Comparison& table) {
  const std::set<uint32_t> sizes = sizes_of(table);
  std::string head = "<table>\n<tr><th></th>";
  std::string second = "<tr><th></th>";
  for (const uint32_t nodes : sizes) {
    head += "<th colspan=\"2\">" + column_text(table, nodes) + "</th>";
    second += "<th>published</th><th>measured</th>";
  }
  std::string text = head + "</tr>\n" + second + "</tr>\n";
  for (const Comparison::Line& line : table.lines) {
    text += "<tr><td>" + escaped(line.what) + "</td>";
    for (const uint32_t nodes : sizes) {
      const Cell cell = cell_of(line, nodes);
      text += "<td>" + format_value(cell.published) + "</td><td>" + format_value(cell.measured) +
              "</td>";
    }
    text += "</tr>\n";
  }
  return text + "</table>\n";
}

std::string text_of(const Comparison& table) {
  const std::set<uint32_t> sizes = sizes_of(table);
  char text[160];
  std::snprintf(text, sizeof(text), "\n%-34s", (table.title + ", " + table.unit).c_str());
  std::string out = text;
  std::string second(34, ' ');
  for (const uint32_t nodes : sizes) {
    std::snprintf(text, sizeof(text), " %21s", column_text(table, nodes).c_str());
    out += text;
    second += "  published  measured";
  }
  out += "\n" + second + "\n";
  for (const Comparison::Line& line : table.lines) {
    std::snprintf(text, sizeof(text), "  %-32s", line.what.c_str());
    out += text;
    for (const uint32_t nodes : sizes) {
      const Cell cell = cell_of(line, nodes);
      std::snprintf(text, sizeof(text), " %10s %9s", format_value(cell.published).c_str(),
                    format_value(cell.measured).c_str());
      out += text;
    }
    out += "\n";
  }
  return out;
}

std::string page_of(const std::string& title, const std::vector<Comparison>& tables,
                    const std::vector<std::pair<std::string, std::string>>& facts) {
  std::string text =
      "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n"
      "<title>" +
      title + "</title>\n<style>" + kStyle + "</style></head><body>\n<h1>" + title +
      "</h1>\n<p>Grey: published, by another system on its own machines. Blue: measured, with all "
      "nodes and the load on one machine, each write synced by a majority. The plots have "
      "logarithmic scales.</p>\n<p class=\"facts\">";
  for (const auto& [name, value] : facts) {
    text += escaped(name + ": " + value) + "<br>\n";
  }
  text += "</p>\n";
  for (const Comparison& table : tables) {
    text += "<h2>" + escaped(table.title + ", " + table.unit) + "</h2>\n" + table_of(table) +
            plot_of(table);
  }
  return text + "</body></html>\n";
}

}  // namespace

int run_comparison(
    const Arguments& arguments, const Comparing& comparing,
    const std::function<std::vector<Comparison>(Report& report, const std::string& directory)>&
        run) {
  return run_bench(arguments, comparing.about, [&](Report& report, const std::string& directory) {
    report.header();
    const std::vector<Comparison> tables = run(report, directory);
    for (const Comparison& table : tables) {
      std::cout << text_of(table);
    }
    if (!arguments.html.empty()) {
      std::ofstream page(arguments.html);
      page << page_of(comparing.title + std::string(": published and measured"), tables,
                      report.facts());
      require(static_cast<bool>(page.flush()), "cannot write " + arguments.html);
    }
  });
}

}  // namespace quorate::bench
