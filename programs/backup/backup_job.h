// SPDX-License-Identifier: Apache-2.0
// BackupJob: copies a running cluster into one backup file, in small steps.
//
//   1. Each group opens a snapshot on some node.
//   2. The cluster reports the current index of every log. That is the backup's point in time.
//   3. The log from each snapshot up to that position is copied, and then the snapshots.
//
// So the amount to copy is fixed after step 2, however fast clients keep writing.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "programs/backup/backup_file.h"
#include "programs/backup/progress.h"
#include "programs/cli/command_context.h"
#include "programs/cli/requests.h"
#include "state/command_id.h"

namespace quorate::cli {

// For each halted group, the command before which its backup ends.
using HaltedGroupCutoffs = std::map<uint32_t, state::CommandId>;

// Returns the cluster's identity, its number of partitions, and the current log index of each
// group. For a group in `cutoffs`, the index is that of the command.
[[nodiscard]] Result<FileHeader> fetch_position(CommandContext& context, bool is_survivor = false,
                                                const HaltedGroupCutoffs& cutoffs = {});

// A batch of log entries received from a node, and the timestamp of the last one.
struct LogPage {
  Block block;
  Stamp last_timestamp;
};
// Fetches one page of a group's log entries, from the index range (after, through]. `url` is the
// path /cluster/backup/log with any further parameters.
[[nodiscard]] Result<LogPage> fetch_log_page(CommandContext& context, UrlBuilder url,
                                             uint32_t group, uint64_t after, uint64_t through);

class BackupJob {
 public:
  struct Options {
    bool is_survivor = false;  // copy the files of one node, which has lost its majority
    uint64_t timeline = 0;
    HaltedGroupCutoffs cutoffs = {};
  };

  BackupJob(CommandContext& context, BlockWriter file, const Options& options,
            ProgressReporter& progress)
      : context_(context), file_(std::move(file)), options_(options), progress_(progress) {}
  // Tells the nodes to release the snapshots.
  ~BackupJob();
  BackupJob(const BackupJob&) = delete;
  BackupJob& operator=(const BackupJob&) = delete;

  // Does the next piece of the work, and returns true once the file is complete. After an error the
  // job must be discarded.
  [[nodiscard]] Result<bool> step();
  [[nodiscard]] uint64_t at_ms() const { return header_.position.at_ms; }
  [[nodiscard]] const auto& unchecked_nodes() const { return header_.position.unchecked_nodes; }
  [[nodiscard]] uint64_t bytes() const { return file_.bytes(); }

 private:
  enum class Phase : uint8_t { kStart, kOpen, kLog, kSnapshots };

  [[nodiscard]] Status open_snapshot();
  [[nodiscard]] Status pin_log_position();
  [[nodiscard]] Status copy_log();
  [[nodiscard]] Status copy_snapshot();
  void keep_alive();
  [[nodiscard]] UrlBuilder group_url(std::string_view step, uint32_t group) const;
  void next_group() {
    ++group_;
    group_progress_ = 0;
  }

  CommandContext& context_;
  BlockWriter file_;
  const Options options_;
  ProgressReporter& progress_;
  const uint64_t id_ = random_id();
  FileHeader header_;
  // For each group, the node that has opened its snapshot, or zero.
  std::vector<uint64_t> snapshot_nodes_;
  std::chrono::steady_clock::time_point last_keep_alive_ = std::chrono::steady_clock::now();
  Phase phase_ = Phase::kStart;
  uint32_t group_ = 0;
  // The progress of the current group in this phase: attempts to open its snapshot (kOpen), entries
  // copied (kLog), or bytes copied (kSnapshots).
  uint64_t group_progress_ = 0;
};

}  // namespace quorate::cli
