// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/memory.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <string>

#include "base/text.h"

namespace quorate::stream {

std::optional<uint64_t> read_memory_size(std::string_view text) {
  const size_t digits = std::min(text.find_first_not_of("0123456789"), text.size());
  const std::string unit = lower_case(text.substr(digits));
  const int shift = unit == "mb" || unit == "mib" ? 20 : unit == "gb" || unit == "gib" ? 30 : 0;
  uint32_t number = 0;
  return shift > 0 && read_whole(text.substr(0, digits), number) && number > 0
             ? std::optional(uint64_t{number} << shift)
             : std::nullopt;
}

uint64_t machine_memory() {
  const auto bytes = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES) * ::sysconf(_SC_PAGESIZE));
  uint64_t limit = 0;
  return std::ifstream("/sys/fs/cgroup/memory.max") >> limit ? std::min(bytes, limit) : bytes;
}

uint64_t memory_of(int process) {
  const std::filesystem::path folder = "/proc/" + std::to_string(process);
  uint64_t all = 0;
  uint64_t resident = 0;
  uint64_t shared = 0;
  if (!(std::ifstream(folder / "statm") >> all >> resident >> shared)) {
    return 0;  // it has ended
  }
  uint64_t bytes =
      (resident - std::min(resident, shared)) * static_cast<uint64_t>(::sysconf(_SC_PAGESIZE));
  std::error_code error;
  for (std::filesystem::directory_iterator thread(folder / "task", error), end;
       !error && thread != end; thread.increment(error)) {
    std::ifstream children(thread->path() / "children");
    for (int child = 0; children >> child;) {
      bytes += memory_of(child);
    }
  }
  return bytes;
}

}  // namespace quorate::stream
