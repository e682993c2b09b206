// SPDX-License-Identifier: Apache-2.0
// The files of the directory:
//   snapshot-<group>-<index>-<term>        complete, durable
//   ....new                                being written; removed after a restart
//   ....part                               being received; can be resumed after a restart
#include "wal/snapshot_store.h"

#include <algorithm>
#include <cstring>
#include <map>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/lifetime.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "wal/retrying_read.h"

namespace quorate::wal {
namespace {

constexpr std::string_view kPrefix = "snapshot-";
constexpr std::string_view kNewSuffix = ".new";
constexpr std::string_view kPartSuffix = ".part";

std::string name_of(const SnapshotInfo& info) {
  return std::string(kPrefix) + std::to_string(info.group.value()) + "-" +
         std::to_string(info.index.value()) + "-" + std::to_string(info.term.value());
}

// Returns true if the error is caused by the process's environment, such as missing permissions or
// too many open files, and not by damage to the file. Such an error must abort the startup, because
// continuing without the snapshot would discard the log after it.
bool is_environment_error(const Status& status) {
  return status.code() == Code::kResourceExhausted || status.code() == Code::kPermissionDenied;
}

bool is_same_snapshot(const SnapshotInfo& a, const SnapshotInfo& b) {
  return a.group == b.group && a.index == b.index && a.term == b.term;
}

// A complete snapshot file. Open readers share this object, which keeps prune() from removing the
// file.
struct CompleteSnapshot {
  SnapshotInfo info;
  bool damaged = false;
};

// A snapshot that is being received.
struct PartialSnapshot {
  PartialSnapshot(SnapshotInfo info, std::unique_ptr<env::File> opened)
      : writer(std::move(info), std::move(opened), SnapshotBlockWriter::TailPolicy::kInFile) {}
  SnapshotBlockWriter writer;
  ObjectLifetime lifetime;
};

class FileSnapshotStore final : public SnapshotStore {
 public:
  FileSnapshotStore(env::Disk& disk, std::string directory)
      : disk_(disk), directory_(std::move(directory)) {}

  Status load();
  [[nodiscard]] const std::vector<std::string>& messages() const override { return messages_; }
  [[nodiscard]] std::vector<SnapshotInfo> list() const override;
  Result<std::unique_ptr<SnapshotReader>> newest(GroupId group) override;
  Result<std::unique_ptr<SnapshotWriter>> create(SnapshotInfo info) override;
  [[nodiscard]] uint64_t received_bytes(GroupId group, Index index, Term term) const override;
  void receive(const SnapshotInfo& info, uint64_t offset, std::string_view bytes,
               Done done) override;
  void receive_finish(const SnapshotInfo& info, Done done) override;
  void prune(GroupId group) override;
  void remove_group(GroupId group) override;

  [[nodiscard]] std::string path(const std::string& name) const { return directory_ + "/" + name; }
  env::Disk& disk() { return disk_; }
  // Renames a complete, synced file from its temporary name (with `suffix`) to its final name, in
  // the background. `caller_alive` tracks the caller's lifetime: if the caller is destroyed before
  // the rename completes, the file is removed.
  void publish(const SnapshotInfo& info, std::string_view suffix,
               ObjectLifetime::AliveToken caller_alive, Done done);

 private:
  // Sorted by index, then term.
  using CompleteSnapshots = std::vector<std::shared_ptr<CompleteSnapshot>>;

  Status load_partial(const std::string& name);
  Status load_complete(std::map<GroupId, std::vector<SnapshotInfo>>& found);
  Status verify(SnapshotInfo& info);
  void insert(const SnapshotInfo& info);
  Status start_partial(const SnapshotInfo& info);
  void complete_receive_step(GroupId group, Status status, Done& done);
  void drop_partial(GroupId group);
  [[nodiscard]] Status publish_now(const SnapshotInfo& info, std::string_view suffix);
  void on_published(const SnapshotInfo& info, std::string_view suffix, bool is_caller_alive,
                    const Status& status);
  [[nodiscard]] bool has_complete_snapshot(const SnapshotInfo& info) const;

