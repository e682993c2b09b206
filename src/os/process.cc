// SPDX-License-Identifier: Apache-2.0
#include "os/process.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <fstream>
#include <memory>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/format.h"
#include "base/prng.h"
#include "os/clock.h"
#include "os/file.h"

// This function of jemalloc is null in a program that does not link it.
extern "C" [[gnu::weak]] int mallctl(const char* name, void* old_value, size_t* old_bytes,
                                     void* new_value, size_t new_bytes);

namespace quorate::os {

namespace {

// Returns the lowest limit set on a cgroup or any of its ancestors. Missing directories are
// skipped: inside a container, `group` may be the path on the host, while the container's cgroup is
// mounted directly at `mount`.
uint64_t cgroup_limit(const std::string& mount, std::string group, const std::string& file) {
  uint64_t lowest = UINT64_MAX;
  while (true) {
    // Without a limit, the file of cgroup v2 contains "max", which fails to parse and is skipped.
    if (uint64_t limit = 0; std::ifstream(mount + group + "/" + file) >> limit && limit > 0) {
      lowest = std::min(lowest, limit);
    }
    const size_t slash = group.rfind('/');
    if (slash == std::string::npos) {
      return lowest;
    }
    group.resize(slash);
  }
}

}  // namespace

uint64_t memory_for_process(const std::string& root) {
  // A line is "0::PATH" for cgroup v2, and "NUMBER:CONTROLLERS:PATH" for v1.
  std::string group_v1;
  std::string group_v2;
  std::ifstream groups(root + "/proc/self/cgroup");
  for (std::string line; std::getline(groups, line);) {
    const std::string path = line.substr(line.find(':', line.find(':') + 1) + 1);
    if (line.starts_with("0::")) {
      group_v2 = path;
    } else if (line.ends_with(":memory:" + path)) {
      group_v1 = path;
    }
  }
  const uint64_t physical_bytes = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES)) *
                                  static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
  return std::min(
      {physical_bytes, cgroup_limit(root + "/sys/fs/cgroup", group_v2, "memory.max"),
       cgroup_limit(root + "/sys/fs/cgroup/memory", group_v1, "memory.limit_in_bytes")});
}

void start_background_purging() {
  if (mallctl == nullptr) {
    return;
  }
  bool is_enabled = true;
  (void)mallctl("background_thread", nullptr, nullptr, &is_enabled, sizeof(is_enabled));
  // free() itself purges any free range above this size. jemalloc 5.3.0 does not apply the option
  // oversize_threshold to the arena of the main thread.
  size_t bytes = SIZE_MAX;
  (void)mallctl("arena.0.oversize_threshold", nullptr, nullptr, &bytes, sizeof(bytes));
}

Result<std::unique_ptr<MappedFile>> MappedFile::open(const std::string& path, size_t bytes) {
  const int descriptor = ::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
  if (descriptor < 0) {
    return errno_status("open " + path, errno);
  }
  // Allocate the disk blocks now. Otherwise a write to the mapping would raise SIGBUS on a full
  // disk.
  int error = ::posix_fallocate(descriptor, 0, static_cast<off_t>(bytes));
  struct statx file_info = {};
  if (error == 0 &&
      ::statx(descriptor, "", AT_EMPTY_PATH, STATX_INO | STATX_BTIME, &file_info) != 0) {
    error = errno;
  }
  void* data = MAP_FAILED;
  if (error == 0) {
    data = ::mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, 0);
    error = errno;
  }
  ::close(descriptor);
  if (data == MAP_FAILED) {
    return errno_status("map " + path, error);
  }
  const auto birth_time =
      (file_info.stx_mask & STATX_BTIME) != 0 ? file_info.stx_btime : statx_timestamp{};
  const uint64_t identity = mix64(file_info.stx_ino) +
                            static_cast<uint64_t>(birth_time.tv_sec) * 1'000'000'000 +
                            birth_time.tv_nsec;
  return std::unique_ptr<MappedFile>(new MappedFile(data, bytes, identity));
}

MappedFile::~MappedFile() { ::munmap(data_, bytes_); }

Status MappedFile::sync() {
  if (::msync(data_, bytes_, MS_SYNC) != 0) {
    return errno_status("sync a mapped file", errno);
  }
  return Status::success();
}

