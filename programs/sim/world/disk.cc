// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/disk.h"

#include <algorithm>
#include <deque>
#include <map>

#include "base/hash.h"
#include "base/lifetime.h"

namespace quorate::sim {
namespace {

Status machine_down_error() { return {Code::kUnavailable, "disk: the machine is down"}; }
Status input_output_error() { return {Code::kUnavailable, "disk: input/output error"}; }
Status no_space_error() { return {Code::kResourceExhausted, "disk: no space left"}; }
Status not_found_error(const std::string& path) {
  return {Code::kNotFound, "disk: no such file: " + path};
}

std::string parent_of(const std::string& path) {
  const size_t slash = path.rfind('/');
  if (slash == std::string::npos) {
    return "";
  }
  return path.substr(0, slash);
}

std::string normalize_path(const std::string& path) {
  if (path == "." || path == "/") {
    return "";
  }
  if (!path.empty() && path.back() == '/') {
    return path.substr(0, path.size() - 1);
  }
  return path;
}

}  // namespace

// ---- Mapping ------------------------------------------------------------------------------------

// The content of a file moves in memory as it grows, so each range that is loaded gets a copy.
// These copies stand for the page cache: only the first load of a range counts as blocking.
class Mapping final : public env::Mapping {
 public:
  explicit Mapping(std::shared_ptr<const std::string> content) : content_(std::move(content)) {}

  [[nodiscard]] Result<Range> load(uint64_t offset, uint64_t bytes) override {
    if (offset + bytes > content_->size()) {
      return input_output_error();
    }
    const auto [copy, is_new] = copies_.try_emplace({offset, bytes}, bytes, '\0');
    content_->copy(copy->second.data(), bytes, offset);
    return Range{copy->second, is_new};
  }

 private:
  const std::shared_ptr<const std::string> content_;
  std::map<std::pair<uint64_t, uint64_t>, std::string> copies_;  // by offset and size
};

// ---- File ---------------------------------------------------------------------------------------

class File : public env::File {
 public:
  File(DiskImage& image, std::shared_ptr<DiskImage::Inode> inode, IncarnationId incarnation,
       bool writable)
      : image_(image), inode_(std::move(inode)), incarnation_(incarnation), writable_(writable) {}

  [[nodiscard]] Result<uint64_t> size() override { return uint64_t{inode_->visible.size()}; }

  [[nodiscard]] Result<size_t> read(uint64_t offset, std::span<char> out) override {
    if (!image_.begin_operation()) {
      return machine_down_error();
    }
    if (image_.parameters_.read_fails_ppm != 0 &&
        image_.prng_.bernoulli(image_.parameters_.read_fails_ppm, 1'000'000)) {
      image_.world_.count("read_failed");
      return input_output_error();
    }
    if (offset >= inode_->visible.size()) {
      return size_t{0};
    }
    const size_t n = std::min<size_t>(out.size(), inode_->visible.size() - offset);
    std::copy_n(inode_->visible.data() + offset, n, out.data());
    return n;
  }

  void write(uint64_t offset, std::vector<std::string_view> buffers, env::SyncMode sync,
             WriteDone done) override;

  [[nodiscard]] Result<std::unique_ptr<env::Mapping>> map(uint64_t) override {
    return std::unique_ptr<env::Mapping>(
        std::make_unique<Mapping>(std::shared_ptr<const std::string>(inode_, &inode_->visible)));
  }

  [[nodiscard]] Status write_blocking(uint64_t offset, std::string_view bytes) override {
    if (!image_.begin_operation()) {
      return machine_down_error();
    }
    ASSERT(writable_);
    RETURN_IF_ERROR(image_.maybe_inject_io_error(false));
    image_.world_.mix_into_hash(hash64(bytes));
    return image_.add_unsynced_change(*inode_, {offset, std::string(bytes), false, 0});
  }

  [[nodiscard]] Status sync_blocking() override {
    if (!image_.begin_operation()) {
      return machine_down_error();
    }
    return finish_sync();
  }