  env::Disk& disk_;
  std::string directory_;
  std::vector<std::string> messages_;
  std::map<GroupId, CompleteSnapshots> complete_;
  std::map<GroupId, PartialSnapshot> partial_;
  std::multiset<std::string> publishing_;  // names with a rename in progress
  ObjectLifetime lifetime_;
};

class FileSnapshotWriter final : public SnapshotWriter {
 public:
  FileSnapshotWriter(FileSnapshotStore& store, SnapshotInfo info, std::unique_ptr<env::File> file)
      : store_(store),
        name_(name_of(info)),
        file_(std::in_place, std::move(info), std::move(file),
              SnapshotBlockWriter::TailPolicy::kInMemory) {}
  ~FileSnapshotWriter() override {
    file_.reset();
    if (!finished_) {
      (void)store_.disk().remove(store_.path(name_ + std::string(kNewSuffix)));
    }
  }

  void write(std::string_view chunk, Done done) override { file_->add(chunk, std::move(done)); }
  void finish(Done done) override {
    file_->finish([this, done = std::move(done)](const Status& status) mutable {
      if (!status.ok()) {
        Done callback = std::move(done);
        callback(status);  // may destroy the writer
        return;
      }
      finished_ = true;  // the store owns the file from here on
      store_.publish(file_->info(), kNewSuffix, lifetime_.observe(), std::move(done));
    });
  }

 private:
  FileSnapshotStore& store_;
  const std::string name_;
  std::optional<SnapshotBlockWriter> file_;
  bool finished_ = false;
  ObjectLifetime lifetime_;
};

class FileSnapshotReader final : public SnapshotReader {
 public:
  FileSnapshotReader(std::shared_ptr<CompleteSnapshot> snapshot, std::unique_ptr<env::File> file)
      : snapshot_(std::move(snapshot)), file_(std::move(file)) {}

  [[nodiscard]] const SnapshotInfo& info() const override { return snapshot_->info; }
  [[nodiscard]] Result<std::string> read(uint64_t offset, size_t bytes_max) override {
    auto bytes = read_body(*file_, snapshot_->info, offset, bytes_max);
    if (bytes.status().code() == Code::kCorrupted) {
      snapshot_->damaged = true;  // list() and newest() skip it from now on
    }
    return bytes;
  }

