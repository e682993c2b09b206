// SPDX-License-Identifier: Apache-2.0
// Checkpoint names, checkpoint files, and the store that keeps them in a local directory.
#include "programs/stream/checkpoint/checkpoint_storage.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <sstream>
#include <vector>

#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/options.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"

namespace quorate::stream {
namespace {

constexpr std::string_view kLocalRunPrefix = "checkpoint";
constexpr std::string_view kPartSuffix = "-part";

// Returns true if `file` is needed to restore the checkpoint `checkpoint`. An incremental
// checkpoint builds on all files since the last full checkpoint, whose number is by.first. The
// names of those files end in "-part" (see CheckpointName).
bool is_needed(const CheckpointName& file, const CheckpointName& checkpoint) {
  const bool is_between = checkpoint.base_number <= file.number && file.number < checkpoint.number;
  // A compaction merges incremental files into one full file (first == 0), which gets the same
  // number as the last incremental file. Of two files with the number by.first, only the full file
  // is needed.
  const bool is_in_chain = file.number != checkpoint.base_number || file.base_number == 0;
  return file == checkpoint ||
         (file.is_chain_file && checkpoint.base_number != 0 && is_between && is_in_chain);
}

}  // namespace

std::string CheckpointName::text() const {
  return str_format("{}-{}{}{}",
                    attempt == 0 ? std::string(kLocalRunPrefix) : std::to_string(attempt), number,
                    base_number == 0 ? "" : str_format("-{}", base_number),
                    is_chain_file ? std::string(kPartSuffix) : "");
}

std::optional<CheckpointName> CheckpointName::parse(std::string_view text) {
  CheckpointName name;
  if (text.ends_with(kPartSuffix)) {
    name.is_chain_file = true;
    text.remove_suffix(kPartSuffix.size());
  }
  uint64_t* const numbers[] = {&name.attempt, &name.number, &name.base_number};
  size_t count = 0;
  while (count < std::size(numbers)) {
    const std::string_view word = text.substr(0, text.find('-'));
    if (!(count == 0 && word == kLocalRunPrefix) && !parse_whole_number(word, *numbers[count])) {
      return std::nullopt;
    }
    ++count;
    if (word.size() == text.size()) {
      if (count < 2) {
        return std::nullopt;
      }
      return name;
    }
    text.remove_prefix(word.size() + 1);
  }
  return std::nullopt;
}

std::vector<std::string> obsolete_files(const std::vector<std::string>& files,
                                        const std::vector<std::string>& kept, uint64_t attempt) {
  std::vector<CheckpointName> live_checkpoints;
  for (const std::string& text : kept) {
    if (const auto name = CheckpointName::parse(text)) {
      live_checkpoints.push_back(*name);
    }
  }
  std::vector<std::string> obsolete;
  for (const std::string& text : files) {
    const bool is_temp = text.ends_with(kTempFileSuffix);
    const auto name = CheckpointName::parse(
        std::string_view(text).substr(0, text.size() - (is_temp ? kTempFileSuffix.size() : 0)));
    const auto needs_file = [&](const CheckpointName& checkpoint) {
      return is_needed(*name, checkpoint);
    };
    if (!name || name->attempt > attempt) {
      continue;
    }
    // A draft is a file that was not completely written. Drafts of earlier attempts of the job will
    // never be finished and can be deleted, but the current attempt may still be writing its draft.
    if (is_temp ? name->attempt < attempt : std::ranges::none_of(live_checkpoints, needs_file)) {
      obsolete.push_back(text);
    }
  }
  return obsolete;
}

namespace {

std::string checksum_of(std::string_view bytes) {
  std::string checksum;
  Writer(checksum).u32(crc32c(bytes));
  return checksum;
}

Status write_durably(const std::string& path, std::string_view bytes) {
  Result<system::AtomicFileWriter> file =
      system::AtomicFileWriter::open(path, {.is_durable = true, .temp_suffix = kTempFileSuffix});
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR(file->write(checksum_of(bytes)));
  RETURN_IF_ERROR(file->write(bytes));
  return file->finish();
}

}  // namespace

std::string framed_checkpoint(std::string_view bytes) {
  std::string framed = checksum_of(bytes);
  framed.reserve(framed.size() + bytes.size());
  framed.append(bytes);
  return framed;
}

Result<std::string> unframed_checkpoint(std::string_view framed, const std::string& name) {
  Reader reader(framed);
  const uint32_t checksum = reader.u32();
  const std::string_view rest = reader.rest();
  if (!reader.ok() || checksum != crc32c(rest)) {
    return Status(Code::kCorrupted, name + " is damaged");
  }
  return std::string(rest);
}

Status write_checkpoint_file(const std::string& path, std::string_view bytes) {
  // Any failure to write may be temporary, and must not count as an error in the job.
  const Status status = write_durably(path, bytes);
  return status.ok() ? status : Status(Code::kUnavailable, status.message());
}

Result<std::string> read_checkpoint_file(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  if (!file) {
    return system::errno_status(path);
  }
  std::stringstream text;
  text << file.rdbuf();
  return unframed_checkpoint(text.view(), path);
}

namespace {

class CheckpointDirectory final : public CheckpointStorage {
 public:
  // `lock` is the descriptor that holds the flock() on the directory.
  CheckpointDirectory(std::string path, int lock) : path_(std::move(path)), lock_fd_(lock) {}
  ~CheckpointDirectory() override { ::close(lock_fd_); }

