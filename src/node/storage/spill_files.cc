// SPDX-License-Identifier: Apache-2.0
#include "node/storage/spill_files.h"

#include <algorithm>
#include <list>
#include <set>
#include <utility>

namespace quorate::node {
namespace {

const std::string kDirectory = "spill";
// An area keeps this many files open: enough for the head and the tail of a long queue. Opening a
// file again costs much less than reading a block from it.
constexpr size_t kOpenSpillFilesMax = 2;

}  // namespace

class SpillFiles::FileSpillArea final : public state::SpillArea {
 public:
  FileSpillArea(SpillFiles& files, uint64_t number) : files_(files), number_(number) {}
  ~FileSpillArea() override { clear(); }

  void write(uint64_t address, std::string pages, Done done) override {
    const Result<OpenFile*> opened = open(address);
    if (!opened.ok()) {
      return done(false);
    }
    OpenFile& target = **opened;
    ++target.pending_writes;
    target.file->write_background(address % kFileBytes, std::move(pages), env::SyncMode::kNone,
                                  [&target, done = std::move(done)](const Status& status) mutable {
                                    --target.pending_writes;
                                    done(status.ok());
                                  });
  }

  bool write_now(uint64_t address, std::string_view bytes) override {
    const Result<OpenFile*> opened = open(address);
    return opened.ok() && (*opened)->file->write_blocking(address % kFileBytes, bytes).ok();
  }

  bool read(uint64_t address, std::span<char> out) override {
    const Result<OpenFile*> opened = open(address);
    if (!opened.ok()) {
      files_.read_error_ = opened.status();
      return false;
    }
    const Result<size_t> count = (*opened)->file->read(address % kFileBytes, out);
    return count.ok() && *count == out.size();
  }

  void discard(uint64_t address, uint64_t bytes) override {
    if (const Result<OpenFile*> opened = open(address); opened.ok()) {
      (*opened)->file->discard(address % kFileBytes, bytes);
    }
  }

  void remove_file(uint64_t number) override {
    open_files_.remove_if([number](const OpenFile& file) { return file.number == number; });
    if (created_.erase(number) != 0 && !files_.has_ended_) {
      (void)files_.disk_.remove(path_of(number));  // on failure, the next start removes it
    }
  }

  void clear() override {
    while (!created_.empty()) {
      remove_file(*created_.begin());
    }
  }

  void on_damage(uint64_t address) override {
    if (files_.read_error_.ok()) {
      files_.read_error_ =
          Status(Code::kCorrupted, path_of(address / kFileBytes) + " is corrupted at offset " +
                                       std::to_string(address % kFileBytes));
    }
  }

 private:
  struct OpenFile {
    uint64_t number = 0;
    std::unique_ptr<env::File> file;
    size_t pending_writes = 0;  // closing the file would cancel their callbacks
  };

  [[nodiscard]] std::string path_of(uint64_t number) const {
    return kDirectory + "/" + std::to_string(number_) + "-" + std::to_string(number);
  }

  Result<OpenFile*> open(uint64_t address) {
    const uint64_t number = address / kFileBytes;
    const auto found = std::ranges::find(open_files_, number, &OpenFile::number);
    if (found != open_files_.end()) {
      open_files_.splice(open_files_.end(), open_files_, found);
      return &*found;
    }
    // Close first, so that a process without a free descriptor can still switch between files.
    close_down_to(kOpenSpillFilesMax - 1);
    Result<std::unique_ptr<env::File>> file = open_or_create(number);
    if (file.status().reason() == Reason::kOutOfDescriptors && !open_files_.empty()) {
      close_down_to(0);
      file = open_or_create(number);
    }
    RETURN_IF_ERROR(file);
    created_.insert(number);
    return &open_files_.emplace_back(OpenFile{number, std::move(*file)});
  }

  Result<std::unique_ptr<env::File>> open_or_create(uint64_t number) {
    if (created_.contains(number)) {
      return files_.disk_.open(path_of(number), env::OpenMode::kWrite);
    }
    RETURN_IF_ERROR(files_.disk_.make_directory(kDirectory));
    return files_.disk_.open(path_of(number), env::OpenMode::kCreate);
  }

  void close_down_to(size_t count) {
    for (auto file = open_files_.begin();
         file != open_files_.end() && open_files_.size() > count;) {
      if (file->pending_writes == 0) {
        file = open_files_.erase(file);
      } else {
        ++file;
      }
    }
  }

  SpillFiles& files_;
  const uint64_t number_;
  std::set<uint64_t> created_;      // the numbers of all files
  std::list<OpenFile> open_files_;  // the least recently used first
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