 private:
  std::shared_ptr<CompleteSnapshot> snapshot_;
  std::unique_ptr<env::File> file_;
};

Status FileSnapshotStore::load() {
  RETURN_IF_ERROR(disk_.make_directory(directory_));
  const auto names = disk_.list(directory_);
  RETURN_IF_ERROR(names);
  std::map<GroupId, std::vector<SnapshotInfo>> found;
  for (const std::string& name : *names) {
    if (!name.starts_with(kPrefix)) {
      continue;
    }
    if (name.ends_with(kNewSuffix)) {
      RETURN_IF_ERROR(disk_.remove(path(name)));
      continue;
    }
    if (name.ends_with(kPartSuffix)) {
      RETURN_IF_ERROR(load_partial(name));
      continue;
    }
    const auto info = read_with_retries([&] {
      const auto file = disk_.open(path(name), env::OpenMode::kRead);
      return file.ok() ? read_snapshot_head(**file) : Result<SnapshotInfo>(file.status());
    });
    // An error such as a missing permission or an unknown format version does not mean that the
    // file is damaged. So fail, instead of ignoring the snapshot and starting its group with an
    // empty state.
    if (is_environment_error(info.status()) || info.status().code() == Code::kPreconditionFailed) {
      return info.status();
    }
    if (info.ok() && name_of(*info) == name) {
      found[info->group].push_back(*info);
    } else {
      messages_.push_back(str_format("the head of {} cannot be read", name));
    }
  }
  RETURN_IF_ERROR(load_complete(found));
  return disk_.sync_directory(directory_);
}

// Keeps the newest valid snapshot of each group. Older ones are not needed, and damaged newer ones
// are useless, so they are removed. A file that the disk could not read stays, because it may be
// good. If no snapshot of a group is valid, all stay, so that an operator can examine them.
Status FileSnapshotStore::load_complete(std::map<GroupId, std::vector<SnapshotInfo>>& found) {
  for (auto& [group, infos] : found) {
    std::sort(infos.begin(), infos.end(), [](const SnapshotInfo& a, const SnapshotInfo& b) {
      return std::pair(a.index, a.term) > std::pair(b.index, b.term);
    });
    std::vector<SnapshotInfo> obsolete;
    bool has_valid = false;
    for (SnapshotInfo& info : infos) {
      Status status;
      if (!has_valid) {
        status = verify(info);
      }
      if (is_environment_error(status)) {
        return status;
      }
      if (!status.ok()) {
        messages_.push_back(name_of(info) + ": " + status.message());
      }
      if (has_valid || status.code() == Code::kCorrupted) {
        obsolete.push_back(std::move(info));
      } else if (status.ok()) {
        insert(info);
        has_valid = true;
      }
    }
    for (const SnapshotInfo& info : obsolete) {
      if (has_valid) {
        (void)disk_.remove(path(name_of(info)));
      }
    }
  }
  return Status::success();
}

Status FileSnapshotStore::verify(SnapshotInfo& info) {
  // Retry after a read error. A replica that cannot load its snapshot starts empty, and if that
  // happens to two of three replicas, the group loses its quorum.
  const auto verified = read_with_retries([&] {
    const auto file = disk_.open(path(name_of(info)), env::OpenMode::kRead);
    return file.ok() ? verify_snapshot(**file) : Result<SnapshotInfo>(file.status());
  });
  RETURN_IF_ERROR(verified);
  info.bytes = verified->bytes;
  info.crc = verified->crc;
  return Status::success();
}

Status FileSnapshotStore::load_partial(const std::string& name) {
  auto file = disk_.open(path(name), env::OpenMode::kWrite);
  RETURN_IF_ERROR(file);
  auto info = read_snapshot_head(**file);
  const bool is_name_valid = info.ok() && name == name_of(*info) + std::string(kPartSuffix);
  if (!is_name_valid || partial_.contains(info->group)) {
    return disk_.remove(path(name));
  }
  const auto valid_prefix = read_valid_prefix(**file, *info);
  RETURN_IF_ERROR(valid_prefix);
  const GroupId group = info->group;
  PartialSnapshot& partial =
      partial_.try_emplace(group, std::move(*info), std::move(*file)).first->second;
  return partial.writer.resume(*valid_prefix);
}

void FileSnapshotStore::insert(const SnapshotInfo& info) {
  CompleteSnapshots& snapshots = complete_[info.group];
  std::erase_if(snapshots,
                [&](const auto& snapshot) { return is_same_snapshot(snapshot->info, info); });
  const auto at = std::ranges::find_if(snapshots, [&](const auto& snapshot) {
    return std::pair(snapshot->info.index, snapshot->info.term) > std::pair(info.index, info.term);
  });
  snapshots.insert(at, std::make_shared<CompleteSnapshot>(CompleteSnapshot{info}));
}

Status FileSnapshotStore::publish_now(const SnapshotInfo& info, std::string_view suffix) {
  const std::string name = name_of(info);
  RETURN_IF_ERROR(disk_.rename(path(name + std::string(suffix)), path(name)));
  insert(info);
  return Status::success();
}

// The caller may be destroyed during the rename, because its group is removed or a snapshot arrives
// from the leader. on_published() then deletes the renamed file, unless a snapshot with the same
// index and term, and thus the same file name, is stored or being published.
void FileSnapshotStore::publish(const SnapshotInfo& info, std::string_view suffix,
                                ObjectLifetime::AliveToken caller_alive, Done done) {
  if (MUTANT(snapshot_counts_before_rename_sync)) {
    done(publish_now(info, suffix));
    return;
  }
  const std::string name = name_of(info);
  publishing_.insert(name);
  disk_.rename_durably(path(name + std::string(suffix)), path(name),
                       [this, alive = lifetime_.observe(), info, suffix, caller_alive,
                        done = std::move(done)](Status status) mutable {
                         if (alive) {
                           on_published(info, suffix, static_cast<bool>(caller_alive), status);
                         }
                         if (caller_alive) {
                           done(std::move(status));
                         }
                       });
}

void FileSnapshotStore::on_published(const SnapshotInfo& info, std::string_view suffix,
                                     bool is_caller_alive, const Status& status) {
  const std::string name = name_of(info);
  publishing_.erase(publishing_.find(name));
  if (!status.ok()) {
    (void)disk_.remove(path(name + std::string(suffix)));
  } else if (is_caller_alive) {
    insert(info);
  } else if (!has_complete_snapshot(info) && !publishing_.contains(name)) {
    (void)disk_.remove(path(name));
  }
}

bool FileSnapshotStore::has_complete_snapshot(const SnapshotInfo& info) const {
  const auto snapshots = complete_.find(info.group);
  return snapshots != complete_.end() &&
         std::ranges::any_of(snapshots->second, [&info](const auto& snapshot) {
           return is_same_snapshot(snapshot->info, info);
         });
}

std::vector<SnapshotInfo> FileSnapshotStore::list() const {
  std::vector<SnapshotInfo> infos;
  for (const auto& [group, snapshots] : complete_) {
    const auto intact = std::find_if(snapshots.rbegin(), snapshots.rend(),
                                     [](const auto& snapshot) { return !snapshot->damaged; });
    if (intact != snapshots.rend()) {
      infos.push_back((*intact)->info);
    }
  }
  return infos;
}

Result<std::unique_ptr<SnapshotReader>> FileSnapshotStore::newest(GroupId group) {
  const auto snapshots = complete_.find(group);
  if (snapshots != complete_.end()) {
    for (auto complete = snapshots->second.rbegin(); complete != snapshots->second.rend();
         ++complete) {
      if ((*complete)->damaged) {
        continue;
      }
      auto file = disk_.open(path(name_of((*complete)->info)), env::OpenMode::kRead);
      RETURN_IF_ERROR(file);
      return std::unique_ptr<SnapshotReader>(
          std::make_unique<FileSnapshotReader>(*complete, std::move(file).value()));
    }
  }
  return Status{Code::kNotFound, "the group has no snapshot"};
}

Result<std::unique_ptr<SnapshotWriter>> FileSnapshotStore::create(SnapshotInfo info) {
  if (info.header.size() > limits::kSnapshotHeaderBytesMax) {
    return Status{Code::kTooLarge, "the header of the snapshot is too large"};
  }
  if (publishing_.contains(name_of(info))) {
    return Status{Code::kUnavailable, "the same snapshot is already being published"};
  }
  const std::string name = path(name_of(info) + std::string(kNewSuffix));
  auto file = disk_.open(name, env::OpenMode::kCreate);
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR((*file)->truncate(0));
  return std::unique_ptr<SnapshotWriter>(
      std::make_unique<FileSnapshotWriter>(*this, std::move(info), std::move(*file)));
}

uint64_t FileSnapshotStore::received_bytes(GroupId group, Index index, Term term) const {
  const auto partial = partial_.find(group);
  const bool is_same_transfer = partial != partial_.end() &&
                                partial->second.writer.info().index == index &&
                                partial->second.writer.info().term == term;
  if (!is_same_transfer) {
    return 0;
  }
  return partial->second.writer.bytes();
}

Status FileSnapshotStore::start_partial(const SnapshotInfo& info) {
  if (info.header.size() > limits::kSnapshotHeaderBytesMax) {
    return {Code::kTooLarge, "the header of the snapshot is too large"};
  }
  drop_partial(info.group);
  const std::string name = path(name_of(info) + std::string(kPartSuffix));
  auto file = disk_.open(name, env::OpenMode::kCreate);
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR((*file)->truncate(0));
  partial_.try_emplace(info.group, info, std::move(*file));
  return Status::success();
}

void FileSnapshotStore::drop_partial(GroupId group) {
  const auto partial = partial_.find(group);
  if (partial == partial_.end()) {
    return;
  }
  const std::string name = name_of(partial->second.writer.info()) + std::string(kPartSuffix);
  partial_.erase(partial);
  (void)disk_.remove(path(name));  // if this fails, the next open() sees the file again
}

void FileSnapshotStore::receive(const SnapshotInfo& info, uint64_t offset, std::string_view bytes,
                                Done done) {
  if (const Status start_status = offset == 0 ? start_partial(info) : Status::success();
      !start_status.ok()) {
    done(start_status);
    return;
  }
  const auto at = partial_.find(info.group);
  if (at == partial_.end() || !is_same_snapshot(at->second.writer.info(), info) ||
      offset != at->second.writer.bytes()) {
    done({Code::kPreconditionFailed, "a piece of a snapshot arrived out of order"});
    return;
  }
  at->second.writer.add(
      bytes, [this, group = info.group, done = std::move(done)](const Status& status) mutable {
        complete_receive_step(group, status, done);
      });
}

// After a failure the contents of the file are unknown, so the sender starts over.
void FileSnapshotStore::complete_receive_step(GroupId group, Status status, Done& done) {
  Done callback = std::move(done);
  if (!status.ok()) {
    drop_partial(group);
  }
  callback(std::move(status));
}

void FileSnapshotStore::receive_finish(const SnapshotInfo& info, Done done) {
  const auto at = partial_.find(info.group);
  if (at == partial_.end() || !is_same_snapshot(at->second.writer.info(), info)) {
    done({Code::kPreconditionFailed, "no such snapshot was being received"});
    return;
  }
  PartialSnapshot& partial = at->second;
  if (info.bytes != 0 && info.bytes != partial.writer.bytes()) {
    done({Code::kPreconditionFailed, "the snapshot is not complete"});
    return;
  }
  if (info.crc != 0 && info.crc != partial.writer.crc()) {
    complete_receive_step(
        info.group, {Code::kCorrupted, "the received snapshot does not match its checksum"}, done);
    return;
  }
  partial.writer.finish([this, &partial, done = std::move(done)](const Status& status) mutable {
    const SnapshotInfo verified = partial.writer.info();
    if (!status.ok()) {
      complete_receive_step(verified.group, status, done);
      return;
    }
    publish(
        verified, kPartSuffix, partial.lifetime.observe(),
        [this, group = verified.group, done = std::move(done)](const Status& published) mutable {
          Done callback = std::move(done);
          partial_.erase(group);
          callback(published);
        });
  });
}

void FileSnapshotStore::prune(GroupId group) {
  const auto at = complete_.find(group);
  if (at == complete_.end()) {
    return;
  }
  CompleteSnapshots& snapshots = at->second;
  const auto newest = std::find_if(snapshots.rbegin(), snapshots.rend(),
                                   [](const auto& snapshot) { return !snapshot->damaged; });
  if (newest == snapshots.rend()) {
    return;
  }
  const std::shared_ptr<CompleteSnapshot> retained = *newest;
  if (const auto partial = partial_.find(group);
      partial != partial_.end() && partial->second.writer.info().index <= retained->info.index) {
    drop_partial(group);
  }
  std::erase_if(snapshots, [&](const std::shared_ptr<CompleteSnapshot>& snapshot) {
    return snapshot != retained && snapshot.use_count() == 1 &&
           disk_.remove(path(name_of(snapshot->info))).ok();
  });
}

void FileSnapshotStore::remove_group(GroupId group) {
  drop_partial(group);
  const auto snapshots = complete_.find(group);
  if (snapshots == complete_.end()) {
    return;
  }
  for (const auto& snapshot : snapshots->second) {
    (void)disk_.remove(path(name_of(snapshot->info)));
  }
  complete_.erase(snapshots);
}

}  // namespace

Result<std::unique_ptr<SnapshotStore>> SnapshotStore::open(env::Disk& disk,
                                                           const std::string& directory) {
  auto store = std::make_unique<FileSnapshotStore>(disk, directory);
  RETURN_IF_ERROR(store->load());
  return std::unique_ptr<SnapshotStore>(std::move(store));
}

namespace {

constexpr std::string_view kSnapshotMagic = "qSh\x01";
constexpr std::string_view kFooterMagic = "qSf\x01";
constexpr uint32_t kSnapshotVersion = 1;
// The maximum number of blocks that are read from the file in one call.
constexpr uint64_t kBlocksPerRead = 16;

Status corruption_error(const char* part_name) {
  return {Code::kCorrupted, str_format("a snapshot's {} cannot be read", part_name)};
}

// The block's number is part of its checksum, so an intact block at the wrong offset is rejected.
uint32_t block_seed(uint64_t block, uint32_t seed) {
  char bytes[8];
  std::memcpy(bytes, &block, sizeof(bytes));
  return crc32c(std::string_view(bytes, sizeof(bytes)), seed);
}

// Reads exactly out.size() bytes. An I/O error is passed on unchanged, because it does not prove
// that the data is damaged.
Status read_exactly(env::File& file, uint64_t at, std::span<char> out, const char* part_name) {
  const auto bytes_read = file.read(at, out);
  RETURN_IF_ERROR(bytes_read);
  if (*bytes_read != out.size()) {
    return corruption_error(part_name);
  }
  return Status::success();
}

Result<uint32_t> read_footer(env::File& file, SnapshotInfo& info) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  std::string bytes(kSnapshotFooterBytes, '\0');
  if (*size < kSnapshotHeadBytes + kSnapshotFooterBytes) {
    return corruption_error("foot");
  }
  RETURN_IF_ERROR(read_exactly(file, *size - kSnapshotFooterBytes, bytes, "foot"));
  Reader in(std::string_view(bytes).substr(4));
  const uint32_t crc = in.u32();
  info.bytes = in.u64();
  const uint32_t body_crc = in.u32();
  const SnapshotLayout layout{info.header.size()};
  // `info.bytes` is compared with the size first, so that footer_offset() cannot overflow.
  if (bytes.substr(0, 4) != kFooterMagic ||
      crc != crc32c(std::string_view(bytes).substr(8), checksum_seed(info)) || info.bytes > *size ||
      layout.footer_offset(info.bytes) + kSnapshotFooterBytes != *size) {
    return corruption_error("foot");
  }
  return body_crc;
}

// A snapshot file is synced each time this much has been written. One large sync at the end would
// delay the syncs of the log, which clients wait for. Large writes mean that the disk has latency,
// and a sync then takes as long as several of them, so kWritesPerSync of them share one.
constexpr uint64_t kBytesPerSync = 512 * 1024;
constexpr uint64_t kWritesPerSync = 4;
constexpr size_t kFileBlockBytes = env::File::kBlockBytes;

}  // namespace

