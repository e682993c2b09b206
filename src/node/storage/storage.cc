// SPDX-License-Identifier: Apache-2.0
#include "node/storage/storage.h"

#include <algorithm>
#include <memory>
#include <string>

#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/limits.h"
#include "wal/retrying_read.h"

namespace quorate::node {
namespace {

struct FileCopyNames {
  const char* name;
  const char* temp_name;
};

// The two copies of the identity file, in the order in which they are written. So the first
// readable copy is the newest.
constexpr FileCopyNames kIdentityFiles[] = {{"identity", "identity.new"},
                                            {"identity.copy", "identity.copy.new"}};
constexpr uint32_t kMagic = 0x51524944;  // "DIRQ"
constexpr uint8_t kIdentityVersion = 16;
constexpr size_t kIdentityFileBytesMax = 256 + 5 * (size_t{limits::kGroupsMax} + 1);
constexpr const char* kVersionFileName = "version";
constexpr size_t kVersionFileBytesMax = 100;

}  // namespace

Status old_level_error(uint8_t level) {
  return Status(Code::kCorrupted,
                str_format("the cluster's active format level is {}, and this release needs level "
                           "{}; the data is unchanged: run release 0.4.0 on all nodes, then "
                           "'quorate cluster upgrade finalize', and then this release",
                           level, kPreviousReleaseLevel));
}

std::string encode(const Identity& identity) {
  std::string bytes;
  Writer writer(bytes);
  writer.u32(kMagic);
  writer.u8(kIdentityVersion);
  writer.u64(identity.cluster_id);
  writer.id(identity.node);
  writer.varint(identity.groups);
  writer.varint(identity.partitions);
  writer.boolean(identity.is_established);
  writer.varint(identity.suspect_groups.size());
  for (const GroupId id : identity.suspect_groups) {
    writer.id(id);
  }
  writer.u8(identity.level);
  writer.u32(crc32c(bytes));
  return bytes;
}

Result<Identity> decode_identity(std::string_view bytes) {
  const Status damaged(Code::kCorrupted, "the identity file of the data directory is damaged");
  if (bytes.size() < 4) {
    return damaged;
  }
  const std::string_view body = bytes.substr(0, bytes.size() - 4);
  if (Reader(bytes.substr(body.size())).u32() != crc32c(body)) {
    return damaged;
  }
  Reader reader(body);
  if (reader.u32() != kMagic) {
    return damaged;
  }
  const uint8_t version = reader.u8();
  if (version == 0 || version > kIdentityVersion) {
    return Status(Code::kCorrupted, "the data directory was written by a newer version");
  }
  if (version < kIdentityVersion) {
    return Status(
        Code::kCorrupted,
        "the data directory was written by an earlier build, in a log format that is no longer "
        "supported; keep using that build, or start a new cluster in an empty directory");
  }
  Identity identity;
  identity.cluster_id = reader.u64();
  identity.node = reader.id<NodeId>();
  identity.groups = static_cast<uint32_t>(reader.varint());
  identity.partitions = static_cast<uint32_t>(reader.varint());
  identity.is_established = reader.boolean();
  for (uint64_t left = reader.count(1); left > 0; --left) {
    identity.suspect_groups.push_back(reader.id<GroupId>());
  }
  identity.level = reader.u8();
  if (!reader.done()) {
    return damaged;
  }
  if (identity.level != 0 && identity.level < kPreviousReleaseLevel) {
    return old_level_error(identity.level);
  }
  return identity;
}

namespace {

// Returns the raw bytes of one copy of the identity file, or nothing if that copy does not exist.
Result<std::optional<std::string>> read_copy(env::Disk& disk, const FileCopyNames& copy) {
  const Result<std::vector<std::string>> names = disk.list("");
  RETURN_IF_ERROR(names);
  if (std::find(names->begin(), names->end(), copy.name) == names->end()) {
    return std::optional<std::string>();
  }
  Result<std::unique_ptr<env::File>> file = disk.open(copy.name, env::OpenMode::kRead);
  RETURN_IF_ERROR(file);
  const Result<uint64_t> size = (*file)->size();
  RETURN_IF_ERROR(size);
  std::string bytes(std::min<uint64_t>(*size, kIdentityFileBytesMax), '\0');
  const Result<size_t> read = (*file)->read(0, bytes);
  RETURN_IF_ERROR(read);
  bytes.resize(*read);
  return std::optional<std::string>(std::move(bytes));
}

// Replaces the file atomically: write and sync a temporary file, rename it, sync the directory.
Status write_copy(env::Disk& disk, const FileCopyNames& copy, const std::string& bytes) {
  {
    Result<std::unique_ptr<env::File>> file = disk.open(copy.temp_name, env::OpenMode::kCreate);
    RETURN_IF_ERROR(file);
    RETURN_IF_ERROR((*file)->truncate(0));
    RETURN_IF_ERROR((*file)->write_blocking(0, bytes));
    RETURN_IF_ERROR((*file)->sync_blocking());
  }
  RETURN_IF_ERROR(disk.rename(copy.temp_name, copy.name));
  return disk.sync_directory("");
}

}  // namespace

Result<std::optional<Identity>> load_identity(env::Disk& disk) {
  Status load_error;
  std::string intact_copy;
  bool needs_repair = false;  // a copy is missing, damaged, or older than the first good one
  for (const FileCopyNames& copy : kIdentityFiles) {
    auto bytes = wal::read_with_retries([&] { return read_copy(disk, copy); });
    if (bytes.status().reason() == Reason::kOutOfDescriptors) {
      return bytes.status();
    }
    if (!bytes.ok()) {
      load_error = bytes.status();
      needs_repair = true;
      continue;
    }
    if (!bytes->has_value()) {
      needs_repair = true;
      continue;
    }
    const Result<Identity> decoded = decode_identity(**bytes);
    if (!decoded.ok()) {
      // If reading the other copy has already failed, keep that error. It may be a transient I/O
      // error, which is more useful to report than the corruption of this copy.
      if (load_error.ok()) {
        load_error = decoded.status();
      }
      needs_repair = true;
    } else if (intact_copy.empty()) {
      intact_copy = std::move(**bytes);
    } else {
      needs_repair = needs_repair || intact_copy != **bytes;
    }
  }
  if (intact_copy.empty()) {
    if (!load_error.ok()) {
      return load_error;
    }
    return std::optional<Identity>();
  }
  const Result<Identity> identity = decode_identity(intact_copy);
  RETURN_IF_ERROR(identity);
  if (needs_repair) {
    RETURN_IF_ERROR(store_identity(disk, *identity));
  }
  return std::optional<Identity>(*identity);
}

Status store_identity(env::Disk& disk, const Identity& identity) {
  const std::string bytes = encode(identity);
  for (const FileCopyNames& copy : kIdentityFiles) {
    RETURN_IF_ERROR(write_copy(disk, copy, bytes));
  }
  return Status::success();
}

std::string load_program_version(env::Disk& disk) {
  const Result<std::unique_ptr<env::File>> file = disk.open(kVersionFileName, env::OpenMode::kRead);
  std::string text(kVersionFileBytesMax, '\0');
  const Result<size_t> read = file.ok() ? (*file)->read(0, text) : Result<size_t>(0);
  text.resize(read.ok() ? *read : 0);
  return text.substr(0, text.find('\n'));  // the rest may be left over from a longer text
}

void store_program_version(env::Disk& disk, const std::string& version) {
  if (version.empty() || version == load_program_version(disk)) {
    return;
  }
  const Result<std::unique_ptr<env::File>> file =
      disk.open(kVersionFileName, env::OpenMode::kCreate);
  if (file.ok()) {
    (void)(*file)->write_blocking(0, version + "\n");
  }
}

namespace {

constexpr const char* kClockFileName = "clock";
constexpr uint32_t kClockMagic = 0x51434c4b;  // "KLCQ"
constexpr size_t kClockBytes = 24;
constexpr Duration kDriftToPersistMin = Duration::millis(100);

std::string encode_clock(uint64_t boot_id, Duration offset) {
  std::string bytes;
  Writer writer(bytes);
  writer.u32(kClockMagic);
  writer.u64(boot_id);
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
        update_identity({options.cluster_id, options.id, options.groups, partitions, false, {}}));
  }
  if (identity_.node != options.id) {
    return Status(Code::kInvalidArgument,
                  str_format("the data directory belongs to node {}, not to node {}",
                             identity_.node, options.id));
  }
  if (const std::optional<Duration> clock_offset = clock_file_.load()) {
    context_.clock.restore_offset(*clock_offset);
  }
  return Status::success();
}

