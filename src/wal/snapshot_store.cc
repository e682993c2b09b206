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
#include "base/lifetime.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "wal/persistent_read.h"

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
bool is_of_process(const Status& status) {
  return status.code() == Code::kResourceExhausted || status.code() == Code::kPermissionDenied;
}

bool same(const SnapshotInfo& a, const SnapshotInfo& b) {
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
      : file(std::move(info), std::move(opened), SnapshotBlockWriter::TailPolicy::kInFile) {}
  SnapshotBlockWriter file;
  ObjectLifetime lifetime;
};

class FileSnapshotStore final : public SnapshotStore {
 public:
  FileSnapshotStore(env::Disk& disk, std::string directory)
      : disk_(disk), directory_(std::move(directory)) {}

  Status load();
  [[nodiscard]] const std::vector<std::string>& notes() const override { return notes_; }
  [[nodiscard]] std::vector<SnapshotInfo> list() const override;
  Result<std::unique_ptr<SnapshotReader>> newest(GroupId group) override;
  Result<std::unique_ptr<SnapshotWriter>> create(SnapshotInfo info) override;
  [[nodiscard]] uint64_t received(GroupId group, Index index, Term term) const override;
  void receive(const SnapshotInfo& info, uint64_t offset, std::string_view bytes,
               Done done) override;
  void receive_finish(const SnapshotInfo& info, Done done) override;
  void prune(GroupId group) override;
  void remove_group(GroupId group) override;

  [[nodiscard]] std::string path(const std::string& name) const { return directory_ + "/" + name; }
  env::Disk& disk() { return disk_; }
  // Renames a complete, synced file from its temporary name (with `suffix`) to its final name, in
  // the background. `wanted` tracks the caller's lifetime: if the caller is destroyed before the
  // rename completes, the file is removed.
  void publish(const SnapshotInfo& info, std::string_view suffix, ObjectLifetime::AliveToken wanted,
               Done done);

 private:
  using Wholes = std::vector<std::shared_ptr<CompleteSnapshot>>;  // sorted by index, then term

  Status load_part(const std::string& name);
  Status load_wholes(std::map<GroupId, std::vector<SnapshotInfo>>& found);
  Status verify(SnapshotInfo& info);
  void insert(const SnapshotInfo& info);
  Status start_part(const SnapshotInfo& info);
  void end_piece(GroupId group, Status status, Done& done);
  void drop_part(GroupId group);
  [[nodiscard]] Status publish_now(const SnapshotInfo& info, std::string_view suffix);
  void settled(const SnapshotInfo& info, std::string_view suffix, bool wanted,
               const Status& status);
  [[nodiscard]] bool is_known(const SnapshotInfo& info) const;

  env::Disk& disk_;
  std::string directory_;
  std::vector<std::string> notes_;
  std::map<GroupId, Wholes> wholes_;
  std::map<GroupId, PartialSnapshot> parts_;
  std::multiset<std::string> settling_;  // names with a rename in progress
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
        Done answer = std::move(done);
        answer(status);  // may destroy the writer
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
  FileSnapshotReader(std::shared_ptr<CompleteSnapshot> whole, std::unique_ptr<env::File> file)
      : whole_(std::move(whole)), file_(std::move(file)) {}

  [[nodiscard]] const SnapshotInfo& info() const override { return whole_->info; }
  [[nodiscard]] Result<std::string> read(uint64_t offset, size_t bytes_max) override {
    auto bytes = read_body(*file_, whole_->info, offset, bytes_max);
    if (bytes.status().code() == Code::kCorrupted) {
      whole_->damaged = true;  // list() and newest() skip it from now on
    }
    return bytes;
  }

 private:
  std::shared_ptr<CompleteSnapshot> whole_;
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
      RETURN_IF_ERROR(load_part(name));
      continue;
    }
    const auto info = read_persistently([&] {
      const auto file = disk_.open(path(name), env::OpenMode::kRead);
      return file.ok() ? read_snapshot_head(**file) : Result<SnapshotInfo>(file.status());
    });
    // An error such as a missing permission or an unknown format version does not mean that the
    // file is damaged. So fail, instead of ignoring the snapshot and starting its group with an
    // empty state.
    if (is_of_process(info.status()) || info.status().code() == Code::kPreconditionFailed) {
      return info.status();
    }
    if (info.ok() && name_of(*info) == name) {
      found[info->group].push_back(*info);
    } else {
      notes_.push_back("the head of " + name + " cannot be read");
    }
  }
  RETURN_IF_ERROR(load_wholes(found));
  return disk_.sync_directory(directory_);
}