uint32_t checksum_seed(const SnapshotInfo& info) {
  std::string bytes;
  Writer out(bytes);
  out.u32(info.group.value());
  out.u64(info.index.value());
  out.u64(info.term.value());
  return crc32c(bytes);
}

std::string encode_snapshot_head(const SnapshotInfo& info) {
  std::string bytes(kSnapshotMagic);
  Writer out(bytes);
  out.u32(0);
  out.u32(kSnapshotVersion);
  out.u32(static_cast<uint32_t>(info.header.size()));
  out.u32(info.group.value());
  out.u32(0);
  out.u64(info.index.value());
  out.u64(info.term.value());
  out.raw(info.header);
  const uint32_t crc = crc32c(std::string_view(bytes).substr(8));
  std::memcpy(bytes.data() + 4, &crc, sizeof(crc));
  return bytes;
}

void encode_block(std::string_view body, uint64_t block, uint32_t seed, std::string& out) {
  Writer writer(out);
  writer.u32(crc32c(body, block_seed(block, seed)));
  writer.raw(body);
}

bool is_block_intact(std::string_view framed, uint64_t block, uint32_t seed) {
  Reader in(framed);
  const uint32_t crc = in.u32();
  return in.ok() && crc == crc32c(in.rest(), block_seed(block, seed));
}