  [[nodiscard]] Status truncate(uint64_t size) override {
    if (!image_.begin_operation()) {
      return machine_down_error();
    }
    ASSERT(writable_);
    return image_.add_unsynced_change(*inode_, {size, {}, true, 0});
  }

 private:
  struct PendingWrite {
    uint64_t number;
    env::SyncMode sync;
    WriteDone done;
  };

  [[nodiscard]] Status finish_sync() {
    const Status status = image_.maybe_inject_io_error(true);
    if (!status.ok()) {
      std::move(inode_->unsynced.begin(), inode_->unsynced.end(),
                std::back_inserter(inode_->sync_failed));
      inode_->unsynced.clear();
      return status;
    }
    image_.make_durable(*inode_);
    return {};
  }
  void complete_oldest_write();
  [[nodiscard]] Status complete(const PendingWrite& submitted);

  DiskImage& image_;
  std::shared_ptr<DiskImage::Inode> inode_;
  IncarnationId incarnation_;
  bool writable_;
  std::deque<PendingWrite> submitted_;
  Instant busy_until_;
  ObjectLifetime lifetime_;
};

void File::write(uint64_t offset, std::vector<std::string_view> buffers, env::SyncMode sync,
                 WriteDone done) {
  ASSERT(writable_);
  DiskImage::UnsyncedChange change;
  change.offset = offset;
  size_t size = 0;
  for (const std::string_view buffer : buffers) {
    size += buffer.size();
  }
  change.bytes.reserve(size);
  for (const std::string_view buffer : buffers) {
    change.bytes.append(buffer);
  }
  const DiskParameters& parameters = image_.parameters_;
  Prng& prng = image_.prng_;
  int64_t nanos =
      prng.between(parameters.write_min.nanos(), parameters.write_max.nanos()) +
      static_cast<int64_t>(change.bytes.size() * 1'000'000'000 / parameters.bytes_per_second);
  if (sync == env::SyncMode::kData) {
    nanos += prng.between(parameters.sync_min.nanos(), parameters.sync_max.nanos());
  }
  image_.world_.mix_into_hash(hash64(change.bytes));
  change.number = ++image_.writes_begun_;
  submitted_.push_back({change.number, sync, std::move(done)});
  if (!image_.frozen_) {
    inode_->in_flight.push_back(std::move(change));
  }
  busy_until_ = std::max(busy_until_, image_.world_.now()) + Duration::nanos(nanos);
  image_.world_.schedule_at(incarnation_, busy_until_,
                            lifetime_.guard([this] { complete_oldest_write(); }));
}

void File::complete_oldest_write() {
  PendingWrite submitted = std::move(submitted_.front());
  submitted_.pop_front();
  const Status status = complete(submitted);
  // This must be the last step, because the callback may destroy this file.
  submitted.done(status);
}

Status File::complete(const PendingWrite& submitted) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  // Find the write by its number. It is not necessarily first in the list: if the file was once
  // closed with writes in progress, those writes remain in the list until the next crash.
  const auto own_change = std::ranges::find_if(
      inode_->in_flight, [&submitted](const DiskImage::UnsyncedChange& pending) {
        return pending.number == submitted.number;
      });
  ASSERT(own_change != inode_->in_flight.end());
  DiskImage::UnsyncedChange change = std::move(*own_change);
  inode_->in_flight.erase(own_change);
  const Status status = image_.maybe_inject_io_error(false);
  if (!status.ok()) {
    // A failed write leaves a random prefix of its bytes in the page cache.
    change.bytes.resize(image_.prng_.below(change.bytes.size() + 1));
    (void)image_.add_unsynced_change(*inode_, std::move(change));
    return status;
  }
  RETURN_IF_ERROR(image_.add_unsynced_change(*inode_, std::move(change)));
  if (submitted.sync != env::SyncMode::kData) {
    return Status();
  }
  return finish_sync();
}

// ---- DiskImage ----------------------------------------------------------------------------------

bool DiskImage::begin_operation() {
  if (frozen_) {
    return false;
  }
  if (operations_until_power_cut_ > 0 && --operations_until_power_cut_ == 0) {
    frozen_ = true;
    world_.count("crash_inside_event");
    return false;
  }
  return true;
}

Status DiskImage::maybe_inject_io_error(bool sync) {
  if (sync) {
    ++stats_.syncs;
  }
  const uint32_t ppm = sync ? parameters_.sync_fails_ppm : parameters_.write_fails_ppm;
  if (ppm > 0 && prng_.bernoulli(ppm, 1'000'000)) {
    world_.count(sync ? "sync_failed" : "write_failed");
    return input_output_error();
  }
  return {};
}

Status DiskImage::maybe_inject_fd_exhaustion() {
  const uint32_t ppm = parameters_.out_of_descriptors_ppm;
  if (ppm > 0 && prng_.bernoulli(ppm, 1'000'000)) {
    world_.count("out_of_descriptors");
    return Status(Reason::kOutOfDescriptors);
  }
  return {};
}

Status DiskImage::grow(Inode& inode, uint64_t size) {
  if (size <= inode.visible.size()) {
    return {};
  }
  const uint64_t extra_bytes = size - inode.visible.size();
  if (bytes_ + extra_bytes > parameters_.capacity_bytes) {
    ++stats_.disk_full_errors;
    world_.count("disk_full");
    return no_space_error();
  }
  bytes_ += extra_bytes;
  return {};
}

Status DiskImage::add_unsynced_change(Inode& inode, UnsyncedChange change) {
  if (change.truncate) {
    RETURN_IF_ERROR(grow(inode, change.offset));
    bytes_ -= inode.visible.size() - std::min<uint64_t>(inode.visible.size(), change.offset);
  } else {
    RETURN_IF_ERROR(grow(inode, change.offset + change.bytes.size()));
  }
  apply_to_content(inode.visible, change);
  inode.unsynced.push_back(std::move(change));
  return {};
}

void DiskImage::apply_to_content(std::string& content, const UnsyncedChange& change) {
  if (change.truncate) {
    content.resize(change.offset, '\0');
    return;
  }
  const size_t end = change.offset + change.bytes.size();
  if (content.size() < end) {
    content.resize(end, '\0');
  }
  std::copy(change.bytes.begin(), change.bytes.end(),
            content.begin() + static_cast<std::ptrdiff_t>(change.offset));
}

void DiskImage::make_durable(Inode& inode) {
  constexpr size_t kRecentlySyncedMax = 16;
  for (const UnsyncedChange& change : inode.unsynced) {
    apply_to_content(inode.durable, change);
    inode.recently_synced.push_back({change.offset, change.offset + change.bytes.size()});
  }
  while (inode.recently_synced.size() > kRecentlySyncedMax) {
    inode.recently_synced.pop_front();
  }
  inode.unsynced.clear();
}

void DiskImage::crash() {
  keep_or_lose_unsynced();
  frozen_ = false;
  operations_until_power_cut_ = 0;
}

void DiskImage::process_exit() {
  if (frozen_) {
    crash();
    return;
  }
  operations_until_power_cut_ = 0;
  // Only the process exits, not the machine, so the kernel still finishes some pending writes.
  for (const auto& [path, inode] : visible_) {
    if (inode == nullptr) {
      continue;
    }
    for (UnsyncedChange& pending : inode->in_flight) {
      if (prng_.bernoulli(1, 2)) {
        (void)add_unsynced_change(*inode, std::move(pending));
      }
    }
    inode->in_flight.clear();
  }
}

void DiskImage::keep_or_lose_unsynced() {
  // First decide which unsynced writes survive the crash, and then which directory changes do.
  // Process each file only once, even if it is reachable by both its durable and its current name.
  std::vector<InodeRef> inodes;
  for (const Tree* tree : {&durable_, &visible_}) {
    for (const auto& [path, inode] : *tree) {
      if (inode != nullptr && !std::ranges::contains(inodes, inode)) {
        inodes.push_back(inode);
      }
    }
  }
  for (const InodeRef& inode : inodes) {
    keep_or_lose_unsynced(*inode);
  }
  keep_or_lose_directory_ops();
  bytes_ = 0;
  for (const auto& [path, inode] : visible_) {
    if (inode != nullptr) {
      bytes_ += inode->visible.size();
    }
  }
}

void DiskImage::keep_or_lose_unsynced(Inode& inode) {
  std::vector<UnsyncedChange> changes = std::move(inode.sync_failed);
  std::move(inode.unsynced.begin(), inode.unsynced.end(), std::back_inserter(changes));
  std::move(inode.in_flight.begin(), inode.in_flight.end(), std::back_inserter(changes));
  inode.sync_failed.clear();
  inode.unsynced.clear();
  inode.in_flight.clear();
  if (changes.size() > 1 && prng_.bernoulli(1, 3)) {
    for (size_t i = changes.size() - 1; i > 0; --i) {
      std::swap(changes[i], changes[prng_.below(i + 1)]);
    }
    world_.count("writes_reordered");
  }
  for (const UnsyncedChange& change : changes) {
    keep_tear_or_lose(inode, change);
  }
  inode.visible = inode.durable;
}

void DiskImage::keep_tear_or_lose(Inode& inode, const UnsyncedChange& change) {
  const uint64_t draw = prng_.below(1000);
  if (draw < parameters_.crash_keeps_per_mille) {
    apply_to_content(inode.durable, change);
    return;
  }
  if (draw >= parameters_.crash_keeps_per_mille + parameters_.crash_tears_per_mille ||
      change.truncate || change.bytes.size() < 2) {
    world_.count("write_lost");
    return;
  }
  world_.count("write_torn");
  const size_t cut = prng_.below(change.bytes.size());
  const uint64_t tear_kind = prng_.below(4);
  if (tear_kind <= 1) {
    apply_to_content(inode.durable, {change.offset, change.bytes.substr(0, cut), false, 0});
  } else if (tear_kind == 2) {
    apply_to_content(inode.durable, {change.offset + cut, change.bytes.substr(cut), false, 0});
  } else {
    // The write is torn sector by sector, as on a real disk.
    constexpr uint64_t kSectorBytes = 512;
    const uint64_t end = change.offset + change.bytes.size();
    for (uint64_t at = change.offset; at < end;) {
      const uint64_t next = std::min(end, (at / kSectorBytes + 1) * kSectorBytes);
      if (prng_.bernoulli(1, 2)) {
        apply_to_content(inode.durable,
                         {at, change.bytes.substr(at - change.offset, next - at), false, 0});
      }
      at = next;
    }
  }
}

// Keeps or loses each unsynced create, rename and remove at random. A change is always lost if an
// earlier change to the same path, or to a parent directory, was lost.
void DiskImage::keep_or_lose_directory_ops() {
  std::vector<std::string> lost;
  const auto is_lost = [&lost](const std::string& path) {
    return std::ranges::any_of(lost, [&path](const std::string& name) {
      return path == name || path.starts_with(name + "/");
    });
  };
  for (const DirectoryOp& change : unsynced_directory_ops_) {
    if (is_lost(change.source) || is_lost(change.target) || !prng_.bernoulli(1, 2)) {
      world_.count("name_lost");
      lost.push_back(change.source);
      if (!change.target.empty()) {
        lost.push_back(change.target);
      }
      continue;
    }
    apply(durable_, change);
  }
  unsynced_directory_ops_.clear();
  visible_ = durable_;
}

void DiskImage::apply(Tree& tree, const DirectoryOp& change) {
  switch (change.kind) {
    case DirectoryOpKind::kCreate: tree[change.source] = change.inode; break;
    case DirectoryOpKind::kMakeDirectory: tree.emplace(change.source, nullptr); break;
    case DirectoryOpKind::kRemove: tree.erase(change.source); break;
    case DirectoryOpKind::kRename:
      tree.erase(change.source);
      tree[change.target] = change.inode;
      break;
  }
}

void DiskImage::add_directory_op(DirectoryOp change) {
  apply(visible_, change);
  unsynced_directory_ops_.push_back(std::move(change));
}

std::string DiskImage::flip_bit(const std::string& path_fragment) {
  return damage(path_fragment, 1);
}

std::string DiskImage::overwrite_with_garbage(const std::string& path_fragment) {
  // Garble at most 16 bytes, which is less than the smallest WAL record. If the WAL stores a record
  // twice, one copy then stays intact.
  return damage(path_fragment, 2 + prng_.below(15));
}

std::string DiskImage::damage(const std::string& path_fragment, size_t bytes) {
  std::vector<std::pair<std::string, InodeRef>> files;
  for (const auto& [path, inode] : durable_) {
    if (inode != nullptr && !inode->durable.empty() && path.contains(path_fragment)) {
      files.emplace_back(path, inode);
    }
  }
  for (int attempt = 0; attempt < 64 && !files.empty(); ++attempt) {
    const auto& [path, inode] = files[prng_.below(files.size())];
    const size_t at = prng_.below(inode->durable.size());
    if (inode->durable[at] == '\0' || !may_damage(*inode, {at, at + bytes})) {
      continue;
    }
    for (size_t i = at; i < at + bytes; ++i) {
      const int flip = bytes == 1 ? 1 << prng_.below(8) : 1 + static_cast<int>(prng_.below(255));
      inode->durable[i] = static_cast<char>(inode->durable[i] ^ flip);
      inode->visible[i] = inode->durable[i];
    }
    world_.count(bytes == 1 ? "bit_rotted" : "bytes_garbled");
    return path + "@" + std::to_string(at);
  }
  return "";
}

// Returns true if the simulator may corrupt the bytes in `span`. They must already be durable. A
// span of more than one byte must also not overlap the most recently synced writes, because WAL
// recovery would mistake such damage for a torn write.
bool DiskImage::may_damage(const Inode& inode, ByteRange span) const {
  if (span.end > std::min(inode.visible.size(), inode.durable.size()) ||
      !std::equal(inode.visible.begin() + static_cast<std::ptrdiff_t>(span.first),
                  inode.visible.begin() + static_cast<std::ptrdiff_t>(span.end),
                  inode.durable.begin() + static_cast<std::ptrdiff_t>(span.first))) {
    return false;
  }
  return span.end - span.first == 1 ||
         std::ranges::none_of(inode.recently_synced, [&](const ByteRange& recent_range) {
           return recent_range.first < span.end && span.first < recent_range.end;
         });
}

void DiskImage::wipe() {
  visible_.clear();
  durable_.clear();
  unsynced_directory_ops_.clear();
  bytes_ = 0;
  frozen_ = false;
  operations_until_power_cut_ = 0;
}

// ---- Disk ---------------------------------------------------------------------------------------

Status Disk::make_directory(const std::string& raw_path) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  RETURN_IF_ERROR(image_.maybe_inject_fd_exhaustion());
  const std::string path = normalize_path(raw_path);
  if (path.empty()) {
    return {};
  }
  const auto it = image_.visible_.find(path);
  if (it != image_.visible_.end()) {
    if (it->second != nullptr) {
      return Status(Code::kAlreadyExists, "disk: is a file: " + path);
    }
    return Status();
  }
  const std::string parent = parent_of(path);
  if (!parent.empty() && !image_.visible_.contains(parent)) {
    return not_found_error(parent);
  }
  image_.add_directory_op({DiskImage::DirectoryOpKind::kMakeDirectory, path, "", nullptr});
  return {};
}

