// SPDX-License-Identifier: Apache-2.0
#include "node/recovery.h"

#include <algorithm>
#include <map>

#include "node/replicas.h"
#include "node/turns.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// By this file in the data directory, its owner accepts that damaged entries are lost which no
// other node has. One start does so, and removes it.
constexpr const char* kLossAccepted = "accept-loss";

// The term of an entry that is in the log, or that was the last one before its start.
Term term_at(const wal::RecoveredGroup& log, Index index) {
  Term term;
  for (const wal::TermRun& run : log.terms) {
    term = run.first <= index ? run.term : term;
  }
  return term;
}

std::vector<raft::TermRun> runs_from(const wal::RecoveredGroup& log, Index index, Term term) {
  std::vector<raft::TermRun> runs = {{index, term}};
  for (const wal::TermRun& run : log.terms) {
    if (run.first > index && run.term != runs.back().term) {
      runs.push_back({run.first, run.term});
    }
  }
  return runs;
}

std::vector<raft::Entry> configs_of(const wal::RecoveredGroup& log, Index after) {
  std::vector<raft::Entry> configs;
  for (const wal::Record& record : log.marked) {
    if (record.index > after) {
      configs.push_back({record.index, record.term, static_cast<raft::EntryKind>(record.kind),
                         record.at, record.payload});
    }
  }
  return configs;
}

std::vector<raft::Hole> holes_of(const wal::RecoveredGroup& log, Index after) {
  std::vector<raft::Hole> holes;
  for (const wal::Hole& hole : log.holes) {
    if (hole.last > after) {
      holes.push_back({std::max(hole.first, after.next()), hole.last});
    }
  }
  return holes;
}

bool is_lost(const wal::RecoveredGroup& log, Index index) {
  return std::any_of(log.holes.begin(), log.holes.end(), [index](const wal::Hole& hole) {
    return hole.first <= index && index <= hole.last;
  });
}

bool is_only_member(const raft::Config& config, NodeId node) {
  return config.voters == std::vector<NodeId>{node} && !config.joint() && config.learners.empty();
}

// False if there may be another node. Group 0 is loaded first, and has a replica on every node of a
// small cluster.
bool is_only_member(const Group* group, NodeId node) {
  return group != nullptr && is_only_member(group->raft().config(), node);
}

// True if no other node may have what is in the log. A learner is still behind.
bool is_only_voter(const raft::Config& config, const Options& options) {
  return config.voters.empty()
             ? options.initial.size() == 1
             : config.voters == std::vector<NodeId>{options.id} && !config.joint();
}

// The same for a group that is not loaded yet, by the newest configuration on the disk.
bool is_only_voter(const wal::RecoveredGroup& log, const wal::SnapshotStore& snapshots,
                   const Options& options) {
  raft::Configs configs(Index(), {});
  const std::vector<wal::SnapshotInfo> all = snapshots.list();
  const auto info = std::find_if(all.begin(), all.end(), [&](const wal::SnapshotInfo& each) {
    return each.group == log.group;
  });
  if (!log.compacted.none() && info != all.end()) {
    if (const Result<raft::SnapshotMeta> meta = meta_of(*info); meta.ok()) {
      configs.reset(meta->index, meta->config);
    }
  }
  for (const raft::Entry& entry : configs_of(log, configs.newest_index())) {
    configs.add(entry);
  }
  return is_only_voter(configs.newest(), options);
}

// Puts an entry without content in the place of each that is lost, in the groups that no other node
// has. Returns these groups.
std::vector<GroupId> accept_losses(std::span<wal::RecoveredGroup> groups, Storage& storage,
                                   const Options& options) {
  wal::Wal& wal = storage.wal();
  std::vector<GroupId> settled;
  for (wal::RecoveredGroup& log : groups) {
    if (!is_only_voter(log, storage.snapshots(), options)) {
      continue;
    }
    const std::string name = "group " + std::to_string(log.group.value());
    for (const wal::Hole& hole : std::exchange(log.holes, {})) {
      for (Index index = hole.first; index <= hole.last; ++index) {
        wal::Record empty{.index = index, .term = term_at(log, index), .at = {}, .payload = {}};
        if (index == Index(1)) {  // says who the members are
          const raft::ConfigChange founding{{{raft::ChangeKind::kAddVoter, options.id}}};
          empty.kind = static_cast<uint8_t>(raft::EntryKind::kConfig);
          empty.payload = Buffer::adopt(raft::encode(founding));
          log.marked.insert(log.marked.begin(), empty);
        }
        wal.append(log.group, nullptr, {&empty, 1});
      }
      storage.note(name + " goes on without its entries " + std::to_string(hole.first.value()) +
                   " to " + std::to_string(hole.last.value()));
    }
    if (std::exchange(log.tail_suspect, false)) {
      wal.trust(log.group);
      storage.note(name + " goes on without what may have followed entry " +
                   std::to_string(log.last.value()));
    }
    settled.push_back(log.group);
  }
  return settled;
}

raft::HardState hard_state_of(const wal::State& state) {
  return {state.term, state.vote, state.commit};
}

