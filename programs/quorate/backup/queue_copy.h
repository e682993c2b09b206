// SPDX-License-Identifier: Apache-2.0
// QueueCopy: copies all queues of a cluster into the file of a backup, page by page, while they are
// used; and restores them from there.
//
//   1. A backup has each message that existed during the whole time in which its queue was copied.
//   2. Messages that a consumer had received are delivered again after a restore.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>

#include "cli/session.h"
#include "programs/quorate/backup/backup_file.h"

namespace quorate::cli {

class QueueCopy {
 public:
  explicit QueueCopy(Session& session) : session_(session) {}

  // Copies the next page. Returns true once all queues are in the file. After a failure that may be
  // retried, the next call continues at the same place.
  [[nodiscard]] Result<bool> step(BackupWriter& file);

  [[nodiscard]] uint64_t queues() const { return queues_; }
  [[nodiscard]] uint64_t messages() const { return messages_; }

 private:
  // The position of the copy within a queue.
  struct Place {
    uint64_t after = 0;
    std::string after_id = {};
    uint64_t through = 0;
    uint64_t partition = 0;
    uint64_t partitions = 1;
  };

  [[nodiscard]] Status list_more();
  [[nodiscard]] Status begin_queue(BackupWriter& file);
  [[nodiscard]] Status copy_page(BackupWriter& file);

  Session& session_;
  std::deque<std::string> names_;  // listed, and not copied yet
  std::string listed_;             // the last one that was listed
  bool is_listed_ = false;         // all of them are
  std::optional<Place> place_;     // in the first of names_, once it has begun
  uint64_t queues_ = 0;
  uint64_t messages_ = 0;
};

struct RestoredQueues {
  uint64_t queues = 0;
  uint64_t messages = 0;
};
// With `then`, the remaining time of messages and leases is the same as it was then. Without it,
// they expire at their original time.
[[nodiscard]] Status restore_queues(Session& session, const std::string& backup,
                                    std::optional<uint64_t> then, RestoredQueues& restored);

}  // namespace quorate::cli
