// SPDX-License-Identifier: Apache-2.0
// A logical restore sends the data to a cluster as a client would. That is much slower than
// installing each group's whole state at once (see restore.h), and it cannot restore versions,
// locks or tasks. But it can restore just a part of a backup. Also, the target cluster may be in
// use, and may have a different number of groups than the backup.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "programs/backup/plan.h"
#include "programs/cli/command_context.h"

namespace quorate::cli {

struct LogicalRestoreOptions {
  std::optional<std::string> keyspace = {};  // copy only the keys of this keyspace
  std::optional<std::string> prefix = {};    // copy only the keys with this prefix, and no settings
  bool keeps_existing = false;
  bool is_keyspace_implied = false;  // --keyspace was not given, and `keyspace` is the default one
  bool is_one_database = false;      // `keyspace` does not stand for all its databases
  // --missing: copy all databases, list the existing keys, and keep all existing settings.
  bool is_only_missing = false;
  bool is_forced = false;
  bool is_dry_run = false;   // write nothing, count as if writing, and list the existing keys
  bool shifts_ttls = false;  // give keys and messages the TTL that they had left in the backup
  bool includes_queues = true;
  bool is_same_cluster = false;  // the backup is from the cluster that it is restored into
  uint32_t target_groups = 1;
  uint64_t target_partitions = 1;
};

struct RestoreCounts {
  uint64_t keys = 0;
  uint64_t skipped_existing = 0;  // keys that were skipped because the cluster already has them
  uint64_t overwritten = 0;       // part of `keys`
  std::map<std::string, uint64_t> keys_by_database = {};  // only in a dry run
  // The database and name of each key that is both in the backup and in the cluster.
  std::vector<std::pair<std::string, std::string>> existing = {};
  bool has_settings = false;  // keyspace settings, scripts and indexes were copied too
  uint64_t expired = 0;       // keys that were skipped because they have expired since the backup
  std::set<std::string> queues = {};
  uint64_t jobs = 0;
  // The number of keys that the cluster rejected, and the error for the first of them. A rejected
  // key does not stop the restore.
  uint64_t failed = 0;
  std::string first_failure = {};
  std::set<std::string> warnings = {};  // about data that the restore has not brought back
};

// Returns the Redis databases that `options.keyspace` selects. The name of a keyspace selects all
// 16. Without --missing, it selects only database 0 if it is "default" or a prefix is given. The
// same holds for the undo of a FLUSHDB.
[[nodiscard]] std::vector<std::string> selected_databases(const LogicalRestoreOptions& options);

// Adds the names of a group's queues to `names`.
void list_queues(const RebuiltState& group, std::set<std::string>& names);

[[nodiscard]] Status copy_into_cluster(CommandContext& context, const RestorePlan& plan,
                                       const LogicalRestoreOptions& options,
                                       ProgressReporter& progress, RestoreCounts& restored);

}  // namespace quorate::cli