// Keeps the newest valid snapshot of each group. Older ones are not needed, and damaged newer ones
// are useless, so they are removed. A file that the disk could not read stays, because it may be
// good. If no snapshot of a group is valid, all stay, so that an operator can examine them.
Status FileSnapshotStore::load_wholes(std::map<GroupId, std::vector<SnapshotInfo>>& found) {
  for (auto& [group, infos] : found) {
    std::sort(infos.begin(), infos.end(), [](const SnapshotInfo& a, const SnapshotInfo& b) {
      return std::pair(a.index, a.term) > std::pair(b.index, b.term);
    });
    std::vector<SnapshotInfo> useless;
    bool kept = false;
    for (SnapshotInfo& info : infos) {
      Status status;
      if (!kept) {
        status = verify(info);
      }
      if (is_of_process(status)) {
        return status;
      }
      if (!status.ok()) {
        notes_.push_back(name_of(info) + ": " + status.message());
      }
      if (kept || status.code() == Code::kCorrupted) {
        useless.push_back(std::move(info));
      } else if (status.ok()) {
        insert(info);
        kept = true;
      }
    }
    for (const SnapshotInfo& info : useless) {
      if (kept) {
        (void)disk_.remove(path(name_of(info)));
      }
    }
  }
  return Status::success();
}

Status FileSnapshotStore::verify(SnapshotInfo& info) {
  // Retry after a read error. A replica that cannot load its snapshot starts empty, and if that
  // happens to two of three replicas, the group loses its quorum.
  const auto whole = read_persistently([&] {
    const auto file = disk_.open(path(name_of(info)), env::OpenMode::kRead);
    return file.ok() ? verify_snapshot(**file) : Result<SnapshotInfo>(file.status());
  });
  RETURN_IF_ERROR(whole);
  info.bytes = whole->bytes;
  info.crc = whole->crc;
  return Status::success();
}

Status FileSnapshotStore::load_part(const std::string& name) {
  auto file = disk_.open(path(name), env::OpenMode::kWrite);
  RETURN_IF_ERROR(file);
  auto info = read_snapshot_head(**file);
  const bool ours = info.ok() && name == name_of(*info) + std::string(kPartSuffix);
  if (!ours || parts_.contains(info->group)) {
    return disk_.remove(path(name));
  }
  const auto good = read_good_part(**file, *info);
  RETURN_IF_ERROR(good);
  const GroupId group = info->group;
  PartialSnapshot& part =
      parts_.try_emplace(group, std::move(*info), std::move(*file)).first->second;
  return part.file.resume(*good);
}

void FileSnapshotStore::insert(const SnapshotInfo& info) {
  Wholes& wholes = wholes_[info.group];
  std::erase_if(wholes, [&](const auto& whole) { return same(whole->info, info); });
  const auto at = std::find_if(wholes.begin(), wholes.end(), [&](const auto& whole) {
    return std::pair(whole->info.index, whole->info.term) > std::pair(info.index, info.term);
  });
  wholes.insert(at, std::make_shared<CompleteSnapshot>(CompleteSnapshot{info}));
}

Status FileSnapshotStore::publish_now(const SnapshotInfo& info, std::string_view suffix) {
  const std::string name = name_of(info);
  RETURN_IF_ERROR(disk_.rename(path(name + std::string(suffix)), path(name)));
  insert(info);
  return Status::success();
}

// The caller may be destroyed during the rename, because its group is removed or a snapshot arrives
// from the leader. settled() then deletes the renamed file, unless a snapshot with the same index
// and term, and thus the same file name, is stored or being published.
void FileSnapshotStore::publish(const SnapshotInfo& info, std::string_view suffix,
                                ObjectLifetime::AliveToken wanted, Done done) {
  if (MUTANT(snapshot_counts_before_rename_sync)) {
    done(publish_now(info, suffix));
    return;
  }
  const std::string name = name_of(info);
  settling_.insert(name);
  disk_.rename_durably(path(name + std::string(suffix)), path(name),
                       [this, alive = lifetime_.observe(), info, suffix, wanted,
                        done = std::move(done)](Status status) mutable {
                         if (alive) {
                           settled(info, suffix, static_cast<bool>(wanted), status);
                         }
                         if (wanted) {
                           done(std::move(status));
                         }
                       });
}

