// SPDX-License-Identifier: Apache-2.0
// The encoding of the records in the table of the queue state machine. Below, the "spill" is the
// storage for long message bodies, and a "course" is the delivery state of a message.
//
//   counters        0                                  -> last queue number varint, end of the
//                                                         spill varint
//   queue           1, name                            -> QueueRecord
//   message         2, queue varint, id u64 big-endian -> priority u8 | 0x10 if it expires | 0x20
//                                                         if it is spilled, [produced stamp],
//                                                         [expiry stamp], key bytes, headers bytes,
//                                                         body
//   course          3, queue varint, id u64 big-endian -> state u8, deliveries varint,
//                                                         last delivery varint, until stamp
//   dead message    4, queue varint, id u64 big-endian -> deliveries varint, died stamp, message
//   dedup id        5, queue varint, id text           -> DedupRecord
//   fence mark      6, queue varint, name (fence.h)    -> mark (fence.h)
//   writer mark     7, queue varint, name of writer    -> last sequence number, as a mark (fence.h)
//   removed counts  8                                  -> MessageCounts: the sums over the queues
//                                                         that were removed as unused
//
// A long body is "spilled": it is stored outside the table (spill.h), preceded by the time at which
// the message was produced. In place of the body, the record then holds a reference: the address
// (varint), the size (varint) and a CRC32C (u32).
//
// A message record is written once. Its delivery state is a separate record, the course, which
// exists only after the message has been delayed or delivered. The messages of a queue are adjacent
// and in order. A snapshot reader sees each queue before its messages, and each message before its
// course.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/assert.h"
#include "service/queue/answers.h"
#include "state/machine.h"
#include "state/spill.h"
#include "verb/bytes.h"

namespace quorate::service::queue {

enum class RecordKind : char {
  kCounters = 0,
  kQueue = 1,
  kMessage = 2,
  kDeliveryState = 3,
  kDead = 4,
  kDedup = 5,
  kFenceWatermark = 6,
  kWriter = 7,
  kRemovedCounts = 8,
};

// Returns true for the records that serve to reject duplicate or stale writes: deduplication ids,
// fencing tokens, and producers' sequence numbers. They expire by their own timer instead of being
// removed with a message.
[[nodiscard]] constexpr bool is_dedup_or_fence(RecordKind kind) {
  return kind == RecordKind::kDedup || kind == RecordKind::kFenceWatermark ||
         kind == RecordKind::kWriter;
}

[[nodiscard]] std::string counters_key();
[[nodiscard]] std::string removed_counts_key();
[[nodiscard]] std::string queue_key(std::string_view name);
// Returns the table key of a message, of its delivery state (kDeliveryState), or of a dead message.
[[nodiscard]] std::string key_of(RecordKind kind, QueueIncarnation queue, MessageId id);
// Returns the table key of a record that is identified by a name: a deduplication id (kDedup), the
// largest fencing token of a lock (kFenceWatermark), or the last sequence number of a writer
// (kWriter).
[[nodiscard]] std::string key_of(RecordKind kind, QueueIncarnation queue, std::string_view name);
// Returns the common prefix of the table keys of one kind of record in one queue.
[[nodiscard]] std::string prefix_of(RecordKind kind, QueueIncarnation queue);

struct ParsedTableKey {
  RecordKind kind = RecordKind::kCounters;
  QueueIncarnation queue = {};
  MessageId id = {};
  std::string_view name = {};
};
// Returns false if the key is malformed.
[[nodiscard]] bool parse_key(std::string_view key, ParsedTableKey& parsed_key);

// The maximum size of a message body that is stored in the table itself. A longer body goes to the
// SpillStore, which can move it to disk, and the record holds only a reference of about 15 bytes.
inline constexpr size_t kInlineBytesMax = 64;

// The immutable part of a message.
struct MessageRecord {
  uint64_t priority = 0;
  // For a large message, produced_at is stored with the body, and is unset until the body is read.
  Stamp produced_at = {};
  Stamp expires_at = Stamp::never();
  std::string_view key = {};
  std::string_view headers = {};  // an encoded list (verb/bytes.h); empty if there are none
  std::string_view body = {};     // empty if the body is stored outside the table, at `spilled`
  SpillHandle spilled = {};
  [[nodiscard]] size_t body_bytes() const { return body.size() + spilled.bytes; }
};

// Encodes the timestamp and body of a large message, which are stored outside the table
// (SpillStore).
[[nodiscard]] std::string encode_spilled(const MessageRecord& message);
void decode_spilled(std::string_view bytes, MessageRecord& message);

struct DeliveryState {
  MessageState state = MessageState::kWaiting;
  uint64_t deliveries = 0;
  DeliveryNumber delivery_number = {};
  Stamp deadline = {};
  // Returns true if the message was never delayed or delivered. This is the default state, so it is
  // not written to the table.
  [[nodiscard]] bool is_default() const { return *this == DeliveryState(); }
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("deliveries", self.deliveries);
    io("delivery", self.delivery_number);
    io("until", self.deadline);
  }
  bool operator==(const DeliveryState&) const = default;
};

