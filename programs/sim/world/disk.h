// SPDX-License-Identifier: Apache-2.0
// DiskImage: the contents of a machine's disk. Disk: the view of one process on it.
//
// The image has two versions of each file and of the directory tree: what a read returns now, and
// what remains after a power cut. They differ by the changes that no completed sync covers. A crash
// decides each of them at random, as env/disk.h permits: kept, lost, torn (a prefix, a suffix, or
// some of its sectors), in any order. The changes of a failed sync are never covered by a later one
// (Linux treats dirty pages that could not be written in the same way).
//
// A crash in the middle of an event is not random but armed. After `n` more operations the image
// freezes in the state that a power cut would leave, every later operation of the process fails,
// and the owner kills the process when the event is over. So sequences of blocking steps (write,
// sync, rename, sync the directory) are interrupted too.
//
// Latency: a file's asynchronous writes complete in order, files are independent of each other;
// blocking calls take no time.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "env/disk.h"
#include "programs/sim/world/world.h"

namespace quorate::sim {

struct DiskModel {
  Duration write_min = Duration::micros(20);
  Duration write_max = Duration::micros(120);
  Duration sync_min = Duration::micros(80);
  Duration sync_max = Duration::micros(600);
  uint64_t bytes_per_second = 500'000'000;
  // The failure rates apply to asynchronous writes and to blocking ones.
  uint32_t write_fails_ppm = 0;
  uint32_t sync_fails_ppm = 0;
  uint32_t read_fails_ppm = 0;
  // The total size of all files; a write that would exceed it fails.
  uint64_t capacity_bytes = 4ull * 1024 * 1024 * 1024;
  // The effect of a crash on an unsynced write: kept, torn, otherwise lost.
  uint32_t crash_keeps_per_mille = 400;
  uint32_t crash_tears_per_mille = 300;
};

struct DiskStats {
  uint64_t syncs = 0;
  uint64_t full = 0;
};

class DiskImage {
 public:
  explicit DiskImage(World& world) : world_(world), prng_(world.fork_prng()) {}

  void set_model(const DiskModel& model) { model_ = model; }
  [[nodiscard]] const DiskModel& model() const { return model_; }
  [[nodiscard]] const DiskStats& stats() const { return stats_; }

  // ---- faults ---------------------------------------------------------------------------------
  // Simulates a power cut: decides every unsynced change at random. No process may be using the
  // image.
  void crash();
  // Only the process dies: its writes stay in the machine's memory, and nothing is lost.
  void process_exit();
  // Freezes the image after so many more operations; see above.
  void arm_freeze(uint64_t operations) { freeze_after_ = operations; }
  [[nodiscard]] bool frozen() const { return frozen_; }
  // Flips one bit in a synced, non-zero part of a file whose path contains `part`. Returns the
  // place, or "" if there is none.
  std::string rot(const std::string& part);
  // Overwrites some bytes of such a file with garbage, except those that its last syncs covered.
  // Only the next write records that the end of the log was synced. So a log that lost more than a
  // bit of its very end cannot tell this from a torn write.
  std::string garble(const std::string& part);
  void wipe();
  // A snapshot of the machine's disk, and its restoration. REQUIRES: no process uses the image.
  using Copy = std::map<std::string, std::optional<std::string>>;  // a directory has no content
  [[nodiscard]] Copy copy() const {
    Copy copy;
    for (const auto& [path, inode] : now_) {
      copy.emplace(path, inode == nullptr ? std::optional<std::string>() : inode->now);
    }
    return copy;
  }
  void put_back(const Copy& copy) {
    wipe();
    for (const auto& [path, content] : copy) {
      InodeRef inode;
      if (content.has_value()) {
        inode = std::make_shared<Inode>();
        inode->now = inode->durable = *content;
        bytes_ += content->size();
      }
      now_.emplace(path, std::move(inode));
    }
    durable_ = now_;
  }

  // ---- views ----------------------------------------------------------------------------------
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  friend class Disk;
  friend class File;

  struct Change {
    uint64_t offset = 0;
    std::string bytes;
    bool truncate = false;  // to `offset`
    uint64_t number = 0;    // of a write under way
  };
  struct Span {
    uint64_t first = 0;
    uint64_t end = 0;
  };
  struct Inode {
    std::string now;
    std::string durable;
    std::vector<Change> unsynced;   // completed, but not covered by a sync
    std::vector<Change> limbo;      // a sync of these has failed
    std::vector<Change> under_way;  // submitted, but not completed
    std::deque<Span> newest;        // what the last syncs covered
  };
  using InodeRef = std::shared_ptr<Inode>;
  enum class NameKind : uint8_t { kCreate, kRename, kRemove, kDirectory };
  struct NameChange {
    NameKind kind;
    std::string source;
    std::string target;  // of a rename
    InodeRef inode;
  };
  // A null inode is a directory.
  using Tree = std::map<std::string, InodeRef>;

  // Counts an operation; false once the image is frozen.
  bool admit();
  [[nodiscard]] Status check(bool sync);
  void resolve_unsynced();
  void resolve_unsynced(Inode& inode);
  void settle_names();
  void settle_change(Inode& inode, const Change& change);
  Status grow(Inode& inode, uint64_t size);
  Status change(Inode& inode, Change change);
  void cover(Inode& inode);
  std::string damage(const std::string& part, size_t bytes);
  [[nodiscard]] bool may_damage(const Inode& inode, Span span) const;
  static void put(std::string& content, const Change& change);
  static void apply(Tree& tree, const NameChange& change);
  void rename_change(NameChange change);

  World& world_;
  Prng prng_;
  DiskModel model_;
  DiskStats stats_;
  Tree now_;
  Tree durable_;
  std::vector<NameChange> names_unsynced_;
  uint64_t writes_begun_ = 0;
  uint64_t bytes_ = 0;
  uint64_t freeze_after_ = 0;
  bool frozen_ = false;
};

class Disk : public env::Disk {
 public:
  Disk(DiskImage& image, LifeId life) : image_(image), life_(life) {}

  [[nodiscard]] Status make_directory(const std::string& path) override;
  [[nodiscard]] Result<std::vector<std::string>> list(const std::string& path) override;
  [[nodiscard]] Result<std::unique_ptr<env::File>> open(const std::string& path,
                                                        env::OpenMode mode) override;
  [[nodiscard]] Status rename(const std::string& source, const std::string& target) override;
  [[nodiscard]] Status remove(const std::string& path) override;
  [[nodiscard]] Status sync_directory(const std::string& path) override;
  void rename_durably(const std::string& source, const std::string& target,
                      RenameDone done) override;

 private:
  DiskImage& image_;
  LifeId life_;
  // Operations in progress find the disk by this token, which is destroyed with the disk.
  std::shared_ptr<int> token_ = std::make_shared<int>(0);
};

}  // namespace quorate::sim
