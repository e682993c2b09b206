// SPDX-License-Identifier: Apache-2.0
#include "server/backup/backups.h"

#include <algorithm>
#include <utility>

#include "base/codec.h"
#include "base/format.h"
#include "base/when_all.h"
#include "server/console/sample.h"
#include "server/monitors/quorum_risks.h"
#include "server/monitors/set_metric.h"

namespace quorate::server {
namespace {

constexpr size_t kSnapshotPieceBytes = 1024 * 1024;
constexpr Duration kReadTimeout = Duration::seconds(3);
constexpr Duration kRetentionUpdateInterval = Duration::millis(500);
// A backup may stall for this long, for example behind a slow upload, before its files are closed.
constexpr Duration kBackupIdleTimeout = Duration::seconds(600);
// The maximum number of concurrent backups, each of which keeps old snapshot files on the disk. At
// the limit, a new backup evicts the one that has been idle the longest.
constexpr size_t kBackupsMax = 8;
// If a group does not start a new snapshot within this time, the backup uses the group's existing
// snapshot. The timeout is reset as long as the node is busy writing another group's snapshot.
constexpr Duration kSnapshotStartTimeout = Duration::seconds(2);
// The cluster status shows a warning if a backup archive is this far behind the log.
constexpr Duration kArchiveLagWarnThreshold = Duration::seconds(900);
// While replicas stay for an archive, their leader checks this often whether they are still needed.
constexpr Duration kLeavingCheckInterval = Duration::seconds(1);

constexpr std::string_view kArchivePrefix = "archive/";

std::string encode_read(const Backups::ReadRequest& read) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kBackupRequestTag);
  writer.u8(static_cast<uint8_t>(read.kind));
  writer.id(read.group);
  writer.u64(read.backup_id);
  writer.varint(read.from);
  writer.id(read.through);
  writer.stamp(read.expected_timestamp);
  writer.raw(read.cutoff.has_value() ? read.cutoff->text() : "");
  return bytes;
}

std::string encode_archive(const Backups::ArchiveProgress& archive) {
  std::string bytes;
  Writer writer(bytes);
  writer.stamp(archive.position.timestamp);
  writer.stamp(archive.gap_at);
  for (const Index index : archive.position.indexes) {
    writer.id(index);
  }
  return bytes;
}

Backups::ArchiveProgress decode_archive(std::string_view bytes) {
  Reader reader(bytes);
  Backups::ArchiveProgress archive{{reader.stamp()}, reader.stamp()};
  while (reader.ok() && reader.remaining() > 0) {
    archive.position.indexes.push_back(reader.id<Index>());
  }
  return archive;
}

// An operator can tell a node to skip committed commands that crash it. Returns the payload of an
// entry without those commands, so that a restore has the same result.
// If `cutoff` is in this entry, it is left out too, with all commands after it.
Result<std::string> payload_without_skipped(const raft::Entry& entry,
                                            const node::CrashLoopGuard& guard,
                                            const std::optional<node::CommandId>& cutoff) {
  const bool contains_cutoff = cutoff.has_value() && cutoff->index == entry.index;
  const std::string_view payload = entry.payload.view();
  state::BatchReader reader(payload);
  state::BatchWriter kept;
  state::BatchCommand command;
  uint32_t position = 0;
  for (; reader.next(command); ++position) {
    if (!guard.should_skip(entry.index, position) &&
        !(contains_cutoff && position >= cutoff->position)) {
      kept.add(command);
    }
  }
  if (contains_cutoff && position <= cutoff->position) {
    return Status(Code::kNotFound, "the log has no command " + cutoff->text());
  }
  if (kept.empty()) {
    return std::string(payload.substr(0, 1));
  }
  return kept.build();
}

std::string group_name(GroupId group) { return str_format("group {}", group); }

// Returns the command at which the replica is halted, if it is. If the format level of an entry is
// too high, that is the first command of the entry.
std::optional<node::CommandId> halted_command(node::Group& group) {
  if (!group.state().is_halted()) {
    return std::nullopt;
  }
  const node::CommandId first{group.id(), group.applied().next(), 0};
  const node::CommandId suspect = group.crash_guard().suspect_command().value_or(first);
  return suspect.index == first.index ? suspect : first;
}

// Tells whether the group would accept the image of a backup (GroupMachine::apply_restore()).
Result<std::string> read_emptiness(const Backups::ReadRequest& read, node::Group& group) {
  if (!group.state().is_usable() || group.state().has_paused_command() ||
      group.applied() < read.through) {
    return Status(Code::kUnavailable,
                  str_format("the replica of {} is not ready", group_name(read.group)));
  }
  bool is_empty = true;
  for (uint8_t number = 1; number < state::kServicesMax; ++number) {
    const auto* const machine = group.machine().service(static_cast<state::ServiceId>(number));
    is_empty = is_empty && (machine == nullptr || !machine->is_in_use());
  }
  std::string bytes;
  Writer(bytes).u8(is_empty ? 1 : 0);
  return bytes;
}