std::string encode_snapshot_footer(const SnapshotInfo& info, uint32_t body_crc) {
  std::string bytes(kFooterMagic);
  Writer out(bytes);
  out.u32(0);
  out.u64(info.bytes);
  out.u32(body_crc);
  out.u32(0);
  out.u64(info.index.value());
  const uint32_t crc = crc32c(std::string_view(bytes).substr(8), checksum_seed(info));
  std::memcpy(bytes.data() + 4, &crc, sizeof(crc));
  return bytes;
}

Result<SnapshotInfo> read_snapshot_head(env::File& file) {
  std::string bytes(kSnapshotHeadBytes, '\0');
  RETURN_IF_ERROR(read_exactly(file, 0, bytes, "head"));
  Reader in(std::string_view(bytes).substr(4));
  const uint32_t crc = in.u32();
  const uint32_t version = in.u32();
  const uint32_t header_bytes = in.u32();
  SnapshotInfo info;
  info.group = GroupId(in.u32());
  (void)in.u32();
  info.index = Index(in.u64());
  info.term = Term(in.u64());
  // The checksum can only be verified after reading `header_bytes` more bytes. So check that length
  // first, or a damaged value could cause a huge allocation.
  if (bytes.substr(0, 4) != kSnapshotMagic || header_bytes > limits::kSnapshotHeaderBytesMax) {
    return corruption_error("head");
  }
  info.header.resize(header_bytes);
  RETURN_IF_ERROR(read_exactly(file, kSnapshotHeadBytes, info.header, "head"));
  const uint32_t fixed_fields_crc = crc32c(std::string_view(bytes).substr(8));
  if (crc != crc32c(info.header, fixed_fields_crc)) {
    return corruption_error("head");
  }
  // The version is checked after the checksum, so that damage is not reported as an unknown
  // version.
  if (version != kSnapshotVersion) {
    return Status{Code::kPreconditionFailed,
                  str_format("a snapshot has version {}, which this release does not know: start "
                             "the release that wrote it",
                             version)};
  }
  return info;
}

