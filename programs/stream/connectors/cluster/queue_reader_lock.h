// SPDX-License-Identifier: Apache-2.0
// QueueReaderLock: makes a job the only reader of a queue, and keeps its restarts from turning
// messages into dead letters.
//
// Two readers would each receive only some of the messages. So a reader must hold the lock
// stream/queue/NAME. The lock belongs to the job rather than to its process, and so survives a
// restart. If the job has ended, the next reader releases the lock.
//
// After each restart, the job receives the messages since its last checkpoint again. These
// redeliveries count towards the queue's delivery limit, so QueueReaderLock removes that limit.
#pragma once

#include <chrono>
#include <string>

#include "programs/stream/connectors/cluster/assignment.h"

namespace quorate::stream {

class QueueReaderLock {
 public:
  // The client must outlive the claim. `assignment` is null for a local job (`quorate stream run`).
  QueueReaderLock(Client& client, std::string queue, const Assignment* assignment);

  // Acquires or renews the lock that makes this job the queue's only reader, at most once a second
  // unless `force`. Fails permanently if another job reads the queue.
  [[nodiscard]] Status acquire_or_renew(bool force);

 private:
  [[nodiscard]] Status acquire();
  // Returns the current holder of the lock stream/queue/NAME, or "".
  [[nodiscard]] Result<std::string> read_holder();
  // Returns true if `reader`, the holder of the queue's lock, is a job of the cluster and that job
  // has ended or was removed.
  [[nodiscard]] bool has_ended(const std::string& reader);
  [[nodiscard]] Status remove_delivery_limit();

  Client& client_;
  const std::string queue_;
  const std::string lock_;
  const std::string owner_;
  const std::chrono::milliseconds lease_;
  bool is_held_ = false;
  std::chrono::steady_clock::time_point renew_at_;
};

}  // namespace quorate::stream
