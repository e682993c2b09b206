// SPDX-License-Identifier: Apache-2.0
#include "node/storage.h"

#include <algorithm>

namespace quorate::node {

Status Storage::open_identity() {
  const Options& options = context_.options;
  Result<std::optional<Identity>> loaded = load_identity(disk_);
  RETURN_IF_ERROR(loaded);
  if (loaded->has_value()) {
    identity_ = **loaded;
  } else {
    const uint32_t partitions = options.partitions > 0 ? options.partitions : options.groups;
    RETURN_IF_ERROR(
        change({options.cluster_id, options.id, options.groups, partitions, false, {}}));
  }
  if (identity_.node != options.id) {
    return Status(Code::kInvalidArgument,
                  "the data directory belongs to node " + std::to_string(identity_.node.value()) +
                      ", not to node " + std::to_string(options.id.value()));
  }
  if (const std::optional<Duration> kept = clock_file_.load()) {
    context_.clock.go_on(*kept);
  }
  return Status::success();
}

// The snapshots come first: while the log is read, it asks for the members of damaged groups.
Result<wal::Wal::Opened> Storage::open_log(env::Clock& clock, const wal::Options& options) {
  Result<std::unique_ptr<wal::SnapshotStore>> store =
      wal::SnapshotStore::open(disk_, context_.options.snapshot_directory);
  RETURN_IF_ERROR(store);
  snapshots_ = std::move(*store);
  Result<wal::Wal::Opened> opened = wal::Wal::open(disk_, clock, context_.timer, options);
  RETURN_IF_ERROR(opened);
  wal_ = std::move(opened->wal);
  notes_ = std::move(opened->notes);
  notes_.insert(notes_.end(), snapshots_->notes().begin(), snapshots_->notes().end());
  context_.counters.start_damages = opened->damages + snapshots_->notes().size();
  if (identity_.established && opened->groups.empty()) {
    ++context_.counters.start_damages;
    note("the directory has belonged to a cluster, but its log is gone");
  }
  return opened;
}

Status Storage::change(Identity changed) {
  if (changed != identity_) {
    RETURN_IF_ERROR(store_identity(disk_, changed));
    identity_ = std::move(changed);
  }
  return Status::success();
}

Status Storage::set_size(uint32_t groups, uint32_t partitions) {
  Identity changed = identity_;
  changed.groups = groups;
  changed.partitions = partitions;
  return change(std::move(changed));
}

Status Storage::set_suspects(std::span<const GroupId> ids, bool suspect) {
  Identity changed = identity_;
  for (const GroupId id : ids) {
    const auto at = std::lower_bound(changed.suspects.begin(), changed.suspects.end(), id);
    const bool known = at != changed.suspects.end() && *at == id;
    if (suspect && !known) {
      changed.suspects.insert(at, id);
    } else if (!suspect && known) {
      changed.suspects.erase(at);
    }
  }
  return change(std::move(changed));
}

Status Storage::establish() {
  identity_.established = true;
  return store_identity(disk_, identity_);
}

void Storage::save_time() {
  if (const std::optional<Duration> kept = context_.clock.kept()) {
    clock_file_.save(*kept);
  }
}

void Storage::fail(const Status& status) {
  ASSERT(!status.ok());
  if (failure_.ok()) {
    failure_ = status;
  }
}

}  // namespace quorate::node
