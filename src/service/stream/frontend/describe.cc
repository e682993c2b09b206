// SPDX-License-Identifier: Apache-2.0
#include "service/stream/frontend/describe.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/text.h"
#include "service/stream/frontend/authorized_api.h"
#include "verb/service_info.h"

namespace quorate::service {
namespace {

std::vector<IncidentCount> failed_jobs(const AnyMachine& machine, Stamp now) {
  std::vector<IncidentCount> incidents;
  const stream::Answer answer = machine_cast<stream::State>(&machine)->query(stream::List{}, now);
  for (const stream::JobPage::Summary& job : std::get<stream::JobPage>(answer).jobs) {
    if (job.job_status.state == stream::JobState::kFailed) {
      std::string error(job.job_status.error.substr(0, job.job_status.error.find('\n')));
      incidents.push_back(
          {std::string(job.name), 1, is_plain_text(error) ? std::move(error) : std::string()});
    }
  }
  return incidents;
}

// The maximum number of jobs with their own metrics. Each job adds a dozen Prometheus series on the
// node that leads its group.
constexpr size_t kJobsShownMax = 1'000;

uint64_t millis_since(Stamp then, Stamp now) {
  if (then == Stamp()) {
    return 0;
  }
  return static_cast<uint64_t>(std::max<int64_t>((now - then).millis(), 0));
}

void report_job(const stream::JobPage::Summary& job, Stamp now, Metrics& metrics) {
  const Labels labels = {{"name", std::string(job.name)}, {"pool", std::string(job.pool)}};
  const stream::Progress& progress = job.progress;
  const auto set_gauge = [&](std::string_view name, std::string_view help, uint64_t value) {
    metrics.gauge("quorate_stream_job_" + std::string(name), help, labels)
        .set(static_cast<int64_t>(value));
  };
  metrics.counter("quorate_stream_job_rows_total", "Rows that the job has read.", labels)
      .add(progress.rows);
  metrics
      .counter("quorate_stream_job_late_rows_total",
               "Rows that came after their window had closed, or have no event time.", labels)
      .add(progress.load.late_rows);
  metrics
      .counter("quorate_stream_job_skipped_lines_total",
               "Lines that could not be read, and were skipped.", labels)
      .add(progress.load.skipped_lines);
  set_gauge("running", "1 while a worker runs the job.",
            job.job_status.state == stream::JobState::kRunning ? 1 : 0);
  Labels labels_with_step = labels;
  const std::string_view step = job.health.stalled_on;
  labels_with_step.push_back({"step", is_plain_text(step) ? std::string(step) : ""});
  metrics
      .gauge("quorate_stream_job_stalled",
             "1 while the job makes no progress. The label names the step that it waits for.",
             labels_with_step)
      .set(step.empty() ? 0 : 1);
  set_gauge("latency_p99_ms", "Time from when a record was sent until its rows were written.",
            static_cast<uint64_t>(job.health.latency_p99.millis()));
  set_gauge("failures", "Consecutive failed attempts.", job.job_status.failures);
  set_gauge("lag_rows", "Rows in the job's sources that have not been read yet.",
            progress.load.lag);
  set_gauge("watermark_delay_ms", "How far event time is behind the clock.",
            millis_since(progress.event_time, now));
  set_gauge("watermark_ahead_ms", "How far event time is ahead of the clock.",
            progress.event_time == Stamp::never() ? 0 : millis_since(now, progress.event_time));
  set_gauge("busy_percent", "CPU usage in percent, averaged over the job's threads.",
            progress.load.busy_percent);
  set_gauge("blocked_percent",
            "Share of the time in which the job waited for sinks and checkpoints.",
            progress.load.blocked_percent);
  set_gauge("checkpoint_ms", "Duration of the previous checkpoint.",
            static_cast<uint64_t>(progress.load.checkpoint_time.millis()));
  set_gauge("checkpoint_bytes", "Size of the newest checkpoint.", progress.state_bytes);
  set_gauge("checkpoint_age_ms", "Time since the newest checkpoint, or since the start of the job.",
            millis_since(std::max(progress.checkpoint_at, job.job_status.started_at), now));
}

void report_jobs(const LeaderMachines& leader_machines, Metrics& metrics) {
  size_t reported = 0;
  for (const LocalReadView& view : leader_machines.machines) {
    const stream::Answer answer =
        machine_cast<stream::State>(view.machine)->query(stream::List{}, view.now);
    for (const stream::JobPage::Summary& job : std::get<stream::JobPage>(answer).jobs) {
      if (stream::is_active(job.job_status.state) && reported < kJobsShownMax) {
        report_job(job, view.now, metrics);
        ++reported;
      }
    }
  }
}

}  // namespace

ServiceInfo describe_stream() {
  ServiceInfo info = describe<stream::State>();
  info.verbs = verb::verbs_of<stream::AuthorizedApiTag>;
  info.make_api = verb::AnyApi::make<stream::AuthorizedApiTag>;
  info.report_objects = report_jobs;
  info.console_summary = [](const AnyMachine& machine, Stamp now) -> ConsoleSummary {
    const stream::JobStats stats = stats_of<stream::State>(machine, now);
    return {{{"running", stats.running},
             {"waiting", stats.waiting},
             {"failed", stats.failed},
             {"slow", stats.slow}},
            stats.failed};
  };
  info.incidents = failed_jobs;
  info.incident_text = {
      .kind = "job_failed", .is_failure = true, .singular = "Job {name} has failed"};
  return info;
}

}  // namespace quorate::service
