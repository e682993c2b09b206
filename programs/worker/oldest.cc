// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/oldest.h"

#include <algorithm>
#include <filesystem>
#include <vector>

namespace quorate::worker {

namespace fs = std::filesystem;

void remove_oldest(const std::string& folder, uint64_t bytes_max,
                   const std::set<std::string>& used) {
  struct File {
    fs::file_time_type changed;
    uint64_t size;
    fs::path path;
  };
  std::vector<File> files;
  std::error_code error;
  uint64_t total = 0;
  for (const auto& entry : fs::directory_iterator(folder, error)) {
    const uint64_t size = entry.file_size(error);
    total += size;
    if (!used.contains(entry.path().stem())) {
      files.push_back({entry.last_write_time(error), size, entry.path()});
    }
  }
  std::sort(files.begin(), files.end(),
            [](const File& a, const File& b) { return a.changed < b.changed; });
  for (const File& file : files) {
    if (total <= bytes_max) {
      break;
    }
    fs::remove(file.path, error);
    total -= file.size;
  }
}

}  // namespace quorate::worker
