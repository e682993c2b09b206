// SPDX-License-Identifier: Apache-2.0
// RestorePlan: selects the blocks of a backup or an archive that are needed to restore one point in
// time, and replays them to rebuild the state of each group. Making a plan verifies all these
// blocks, so that damage is found before anything is written to a cluster.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "kv/client/keyspaces.h"
#include "programs/backup/archive.h"
#include "programs/backup/backup_file.h"
#include "programs/backup/progress.h"
#include "programs/backup/restore_point.h"
#include "state/group_machine.h"

namespace quorate::cli {

// The state of one Raft group, rebuilt from a backup in this process, without a cluster.
class RebuiltState final : private state::AnswerSink {
 public:
  // Creates an empty group.
  explicit RebuiltState(uint32_t group);

  // Applies a command as if it were the group's next log entry, with a timestamp of at least `at`.
  // Returns the encoded answer.
  [[nodiscard]] std::string apply(state::ServiceId service, std::string_view command, Stamp at);
  // REQUIRES: the group has this service.
  template <class M>
  [[nodiscard]] const M& service(state::ServiceId id) const {
    return *state::machine_cast<M>(machine->service(id));
  }

  std::unique_ptr<state::GroupMachine> machine;
  Index applied;
  Stamp stamp;

 private:
  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override;

  std::string answer_;
};

class RestorePlan {
 public:
  using BodyReadMode = BlockReader::BodyReadMode;

  // Plans a restore to `point`. `path` is a backup file or an archive directory. If `point` is a
  // bare revision such as "120", or a flush or drop, it refers to `keyspace`.
  [[nodiscard]] static Result<RestorePlan> make(const std::string& path, const RestorePoint& point,
                                                const std::string& keyspace,
                                                ProgressReporter& progress);
  // Plans the restore of a single backup file, to the time when that backup was taken.
  [[nodiscard]] static Result<RestorePlan> from_base_backup(const std::string& path,
                                                            BodyReadMode mode,
                                                            ProgressReporter& progress);
  // An archive consists of base backups and the log files that follow them. Extends the plan with
  // the log files after base backup number `base`, up to the time `until_ms`, or by default to the
  // end of the archive. Returns an error if the logs end too early. The plan remains usable after
  // that error, and as_of_ms() gives the earlier time that it restores.
  [[nodiscard]] Status add_archive_logs(const Archive& archive, uint64_t base,
                                        std::optional<uint64_t> until_ms, BodyReadMode mode,
                                        ProgressReporter& progress);

  [[nodiscard]] Result<RebuiltState> rebuild(uint32_t group, ProgressReporter& progress) const;

  [[nodiscard]] const FileHeader& header() const { return header_; }
  // The number of groups, including the meta group.
  [[nodiscard]] uint32_t groups() const { return static_cast<uint32_t>(groups_.size()); }
  [[nodiscard]] uint64_t as_of_ms() const { return limit_ms_.value_or(end_position_.at_ms); }
  // Returns true if the restore point (--at) is defined for this group. A time applies to all
  // groups, but a list of revisions applies only to the groups that it names.
  [[nodiscard]] bool has_restore_point(uint32_t group) const {
    return !is_by_revision_ || cutoffs_.contains(group);
  }
  // Says which writes the undo of a flush or drop cannot bring back.
  [[nodiscard]] const std::set<std::string>& warnings() const { return warnings_; }

 private:
  struct BlockLocation {
    uint32_t file = 0;  // a position in files_
    uint64_t offset = 0;
  };
  struct GroupBlocks {
    std::vector<BlockLocation> snapshot;
    std::vector<BlockLocation> log;
    uint64_t snapshot_bytes = 0;
    uint64_t last_index = 0;  // the log has no gap up to here
  };
  // The replay of a group ends within this entry, after this many of its commands.
  struct Cutoff {
    uint64_t index = UINT64_MAX;
    size_t commands = 0;
  };
  using OnBlock = std::function<Result<bool>(const Block& block)>;
  // Returns false to end the replay.
  using OnEntry = std::function<Result<bool>(const LogEntry& entry)>;

  [[nodiscard]] static Result<RestorePlan> make_for_time(const Archive& archive,
                                                         const RestorePoint& point,
                                                         ProgressReporter& progress);
  [[nodiscard]] bool add_block(const Block& block, BlockLocation location);
  [[nodiscard]] Status add_log_file(const std::string& path, std::optional<uint64_t> until_ms,
                                    BodyReadMode mode, ProgressReporter& progress);
  [[nodiscard]] Status stop_at_revisions(const RestorePoint& point, const std::string& keyspace,
                                         ProgressReporter& progress);
  [[nodiscard]] Result<uint64_t> find_revision(uint32_t group, uint64_t target_revision,
                                               ProgressReporter& progress);
  [[nodiscard]] Status stop_before_deletion(const RestorePoint& point, const std::string& name,
                                            ProgressReporter& progress);
  [[nodiscard]] Result<kv::Keyspace> find_keyspace(const RestorePoint& point,
                                                   const std::string& name,
                                                   ProgressReporter& progress);
  [[nodiscard]] Status find_deletion(uint32_t group, const RestorePoint& point,
                                     kv::KeyspaceId database, ProgressReporter& progress);
  [[nodiscard]] Status no_deletion_error(const RestorePoint& point, const std::string& name) const;
  [[nodiscard]] Status read_blocks(const std::vector<BlockLocation>& locations,
                                   ProgressReporter& progress, const OnBlock& on_block) const;
  [[nodiscard]] Result<RebuiltState> load_snapshot(uint32_t group,
                                                   ProgressReporter& progress) const;
  [[nodiscard]] Status replay(uint32_t group, const RebuiltState& rebuilt,
                              ProgressReporter& progress, const OnEntry& on_entry) const;

  FileHeader header_;  // the header of the base backup
  std::vector<std::string> files_;
  std::vector<GroupBlocks> groups_;
  ClusterLogPosition end_position_;   // the replay stops at these log indexes
  std::optional<uint64_t> limit_ms_;  // if set, the replay also stops after this time
  std::map<uint32_t, Cutoff> cutoffs_;
  bool is_by_revision_ = false;
  std::set<std::string> warnings_;
};

}  // namespace quorate::cli