// A backup must not end earlier than necessary, because the commands that it leaves out may have
// been acknowledged. Fails if the replica on `node` gets further than `cutoff`, or may yet do so.
Status check_cannot_pass_cutoff(const node::CommandId& cutoff, node::Group& group, NodeId node) {
  const std::string name = str_format("node {}", node);
  const std::optional<node::CommandId> suspect = group.crash_guard().suspect_command();
  if (suspect > cutoff && suspect == halted_command(group)) {
    return Status(Code::kPreconditionFailed,
                  str_format("{} has halted at the later command {}; use that number, or the "
                             "backup would lack more writes than necessary",
                             name, suspect->text()));
  }
  if (const NodeId leader = group.raft().leader();
      group.applied() >= cutoff.index || !leader.none()) {
    return Status(
        Code::kPreconditionFailed,
        str_format("{} is not halted at command {}: {}", group_name(cutoff.group), cutoff.text(),
                   leader.none() ? name + " has applied it" : "it still has a leader"));
  }
  if (const auto& skip = group.crash_guard().awaited_skip(); skip.has_value() && skip != suspect) {
    return Status(Code::kPreconditionFailed,
                  str_format("{} is halted only by the file {}; unless a node has a skipped- file, "
                             "delete it and restart the node",
                             name, node::SkippedCommand::file_name(*skip)));
  }
  if (!group.state().is_halted() && (suspect > cutoff || group.applied() < group.log().commit())) {
    return Status(
        Code::kUnavailable,
        str_format("{} is still replaying the log of {}; if it makes no progress, stop it", name,
                   group_name(cutoff.group)));
  }
  return Status::success();
}

}  // namespace

uint64_t Backups::cluster_id() const {
  const meta::ClusterMap* const map = deps_.placement.map();
  if (map == nullptr) {
    return 0;
  }
  return map->settings.cluster_nonce;
}

// ---- positions ----------------------------------------------------------------------------------

// Finds the log index of each group up to which a backup must copy. The meta group's index is read
// before and after those of the data groups. If it has not changed in between, the backup's
// metadata, such as the list of keyspaces, is consistent with its data. Otherwise the call fails,
// and the client retries.
void Backups::find_position(bool is_survivor, const Cutoffs& cutoffs,
                            UniqueFunction<void(Result<ClusterLogPosition>)> done) {
  if (cluster_id() == 0) {
    return done(Status(Code::kUnavailable, "this node has not loaded the cluster map yet"));
  }
  ClusterLogPosition position{deps_.node.clock().wall(),
                              std::vector<Index>(deps_.node.groups() + 1)};
  if (!is_survivor) {
    return fetch_index(
        meta::kMetaGroup, cutoffs,
        [this, position, cutoffs, done = std::move(done)](Result<Index> index) mutable {
          if (!index.ok()) {
            return done(index.status());
          }
          position.indexes[0] = *index;
          fetch_data_group_indexes(std::move(position), cutoffs, std::move(done));
        });
  }
  for (uint32_t number = 0; number < position.indexes.size(); ++number) {
    node::Group* const group = deps_.node.group(GroupId(number));
    if (group == nullptr || group->raft().last_index().none()) {
      return done(
          Status(Code::kNotFound,
                 str_format("this node has no data of {}, so it cannot back up the cluster alone",
                            group_name(GroupId(number)))));
    }
    position.indexes[number] = group->raft().last_index();
    if (const auto cutoff = cutoffs.find(group->id()); cutoff != cutoffs.end()) {
      if (const Status status = check_cannot_pass_cutoff(cutoff->second, *group, deps_.node.id());
          !status.ok()) {
        return done(status);
      }
      position.indexes[number] = cutoff->second.index;
      const std::vector<NodeId>& voters = group->raft().config().voters;
      position.unchecked_nodes.insert(voters.begin(), voters.end());
      position.unchecked_nodes.erase(deps_.node.id());
    }
  }
  done(position);
}

