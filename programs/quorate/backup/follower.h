// SPDX-License-Identifier: Apache-2.0
// Follower: the archiver behind `quorate backup follow` (not a Raft follower). It writes a full
// backup, called a base, and then polls the cluster and appends all later changes to files in the
// same directory. It may be killed at any moment, and resumes where its files end.
//
//   1. The changes of each group are written in order of revision. The files have no gaps except
//      those that rule 4 reports.
//   2. Changes that were read from the cluster are synced to disk about once a second.
//   3. If the disk is full, the archiver waits for free space and resumes where the files end.
//   4. If the cluster has already discarded changes that the archive lacks, the archiver reports
//      the gap and starts a new base. Times within the gap cannot be restored.
#pragma once

#include <chrono>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "cli/session.h"
#include "programs/quorate/backup/archive.h"
#include "programs/quorate/backup/cluster_copy.h"

namespace quorate::cli {

class Follower {
 public:
  struct Options {
    std::string directory;
    uint64_t base_every_ms = 0;
    uint64_t keep_ms = 0;  // how far back a restore must be possible; 0: delete no files
    bool once = false;     // exit as soon as the archive has caught up with the cluster
  };

  Follower(Session& session, Options options) : session_(session), options_(std::move(options)) {}

  // Runs until `stop` is true, or until an error that a retry cannot fix.
  [[nodiscard]] Status run(const bool volatile& stop);

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status open();
  [[nodiscard]] Status check_cluster(const std::string& cluster) const;
  [[nodiscard]] Status take_up();
  void drop_broken();
  [[nodiscard]] Status begin_file();
  [[nodiscard]] Status begin_base();
  [[nodiscard]] Status step_base();
  [[nodiscard]] Status prune();
  [[nodiscard]] Result<bool> poll_all();
  [[nodiscard]] Result<bool> poll(uint64_t group);
  [[nodiscard]] Status take_changes(uint64_t group, const boost::json::object& trail);
  [[nodiscard]] Status note_keyspaces(const boost::json::array& changes);
  [[nodiscard]] boost::json::array groups() const;
  [[nodiscard]] Status write_times();
  [[nodiscard]] Status sync();
  [[nodiscard]] Status note_archived(const Revisions& revisions);
  [[nodiscard]] Status turn(bool& idle);
  [[nodiscard]] bool is_done(bool idle) const;
  void say(const std::string& event, const std::string& text);

  Session& session_;
  const Options options_;
  File lock_;
  ClusterShape shape_;
  uint64_t last_number_ = 0;
  Archive archive_;
  std::optional<ChangeWriter> file_;
  std::unique_ptr<ClusterCopy> copy_;
  Revisions positions_;                 // for each group, the last revision that was written
  std::map<uint64_t, uint64_t> times_;  // for each group, the time up to which it is archived
  std::optional<Archive::End> synced_;  // positions_ and times_ at the last sync
  // Maps the id of each keyspace that the current file describes to the revision of its settings.
  std::map<uint64_t, uint64_t> keyspaces_;
  uint64_t newest_base_ms_ = 0;  // when the newest base was completed; 0 if there is none
  bool is_taken_up_ = false;     // take_up() has found the position at which to resume
  bool has_base_ = false;
  Clock::time_point synced_at_;
};

}  // namespace quorate::cli
