// SPDX-License-Identifier: Apache-2.0
#include <algorithm>
#include <array>
#include <set>

#include "programs/runner/plan/result.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

constexpr int64_t kWidth = 1'000;  // of the timeline, in its own units
constexpr int64_t kRow = 22;
constexpr size_t kSlowestMax = 20;
// The clocks of a cluster are not exact: boxes of one slot may seem to overlap a little.
constexpr Duration kOverlapMax = Duration::millis(20);

constexpr std::string_view kStyle = R"(
:root { color-scheme: light dark; --line: #8884; --pass: #2da44e; --fail: #cf222e; --skip: #9a9a9a;
        --flaky: #d4a017; }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 72rem; margin: 2rem auto;
       padding: 0 1rem; }
h1 { font-size: 1.4rem; } h2 { font-size: 1.1rem; margin-top: 2rem; }
code, pre, td.name { font-family: ui-monospace, monospace; font-size: 13px; }
pre { overflow: auto; max-height: 30rem; padding: .7rem; border: 1px solid var(--line); }
td { padding: .15rem .8rem .15rem 0; vertical-align: top; }
td.name { word-break: break-all; } td.time { text-align: right; white-space: nowrap; }
svg { width: 100%; border: 1px solid var(--line); }
.passed { fill: var(--pass); } .failed { fill: var(--fail); } .skipped { fill: var(--skip); }
.flaky { fill: var(--flaky); } rect:hover { opacity: .6; }
summary { cursor: pointer; } .facts { opacity: .7; } .worker { margin: .6rem 0 .1rem; }
)";

std::string_view class_of(const Attempt& attempt, const Record& record) {
  if (is_failure(attempt.report.outcome)) {
    return record.is_flaky() ? "flaky" : "failed";
  }
  return attempt.report.outcome == Outcome::kSkipped ? "skipped" : "passed";
}

struct Box {
  const Record* record;
  const Attempt* attempt;
  uint32_t row;
};

// Returns what one machine ran, in the order in which it began. A box keeps the row of its slot if
// that is free. A cluster does not tell the slots of attempts that were repeated.
std::vector<Box> boxes_of(const std::string& worker, const std::vector<Record>& records) {
  std::vector<Box> boxes;
  for (const Record& record : records) {
    for (const Attempt& attempt : record.attempts) {
      if (attempt.started != Instant() && attempt.worker == worker) {
        boxes.push_back({&record, &attempt, attempt.slot});
      }
    }
  }
  std::stable_sort(boxes.begin(), boxes.end(), [](const Box& a, const Box& b) {
    return a.attempt->started < b.attempt->started;
  });
  std::vector<Instant> free_at;  // by row
  for (Box& box : boxes) {
    free_at.resize(std::max<size_t>(free_at.size(), box.row + 1));
    const auto is_free = [&](Instant end) { return end <= box.attempt->started + kOverlapMax; };
    if (!is_free(free_at[box.row])) {
      const auto free = std::find_if(free_at.begin(), free_at.end(), is_free);
      box.row = static_cast<uint32_t>(free - free_at.begin());
      free_at.resize(std::max<size_t>(free_at.size(), box.row + 1));
    }
    free_at[box.row] = box.attempt->started + box.attempt->report.duration;
  }
  return boxes;
}

// One row per slot, one box per attempt.
std::string timeline_of(const std::string& worker, const RunFacts& facts,
                        const std::vector<Record>& records) {
  const int64_t whole = std::max<int64_t>(1, facts.duration.micros());
  uint32_t rows = 1;
  std::string text;
  for (const Box& box : boxes_of(worker, records)) {
    const Attempt& attempt = *box.attempt;
    rows = std::max(rows, box.row + 1);
    const int64_t x = std::max<int64_t>(0, (attempt.started - facts.began).micros()) * kWidth;
    const int64_t width = attempt.report.duration.micros() * kWidth;
    // Tenths, so that short tests are not all of the same width.
    const int64_t tenths = std::max<int64_t>(2, width * 10 / whole);
    text += "<rect class=\"" + std::string(class_of(attempt, *box.record)) + "\" x=\"" +
            std::to_string(x / whole) + "." + std::to_string(x * 10 / whole % 10) + "\" y=\"" +
            std::to_string(box.row * kRow + 2) + "\" width=\"" + std::to_string(tenths / 10) + "." +
            std::to_string(tenths % 10) + "\" height=\"" + std::to_string(kRow - 4) + "\"><title>" +
            escaped(box.record->name) + ": " + in_words(attempt.report.duration) +
            "</title></rect>\n";
  }
  return "<svg viewBox=\"0 0 " + std::to_string(kWidth) + " " + std::to_string(rows * kRow) +
         "\" preserveAspectRatio=\"none\" style=\"height:" + std::to_string(rows * kRow) +
         "px\">\n" + text + "</svg>\n";
}

