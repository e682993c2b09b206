// SPDX-License-Identifier: Apache-2.0
// DiskImage: the contents of a simulated machine's disk. Disk: the env::Disk through which one
// process accesses that image.
//
// The image has two versions of each file and of the directory tree: what a read returns now, and
// what remains after a power cut. The difference between them is the unsynced changes. In a crash,
// each such change is randomly kept, lost or torn (only a prefix, a suffix or some sectors
// survive), in any order, as env/disk.h permits. If a sync fails, no later sync makes its changes
// durable. Linux treats dirty pages in the same way after a failed writeback.
//
// schedule_power_cut(n) schedules a crash in the middle of a simulator event (one callback). After
// n more disk operations the image freezes in the state that a power cut would leave. Every later
// operation of the process fails, and the Cluster kills the process when the event is over. In this
// way, sequences of blocking steps (write, sync, rename, sync the directory) can be interrupted
// too.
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

#include "base/lifetime.h"
#include "env/disk.h"
#include "programs/sim/world/world.h"

namespace quorate::sim {

struct DiskParameters {
  Duration write_min = Duration::micros(20);
  Duration write_max = Duration::micros(120);
  Duration sync_min = Duration::micros(80);
  Duration sync_max = Duration::micros(600);
  uint64_t bytes_per_second = 500'000'000;
  // Failure rates in parts per million. They apply to both asynchronous and blocking operations.
  uint32_t write_fails_ppm = 0;
  uint32_t sync_fails_ppm = 0;
  uint32_t read_fails_ppm = 0;
  uint32_t out_of_descriptors_ppm = 0;  // for the calls that need a new file descriptor
  // The maximum total size of all files. A write that would exceed it fails.
  uint64_t capacity_bytes = 4ull * 1024 * 1024 * 1024;
  // The probabilities, in thousandths, that an unsynced write survives a crash intact or torn. In
  // the remaining cases the write is lost.
  uint32_t crash_keeps_per_mille = 400;
  uint32_t crash_tears_per_mille = 300;
};

struct DiskStats {
  uint64_t syncs = 0;
  uint64_t disk_full_errors = 0;
};

class DiskImage {
 public:
  explicit DiskImage(World& world) : world_(world), prng_(world.fork_prng()) {}

  void set_parameters(const DiskParameters& parameters) { parameters_ = parameters; }
  [[nodiscard]] const DiskParameters& parameters() const { return parameters_; }
  [[nodiscard]] const DiskStats& stats() const { return stats_; }

  // ---- faults -----------------------------------------------------------------------------------
  // Simulates a power cut: each unsynced change is kept, torn or lost at random. No process may be
  // using the image.
  void crash();
  // Simulates a process crash while the machine keeps running. Completed writes stay in the page
  // cache and are not lost.
  void process_exit();
  // Schedules a power cut at the given number of disk operations from now. Zero cancels it.
  void schedule_power_cut(uint64_t operations) { operations_until_power_cut_ = operations; }
  [[nodiscard]] bool frozen() const { return frozen_; }
  // Flips one bit in a synced, non-zero byte of a file whose path contains `path_fragment`. Returns
  // "path@offset", or "" if it found no such byte.
  std::string flip_bit(const std::string& path_fragment);
  // Like flip_bit(), but overwrites several bytes with garbage. It spares the most recently synced
  // writes, because recovery would mistake damage there for a torn write: the WAL records that a
  // sync has completed only with its next write.
  std::string overwrite_with_garbage(const std::string& path_fragment);
  void wipe();
  // copy() saves the contents of the machine's disk, and restore() restores them. REQUIRES: no
  // process uses the image.
  using Copy = std::map<std::string, std::optional<std::string>>;  // a directory has no content
  [[nodiscard]] Copy copy() const {
    Copy copy;
    for (const auto& [path, inode] : visible_) {
      copy.emplace(path, inode == nullptr ? std::optional<std::string>() : inode->visible);
    }
    return copy;
  }
  void restore(const Copy& copy) {
    wipe();
    for (const auto& [path, content] : copy) {
      InodeRef inode;
      if (content.has_value()) {
        inode = std::make_shared<Inode>();
        inode->visible = inode->durable = *content;
        bytes_ += content->size();
      }
      visible_.emplace(path, std::move(inode));
    }
    durable_ = visible_;
  }

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  friend class Disk;
  friend class File;

  struct UnsyncedChange {
    uint64_t offset = 0;
    std::string bytes;
    bool truncate = false;  // the change truncates the file to `offset`
    uint64_t number = 0;    // identifies an asynchronous write in progress
  };
  struct ByteRange {
    uint64_t first = 0;
    uint64_t end = 0;
  };
  struct Inode {
    std::string visible;
    std::string durable;
    std::vector<UnsyncedChange> unsynced;     // completed, but not covered by a sync
    std::vector<UnsyncedChange> sync_failed;  // their sync failed; no later sync makes them durable
    std::vector<UnsyncedChange> in_flight;    // submitted, but not completed
    std::deque<ByteRange> recently_synced;    // the byte ranges of the most recently synced writes
  };
  using InodeRef = std::shared_ptr<Inode>;
  enum class DirectoryOpKind : uint8_t { kCreate, kRename, kRemove, kMakeDirectory };
  struct DirectoryOp {
    DirectoryOpKind kind;
    std::string source;
    std::string target;  // of a rename
    InodeRef inode;
  };
  // A null inode is a directory.
  using Tree = std::map<std::string, InodeRef>;

  // Called before each disk operation. Counts down to a scheduled power cut, and returns false once
  // it has happened.
  bool begin_operation();
  [[nodiscard]] Status maybe_inject_io_error(bool sync);
  [[nodiscard]] Status maybe_inject_fd_exhaustion();
  void keep_or_lose_unsynced();
  void keep_or_lose_unsynced(Inode& inode);
  void keep_or_lose_directory_ops();
  void keep_tear_or_lose(Inode& inode, const UnsyncedChange& change);
  Status grow(Inode& inode, uint64_t size);
  Status add_unsynced_change(Inode& inode, UnsyncedChange change);
  void make_durable(Inode& inode);
  std::string damage(const std::string& path_fragment, size_t bytes);
  [[nodiscard]] bool may_damage(const Inode& inode, ByteRange span) const;
  static void apply_to_content(std::string& content, const UnsyncedChange& change);
  static void apply(Tree& tree, const DirectoryOp& change);
  void add_directory_op(DirectoryOp change);

  World& world_;
  Prng prng_;
  DiskParameters parameters_;
  DiskStats stats_;
  Tree visible_;
  Tree durable_;
  std::vector<DirectoryOp> unsynced_directory_ops_;
  uint64_t writes_begun_ = 0;
  uint64_t bytes_ = 0;
  uint64_t operations_until_power_cut_ = 0;
  bool frozen_ = false;
};

class Disk : public env::Disk {
 public:
  Disk(DiskImage& image, IncarnationId incarnation) : image_(image), incarnation_(incarnation) {}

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
  IncarnationId incarnation_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::sim
