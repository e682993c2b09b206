// SPDX-License-Identifier: Apache-2.0
// QueueCopy: copies all queues of a cluster into a backup file, page by page, while clients keep
// using them. restore_queues() restores them from that file.
//
//   1. The backup has every message that stayed in its queue throughout the copy of that queue.
//   2. Messages that were delivered but not yet acknowledged are delivered again after a restore.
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
  std::deque<std::string> names_;  // queues that were listed but are not yet fully copied
  std::string listed_;             // the last name listed; the next page starts after it
  bool is_listed_ = false;         // true once all queues have been listed
  std::optional<Place> place_;     // position in names_.front(); empty before its copy starts
  uint64_t queues_ = 0;
  uint64_t messages_ = 0;
};

struct RestoredQueues {
  uint64_t queues = 0;
  uint64_t messages = 0;
};
// Restores all queues in the file `backup`. If `then` (milliseconds since 1970) is given, TTLs,
// delays and deduplication ids get the time that they had left at `then`. Otherwise they end at
// their original times.
[[nodiscard]] Status restore_queues(Session& session, const std::string& backup,
                                    std::optional<uint64_t> then, RestoredQueues& restored);

}  // namespace quorate::cli
