// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/plan.h"

#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "base/hash.h"
#include "kv/client/keyspaces.h"
#include "kv/machine/state.h"
#include "meta/state.h"
#include "programs/backup/temporary_files.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "raft/types.h"
#include "redis/db_index.h"
#include "server/backup/backups.h"
#include "server/services/all_services.h"

namespace quorate::cli {
namespace {

const state::Registry& machine_registry() {
  static TemporarySpillDisk disk;
  static const state::Registry kRegistry = [] {
    state::Registry registry;
    server::register_all_machines(registry, &disk);
    return registry;
  }();
  return kRegistry;
}

uint64_t revision_of(const RebuiltState& rebuilt) {
  return rebuilt.service<kv::State>(state::ServiceId::kKv).revision().value();
}

// A flush or drop reaches the log within this time after its request, or else the request fails.
constexpr uint64_t kDeletionSearchMillis = 30'000;

// A restore may have to stop inside a log entry, which can contain several commands.
class CommandLimit final : public state::ApplyBudget {
 public:
  explicit CommandLimit(size_t commands) : commands_left_(commands) {}
  bool may_continue() override { return --commands_left_ > 0; }  // called after each command

 private:
  size_t commands_left_;
};

// Calls a function after each command of an entry, with its position. The answer is empty if the
// command was refused before it reached its service.
class CommandObserver final : public state::AnswerSink {
 public:
  using OnCommand = std::function<void(size_t ordinal, std::string_view answer)>;
  explicit CommandObserver(OnCommand on_command) : on_command_(std::move(on_command)) {}
  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override {
    on_command_(ordinal, status.ok() ? answer : "");
  }

