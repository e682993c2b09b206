// SPDX-License-Identifier: Apache-2.0
// Disk: the files below one directory of this machine.
//
// Every path is resolved relative to the root directory; an absolute path or one with ".." is
// refused. The path of the root itself is "". While a process uses the directory, it locks a file
// named "lock" in it, because two processes on one data directory would destroy each other's log.
// The lock is taken with flock(), so the kernel releases it if the process is killed. list() does
// not show the file.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "env/disk.h"
#include "os/file.h"
#include "os/loop.h"

namespace quorate::os {

class Disk final : public env::Disk {
 public:
  enum class EngineKind : uint8_t {
    kBlocking,  // every sync blocks the loop
    kUring,     // syncs use io_uring, unless they are expected to be short
    kUringAll,  // every sync uses io_uring
  };

  struct Options {
    // How writes are submitted. Falls back to kBlocking if the kernel forbids io_uring.
    // docs/decisions/disk.md compares the engines.
    EngineKind engine = EngineKind::kUring;
  };

  // Creates the directory `root` if it is missing. Fails with kUnavailable if another process has
  // locked the directory.
  [[nodiscard]] static Result<std::unique_ptr<Disk>> open(Loop& loop, const std::string& root,
                                                          Options options);
  [[nodiscard]] static Result<std::unique_ptr<Disk>> open(Loop& loop, const std::string& root) {
    return open(loop, root, Options{});
  }
  ~Disk() override;

  [[nodiscard]] Status make_directory(const std::string& path) override;
  [[nodiscard]] Result<std::vector<std::string>> list(const std::string& path) override;
  [[nodiscard]] Result<std::unique_ptr<env::File>> open(const std::string& path,
                                                        env::OpenMode mode) override;
  [[nodiscard]] Status rename(const std::string& source, const std::string& target) override;
  // Removes the name at once; the space of a large file is freed later, in pieces.
  [[nodiscard]] Status remove(const std::string& path) override;
  [[nodiscard]] Status sync_directory(const std::string& path) override;
  void rename_durably(const std::string& source, const std::string& target,
                      RenameDone done) override;

  // The engine in use. It differs from the requested one if the kernel forbids io_uring.
  [[nodiscard]] EngineKind engine() const { return kind_; }
  [[nodiscard]] const IoEngine::Counters& counters() const { return engine_->counters(); }

 private:
  // A large unlinked file. Its space is freed gradually, so as not to stall the disk.
  struct UnlinkedFile {
    int descriptor;
    uint64_t size;
  };

  Disk(Loop& loop, int root, int lock);
  // Freeing a large file at once would stall the disk. This truncates the oldest removed file by
  // one more piece, and schedules the next call after a pause.
  void reclaim_space();
  // Returns the descriptor that is kept open for a directory, or -1 if there is none.
  [[nodiscard]] int cached_directory_fd(const std::string& directory) const;

  Loop& loop_;
  const int root_fd_;
  const int lock_fd_;
  // The directories of make_directory() stay open, so that they can be synced while the process has
  // no free descriptor. Otherwise a rename could succeed and then not be made durable.
  std::map<std::string, int> directories_;
  EngineKind kind_ = EngineKind::kBlocking;
  std::shared_ptr<IoEngine> engine_;
  std::shared_ptr<BackgroundThread> background_thread_;
  std::deque<UnlinkedFile> unlinked_files_;
  bool is_reclaiming_ = false;  // reclaim_space() is running or scheduled
  env::TimerId reclaim_timer_ = env::TimerId::kNone;
};

}  // namespace quorate::os
