// SPDX-License-Identifier: Apache-2.0
// SnapshotStore: snapshots of groups as checksummed files, written and received in chunks.
//
// A snapshot is written under a temporary name, synced and renamed. It is valid only once the
// directory is synced too. Each block and the whole body have a CRC32C. A partly received snapshot
// survives a restart, and its transfer resumes where it stopped.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "env/disk.h"

namespace quorate::wal {

struct SnapshotInfo {
  GroupId group;
  Index index;
  Term term;
  std::string header;  // opaque; the node stores the group's Raft configuration here
  uint64_t bytes = 0;  // the size of the body
  uint32_t crc = 0;    // the checksum of the body; 0 if unknown
};

// Writes one snapshot. If the writer is destroyed before finish(), the partial file is removed.
class SnapshotWriter {
 public:
  using Done = UniqueFunction<void(Status)>;
  virtual ~SnapshotWriter() = default;
  // Appends a chunk, which is copied. The next call must wait until `done` has run.
  virtual void write(std::string_view chunk, Done done) = 0;
  // Syncs the snapshot and adds it to the store, so that newest() can return it.
  virtual void finish(Done done) = 0;
};

class SnapshotReader {
 public:
  virtual ~SnapshotReader() = default;
  [[nodiscard]] virtual const SnapshotInfo& info() const = 0;
  // Returns verified bytes of the body from `offset` on; empty at the end.
  [[nodiscard]] virtual Result<std::string> read(uint64_t offset, size_t bytes_max) = 0;
};

class SnapshotStore {
 public:
  virtual ~SnapshotStore() = default;
  [[nodiscard]] static Result<std::unique_ptr<SnapshotStore>> open(env::Disk& disk,
                                                                   const std::string& directory);
  // Returns one message for each damaged file that open() found.
  [[nodiscard]] virtual const std::vector<std::string>& messages() const = 0;
  // Returns, for each group, the newest snapshot that is complete and has valid checksums.
  [[nodiscard]] virtual std::vector<SnapshotInfo> list() const = 0;
  [[nodiscard]] virtual Result<std::unique_ptr<SnapshotReader>> newest(GroupId group) = 0;
  [[nodiscard]] virtual Result<std::unique_ptr<SnapshotWriter>> create(SnapshotInfo info) = 0;

  // These functions store a snapshot that arrives from another node.
  // - Pieces must be passed in order, each after the previous `done`. Offset 0 starts over.
  // - received_bytes() returns the offset at which an interrupted transfer can resume.
  // - `done` may run within the call. It never runs if the group is removed or the transfer starts
  //   over.
  // - If `info` has `bytes` and `crc`, the finished file must match them. This catches a transfer
  //   that mixed pieces from two replicas, whose snapshots of the same index may differ.
  using Done = UniqueFunction<void(Status)>;
  [[nodiscard]] virtual uint64_t received_bytes(GroupId group, Index index, Term term) const = 0;
  virtual void receive(const SnapshotInfo& info, uint64_t offset, std::string_view bytes,
                       Done done) = 0;
  virtual void receive_finish(const SnapshotInfo& info, Done done) = 0;