void FileSnapshotStore::settled(const SnapshotInfo& info, std::string_view suffix, bool wanted,
                                const Status& status) {
  const std::string name = name_of(info);
  settling_.erase(settling_.find(name));
  if (!status.ok()) {
    (void)disk_.remove(path(name + std::string(suffix)));
  } else if (wanted) {
    insert(info);
  } else if (!is_known(info) && !settling_.contains(name)) {
    (void)disk_.remove(path(name));
  }
}

bool FileSnapshotStore::is_known(const SnapshotInfo& info) const {
  const auto wholes = wholes_.find(info.group);
  return wholes != wholes_.end() &&
         std::any_of(wholes->second.begin(), wholes->second.end(),
                     [&info](const auto& whole) { return same(whole->info, info); });
}

std::vector<SnapshotInfo> FileSnapshotStore::list() const {
  std::vector<SnapshotInfo> infos;
  for (const auto& [group, wholes] : wholes_) {
    const auto good = std::find_if(wholes.rbegin(), wholes.rend(),
                                   [](const auto& whole) { return !whole->damaged; });
    if (good != wholes.rend()) {
      infos.push_back((*good)->info);
    }
  }
  return infos;
}

Result<std::unique_ptr<SnapshotReader>> FileSnapshotStore::newest(GroupId group) {
  const auto wholes = wholes_.find(group);
  if (wholes != wholes_.end()) {
    for (auto whole = wholes->second.rbegin(); whole != wholes->second.rend(); ++whole) {
      if ((*whole)->damaged) {
        continue;
      }
      auto file = disk_.open(path(name_of((*whole)->info)), env::OpenMode::kRead);
      RETURN_IF_ERROR(file);
      return std::unique_ptr<SnapshotReader>(
          std::make_unique<FileSnapshotReader>(*whole, std::move(file).value()));
    }
  }
  return Status{Code::kNotFound, "the group has no snapshot"};
}

Result<std::unique_ptr<SnapshotWriter>> FileSnapshotStore::create(SnapshotInfo info) {
  if (info.header.size() > limits::kSnapshotHeaderBytesMax) {
    return Status{Code::kTooLarge, "the header of the snapshot is too large"};
  }
  if (settling_.contains(name_of(info))) {
    return Status{Code::kUnavailable, "the same snapshot is already being published"};
  }
  const std::string name = path(name_of(info) + std::string(kNewSuffix));
  auto file = disk_.open(name, env::OpenMode::kCreate);
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR((*file)->truncate(0));
  return std::unique_ptr<SnapshotWriter>(
      std::make_unique<FileSnapshotWriter>(*this, std::move(info), std::move(*file)));
}

uint64_t FileSnapshotStore::received(GroupId group, Index index, Term term) const {
  const auto part = parts_.find(group);
  const bool this_one = part != parts_.end() && part->second.file.info().index == index &&
                        part->second.file.info().term == term;
  if (!this_one) {
    return 0;
  }
  return part->second.file.bytes();
}

Status FileSnapshotStore::start_part(const SnapshotInfo& info) {
  if (info.header.size() > limits::kSnapshotHeaderBytesMax) {
    return {Code::kTooLarge, "the header of the snapshot is too large"};
  }
  drop_part(info.group);
  const std::string name = path(name_of(info) + std::string(kPartSuffix));
  auto file = disk_.open(name, env::OpenMode::kCreate);
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR((*file)->truncate(0));
  parts_.try_emplace(info.group, info, std::move(*file));
  return Status::success();
}

void FileSnapshotStore::drop_part(GroupId group) {
  const auto part = parts_.find(group);
  if (part == parts_.end()) {
    return;
  }
  const std::string name = name_of(part->second.file.info()) + std::string(kPartSuffix);
  parts_.erase(part);
  (void)disk_.remove(path(name));  // if this fails, the next open() sees the file again
}