void Backups::fetch_data_group_indexes(ClusterLogPosition position, const Cutoffs& cutoffs,
                                       UniqueFunction<void(Result<ClusterLogPosition>)> done) {
  for (const auto& [group, cutoff] : cutoffs) {
    for (const NodeId node : replicas_of(group)) {
      if (is_down(node)) {
        position.unchecked_nodes.insert(node);
      }
    }
  }
  using Total = std::pair<ClusterLogPosition, Status>;
  WhenAll<Total> all({std::move(position), Status()});
  for (uint32_t number = 1; number <= deps_.node.groups(); ++number) {
    fetch_index(GroupId(number), cutoffs,
                all.add([number](Total& total, const Result<Index>& index) {
                  total.first.indexes[number] = index.ok() ? *index : Index();
                  keep_first_error(total.second, index);
                }));
  }
  all.then([this, cutoffs, done = std::move(done)](Total& total) mutable {
    if (!total.second.ok()) {
      return done(total.second);
    }
    fetch_index(
        meta::kMetaGroup, cutoffs,
        [found = total.first, done = std::move(done)](Result<Index> meta_index) mutable {
          if (!meta_index.ok()) {
            done(meta_index.status());
          } else if (*meta_index != found.indexes[0]) {
            done(Status(Code::kUnavailable, "the cluster's metadata is changing; try again"));
          } else {
            done(found);
          }
        });
  });
}

// Asks the replicas in turn whether the backup may end before `cutoff`.
void Backups::check_cutoff(const node::CommandId& cutoff, std::vector<NodeId> nodes,
                           UniqueFunction<void(Result<Index>)> done) {
  if (nodes.empty()) {
    return done(cutoff.index);
  }
  const NodeId node = nodes.back();
  nodes.pop_back();
  read({.kind = ReadRequest::Kind::kCheckCutoff, .group = cutoff.group, .cutoff = cutoff}, node,
       [this, cutoff, nodes, done = std::move(done)](Result<std::string> result) mutable {
         if (!result.ok()) {
           return done(result.status());
         }
         check_cutoff(cutoff, std::move(nodes), std::move(done));
       });
}

// Finds a log index that covers all acknowledged writes of the group. The function sends an empty
// linearizable query, and takes the index from the response.
void Backups::fetch_index(GroupId group, const Cutoffs& cutoffs,
                          UniqueFunction<void(Result<Index>)> done) {
  if (cutoffs.contains(group)) {
    return check_cutoff(cutoffs.at(group), live_replicas_of(group), std::move(done));
  }
  const std::string ready_query = state::encode_ready_query({});
  deps_.node.query(
      {.group = group,
       .service = group.none() ? state::ServiceId::kMeta : state::ServiceId::kKv,
       .mode = {},
       .body = ready_query,
       .timeout = kReadTimeout,
       .is_internal = true},
      lifetime_.guard([done = std::move(done)](const Status& status, std::string_view,
                                               const state::AnswerOrigin& origin) mutable {
        done(status.ok() ? Result<Index>(origin.index) : Result<Index>(status));
      }));
}

// ---- choosing a node ----------------------------------------------------------------------------

void Backups::read(const ReadRequest& read, NodeId node, ResponseCallback done) {
  if (read.is_survivor) {
    return done(read_local(read));
  }
  read_from_replicas(read, node.none() ? live_replicas_of(read.group) : std::vector{node}, {},
                     std::move(done));
}

// Returns the live nodes that have a replica of `group`, in the order in which to try them. This
// node comes first, which avoids traffic between nodes. An operator can thus choose the node that
// serves a backup by connecting to that node.
std::vector<NodeId> Backups::live_replicas_of(GroupId group) const {
  std::vector<NodeId> nodes = replicas_of(group);
  std::erase_if(nodes, [this](NodeId node) { return is_down(node); });
  return nodes;
}

bool Backups::is_down(NodeId node) const {
  return node != deps_.node.id() && !deps_.node.peers().is_alive(node);
}

std::vector<NodeId> Backups::replicas_of(GroupId group) const {
  std::vector<NodeId> nodes;
  const auto add = [&](NodeId node) {
    if (!meta::contains(nodes, node)) {
      nodes.push_back(node);
    }
  };
  if (deps_.node.group(group) != nullptr) {
    add(deps_.node.id());
  }
  const meta::ClusterMap* const map = deps_.placement.map();
  if (const meta::Group* const entry = map == nullptr ? nullptr : map->group(group)) {
    std::ranges::for_each(entry->reported.members.voters, add);
    std::ranges::for_each(entry->desired_voters, add);
    std::ranges::for_each(entry->reported.members.learners, add);
  }
  return nodes;
}

