// SPDX-License-Identifier: Apache-2.0
// QueueClaim: makes a job the only reader of a queue, and keeps its restarts from turning messages
// into dead letters.
//
// Two readers would each count a part of the messages. So a reader holds the lock
// stream/queue/NAME. Its owner is the job, not the attempt, so the claim outlasts a restart. The
// claim of a job that has ended is released by the next reader.
//
// Each attempt receives the messages since the last checkpoint again, and the queue counts these
// deliveries. So the claim also removes the queue's limit on deliveries.
#pragma once

#include <chrono>
#include <string>

#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

class QueueClaim {
 public:
  // The client must outlive the claim. `assignment` is null if no worker has started this process.
  QueueClaim(Client& client, std::string queue, const Assignment* assignment);

  // Acquires or renews the claim, at most once a second unless `is_urgent`. Fails permanently if
  // another job reads the queue.
  [[nodiscard]] Status keep(bool is_urgent);

 private:
  [[nodiscard]] Status acquire();
  // Returns the owner that holds the lock, or "".
  [[nodiscard]] Result<std::string> read_holder();
  // Returns true if the reader is a job of the cluster that has ended or was removed.
  [[nodiscard]] bool has_ended(const std::string& reader);
  [[nodiscard]] Status allow_all_deliveries();

  Client& client_;
  const std::string queue_;
  const std::string lock_;
  const std::string owner_;
  const std::chrono::milliseconds lease_;
  bool is_held_ = false;
  std::chrono::steady_clock::time_point renew_at_;
};

}  // namespace quorate::stream