// The snapshots are opened first. The recovery of a damaged log depends on the group's membership,
// which may be stored only in a snapshot.
Result<wal::Wal::OpenResult> Storage::open_log(env::Clock& clock, const wal::Options& options) {
  Result<std::unique_ptr<wal::SnapshotStore>> store =
      wal::SnapshotStore::open(disk_, context_.options.snapshot_directory);
  RETURN_IF_ERROR(store);
  snapshots_ = std::move(*store);
  Result<wal::Wal::OpenResult> opened = wal::Wal::open(disk_, clock, context_.timer, options);
  RETURN_IF_ERROR(opened);
  wal_ = std::move(opened->wal);
  retention_ = std::make_unique<LogRetention>(*wal_, context_.options.awaits_log_readers);
  startup_messages_ = std::move(opened->messages);
  startup_messages_.append_range(snapshots_->messages());
  context_.counters.startup_corruptions = opened->corruption_count + snapshots_->messages().size();
  if (identity_.is_established && opened->groups.empty()) {
    ++context_.counters.startup_corruptions;
    add_startup_message("the data directory belongs to a cluster, but its log is gone");
  }
  return opened;
}

Status Storage::update_identity(Identity new_identity) {
  if (new_identity != identity_ || is_identity_stale_) {
    is_identity_stale_ = true;
    RETURN_IF_ERROR(store_identity(disk_, new_identity));
    is_identity_stale_ = false;
    identity_ = std::move(new_identity);
  }
  return Status::success();
}

