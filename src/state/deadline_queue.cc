// SPDX-License-Identifier: Apache-2.0
#include "state/deadline_queue.h"

#include <bit>
#include <cstring>

#include "base/assert.h"

namespace quorate::state {
namespace {

constexpr uint64_t kSignBit = uint64_t{1} << 63;

}  // namespace

// The timestamp is big-endian with the sign bit flipped, so that keys sort by time.
void DeadlineQueue::encode_key(Stamp at, std::string_view item, std::string& key) {
  const uint64_t word = std::byteswap(static_cast<uint64_t>(at.micros()) ^ kSignBit);
  key.assign(reinterpret_cast<const char*>(&word), sizeof(word));
  key.append(item);
}

Stamp DeadlineQueue::stamp_of(std::string_view key) {
  uint64_t word = 0;
  ASSERT(key.size() >= sizeof(word));
  std::memcpy(&word, key.data(), sizeof(word));
  return Stamp::from_micros(static_cast<int64_t>(std::byteswap(word) ^ kSignBit));
}

void DeadlineQueue::add(Stamp at, std::string_view item) {
  ASSERT(at < Stamp::never() && item.size() <= kItemBytesMax);
  encode_key(at, item, key_);
  order_.insert(entries_.make(key_, {}));
  if (at < next_) {
    next_ = at;
  }
}

void DeadlineQueue::remove(Stamp at, std::string_view item) {
  encode_key(at, item, key_);
  entries_.free(order_.erase(key_));
  if (at == next_) {
    if (empty()) {
      next_ = Stamp::never();
    } else {
      next_ = stamp_of(entries_.key(order_.first().ref()));
    }
  }
}

void DeadlineQueue::clear() {
  order_.clear();
  entries_.clear();
  next_ = Stamp::never();
}

Stamp DeadlineQueue::next() const { return next_; }

std::string_view DeadlineQueue::first_item() const {
  ASSERT(!empty());
  return entries_.key(order_.first().ref()).substr(sizeof(uint64_t));
}

void DeadlineQueue::remove_first() {
  ASSERT(!empty());
  entries_.free(order_.erase(entries_.key(order_.first().ref())));
  if (empty()) {
    next_ = Stamp::never();
  } else {
    next_ = stamp_of(entries_.key(order_.first().ref()));
  }
}

bool DeadlineQueue::contains(Stamp at, std::string_view item) const {
  std::string key;
  encode_key(at, item, key);
  const OrderedIndex::Cursor cursor = order_.at_or_after(key);
  return cursor.valid() && entries_.key(cursor.ref()) == key;
}

}  // namespace quorate::state
