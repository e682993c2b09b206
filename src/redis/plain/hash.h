// SPDX-License-Identifier: Apache-2.0
// Hash: a Redis hash. A small hash stores its fields in the key's own value, in insertion order.
// Once it grows too large, each field becomes a table record (a row). It is never converted back.
//
// In both encodings, a field with a TTL has two more rows (times are milliseconds, big-endian):
//
//   kFieldTtlTag, field -> expiry time u64
//   kExpiryOrderTag, expiry time u64, field -> empty
//
// An expired field is treated as missing, but it is stored, and counted in Collection::count, until
// remove_expired() erases it. The leader proposes that removal once the earliest expiry time of any
// field (Collection::field_expiry) has passed.
#pragma once

#include <string_view>
#include <vector>

#include "redis/member_collection.h"
#include "redis/plain/parts.h"

namespace quorate::redis::plain {

class Hash : public Collection {
 public:
  enum class FieldTtlPolicy : uint8_t { kRemove, kKeep };

  Hash(Call& call, std::string_view name);

  // put() returns true if the field is new, and erase() returns true if the field existed.
  bool put(std::string_view name, std::string_view value,
           FieldTtlPolicy ttl = FieldTtlPolicy::kRemove);
  bool erase(std::string_view name);
  // Sets the expiry time of a field; Stamp::never() removes its TTL. REQUIRES: the field exists,
  // and the time is in the future and a multiple of one millisecond.
  void set_expiry(std::string_view name, Stamp expiry);
  // Erases expired fields, the earliest first, up to a limit. Returns false if there are none.
  bool remove_expired();

  // The string_views that the functions below provide are valid until the next change.
  [[nodiscard]] OptionalValue find(std::string_view name);
  void for_each(const MemberReplyCallback& visit);
  // Visits the field at this zero-based position, not counting expired fields. REQUIRES: rank <
  // size(), and the hash has not changed since the first call of visit_at().
  void visit_at(uint64_t rank, const MemberReplyCallback& visit);
  // The number of fields that have not expired.
  [[nodiscard]] uint64_t size();
  // Returns never() if the field has no TTL, or does not exist.
  [[nodiscard]] Stamp expiry_of(std::string_view name);
  [[nodiscard]] bool has_expired(std::string_view name) {
    return has_expired_fields() && expiry_of(name) <= call().now();
  }
  [[nodiscard]] bool is_small() const { return is_small_; }

 private:
  // A field of a small hash, with the byte range that it occupies in Collection::header_payload. If
  // the field does not exist, the range is empty and lies at the end, where a new field is
  // appended.
  struct Field {
    OptionalValue value;
    size_t offset;
    size_t size;
  };
  [[nodiscard]] Field locate(std::string_view name) const;
  [[nodiscard]] bool has_expired_fields() const { return field_expiry <= call().now(); }
  // These three work on all stored fields, including those that have expired but are not yet
  // removed.
  bool put_stored(std::string_view name, std::string_view value);
  bool erase_stored(std::string_view name);
  void for_each_stored(const MemberReplyCallback& visit);
  void find_expired_positions();
  void encode_header_payload() override;

  bool is_small_;
  bool has_changed_ttls_ = false;
  // visit_at() must skip the expired fields that are still stored. For each of them, this has the
  // number of live fields before it, in ascending order.
  std::vector<uint64_t> expired_positions_;
};

}  // namespace quorate::redis::plain