void FileSnapshotStore::receive(const SnapshotInfo& info, uint64_t offset, std::string_view bytes,
                                Done done) {
  if (const Status begun = offset == 0 ? start_part(info) : Status::success(); !begun.ok()) {
    done(begun);
    return;
  }
  const auto at = parts_.find(info.group);
  if (at == parts_.end() || !same(at->second.file.info(), info) ||
      offset != at->second.file.bytes()) {
    done({Code::kPreconditionFailed, "a piece of a snapshot arrived out of order"});
    return;
  }
  at->second.file.add(bytes, [this, group = info.group, done = std::move(done)](
                                 const Status& status) mutable { end_piece(group, status, done); });
}

// After a failure the contents of the file are unknown, so the sender starts over.
void FileSnapshotStore::end_piece(GroupId group, Status status, Done& done) {
  Done answer = std::move(done);
  if (!status.ok()) {
    drop_part(group);
  }
  answer(std::move(status));
}

void FileSnapshotStore::receive_finish(const SnapshotInfo& info, Done done) {
  const auto at = parts_.find(info.group);
  if (at == parts_.end() || !same(at->second.file.info(), info)) {
    done({Code::kPreconditionFailed, "no such snapshot was being received"});
    return;
  }
  PartialSnapshot& part = at->second;
  if (info.bytes != 0 && info.bytes != part.file.bytes()) {
    done({Code::kPreconditionFailed, "the snapshot is not complete"});
    return;
  }
  if (info.crc != 0 && info.crc != part.file.crc()) {
    end_piece(info.group, {Code::kCorrupted, "the received snapshot does not match its checksum"},
              done);
    return;
  }
  part.file.finish([this, &part, done = std::move(done)](const Status& status) mutable {
    const SnapshotInfo whole = part.file.info();
    if (!status.ok()) {
      end_piece(whole.group, status, done);
      return;
    }
    publish(whole, kPartSuffix, part.lifetime.observe(),
            [this, group = whole.group, done = std::move(done)](const Status& published) mutable {
              Done answer = std::move(done);
              parts_.erase(group);
              answer(published);
            });
  });
}

void FileSnapshotStore::prune(GroupId group) {
  const auto at = wholes_.find(group);
  if (at == wholes_.end()) {
    return;
  }
  Wholes& wholes = at->second;
  const auto newest = std::find_if(wholes.rbegin(), wholes.rend(),
                                   [](const auto& whole) { return !whole->damaged; });
  if (newest == wholes.rend()) {
    return;
  }
  const std::shared_ptr<CompleteSnapshot> kept = *newest;
  if (const auto part = parts_.find(group);
      part != parts_.end() && part->second.file.info().index <= kept->info.index) {
    drop_part(group);
  }
  std::erase_if(wholes, [&](const std::shared_ptr<CompleteSnapshot>& whole) {
    return whole != kept && whole.use_count() == 1 && disk_.remove(path(name_of(whole->info))).ok();
  });
}

void FileSnapshotStore::remove_group(GroupId group) {
  drop_part(group);
  const auto wholes = wholes_.find(group);
  if (wholes == wholes_.end()) {
    return;
  }
  for (const auto& whole : wholes->second) {
    (void)disk_.remove(path(name_of(whole->info)));
  }
  wholes_.erase(wholes);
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
constexpr std::string_view kFootMagic = "qSf\x01";
constexpr uint32_t kSnapshotVersion = 1;
// The maximum number of blocks that are read from the file in one call.
constexpr uint64_t kBlocksAtOnce = 16;

Status damaged(const char* what) {
  return {Code::kCorrupted, std::string("a snapshot's ") + what + " cannot be read"};
}

// The block's number is part of its checksum, so an intact block at the wrong offset is rejected.
uint32_t block_seed(uint64_t block, uint32_t seed) {
  char bytes[8];
  std::memcpy(bytes, &block, sizeof(bytes));
  return crc32c(std::string_view(bytes, sizeof(bytes)), seed);
}

// Reads exactly out.size() bytes. An I/O error is passed on unchanged, because it does not prove
// that the data is damaged.
Status read_exactly(env::File& file, uint64_t at, std::span<char> out, const char* what) {
  const auto got = file.read(at, out);
  RETURN_IF_ERROR(got);
  if (*got != out.size()) {
    return damaged(what);
  }
  return Status::success();
}

Result<uint32_t> read_foot(env::File& file, SnapshotInfo& info) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  std::string bytes(kSnapshotFootBytes, '\0');
  if (*size < kSnapshotHeadBytes + kSnapshotFootBytes) {
    return damaged("foot");
  }
  RETURN_IF_ERROR(read_exactly(file, *size - kSnapshotFootBytes, bytes, "foot"));
  Reader in(std::string_view(bytes).substr(4));
  const uint32_t crc = in.u32();
  info.bytes = in.u64();
  const uint32_t body_crc = in.u32();
  const SnapshotLayout layout{info.header.size()};
  // `info.bytes` is compared with the size first, so that foot_at() cannot overflow.
  if (bytes.substr(0, 4) != kFootMagic ||
      crc != crc32c(std::string_view(bytes).substr(8), seed_of(info)) || info.bytes > *size ||
      layout.foot_at(info.bytes) + kSnapshotFootBytes != *size) {
    return damaged("foot");
  }
  return body_crc;
}