std::string timeline(const RunFacts& facts, const std::vector<Record>& records) {
  std::set<std::string> workers;
  for (const Record& record : records) {
    for (const Attempt& attempt : record.attempts) {
      if (attempt.started != Instant()) {  // otherwise it was refused before it began
        workers.insert(attempt.worker);
      }
    }
  }
  std::string text;
  for (const std::string& worker : workers) {
    text += (worker.empty() ? "" : "<p class=\"worker\">" + escaped(worker) + "</p>\n") +
            timeline_of(worker, facts, records);
  }
  return text;
}

std::string failures(const std::vector<Record>& records) {
  std::string text;
  for (const Record& record : records) {
    if (!record.has_failed() && !record.is_flaky()) {
      continue;
    }
    const Report& report = record.has_failed() ? record.report() : record.attempts.front().report;
    text += "<details><summary><code>" + escaped(record.name) + "</code> " +
            std::string(record.is_flaky() ? "flaky" : name_of(report.outcome)) + ": " +
            escaped(report.message) + "</summary><pre>" +
            escaped(report.output.empty() ? report.detail : report.output) + "</pre></details>\n";
  }
  return text.empty() ? "" : "<h2>Failed and flaky</h2>\n" + text;
}

std::string slowest(const std::vector<Record>& records) {
  std::vector<const Record*> order;
  for (const Record& record : records) {
    if (record.is_done) {
      order.push_back(&record);
    }
  }
  std::stable_sort(order.begin(), order.end(), [](const Record* a, const Record* b) {
    return a->report().duration > b->report().duration;
  });
  order.resize(std::min(order.size(), kSlowestMax));
  std::string text = "<h2>Slowest</h2>\n<table>\n";
  for (const Record* record : order) {
    text += "<tr><td class=\"time\">" + in_words(record->report().duration) +
            "</td><td class=\"name\">" + escaped(record->name) + "</td></tr>\n";
  }
  return text + "</table>\n";
}

std::string counts_of(const std::vector<Record>& records) {
  std::array<size_t, kOutcomes> counts = {};
  size_t left = 0;
  for (const Record& record : records) {
    if (record.is_done) {
      ++counts[static_cast<size_t>(record.report().outcome)];
    } else {
      ++left;
    }
  }
  std::string text;
  for (size_t at = kOutcomes; at > 0; --at) {
    if (counts[at - 1] > 0) {
      text += (text.empty() ? "" : ", ") + in_words(counts[at - 1]) + " " +
              std::string(name_of(static_cast<Outcome>(at - 1)));
    }
  }
  return text + (left > 0 ? ", " + in_words(left) + " not run" : "");
}

}  // namespace

std::string html_page(const RunFacts& facts, const std::vector<Record>& records) {
  return "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n<title>" +
         escaped(facts.command) + "</title>\n<style>" + std::string(kStyle) +
         "</style></head><body>\n<h1>" + counts_of(records) + "</h1>\n<p class=\"facts\"><code>" +
         escaped(facts.command) + "</code> on " + escaped(facts.machine) + ", " +
         escaped(facts.date) + ", " + in_words(facts.slots, "slot") + ", " +
         in_words(facts.duration) + "</p>\n<h2>Timeline</h2>\n" + timeline(facts, records) +
         failures(records) + slowest(records) + "</body></html>\n";
}

}  // namespace quorate::runner
