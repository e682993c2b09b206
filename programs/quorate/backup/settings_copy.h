// SPDX-License-Identifier: Apache-2.0
// SettingsCopy: what people have set up in a cluster besides keyspaces and queues: users, tokens,
// caches and stream jobs. A backup has a block for each, whose body is the request that restores
// it.
//
//   1. A restore never replaces what exists, not even with --force: another password of the person
//      who restores would lock him out.
//   2. A restored job does not run. Its checkpoints are not in the backup, because the queues and
//      topics that it writes have gone on since, and so have those that it reads: a job that went
//      on from there would lose rows or write them twice.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "cli/session.h"
#include "programs/quorate/backup/backup_file.h"

namespace quorate::cli {

struct SettingsCount {
  uint64_t access = 0;  // users and tokens
  uint64_t caches = 0;
  uint64_t jobs = 0;

  // Counts a block if it is one of these.
  void add(BlockKind kind);
  // ", 3 users and tokens, 1 cache"; empty if there is nothing.
  [[nodiscard]] std::string text(const std::string& before = ", ") const;
  void write(boost::json::object& said) const;
};

[[nodiscard]] Result<std::vector<Block>> copy_settings(Session& session);

struct RestoredSettings {
  SettingsCount made = {};
  SettingsCount kept = {};  // that exist
};
// Leaves out the settings of caches without a keyspace.
[[nodiscard]] Status restore_settings(Session& session, const std::string& backup,
                                      const std::set<std::string>& keyspaces,
                                      RestoredSettings& restored);

}  // namespace quorate::cli