// Tries the nodes in turn. If all fail, kUnavailable is reported in preference to other errors, so
// that the client retries: the unavailable node may still have entries that the others have
// dropped.
void Backups::read_from_replicas(const ReadRequest& read, std::vector<NodeId> nodes, Status failure,
                                 ResponseCallback done) {
  if (nodes.empty()) {
    return done(failure.ok() ? Status(Code::kUnavailable, str_format("no replica of {} responds",
                                                                     group_name(read.group)))
                             : failure);
  }
  const NodeId node = nodes.front();
  nodes.erase(nodes.begin());
  auto on_result = [this, read, nodes, failure,
                    done = std::move(done)](Result<std::string> result) mutable {
    if (result.ok()) {
      return done(std::move(result));
    }
    read_from_replicas(read, std::move(nodes),
                       failure.code() == Code::kUnavailable ? failure : result.status(),
                       std::move(done));
  };
  if (node == deps_.node.id()) {
    return on_result(read_local(read));
  }
  deps_.node.dispatcher().query_node(
      node, encode_read(read), kReadTimeout,
      lifetime_.guard([node, on_result = std::move(on_result)](const Status& request_status,
                                                               std::string_view answer) mutable {
        Reader reader(answer);
        Status status;
        if (request_status.ok()) {
          status = state::decode_status(reader);
        } else {
          status = Status(Code::kUnavailable, str_format("node {} does not respond", node));
        }
        if (status.ok()) {
          on_result(std::string(reader.rest()));
        } else {
          on_result(status);
        }
      }));
}

std::string Backups::handle_peer_request(std::string_view request) {
  Reader reader(request.substr(1));
  ReadRequest read{static_cast<ReadRequest::Kind>(reader.u8()),
                   reader.id<GroupId>(),
                   reader.u64(),
                   reader.varint(),
                   reader.id<Index>(),
                   reader.stamp()};
  const std::string_view cutoff = reader.rest();
  read.cutoff = node::CommandId::parse(cutoff);
  const bool needs_cutoff = !cutoff.empty() || read.kind == ReadRequest::Kind::kCheckCutoff;
  Result<std::string> result = Status(Code::kCorrupted, "cannot decode a request for a backup");
  if (reader.ok() && read.kind <= ReadRequest::Kind::kCheckEmpty &&
      read.cutoff.has_value() == needs_cutoff) {
    result = read_local(read);
  }
  std::string answer;
  state::encode_status(result.status(), answer);
  if (!result.ok()) {
    return answer;
  }
  return answer.append(*result);
}

// ---- reading the local replica ------------------------------------------------------------------

Result<std::string> Backups::read_local(const ReadRequest& read) {
  if (read.kind == ReadRequest::Kind::kClose) {
    backups_.erase(read.backup_id);
    return std::string();
  }
  const auto backup = backups_.find(read.backup_id);
  if (backup != backups_.end()) {
    backup->second.expires_at = now_ + kBackupIdleTimeout;
  }
  node::Group* const group = deps_.node.group(read.group);
  if (read.kind == ReadRequest::Kind::kCheckCutoff) {
    if (group != nullptr) {
      RETURN_IF_ERROR(check_cannot_pass_cutoff(*read.cutoff, *group, deps_.node.id()));
    }
    return std::string();
  }
  if (read.kind != ReadRequest::Kind::kSnapshot) {
    if (group == nullptr) {
      return Status(Code::kNotFound, "this node has no replica of " + group_name(read.group));
    }
    if (read.kind == ReadRequest::Kind::kOpen) {
      return open_snapshot(read, *group);
    }
    if (read.kind == ReadRequest::Kind::kCheckEmpty) {
      return read_emptiness(read, *group);
    }
    return read_log(read, *group);
  }
  if (backup == backups_.end() || !backup->second.snapshots.contains(read.group) ||
      backup->second.snapshots[read.group].file == nullptr) {
    return Status(Code::kNotFound,
                  str_format("node {} no longer has the snapshots of this backup, because it was "
                             "restarted or the backup stalled; run a new backup",
                             deps_.node.id()));
  }
  Snapshot& snapshot = backup->second.snapshots[read.group];
  snapshot.needs_log = false;
  return snapshot.file->read(read.from, kSnapshotPieceBytes);
}