// The file of a snapshot has checksums. So if its bytes are good and the machine refuses them,
// another version has written them.
Status explained(const Status& refused, GroupId id, env::Disk& disk, const std::string& program) {
  if (refused.ok() || refused.code() == Code::kPreconditionFailed) {
    return refused;
  }
  const std::string last = load_program(disk);
  const std::string writer = last.empty()      ? "another version"
                             : last == program ? "another build of version " + last
                                               : "version " + last;
  return refused.saying("the data of group " + std::to_string(id.value()) + " was written by " +
                        writer + " and this version cannot read it (" + refused.message() +
                        "). The checksums of the file are good, and nothing was changed: start the "
                        "version that wrote it, make a backup, and restore it into a new cluster");
}

// Makes replicas of the logs and the snapshots.
class Loader {
 public:
  Loader(env::Disk& disk, const RecoveryParts& parts)
      : disk_(disk),
        options_(parts.context.options),
        storage_(parts.storage),
        replicas_(parts.replicas),
        founding_(parts.founding),
        turns_(parts.turns) {}

  [[nodiscard]] Status load_groups(std::vector<wal::RecoveredGroup> recovered);

 private:
  [[nodiscard]] Status load_group(const wal::RecoveredGroup& log,
                                  const wal::SnapshotInfo* snapshot);
  [[nodiscard]] Status restore_machine(GroupId id, state::GroupMachine& machine, Stamp& stamp);

  env::Disk& disk_;
  const Options& options_;
  Storage& storage_;
  Replicas& replicas_;
  Founding& founding_;
  Turns& turns_;
};

Status Loader::load_groups(std::vector<wal::RecoveredGroup> recovered) {
  std::map<GroupId, wal::SnapshotInfo> snapshots;
  for (wal::SnapshotInfo& info : storage_.snapshots().list()) {
    const GroupId group = info.group;
    snapshots[group] = std::move(info);
  }
  for (const wal::RecoveredGroup& log : recovered) {
    if (log.state.term > Term(1)) {  // the founders all begin in term 1
      founding_.note_life();
    }
    const auto found = snapshots.find(log.group);
    RETURN_IF_ERROR(load_group(log, found == snapshots.end() ? nullptr : &found->second));
    if (found != snapshots.end()) {
      snapshots.erase(found);
    }
  }
  // If a segment of the log was lost with the records of a group, its snapshot still holds
  // acknowledged state.
  for (const auto& [group, info] : snapshots) {
    wal::RecoveredGroup log;
    log.group = group;
    log.tail_suspect = true;
    storage_.note("group " + std::to_string(group.value()) + " has a snapshot but no log");
    RETURN_IF_ERROR(load_group(log, &info));
  }
  // A replica itself may find that something is missing, and the next start must know that, too.
  std::vector<GroupId> suspects;
  std::string stuck;
  for (const GroupId id : replicas_.ids()) {
    const raft::Node& replica = replicas_.find(id)->raft();
    if (replica.suspect()) {
      suspects.push_back(id);
    }
    if ((replica.suspect() || replica.has_holes()) && is_only_voter(replica.config(), options_)) {
      stuck += (stuck.empty() ? "" : ", ") + std::to_string(id.value());
    }
  }
  if (!stuck.empty()) {
    storage_.note(
        "a part of the log is damaged, and no other node has it. These groups do not "
        "serve: " +
        stuck +
        ". Restore a backup; or, to go on without that part, make "
        "an empty file \"" +
        kLossAccepted +
        "\" in the data directory and restart the "
        "node");
  }
  return storage_.set_suspects(suspects, true);
}

