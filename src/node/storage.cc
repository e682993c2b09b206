// SPDX-License-Identifier: Apache-2.0
#include "node/storage.h"

#include <algorithm>
#include <memory>
#include <string>

#include "base/codec.h"
#include "base/crc.h"

namespace quorate::node {
namespace {

constexpr const char* kName = "clock";
constexpr uint32_t kClockMagic = 0x51434c4b;  // "KLCQ"
constexpr size_t kClockBytes = 24;
constexpr Duration kWorthWriting = Duration::millis(100);

std::string encode_clock(uint64_t boot, Duration offset) {
  std::string bytes;
  Writer writer(bytes);
  writer.u32(kClockMagic);
  writer.u64(boot);
  writer.u64(static_cast<uint64_t>(offset.nanos()));
  writer.u32(crc32c(bytes));
  return bytes;
}

}  // namespace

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

// ---- ClockFile ----------------------------------------------------------------------------------

std::optional<Duration> ClockFile::load() {
  const Result<std::unique_ptr<env::File>> file = disk_.open(kName, env::OpenMode::kRead);
  std::string bytes(kClockBytes, '\0');
  if (boot_ == 0 || !file.ok() || !(*file)->read(0, bytes).ok()) {
    return std::nullopt;
  }
  Reader reader(bytes);
  reader.u32();
  const uint64_t boot = reader.u64();
  const Duration offset = Duration::nanos(static_cast<int64_t>(reader.u64()));
  if (boot != boot_ || bytes != encode_clock(boot, offset)) {
    return std::nullopt;
  }
  saved_ = offset;
  return saved_;
}

void ClockFile::save(Duration offset) {
  const Duration moved = saved_.has_value() ? offset - *saved_ : kWorthWriting;
  if (boot_ == 0 || (moved < kWorthWriting && moved > Duration() - kWorthWriting)) {
    return;
  }
  saved_ = offset;
  const Result<std::unique_ptr<env::File>> file = disk_.open(kName, env::OpenMode::kCreate);
  if (file.ok()) {
    (void)(*file)->write_now(0, encode_clock(boot_, offset));
  }
}

}  // namespace quorate::node