Result<ValidPrefix> read_valid_prefix(env::File& file, const SnapshotInfo& info) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  const SnapshotLayout layout{info.header.size()};
  const uint32_t seed = checksum_seed(info);
  ValidPrefix valid_prefix;
  std::string framed(kBlockHeadBytes + kBlockBytes, '\0');
  // Only full blocks count: a short final block cannot be told from one truncated by a crash.
  for (uint64_t block = 0; layout.block_offset(block + 1) <= *size; ++block) {
    const Status status = read_exactly(file, layout.block_offset(block), framed, "block");
    if (!status.ok() || !is_block_intact(framed, block, seed)) {
      break;
    }
    valid_prefix.crc = crc32c(std::string_view(framed).substr(kBlockHeadBytes), valid_prefix.crc);
    valid_prefix.bytes += kBlockBytes;
  }
  return valid_prefix;
}

Result<SnapshotInfo> verify_snapshot(env::File& file) {
  auto info = read_snapshot_head(file);
  RETURN_IF_ERROR(info);
  const auto body_crc = read_footer(file, *info);
  RETURN_IF_ERROR(body_crc);
  uint32_t crc = 0;
  for (uint64_t at = 0; at < info->bytes; at += kBlocksPerRead * kBlockBytes) {
    const auto piece = read_body(file, *info, at, kBlocksPerRead * kBlockBytes);
    RETURN_IF_ERROR(piece);
    crc = crc32c(*piece, crc);
  }
  if (crc != *body_crc) {
    return corruption_error("body");
  }
  info->crc = crc;
  return info;
}