Result<std::vector<std::string>> Disk::list(const std::string& raw_path) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  RETURN_IF_ERROR(image_.maybe_inject_fd_exhaustion());
  const std::string path = normalize_path(raw_path);
  if (!path.empty() && !image_.visible_.contains(path)) {
    return not_found_error(path);
  }
  std::vector<std::string> names;
  for (const auto& [name, inode] : image_.visible_) {
    if (parent_of(name) == path) {
      names.push_back(path.empty() ? name : name.substr(path.size() + 1));
    }
  }
  return names;
}

Result<std::unique_ptr<env::File>> Disk::open(const std::string& path, env::OpenMode mode) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  RETURN_IF_ERROR(image_.maybe_inject_fd_exhaustion());
  const auto it = image_.visible_.find(path);
  const bool writable = mode != env::OpenMode::kRead;
  if (it != image_.visible_.end()) {
    if (it->second == nullptr) {
      return Status(Code::kInvalidArgument, "disk: is a directory: " + path);
    }
    return std::unique_ptr<env::File>(
        std::make_unique<File>(image_, it->second, incarnation_, writable));
  }
  const std::string parent = parent_of(path);
  if (mode != env::OpenMode::kCreate || (!parent.empty() && !image_.visible_.contains(parent))) {
    return not_found_error(path);
  }
  auto inode = std::make_shared<DiskImage::Inode>();
  image_.add_directory_op({DiskImage::DirectoryOpKind::kCreate, path, "", inode});
  return std::unique_ptr<env::File>(std::make_unique<File>(image_, inode, incarnation_, writable));
}

