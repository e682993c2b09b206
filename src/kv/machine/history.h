// SPDX-License-Identifier: Apache-2.0
// ChangeHistory: the recent changes of a group's keys, for watchers that resume from a revision.
//
// The encoded changes are kept in a queue of blocks. When the queue exceeds its size limit, the
// oldest block is dropped. The history is only kept in memory, and is not part of snapshots or of
// the state's digest. So after a replica restores a snapshot, its history is empty, and requests
// for older changes fail with "compacted".
//
// A single large write must not push out changes that an up-to-date watcher has yet to read,
// because that would end the watch. So each command counts as at most kCommandChargeBytesMax bytes
// against the size limit, whatever its real size. A second, hard limit (kBytesMax) bounds the real
// memory. It leaves room for the most that one command can add:
//
//   new values  16 MiB  the size limit of a request
//   old values   1 MiB  kOldValueBytesMax; further old values in the same log entry are omitted
//   key names   40 MiB  a DeleteRange of 10,000 keys with the longest possible names
//
// Only a transaction can add more (up to its redis::WorkBudget), by copying values.
// Its earliest changes are then dropped, and begin() moves past them.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "base/codec.h"
#include "base/limits.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"
#include "state/slab.h"

namespace quorate::kv {

// Tracks how many more bytes of keys and values fit into a page of results. The first item always
// fits, so that a reader always advances. An oversized item is alone in its page, because a page
// must fit into one network frame.
class PageBudget {
 public:
  // A `bytes_max` of 0 selects the largest allowed page.
  explicit PageBudget(uint64_t bytes_max)
      : bytes_max_(effective_limit(bytes_max, limits::kScanBytesMax)) {}
  [[nodiscard]] bool try_reserve(uint64_t bytes) {
    if (used_bytes_ > 0 && used_bytes_ + bytes > bytes_max_) {
      return false;
    }
    used_bytes_ += bytes;
    return true;
  }

 private:
  const uint64_t bytes_max_;
  uint64_t used_bytes_ = 0;
};

class ChangeHistory {
 public:
  // Each command counts as at most this many bytes against the history's size limit. So a large
  // command cannot push out the changes that watchers are about to read.
  static constexpr size_t kCommandChargeBytesMax = limits::kKvHistoryBytesMax / 16;
  // A change normally includes the key's old value. Once the old values in one log entry add up to
  // this size, further ones are omitted, because copying a large old value would take as long as
  // the write itself.
  static constexpr size_t kOldValueBytesMax = 1024 * 1024;
  // The hard limit on the history's real memory use. The normal size limit does not bound memory,
  // because it counts at most kCommandChargeBytesMax bytes per command. The hard limit leaves room
  // for the largest command.
  static constexpr size_t kBytesMax = 6 * limits::kValueBytesMax;

  explicit ChangeHistory(size_t charged_bytes_max = limits::kKvHistoryBytesMax)
      : charged_bytes_max_(charged_bytes_max) {}

  // The sizes of compressed values before compression; 0 if a value is not compressed.
  struct UncompressedSizes {
    uint64_t value = 0;
    uint64_t previous = 0;
  };
  struct Entry {
    KeyspaceId keyspace = {};
    Change change = {};
    UncompressedSizes uncompressed_sizes = {};
    Stamp timestamp = {};            // the timestamp of the command
    Stamp expires = Stamp::never();  // the key's expiry time after a put or a touch
  };
  // Call begin_entry() before applying a log entry, and begin_command() before each command in it.
  // They reset the byte budgets per entry (kOldValueBytesMax) and per command
  // (kCommandChargeBytesMax).
  void begin_entry() { old_value_bytes_left_ = kOldValueBytesMax; }
  void begin_command() { command_bytes_left_ = kCommandChargeBytesMax; }
  // REQUIRES: revisions increase. Gaps are allowed, because key changes and Pub/Sub messages share
  // one sequence of revisions but are stored in separate ChangeHistory objects.
  void append(const Entry& entry);
  // Advances end() past a revision that changed no key, and so has nothing to report to watchers.
  void skip_to(Revision revision) { end_ = revision; }
  // A saved position. If a command is undone, roll_back_to() removes the changes that came after
  // it.
  struct Savepoint {
    Revision end;
    Revision last_stored_revision;
    Stamp last_time;
    size_t bytes;  // the size of the last block
    size_t charged_bytes;
  };
  [[nodiscard]] Savepoint savepoint() const;
  void roll_back_to(const Savepoint& savepoint);
  // Drops everything; the next change has the revision after `revision`.
  void reset(Revision revision);

