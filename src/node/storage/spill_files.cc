// SPDX-License-Identifier: Apache-2.0
#include "node/storage/spill_files.h"

#include <algorithm>
#include <list>
#include <map>
#include <string>
#include <utility>

#include "base/format.h"

namespace quorate::node {
namespace {

const std::string kDirectory = "spill";
// An area keeps this many files open: the one that it writes, and the one in which it frees space.
// Reads use a mapping, so a command never has to wait for a free descriptor.
constexpr size_t kOpenSpillFilesMax = 2;

}  // namespace

class SpillFiles::FileSpillArea final : public state::SpillArea {
 public:
  FileSpillArea(SpillFiles& files, uint64_t number) : files_(files), area_number_(number) {}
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

  bool write_sync(uint64_t address, std::string_view bytes) override {
    const Result<OpenFile*> opened = open(address);
    return opened.ok() && (*opened)->file->write_blocking(address % kFileBytes, bytes).ok();
  }

  Range read(uint64_t address, uint64_t bytes) override {
    const Result<env::Mapping::Range> range =
        mappings_.at(address / kFileBytes)->load(address % kFileBytes, bytes);
    if (!range.ok()) {
      return {};
    }
    return {range->bytes, range->has_blocked};
  }

  void prefetch(uint64_t address, uint64_t bytes) override {
    mappings_.at(address / kFileBytes)->prefetch(address % kFileBytes, bytes);
  }

  void discard(uint64_t address, uint64_t bytes) override {
    if (const Result<OpenFile*> opened = open(address); opened.ok()) {
      (*opened)->file->discard(address % kFileBytes, bytes);
    }
  }

  void remove_file(uint64_t number) override {
    open_files_.remove_if([number](const OpenFile& file) { return file.number == number; });
    if (mappings_.erase(number) != 0 && !files_.is_shutting_down_) {
      (void)files_.disk_.remove(path_of(number));  // on failure, the next start removes it
    }
  }

  void clear() override {
    while (!mappings_.empty()) {
      remove_file(mappings_.begin()->first);
    }
  }

  void on_damage(uint64_t address) override {
    if (files_.read_error_.ok()) {
      files_.read_error_ =
          Status(Code::kCorrupted, str_format("{} is corrupted at offset {}",
                                              path_of(address / kFileBytes), address % kFileBytes));
    }
  }

 private:
  struct OpenFile {
    uint64_t number = 0;
    std::unique_ptr<env::File> file;
    size_t pending_writes = 0;  // closing the file would cancel their callbacks
  };

  [[nodiscard]] std::string path_of(uint64_t number) const {
    return kDirectory + "/" + std::to_string(area_number_) + "-" + std::to_string(number);
  }

  Result<OpenFile*> open(uint64_t address) {
    const uint64_t number = address / kFileBytes;
    const auto found = std::ranges::find(open_files_, number, &OpenFile::number);
    if (found != open_files_.end()) {
      open_files_.splice(open_files_.end(), open_files_, found);
      return &*found;
    }
    close_idle_files(kOpenSpillFilesMax - 1);
    const bool is_new = !mappings_.contains(number);
    if (is_new) {
      RETURN_IF_ERROR(files_.disk_.make_directory(kDirectory));
    }
    Result<std::unique_ptr<env::File>> file =
        files_.disk_.open(path_of(number), is_new ? env::OpenMode::kCreate : env::OpenMode::kWrite);
    RETURN_IF_ERROR(file);
    if (is_new) {
      Result<std::unique_ptr<env::Mapping>> mapping = (*file)->map(kFileBytesMax);
      RETURN_IF_ERROR(mapping);
      mappings_.emplace(number, std::move(*mapping));
    }
    return &open_files_.emplace_back(OpenFile{number, std::move(*file)});
  }

  void close_idle_files(size_t open_files_max) {
    for (auto file = open_files_.begin();
         file != open_files_.end() && open_files_.size() > open_files_max;) {
      if (file->pending_writes == 0) {
        file = open_files_.erase(file);
      } else {
        ++file;
      }
    }
  }

  SpillFiles& files_;
  const uint64_t area_number_;
  std::map<uint64_t, std::unique_ptr<env::Mapping>> mappings_;  // of all files, by their numbers
  std::list<OpenFile> open_files_;                              // the least recently used first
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

void SpillFiles::exit_on_damage() {
  if (exit_handler_) {
    exit_handler_(read_error_);
  }
  SpillDisk::exit_on_damage();
}

std::unique_ptr<state::SpillArea> SpillFiles::open_area() {
  return std::make_unique<FileSpillArea>(*this, ++area_count_);
}

}  // namespace quorate::node
