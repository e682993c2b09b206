// SPDX-License-Identifier: Apache-2.0
// History: the recent changes of a group's keys, for watchers that resume from a revision.
//
// A queue of blocks of encoded changes, limited in bytes; the oldest block is dropped first. It is
// kept in memory and is not part of the state: neither digest nor snapshot contain it. A restored
// replica begins with an empty history at the revision of its snapshot, and answers requests for
// older changes with "compacted".
//
// No write may end a watch, so an up-to-date reader must find the next command's changes here,
// however large they are. One command therefore counts as at most kCommandCountedMax bytes, which
// keeps the newest commands. The real memory is limited by kBytesMax, enough for one command:
//
//   values    <= 16 MiB   the size limit of a request
//   previous  <= 1 MiB    kPreviousBytesMax; further previous values of the entry are omitted
//   keys      <= 40 MiB   10,000 keys deleted by a range, without their previous values
//
// Only a transaction can write more, by copying large values or appending to several of them, up to
// limits::kKvWorkBytesMax. Then its first changes are dropped, and begin() shows that.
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
#include "kv/answers.h"
#include "kv/commands.h"
#include "state/slab.h"

namespace quorate::kv {

// The remaining room for keys and values in a page. The first item always fits, so that a reader
// always advances. An oversized item is alone in its page, which must fit into one network frame.
class PageRoom {
 public:
  // 0 means the largest page.
  explicit PageRoom(uint64_t bytes_max) : bytes_max_(bounded(bytes_max, limits::kScanBytesMax)) {}
  [[nodiscard]] bool try_reserve(uint64_t bytes) {
    if (taken_ > 0 && taken_ + bytes > bytes_max_) {
      return false;
    }
    taken_ += bytes;
    return true;
  }

 private:
  const uint64_t bytes_max_;
  uint64_t taken_ = 0;
};

class History {
 public:
  // One command counts as at most this many bytes, so that the newest commands are always kept.
  static constexpr size_t kCommandCountedMax = limits::kKvHistoryBytesMax / 16;
  // Previous values are kept up to this size per log entry. Copying a large value into fresh memory
  // takes as long as the rest of the command.
  static constexpr size_t kPreviousBytesMax = 1024 * 1024;
  // The hard limit on stored bytes, counted or not. The largest command fits.
  static constexpr size_t kBytesMax = 6 * limits::kValueBytesMax;

  explicit History(size_t counted_max = limits::kKvHistoryBytesMax) : counted_max_(counted_max) {}

  // The sizes of compressed values before compression; 0 if a value is not compressed.
  struct Sizes {
    uint64_t value = 0;
    uint64_t previous = 0;
  };
  struct Entry {
    KeyspaceId keyspace = {};
    Change change = {};
    Sizes packed = {};
    Stamp at = {};                   // when it was done
    Stamp expires = Stamp::never();  // of a put or a touch
    bool begins = false;             // first change of its command; set by visit()
  };
  // Mark the start of a log entry, and of a command within it.
  void begin_entry() { previous_left_ = kPreviousBytesMax; }
  void begin_command() {
    countable_left_ = kCommandCountedMax;
    begins_ = true;
  }
  // REQUIRES: revisions increase. Gaps are allowed, for changes that belong to another history.
  void append(const Entry& entry);
  // A position to which the history can return, if a command is undone.
  struct Mark {
    Revision end;
    Stamp last;
    size_t bytes;  // of the last block
    size_t counted;
    bool begins;
  };
  [[nodiscard]] Mark mark() const;
  void return_to(const Mark& mark);
  // Drops everything; the next change has the revision after `revision`.
  void reset(Revision revision);

  // Every change after this revision is here.
  [[nodiscard]] Revision begin() const { return begin_; }
  // The revision of the last change, or begin() if there is none.
  [[nodiscard]] Revision end() const { return end_; }

  // REQUIRES: begin() <= query.after. `list.through` is the position for the next call. The views
  // are valid until the next change, and as long as `unpacked`.
  void read(const Changes& query, ChangeList& list, std::deque<std::string>& unpacked) const;

  // Visits every change after a revision, of all keyspaces, until `see` returns false. Values are
  // as they were stored, perhaps compressed. REQUIRES: begin() <= after.
  void visit(Revision after, const std::function<bool(Entry& entry)>& see) const;
  // Decompresses the values of an entry; the result is valid as long as `unpacked`.
  static void open(Entry& entry, std::deque<std::string>& unpacked);

  // Prefetch for an upcoming append(): first the last block, then the end of its bytes.
  void prefetch_block() const {
    if (!blocks_.empty()) {
      fetch_ahead(&blocks_.back());
    }
  }
  void prefetch_end() const {
    if (!blocks_.empty()) {
      const std::string_view bytes = blocks_.back().bytes.view();
      fetch_ahead(bytes.data() + bytes.size(), kUsualBytes);
    }
  }

  [[nodiscard]] size_t memory_bytes() const { return bytes_ + blocks_.size() * sizeof(Block); }

 private:
  // A string whose end is written in place: an entry has many short fields, and each append to a
  // std::string costs more than writing a field.
  class Bytes {
   public:
    explicit Bytes(size_t capacity)
        : data_(std::make_unique_for_overwrite<char[]>(capacity)), capacity_(capacity) {}
    [[nodiscard]] std::string_view view() const { return {data_.get(), size_}; }
    // open_end() returns the end, with space for `room` more bytes; close_end() sets the new end.
    [[nodiscard]] char* open_end(size_t room);
    void close_end(const char* end) { size_ = static_cast<size_t>(end - data_.get()); }

   private:
    std::unique_ptr<char[]> data_;
    size_t size_ = 0;
    size_t capacity_;
  };
  struct Block {
    Revision before;  // revision before the block's first change
    Stamp begin;      // time of the block's first change
    Bytes bytes;
    size_t counted = 0;
  };
  static constexpr size_t kBlockBytes = 64 * 1024;
  static constexpr size_t kUsualBytes = 192;  // of an entry

  static void write(const Entry& entry, bool begins, uint64_t skipped, Stamp before, Bytes& out);
  [[nodiscard]] static Entry read_one(Reader& reader, Revision last, Stamp before);
  void make_room();

  const size_t counted_max_;
  std::deque<Block> blocks_;
  size_t bytes_ = 0;
  size_t counted_ = 0;
  // The bytes that the current command may still add to the counted ones, and to the previous
  // values.
  size_t countable_left_ = kCommandCountedMax;
  size_t previous_left_ = kPreviousBytesMax;
  bool begins_ = true;  // the current command has no change yet
  Revision begin_;
  Revision end_;
  Stamp last_;  // of the change at end_
};

}  // namespace quorate::kv