Result<std::string> Backups::open_snapshot(const ReadRequest& read, node::Group& group) {
  const bool is_halted = read.cutoff.has_value();
  if (is_halted && halted_command(group) != read.cutoff) {
    return Status(
        Code::kPreconditionFailed,
        str_format("{} is not halted at command {}; 'quorate cluster status' shows the number",
                   group_name(read.group), read.cutoff->text()));
  }
  if (!read.is_survivor && !is_halted &&
      (!group.state().is_usable() || group.raft().is_suspect() || group.raft().leader().none())) {
    return Status(Code::kUnavailable,
                  str_format("the replica of {} is not ready", group_name(read.group)));
  }
  if (!read.is_survivor && !is_halted &&
      deps_.node.flush_age() >= node::FlushWaitQueue::kHungFlushTimeout) {  // no snapshot would end
    return Status(Code::kUnavailable, str_format("the disk of node {} hangs", deps_.node.id()));
  }
  if (!backups_.contains(read.backup_id) && backups_.size() == kBackupsMax) {
    backups_.erase(std::ranges::min_element(
        backups_, {}, [](const auto& each) { return each.second.expires_at; }));
  }
  // The snapshot below lets the node compact its log. A continuous backup (an archive) may have
  // been registered just now, so first mark the entries that it has yet to copy as retained.
  update_log_retention();
  ActiveBackup& backup = backups_[read.backup_id];
  backup.expires_at = now_ + kBackupIdleTimeout;
  const Index min_index = read.is_survivor || is_halted ? Index() : group.applied();
  Snapshot& snapshot =
      backup.snapshots.try_emplace(read.group, Snapshot{min_index, now_ + kSnapshotStartTimeout})
          .first->second;
  if (!snapshot.is_open && !awaits_new_snapshot(snapshot, group)) {
    if (!snapshot_index(read.group).none()) {
      auto file = deps_.node.storage().snapshots().newest(read.group);
      RETURN_IF_ERROR(file);
      snapshot.file = std::move(*file);
    }
    snapshot.is_open = true;
    update_log_retention();
  }
  uint64_t bytes = snapshot.file == nullptr ? 0 : snapshot.file->info().bytes;
  if (node::Storage& storage = deps_.node.storage();
      !snapshot.is_open && storage.is_snapshotting()) {
    storage.expedite_snapshot();
    bytes = storage.snapshot_throttle().written_bytes();
  }
  std::string answer;
  Writer writer(answer);
  writer.boolean(snapshot.is_open);
  writer.id(deps_.node.id());
  writer.id(snapshot.file == nullptr ? Index() : snapshot.file->info().index);
  writer.varint(bytes);
  return answer;
}

// Returns true if the backup should wait for a new snapshot, and starts that snapshot if necessary.
// A new snapshot leaves less log to copy, which keeps the backup small and its restore fast. The
// backup falls back to the existing snapshot if the disk is nearly full or the new snapshot fails.
bool Backups::awaits_new_snapshot(Snapshot& snapshot, node::Group& group) {
  const bool is_disk_low = deps_.node.peers().report_of(deps_.node.id()).is_short_of_disk;
  if (is_disk_low || snapshot_index(group.id()) >= snapshot.min_index) {
    return false;
  }
  if (group.is_snapshotting()) {
    return true;
  }
  if (deps_.node.storage().is_snapshotting()) {
    snapshot.start_deadline = now_ + kSnapshotStartTimeout;
  } else if (now_ >= snapshot.start_deadline) {
    return false;
  } else if (group.start_snapshot()) {
    snapshot.start_deadline = now_;  // if this snapshot fails, use the old one
  }
  return true;
}

Index Backups::snapshot_index(GroupId group) const {
  for (const wal::SnapshotInfo& info : deps_.node.storage().snapshots().list()) {
    if (info.group == group) {
      return info.index;
    }
  }
  return {};
}

// Returns the last entry that may be read. A replica that waits for the vote on a skip does not
// know yet whether the command belongs in a backup.
Index Backups::readable_end(const ReadRequest& read, node::Group& group) const {
  if (read.is_survivor) {
    return group.raft().last_index();
  }
  Index end = group.log().commit();
  if (read.cutoff.has_value()) {
    return end;
  }
  for (const auto& [command, is_confirmed] : deps_.node.replicas().skipped_commands()) {
    if (!is_confirmed && command.group == read.group && command.index > group.applied()) {
      end = std::min(end, command.index.previous());
    }
  }
  return end;
}

Result<std::string> Backups::read_log(const ReadRequest& read, node::Group& group) {
  const Index after(read.from);
  const Index end = readable_end(read, group);
  const Index compacted = deps_.node.storage().wal().compacted(read.group);
  const std::string entry_name =
      str_format("entry {} of {}", after.value() + 1, group_name(read.group));
  if (after < compacted) {
    return Status(Code::kPreconditionFailed, "the cluster no longer has " + entry_name);
  }
  if (after >= end) {
    return Status(Code::kUnavailable, entry_name + " has not reached this node yet");
  }
  if (read.expected_timestamp != Stamp() && after > compacted) {
    const Result<raft::Entries> entries = group.log().read_range(after, after, now_);
    RETURN_IF_ERROR(entries);
    if (entries->front().timestamp != read.expected_timestamp) {
      return Status(Code::kPreconditionFailed, "the cluster has lost writes before " + entry_name);
    }
  }
  const Result<raft::Entries> entries =
      group.log().read_range(after.next(), std::min(end, read.through), now_);
  RETURN_IF_ERROR(entries);
  const bool must_filter =
      read.cutoff.has_value() || !deps_.node.replicas().skipped_commands().empty();
  std::string page;
  Writer writer(page);
  for (const raft::Entry& entry : *entries) {
    writer.u8(static_cast<uint8_t>(entry.kind));
    writer.stamp(entry.timestamp);
    if (entry.kind == raft::EntryKind::kCommand && must_filter) {
      const Result<std::string> payload =
          payload_without_skipped(entry, group.crash_guard(), read.cutoff);
      RETURN_IF_ERROR(payload);
      writer.bytes(*payload);
    } else {
      writer.bytes(entry.payload.view());
    }
  }
  return page;
}