// A snapshot file is synced each time this much has been written. One large sync at the end would
// delay the syncs of the log, which clients wait for.
constexpr uint64_t kSyncEachBytes = 512 * 1024;
constexpr size_t kFileBlockBytes = env::File::kBlockBytes;

}  // namespace

uint32_t seed_of(const SnapshotInfo& info) {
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

bool block_good(std::string_view framed, uint64_t block, uint32_t seed) {
  Reader in(framed);
  const uint32_t crc = in.u32();
  return in.ok() && crc == crc32c(in.rest(), block_seed(block, seed));
}

std::string encode_snapshot_foot(const SnapshotInfo& info, uint32_t body_crc) {
  std::string bytes(kFootMagic);
  Writer out(bytes);
  out.u32(0);
  out.u64(info.bytes);
  out.u32(body_crc);
  out.u32(0);
  out.u64(info.index.value());
  const uint32_t crc = crc32c(std::string_view(bytes).substr(8), seed_of(info));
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
    return damaged("head");
  }
  info.header.resize(header_bytes);
  RETURN_IF_ERROR(read_exactly(file, kSnapshotHeadBytes, info.header, "head"));
  const uint32_t first = crc32c(std::string_view(bytes).substr(8));
  if (crc != crc32c(info.header, first)) {
    return damaged("head");
  }
  // The version is checked after the checksum, so that damage is not reported as an unknown
  // version.
  if (version != kSnapshotVersion) {
    return Status{Code::kPreconditionFailed,
                  "a snapshot has version " + std::to_string(version) +
                      ", which this release does not know: start the release that wrote it"};
  }
  return info;
}

Result<ValidPrefix> read_good_part(env::File& file, const SnapshotInfo& info) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  const SnapshotLayout layout{info.header.size()};
  const uint32_t seed = seed_of(info);
  ValidPrefix good;
  std::string framed(kBlockHeadBytes + kBlockBytes, '\0');
  // Only full blocks count: a short final block cannot be told from one truncated by a crash.
  for (uint64_t block = 0; layout.block_at(block + 1) <= *size; ++block) {
    const Status status = read_exactly(file, layout.block_at(block), framed, "block");
    if (!status.ok() || !block_good(framed, block, seed)) {
      break;
    }
    good.crc = crc32c(std::string_view(framed).substr(kBlockHeadBytes), good.crc);
    good.bytes += kBlockBytes;
  }
  return good;
}

