// SPDX-License-Identifier: Apache-2.0
// DeadlineQueue: a queue of deadlines, such as TTLs, that scales to millions of items.
//
// It is an ordered index of (timestamp, item). A timing wheel would be cheaper per item, but it
// moves whole slots at once, so a million keys with the same TTL would stall the loop. Its order
// within a slot is also the insertion order, which a replica restored from a snapshot does not
// know. The order here depends only on the content, so the command "expire at most n items up to T"
// has the same effect on every replica.
//
// A DeadlineQueue is not stored in snapshots. Its state machine rebuilds it from the table on
// restore.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/time.h"
#include "state/ordered_index.h"
#include "state/slab.h"

namespace quorate::state {

class DeadlineQueue {
 public:
  static constexpr size_t kItemBytesMax = SlabEntries::kKeyBytesMax - sizeof(uint64_t);

  DeadlineQueue() : order_(entries_) {}

  // REQUIRES: !contains(at, item) and at < Stamp::never().
  void add(Stamp at, std::string_view item);
  // REQUIRES: contains(at, item).
  void remove(Stamp at, std::string_view item);
  void clear();
  // compact() defragments the memory, and wants_compaction() says whether that is worthwhile. See
  // Slab::compact().
  [[nodiscard]] bool wants_compaction() const { return entries_.wants_compaction(); }
  void compact() {
    entries_.compact([this](Ref from, Ref to) { order_.replace(from, to); });
  }

  // Returns the earliest deadline, or Stamp::never() if the queue is empty.
  [[nodiscard]] Stamp next() const;
  // Returns the item with the earliest deadline. The view is valid until the queue changes.
  // REQUIRES: !empty().
  [[nodiscard]] std::string_view first_item() const;
  void remove_first();
  // Returns the item with this zero-based rank. REQUIRES: rank < size().
  [[nodiscard]] std::string_view item_at(size_t rank) const {
    return entries_.key(order_.at_rank(rank).ref()).substr(sizeof(uint64_t));
  }
  // Calls visit(deadline, item) for each item with a deadline up to `through`, earliest first, and
  // stops if `visit` returns false. Returns the deadline of the item at which the walk stopped, or
  // Stamp::never() if it reached the end of the queue.
  template <class Visit>
  Stamp for_each_due(Stamp through, Visit&& visit) const {
    for (OrderedIndex::Cursor cursor = order_.first(); cursor.valid(); cursor.next()) {
      const std::string_view key = entries_.key(cursor.ref());
      const Stamp at = stamp_of(key);
      if (at > through || !visit(at, key.substr(sizeof(uint64_t)))) {
        return at;
      }
    }
    return Stamp::never();
  }

  [[nodiscard]] bool contains(Stamp at, std::string_view item) const;
  [[nodiscard]] size_t size() const { return order_.size(); }
  [[nodiscard]] bool empty() const { return size() == 0; }
  [[nodiscard]] size_t memory_bytes() const {
    return entries_.memory_bytes() + order_.memory_bytes();
  }
  // See Table::used_bytes().
  [[nodiscard]] size_t used_bytes() const { return memory_bytes() - entries_.unused_bytes(); }
  void check_invariants() const {
    entries_.check_invariants();
    order_.check_invariants();
  }

 private:
  static void encode_key(Stamp at, std::string_view item, std::string& key);
  [[nodiscard]] static Stamp stamp_of(std::string_view key);

  SlabEntries entries_;
  OrderedIndex order_;
  std::string key_;              // scratch buffer
  Stamp next_ = Stamp::never();  // the earliest deadline; cached, because the event loop polls it
};

}  // namespace quorate::state
