// SPDX-License-Identifier: Apache-2.0
#include "node/storage/spill_files.h"

#include <algorithm>
#include <utility>

namespace quorate::node {
namespace {

const std::string kDirectory = "spill";

}  // namespace

class SpillFiles::FileSpillArea final : public state::SpillArea {
 public:
  FileSpillArea(SpillFiles& files, uint64_t number) : files_(files), number_(number) {}
  ~FileSpillArea() override { clear(); }

  void write(uint64_t address, std::string pages, Done done) override {
    env::File* const file = open(address);
    if (file == nullptr) {
      return done(false);
    }
    file->write_background(
        address % kFileBytes, std::move(pages), env::SyncMode::kNone,
        [done = std::move(done)](const Status& status) mutable { done(status.ok()); });
  }

  bool write_now(uint64_t address, std::string_view bytes) override {
    env::File* const file = open(address);
    return file != nullptr && file->write_blocking(address % kFileBytes, bytes).ok();
  }

  bool read(uint64_t address, std::span<char> out) override {
    env::File* const file = open(address);
    const Result<size_t> count =
        file == nullptr ? Result<size_t>(0) : file->read(address % kFileBytes, out);
    return count.ok() && *count == out.size();
  }

  void discard(uint64_t address, uint64_t bytes) override {
    if (env::File* const file = open(address)) {
      file->discard(address % kFileBytes, bytes);
    }
  }

  void remove_file(uint64_t number) override {
    if (open_files_.erase(number) != 0 && !files_.has_ended_) {
      (void)files_.disk_.remove(path_of(number));  // on failure, the next start removes it
    }
  }

  void clear() override {
    while (!open_files_.empty()) {
      remove_file(open_files_.begin()->first);
    }
  }

  void on_damage(uint64_t address) override {
    files_.read_error_ =
        Status(Code::kCorrupted, path_of(address / kFileBytes) + " is corrupted at offset " +
                                     std::to_string(address % kFileBytes));
  }

 private:
  [[nodiscard]] std::string path_of(uint64_t number) const {
    return kDirectory + "/" + std::to_string(number_) + "-" + std::to_string(number);
  }

  // Returns null on a disk error.
  env::File* open(uint64_t address) {
    const uint64_t number = address / kFileBytes;
    const auto found = open_files_.find(number);
    if (found != open_files_.end()) {
      return found->second.get();
    }
    if (!files_.disk_.make_directory(kDirectory).ok()) {
      return nullptr;
    }
    Result<std::unique_ptr<env::File>> file =
        files_.disk_.open(path_of(number), env::OpenMode::kCreate);
    if (!file.ok()) {
      return nullptr;
    }
    return open_files_.emplace(number, std::move(*file)).first->second.get();
  }

  SpillFiles& files_;
  const uint64_t number_;
  std::map<uint64_t, std::unique_ptr<env::File>> open_files_;
};

// Removes the files into which an earlier process has moved data from memory. Errors are ignored: a
// leftover file wastes space, but its old bytes are never read.
SpillFiles::SpillFiles(env::Disk& disk, uint64_t memory_bytes_max)
    : disk_(disk), budget_{.bytes_max = memory_bytes_max} {
  const Result<std::vector<std::string>> root = disk_.list("");
  if (!root.ok() || std::find(root->begin(), root->end(), kDirectory) == root->end()) {
    return;
  }
  const Result<std::vector<std::string>> names = disk_.list(kDirectory);
  for (size_t at = 0; names.ok() && at < names->size(); ++at) {
    (void)disk_.remove(kDirectory + "/" + (*names)[at]);
  }
}

std::unique_ptr<state::SpillArea> SpillFiles::open_area() {
  return std::make_unique<FileSpillArea>(*this, ++area_count_);
}

}  // namespace quorate::node