// ---- archives -----------------------------------------------------------------------------------

void Backups::store_archive(const std::string& name, const ArchiveProgress& archive, Done done) {
  if (has_missing_archive_ && name != kMissingArchive) {
    remove_archive(std::string(kMissingArchive), [](const Status&) {});  // else at the next report
  }
  const meta::CreateObject create{state::ServiceId::kNode, std::string(kArchivePrefix) + name, 1,
                                  encode_archive(archive)};
  meta_.query(meta::GetObject{create.kind, create.name}, {},
              [this, alive = lifetime_.observe(), create, done = std::move(done)](
                  const meta::Answer& answer, const state::AnswerOrigin&) mutable {
                const auto* const found =
                    answer.ok() ? std::get_if<meta::ObjectFound>(&*answer) : nullptr;
                if (!alive || (!answer.ok() && answer.status().code() != Code::kNotFound)) {
                  return done(answer.status());
                }
                meta::Command command = create;
                if (found != nullptr) {
                  command = meta::ChangeObject{create.kind, create.name, found->object.id,
                                               found->object.options, create.options};
                }
                meta_.apply(command, [done = std::move(done)](const meta::Answer& stored,
                                                              const state::AnswerOrigin&) mutable {
                  done(stored.status());
                });
              });
}

void Backups::remove_archive(const std::string& name, Done done) {
  meta_.apply(
      meta::DeleteObject{state::ServiceId::kNode, std::string(kArchivePrefix) + name},
      [done = std::move(done)](const meta::Answer& answer, const state::AnswerOrigin&) mutable {
        done(answer.status());
      });
}

void Backups::poll(Instant now, uint64_t log_bytes_max) {
  now_ = now;
  if (std::exchange(log_bytes_max_, log_bytes_max) == log_bytes_max && now < next_update_at_) {
    return;
  }
  next_update_at_ = now + kRetentionUpdateInterval;
  std::erase_if(backups_, [now](const auto& each) { return each.second.expires_at <= now; });
  update_log_retention();
}

// An archive is a continuous backup of the logs, and the meta group records how far each has been
// copied. Loads these positions from the local replica. Does nothing while that replica is
// replaying its log after a restart, because the list of archives may be incomplete.
void Backups::load_archives() {
  const meta::State* const meta_state = deps_.placement.state();
  const node::Group* const group = deps_.node.group(meta::kMetaGroup);
  if (meta_state == nullptr || meta_state->map().generation == generation_ ||
      (!archives_loaded_ && group->applied() < group->raft().commit())) {
    return;
  }
  archives_loaded_ = true;
  generation_ = meta_state->map().generation;
  archives_.clear();
  for (const meta::CatalogObject& object : meta_state->objects(state::ServiceId::kNode)) {
    if (object.name.starts_with(kArchivePrefix)) {
      archives_[object.name.substr(kArchivePrefix.size())] = decode_archive(object.options);
    }
  }
  has_missing_archive_ = archives_.erase(std::string(kMissingArchive)) != 0;
}

void Backups::update_log_retention() {
  load_archives();
  node::LogRetention::Readers readers;
  for (const auto& [name, archive] : archives_) {
    for (uint32_t number = 0; number < archive.position.indexes.size(); ++number) {
      readers.emplace(GroupId(number), archive.position.indexes[number]);
    }
  }
  for (const auto& [id, backup] : backups_) {
    for (const auto& [group, snapshot] : backup.snapshots) {
      if (snapshot.is_open && snapshot.needs_log) {
        readers.emplace(group, snapshot.file == nullptr ? Index() : snapshot.file->info().index);
      }
    }
  }
  // Right after a restart, this node does not know which entries the backup archives have yet to
  // copy. Retain the whole remaining log until it does.
  for (const GroupId group : archives_loaded_ ? std::vector<GroupId>() : deps_.node.group_ids()) {
    readers.emplace(group, deps_.node.storage().wal().compacted(group));
  }
  const std::vector<GroupId> dropped_groups =
      deps_.node.storage().retention().set_readers(std::move(readers), log_bytes_max_, now_);
  for (const GroupId group : archives_loaded_ ? dropped_groups : std::vector<GroupId>()) {
    ++log_drops_;
    deps_.log.warning(
        "backup",
        {{"group", group.value()},
         {"message", log_bytes_max_ == 0
                         ? "the disk is nearly full, so log entries were dropped before a "
                           "backup or an archiver had read them"
                         : "storage.backup_log_max is exceeded, so log entries were dropped "
                           "before a backup or an archiver had read them"}});
  }
}

