// SPDX-License-Identifier: Apache-2.0
#include "os/mapping.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <span>
#include <vector>

#include "os/file.h"

namespace quorate::os {
namespace {

// MADV_POPULATE_READ of Linux 5.14, which older headers lack.
constexpr int kPopulateRead = 22;
// Pages that were read through a mapping count as resident memory of the process, although the
// kernel can reclaim them. They are unmapped after reads of this size, so that they mislead no
// operator. That leaves them in the page cache, and their views valid.
constexpr uint64_t kResidentBytesMax = 1024 * 1024;

class FileMapping final : public env::Mapping {
 public:
  explicit FileMapping(std::span<char> memory)
      : memory_(memory), page_bytes_(static_cast<uint64_t>(::sysconf(_SC_PAGESIZE))) {
    advise(memory_, MADV_RANDOM);  // the caller knows better what to read ahead
  }
  ~FileMapping() override { ::munmap(memory_.data(), memory_.size()); }
  FileMapping(const FileMapping&) = delete;
  FileMapping& operator=(const FileMapping&) = delete;

  // A page fault would report a read error or a truncated file with SIGBUS. So missing pages are
  // loaded by a system call, which returns an error instead. An older kernel rejects that call.
  Result<Range> load(uint64_t offset, uint64_t bytes) override {
    if (offset > memory_.size() || bytes > memory_.size() - offset) {
      return errno_status("read a mapped file", EINVAL);
    }
    const std::span<char> pages = pages_of(offset, bytes);
    if (resident_bytes_ > kResidentBytesMax) {
      advise(memory_, MADV_DONTNEED);
      resident_bytes_ = 0;
    }
    resident_bytes_ += pages.size();
    const Range range{{memory_.data() + offset, bytes}, !is_cached(pages)};
    if (range.has_blocked) {
      advise(pages, MADV_WILLNEED);  // makes it one request, and not one for each page
      if (::madvise(pages.data(), pages.size(), kPopulateRead) != 0 && errno == EFAULT) {
        return errno_status("read a mapped file", EIO);
      }
    }
    return range;
  }

  void prefetch(uint64_t offset, uint64_t bytes) override {
    advise(pages_of(offset, std::min(bytes, memory_.size() - offset)), MADV_WILLNEED);
  }

 private:
  static void advise(std::span<char> pages, int advice) {
    (void)::madvise(pages.data(), pages.size(), advice);
  }

  [[nodiscard]] std::span<char> pages_of(uint64_t offset, uint64_t bytes) const {
    const uint64_t head = offset % page_bytes_;
    return memory_.subspan(offset - head, head + bytes);
  }

  [[nodiscard]] bool is_cached(std::span<char> pages) {
    residency_.resize((pages.size() + page_bytes_ - 1) / page_bytes_);
    return ::mincore(pages.data(), pages.size(), residency_.data()) == 0 &&
           std::ranges::all_of(residency_, [](unsigned char flags) { return (flags & 1) != 0; });
  }

  const std::span<char> memory_;
  const uint64_t page_bytes_;
  uint64_t resident_bytes_ = 0;
  std::vector<unsigned char> residency_;  // reused by is_cached()
};

}  // namespace

Result<std::unique_ptr<env::Mapping>> map_file(int descriptor, uint64_t offset, uint64_t bytes) {
  void* const memory =
      ::mmap(nullptr, bytes, PROT_READ, MAP_SHARED, descriptor, static_cast<off_t>(offset));
  if (memory == MAP_FAILED) {
    return errno_status("map a file", errno);
  }
  return std::unique_ptr<env::Mapping>(
      std::make_unique<FileMapping>(std::span(static_cast<char*>(memory), bytes)));
}

}  // namespace quorate::os
