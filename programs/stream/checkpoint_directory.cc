// SPDX-License-Identifier: Apache-2.0
// Checkpoints as files of a directory.
#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>
#include <map>
#include <vector>

#include "programs/stream/checkpoint_file.h"
#include "programs/stream/checkpoints.h"

namespace quorate::stream {
namespace {

class CheckpointDirectory final : public Checkpoints {
 public:
  // `lock`: a descriptor that holds others off.
  CheckpointDirectory(std::string path, int lock) : path_(std::move(path)), lock_(lock) {}
  ~CheckpointDirectory() override { ::close(lock_); }

  // Before the first write: nobody will finish the drafts of a process that died.
  void remove_drafts() {
    for (const std::string& file : files()) {
      if (file.ends_with(kDraft)) {
        ::unlink((path_ + "/" + file).c_str());
      }
    }
  }

  Result<std::optional<Checkpoint>> newest() override {
    const auto names = complete_ones();
    if (names.empty()) {
      return std::optional<Checkpoint>();
    }
    const CheckpointName& newest = names.rbegin()->second;
    const auto read = [folder = path_ + "/", newest](const std::string& name) {
      auto bytes = read_checkpoint_file(folder + name);
      if (!bytes.ok()) {
        bytes =
            bytes.status().saying(bytes.status().message() +
                                  ". The newest checkpoint needs this file. Bring it "
                                  "back, or remove " +
                                  folder + newest.text() + " to begin with the checkpoint before");
      }
      return bytes;
    };
    auto bytes = read(newest.text());
    RETURN_IF_ERROR(bytes);
    return std::optional(Checkpoint{.name = newest, .bytes = std::move(*bytes), .read = read});
  }

  Status complete(const Checkpoint& checkpoint) override {
    RETURN_IF_ERROR(write_checkpoint_file(path_ + "/" + checkpoint.name.text(), checkpoint.bytes));
    // The one before stays, in case this one gets damaged.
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
  // By number.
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

Result<std::unique_ptr<Checkpoints>> open_checkpoints(const std::string& directory) {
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
  return std::unique_ptr<Checkpoints>(std::move(checkpoints));
}

}  // namespace quorate::stream