Result<SnapshotInfo> verify_snapshot(env::File& file) {
  auto info = read_snapshot_head(file);
  RETURN_IF_ERROR(info);
  const auto body_crc = read_foot(file, *info);
  RETURN_IF_ERROR(body_crc);
  uint32_t crc = 0;
  for (uint64_t at = 0; at < info->bytes; at += kBlocksAtOnce * kBlockBytes) {
    const auto piece = read_body(file, *info, at, kBlocksAtOnce * kBlockBytes);
    RETURN_IF_ERROR(piece);
    crc = crc32c(*piece, crc);
  }
  if (crc != *body_crc) {
    return damaged("body");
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
  const uint32_t seed = seed_of(info);
  const uint64_t end = offset + std::min<uint64_t>(bytes_max, info.bytes - offset);
  std::string out;
  out.reserve(end - offset);
  uint64_t block = offset / kBlockBytes;
  const uint64_t block_end = SnapshotLayout::blocks_of(end);
  while (block < block_end) {
    const uint64_t last = std::min(block + kBlocksAtOnce, block_end);
    const uint64_t body_end = std::min(last * kBlockBytes, info.bytes);
    const uint64_t at = layout.block_at(block);
    std::string framed(layout.foot_at(body_end) - at, '\0');
    RETURN_IF_ERROR(read_exactly(file, at, framed, "body"));
    for (; block < last; ++block) {
      const std::string_view whole = std::string_view(framed).substr(layout.block_at(block) - at,
                                                                     kBlockHeadBytes + kBlockBytes);
      if (!block_good(whole, block, seed)) {
        return damaged("body");
      }
      // Copy only the requested bytes: the range may begin or end in the middle of a block.
      const uint64_t begin = std::max(offset, block * kBlockBytes) - block * kBlockBytes;
      const uint64_t stop = std::min(end - block * kBlockBytes, uint64_t{kBlockBytes});
      out.append(whole.substr(kBlockHeadBytes + begin, stop - begin));
    }
  }
  return out;
}

// ---- writing ------------------------------------------------------------------------------------

Status SnapshotBlockWriter::resume(const ValidPrefix& good) {
  bytes_ = good.bytes;
  crc_ = good.crc;
  block_ = good.bytes / kBlockBytes;
  unsynced_ = good.bytes;
  const uint64_t end = SnapshotLayout{info_.header.size()}.block_at(block_);
  RETURN_IF_ERROR(file_->truncate(end));
  // Background writes must be whole, aligned disk blocks. So the bytes of the last, partial block
  // are read back, to be written again together with those that follow.
  at_ = end - end % kFileBlockBytes;
  pending_.assign(end - at_, '\0');
  const Result<size_t> read = file_->read(at_, pending_);
  RETURN_IF_ERROR(read);
  if (*read != pending_.size()) {
    return Status(Code::kCorrupted, "a partly received snapshot is truncated");
  }
  return Status::success();
}

void SnapshotBlockWriter::frame(std::string_view body) {
  crc_ = crc32c(body, crc_);
  bytes_ += body.size();
  while (filling_.size() + body.size() >= kBlockBytes) {
    const size_t take = kBlockBytes - filling_.size();
    filling_.append(body.substr(0, take));
    body.remove_prefix(take);
    end_block();
  }
  filling_.append(body);
}

void SnapshotBlockWriter::end_block() {
  encode_block(filling_, block_++, seed_, pending_);
  filling_.clear();
}

void SnapshotBlockWriter::add(std::string_view body, Done done) {
  frame(body);
  // Write only whole disk blocks now. The remaining bytes stay in pending_.
  std::string blocks = std::move(pending_);
  pending_ = blocks.substr(blocks.size() - blocks.size() % kFileBlockBytes);
  blocks.resize(blocks.size() - pending_.size());
  if (rest_ == TailPolicy::kInFile && failed_.ok()) {
    failed_ = file_->write_now(at_ + blocks.size(), pending_);
  }
  unsynced_ += blocks.size();
  const bool syncs = unsynced_ >= kSyncEachBytes;
  if (syncs) {
    unsynced_ = 0;
  }
  write_aside(std::move(blocks), syncs ? env::SyncMode::kData : env::SyncMode::kNone,
              std::move(done));
}

void SnapshotBlockWriter::finish(Done done) {
  if (!filling_.empty()) {
    end_block();
  }
  info_.bytes = bytes_;
  info_.crc = crc_;
  // Background writes (write_aside()) must be whole disk blocks. So the final, partial block is
  // written directly, and write_aside() is only used to sync the file.
  pending_.append(encode_snapshot_foot(info_, crc_));
  if (failed_.ok()) {
    failed_ = file_->write_now(at_, pending_);
  }
  write_aside({}, MUTANT(snapshot_counts_before_sync) ? env::SyncMode::kNone : env::SyncMode::kData,
              std::move(done));
}

void SnapshotBlockWriter::write_aside(std::string blocks, env::SyncMode sync, Done done) {
  const uint64_t at = std::exchange(at_, at_ + blocks.size());
  file_->write_aside(at, std::move(blocks), sync,
                     [this, done = std::move(done)](Status status) mutable {
                       if (failed_.ok()) {
                         failed_ = std::move(status);
                       }
                       Done heard = std::move(done);
                       heard(Status(failed_));  // the callback may destroy this object
                     });
}

}  // namespace quorate::wal
