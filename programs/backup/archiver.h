// SPDX-License-Identifier: Apache-2.0
// Archiver: maintains an archive, which is a continuous backup. It copies the committed log of
// every group, takes a new full ("base") backup now and then, and removes what is no longer needed.
//
// In each round, the archiver asks the cluster for its position: the current log index of every
// group. The archiver copies the logs up to there, and writes a block with the position and the
// time (a "mark"). After syncing the files, the archiver reports the position to the cluster. The
// cluster retains all log entries after the last reported position.
//
// A timeline is a series of files without a gap. The invariants are:
//
//   1. The file `archived` never names an entry that is not durable in a log file.
//   2. The entries after a base are in log files with higher numbers.
//   3. If entries are lost, the archiver reports that and starts a new timeline and base backup.
#pragma once

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "programs/backup/archive.h"
#include "programs/backup/backup_job.h"
#include "programs/cli/command_context.h"
#include "programs/system/stop_signal.h"

namespace quorate::cli {

class Archiver {
 public:
  struct Options {
    std::string directory;
    uint64_t base_interval_ms = 0;
    uint64_t retention_ms = 0;         // zero: keep everything
    bool exit_when_caught_up = false;  // exit once the archive has all writes from before this run
  };

  Archiver(CommandContext& context, Options options)
      : context_(context), options_(std::move(options)) {}

  // Runs until a stop is requested. With the option `exit_when_caught_up`, returns when the archive
  // is up to date, and fails if log entries were found to be missing.
  [[nodiscard]] Status run(const system::GracefulStop& stop);

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status open();
  [[nodiscard]] Status check_files();
  // Does one round of work. Returns true if the archive is up to date and has a base backup.
  [[nodiscard]] Result<bool> run_round();
  [[nodiscard]] Status fetch_target_position();
  [[nodiscard]] Status begin_timeline(const FileHeader& cluster);
  void record_gap(const std::string& reason);
  [[nodiscard]] Status copy_log();
  [[nodiscard]] Status write(const Block& block);
  [[nodiscard]] Status sync();
  [[nodiscard]] Status report_progress();
  [[nodiscard]] Status copy_base();
  [[nodiscard]] Status prune();
  // Abandons the files that are being written, and returns to the last position that was synced.
  void roll_back();
  void log_event(const std::string& event, const std::string& text);

  CommandContext& context_;
  const Options options_;
  system::File lock_;
  Archive archive_;
  ArchiveStatus written_status_;  // like archive_.archived, but including what is not synced yet
  bool needs_new_timeline_ = false;
  Status gap_error_;
  std::optional<ClusterLogPosition> target_;  // the position up to which the log is being copied
  uint64_t position_mark_count_ = 0;          // marks since the last rollback or new timeline
  std::optional<BlockWriter> log_;
  ProgressReporter silent_progress_;
  std::unique_ptr<BackupJob> base_job_;
  std::string base_path_;
  // The time of the newest base of this timeline; zero if it has none.
  uint64_t newest_base_at_ms_ = 0;
  uint64_t damaged_base_number_ = 0;  // the number of the last base that was found damaged, or zero
  Clock::time_point fetch_target_at_;
  Clock::time_point sync_at_;
  Clock::time_point report_at_;
};

}  // namespace quorate::cli