 private:
  const OnCommand on_command_;
};

// Applies the next entry exactly as a replica does (node/storage/group_state.h).
Status apply_entry(const LogEntry& entry, RebuiltState& rebuilt, state::AnswerSink* sink = nullptr,
                   state::ApplyBudget* budget = nullptr) {
  rebuilt.stamp = std::max(rebuilt.stamp, entry.timestamp);
  const state::ApplyContext context{rebuilt.stamp, ++rebuilt.applied};
  const auto kind = static_cast<raft::EntryKind>(entry.kind);
  uint32_t applied_commands = 0;
  if (kind == raft::EntryKind::kNoop) {
    rebuilt.machine->on_new_leader(context);
  }
  if (kind != raft::EntryKind::kCommand) {
    return Status::success();
  }
  return rebuilt.machine->apply_with_budget(entry.payload, context, sink, budget, applied_commands);
}

uint64_t millis_of(Stamp stamp) { return static_cast<uint64_t>(stamp.millis()); }

// Returns the keyspace, unless it does not exist or is being dropped.
std::optional<kv::Keyspace> live_keyspace(const RebuiltState& meta_group, const std::string& name) {
  const std::optional<meta::CatalogObject> object =
      meta_group.service<meta::State>(state::ServiceId::kMeta).object(state::ServiceId::kKv, name);
  if (!object.has_value()) {
    return std::nullopt;
  }
  const Result<kv::KeyspaceSettings> settings = kv::decode_settings(object->options);
  if (!settings.ok() || settings->stage == kv::KeyspaceSettings::LifecycleStage::kDropping) {
    return std::nullopt;
  }
  return kv::Keyspace{.name = name,
                      .id = kv::KeyspaceId(static_cast<uint32_t>(object->id)),
                      .partitions = object->partitions};
}

// A logged command that has deleted all keys of a database in its group, or a step of that.
struct LoggedDeletion {
  RestorePoint::Deletion kind;
  kv::KeyspaceId database;
  bool is_step = false;
  Revision revision = {};  // after an atomic flush that has found keys; otherwise zero
  // True if other writes precede the flush in the same logged command, which no restore can split.
  bool follows_writes = false;
};

// Returns the flushes among the commands of a transaction, a pipeline or a script.
std::vector<LoggedDeletion> flushes_in(const kv::RedisBatch& batch,
                                       const kv::RedisBatchResult& result) {
  using enum RestorePoint::Deletion;
  std::vector<LoggedDeletion> flushes;
  Reader reader(result.conditions_met ? batch.commands : batch.else_commands);
  std::string_view replies = result.replies;
  redis::DbIndex db = batch.db;
  bool has_written = false;
  std::vector<std::string_view> words;
  for (size_t at = 0; redis::read_command(reader, words); ++at) {
    // The effects of a script are the commands that have succeeded, and have no replies.
    if (batch.kind != kv::RedisBatch::Kind::kEffects) {
      const size_t size = at < result.reply_sizes.size() ? result.reply_sizes[at] : 0;
      const std::string_view reply = replies.substr(0, size);
      replies.remove_prefix(reply.size());
      if (reply.empty() || reply.starts_with('-')) {
        continue;
      }
    }
    std::string error;
    const redis::Command* const command = redis::find_command(words, error);
    const std::string_view name = command == nullptr ? "" : command->name;
    if (name == "select") {
      db = redis::parse_db_index(words[1]).value_or(db);
    } else if (name == "flushall" || name == "flushdb") {
      flushes.push_back({name == "flushall" ? kFlushAll : kFlushDb,
                         kv::keyspace_of(kv::parent_keyspace(batch.keyspace), db), false,
                         result.revision, has_written});
    } else if (command != nullptr && (command->flags & redis::kWrite) != 0) {
      has_written = true;
    }
  }
  return flushes;
}

std::vector<LoggedDeletion> deletions_in(const state::BatchCommand& logged,
                                         std::string_view encoded_answer) {
  using enum RestorePoint::Deletion;
  if (logged.service != state::ServiceId::kKv || encoded_answer.empty()) {
    return {};
  }
  const Result<kv::Command> command = kv::decode_command(state::without_routing(logged.body));
  const kv::Answer answer = kv::decode_answer(encoded_answer);
  if (!command.ok() || std::holds_alternative<Status>(answer)) {
    return {};
  }
  if (const auto* const batch_result = std::get_if<kv::RedisBatchResult>(&answer)) {
    const kv::RedisBatch* const batch = kv::redis_batch_of(*command);
    return batch == nullptr ? std::vector<LoggedDeletion>() : flushes_in(*batch, *batch_result);
  }
  if (const auto* const drop = std::get_if<kv::DropKeyspace>(&*command)) {
    return {LoggedDeletion{kDrop, drop->keyspace}};
  }
  if (const auto* const step = std::get_if<kv::DeleteRange>(&*command); step && step->is_flush) {
    return {LoggedDeletion{kFlushDb, step->keyspace, true}};
  }
  const auto* const flush = std::get_if<kv::Flush>(&*command);
  const auto* const result = std::get_if<kv::DeleteResult>(&answer);
  if (flush == nullptr || result == nullptr || result->more) {
    return {};
  }
  return {LoggedDeletion{flush->include_all_databases ? kFlushAll : kFlushDb, flush->keyspace,
                         false, result->count == 0 ? Revision() : result->revision}};
}

// True if the deletion has affected a database that the undo of `wanted` in `database` restores.
bool overlaps(const LoggedDeletion& deletion, RestorePoint::Deletion wanted,
              kv::KeyspaceId database) {
  using enum RestorePoint::Deletion;
  if (deletion.kind == kFlushDb && wanted == kFlushDb) {
    return deletion.database == database;
  }
  return kv::parent_keyspace(deletion.database) == kv::parent_keyspace(database);
}

std::string repetition_warning(const std::string& deletion) {
  return str_format(
      "a second {} has followed, so the writes in between are missing; to find it, repeat the "
      "restore with a time just after the one in the summary",
      deletion);
}

Status before_backup_error(uint64_t at_ms) {
  return Status(Code::kPreconditionFailed, "the backup begins at " + format_time(at_ms));
}

}  // namespace

RebuiltState::RebuiltState(uint32_t group)
    : machine(std::make_unique<state::GroupMachine>(machine_registry(), GroupId(group))) {}

std::string RebuiltState::apply(state::ServiceId service, std::string_view command, Stamp at) {
  state::BatchWriter batch;
  batch.add({.service = service, .body = command, .level = machine->level()});
  stamp = std::max(stamp, at);
  if (const Status status = machine->apply(batch.build(), {stamp, ++applied}, this); !status.ok()) {
    on_answer(0, status, {});
  }
  return std::move(answer_);
}

void RebuiltState::on_answer(size_t, const Status& status, std::string_view answer) {
  answer_ = answer;
  if (!status.ok()) {
    answer_.clear();
    state::encode_status(status, answer_);
  }
}

// ---- choosing the blocks ------------------------------------------------------------------------

Result<RestorePlan> RestorePlan::make(const std::string& path, const RestorePoint& point,
                                      const std::string& keyspace, ProgressReporter& progress) {
  std::error_code ignored;
  const bool is_archive = std::filesystem::is_directory(path, ignored);
  const Result<Archive> archive =
      is_archive ? Archive::open(path)
                 : Result<Archive>(Archive{.directory = path, .base_paths = {{0, path}}});
  RETURN_IF_ERROR(archive);
  if (archive->base_paths.empty()) {
    return Status(Code::kNotFound, "no base backup found in " + path);
  }
  if (point.is_newest() && !is_archive) {
    return from_base_backup(path, BodyReadMode::kVerify, progress);
  }
  if (point.revisions.empty()) {
    Result<RestorePlan> plan = make_for_time(*archive, point, progress);
    if (plan.ok() && point.before.has_value()) {
      RETURN_IF_ERROR(plan->stop_before_deletion(point, keyspace, progress));
    }
    return plan;
  }
  // Backup files do not record revisions, so finding a revision requires replaying the log. Try the
  // base backups from the newest to the oldest. kAlreadyExists means that a base backup is already
  // past a wanted revision.
  Status status;
  for (auto base = archive->base_paths.rbegin(); base != archive->base_paths.rend(); ++base) {
    Result<RestorePlan> plan = from_base_backup(base->second, BodyReadMode::kVerify, progress);
    RETURN_IF_ERROR(plan);
    const Status extended =
        plan->add_archive_logs(*archive, base->first, {}, BodyReadMode::kVerify, progress);
    status = plan->stop_at_revisions(point, keyspace, progress);
    if (status.ok()) {
      return plan;
    }
    if (status.code() != Code::kAlreadyExists) {
      if (status.code() == Code::kNotFound && is_archive && !extended.ok()) {
        return extended;
      }
      return status;
    }
  }
  return Status(Code::kPreconditionFailed, status.message());
}

// Starts from the newest base backup that is not later than the point's time. If that backup is
// damaged, an older one is used, with more log to replay.
Result<RestorePlan> RestorePlan::make_for_time(const Archive& archive, const RestorePoint& point,
                                               ProgressReporter& progress) {
  const std::optional<uint64_t> at_ms = point.at_ms;
  const bool is_search = point.before.has_value();
  Status failure;
  uint64_t begin_ms = 0;
  for (auto base = archive.base_paths.rbegin(); base != archive.base_paths.rend(); ++base) {
    const Result<BlockReader> file = BlockReader::open(base->second);
    if (file.ok()) {
      begin_ms = file->header().position.at_ms;
    }
    // The event of a deletion gives a time that is too early, perhaps before the first base backup.
    const bool may_begin_later = is_search && std::next(base) == archive.base_paths.rend() &&
                                 begin_ms <= *at_ms + 2 * server::Backups::kClockSkewMillisMax;
    if (file.ok() && at_ms.value_or(UINT64_MAX) < begin_ms && !may_begin_later) {
      continue;
    }
    Result<RestorePlan> plan = from_base_backup(base->second, BodyReadMode::kVerify, progress);
    if (!plan.ok()) {
      if (failure.ok()) {
        failure = plan.status();
      }
      continue;
    }
    const Status status = plan->add_archive_logs(archive, base->first,
                                                 is_search ? *at_ms + kDeletionSearchMillis : at_ms,
                                                 BodyReadMode::kVerify, progress);
    if (is_search && (plan->end_position_.at_ms >= *at_ms || status.code() != Code::kCorrupted)) {
      return plan;  // the search says if the log ends too early
    }
    if (!status.ok()) {
      if (!failure.ok()) {
        return failure;
      }
      return status;
    }
    if (at_ms.value_or(UINT64_MAX) < plan->end_position_.at_ms) {
      plan->limit_ms_ = at_ms;
    }
    return plan;
  }
  if (!failure.ok()) {
    return failure;
  }
  return before_backup_error(begin_ms);
}

Result<RestorePlan> RestorePlan::from_base_backup(const std::string& path, BodyReadMode mode,
                                                  ProgressReporter& progress) {
  Result<BlockReader> file = BlockReader::open(path);
  RETURN_IF_ERROR(file);
  RestorePlan plan;
  const FileHeader& header = plan.header_ = file->header();
  if (header.snapshots.size() < 2 || header.snapshots.size() != header.position.indexes.size()) {
    return Status(Code::kCorrupted, path + " is part of an archive; use the archive's directory");
  }
  plan.files_ = {path};
  plan.end_position_ = header.position;
  for (const FileHeader::SnapshotExtent& snapshot : header.snapshots) {
    plan.groups_.emplace_back().last_index = snapshot.index;
  }
  std::error_code ignored;
  const uint64_t bytes = std::filesystem::file_size(path, ignored);
  progress.begin("verifying the backup", ignored ? 0 : bytes);
  for (bool has_ended = false; !has_ended;) {
    const uint64_t offset = file->offset();
    const Result<std::optional<Block>> block = file->next(mode);
    RETURN_IF_ERROR(block);
    has_ended = block->has_value() && (*block)->kind == BlockKind::kEnd;
    if (!block->has_value() || (!has_ended && !plan.add_block(**block, {0, offset}))) {
      return file->corruption_error();
    }
    progress.add(file->offset() - offset);
  }
  const Result<std::optional<Block>> trailing_block = file->next(mode);
  bool is_complete = trailing_block.ok() && !trailing_block->has_value();
  for (uint32_t number = 0; number < plan.groups(); ++number) {
    is_complete = is_complete &&
                  plan.groups_[number].snapshot_bytes == header.snapshots[number].bytes &&
                  plan.groups_[number].last_index == header.position.indexes[number];
  }
  if (!is_complete) {
    return file->corruption_error();
  }
  return plan;
}

// Adds a block to the plan. Returns false if there is a gap between the earlier blocks and this
// one. Overlapping log blocks are allowed, because after a crash the archiver writes its unsynced
// entries again.
bool RestorePlan::add_block(const Block& block, BlockLocation location) {
  if (block.group >= groups()) {
    return false;
  }
  GroupBlocks& group = groups_[block.group];
  if (block.kind == BlockKind::kSnapshot && block.position == group.snapshot_bytes) {
    group.snapshot.push_back(location);
    group.snapshot_bytes += block.count;
    return true;
  }
  if (block.kind != BlockKind::kLog || block.position > group.last_index + 1) {
    return false;
  }
  if (block.position + block.count > group.last_index + 1) {
    group.log.push_back(location);
    group.last_index = block.position + block.count - 1;
  }
  return true;
}

// Adds the log files after the base backup `base` to the plan, up to the time `until_ms`. A damaged
// log file is an error only if entries are missing as a result. If the archiver was killed, its
// last file may end in a torn write, but the next file repeats the lost entries.
Status RestorePlan::add_archive_logs(const Archive& archive, uint64_t base,
                                     std::optional<uint64_t> until_ms, BodyReadMode mode,
                                     ProgressReporter& progress) {
  progress.begin("verifying the archive");
  const uint64_t target_ms = until_ms.value_or(UINT64_MAX);
  Status cause;
  for (auto log = archive.log_paths.upper_bound(base); log != archive.log_paths.end(); ++log) {
    if (end_position_.at_ms >= target_ms) {
      break;
    }
    const uint64_t before_ms = end_position_.at_ms;
    const Status status = add_log_file(log->second, until_ms, mode, progress);
    if (cause.ok() || end_position_.at_ms > before_ms) {
      cause = status;
    }
    if (status.code() == Code::kPreconditionFailed || status.code() == Code::kNotFound) {
      break;
    }
  }
  const std::optional<ArchiveStatus>& archived = archive.saved_status;
  bool reached_archive_end = archived.has_value() && archived->timeline == header_.timeline &&
                             archived->position.indexes.size() == groups() &&
                             archived->position.at_ms <= end_position_.at_ms;
  for (uint32_t number = 0; reached_archive_end && number < groups(); ++number) {
    reached_archive_end = archived->position.indexes[number] <= groups_[number].last_index;
  }
  if (end_position_.at_ms >= target_ms || (reached_archive_end && !until_ms.has_value())) {
    return Status::success();
  }
  const std::string limit_hint = "--at can restore up to " + format_time(end_position_.at_ms);
  if (reached_archive_end || base == 0) {
    return Status(Code::kPreconditionFailed, "the backup ends before that time; " + limit_hint);
  }
  std::string reason = "its file 'archived' is missing or damaged";
  if (!cause.ok()) {
    reason = cause.message();
  } else if (archived.has_value()) {
    reason = "its last log files are missing";
  }
  return Status(Code::kCorrupted,
                str_format("the archive has a gap: {}; {}, or after a later base backup", reason,
                           limit_hint));
}

// Adds the blocks of a log file to the plan, until the plan reaches the time `until_ms`. Returns
// kNotFound if there is a gap in the log entries.
Status RestorePlan::add_log_file(const std::string& path, std::optional<uint64_t> until_ms,
                                 BodyReadMode mode, ProgressReporter& progress) {
  Result<BlockReader> file = BlockReader::open(path);
  RETURN_IF_ERROR(file);
  const Status gap(Code::kNotFound, "log entries are missing before " + path);
  if (file->header().cluster != header_.cluster || file->header().timeline != header_.timeline) {
    return gap;
  }
  files_.push_back(path);
  while (end_position_.at_ms < until_ms.value_or(UINT64_MAX)) {
    const BlockLocation location{static_cast<uint32_t>(files_.size() - 1), file->offset()};
    const Result<std::optional<Block>> block = file->next(mode);
    if (!block.ok() || !block->has_value()) {
      return block.status();
    }
    progress.add(file->offset() - location.offset);
    if ((*block)->kind != BlockKind::kPositionMark) {
      if (!add_block(**block, location)) {
        return gap;
      }
      continue;
    }
    ClusterLogPosition position = ClusterLogPosition::from_json(parse_object((*block)->body));
    position.indexes.resize(groups(), UINT64_MAX);
    for (uint32_t number = 0; number < groups(); ++number) {
      if (position.indexes[number] > groups_[number].last_index) {
        return gap;
      }
      position.indexes[number] = std::max(position.indexes[number], end_position_.indexes[number]);
    }
    if (position.at_ms > end_position_.at_ms) {
      end_position_ = position;
    }
  }
  return Status::success();
}

// Each Raft group numbers its changes with its own revision counter. Makes the restore stop at the
// per-group revisions in `point`. Groups that are not listed there are restored up to the time at
// which all listed groups have reached their revisions.
Status RestorePlan::stop_at_revisions(const RestorePoint& point, const std::string& keyspace,
                                      ProgressReporter& progress) {
  uint64_t limit_ms = header_.position.at_ms;
  for (const auto& [group_number, revision] : point.revisions) {
    uint64_t group = group_number;
    if (group == 0 && kv::parent_name(keyspace) == kv::kDefaultKeyspace) {
      group = 1;
    } else if (group == 0) {  // the keyspace's first group owns the hash slot of its name
      const Result<RebuiltState> meta = rebuild(0, progress);
      RETURN_IF_ERROR(meta);
      const meta::ClusterMap& map = meta->service<meta::State>(state::ServiceId::kMeta).map();
      group = map.group_of_slot(slot_of(kv::parent_name(keyspace))).value();
    }
    if (group >= groups()) {
      return Status(Code::kPreconditionFailed, str_format("the backup has no group {}", group));
    }
    const Result<uint64_t> at_ms = find_revision(static_cast<uint32_t>(group), revision, progress);
    RETURN_IF_ERROR(at_ms);
    limit_ms = std::max(limit_ms, *at_ms);
  }
  limit_ms_ = limit_ms;
  is_by_revision_ = true;
  return Status::success();
}

// Returns the time of the log entry at which the group reaches the revision `target_revision`, or
// zero if the group's snapshot is already at that revision.
Result<uint64_t> RestorePlan::find_revision(uint32_t group, uint64_t target_revision,
                                            ProgressReporter& progress) {
  const std::string name = str_format("revision {} of group {}", target_revision, group);
  Result<RebuiltState> rebuilt = load_snapshot(group, progress);
  RETURN_IF_ERROR(rebuilt);
  if (revision_of(*rebuilt) > target_revision) {
    return Status(Code::kAlreadyExists, "the backup begins after " + name);
  }
  Cutoff found;
  uint64_t at_ms = 0;
  const auto on_entry = [&](const LogEntry& entry) -> Result<bool> {
    bool is_before = revision_of(*rebuilt) < target_revision;
    size_t commands = 0;  // those of this entry that are needed to reach the revision
    CommandObserver observer([&](size_t ordinal, std::string_view) {
      if (is_before) {
        commands = ordinal + 1;
        at_ms = millis_of(rebuilt->stamp);
        is_before = revision_of(*rebuilt) < target_revision;
      }
    });
    RETURN_IF_ERROR(apply_entry(entry, *rebuilt, &observer));
    if (revision_of(*rebuilt) <= target_revision) {
      return true;
    }
    found = {rebuilt->applied.value(), commands};
    return false;
  };
  RETURN_IF_ERROR(replay(group, *rebuilt, progress, on_entry));
  if (revision_of(*rebuilt) < target_revision) {
    return Status(Code::kNotFound, "the backup ends before " + name);
  }
  cutoffs_[group] = found;
  return at_ms;
}

// ---- finding a flush or drop --------------------------------------------------------------------

// The partitions apply a flush at different times, while clients go on writing. So no single time
// separates the writes that it has deleted from the later ones, and each group gets its own cutoff.
Status RestorePlan::stop_before_deletion(const RestorePoint& point, const std::string& name,
                                         ProgressReporter& progress) {
  const Result<kv::Keyspace> keyspace = find_keyspace(point, name, progress);
  RETURN_IF_ERROR(keyspace);
  const kv::KeyspaceId database = kv::keyspace_of(keyspace->id, kv::parse_database_name(name));
  size_t spared_groups = 0;
  for (const GroupId group : keyspace->partitions) {
    RETURN_IF_ERROR(find_deletion(group.value(), point, database, progress));
    spared_groups += cutoffs_.contains(group.value()) ? 0 : 1;
  }
  const bool may_follow = end_position_.at_ms < *point.at_ms + kDeletionSearchMillis;
  if (!limit_ms_.has_value() || (spared_groups > 0 && may_follow)) {
    return no_deletion_error(point, name);
  }
  if (spared_groups > 0) {
    warnings_.insert(
        str_format("the {} did not reach all partitions in time; the others are restored as of {}",
                   name_of(*point.before), format_time(*limit_ms_)));
  }
  return Status::success();
}

// Returns the keyspace that the deletion refers to, and stops the meta group before its drop.
Result<kv::Keyspace> RestorePlan::find_keyspace(const RestorePoint& point, const std::string& name,
                                                ProgressReporter& progress) {
  const std::string parent = kv::parent_name(name);
  if (parent == kv::kDefaultKeyspace) {
    kv::Keyspace keyspace;
    for (uint32_t group = 1; group <= header_.partitions; ++group) {
      keyspace.partitions.emplace_back(group);
    }
    return keyspace;
  }
  Result<RebuiltState> meta_group = load_snapshot(0, progress);
  RETURN_IF_ERROR(meta_group);
  std::optional<kv::Keyspace> keyspace = live_keyspace(*meta_group, parent);
  bool is_recreated = false;
  const auto on_entry = [&](const LogEntry& entry) -> Result<bool> {
    if (millis_of(entry.timestamp) > *point.at_ms + kDeletionSearchMillis) {
      return false;
    }
    RETURN_IF_ERROR(apply_entry(entry, *meta_group));
    std::optional<kv::Keyspace> next = live_keyspace(*meta_group, parent);
    if (cutoffs_.contains(0)) {
      if (std::exchange(is_recreated, next.has_value()) && !next.has_value()) {
        warnings_.insert(repetition_warning("drop"));
      }
      return true;
    }
    if (!keyspace.has_value() || next.has_value() || millis_of(meta_group->stamp) < *point.at_ms) {
      keyspace = std::move(next);
      return true;
    }
    cutoffs_[0] = {meta_group->applied.value(), 0};
    if (point.before == RestorePoint::Deletion::kDrop) {
      limit_ms_ = millis_of(meta_group->stamp);
    }
    return point.before == RestorePoint::Deletion::kDrop;
  };
  RETURN_IF_ERROR(replay(0, *meta_group, progress, on_entry));
  if (!keyspace.has_value()) {
    return no_deletion_error(point, name);
  }
  return *keyspace;
}

// Sets the cutoff of the group before the deletion, if it has one, and raises limit_ms_ to its
// time.
Status RestorePlan::find_deletion(uint32_t group, const RestorePoint& point,
                                  kv::KeyspaceId database, ProgressReporter& progress) {
  using enum RestorePoint::Deletion;
  Result<RebuiltState> rebuilt = load_snapshot(group, progress);
  RETURN_IF_ERROR(rebuilt);
  std::optional<LoggedDeletion> first;
  bool is_repeated = false;
  const auto on_deletion = [&](const LoggedDeletion& deletion, size_t ordinal) {
    // A step does not say whether it belongs to FLUSHALL or to FLUSHDB.
    if (!first && (deletion.kind == point.before || (deletion.is_step && point.before != kDrop))) {
      first = deletion;
      cutoffs_[group] = {rebuilt->applied.value(), ordinal};
      limit_ms_ = std::max(limit_ms_.value_or(0), millis_of(rebuilt->stamp));
    } else if (first && (deletion.revision > first->revision || deletion.is_step ||
                         (deletion.follows_writes && !first->follows_writes))) {
      is_repeated = true;  // the retry of a command has the revision of the first attempt
    }
  };
  const auto on_entry = [&](const LogEntry& entry) -> Result<bool> {
    state::BatchReader commands(entry.payload);
    CommandObserver observer([&](size_t ordinal, std::string_view answer) {
      state::BatchCommand command;
      const bool is_valid = commands.next(command);
      for (const LoggedDeletion& deletion : deletions_in(command, is_valid ? answer : "")) {
        if (overlaps(deletion, *point.before, database)) {
          on_deletion(deletion, ordinal);
        }
      }
    });
    const uint64_t at_ms = millis_of(entry.timestamp);
    if (at_ms > *point.at_ms + kDeletionSearchMillis) {
      return false;
    }
    RETURN_IF_ERROR(apply_entry(entry, *rebuilt, at_ms < *point.at_ms ? nullptr : &observer));
    return !is_repeated;
  };
  RETURN_IF_ERROR(replay(group, *rebuilt, progress, on_entry));
  if (first.has_value() && first->follows_writes) {
    warnings_.insert(
        "the flush followed other writes of the same transaction, script or pipeline, so the keys "
        "are restored as they were before these writes");
  }
  if (first.has_value() && first->is_step) {
    warnings_.insert(
        "the keys were deleted in steps, as in a keyspace with an index, so writes that were made "
        "meanwhile may be missing");
  } else if (is_repeated) {
    warnings_.insert(repetition_warning("flush"));
  }
  return Status::success();
}

Status RestorePlan::no_deletion_error(const RestorePoint& point, const std::string& name) const {
  const uint64_t end_ms = *point.at_ms + kDeletionSearchMillis;
  std::string text =
      str_format("the archive has no complete {} of {} between {} and {}", name_of(*point.before),
                 escape_for_terminal(name), format_time(*point.at_ms), format_time(end_ms));
  if (end_position_.at_ms < end_ms) {
    text += str_format("; it ends at {}, so let the archiver catch up",
                       format_time(end_position_.at_ms));
  }
  return Status(Code::kNotFound, text);
}

// ---- replaying the blocks -----------------------------------------------------------------------

Result<RebuiltState> RestorePlan::rebuild(uint32_t group, ProgressReporter& progress) const {
  Result<RebuiltState> rebuilt = load_snapshot(group, progress);
  RETURN_IF_ERROR(rebuilt);
  const Cutoff cutoff = cutoffs_.contains(group) ? cutoffs_.at(group) : Cutoff();
  const auto on_entry = [&](const LogEntry& entry) -> Result<bool> {
    if (rebuilt->applied.value() + 1 == cutoff.index) {
      if (CommandLimit limit(cutoff.commands); cutoff.commands > 0) {
        RETURN_IF_ERROR(apply_entry(entry, *rebuilt, nullptr, &limit));
      }
      return false;
    }
    if (millis_of(entry.timestamp) > limit_ms_.value_or(UINT64_MAX)) {
      return false;
    }
    RETURN_IF_ERROR(apply_entry(entry, *rebuilt));
    return true;
  };
  RETURN_IF_ERROR(replay(group, *rebuilt, progress, on_entry));
  return rebuilt;
}

Status RestorePlan::read_blocks(const std::vector<BlockLocation>& locations,
                                ProgressReporter& progress, const OnBlock& on_block) const {
  std::optional<BlockReader> file;
  for (size_t at = 0; at < locations.size(); ++at) {
    if (at == 0 || locations[at].file != locations[at - 1].file) {
      Result<BlockReader> opened = BlockReader::open(files_[locations[at].file]);
      RETURN_IF_ERROR(opened);
      file.emplace(std::move(*opened));
    }
    RETURN_IF_ERROR(file->seek(locations[at].offset));
    const Result<std::optional<Block>> block = file->next(BodyReadMode::kDecompress);
    if (!block.ok() || !block->has_value()) {
      return file->corruption_error();
    }
    progress.add((*block)->body.size());
    if (const Result<bool> should_continue = on_block(**block);
        !should_continue.ok() || !*should_continue) {
      return should_continue.status();
    }
  }
  return Status::success();
}

Result<RebuiltState> RestorePlan::load_snapshot(uint32_t group, ProgressReporter& progress) const {
  RebuiltState rebuilt(group);
  rebuilt.applied = Index(header_.snapshots[group].index);
  if (rebuilt.applied.none()) {
    return rebuilt;
  }
  progress.begin(str_format("loading group {}", group), groups_[group].snapshot_bytes);
  rebuilt.machine->restore_begin();
  const auto on_block = [&](const Block& block) -> Result<bool> {
    Reader reader(block.body);
    if (block.position == 0) {
      rebuilt.stamp = reader.stamp();  // the body of a snapshot begins with its timestamp
    }
    RETURN_IF_ERROR(rebuilt.machine->restore_piece(reader.rest()));
    return true;
  };
  RETURN_IF_ERROR(read_blocks(groups_[group].snapshot, progress, on_block));
  RETURN_IF_ERROR(rebuilt.machine->restore_end());
  return rebuilt;
}

// Passes each entry after `rebuilt.applied` to `on_entry`, which must apply it or end the replay.
Status RestorePlan::replay(uint32_t group, const RebuiltState& rebuilt, ProgressReporter& progress,
                           const OnEntry& on_entry) const {
  progress.begin(str_format("replaying the log of group {}", group));
  return read_blocks(groups_[group].log, progress, [&](const Block& block) -> Result<bool> {
    const Result<std::vector<LogEntry>> entries = decode_entries(block.body);
    RETURN_IF_ERROR(entries);
    if (entries->size() != block.count || block.position > rebuilt.applied.value() + 1) {
      return Status(Code::kCorrupted, "the files have changed during the restore");
    }
    for (uint64_t at = rebuilt.applied.value() + 1 - block.position; at < block.count; ++at) {
      if (rebuilt.applied.value() >= end_position_.indexes[group]) {
        return false;
      }
      if (Result<bool> should_continue = on_entry((*entries)[at]);
          !should_continue.ok() || !*should_continue) {
        return should_continue;
      }
    }
    return true;
  });
}

}  // namespace quorate::cli
