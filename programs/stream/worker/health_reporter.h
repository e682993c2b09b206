// SPDX-License-Identifier: Apache-2.0
// HealthReporter: tells the cluster whether a job is stalled, and the latency of its records. It
// has its own thread, because the thread of a stalled job does not return.
#pragma once

#include <future>
#include <optional>
#include <string>
#include <thread>

#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/job/job.h"

namespace quorate::stream {

class HealthReporter {
 public:
  // All arguments must outlive this object.
  HealthReporter(Client& client, const Assignment& assignment, const Job& job);
  // Sends a last report, so that a job that has ended keeps its latency.
  ~HealthReporter();

 private:
  void report();

  Client& client_;
  const Assignment& assignment_;
  const Job& job_;
  std::string stalled_on_;  // the text that last_report_ refers to
  // The last report, or nothing if it has failed: the cluster may or may not have applied it.
  std::optional<verbs::JobHealth> last_report_ = verbs::JobHealth();
  std::promise<void> stop_;
  std::thread thread_;
};

}  // namespace quorate::stream