Status Storage::set_group_counts(uint32_t groups, uint32_t partitions) {
  Identity new_identity = identity_;
  new_identity.groups = groups;
  new_identity.partitions = partitions;
  return update_identity(std::move(new_identity));
}

Status Storage::set_level(uint8_t level) {
  Identity new_identity = identity_;
  new_identity.level = level;
  return update_identity(std::move(new_identity));
}

Status Storage::set_suspects(std::span<const GroupId> ids, bool is_suspect) {
  Identity new_identity = identity_;
  for (const GroupId id : ids) {
    const auto at = std::lower_bound(new_identity.suspect_groups.begin(),
                                     new_identity.suspect_groups.end(), id);
    const bool is_listed = at != new_identity.suspect_groups.end() && *at == id;
    if (is_suspect && !is_listed) {
      new_identity.suspect_groups.insert(at, id);
    } else if (!is_suspect && is_listed) {
      new_identity.suspect_groups.erase(at);
    }
  }
  return update_identity(std::move(new_identity));
}

Status Storage::mark_established() {
  Identity new_identity = identity_;
  new_identity.is_established = true;
  return update_identity(std::move(new_identity));
}

void Storage::save_clock_offset() {
  if (const std::optional<Duration> clock_offset = context_.clock.offset_to_save()) {
    clock_file_.save(*clock_offset);
  }
}

void Storage::on_flush_postponed(const Status& status) {
  is_flush_postponed_ = true;
  context_.background_failures.record("flush", status);
}

void Storage::fail(const Status& status) {
  ASSERT(!status.ok());
  if (failure_.ok()) {
    failure_ = status;
  }
}

// ---- ClockFile ----------------------------------------------------------------------------------

std::optional<Duration> ClockFile::load() {
  const Result<std::unique_ptr<env::File>> file = disk_.open(kClockFileName, env::OpenMode::kRead);
  std::string bytes(kClockBytes, '\0');
  if (boot_id_ == 0 || !file.ok() || !(*file)->read(0, bytes).ok()) {
    return std::nullopt;
  }
  Reader reader(bytes);
  reader.u32();
  const uint64_t boot_id = reader.u64();
  const Duration offset = Duration::nanos(static_cast<int64_t>(reader.u64()));
  if (boot_id != boot_id_ || bytes != encode_clock(boot_id, offset)) {
    return std::nullopt;
  }
  saved_offset_ = offset;
  return saved_offset_;
}

void ClockFile::save(Duration offset) {
  const Duration drift = saved_offset_.has_value() ? offset - *saved_offset_ : kDriftToPersistMin;
  if (boot_id_ == 0 || (drift < kDriftToPersistMin && drift > Duration() - kDriftToPersistMin)) {
    return;
  }
  const Result<std::unique_ptr<env::File>> file =
      disk_.open(kClockFileName, env::OpenMode::kCreate);
  if (file.ok()) {
    saved_offset_ = offset;
    (void)(*file)->write_blocking(0, encode_clock(boot_id_, offset));
  }
}

// ---- SnapshotWriteThrottle ----------------------------------------------------------------------

void SnapshotWriteThrottle::set_behind(GroupId group, bool is_behind) {
  if (is_behind) {
    groups_behind_.insert(group);
  } else {
    groups_behind_.erase(group);
  }
}

void SnapshotWriteThrottle::on_snapshot_written(uint64_t bytes, Instant now) {
  written_at_ = now;
  written_bytes_ += bytes;
  const int64_t micros = std::max<int64_t>((now - begun_at_).micros(), 1);
  bytes_per_second_ = written_bytes_ * 1'000'000 / static_cast<uint64_t>(micros);
}

uint64_t SnapshotWriteThrottle::write_rate_max(Instant now) const {
  if (groups_behind_.empty() || now - written_at_ >= kSnapshotStallTimeout) {
    return 0;
  }
  return bytes_per_second_ / (2 * groups_behind_.size());
}

void Storage::add_startup_message(std::string text) {
  startup_messages_.push_back(std::move(text));
}

}  // namespace quorate::node
