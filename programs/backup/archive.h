// SPDX-License-Identifier: Apache-2.0
// Archive: the directory that `quorate backup follow` writes for point-in-time recovery. Its base
// backups and log files are numbered in one sequence.
//
//   base-00000002.qb   a base backup: the full state at one point in time
//   log-00000003.ql    the later log entries of all groups
//   archived           records where the synced log ends, to detect the loss of the newest files
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "programs/backup/backup_file.h"

namespace quorate::cli {

// The contents of the archive's status file, named `archived`, which records how much of the log
// has been stored durably.
struct ArchiveStatus {
  std::string cluster = {};
  std::string name = {};  // the name under which the cluster retains its log for this archive
  uint64_t timeline = 0;
  uint64_t last_gap_at_ms = 0;  // when the archiver last found a gap
  // The index of the last archived entry of each group, and the time up to which the logs of all
  // groups are archived. The log of an individual group may be archived beyond that time.
  ClusterLogPosition position = {};
  // Timestamps of the entries at `position`; zero if unknown.
  std::vector<uint64_t> entry_timestamps = {};
};

struct Archive {
  // Reads the status file `archived`, and then lists the directory. In the opposite order, a
  // running archiver could add a log file in between, and the status would refer to a file missing
  // from the list.
  [[nodiscard]] static Result<Archive> open(const std::string& directory);

  // These return the path for a new file, and reserve its number.
  [[nodiscard]] std::string new_base_path();
  [[nodiscard]] std::string new_log_path();
  // Replaces the file `archived`, durably.
  [[nodiscard]] Status save(const ArchiveStatus& new_status);

  std::string directory;
  std::optional<ArchiveStatus> saved_status = {};   // empty if the file is missing or damaged
  std::map<uint64_t, std::string> base_paths = {};  // the paths, by number
  std::map<uint64_t, std::string> log_paths = {};
  uint64_t last_number = 0;
};

}  // namespace quorate::cli
