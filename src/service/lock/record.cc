// SPDX-License-Identifier: Apache-2.0
#include "service/lock/record.h"

namespace quorate::service::lock {
namespace {

// Bits in the `flags` byte of an owner record.
constexpr uint8_t kTransient = 1;
constexpr uint8_t kHasForceReleasedCount = 2;
// Bits in the `kind` byte of a stored wait.
constexpr uint8_t kUpgrade = 1;
constexpr uint8_t kIsRepeatedRequest = 2;

bool is_domain(uint64_t number) { return number <= limits::kKeyspacesMax; }

bool is_owner_name(std::string_view name) {
  return !name.empty() && name.size() <= limits::kNameBytesMax;
}

bool is_lock_name(std::string_view name) {
  return !name.empty() && name.size() <= limits::kLockNameBytesMax;
}

// Returns true if `permits` and `limit` are valid for the lock mode. Only a semaphore has a limit,
// and an owner may have at most `limit` of its permits.
bool are_permits_valid(Mode mode, uint64_t permits, uint64_t limit) {
  if (mode == Mode::kPermits) {
    return permits > 0 && permits <= limit && limit <= limits::kLockPermitsMax;
  }
  return limit == 0;
}

// REQUIRES: wait.state is not kNone.
void write_wait(Writer& writer, const Wait& wait) {
  const bool is_repeated = wait.first_ticket != wait.ticket;
  writer.u8(static_cast<uint8_t>((wait.is_upgrade ? kUpgrade : 0) |
                                 (is_repeated ? kIsRepeatedRequest : 0)));
  writer.id(wait.ticket);
  if (is_repeated) {
    writer.id(wait.first_ticket);
  }
  writer.id(wait.token);
  writer.stamp(wait.since);
  writer.stamp(wait.deadline);
  for (const WaitItem& item : wait.items) {
    writer.bytes(item.lock->name);
    write_enum(writer, item.mode);
    writer.varint(item.permits);
    writer.varint(item.lock->limit);
  }
  writer.raw(wait.cycle);
}

void read_item(Reader& reader, OwnerRecord& owner) {
  WaitItemRecord& item = owner.items.emplace_back();
  item.name = reader.bytes();
  read_enum(reader, Mode::kPermits, item.mode);
  item.permits = reader.varint();
  item.limit = reader.varint();
  if (!is_lock_name(item.name) || !are_permits_valid(item.mode, item.permits, item.limit)) {
    reader.fail();
  }
}

void read_wait(Reader& reader, OwnerRecord& owner) {
  Wait& wait = owner.wait;
  read_enum(reader, WaitState::kDeadlock, wait.state);
  if (wait.state == WaitState::kNone) {
    return;
  }
  const uint8_t kind = reader.u8();
  wait.is_upgrade = (kind & kUpgrade) != 0;
  wait.ticket = reader.id<Ticket>();
  wait.first_ticket = (kind & kIsRepeatedRequest) != 0 ? reader.id<Ticket>() : wait.ticket;
  wait.token = reader.id<Token>();
  wait.since = reader.stamp();
  wait.deadline = reader.stamp();
  if (wait.state == WaitState::kDeadlock) {
    wait.cycle = reader.rest();
  }
  while (reader.remaining() > 0 && owner.items.size() < limits::kLockItemsMax) {
    read_item(reader, owner);
  }
  if (wait.is_waiting() != !owner.items.empty() || wait.first_ticket.none() ||
      wait.first_ticket > wait.ticket || (kind & ~(kUpgrade | kIsRepeatedRequest)) != 0 ||
      wait.deadline == Stamp::never()) {
    reader.fail();
  }
}

}  // namespace

void encode_owner(const Owner& owner, std::string& record) {
  FixedBufferWriter<48> fixed_fields;
  fixed_fields.id(owner.incarnation);
  fixed_fields.varint(static_cast<uint64_t>(owner.lease.micros()));
  fixed_fields.u64(static_cast<uint64_t>(owner.lease_end.micros()));
  fixed_fields.u8(
      static_cast<uint8_t>((owner.is_transient ? kTransient : 0) |
                           (owner.force_released_count != 0 ? kHasForceReleasedCount : 0)));
  if (owner.force_released_count != 0) {
    fixed_fields.varint(owner.force_released_count);
  }
  fixed_fields.u8(static_cast<uint8_t>(owner.wait.state));
  fixed_fields.move_to(record);
  if (owner.wait.state != WaitState::kNone) {
    Writer writer(record);
    write_wait(writer, owner.wait);
  }
}

void encode_hold(const Lock& lock, const Hold& hold, std::string& record) {
  FixedBufferWriter<48> fixed_fields;
  fixed_fields.u8(static_cast<uint8_t>(hold.mode));
  fixed_fields.varint(hold.count);
  fixed_fields.id(hold.token);
  fixed_fields.u64(static_cast<uint64_t>(hold.since.micros()));
  fixed_fields.varint(lock.limit);
  fixed_fields.move_to(record);
}

bool parse_key(std::string_view key, ParsedTableKey& parsed_key) {
  Reader reader(key);
  const uint64_t prefix = reader.varint();
  parsed_key.domain = DomainId(static_cast<uint32_t>(prefix >> 1));
  parsed_key.is_hold = (prefix & 1) != 0;
  parsed_key.owner = parsed_key.is_hold ? reader.bytes() : reader.rest();
  parsed_key.name = parsed_key.is_hold ? reader.rest() : std::string_view();
  return reader.ok() && is_domain(prefix >> 1) && is_owner_name(parsed_key.owner) &&
         parsed_key.is_hold == is_lock_name(parsed_key.name);
}

bool parse_owner(std::string_view record, OwnerRecord& owner) {
  Reader reader(record);
  owner.incarnation = reader.id<OwnerIncarnation>();
  owner.lease = read_duration(reader);
  owner.lease_end = reader.stamp();
  const uint8_t flags = reader.u8();
  owner.is_transient = (flags & kTransient) != 0;
  owner.force_released_count = (flags & kHasForceReleasedCount) != 0 ? reader.varint() : 0;
  read_wait(reader, owner);
  return reader.done() && (flags & ~(kTransient | kHasForceReleasedCount)) == 0 &&
         !owner.incarnation.none() && owner.lease_end != Stamp::never();
}

bool parse_hold(std::string_view record, HoldRecord& hold) {
  Reader reader(record);
  read_enum(reader, Mode::kPermits, hold.mode);
  hold.count = reader.varint();
  hold.token = reader.id<Token>();
  hold.since = reader.stamp();
  hold.limit = reader.varint();
  return reader.done() && hold.count > 0 && !hold.token.none() &&
         are_permits_valid(hold.mode, hold.count, hold.limit);
}

}  // namespace quorate::service::lock
