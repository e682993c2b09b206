// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/file_guard.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <thread>

namespace quorate::stream {
namespace {

// An owner holds the lock for as long as a write takes. If it is suspended meanwhile, nobody can
// know when it goes on, so the others give up and try again later.
constexpr auto kLockedMax = std::chrono::seconds(10);
constexpr auto kLockPause = std::chrono::milliseconds(5);

// The locked file that names the owner.
class OwnerFile {
 public:
  explicit OwnerFile(int descriptor) : descriptor_(descriptor) {}
  ~OwnerFile() { ::close(descriptor_); }  // unlocks it
  OwnerFile(const OwnerFile&) = delete;
  OwnerFile& operator=(const OwnerFile&) = delete;

  [[nodiscard]] std::string read() const {
    std::array<char, 4096> text;
    const ssize_t size = ::pread(descriptor_, text.data(), text.size(), 0);
    return std::string(text.data(), static_cast<size_t>(size < 0 ? 0 : size));
  }
  [[nodiscard]] bool write(const std::string& name) const {
    return ::ftruncate(descriptor_, 0) == 0 &&
           ::pwrite(descriptor_, name.data(), name.size(), 0) == static_cast<ssize_t>(name.size());
  }

 private:
  const int descriptor_;
};

Status owner_error(const std::string& path) {
  return Status(Code::kUnavailable, path + ": " + std::strerror(errno));
}

Result<std::unique_ptr<OwnerFile>> lock(const std::string& path, int flags) {
  const int descriptor = ::open(path.c_str(), O_RDWR | O_CLOEXEC | flags, 0666);
  if (descriptor < 0) {
    return owner_error(path);
  }
  auto file = std::make_unique<OwnerFile>(descriptor);
  const auto end = std::chrono::steady_clock::now() + kLockedMax;
  while (::flock(descriptor, LOCK_EX | LOCK_NB) != 0) {
    if (errno != EWOULDBLOCK && errno != EINTR) {
      return owner_error(path);
    }
    if (std::chrono::steady_clock::now() > end) {
      return Status(Code::kUnavailable,
                    path +
                        " is locked by an earlier attempt of the job that does not respond. "
                        "Resume or kill that process");
    }
    std::this_thread::sleep_for(kLockPause);
  }
  return file;
}

}  // namespace

Result<std::unique_ptr<FileGuard>> FileGuard::claim(const std::string& path,
                                                    const Attempt& attempt) {
  const std::string owner = path + ".owner";
  const auto file = lock(owner, O_CREAT);
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR(attempt.check());  // with the lock, so that no later attempt was here before
  if (!(*file)->write(attempt.name)) {
    return owner_error(owner);
  }
  return std::unique_ptr<FileGuard>(new FileGuard(owner, attempt));
}

Status FileGuard::write(const std::function<Status()>& function) const {
  const auto file = lock(path_, 0);
  RETURN_IF_ERROR(file);
  const std::string owner = (*file)->read();
  if (owner == attempt_.name) {
    return function();
  }
  RETURN_IF_ERROR(attempt_.check());
  return Status(Code::kPreconditionFailed,
                path_ + ": another job writes to the same file: " + owner);
}

}  // namespace quorate::stream