Result<std::string> read_body(env::File& file, const SnapshotInfo& info, uint64_t offset,
                              size_t bytes_max) {
  if (offset >= info.bytes || bytes_max == 0) {
    return std::string();
  }
  const SnapshotLayout layout{info.header.size()};
  const uint32_t seed = checksum_seed(info);
  const uint64_t end = offset + std::min<uint64_t>(bytes_max, info.bytes - offset);
  std::string out;
  out.reserve(end - offset);
  uint64_t block = offset / kBlockBytes;
  const uint64_t block_end = SnapshotLayout::blocks_of(end);
  while (block < block_end) {
    const uint64_t last = std::min(block + kBlocksPerRead, block_end);
    const uint64_t body_end = std::min(last * kBlockBytes, info.bytes);
    const uint64_t at = layout.block_offset(block);
    std::string framed(layout.footer_offset(body_end) - at, '\0');
    RETURN_IF_ERROR(read_exactly(file, at, framed, "body"));
    for (; block < last; ++block) {
      const std::string_view framed_block = std::string_view(framed).substr(
          layout.block_offset(block) - at, kBlockHeadBytes + kBlockBytes);
      if (!is_block_intact(framed_block, block, seed)) {
        return corruption_error("body");
      }
      // Copy only the requested bytes: the range may begin or end in the middle of a block.
      const uint64_t begin = std::max(offset, block * kBlockBytes) - block * kBlockBytes;
      const uint64_t block_stop = std::min(end - block * kBlockBytes, uint64_t{kBlockBytes});
      out.append(framed_block.substr(kBlockHeadBytes + begin, block_stop - begin));
    }
  }
  return out;
}

