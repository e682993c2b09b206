// SPDX-License-Identifier: Apache-2.0
#include "coherence/messages.h"

#include <type_traits>

#include "base/codec.h"

namespace quorate::coherence {
namespace {

constexpr uint8_t kVersion = 1;

void write(Writer& writer, const LeaseRequest& request) {
  writer.u64(static_cast<uint64_t>(request.sent_at.nanos()));
}

void write(Writer& writer, const LeaseGrant& grant) {
  writer.u64(static_cast<uint64_t>(grant.sent_at.nanos()));
  writer.u64(grant.session);
  writer.varint(static_cast<uint64_t>(grant.lease.micros()));
}

void write(Writer& writer, const std::vector<LineId>& lines) {
  writer.varint(lines.size());
  for (const LineId line : lines) {
    writer.u64(line.value());
  }
}

void write(Writer& writer, const Invalidation& invalidation) {
  writer.u64(invalidation.sequence);
  writer.id(invalidation.group);
  writer.boolean(invalidation.all_lines);
  write(writer, invalidation.lines);
  writer.boolean(invalidation.is_logged);
}

void write(Writer& writer, const InvalidationAck& acknowledgement) {
  writer.u64(acknowledgement.sequence);
  writer.id(acknowledgement.group);
  write(writer, acknowledgement.retained_lines);
}

void write(Writer& writer, const AppliedNotification& notification) {
  writer.u64(notification.sequence);
  writer.id(notification.group);
  writer.id(notification.index);
  writer.u64(notification.session);
}

Instant read_instant(Reader& reader) {
  return Instant::from_nanos(static_cast<int64_t>(reader.u64()));
}

Duration read_duration(Reader& reader) {
  const uint64_t micros = reader.varint();
  if (micros > static_cast<uint64_t>(CacheableResponse::kForever.micros())) {
    reader.fail();
    return {};
  }
  return Duration::micros(static_cast<int64_t>(micros));
}

void read(Reader& reader, LeaseRequest& request) { request.sent_at = read_instant(reader); }

void read(Reader& reader, LeaseGrant& grant) {
  grant.sent_at = read_instant(reader);
  grant.session = reader.u64();
  grant.lease = read_duration(reader);
}

void read(Reader& reader, std::vector<LineId>& lines) {
  lines.resize(reader.count(sizeof(uint64_t)));
  for (LineId& line : lines) {
    line = LineId(reader.u64());
  }
}

void read(Reader& reader, Invalidation& invalidation) {
  invalidation.sequence = reader.u64();
  invalidation.group = reader.id<GroupId>();
  invalidation.all_lines = reader.boolean();
  read(reader, invalidation.lines);
  invalidation.is_logged = reader.boolean();
}

void read(Reader& reader, InvalidationAck& acknowledgement) {
  acknowledgement.sequence = reader.u64();
  acknowledgement.group = reader.id<GroupId>();
  read(reader, acknowledgement.retained_lines);
}

void read(Reader& reader, AppliedNotification& notification) {
  notification.sequence = reader.u64();
  notification.group = reader.id<GroupId>();
  notification.index = reader.id<Index>();
  notification.session = reader.u64();
}

template <class MessageType>
Result<Message> decode_exact(Reader& reader) {
  MessageType message;
  read(reader, message);
  if (!reader.done()) {
    return Status(Code::kCorrupted, "cannot decode a cache message");
  }
  return Message(std::move(message));
}

}  // namespace

void encode(const Message& message, std::string& out) {
  Writer writer(out);
  writer.u8(kVersion);
  writer.u8(static_cast<uint8_t>(message.index()));
  std::visit([&](const auto& each) { write(writer, each); }, message);
}

Result<Message> decode_message(std::string_view bytes) {
  Reader reader(bytes);
  if (reader.u8() != kVersion) {
    return Status(Code::kCorrupted, "a cache message has an unsupported version");
  }
  switch (reader.u8()) {
    case 0: return decode_exact<LeaseRequest>(reader);
    case 1: return decode_exact<LeaseGrant>(reader);
    case 2: return decode_exact<Invalidation>(reader);
    case 3: return decode_exact<InvalidationAck>(reader);
    case 4: return decode_exact<AppliedNotification>(reader);
    default: return Status(Code::kCorrupted, "a cache message has an unknown kind");
  }
}

void encode(const FillHeader& fill, std::string& out) {
  Writer writer(out);
  writer.boolean(fill.is_cacheable);
  if (fill.is_cacheable) {
    writer.u64(fill.session);
    writer.varint(static_cast<uint64_t>(fill.remaining_ttl.micros()));
    writer.varint(static_cast<uint64_t>(fill.lease.micros()));
    writer.u64(fill.sequence);
    writer.boolean(fill.is_stale);
    writer.stamp(fill.group_time);
  }
}

Result<FillHeader> consume_fill_header(std::string_view& bytes) {
  Reader reader(bytes);
  FillHeader fill;
  fill.is_cacheable = reader.boolean();
  if (fill.is_cacheable) {
    fill.session = reader.u64();
    fill.remaining_ttl = read_duration(reader);
    fill.lease = read_duration(reader);
    fill.sequence = reader.u64();
    fill.is_stale = reader.boolean();
    fill.group_time = reader.stamp();
  }
  bytes = reader.rest();
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "cannot decode the response to a cached read");
  }
  return fill;
}

}  // namespace quorate::coherence