Status Disk::rename(const std::string& source, const std::string& target) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  const auto it = image_.visible_.find(source);
  if (it == image_.visible_.end() || it->second == nullptr) {
    return not_found_error(source);
  }
  const auto replaced = image_.visible_.find(target);
  if (replaced != image_.visible_.end() && replaced->second != nullptr) {
    image_.bytes_ -= replaced->second->visible.size();
  }
  image_.add_directory_op({DiskImage::DirectoryOpKind::kRename, source, target, it->second});
  return {};
}

Status Disk::remove(const std::string& path) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  const auto it = image_.visible_.find(path);
  if (it == image_.visible_.end()) {
    return not_found_error(path);
  }
  if (it->second != nullptr) {
    image_.bytes_ -= it->second->visible.size();
  }
  image_.add_directory_op({DiskImage::DirectoryOpKind::kRemove, path, "", it->second});
  return {};
}

Status Disk::sync_directory(const std::string& raw_path) {
  if (!image_.begin_operation()) {
    return machine_down_error();
  }
  RETURN_IF_ERROR(image_.maybe_inject_io_error(true));
  const std::string path = normalize_path(raw_path);
  // Syncing a directory makes only its own creates, renames and removes durable. Changes in other
  // directories stay unsynced.
  std::vector<DiskImage::DirectoryOp> still_unsynced;
  for (DiskImage::DirectoryOp& change : image_.unsynced_directory_ops_) {
    const bool covered = parent_of(change.source) == path ||
                         (!change.target.empty() && parent_of(change.target) == path);
    if (covered) {
      DiskImage::apply(image_.durable_, change);
    } else {
      still_unsynced.push_back(std::move(change));
    }
  }
  image_.unsynced_directory_ops_ = std::move(still_unsynced);
  return {};
}

void Disk::rename_durably(const std::string& source, const std::string& target, RenameDone done) {
  const DiskParameters& parameters = image_.parameters_;
  const auto random_between = [this](Duration min, Duration max) {
    return Duration::nanos(image_.prng_.between(min.nanos(), max.nanos()));
  };
  const Instant renamed_at =
      image_.world_.now() + random_between(parameters.write_min, parameters.write_max);
  const Instant synced_at = renamed_at + random_between(parameters.sync_min, parameters.sync_max);
  const auto status = std::make_shared<Status>();
  image_.world_.schedule_at(
      incarnation_, renamed_at,
      lifetime_.guard([this, source, target, status] { *status = rename(source, target); }));
  image_.world_.schedule_at(
      incarnation_, synced_at,
      lifetime_.guard([this, parent = parent_of(target), status, done = std::move(done)]() mutable {
        done(status->ok() ? sync_directory(parent) : *status);
      }));
}

}  // namespace quorate::sim