  // Removes the group's snapshots, complete or partly received, that are older than its newest
  // snapshot. A file is only removed once no reader uses it.
  virtual void prune(GroupId group) = 0;
  virtual void remove_group(GroupId group) = 0;
};

// The format of a snapshot file. See docs/formats/snapshot.md.
//
//   | head (40 bytes) | SnapshotInfo::header | block | ... | shorter block | footer (32 bytes) |
//
// A block is a checksum and up to 64 KiB of the body, so any offset can be located without an index
// and verified on its own. A block's checksum is seeded with the snapshot's identity and the
// block's number.

inline constexpr size_t kBlockBytes = 64 * 1024;
inline constexpr size_t kBlockHeadBytes = 4;
inline constexpr size_t kSnapshotHeadBytes = 40;
inline constexpr size_t kSnapshotFooterBytes = 32;

// Computes the file offsets of the blocks and the footer from the size of SnapshotInfo::header.
struct SnapshotLayout {
  uint64_t header_bytes = 0;
  [[nodiscard]] uint64_t block_offset(uint64_t block) const {
    return kSnapshotHeadBytes + header_bytes + block * (kBlockHeadBytes + kBlockBytes);
  }
  [[nodiscard]] static uint64_t blocks_of(uint64_t body_bytes) {
    return (body_bytes + kBlockBytes - 1) / kBlockBytes;
  }
  [[nodiscard]] uint64_t footer_offset(uint64_t body_bytes) const {
    return kSnapshotHeadBytes + header_bytes + body_bytes + blocks_of(body_bytes) * kBlockHeadBytes;
  }
};

// Returns the seed for the checksums of this snapshot's blocks and footer. It depends on the group,
// index and term, so a block of another snapshot fails the check.
[[nodiscard]] uint32_t checksum_seed(const SnapshotInfo& info);
[[nodiscard]] std::string encode_snapshot_head(const SnapshotInfo& info);
void encode_block(std::string_view body, uint64_t block, uint32_t seed, std::string& out);
[[nodiscard]] bool is_block_intact(std::string_view framed, uint64_t block, uint32_t seed);
// `body_crc` is the checksum of the whole body.
[[nodiscard]] std::string encode_snapshot_footer(const SnapshotInfo& info, uint32_t body_crc);

// Reads the header of a snapshot file. `bytes` is 0 in the result, because the size of the body is
// stored only in the footer.
[[nodiscard]] Result<SnapshotInfo> read_snapshot_head(env::File& file);
// The length and checksum of the intact beginning of a partly received snapshot. The length is a
// multiple of the block size.
struct ValidPrefix {
  uint64_t bytes = 0;
  uint32_t crc = 0;
};
[[nodiscard]] Result<ValidPrefix> read_valid_prefix(env::File& file, const SnapshotInfo& info);
// Reads and verifies all of a finished file.
[[nodiscard]] Result<SnapshotInfo> verify_snapshot(env::File& file);
// Returns verified bytes of the body from `offset` on.
[[nodiscard]] Result<std::string> read_body(env::File& file, const SnapshotInfo& info,
                                            uint64_t offset, size_t bytes_max);

// Writes the file of a snapshot that is being taken or received, and splits the body into
// checksummed blocks. Writes run in the background, so that they do not block the event loop. The
// file is synced periodically, because one large sync would delay the WAL syncs that clients await.
class SnapshotBlockWriter {
 public:
  using Done = UniqueFunction<void(Status)>;
  // Says what happens to trailing bytes that do not yet fill a disk block. They always stay in
  // memory. With kInFile they are also written to the file at once, so that a transfer loses as
  // little as possible in a crash.
  enum class TailPolicy : uint8_t { kInMemory, kInFile };

  SnapshotBlockWriter(SnapshotInfo info, std::unique_ptr<env::File> file, TailPolicy tail_policy)
      : info_(std::move(info)),
        file_(std::move(file)),
        seed_(checksum_seed(info_)),
        tail_policy_(tail_policy),
        pending_(encode_snapshot_head(info_)) {}
  SnapshotBlockWriter(const SnapshotBlockWriter&) = delete;
  SnapshotBlockWriter& operator=(const SnapshotBlockWriter&) = delete;

  // Resumes writing a file that a crash left incomplete, after its intact part `valid_prefix`.
  [[nodiscard]] Status resume(const ValidPrefix& valid_prefix);

  // Appends bytes to the body. The next call must wait for `done`, which may destroy this object.
  // After a failure all further calls fail, because a file with a gap must not be finished.
  void add(std::string_view body, Done done);
  // Writes the buffered bytes and the footer, and syncs the whole file.
  void finish(Done done);

  // The fields `bytes` and `crc` of the result are only valid after finish().
  [[nodiscard]] const SnapshotInfo& info() const { return info_; }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }  // the size of the body so far
  [[nodiscard]] uint32_t crc() const { return crc_; }      // the checksum of the body so far

 private:
  void append_to_blocks(std::string_view body);
  void end_block();
  void write_background(std::string blocks, env::SyncMode sync, Done done);

  SnapshotInfo info_;
  std::unique_ptr<env::File> file_;
  const uint32_t seed_;
  const TailPolicy tail_policy_;
  uint64_t bytes_ = 0;
  uint32_t crc_ = 0;
  uint64_t block_ = 0;
  std::string current_block_;  // the incomplete current block
  // Encoded bytes that wait to be written until they fill a whole disk block.
  std::string pending_;
  uint64_t file_offset_ = 0;  // file offset of pending_
  uint64_t unsynced_bytes_ = 0;
  Status error_;
};

}  // namespace quorate::wal