namespace {

constexpr size_t kProbeFileBytes = 1024 * 1024;
constexpr size_t kProbeWriteBytes = 4096;

Result<std::vector<Duration>> measure_sync_times(int descriptor, int samples) {
  RETURN_IF_ERROR(write_all(descriptor, 0, {std::string(kProbeFileBytes, 'p')}));
  if (::fsync(descriptor) != 0) {
    return errno_status("sync the probe", errno);
  }
  const Clock clock;
  const std::string block(kProbeWriteBytes, 'q');
  std::vector<Duration> times;
  for (int i = 0; i < samples; ++i) {
    const uint64_t offset = static_cast<size_t>(i) * kProbeWriteBytes % kProbeFileBytes;
    const Instant begin = clock.now();
    RETURN_IF_ERROR(write_all(descriptor, offset, {block}));
    if (::fdatasync(descriptor) != 0) {
      return errno_status("sync the probe", errno);
    }
    times.push_back(clock.now() - begin);
  }
  return times;
}

uint64_t resident_bytes() {
  const std::unique_ptr<std::FILE, int (*)(std::FILE*)> file(std::fopen("/proc/self/statm", "r"),
                                                             &std::fclose);
  unsigned long total = 0;
  unsigned long resident = 0;
  if (file == nullptr || std::fscanf(file.get(), "%lu %lu", &total, &resident) != 2) {
    return 0;
  }
  return uint64_t{resident} * static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
}

Duration duration_of(const timeval& time) {
  return Duration::seconds(time.tv_sec) + Duration::micros(time.tv_usec);
}

}  // namespace

Result<SyncLatencyStats> measure_sync(const std::string& directory, int samples) {
  ASSERT(samples > 0);
  std::string path = directory + "/sync-probe-XXXXXX";
  const int descriptor = ::mkostemp(path.data(), O_CLOEXEC);
  if (descriptor < 0) {
    return errno_status("make a probe file in " + directory, errno);
  }
  Result<std::vector<Duration>> times = measure_sync_times(descriptor, samples);
  ::close(descriptor);
  ::unlink(path.c_str());
  RETURN_IF_ERROR(times);
  std::sort(times->begin(), times->end());
  const auto quantile = [&](size_t per_mille) {
    return (*times)[times->size() * per_mille / 1000];
  };
  return SyncLatencyStats{samples, quantile(500), quantile(900), quantile(990)};
}

Result<DiskSpace> disk_space(const std::string& directory) {
  struct statvfs fs_stats = {};
  if (::statvfs(directory.c_str(), &fs_stats) != 0) {
    return Status(Code::kUnavailable, str_format("the free space of {} cannot be read", directory));
  }
  return DiskSpace{fs_stats.f_bavail * fs_stats.f_frsize, fs_stats.f_blocks * fs_stats.f_frsize};
}

void raise_descriptor_limit() {
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur < limit.rlim_max) {
    limit.rlim_cur = limit.rlim_max;
    (void)::setrlimit(RLIMIT_NOFILE, &limit);
  }
}

uint64_t descriptor_limit() {
  rlimit limit{};
  return ::getrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit.rlim_cur : RLIM_INFINITY;
}

uint64_t open_descriptors() {
  // Since Linux 6.2, the size of this directory is the number of its entries. Before, it is zero.
  if (struct stat status{}; ::stat("/proc/self/fd", &status) == 0 && status.st_size > 0) {
    return static_cast<uint64_t>(status.st_size);
  }
  DIR* directory = ::opendir("/proc/self/fd");
  if (directory == nullptr) {
    return 0;
  }
  uint64_t count = 0;
  while (::readdir(directory) != nullptr) {
    ++count;
  }
  ::closedir(directory);
  return count - std::min<uint64_t>(count, 3);  // ".", ".." and the directory itself
}

ProcessUsage process_usage() {
  rusage usage{};
  ::getrusage(RUSAGE_SELF, &usage);
  return ProcessUsage{::getpid(), resident_bytes(), duration_of(usage.ru_utime),
                      duration_of(usage.ru_stime)};
}

}  // namespace quorate::os