struct QueueRecord {
  QueueIncarnation incarnation = {};
  MessageId last_message = {};
  DeliveryNumber last_delivery = {};
  Settings settings = {};
  MessageCounts counts = {};
  uint64_t partition = 0;    // the index of this partition
  bool is_dropping = false;  // being dropped; accepts no more messages (Drop::is_prepare_phase)
  // Configure sets this flag from format level 3 on. Before, only changed settings show it.
  bool is_configured = false;
  // If the queue is unused (Queue::is_unused()), the time of its removal. Zero otherwise, and for
  // a queue that became unused before format level 3, which is due at once.
  Stamp remove_at = {};

  // Allocates the next message id. Ids increase in steps of the partition count, such as 1, 5, 9
  // for four partitions, so that id % partitions always identifies this partition.
  MessageId allocate_message_id() {
    last_message = last_message + settings.partitions;
    return last_message;
  }
  static void fields(auto& self, auto& io) {
    io("number", self.incarnation);
    io("last_message", self.last_message);
    io("last_delivery", self.last_delivery);
    io("settings", self.settings);
    io("counts", self.counts);
    io("partition", self.partition);
    io("leaving", self.is_dropping);
    io("configured", self.is_configured, Settings::kAddedInVersion1);
    io("remove_at", self.remove_at, Settings::kAddedInVersion1);
    io("fence_lifetime", self.settings.fence_lifetime, Settings::kAddedInVersion1);
  }
  bool operator==(const QueueRecord&) const = default;
};

struct DedupRecord {
  MessageId message = {};
  Stamp expires_at = {};
  // Total of the clock jumps (ApplyContext::clock_jumps) when `expires_at` was set.
  Duration clock_jumps = {};

  // Returns the end of the deduplication window. If the clock has jumped forward since the record
  // was written, the end moves by the same amount, so that a jump cannot shorten the window.
  [[nodiscard]] Stamp adjusted_expiry(const ApplyContext& context) const {
    return expires_at + (context.clock_jumps - clock_jumps);
  }
  static void fields(auto& self, auto& io) {
    io("message", self.message);
    io("end", self.expires_at);
    io("leapt", self.clock_jumps);
  }
  bool operator==(const DedupRecord&) const = default;
};

[[nodiscard]] std::string encode_headers(const std::vector<MessageHeader>& headers);
// REQUIRES: are_valid_headers(bytes) is true.
[[nodiscard]] std::vector<MessageHeader> decode_headers(std::string_view bytes);
[[nodiscard]] bool are_valid_headers(std::string_view bytes);

// Encodes a message record without the body. If the body is short enough to be stored in the
// record, the caller appends it.
[[nodiscard]] std::string encode_without_body(const MessageRecord& message);
// Encodes the prefix that turns a message record into the record of a dead message.
[[nodiscard]] std::string encode_dead_letter_prefix(const DeliveryState& delivery_state,
                                                    Stamp dead_lettered_at);

// These functions parse untrusted snapshot data and return false if it is malformed. Headers are
// validated separately by are_valid_headers(), to keep ordinary reads cheap.
[[nodiscard]] bool parse(std::string_view record, MessageRecord& message);
[[nodiscard]] bool parse(std::string_view record, DeliveryState& delivery_state);
[[nodiscard]] bool parse(std::string_view record, QueueRecord& queue);
[[nodiscard]] bool parse(std::string_view record, DedupRecord& dedup);
// Parses the record of a dead message. `delivery_state.deadline` receives the time at which it
// died.
[[nodiscard]] bool parse_dead_letter(std::string_view record, DeliveryState& delivery_state,
                                     MessageRecord& message);

[[nodiscard]] MessageView view_of(MessageId id, const MessageRecord& message,
                                  const DeliveryState& delivery_state);

// REQUIRES: the record comes from the table, so it is well-formed.
template <class T>
[[nodiscard]] T parse_trusted(std::string_view record) {
  T value;
  const bool is_valid = parse(record, value);
  ASSERT(is_valid);
  return value;
}

}  // namespace quorate::service::queue