std::vector<NodeId> Backups::find_log_keepers(const meta::Group& desired,
                                              const meta::Members& members) {
  const meta::ClusterMap& map = *deps_.placement.map();
  std::vector<NodeId> active, staying, leaving;
  for (const meta::Node& node : map.nodes) {
    if (node.state == meta::NodeState::kActive) {
      active.push_back(node.id);
    }
    if (node.state == meta::NodeState::kRemoved || node.evicted) {
      continue;
    }
    const bool is_wanted = meta::contains(desired.desired_voters, node.id);
    if (is_wanted && meta::contains(members.voters, node.id)) {
      staying.push_back(node.id);
    } else if (!is_wanted && meta::is_member(members, node.id)) {
      leaving.push_back(node.id);
    }
  }
  if (desired.id == meta::kMetaGroup || leaving.empty()) {
    return {};
  }
  // The checks below assume that the leader's log stays. If it leaves, its successor decides.
  if (!archives_loaded_ || (!archives_.empty() && meta::contains(leaving, deps_.node.id()))) {
    return leaving;
  }
  std::vector<NeededEntry> entries;
  // A draining node is removed as soon as it has left the data groups, and takes its log of the
  // meta group with it. So each data group also waits for that log.
  for (const GroupId group : {desired.id, meta::kMetaGroup}) {
    for (const auto& [name, archive] : archives_) {
      if (group.value() >= archive.position.indexes.size()) {
        continue;
      }
      const Index position = archive.position.indexes[group.value()];
      if (position < deps_.node.storage().wal().compacted(group)) {
        entries.push_back({{ReadRequest::Kind::kLog, group, 0, position.value(), position.next()},
                           group == meta::kMetaGroup ? active : staying,
                           leaving});
      }
    }
  }
  LeavingReplicasCheck& check = leaving_checks_[desired.id];
  if (entries.empty() || check.passed_at_epoch == desired.epoch) {
    return {};
  }
  if (now_ >= check.next_at) {
    check.next_at = Instant::never();
    check_leaving_replicas(
        std::move(entries), [this, &check, epoch = desired.epoch](bool must_stay) {
          check = {must_stay ? std::nullopt : std::optional(epoch), now_ + kLeavingCheckInterval};
        });
  }
  return leaving;
}

void Backups::check_leaving_replicas(std::vector<NeededEntry> entries,
                                     UniqueFunction<void(bool)> done) {
  if (entries.empty()) {
    return done(false);
  }
  const NeededEntry entry = std::move(entries.back());
  entries.pop_back();
  auto on_staying = [this, entry, entries,
                     done = std::move(done)](Result<std::string> page) mutable {
    if (page.ok()) {
      return check_leaving_replicas(std::move(entries), std::move(done));
    }
    read_from_replicas(entry.read, entry.leaving, {},
                       [this, entries, done = std::move(done)](Result<std::string> kept) mutable {
                         if (kept.ok() || kept.status().code() == Code::kUnavailable) {
                           return done(true);
                         }
                         // The archive has a gap already, so waiting would not help.
                         check_leaving_replicas(std::move(entries), std::move(done));
                       });
  };
  read_from_replicas(entry.read, entry.staying, {}, std::move(on_staying));
}

