// SPDX-License-Identifier: Apache-2.0
// Checkpoint names, checkpoint files, and the store that keeps them in a local directory.
#include "programs/stream/checkpoints.h"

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
#include "base/text.h"
#include "programs/stream/connectors/options.h"

namespace quorate::stream {
namespace {

constexpr std::string_view kOneMachine = "checkpoint";
constexpr std::string_view kPart = "-part";

// Returns true if `file` is needed to restore the checkpoint `by`. An incremental checkpoint builds
// on all files since the last full checkpoint, whose number is by.first. The names of those files
// end in "-part" (see CheckpointName).
bool is_needed(const CheckpointName& file, const CheckpointName& by) {
  const bool is_between = by.first <= file.number && file.number < by.number;
  // A compaction merges incremental files into one full file (first == 0), which gets the same
  // number as the last incremental file. Of two files with the number by.first, only the full file
  // is needed.
  const bool begins_it = file.number != by.first || file.first == 0;
  return file == by || (file.is_part && by.first != 0 && is_between && begins_it);
}

}  // namespace

std::string CheckpointName::text() const {
  return (attempt == 0 ? std::string(kOneMachine) : std::to_string(attempt)) + "-" +
         std::to_string(number) + (first == 0 ? "" : "-" + std::to_string(first)) +
         (is_part ? std::string(kPart) : "");
}

std::optional<CheckpointName> CheckpointName::parse(std::string_view text) {
  CheckpointName name;
  if (text.ends_with(kPart)) {
    name.is_part = true;
    text.remove_suffix(kPart.size());
  }
  uint64_t* const numbers[] = {&name.attempt, &name.number, &name.first};
  size_t count = 0;
  while (count < std::size(numbers)) {
    const std::string_view word = text.substr(0, text.find('-'));
    if (!(count == 0 && word == kOneMachine) && !read_whole(word, *numbers[count])) {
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

std::vector<std::string> needless_files(const std::vector<std::string>& files,
                                        const std::vector<std::string>& kept, uint64_t attempt) {
  std::vector<CheckpointName> needing;
  for (const std::string& text : kept) {
    if (const auto name = CheckpointName::parse(text)) {
      needing.push_back(*name);
    }
  }
  std::vector<std::string> needless;
  for (const std::string& text : files) {
    const bool is_draft = text.ends_with(kDraft);
    const auto name = CheckpointName::parse(
        std::string_view(text).substr(0, text.size() - (is_draft ? kDraft.size() : 0)));
    const auto needs_it = [&](const CheckpointName& one) { return is_needed(*name, one); };
    if (!name || name->attempt > attempt) {
      continue;
    }
    // A draft is a file that was not completely written. Drafts of earlier attempts of the job will
    // never be finished and can be deleted, but the current attempt may still be writing its draft.
    if (is_draft ? name->attempt < attempt
                 : std::none_of(needing.begin(), needing.end(), needs_it)) {
      needless.push_back(text);
    }
  }
  return needless;
}

namespace {

Status failed(const std::string& path) {
  return Status(Code::kUnavailable, path + ": " + std::strerror(errno));
}

Status write_to_file(int descriptor, const std::string& path, std::string_view bytes) {
  while (!bytes.empty()) {
    const ssize_t done = ::write(descriptor, bytes.data(), bytes.size());
    if (done < 0 && errno != EINTR) {
      return failed(path);
    }
    bytes.remove_prefix(static_cast<size_t>(std::max<ssize_t>(done, 0)));
  }
  return Status::success();
}

std::string sum_of(std::string_view bytes) {
  std::string sum;
  Writer(sum).u32(crc32c(bytes));
  return sum;
}

// Writes `begin` followed by `rest`, then syncs and closes the descriptor.
Status write_and_close(int descriptor, const std::string& path, std::string_view begin,
                       std::string_view rest) {
  Status status = write_to_file(descriptor, path, begin);
  if (status.ok()) {
    status = write_to_file(descriptor, path, rest);
  }
  if (status.ok() && ::fsync(descriptor) != 0) {
    status = failed(path);
  }
  ::close(descriptor);
  return status;
}

}  // namespace

std::string framed_checkpoint(std::string_view bytes) {
  std::string framed = sum_of(bytes);
  framed.reserve(framed.size() + bytes.size());
  framed.append(bytes);
  return framed;
}

Result<std::string> unframed_checkpoint(std::string_view framed, const std::string& name) {
  Reader reader(framed);
  const uint32_t sum = reader.u32();
  const std::string_view rest = reader.rest();
  if (!reader.ok() || sum != crc32c(rest)) {
    return Status(Code::kCorrupted, name + " is damaged");
  }
  return std::string(rest);
}

Status write_checkpoint_file(const std::string& path, std::string_view bytes) {
  const std::string draft = path + std::string(kDraft);
  const int file = ::open(draft.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0666);
  if (file < 0) {
    return failed(draft);
  }
  RETURN_IF_ERROR(write_and_close(file, draft, sum_of(bytes), bytes));
  if (::rename(draft.c_str(), path.c_str()) != 0) {
    return failed(path);
  }
  // Sync the directory too, so that the rename is durable.
  const std::string folder = std::filesystem::path(path).parent_path();
  const int directory = ::open(folder.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (directory < 0) {
    return failed(folder);
  }
  return write_and_close(directory, folder, {}, {});
}

Result<std::string> read_checkpoint_file(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  if (!file) {
    return failed(path);
  }
  std::stringstream text;
  text << file.rdbuf();
  return unframed_checkpoint(text.view(), path);
}

namespace {

class CheckpointDirectory final : public CheckpointStorage {
 public:
  // `lock` is the descriptor that holds the flock() on the directory.
  CheckpointDirectory(std::string path, int lock) : path_(std::move(path)), lock_(lock) {}
  ~CheckpointDirectory() override { ::close(lock_); }

  // Removes the unfinished files of a previous process. Call it before the first write.
  void remove_drafts() {
    for (const std::string& file : files()) {
      if (file.ends_with(kDraft)) {
        ::unlink((path_ + "/" + file).c_str());
      }
    }
  }

  Result<std::optional<StoredCheckpoint>> newest() override {
    const auto names = complete_ones();
    if (names.empty()) {
      return std::optional<StoredCheckpoint>();
    }
    const CheckpointName& newest = names.rbegin()->second;
    const auto read = [folder = path_ + "/", newest](const std::string& name) {
      auto bytes = read_checkpoint_file(folder + name);
      if (!bytes.ok()) {
        bytes = bytes.status().saying(
            bytes.status().message() +
            ". The newest checkpoint needs this file. Restore it, or remove " + folder +
            newest.text() + " to resume from the previous checkpoint");
      }
      return bytes;
    };
    auto bytes = read(newest.text());
    RETURN_IF_ERROR(bytes);
    return std::optional(
        StoredCheckpoint{.name = newest, .bytes = std::move(*bytes), .read = read});
  }

  Status complete(const StoredCheckpoint& checkpoint) override {
    RETURN_IF_ERROR(write_checkpoint_file(path_ + "/" + checkpoint.name.text(), checkpoint.bytes));
    // Keep the previous checkpoint too, in case the new one gets corrupted.
    std::vector<std::string> kept;
    const auto names = complete_ones();
    for (auto name = names.rbegin(); name != names.rend() && kept.size() < 2; ++name) {
      kept.push_back(name->second.text());
    }
    for (const std::string& old : needless_files(files(), kept, attempt())) {
      ::unlink((path_ + "/" + old).c_str());
    }
    return Status::success();
  }

  Result<std::string> read(const std::string& name) const override {
    return read_checkpoint_file(path_ + "/" + name);
  }
  Status write(const CheckpointName& name, std::string_view bytes) override {
    return write_checkpoint_file(path_ + "/" + name.text(), bytes);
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
  [[nodiscard]] std::map<uint64_t, CheckpointName> complete_ones() const {
    std::map<uint64_t, CheckpointName> names;
    for (const std::string& file : files()) {
      if (const auto name = CheckpointName::parse(file)) {
        names[name->number] = *name;
      }
    }
    return names;
  }

  const std::string path_;
  const int lock_;
};

}  // namespace

Result<std::unique_ptr<CheckpointStorage>> open_checkpoints(const std::string& directory) {
  RETURN_IF_ERROR(check_local(directory));
  std::error_code error;
  std::filesystem::create_directories(directory, error);
  const int lock = ::open((directory + "/lock").c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0666);
  if (lock < 0) {
    return Status(Code::kUnavailable, directory + ": " + std::strerror(errno));
  }
  if (::flock(lock, LOCK_EX | LOCK_NB) != 0) {
    ::close(lock);
    return Status(Code::kAlreadyExists, directory + " is in use by another job");
  }
  auto checkpoints = std::make_unique<CheckpointDirectory>(directory, lock);
  checkpoints->remove_drafts();
  return std::unique_ptr<CheckpointStorage>(std::move(checkpoints));
}

}  // namespace quorate::stream