// ---- writing ------------------------------------------------------------------------------------

Status SnapshotBlockWriter::resume(const ValidPrefix& valid_prefix) {
  bytes_ = valid_prefix.bytes;
  crc_ = valid_prefix.crc;
  block_ = valid_prefix.bytes / kBlockBytes;
  unsynced_bytes_ = valid_prefix.bytes;
  const uint64_t end = SnapshotLayout{info_.header.size()}.block_offset(block_);
  RETURN_IF_ERROR(file_->truncate(end));
  // Background writes must be whole, aligned disk blocks. So the bytes of the last, partial block
  // are read back, to be written again together with those that follow.
  file_offset_ = end - end % kFileBlockBytes;
  pending_.assign(end - file_offset_, '\0');
  const Result<size_t> read = file_->read(file_offset_, pending_);
  RETURN_IF_ERROR(read);
  if (*read != pending_.size()) {
    return Status(Code::kCorrupted, "a partly received snapshot is truncated");
  }
  return Status::success();
}

void SnapshotBlockWriter::append_to_blocks(std::string_view body) {
  crc_ = crc32c(body, crc_);
  bytes_ += body.size();
  while (current_block_.size() + body.size() >= kBlockBytes) {
    const size_t fill_bytes = kBlockBytes - current_block_.size();
    current_block_.append(body.substr(0, fill_bytes));
    body.remove_prefix(fill_bytes);
    end_block();
  }
  current_block_.append(body);
}

void SnapshotBlockWriter::end_block() {
  encode_block(current_block_, block_++, seed_, pending_);
  current_block_.clear();
}

void SnapshotBlockWriter::add(std::string_view body, Done done) {
  append_to_blocks(body);
  // Write only whole disk blocks now. The remaining bytes stay in pending_.
  std::string blocks = std::move(pending_);
  pending_ = blocks.substr(blocks.size() - blocks.size() % kFileBlockBytes);
  blocks.resize(blocks.size() - pending_.size());
  if (tail_policy_ == TailPolicy::kInFile && error_.ok()) {
    error_ = file_->write_blocking(file_offset_ + blocks.size(), pending_);
  }
  unsynced_bytes_ += blocks.size();
  const bool should_sync =
      unsynced_bytes_ >= std::max<uint64_t>(kBytesPerSync, kWritesPerSync * body.size());
  if (should_sync) {
    unsynced_bytes_ = 0;
  }
  write_background(std::move(blocks), should_sync ? env::SyncMode::kData : env::SyncMode::kNone,
                   std::move(done));
}

void SnapshotBlockWriter::finish(Done done) {
  if (!current_block_.empty()) {
    end_block();
  }
  info_.bytes = bytes_;
  info_.crc = crc_;
  // Background writes (write_background()) must be whole disk blocks. So the final, partial block
  // is written directly, and write_background() is only used to sync the file.
  pending_.append(encode_snapshot_footer(info_, crc_));
  if (error_.ok()) {
    error_ = file_->write_blocking(file_offset_, pending_);
  }
  write_background(
      {}, MUTANT(snapshot_counts_before_sync) ? env::SyncMode::kNone : env::SyncMode::kData,
      std::move(done));
}

void SnapshotBlockWriter::write_background(std::string blocks, env::SyncMode sync, Done done) {
  const uint64_t at = std::exchange(file_offset_, file_offset_ + blocks.size());
  file_->write_background(at, std::move(blocks), sync,
                          [this, done = std::move(done)](Status status) mutable {
                            if (error_.ok()) {
                              error_ = std::move(status);
                            }
                            Done callback = std::move(done);
                            callback(Status(error_));  // the callback may destroy this object
                          });
}

}  // namespace quorate::wal
