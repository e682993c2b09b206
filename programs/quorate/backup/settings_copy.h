// SPDX-License-Identifier: Apache-2.0
// Backs up and restores users, tokens, cache settings and stream jobs. A backup has one block for
// each of them, whose body is the HTTP request body that recreates it.
//
//   1. A restore never replaces an existing item, even with --force. Replacing a password could
//      lock out the person who runs the restore.
//   2. A restored stream job is paused and has no checkpoints. The queues and topics that it reads
//      and writes have changed since its last checkpoint, so resuming from there would lose rows or
//      write them twice.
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

  // Increments the counter for this kind of block. Blocks of other kinds are ignored.
  void add(BlockKind kind);
  // Returns a text such as ", 3 users and tokens, 1 cache", or "" if all counts are 0.
  [[nodiscard]] std::string text(const std::string& before = ", ") const;
  void write(boost::json::object& said) const;
};

[[nodiscard]] Result<std::vector<Block>> copy_settings(Session& session);

struct RestoredSettings {
  SettingsCount made = {};
  SettingsCount kept = {};  // items that already existed and were left unchanged
};
// Restores the users, tokens, cache settings and stream jobs in the file `backup`. A cache has the
// name of its keyspace, and is skipped unless that name is in `keyspaces`.
[[nodiscard]] Status restore_settings(Session& session, const std::string& backup,
                                      const std::set<std::string>& keyspaces,
                                      RestoredSettings& restored);

}  // namespace quorate::cli
