// SPDX-License-Identifier: Apache-2.0
#include "os/disk.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "base/assert.h"
#include "base/format.h"

namespace quorate::os {
namespace {

// A removed file of at least this size is freed gradually. Freeing a smaller one at once takes only
// a fifth of a millisecond.
constexpr uint64_t kGradualFreeBytesMin = 512 * 1024;
// A large removed file is truncated in pieces of this size. With the mount option `discard`,
// freeing blocks stalls the device: for 30 ms if a snapshot of 150 MB is freed at once, but only
// for 0.25 ms per piece.
constexpr uint64_t kTruncateStepBytes = 512 * 1024;
// A large removed file is truncated piece by piece, with this pause in between. The pause leaves
// time for other I/O, but space is still freed faster than new data is written.
constexpr Duration kTruncateInterval = Duration::millis(2);

constexpr char kLockName[] = "lock";

// Rejects a path that could lead outside the root directory.
Status check_path(const std::string& path) {
  if (path.empty() || path.front() == '/' || path.contains('\0')) {
    return Status(Code::kInvalidArgument,
                  str_format("path '{}' must be relative to the root directory", path));
  }
  const std::string delimited = "/" + path + "/";
  if (delimited.contains("/../")) {
    return Status(Code::kInvalidArgument,
                  str_format("path '{}' leads outside the root directory", path));
  }
  return {};
}

// Maps the empty path, which means the root directory, to ".".
std::string directory_of(const std::string& path) { return path.empty() ? "." : path; }

Status make_directories(const std::string& path) {
  for (size_t end = path.find('/', 1);; end = path.find('/', end + 1)) {
    const std::string part = path.substr(0, end);
    if (::mkdir(part.c_str(), 0755) != 0 && errno != EEXIST) {
      return errno_status("make directory " + part, errno);
    }
    if (end == std::string::npos) {
      return {};
    }
  }
}

Result<int> lock_directory(int root, const std::string& name) {
  const int lock = ::openat(root, kLockName, O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  if (lock < 0) {
    return errno_status("open the lock of " + name, errno);
  }
  if (::flock(lock, LOCK_EX | LOCK_NB) != 0) {
    const int error = errno;
    ::close(lock);
    if (error == EWOULDBLOCK) {
      return Status(Code::kUnavailable,
                    str_format("the directory {} is in use by another process", name));
    }
    return errno_status("lock " + name, error);
  }
  return lock;
}

int flags_of(env::OpenMode mode) {
  switch (mode) {
    case env::OpenMode::kRead: return O_RDONLY;
    case env::OpenMode::kWrite: return O_RDWR;
    case env::OpenMode::kCreate: return O_RDWR | O_CREAT;
  }
  ASSERT(false, "unknown open mode");
}

// Opens the file if it is so large that freeing it at once would take long. Otherwise returns -1.
int open_if_large(int root, const std::string& path) {
  struct stat found{};
  if (::fstatat(root, path.c_str(), &found, AT_SYMLINK_NOFOLLOW) != 0 || !S_ISREG(found.st_mode) ||
      static_cast<uint64_t>(found.st_size) < kGradualFreeBytesMin) {
    return -1;
  }
  return ::openat(root, path.c_str(), O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
}

// Returns the size of an unlinked file if it may be truncated, and otherwise 0. Truncating is only
// safe if no other descriptor in any process refers to the file. The kernel grants a write lease
// (F_SETLEASE) only in that case, so the lease serves as the test.
uint64_t truncatable_size(int descriptor) {
  struct stat info{};
  if (::fstat(descriptor, &info) != 0 || info.st_nlink != 0 ||
      ::fcntl(descriptor, F_SETLEASE, F_WRLCK) != 0) {
    return 0;
  }
  (void)::fcntl(descriptor, F_SETLEASE, F_UNLCK);
  return static_cast<uint64_t>(info.st_size);
}

Result<int> open_directory(int root, const std::string& path) {
  const int directory = ::openat(root, path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (directory < 0) {
    return errno_status("open directory " + path, errno);
  }
  return directory;
}

// `cached_fd` is an open descriptor of the directory, or -1. It is only the fallback, because the
// directory may have been replaced since it was opened.
Status sync_directory_at(int root, const std::string& path, int cached_fd) {
  const auto sync = [&path](int descriptor) {
    if (::fsync(descriptor) != 0) {
      return errno_status("sync directory " + path, errno);
    }
    return Status();
  };
  const Result<int> directory = open_directory(root, path);
  if (directory.status().reason() == Reason::kOutOfDescriptors && cached_fd >= 0) {
    return sync(cached_fd);
  }
  RETURN_IF_ERROR(directory);
  const Status synced = sync(*directory);
  ::close(*directory);
  return synced;
}

Status rename_at(int root, const std::string& source, const std::string& target) {
  RETURN_IF_ERROR(check_path(source));
  RETURN_IF_ERROR(check_path(target));
  if (::renameat(root, source.c_str(), root, target.c_str()) != 0) {
    return errno_status(str_format("rename {} to {}", source, target), errno);
  }
  return {};
}

}  // namespace

Disk::Disk(Loop& loop, int root, int lock)
    : loop_(loop),
      root_fd_(root),
      lock_fd_(lock),
      background_thread_(std::make_shared<BackgroundThread>(loop)) {}

Result<std::unique_ptr<Disk>> Disk::open(Loop& loop, const std::string& root, Options options) {
  RETURN_IF_ERROR(make_directories(root));
  const int directory = ::open(root.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (directory < 0) {
    return errno_status("open directory " + root, errno);
  }
  Result<int> lock = lock_directory(directory, root);
  if (!lock.ok()) {
    ::close(directory);
    return lock.status();
  }
  std::unique_ptr<Disk> disk(new Disk(loop, directory, *lock));
  if (options.engine != EngineKind::kBlocking) {
    Result<std::shared_ptr<IoEngine>> engine =
        make_uring_engine(loop, options.engine == EngineKind::kUring);
    if (engine.ok()) {
      disk->engine_ = std::move(engine).value();
      disk->kind_ = options.engine;
      return disk;
    }
  }
  disk->engine_ = make_blocking_engine(loop);
  return disk;
}

Disk::~Disk() {
  engine_->close();
  loop_.cancel(reclaim_timer_);
  background_thread_.reset();
  for (const UnlinkedFile& file : unlinked_files_) {
    ::close(file.descriptor);
  }
  for (const auto& [path, descriptor] : directories_) {
    ::close(descriptor);
  }
  ::close(lock_fd_);
  ::close(root_fd_);
}

Status Disk::make_directory(const std::string& path) {
  RETURN_IF_ERROR(check_path(path));
  if (::mkdirat(root_fd_, path.c_str(), 0755) != 0 && errno != EEXIST) {
    return errno_status("make directory " + path, errno);
  }
  if (!directories_.contains(path)) {
    const Result<int> directory = open_directory(root_fd_, path);
    RETURN_IF_ERROR(directory);
    directories_.emplace(path, *directory);
  }
  return {};
}

int Disk::cached_directory_fd(const std::string& directory) const {
  if (directory == ".") {
    return root_fd_;
  }
  const auto found = directories_.find(directory);
  return found == directories_.end() ? -1 : found->second;
}

Result<std::vector<std::string>> Disk::list(const std::string& requested_path) {
  const std::string path = directory_of(requested_path);
  RETURN_IF_ERROR(check_path(path));
  const int directory = ::openat(root_fd_, path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (directory < 0) {
    return errno_status("list " + path, errno);
  }
  DIR* stream = ::fdopendir(directory);
  if (stream == nullptr) {
    const int error = errno;
    ::close(directory);
    return errno_status("list " + path, error);
  }
  const bool is_root = path == ".";
  std::vector<std::string> names;
  errno = 0;
  while (const dirent* entry = ::readdir(stream)) {
    std::string name = entry->d_name;
    if (name != "." && name != ".." && !(is_root && name == kLockName)) {
      names.push_back(std::move(name));
    }
    errno = 0;
  }
  const int error = errno;
  ::closedir(stream);
  if (error != 0) {
    return errno_status("list " + path, error);
  }
  std::ranges::sort(names);
  return names;
}

Result<std::unique_ptr<env::File>> Disk::open(const std::string& path, env::OpenMode mode) {
  RETURN_IF_ERROR(check_path(path));
  const int descriptor = ::openat(root_fd_, path.c_str(), flags_of(mode) | O_CLOEXEC, 0644);
  if (descriptor < 0) {
    return errno_status("open " + path, errno);
  }
  return std::unique_ptr<env::File>(std::make_unique<File>(
      std::make_shared<FileState>(descriptor, path), engine_, background_thread_));
}

Status Disk::rename(const std::string& source, const std::string& target) {
  return rename_at(root_fd_, source, target);
}

void Disk::rename_durably(const std::string& source, const std::string& target, RenameDone done) {
  const size_t slash = target.rfind('/');
  const std::string parent = slash == std::string::npos ? "." : target.substr(0, slash);
  background_thread_->run(
      [root = root_fd_, source, target, parent, cached_fd = cached_directory_fd(parent)] {
        RETURN_IF_ERROR(rename_at(root, source, target));
        return sync_directory_at(root, parent, cached_fd);
      },
      std::move(done));
}

Status Disk::remove(const std::string& path) {
  RETURN_IF_ERROR(check_path(path));
  // Unlinking a closed file is slow, because the kernel frees all its space at once: 45 ms for a
  // freshly written snapshot of 160 MB. Holding the file open defers that work. So a large file is
  // opened first, then unlinked, and then truncated piece by piece.
  if (const int large_fd = open_if_large(root_fd_, path); large_fd >= 0) {
    const bool removed = ::unlinkat(root_fd_, path.c_str(), 0) == 0;
    const int error = errno;
    unlinked_files_.push_back({large_fd, truncatable_size(large_fd)});
    if (!std::exchange(is_reclaiming_, true)) {
      reclaim_space();
    }
    if (!removed) {
      return errno_status("remove " + path, error);
    }
    return Status();
  }
  if (::unlinkat(root_fd_, path.c_str(), 0) != 0 &&
      (errno != EISDIR || ::unlinkat(root_fd_, path.c_str(), AT_REMOVEDIR) != 0)) {
    return errno_status("remove " + path, errno);
  }
  return {};
}

void Disk::reclaim_space() {
  UnlinkedFile file = unlinked_files_.front();
  if (file.size != 0) {
    file.size = (file.size - 1) / kTruncateStepBytes * kTruncateStepBytes;
  }
  if (file.size == 0) {
    unlinked_files_.pop_front();
  } else {
    unlinked_files_.front() = file;
  }
  background_thread_->run(
      [file] {
        const int rc = file.size == 0 ? ::close(file.descriptor)
                                      : ::ftruncate(file.descriptor, static_cast<off_t>(file.size));
        if (rc != 0) {
          return errno_status("cut", errno);
        }
        return Status();
      },
      [this, should_truncate = file.size > 0](const Status& status) {
        if (should_truncate && !status.ok()) {
          unlinked_files_.front().size = 0;  // free the rest at once
        }
        is_reclaiming_ = !unlinked_files_.empty();
        if (is_reclaiming_) {
          reclaim_timer_ =
              loop_.start(loop_.clock().now() + kTruncateInterval, [this] { reclaim_space(); });
        }
      });
}

Status Disk::sync_directory(const std::string& requested_path) {
  const std::string path = directory_of(requested_path);
  RETURN_IF_ERROR(check_path(path));
  return sync_directory_at(root_fd_, path, cached_directory_fd(path));
}

}  // namespace quorate::os
