// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/temporary_files.h"

#include <fcntl.h>
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <map>
#include <utility>

#include "os/mapping.h"
#include "programs/cli/command_context.h"

namespace quorate::cli {

std::string temporary_directory() {
  const char* const directory = std::getenv("TMPDIR");
  return directory == nullptr ? "/var/tmp" : directory;
}

Result<system::File> create_temporary_file() {
  std::string name = temporary_directory() + "/quorate-XXXXXX";
  const int fd = ::mkstemp(name.data());
  system::File file(fd < 0 ? nullptr : ::fdopen(fd, "w+b"));
  if (file == nullptr) {
    return system::write_error(name);
  }
  (void)::unlink(name.c_str());
  return file;
}

// All files of an area are slots of one sparse file, so that a large backlog needs only one
// descriptor.
class TemporarySpillDisk::Area final : public state::SpillArea {
 public:
  explicit Area(TemporarySpillDisk& disk) : disk_(disk) {}

  void write(uint64_t address, std::string pages, Done done) override {
    done(write_sync(address, pages));
  }

  bool write_sync(uint64_t address, std::string_view bytes) override {
    const Status status = write_at(address, bytes);
    if (!status.ok() && !std::exchange(disk_.has_warned_, true)) {
      (void)std::fprintf(stderr,
                         "quorate: %s. The data stays in memory; set TMPDIR to a directory with "
                         "room for it\n",
                         status.message().c_str());
    }
    return status.ok();
  }

  Range read(uint64_t address, uint64_t bytes) override {
    const Result<env::Mapping::Range> range =
        mappings_.at(address / kFileBytes)->load(address % kFileBytes, bytes);
    if (!range.ok()) {
      return {};
    }
    return {range->bytes};
  }

  void prefetch(uint64_t address, uint64_t bytes) override {
    mappings_.at(address / kFileBytes)->prefetch(address % kFileBytes, bytes);
  }

  void discard(uint64_t address, uint64_t bytes) override {
    (void)::fallocate(descriptor(), FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset_of(address),
                      static_cast<off_t>(bytes));
  }

  void remove_file(uint64_t number) override { discard(number * kFileBytes, kSlotBytes); }

  void clear() override {
    mappings_.clear();
    file_.reset();
    slots_.clear();
  }

  void on_damage(uint64_t) override {
    (void)std::fprintf(stderr,
                       "quorate: a temporary file in %s is corrupted, so the restore is "
                       "incomplete\n",
                       temporary_directory().c_str());
    std::_Exit(static_cast<int>(ExitCode::kUnknownOutcome));
  }

 private:
  static constexpr uint64_t kSlotBytes = kFileBytesMax;

  Status write_at(uint64_t address, std::string_view bytes) {
    if (file_ == nullptr) {
      Result<system::File> created = create_temporary_file();
      RETURN_IF_ERROR(created);
      file_ = std::move(*created);
    }
    off_t offset = offset_of(address);
    if (!mappings_.contains(address / kFileBytes)) {
      Result<std::unique_ptr<env::Mapping>> mapping = os::map_file(
          descriptor(), static_cast<uint64_t>(offset) - address % kFileBytes, kSlotBytes);
      RETURN_IF_ERROR(mapping);
      mappings_.emplace(address / kFileBytes, std::move(*mapping));
    }
    while (!bytes.empty()) {
      const ssize_t count = ::pwrite(descriptor(), bytes.data(), bytes.size(), offset);
      if (count <= 0) {
        return system::write_error(temporary_directory());
      }
      bytes.remove_prefix(static_cast<size_t>(count));
      offset += count;
    }
    return Status::success();
  }

  // Addresses grow for the life of a queue, so they may exceed the maximum size of a file.
  off_t offset_of(uint64_t address) {
    const uint64_t slot = slots_.try_emplace(address / kFileBytes, slots_.size()).first->second;
    return static_cast<off_t>(slot * kSlotBytes + address % kFileBytes);
  }

  [[nodiscard]] int descriptor() const { return file_ == nullptr ? -1 : ::fileno(file_.get()); }

  TemporarySpillDisk& disk_;
  system::File file_;                                           // null until the first write
  std::map<uint64_t, uint64_t> slots_;                          // by the number of the file
  std::map<uint64_t, std::unique_ptr<env::Mapping>> mappings_;  // of the slots
};

std::unique_ptr<state::SpillArea> TemporarySpillDisk::open_area() {
  return std::make_unique<Area>(*this);
}

}  // namespace quorate::cli
