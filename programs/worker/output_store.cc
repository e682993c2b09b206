// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/output_store.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <vector>

#include "base/format.h"
#include "programs/system/descriptor.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;

constexpr size_t kReadChunkBytes = 256 * 1024;
constexpr auto kReadWaitMax = std::chrono::milliseconds(200);
// The output of one job may use at most 1/kJobQuotaDivisor of the disk space set with
// --keep-output.
constexpr uint64_t kJobQuotaDivisor = 4;
// The worker looks for old files to evict each time it has written 1/kScansPerCapacity of the size
// set with --keep-output.
constexpr uint64_t kScansPerCapacity = 16;
constexpr int kOwnerOnlyFileMode = 0600;

}  // namespace

std::string frame_header(runner::StdStreamKind stream, size_t size) {
  std::string header(1, stream == runner::StdStreamKind::kStdout ? '\1' : '\2');
  for (unsigned shift = 0; shift < 32; shift += 8) {
    header += static_cast<char>((size >> shift) & 0xFFU);
  }
  return header;
}

OutputStore::OutputStore(std::string folder, uint64_t bytes_max)
    : folder_(std::move(folder)), bytes_max_(bytes_max) {
  std::error_code error;
  fs::create_directories(folder_, error);
  enforce_size_limit();
}

std::string OutputStore::path_of(const std::string& batch, const std::string& key) const {
  return str_format("{}/{}.{}", folder_, batch, key);
}

void OutputStore::open(const std::string& batch, const std::string& key, bool has_frames) {
  const std::lock_guard lock(mutex_);
  open_outputs_.emplace(batch, OpenOutput{.path = path_of(batch, key), .has_frames = has_frames});
}

void OutputStore::write(const std::string& batch, runner::StdStreamKind stream,
                        std::string_view bytes) {
  const std::lock_guard lock(mutex_);
  const auto found = open_outputs_.find(batch);
  if (found == open_outputs_.end()) {
    return;
  }
  OpenOutput& output = found->second;
  output.payload_bytes += bytes.size();
  output.is_truncated =
      output.is_truncated || output.size + bytes.size() > bytes_max_ / kJobQuotaDivisor;
  if (output.is_truncated) {
    return;
  }
  if (!output.file.is_open()) {  // created lazily: most tests write nothing
    output.file = system::Descriptor(
        ::open(output.path.c_str(), O_CREAT | O_RDWR | O_APPEND | O_CLOEXEC, kOwnerOnlyFileMode));
  }
  std::string chunk;
  if (output.has_frames) {
    chunk = frame_header(stream, bytes.size());
  }
  chunk += bytes;
  if (::write(output.file.get(), chunk.data(), chunk.size()) !=
      static_cast<ssize_t>(chunk.size())) {
    output.is_truncated = true;  // the disk is full; remove the partial frame
    (void)!::ftruncate(output.file.get(), static_cast<off_t>(output.size));
    return;
  }
  output.size += chunk.size();
  changed_.notify_all();
}

void OutputStore::close(const std::string& batch) {
  {
    const std::lock_guard lock(mutex_);
    const auto found = open_outputs_.find(batch);
    if (found == open_outputs_.end()) {
      return;
    }
    bytes_since_cleanup_ += found->second.size;
    open_outputs_.erase(found);
    changed_.notify_all();
  }
  if (bytes_since_cleanup_ > bytes_max_ / kScansPerCapacity) {
    enforce_size_limit();
  }
}

// Returns the secret key that a client needs to read a run's output, or "" if the run has no output
// file here. The key is stored in the names of the output files (RUN-TOKEN.KEY), so that it
// survives a restart of the worker.
std::string OutputStore::key_of(const std::string& run) const {
  const std::string prefix = run + "-";
  {
    const std::lock_guard lock(mutex_);
    const auto found = open_outputs_.lower_bound(prefix);
    if (found != open_outputs_.end() && found->first.starts_with(prefix)) {
      return found->second.path.substr(found->second.path.rfind('.') + 1);
    }
  }
  std::error_code error;
  for (const auto& entry : fs::directory_iterator(folder_, error)) {
    const std::string name = entry.path().filename().string();
    if (name.starts_with(prefix)) {
      return name.substr(name.rfind('.') + 1);
    }
  }
  return "";
}

uint64_t OutputStore::size(const std::string& batch) const {
  const std::lock_guard lock(mutex_);
  const auto found = open_outputs_.find(batch);
  if (found == open_outputs_.end()) {
    return 0;
  }
  return found->second.payload_bytes;
}

std::optional<OutputStore::OutputChunk> OutputStore::read(const std::string& batch,
                                                          const std::string& key, uint64_t from) {
  const std::string path = path_of(batch, key);
  OutputChunk chunk;
  {
    std::unique_lock lock(mutex_);
    const auto is_waiting = [&] {
      const auto found = open_outputs_.find(batch);
      return found != open_outputs_.end() && found->second.path == path &&
             found->second.size <= from;
    };
    changed_.wait_for(lock, kReadWaitMax, [&] { return !is_waiting(); });
    const auto found = open_outputs_.find(batch);
    if (found != open_outputs_.end() && found->second.path != path) {
      return std::nullopt;  // wrong key
    }
    chunk.is_last = found == open_outputs_.end();
    if (is_waiting()) {
      return chunk;
    }
  }
  const system::Descriptor file(::open(path.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file.is_open()) {
    return std::nullopt;
  }
  chunk.bytes.resize(kReadChunkBytes);
  const ssize_t count =
      pread(file.get(), chunk.bytes.data(), chunk.bytes.size(), static_cast<off_t>(from));
  chunk.bytes.resize(count > 0 ? static_cast<size_t>(count) : 0);
  chunk.is_last = chunk.is_last && chunk.bytes.size() < kReadChunkBytes;
  return chunk;
}

void OutputStore::enforce_size_limit() {
  bytes_since_cleanup_ = 0;
  remove_oldest_files(folder_, bytes_max_);
}

namespace fs = std::filesystem;

void remove_oldest_files(const std::string& folder, uint64_t bytes_max,
                         const std::set<std::string>& in_use) {
  struct OutputFileInfo {
    fs::file_time_type modified_at;
    uint64_t size;
    fs::path path;
  };
  std::vector<OutputFileInfo> files;
  std::error_code error;
  uint64_t total = 0;
  for (const auto& entry : fs::directory_iterator(folder, error)) {
    const uint64_t size = entry.file_size(error);
    total += size;
    if (!in_use.contains(entry.path().stem())) {
      files.push_back({entry.last_write_time(error), size, entry.path()});
    }
  }
  std::sort(files.begin(), files.end(), [](const OutputFileInfo& a, const OutputFileInfo& b) {
    return a.modified_at < b.modified_at;
  });
  for (const OutputFileInfo& file : files) {
    if (total <= bytes_max) {
      break;
    }
    fs::remove(file.path, error);
    total -= file.size;
  }
}

}  // namespace quorate::worker