void Backups::collect_metrics(Metrics& metrics) const {
  set_gauge(metrics, "quorate_backup_log_bytes",
            "Bytes of log that this node keeps only for backups and archivers.",
            deps_.node.storage().retention().retained_bytes());
  set_gauge(metrics, "quorate_backup_log_max_bytes", "The limit of quorate_backup_log_bytes.",
            log_bytes_max_);
  set_counter(metrics, "quorate_backup_log_drops_total",
              "Times that this node dropped log entries before a backup or archiver had read them.",
              log_drops_);
  set_gauge(metrics, "quorate_archive_missing",
            "1 if the cluster was restored from one with an archive, and has none.",
            has_missing_archive_ && archives_.empty() ? 1 : 0);
  const Stamp now = deps_.node.clock().wall();
  for (const auto& [name, archive] : archives_) {
    metrics
        .gauge("quorate_archive_lag_seconds",
               "Age of the latest point in time that the archive is known to contain.",
               {{"archive", name}})
        .set(std::max<int64_t>(now.millis() - archive.position.timestamp.millis(), 0) / 1'000);
    metrics
        .gauge("quorate_archive_gap_timestamp_seconds",
               "Unix time at which the archiver last found that it had missed log entries; 0 if "
               "never.",
               {{"archive", name}})
        .set(archive.gap_at.millis() / 1'000);
  }
}

// Reads the catalogue, because archives_ may not have a new archive yet.
bool Backups::has_archive() const {
  const meta::State* const catalogue = deps_.node.meta_state();
  return catalogue != nullptr &&
         std::ranges::any_of(catalogue->objects(state::ServiceId::kNode), [](const auto& object) {
           return object.name.starts_with(kArchivePrefix) &&
                  object.name.substr(kArchivePrefix.size()) != kMissingArchive;
         });
}

void Backups::add_warnings(std::vector<std::string>& warnings) const {
  if (has_missing_archive_ && archives_.empty()) {
    warnings.push_back(
        str_format("This cluster was restored from one with an archive, but has none, so "
                   "point-in-time recovery is off. Start the archiver with a new directory, or run "
                   "'quorate backup forget {}'.",
                   kMissingArchive));
  }
  // A node with a full disk drops log that a running archiver has copied but not yet reported.
  const bool is_disk_low = deps_.node.peers().report_of(deps_.node.id()).is_short_of_disk;
  for (const auto& [name, archive] : archives_) {
    const int64_t lag_millis =
        deps_.node.clock().wall().millis() - archive.position.timestamp.millis();
    bool has_gap = false;
    for (uint32_t number = 0; number < archive.position.indexes.size(); ++number) {
      has_gap |=
          archive.position.indexes[number] < deps_.node.storage().wal().compacted(GroupId(number));
    }
    if ((has_gap && !is_disk_low) || lag_millis >= kArchiveLagWarnThreshold.millis()) {
      warnings.push_back(str_format(
          "The archive {} is {} s behind, and this node {} that the archive lacks. Start the "
          "archiver, or run 'quorate backup forget {}'.",
          name, lag_millis / 1'000, has_gap ? "no longer has all the log" : "keeps the log", name));
    }
  }
  add_log_keeper_warnings(warnings);
}

void Backups::add_log_keeper_warnings(std::vector<std::string>& warnings) const {
  const meta::ClusterMap* const map = deps_.placement.map();
  if (map == nullptr || archives_.empty()) {
    return;
  }
  std::map<NodeId, std::vector<GroupId>> groups_by_keeper;
  for (const meta::Group& group : map->groups) {
    for (const NodeId learner : group.reported.members.learners) {
      if (group.id != meta::kMetaGroup && !meta::contains(group.desired_voters, learner)) {
        groups_by_keeper[learner].push_back(group.id);
      }
    }
  }
  const std::string& oldest = std::ranges::min_element(archives_, {}, [](const auto& each) {
                                return each.second.position.timestamp;
                              })->first;
  for (const auto& [node, groups] : groups_by_keeper) {
    warnings.push_back(str_format(
        "The removal of node {} from {}{} waits until the archive {} has copied the node's log. "
        "Start the archiver, or end the wait with 'quorate backup forget {}'.",
        node, groups.size() == 1 ? "group " : "groups ", format_groups(groups), oldest, oldest));
  }
}

// ---- restores -----------------------------------------------------------------------------------

void Backups::find_revision(GroupId group, UniqueFunction<void(Result<Revision>)> done) {
  if (group.none()) {
    return done(Revision());
  }
  deps_.kv.stats_of(group, {}, {},
                    [done = std::move(done)](const Result<kv::KeyspaceUsage>& usage,
                                             const state::AnswerOrigin&) mutable {
                      if (usage.ok()) {
                        done(usage->revision);
                      } else {
                        done(usage.status());
                      }
                    });
}

void Backups::restore(GroupId group, const state::RestoreStep& step, uint8_t level, Done done) {
  // A restore may exceed the memory limit by a margin (the node's reserve). Otherwise the backup of
  // a full cache could not be restored.
  if (!step.bytes.empty() && deps_.node.is_short_of_memory(state::ServiceId::kKv) &&
      !deps_.node.has_memory_reserve()) {
    return done(Status(Code::kQuotaExceeded,
                       "the backup does not fit into the memory limit or the disk of a node"));
  }
  const std::string body = state::encode(step);
  deps_.node.propose({.group = group,
                      .service = state::ServiceId::kNode,
                      .session = {},
                      .body = body,
                      .level = level},
                     [done = std::move(done)](const Status& status, std::string_view answer,
                                              const state::AnswerOrigin&) mutable {
                       Reader reader(answer);
                       done(status.ok() ? state::decode_status(reader) : status);
                     });
}

}  // namespace quorate::server