  // Removes the unfinished files of a previous process. Call it before the first write.
  void remove_temp_files() {
    for (const std::string& file : files()) {
      if (file.ends_with(kTempFileSuffix)) {
        ::unlink((str_format("{}/{}", path_, file)).c_str());
      }
    }
  }

  Result<std::optional<StoredCheckpoint>> newest() override {
    const auto names = complete_checkpoints();
    if (names.empty()) {
      return std::optional<StoredCheckpoint>();
    }
    const CheckpointName& newest = names.rbegin()->second;
    const auto read = [folder = path_ + "/", newest](const std::string& name) {
      auto bytes = read_checkpoint_file(folder + name);
      if (!bytes.ok()) {
        bytes = bytes.status().with_message(
            str_format("{}. The newest checkpoint needs this file. Restore it, or remove {}{} to "
                       "resume from the previous checkpoint",
                       bytes.status().message(), folder, newest.text()));
      }
      return bytes;
    };
    auto bytes = read(newest.text());
    RETURN_IF_ERROR(bytes);
    return std::optional(
        StoredCheckpoint{.name = newest, .bytes = std::move(*bytes), .read_file = read});
  }

  Status commit(const StoredCheckpoint& checkpoint) override {
    RETURN_IF_ERROR(write_checkpoint_file(str_format("{}/{}", path_, checkpoint.name.text()),
                                          checkpoint.bytes));
    // Keep the previous checkpoint too, in case the new one gets corrupted.
    std::vector<std::string> kept;
    const auto names = complete_checkpoints();
    for (auto name = names.rbegin(); name != names.rend() && kept.size() < 2; ++name) {
      kept.push_back(name->second.text());
    }
    for (const std::string& old : obsolete_files(files(), kept, attempt())) {
      ::unlink((str_format("{}/{}", path_, old)).c_str());
    }
    return Status::success();
  }

  Result<std::string> read(const std::string& name) const override {
    return read_checkpoint_file(str_format("{}/{}", path_, name));
  }
  Status write(const CheckpointName& name, std::string_view bytes) override {
    return write_checkpoint_file(str_format("{}/{}", path_, name.text()), bytes);
  }

 private:
  [[nodiscard]] std::vector<std::string> files() const {
    std::vector<std::string> files;
    std::error_code ignored;
    for (const auto& entry : std::filesystem::directory_iterator(path_, ignored)) {
      files.push_back(entry.path().filename());
    }
    return files;
  }
  // Returns the complete checkpoints by number.
  [[nodiscard]] std::map<uint64_t, CheckpointName> complete_checkpoints() const {
    std::map<uint64_t, CheckpointName> names;
    for (const std::string& file : files()) {
      if (const auto name = CheckpointName::parse(file)) {
        names[name->number] = *name;
      }
    }
    return names;
  }

  const std::string path_;
  const int lock_fd_;
};

}  // namespace

Result<std::unique_ptr<CheckpointStorage>> open_checkpoints(const std::string& directory) {
  RETURN_IF_ERROR(check_local_path(directory));
  std::error_code error;
  std::filesystem::create_directories(directory, error);
  const int lock = ::open((directory + "/lock").c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0666);
  if (lock < 0) {
    return Status(Code::kUnavailable, str_format("{}: {}", directory, std::strerror(errno)));
  }
  if (::flock(lock, LOCK_EX | LOCK_NB) != 0) {
    ::close(lock);
    return Status(Code::kAlreadyExists, directory + " is in use by another job");
  }
  auto checkpoints = std::make_unique<CheckpointDirectory>(directory, lock);
  checkpoints->remove_temp_files();
  return std::unique_ptr<CheckpointStorage>(std::move(checkpoints));
}

}  // namespace quorate::stream