  // The history contains every change after this revision.
  [[nodiscard]] Revision begin() const { return begin_; }
  // The revision of the last change, or begin() if there is none.
  [[nodiscard]] Revision end() const { return end_; }

  // Adds one page of the changes that match the query to `list`. The next call continues after
  // `list.resume_after`. The views in `list` are valid until the history changes or `decompressed`,
  // which holds the decompressed values, is destroyed. REQUIRES: begin() <= query.after.
  void read(const Changes& query, ChangeList& list, std::deque<std::string>& decompressed) const;

  // Calls `visitor` for every change after the revision `after`, in all keyspaces, until `visitor`
  // returns false. Values are passed as they are stored, so they may be compressed. Returns true if
  // all changes were visited. REQUIRES: begin() <= after.
  bool visit(Revision after, const std::function<bool(Entry& entry)>& visitor) const;
  // Decompresses the new value of an entry, if it is compressed. The entry then points into
  // `decompressed`.
  static void decompress_value(Entry& entry, std::deque<std::string>& decompressed);

  // These load memory into the CPU cache for an upcoming append(). Call prefetch_block() first,
  // because prefetch_end() reads the block to find the end of its bytes.
  void prefetch_block() const {
    if (!blocks_.empty()) {
      prefetch_address(&blocks_.back());
    }
  }
  void prefetch_end() const {
    if (!blocks_.empty()) {
      const std::string_view bytes = blocks_.back().bytes.view();
      prefetch_address(bytes.data() + bytes.size(), kTypicalChangeBytes);
    }
  }

  [[nodiscard]] size_t memory_bytes() const { return bytes_ + blocks_.size() * sizeof(Block); }

 private:
  // A byte buffer whose writer gets a raw pointer to its end. A change has many short fields, and a
  // std::string::append() for each would cost more than writing the field.
  class AppendBuffer {
   public:
    explicit AppendBuffer(size_t capacity)
        : data_(std::make_unique_for_overwrite<char[]>(capacity)), capacity_(capacity) {}
    [[nodiscard]] std::string_view view() const { return {data_.get(), size_}; }
    // begin_append() returns a pointer to the end, with space for `bytes_needed` more bytes. After
    // writing there, pass the new end to end_append().
    [[nodiscard]] char* begin_append(size_t bytes_needed);
    void end_append(const char* end) { size_ = static_cast<size_t>(end - data_.get()); }

   private:
    std::unique_ptr<char[]> data_;
    size_t size_ = 0;
    size_t capacity_;
  };
  struct Block {
    Revision base_revision;  // revision before the block's first change
    Stamp first_time;        // time of the block's first change
    AppendBuffer bytes;
    size_t charged_bytes = 0;
  };
  // The end of a change within its block.
  struct Position {
    Revision revision = {};
    Stamp time = {};
    size_t offset = 0;
  };
  static constexpr size_t kBlockBytes = 64 * 1024;
  static constexpr size_t kTypicalChangeBytes = 192;  // the typical size of an encoded change

  static void write(const Entry& entry, uint64_t skipped_revisions, Stamp previous_time,
                    AppendBuffer& out);
  [[nodiscard]] static Entry read_entry(Reader& reader, Revision previous_revision,
                                        Stamp previous_time);
  void evict_old_blocks();

  const size_t charged_bytes_max_;
  // The last change that visit() has skipped. Without it, a reader that follows the writes would
  // decode its block from the start for every write.
  mutable Position last_seek_;
  std::deque<Block> blocks_;
  size_t bytes_ = 0;
  size_t charged_bytes_ = 0;
  // The remaining byte budgets of the current command (see kCommandChargeBytesMax) and of the
  // current log entry (see kOldValueBytesMax).
  size_t command_bytes_left_ = kCommandChargeBytesMax;
  size_t old_value_bytes_left_ = kOldValueBytesMax;
  Revision begin_;
  Revision end_;
  Revision last_stored_revision_;  // the revision of the last change that was not skipped
  Stamp last_time_;                // the timestamp of the last change
};

}  // namespace quorate::kv
