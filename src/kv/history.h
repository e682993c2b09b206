// SPDX-License-Identifier: Apache-2.0
// History: the recent changes of a group's keys, for watchers that resume from a revision.
//
// A queue of blocks of encoded changes, limited in bytes; the oldest block is dropped first. It is
// kept in memory and is not part of the state: neither digest nor snapshot contain it. A restored
// replica begins with an empty history at the revision of its snapshot, and answers requests for
// older changes with "compacted".
//
// A reader that has read everything must always find the next command's changes here, however large
// they are, because no write may end a watch. So one command counts for kCommandCountedMax at most,
// and the newest commands stay, whatever their size. The memory is then limited by kBytesMax:
//
//   values    <= 16 MiB   the request that brought them
//   previous  <= 1 MiB    kPreviousBytesMax; further ones of the same entry are left out
//   keys      <= 40 MiB   10,000 that a range deletes, without their values before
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

// The remaining room for keys and values in a page. The first item always fits, however large it
// is, so that a reader always advances. Nothing is added to a large one, because an answer has to
// fit into a frame between nodes.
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
  // The limit of the bytes that one command counts for, so that a certain number of the newest
  // commands always stay.
  static constexpr size_t kCommandCountedMax = limits::kKvHistoryBytesMax / 16;
  // The previous values of the commands of one entry are kept up to this size. To copy a long value
  // once more into fresh memory takes as long as the rest of the command.
  static constexpr size_t kPreviousBytesMax = 1024 * 1024;
  // All that is kept, counted or not: the greatest command fits.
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
    bool begins = false;             // the first change of its command; told by visit()
  };
  // The following changes belong to another entry of the log, or to another command.
  void begin_entry() { previous_left_ = kPreviousBytesMax; }
  void begin_command() {
    countable_left_ = kCommandCountedMax;
    begins_ = true;
  }
  // REQUIRES: revisions grow. They may leave out the changes that this history is not for.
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

  // For a caller that will append soon, in two steps.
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
    // open_end() returns the end, with room for so many more bytes; close_end() sets the new end.
    [[nodiscard]] char* open_end(size_t room);
    void close_end(const char* end) { size_ = static_cast<size_t>(end - data_.get()); }

   private:
    std::unique_ptr<char[]> data_;
    size_t size_ = 0;
    size_t capacity_;
  };
  struct Block {
    Revision before;  // the change before the first of the block
    Stamp begin;      // its time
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
  bool begins_ = true;  // it has changed nothing yet
  Revision begin_;
  Revision end_;
  Stamp last_;  // of the change at end_
};

}  // namespace quorate::kv
