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

Duration time_since(Stamp then, Stamp now) {
  if (then == Stamp()) {
    return {};
  }
  return std::max(now - then, Duration());
}

void report_job(const stream::JobPage::Summary& job, Stamp now, Metrics& metrics) {
  const Labels labels = {{"name", std::string(job.name)}, {"pool", std::string(job.pool)}};
  const stream::Progress& progress = job.progress;
  const auto set_gauge = [&](std::string_view name, std::string_view help, uint64_t value,
                             MetricUnit unit = MetricUnit::kUnitless) {
    metrics.gauge("quorate_stream_job_" + std::string(name), help, labels, unit)
        .set(static_cast<int64_t>(value));
  };
  const auto set_seconds = [&](std::string_view name, std::string_view help, Duration value) {
    set_gauge(name, help, static_cast<uint64_t>(value.nanos()), MetricUnit::kNanos);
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
  set_seconds("latency_p99_seconds",
              "Time from when a record was sent until its rows were written.",
              job.health.latency_p99);
  set_gauge("failures", "Consecutive failed attempts.", job.job_status.failures);
  set_gauge("lag_rows", "Rows in the job's sources that have not been read yet.",
            progress.load.lag);
  set_seconds("watermark_delay_seconds", "How far event time is behind the clock.",
              time_since(progress.event_time, now));
  set_seconds(
      "watermark_ahead_seconds", "How far event time is ahead of the clock.",
      progress.event_time == Stamp::never() ? Duration() : time_since(now, progress.event_time));
  set_gauge("busy_ratio", "CPU usage, averaged over the job's threads.", progress.load.busy_percent,
            MetricUnit::kPercent);
  set_gauge("blocked_ratio", "Share of the time in which the job waited for sinks and checkpoints.",
            progress.load.blocked_percent, MetricUnit::kPercent);
  set_seconds("checkpoint_duration_seconds", "Duration of the previous checkpoint.",
              progress.load.checkpoint_time);
  set_gauge("checkpoint_bytes", "Size of the newest checkpoint.", progress.state_bytes);
  set_seconds("checkpoint_age_seconds",
              "Time since the newest checkpoint, or since the start of the job.",
              time_since(std::max(progress.checkpoint_at, job.job_status.started_at), now));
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

using verb::ObjectCharts;

constexpr ObjectCharts::Line kJobLines[] = {{"rows_per_second"}, {"delay_ms"},
                                            {"checkpoint_ms"},   {"latency_p50_us"},
                                            {"latency_p95_us"},  {"latency_p99_us"}};

struct RunningJob {
  stream::Progress progress;
  stream::JobHealth health;
};

// Returns nothing unless the job is running and has a checkpoint.
std::optional<RunningJob> checkpointed_job(const AnyMachine& machine, ObjectCharts::Name object,
                                           Stamp now) {
  const stream::Answer answer = machine_cast<stream::State>(&machine)->query(
      stream::Info{.job = object.name, .pool = object.pool}, now);
  const auto* const job = std::get_if<stream::JobDetails>(&answer);
  if (job == nullptr || job->job_status.state != stream::JobState::kRunning ||
      job->progress.checkpoint == 0) {
    return std::nullopt;
  }
  return RunningJob{job->progress, job->health};
}

std::vector<ObjectCharts::Activity> find_active_jobs(const AnyMachine& machine, Stamp now,
                                                     Duration interval) {
  std::vector<ObjectCharts::Activity> active;
  for (const auto& [pool, name] : machine_cast<stream::State>(&machine)->running_jobs()) {
    if (const auto job = checkpointed_job(machine, {pool, name}, now)) {
      const uint64_t rows =
          job->progress.rows_per_second * static_cast<uint64_t>(interval.millis()) / 1'000;
      // A job without rows counts as active too, because it may be stuck.
      active.push_back({{pool, name}, rows + 1});
    }
  }
  return active;
}

std::optional<ObjectCharts::Values> sample_job(const AnyMachine& machine, ObjectCharts::Name object,
                                               Stamp now) {
  const std::optional<RunningJob> job = checkpointed_job(machine, object, now);
  if (!job.has_value()) {
    return std::nullopt;
  }
  const auto& [progress, health] = *job;
  std::optional<uint64_t> delay_millis;
  if (progress.event_time != Stamp()) {
    delay_millis = (now - std::min(now, progress.event_time)).millis();
  }
  const auto checkpoint_millis = static_cast<uint64_t>(progress.load.checkpoint_time.millis());
  ObjectCharts::Values values = {
      .by_line = {progress.rows_per_second, delay_millis, checkpoint_millis}};
  if (health.latency_p99 != Duration()) {
    for (const Duration latency : {health.latency_p50, health.latency_p95, health.latency_p99}) {
      values.by_line.emplace_back(latency.micros());
    }
  }
  return values;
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
  info.object_charts = {kJobLines, find_active_jobs, sample_job};
  info.incidents = failed_jobs;
  info.incident_text = {
      .kind = "job_failed", .is_failure = true, .singular = "Job {name} has failed"};
  return info;
}

}  // namespace quorate::service
