// SPDX-License-Identifier: Apache-2.0
// Archive: the files in the directory of an archive. They share one sequence of numbers.
//
//   base-00000002.qb   a backup
//   log-00000003.ql    the log entries of all groups that follow
//   archived           how far the log has reached the disk; it reveals a lost end of the archive
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "programs/quorate/backup/backup_file.h"

namespace quorate::cli {

// The contents of the file `archived`.
struct Archived {
  std::string cluster = {};
  std::string name = {};  // by which the cluster knows this archive
  uint64_t timeline = 0;
  uint64_t gap_ms = 0;    // when the archiver last found a gap
  Position reached = {};  // its time is that of the last mark; its indexes may be beyond that mark
  std::vector<uint64_t> stamps = {};  // of the entries at those indexes; zero if unknown
};

struct Archive {
  // Lists the files. `archived` is read first, so it never promises more than they contain.
  [[nodiscard]] static Result<Archive> open(const std::string& directory);

  // These return the path for a new file, and reserve its number.
  [[nodiscard]] std::string new_base_path();
  [[nodiscard]] std::string new_log_path();
  // Replaces the file `archived`, durably.
  [[nodiscard]] Status save(const Archived& now);

  std::string directory;
  std::optional<Archived> archived = {};       // empty if the file is missing or damaged
  std::map<uint64_t, std::string> bases = {};  // the paths, by number
  std::map<uint64_t, std::string> logs = {};
  uint64_t last_number = 0;
};

}  // namespace quorate::cli