Status Loader::load_group(const wal::RecoveredGroup& log, const wal::SnapshotInfo* snapshot) {
  if (log.group.value() > storage_.identity().groups) {
    return Status(Code::kCorrupted, "the log names group " + std::to_string(log.group.value()) +
                                        ", which this cluster does not have");
  }
  raft::Restored restored;
  restored.hard_state = hard_state_of(log.state);
  restored.tail_suspect =
      log.tail_suspect || std::binary_search(storage_.identity().suspects.begin(),
                                             storage_.identity().suspects.end(), log.group);
  restored.last = log.last;
  if (snapshot != nullptr && snapshot->index >= log.compacted) {
    Result<raft::SnapshotMeta> meta = meta_of(*snapshot);
    RETURN_IF_ERROR(meta);
    restored.snapshot = *meta;
    restored.terms = runs_from(log, meta->index, meta->term);
    // If the log's entry there has another term, the snapshot has replaced the log from there on.
    if (meta->index >= log.last || term_at(log, meta->index) != meta->term) {
      restored.last = meta->index;
      restored.terms = {{meta->index, meta->term}};
      // The term of a lost entry may be a guess, and the entries that are dropped here were
      // acknowledged.
      restored.tail_suspect |= meta->index < log.last && is_lost(log, meta->index);
    }
    if (meta->index > log.compacted) {
      storage_.wal().compact(log.group, meta->index, meta->term);
    }
  } else if (!log.compacted.none()) {
    if (is_only_member(replicas_.find(GroupId(0)), options_.id)) {
      return Status(Code::kCorrupted,
                    "no snapshot of group " + std::to_string(log.group.value()) +
                        " can be read, and no other node has its state; the files were left as "
                        "they are: restore the directory or a backup");
    }
    storage_.note("group " + std::to_string(log.group.value()) +
                  " lost its snapshot and will be brought up to date by its leader");
    storage_.wal().remove_group(log.group);
    // An older snapshot that remains would be taken for newer than the one that the leader sends.
    storage_.snapshots().remove_group(log.group);
    const wal::State kept = log.state;
    storage_.wal().append(log.group, &kept, {});
    restored.last = Index();
    restored.hard_state.commit = Index();
    restored.tail_suspect = true;
  } else {
    for (const wal::TermRun& run : log.terms) {
      restored.terms.push_back({run.first, run.term});
    }
  }
  if (restored.last > restored.snapshot.index) {
    restored.configs = configs_of(log, restored.snapshot.index);
    restored.holes = holes_of(log, restored.snapshot.index);
  }
  std::unique_ptr<state::GroupMachine> machine = replicas_.new_machine(log.group);
  Stamp stamp;
  const Index index = restored.snapshot.index;
  const Status known = index.none() ? Status() : restore_machine(log.group, *machine, stamp);
  if (!known.ok() && known.code() != Code::kPreconditionFailed) {
    return known;
  }
  Group& group = replicas_.add(log.group, {std::move(restored), std::move(machine), stamp});
  if (!known.ok()) {
    group.halt("snapshot " + std::to_string(index.value()) + ": " + known.message());
  }
  if (group.raft().has_ready()) {
    turns_.mark_dirty(group);  // an only voter stands at once
  }
  return Status::success();
}

Status Loader::restore_machine(GroupId id, state::GroupMachine& machine, Stamp& stamp) {
  constexpr size_t kPieceBytes = 1024 * 1024;
  constexpr size_t kStampBytes = 8;
  Result<std::unique_ptr<wal::SnapshotReader>> reader = storage_.snapshots().newest(id);
  RETURN_IF_ERROR(reader);
  machine.restore_begin();
  uint64_t offset = 0;
  while (true) {
    const Result<std::string> piece = (*reader)->read(offset, kPieceBytes);
    RETURN_IF_ERROR(piece);
    if (piece->empty()) {
      return explained(machine.restore_end(), id, disk_, options_.program);
    }
    std::string_view rest = *piece;
    if (offset == 0) {
      if (rest.size() < kStampBytes) {
        return Status(Code::kCorrupted, "a snapshot ends before its stamp");
      }
      stamp = Reader(rest).stamp();
      rest.remove_prefix(kStampBytes);
    }
    RETURN_IF_ERROR(explained(machine.restore_piece(rest), id, disk_, options_.program));
    offset += piece->size();
  }
}

}  // namespace

Status recover(const World& world, const RecoveryParts& parts) {
  Storage& storage = parts.storage;
  RETURN_IF_ERROR(storage.open_identity());
  wal::Options wal_options = parts.context.options.wal;
  wal_options.kinds_kept = {static_cast<uint8_t>(raft::EntryKind::kConfig)};
  // The log asks this whenever it cannot read an entry, also long after the start.
  wal_options.is_alone = [parts](GroupId id, const wal::RecoveredGroup* found) {
    if (found != nullptr) {
      return is_only_voter(*found, parts.storage.snapshots(), parts.context.options);
    }
    Group* const replica = parts.replicas.find(id);
    const bool is_alone =
        replica != nullptr && is_only_voter(replica->raft().config(), parts.context.options);
    if (is_alone) {
      parts.ticks.activate(*replica);  // if it is quiet: a snapshot may have to replace the entry
    }
    return is_alone;
  };
  Result<wal::Wal::Opened> opened = storage.open_log(world.clock, wal_options);
  RETURN_IF_ERROR(opened);
  parts.replicas.make_room(storage.identity().groups);
  if (world.disk.open(kLossAccepted, env::OpenMode::kRead).ok()) {
    const std::vector<GroupId> settled =
        accept_losses(opened->groups, storage, parts.context.options);
    RETURN_IF_ERROR(storage.set_suspects(settled, false));  // earlier starts have marked them
    RETURN_IF_ERROR(world.disk.remove(kLossAccepted));
  }
  RETURN_IF_ERROR(Loader(world.disk, parts).load_groups(std::move(opened->groups)));
  if (!storage.identity().established) {
    return parts.founding.begin(opened->groups_unknown, parts.context.clock.now());
  }
  // The process crashed between the removal of a replica and that of its mark. If the log has lost
  // groups, the mark is all that is left of them.
  for (const GroupId id : storage.identity().suspects) {
    if (parts.replicas.find(id) == nullptr && !opened->groups_unknown) {
      parts.replicas.note_gone(id);
    }
  }
  return Status::success();
}

}  // namespace quorate::node
