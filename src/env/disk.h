// SPDX-License-Identifier: Apache-2.0
// Disk: the files below one root directory. All durable storage goes through this interface.
//
// Writes are asynchronous. Callbacks run on the event loop, never inside the call, and in
// submission order per file. A crash may keep, lose or tear any write that no completed sync
// covers, in any order. Synced data survives, except for bit rot. Creating, renaming or removing a
// file is durable only after sync_directory(). When a File or the Disk is destroyed, its pending
// callbacks never run.
//
// open(), list() and make_directory() may fail with Reason::kOutOfDescriptors. That error says
// nothing about the disk or the file, and the call may be repeated. No other call fails this way,
// provided that its directory is the root or has been passed to make_directory().
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/status.h"
#include "base/time.h"

namespace quorate::env {

// The pause before a call that has failed with Reason::kOutOfDescriptors is repeated.
inline constexpr Duration kOpenRetryPause = Duration::millis(20);

enum class SyncMode : uint8_t { kNone, kData };

enum class OpenMode : uint8_t {
  kRead,    // the file must exist
  kWrite,   // the file must exist; it is opened for reading and writing
  kCreate,  // like kWrite, but creates the file if it is missing
};

// A read-only memory mapping of a file. It needs no descriptor, and may outlive its File.
class Mapping {
 public:
  struct Range {
    std::string_view bytes;
    bool has_blocked = false;  // the bytes were not cached, so the call has waited for the disk
  };
  virtual ~Mapping() = default;

  // Brings a range that has been written into the page cache, and returns a view of it. The view is
  // valid until the range is discarded or the mapping is destroyed. This call may block.
  [[nodiscard]] virtual Result<Range> load(uint64_t offset, uint64_t bytes) = 0;
  // Starts to read a range that has been written, and does not wait for it.
  virtual void prefetch(uint64_t /*offset*/, uint64_t /*bytes*/) {}
};

class File {
 public:
  using WriteDone = UniqueFunction<void(Status)>;
  virtual ~File() = default;

  [[nodiscard]] virtual Result<uint64_t> size() = 0;
  // Reads from `offset` until `out` is full or the file ends. Returns the number of bytes read.
  // This call blocks.
  [[nodiscard]] virtual Result<size_t> read(uint64_t offset, std::span<char> out) = 0;
  // Writes the pieces one after the other from `offset`, then syncs if asked. The bytes must stay
  // as they are until `done` has run.
  virtual void write(uint64_t offset, std::vector<std::string_view> pieces, SyncMode sync,
                     WriteDone done) = 0;
  // Returns how long the disk took for the sync of the last completed write(). The callback may run
  // much later if the event loop is busy. Returns nothing if the file does not measure this time.
  [[nodiscard]] virtual std::optional<Duration> last_sync_time() const { return std::nullopt; }
  // write_zeros() preallocates a part of the file by writing zeros, so that later writes need not
  // allocate blocks. It has low priority and is not ordered with other writes. `offset` must be a
  // multiple of kBlockBytes, and `bytes` at most kZeroBytesMax.
  static constexpr size_t kBlockBytes = 4 * 1024;
  static constexpr size_t kZeroBytesMax = 256 * 1024;
  virtual void write_zeros(uint64_t offset, size_t bytes, SyncMode sync, WriteDone done) {
    static const std::string zeros(kZeroBytesMax, '\0');
    write(offset, {std::string_view(zeros).substr(0, bytes)}, sync, std::move(done));
  }
  // Writes whole blocks in the background. Background writes run one at a time, outside the event
  // loop, and bypass the page cache if possible. So they delay neither the loop nor the syncs of
  // other files. They are not ordered with calls of write(). A requested sync applies to the whole
  // file, including data written earlier. `offset` and the size of `bytes` must be multiples of
  // kBlockBytes. `bytes` may be empty.
  virtual void write_background(uint64_t offset, std::string bytes, SyncMode sync, WriteDone done) {
    auto owned_bytes = std::make_unique<const std::string>(std::move(bytes));
    const std::string_view view = *owned_bytes;
    write(offset, {view}, sync,
          [owned_bytes = std::move(owned_bytes), done = std::move(done)](Status status) mutable {
            done(std::move(status));
          });
  }
  // Marks whole blocks as unused, so that their space may eventually be freed. They must not be
  // written again until the file has been closed.
  virtual void discard(uint64_t /*offset*/, uint64_t /*bytes*/) {}
  // Maps the first `bytes` bytes of the file, which need not exist yet.
  [[nodiscard]] virtual Result<std::unique_ptr<Mapping>> map(uint64_t /*bytes*/) {
    return Status(Code::kInvalidArgument, "this file cannot be mapped");
  }
  // These functions block. They are meant for recovery, for preparing log segments and for other
  // rare work.
  [[nodiscard]] virtual Status write_blocking(uint64_t offset, std::string_view bytes) = 0;
  [[nodiscard]] virtual Status sync_blocking() = 0;
  [[nodiscard]] virtual Status truncate(uint64_t size) = 0;
};

class Disk {
 public:
  virtual ~Disk() = default;

  // Paths are relative to the root and use '/'. make_directory() succeeds if the directory exists.
  [[nodiscard]] virtual Status make_directory(const std::string& path) = 0;
  // The names in a directory, sorted.
  [[nodiscard]] virtual Result<std::vector<std::string>> list(const std::string& path) = 0;
  [[nodiscard]] virtual Result<std::unique_ptr<File>> open(const std::string& path,
                                                           OpenMode mode) = 0;
  [[nodiscard]] virtual Status rename(const std::string& source, const std::string& target) = 0;
  [[nodiscard]] virtual Status remove(const std::string& path) = 0;
  [[nodiscard]] virtual Status sync_directory(const std::string& path) = 0;
  // rename_durably() renames a file and syncs the target's directory, in the background. Until
  // `done` runs, the file may have either name, and a crash may leave it with either name.
  using RenameDone = UniqueFunction<void(Status)>;
  virtual void rename_durably(const std::string& source, const std::string& target,
                              RenameDone done) = 0;
};

}  // namespace quorate::env
