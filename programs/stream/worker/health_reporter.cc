// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/health_reporter.h"

#include <chrono>

namespace quorate::stream {
namespace {

constexpr auto kHealthInterval = std::chrono::seconds(1);

// The protocol has whole milliseconds, and zero means that the latency is unknown.
Duration rounded_up(std::chrono::microseconds time) {
  return Duration::millis(std::chrono::ceil<std::chrono::milliseconds>(time).count());
}

}  // namespace

HealthReporter::HealthReporter(Client& client, const Assignment& assignment, const Job& job)
    : client_(client), assignment_(assignment), job_(job) {
  thread_ = std::thread([this, stopped = stop_.get_future()] {
    while (stopped.wait_for(kHealthInterval) == std::future_status::timeout) {
      report();
    }
    report();
  });
}

HealthReporter::~HealthReporter() {
  stop_.set_value();
  thread_.join();
}

// A failed report is repeated at the next interval. It must not fail the job.
void HealthReporter::report() {
  const std::string stalled_on = truncated(job_.stalled_step());
  const LatencyPercentiles latency = job_.latency();
  const verbs::JobHealth health = {stalled_on, rounded_up(latency.p50), rounded_up(latency.p95),
                                   rounded_up(latency.p99)};
  if (health == last_report_) {
    return;
  }
  const verbs::ReportHealth request = {.worker = assignment_.worker.name,
                                       .pool = assignment_.worker.pool,
                                       .job = assignment_.job,
                                       .token = Token(assignment_.token),
                                       .stalled_on = health.stalled_on,
                                       .latency_p50 = health.latency_p50,
                                       .latency_p95 = health.latency_p95,
                                       .latency_p99 = health.latency_p99};
  last_report_.reset();
  if (send_request(client_, request).wait().ok()) {
    stalled_on_ = stalled_on;
    last_report_ = health;
    last_report_->stalled_on = stalled_on_;
  }
}

}  // namespace quorate::stream
