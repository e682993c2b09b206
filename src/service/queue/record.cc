// SPDX-License-Identifier: Apache-2.0
#include "service/queue/record.h"

#include <bit>

#include "verb/fence.h"

#include "base/limits.h"
#include "verb/bytes.h"

namespace quorate::service::queue {
namespace {

constexpr uint8_t kHasExpiry = 0x10;
constexpr uint8_t kIsSpilled = 0x20;
constexpr uint8_t kPriorityMask = 0x0f;

}  // namespace

std::string counters_key() { return std::string(1, static_cast<char>(RecordKind::kCounters)); }

std::string removed_counts_key() {
  return std::string(1, static_cast<char>(RecordKind::kRemovedCounts));
}

std::string queue_key(std::string_view name) {
  std::string key(1, static_cast<char>(RecordKind::kQueue));
  key.append(name);
  return key;
}

std::string prefix_of(RecordKind kind, QueueIncarnation queue) {
  std::string key(1, static_cast<char>(kind));
  Writer(key).id(queue);
  return key;
}

std::string key_of(RecordKind kind, QueueIncarnation queue, MessageId id) {
  std::string key = prefix_of(kind, queue);
  // Big-endian, so that the keys sort by message id.
  Writer(key).u64(std::byteswap(id.value()));
  return key;
}

std::string key_of(RecordKind kind, QueueIncarnation queue, std::string_view name) {
  std::string key = prefix_of(kind, queue);
  key.append(name);
  return key;
}

bool parse_key(std::string_view key, ParsedTableKey& parsed_key) {
  Reader reader(key);
  const uint8_t kind = reader.u8();
  if (!reader.ok() || kind > static_cast<uint8_t>(RecordKind::kRemovedCounts)) {
    return false;
  }
  parsed_key.kind = static_cast<RecordKind>(kind);
  switch (parsed_key.kind) {
    case RecordKind::kCounters:
    case RecordKind::kRemovedCounts: return reader.done();
    case RecordKind::kQueue:
      parsed_key.name = reader.rest();
      return !parsed_key.name.empty() && parsed_key.name.size() <= limits::kNameBytesMax;
    case RecordKind::kMessage:
    case RecordKind::kDeliveryState:
    case RecordKind::kDead:
      parsed_key.queue = reader.id<QueueIncarnation>();
      parsed_key.id = MessageId(std::byteswap(reader.u64()));
      return reader.done() && !parsed_key.queue.none() && !parsed_key.id.none();
    case RecordKind::kDedup:
    case RecordKind::kFenceWatermark:
    case RecordKind::kWriter:
      parsed_key.queue = reader.id<QueueIncarnation>();
      parsed_key.name = reader.rest();
      return reader.ok() && !parsed_key.queue.none() && !parsed_key.name.empty();
  }
  return false;
}

std::string encode_headers(const std::vector<MessageHeader>& headers) {
  std::string bytes;
  if (!headers.empty()) {
    write_value(headers, bytes);
  }
  return bytes;
}

static bool read_headers(std::string_view bytes, std::vector<MessageHeader>& headers) {
  return bytes.empty() ||
         (read_value(bytes, headers) && headers.size() <= limits::kQueueHeadersMax);
}

std::vector<MessageHeader> decode_headers(std::string_view bytes) {
  std::vector<MessageHeader> headers;
  const bool is_valid = read_headers(bytes, headers);
  ASSERT(is_valid);
  return headers;
}

bool are_valid_headers(std::string_view bytes) {
  std::vector<MessageHeader> headers;
  return read_headers(bytes, headers);
}

std::string encode_without_body(const MessageRecord& message) {
  std::string record;
  Writer writer(record);
  const bool has_expiry = message.expires_at != Stamp::never();
  const bool is_spilled = !message.spilled.none();
  writer.u8(static_cast<uint8_t>(message.priority | (has_expiry ? kHasExpiry : 0) |
                                 (is_spilled ? kIsSpilled : 0)));
  if (!is_spilled) {
    writer.stamp(message.produced_at);
  }
  if (has_expiry) {
    writer.stamp(message.expires_at);
  }
  writer.bytes(message.key);
  writer.bytes(message.headers);
  if (is_spilled) {
    writer.varint(message.spilled.address);
    writer.varint(message.spilled.bytes);
    writer.u32(message.spilled.checksum);
  }
  return record;
}

std::string encode_spilled(const MessageRecord& message) {
  std::string bytes;
  Writer writer(bytes);
  writer.stamp(message.produced_at);
  writer.raw(message.body);
  return bytes;
}

void decode_spilled(std::string_view bytes, MessageRecord& message) {
  Reader reader(bytes);
  message.produced_at = reader.stamp();
  message.body = reader.rest();
}

std::string encode_dead_letter_prefix(const DeliveryState& delivery_state, Stamp dead_lettered_at) {
  std::string record;
  Writer writer(record);
  writer.varint(delivery_state.deliveries);
  writer.stamp(dead_lettered_at);
  return record;
}

MessageView view_of(MessageId id, const MessageRecord& message,
                    const DeliveryState& delivery_state) {
  return {.id = id,
          .state = delivery_state.state,
          .delivery = delivery_state.delivery_number,
          .deliveries = delivery_state.deliveries,
          .produced_at = message.produced_at,
          .state_timestamp = delivery_state.deadline,
          .priority = message.priority,
          .key = message.key,
          .headers = decode_headers(message.headers),
          .body = message.body};
}

bool parse(std::string_view record, MessageRecord& message) {
  Reader reader(record);
  const uint8_t flags = reader.u8();
  message.priority = flags & kPriorityMask;
  const bool is_spilled = (flags & kIsSpilled) != 0;
  message.produced_at = is_spilled ? Stamp() : reader.stamp();
  message.expires_at = (flags & kHasExpiry) != 0 ? reader.stamp() : Stamp::never();
  message.key = reader.bytes();
  message.headers = reader.bytes();
  message.spilled = {};
  if (is_spilled) {
    message.spilled = {.address = reader.varint(), .bytes = reader.varint()};
    message.spilled.checksum = reader.u32();
  }
  message.body = reader.rest();
  const bool is_body_valid =
      !is_spilled ||
      (message.body.empty() && !message.spilled.none() && message.spilled.bytes > sizeof(Stamp) &&
       message.spilled.bytes - sizeof(Stamp) <= limits::kValueBytesMax);
  return reader.ok() && is_body_valid &&
         (flags & ~(kPriorityMask | kHasExpiry | kIsSpilled)) == 0 &&
         message.priority <= limits::kQueuePriorityMax;
}

bool parse(std::string_view record, DeliveryState& delivery_state) {
  return read_value(record, delivery_state) && !delivery_state.is_default() &&
         delivery_state.state != MessageState::kDead &&
         (delivery_state.state == MessageState::kWaiting ||
          delivery_state.deadline != Stamp::never());
}

bool parse(std::string_view record, QueueRecord& queue) {
  return read_value(record, queue) && !queue.incarnation.none() &&
         queue.partition < queue.settings.partitions &&
         queue.settings.fence_lifetime <= kFenceLifetimeMax;
}

bool parse(std::string_view record, DedupRecord& dedup) {
  return read_value(record, dedup) && dedup.expires_at != Stamp::never();
}

bool parse_dead_letter(std::string_view record, DeliveryState& delivery_state,
                       MessageRecord& message) {
  Reader reader(record);
  delivery_state.state = MessageState::kDead;
  delivery_state.deliveries = reader.varint();
  delivery_state.deadline = reader.stamp();
  return reader.ok() && parse(reader.rest(), message);
}

}  // namespace quorate::service::queue
