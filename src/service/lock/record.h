// SPDX-License-Identifier: Apache-2.0
// The encoding of the records in the lock machine's table.
//
//   key of an owner = (domain number * 2) varint, owner
//   owner           = number varint, lease varint, lease end stamp, flags u8,
//                     [force_released_count varint], wait state u8, [kind u8, ticket varint,
//                     [first_ticket varint], token varint, since stamp, deadline stamp, items or
//                     the cycle of a deadlock]
//   flags           = 1: transient, 2: `force_released_count` is present
//   kind            = 1: an upgrade, 2: the request was repeated, and `first_ticket` is present
//   item            = name bytes, mode u8, permits varint, limit varint
//   key of a hold   = (domain number * 2 + 1) varint, owner bytes, name
//   hold            = mode u8, count varint, token varint, since stamp, limit varint
//
// A hold records that an owner holds a lock, and an item is a lock that the owner waits for.
// `force_released_count` counts the owner's force-released locks. `first_ticket` is the ticket
// (sequence number) of the request that began the wait. A transient owner is removed when it
// releases its last lock.
//
// Varints are prefix-free, so the owners of a domain are adjacent and sort before its holds. A
// snapshot reader therefore sees each owner before its holds. Items are present only while the
// owner waits.
#pragma once

#include <cstdint>
#include <cstring>
#include <string>
#include <string_view>
#include <vector>

#include "base/assert.h"
#include "base/limits.h"
#include "service/lock/lock_table.h"
#include "verb/fields.h"

namespace quorate::service::lock {

// A table key in a fixed buffer. Each command builds several keys, so this avoids allocations.
class TableKey {
 public:
  TableKey(DomainId domain, std::string_view owner) {
    append_varint(uint64_t{domain.value()} << 1);
    append_raw(owner);
  }
  // Builds the key of the record which says that `owner` holds the lock `name`.
  TableKey(DomainId domain, std::string_view owner, std::string_view name) {
    append_varint(uint64_t{domain.value()} << 1 | 1);
    append_varint(owner.size());
    append_raw(owner);
    append_raw(name);
  }

  [[nodiscard]] std::string_view view() const { return {bytes_ + 1, size_ - 1}; }
  // Returns the name of the owner's timer in the timer queue (DeadlineQueue). The name is this key,
  // prefixed with the byte `kind`, which tells a lease expiry from a wait deadline.
  [[nodiscard]] std::string_view timer_key(char kind) {
    bytes_[0] = kind;
    return {bytes_, size_};
  }

 private:
  static constexpr size_t kVarintBytesMax = 5;
  void append_varint(uint64_t value) {
    for (; value >= 0x80; value >>= 7) {
      bytes_[size_++] = static_cast<char>(value | 0x80);
    }
    bytes_[size_++] = static_cast<char>(value);
  }
  void append_raw(std::string_view name) {
    ASSERT(name.size() <= sizeof(bytes_) - size_);
    std::memcpy(bytes_ + size_, name.data(), name.size());
    size_ += name.size();
  }

  size_t size_ = 1;
  char bytes_[1 + 2 * kVarintBytesMax + limits::kNameBytesMax + limits::kLockNameBytesMax];
};

// Returns the name under which the leader tracks the owner's heartbeats.
[[nodiscard]] inline std::string heartbeat_key_of(const OwnerRef& owner) {
  return std::string(TableKey(owner.domain, owner.owner).view());
}

struct ParsedTableKey {
  DomainId domain = {};
  bool is_hold = false;
  std::string_view owner = {};
  std::string_view name = {};  // set only for a hold
};

struct WaitItemRecord {
  std::string_view name = {};
  Mode mode = Mode::kShared;
  uint64_t permits = 0;
  uint64_t limit = 0;
};

struct OwnerRecord {
  OwnerIncarnation incarnation = {};
  Duration lease = {};
  Stamp lease_end = {};
  bool is_transient = false;
  uint64_t force_released_count = 0;
  Wait wait = {};  // `wait.items` is empty; `items` below names the locks instead
  std::vector<WaitItemRecord> items = {};
};

struct HoldRecord {
  Mode mode = Mode::kShared;
  uint64_t count = 0;
  Token token = {};
  Stamp since = {};
  uint64_t limit = 0;
};

// Both functions append to `record`.
void encode_owner(const Owner& owner, std::string& record);
void encode_hold(const Lock& lock, const Hold& hold, std::string& record);

// These functions parse untrusted snapshot data. They return false if it is malformed.
[[nodiscard]] bool parse_key(std::string_view key, ParsedTableKey& parsed_key);
[[nodiscard]] bool parse_owner(std::string_view record, OwnerRecord& owner);
[[nodiscard]] bool parse_hold(std::string_view record, HoldRecord& hold);

}  // namespace quorate::service::lock
