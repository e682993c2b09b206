// SPDX-License-Identifier: Apache-2.0
// quorate stream status, quorate stream workers: how jobs do, and who runs them.
#include <vector>

#include "cli/table.h"
#include "cli/typed.h"
#include "service/stream/api/cli.h"
#include "service/stream/job_verbs.h"

namespace quorate::cli {

namespace jobs = service::stream;
using std::to_string;

namespace {

// A source that has ended has the event time "never".
bool is_known(Stamp event_time) { return event_time != Stamp() && event_time != Stamp::never(); }

using ReceivedJob = Received<jobs::JobDetails>;

std::string listed(const std::vector<uint64_t>& numbers, std::string_view unit = {}) {
  std::string text;
  for (const uint64_t number : numbers) {
    text += (text.empty() ? "" : ", ") + to_string(number) + std::string(unit);
  }
  return text;
}

// An error in a script has several lines: what is wrong, the line of the script, and a caret.
std::string shown_lines(std::string_view text) {
  std::string lines;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    lines += shown(text.substr(0, end)) + "\n";
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return lines;
}

std::string describe_progress(const ReceivedJob& job) {
  const jobs::Progress& progress = job.progress;
  const jobs::Load& load = progress.load;
  const bool runs = job.course.state == jobs::JobState::kRunning;  // otherwise some figures are old
  std::string text = "read " + to_string(progress.rows) + " rows" +
                     (runs ? ", " + to_string(progress.rows_per_second) + " per second; " +
                                 to_string(load.lag) + " wait in the sources\n"
                           : "\n");
  if (load.late + load.skipped > 0) {
    text += "in no result: rows that were late or have no time: " + to_string(load.late) +
            ", lines that could not be read: " + to_string(load.skipped) + "\n";
  }
  if (runs && is_known(progress.event_time)) {
    text += "event time is " + shown_span(job.age_of(progress.event_time)) + " behind the clock" +
            (load.slowest.empty() ? "" : ", because of " + shown(load.slowest)) + "\n";
  }
  if (progress.checkpoint_at != Stamp()) {
    text += "checkpoint " + to_string(progress.checkpoint) + " was complete " +
            shown_span(job.age_of(progress.checkpoint_at)) +
            " ago: " + to_string(progress.state_bytes) + " bytes\n";
  }
  return text + (job.savepoints.empty() ? "" : "savepoints: " + listed(job.savepoints) + "\n");
}

std::string describe_steps(const jobs::Report& report) {
  std::vector<std::vector<std::string>> rows = {
      {"STEP", "NAME", "INPUTS", "ROWS/S", "BUSY", "HOT KEY"}};
  for (const jobs::Report::Step& step : report.steps) {
    const std::string key(step.hot_key);
    rows.push_back({to_string(rows.size() - 1),
                    std::string(step.name.substr(0, step.name.find('\n'))), listed(step.inputs),
                    to_string(step.rows_per_second), listed(step.busy, "%"),
                    key.empty() ? "" : key + " (" + to_string(step.hot_share) + "%)"});
  }
  return rows.size() > 1 ? "\n" + table(rows) : "";
}

std::string describe_partitions(const ReceivedJob& job) {
  std::vector<std::vector<std::string>> rows = {{"PARTITION", "ROWS TO READ", "EVENT TIME"}};
  for (const auto& [name, event_time, lag] : job.report.partitions) {
    rows.push_back({std::string(name), to_string(lag),
                    is_known(event_time) ? shown_span(job.age_of(event_time)) + " behind" : ""});
  }
  return rows.size() > 1 ? "\n" + table(rows, 1) : "";
}

std::string describe_job(const ReceivedJob& job) {
  const jobs::Course& course = job.course;
  const bool needs_worker = course.state == jobs::JobState::kWaiting && course.error.empty();
  const bool runs = course.state == jobs::JobState::kRunning;
  return shown(job.name) + ": " + word_for(course.state) +
         (course.worker.empty() ? "" : " on " + shown(course.worker)) + ", attempt " +
         to_string(course.attempt) +
         (course.failures == 0 ? "" : ", failures in a row: " + to_string(course.failures)) + "\n" +
         shown_lines(course.error) +
         (needs_worker ? "no worker of its pool has a free slot; see 'quorate stream workers'\n"
                       : "") +
         describe_progress(job) +
         (runs ? describe_steps(job.report) + describe_partitions(job) : "");
}

}  // namespace

Exit stream_status(Session& session) {
  return show(session, ask(session, jobs::Info{session.arguments().words[0]}, {"--pool"}),
              describe_job);
}

Exit stream_workers(Session& session) {
  return show(session, ask(session, jobs::Workers{}, {"--pool"}), [](const jobs::WorkerPage& page) {
    std::vector<std::vector<std::string>> rows = {{"NAME", "POOL", "JOBS", "SLOTS"}};
    for (const jobs::WorkerPage::Summary& worker : page.workers) {
      rows.push_back({std::string(worker.name), std::string(worker.pool), to_string(worker.jobs),
                      to_string(worker.slots)});
    }
    return table(rows, 2);
  });
}

}  // namespace quorate::cli
