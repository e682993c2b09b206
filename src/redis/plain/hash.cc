// SPDX-License-Identifier: Apache-2.0
#include "redis/plain/hash.h"

#include <algorithm>
#include <utility>

#include "base/codec.h"

namespace quorate::redis::plain {
namespace {

// The limits of a small hash, which is stored in a single value. Each change rewrites that whole
// value, so a larger hash is converted to one table record (a row) per field.
constexpr uint64_t kSmallFieldsMax = 128;
constexpr size_t kSmallBytesMax = 4 * 1024;
// The maximum number of fields and bytes that one call of remove_expired() erases. These limits
// keep the command far below its budget for work and memory.
constexpr size_t kExpiredFieldsMax = 1'000;
constexpr uint64_t kExpiredBytesMax = 4 * 1024 * 1024;

std::string encode_time(Stamp time) {
  std::string bytes;
  append_big_endian(static_cast<uint64_t>(time.millis()), bytes);
  return bytes;
}

Stamp decode_time(std::string_view bytes) {
  return Stamp::from_millis(static_cast<int64_t>(read_big_endian(bytes)));
}

}  // namespace

Hash::Hash(Call& call, std::string_view name)
    : Collection(call, name, Type::kHash), is_small_(count == 0 || !header_payload.empty()) {}

Hash::Field Hash::locate(std::string_view name) const {
  call().maybe_yield(1 + count / 16);
  for (Reader reader(header_payload); reader.ok() && reader.remaining() > 0;) {
    const size_t remaining_before = reader.remaining();
    const bool is_match = reader.bytes() == name;
    const std::string_view value = reader.bytes();
    if (is_match) {
      return {value, header_payload.size() - remaining_before,
              remaining_before - reader.remaining()};
    }
  }
  return {{}, header_payload.size(), 0};
}

OptionalValue Hash::find(std::string_view name) {
  if (has_expired(name)) {
    return std::nullopt;
  }
  const OptionalValue value =
      is_small_ ? locate(name).value : rows(kMemberTag).find(member_row(name));
  call().maybe_yield_for_bytes(value.value_or("").size());
  return value;
}

bool Hash::put(std::string_view name, std::string_view value, FieldTtlPolicy ttl) {
  const bool had_expired = has_expired(name);
  if (had_expired) {
    call().notify(KeyspaceEventClass::kHash, "hexpired", key());
  }
  if (had_expired || ttl == FieldTtlPolicy::kRemove) {
    set_expiry(name, Stamp::never());
  }
  return put_stored(name, value) || had_expired;
}

bool Hash::put_stored(std::string_view name, std::string_view value) {
  if (is_small_) {
    const Field old = locate(name);
    const bool is_new = !old.value.has_value();
    std::string pair;
    Writer writer(pair);
    writer.bytes(name.substr(0, kSmallBytesMax));
    writer.bytes(value.substr(0, kSmallBytesMax));
    if (count + is_new <= kSmallFieldsMax &&
        header_payload.size() - old.size + pair.size() <= kSmallBytesMax) {
      header_payload.replace(old.offset, old.size, pair);
      count += is_new;
      return is_new;
    }
    for_each_stored([this](auto field, auto field_value) {
      rows(kMemberTag).put(member_row(field), field_value);
    });
    header_payload.clear();
    is_small_ = false;
  }
  const bool is_new = rows(kMemberTag).put(member_row(name), value);
  count += is_new;
  return is_new;
}

bool Hash::erase(std::string_view name) { return !has_expired(name) && erase_stored(name); }

bool Hash::erase_stored(std::string_view name) {
  set_expiry(name, Stamp::never());
  bool was_found = false;
  if (is_small_) {
    const Field old = locate(name);
    was_found = old.value.has_value();
    header_payload.erase(old.offset, old.size);
  } else {
    was_found = rows(kMemberTag).erase(member_row(name));
  }
  count -= was_found;
  return was_found;
}

void Hash::for_each(const MemberReplyCallback& visit) {
  if (!has_expired_fields()) {
    return for_each_stored(visit);
  }
  for_each_stored([&](std::string_view name, std::string_view value) {
    if (!has_expired(name)) {
      visit(name, value);
    }
  });
}

void Hash::for_each_stored(const MemberReplyCallback& visit) {
  if (!is_small_) {
    for (CollectionRows::Cursor at = rows(kMemberTag).first(); at.valid(); at.next()) {
      visit(member_of(at.name()), at.value());
    }
    return;
  }
  call().maybe_yield(count / 2);
  for (Reader reader(header_payload); reader.ok() && reader.remaining() > 0;) {
    const std::string_view name = reader.bytes();
    visit(name, reader.bytes());
  }
}

// Fills expired_positions_ with the positions of the fields that have expired but are still stored,
// so that visit_at() can skip them. A hash whose fields expire steadily nearly always has a few
// such fields, so this function runs often. For a large hash it therefore uses the index by expiry
// time, and avoids a full scan.
void Hash::find_expired_positions() {
  call().charge_memory((count - size()) * sizeof(uint64_t));
  if (is_small_) {
    uint64_t rank = 0;
    for_each_stored([&](std::string_view name, std::string_view) {
      expired_positions_.insert(expired_positions_.end(), has_expired(name) ? 1 : 0, rank++);
    });
  } else {
    for (CollectionRows::Cursor at = rows(kExpiryOrderTag).first();
         at.valid() && decode_time(at.name()) <= call().now(); at.next()) {
      expired_positions_.push_back(
          rows(kMemberTag).rank(member_row(at.name().substr(sizeof(uint64_t)))));
      std::ranges::push_heap(expired_positions_);
    }
    // Unlike std::sort, a heapsort can yield to the event loop between its steps.
    for (auto end = expired_positions_.end(); end != expired_positions_.begin(); --end) {
      call().maybe_yield(1);
      std::pop_heap(expired_positions_.begin(), end);
    }
  }
  for (size_t i = 0; i < expired_positions_.size(); ++i) {
    expired_positions_[i] -= i;
  }
}

void Hash::visit_at(uint64_t rank, const MemberReplyCallback& visit) {
  if (has_expired_fields() && expired_positions_.empty()) {
    find_expired_positions();
  }
  rank += static_cast<uint64_t>(std::ranges::upper_bound(expired_positions_, rank) -
                                expired_positions_.begin());
  if (!is_small_) {
    const CollectionRows::Cursor at = rows(kMemberTag).at_rank(rank);
    return visit(member_of(at.name()), at.value());
  }
  call().maybe_yield(1 + rank / 16);
  Reader reader(header_payload);
  for (uint64_t skipped = 0; skipped < 2 * rank; ++skipped) {
    reader.bytes();
  }
  const std::string_view name = reader.bytes();
  visit(name, reader.bytes());
}

// ---- TTLs ---------------------------------------------------------------------------------------

uint64_t Hash::size() {
  if (!has_expired_fields()) {
    return count;
  }
  return count - rows(kExpiryOrderTag).rank(encode_time(call().now() + Duration::millis(1)));
}

Stamp Hash::expiry_of(std::string_view name) {
  const OptionalValue time =
      field_expiry == Stamp::never() ? OptionalValue() : rows(kFieldTtlTag).find(name);
  if (!time.has_value()) {
    return Stamp::never();
  }
  return decode_time(*time);
}

// Sets the expiry time of a field. This may leave field_expiry, the earliest expiry time of all
// fields, too early. save() computes its exact value.
void Hash::set_expiry(std::string_view name, Stamp expiry) {
  const Stamp old = expiry_of(name);
  if (old == expiry) {
    return;
  }
  has_changed_ttls_ = true;
  if (old != Stamp::never()) {
    rows(kExpiryOrderTag).erase(encode_time(old).append(name));
  }
  if (expiry == Stamp::never()) {
    rows(kFieldTtlTag).erase(name);
    return;
  }
  rows(kFieldTtlTag).put(name, encode_time(expiry));
  rows(kExpiryOrderTag).put(encode_time(expiry).append(name), {});
  field_expiry = std::min(field_expiry, expiry);
}

bool Hash::remove_expired() {
  const uint64_t bytes_before = bytes();
  size_t removed = 0;
  for (CollectionRows::Cursor at = rows(kExpiryOrderTag).first();
       at.valid() && decode_time(at.name()) <= call().now() && removed < kExpiredFieldsMax &&
       bytes_before - bytes() < kExpiredBytesMax;
       at.next(), ++removed) {
    erase_stored(at.name().substr(sizeof(uint64_t)));
  }
  return removed > 0;
}

void Hash::encode_header_payload() {
  if (!std::exchange(has_changed_ttls_, false)) {
    return;
  }
  const CollectionRows::Cursor earliest = rows(kExpiryOrderTag).first();
  field_expiry = earliest.valid() ? decode_time(earliest.name()) : Stamp::never();
  if (is_small_ && !earliest.valid()) {
    mark_no_rows();
  }
}

}  // namespace quorate::redis::plain
