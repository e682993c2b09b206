// SPDX-License-Identifier: Apache-2.0
// The bytes of the records in the machine's table.
//
//   numbers            0                                  -> number of the last queue varint, end
//                                                            of the spilled bodies varint
//   queue              1, name                            -> number varint, last message varint,
//                                                            last delivery varint, settings, counts
//   message            2, queue varint, id u64 (big)      -> priority u8 | 0x10 if it ends | 0x20
//                                                            if it is spilled, [came stamp], [end
//                                                            stamp], key bytes, headers bytes, body
//                        of a spilled one, instead of the body: address varint, bytes varint,
//                        crc32c u32; there its came stamp stands in front of the body
//   course             3, queue varint, id u64 (big)      -> state u8, deliveries varint,
//                                                            last delivery varint, until stamp
//   dead message       4, queue varint, id u64 (big)      -> deliveries varint, died stamp, message
//   id of a message    5, queue varint, id text           -> message varint, end stamp
//   mark of a fence    6, queue varint, name (fence.h)    -> mark (fence.h)
//   mark of a writer   7, queue varint, name of the writer -> its last number, as a mark (fence.h)
//
// A message is written once, and only has a course once its state has changed: delayed, delivered
// or returned. All messages of one queue are adjacent, in order; a reader of an image knows the
// queue when its messages come, and a message when its course comes.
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

enum class Kind : char {
  kNumbers = 0,
  kQueue = 1,
  kMessage = 2,
  kCourse = 3,
  kDead = 4,
  kDedup = 5,
  kMark = 6,
  kWriter = 7,
};

// True for what is remembered for a while about messages that may be gone.
[[nodiscard]] constexpr bool is_memory(Kind kind) {
  return kind == Kind::kDedup || kind == Kind::kMark || kind == Kind::kWriter;
}

[[nodiscard]] std::string numbers_key();
[[nodiscard]] std::string queue_key(std::string_view name);
// The key of a message, of its course, or of a dead message.
[[nodiscard]] std::string key_of(Kind kind, QueueNumber queue, MessageId id);
// The key of an id, or of a mark.
[[nodiscard]] std::string key_of(Kind kind, QueueNumber queue, std::string_view name);
// The prefix of all keys of a kind and a queue.
[[nodiscard]] std::string prefix_of(Kind kind, QueueNumber queue);

struct KeyParts {
  Kind kind = Kind::kNumbers;
  QueueNumber queue = {};
  MessageId id = {};
  std::string_view name = {};
};
// False if no State wrote it.
[[nodiscard]] bool parse_key(std::string_view key, KeyParts& parts);

// A longer body may be in a file. To name its place there takes some 15 bytes.
inline constexpr size_t kInlineBytesMax = 64;

// A message as it came.
struct Stored {
  uint64_t priority = 0;
  Stamp produced_at = {};  // not known of a spilled message: it is there, too
  Stamp expires_at = Stamp::never();
  std::string_view key = {};
  std::string_view headers = {};  // as a list (verb/bytes.h); empty: none
  std::string_view body = {};     // empty if it is spilled
  Spilled spilled = {};
  [[nodiscard]] size_t body_bytes() const { return body.size() + spilled.bytes; }
};

// The spill has these bytes of a message.
[[nodiscard]] std::string encode_spilled(const Stored& message);
void decode_spilled(std::string_view bytes, Stored& message);

struct Course {
  MessageState state = MessageState::kWaiting;
  uint64_t deliveries = 0;
  DeliveryNumber delivery = {};
  Stamp until = {};
  // True if nothing has happened to the message, so that it needs no record.
  [[nodiscard]] bool is_fresh() const { return *this == Course(); }
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("deliveries", self.deliveries);
    io("delivery", self.delivery);
    io("until", self.until);
  }
  bool operator==(const Course&) const = default;
};

struct QueueRecord {
  QueueNumber number = {};
  MessageId last_message = {};
  DeliveryNumber last_delivery = {};
  Settings settings = {};
  Counts counts = {};
  uint64_t partition = 0;   // which one this is
  bool is_leaving = false;  // it was empty, and takes no messages any more (Drop::prepares)
  // That of the next message (partition_verbs.h).
  MessageId take_number() {
    last_message = last_message + settings.partitions;
    return last_message;
  }
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("last_message", self.last_message);
    io("last_delivery", self.last_delivery);
    io("settings", self.settings);
    io("counts", self.counts);
    io("partition", self.partition);
    io("leaving", self.is_leaving);
  }
  bool operator==(const QueueRecord&) const = default;
};

struct DedupRecord {
  MessageId message = {};
  Stamp end = {};
  Duration leapt = {};  // ApplyContext::leapt, as `end` was reckoned

  // An id is remembered for its whole window in measured time: leaps of the stamps put the end off.
  [[nodiscard]] Stamp end_at(const ApplyContext& context) const {
    return end + (context.leapt - leapt);
  }
  static void fields(auto& self, auto& io) {
    io("message", self.message);
    io("end", self.end);
    io("leapt", self.leapt);
  }
  bool operator==(const DedupRecord&) const = default;
};

[[nodiscard]] std::string encode_headers(const std::vector<Header>& headers);
// REQUIRES: are_headers().
[[nodiscard]] std::vector<Header> decode_headers(std::string_view bytes);
[[nodiscard]] bool are_headers(std::string_view bytes);

// All of a message but a body that is not spilled, which stands behind.
[[nodiscard]] std::string encode_head(const Stored& message);
// These bytes stand in front of the record of a message that died.
[[nodiscard]] std::string encode_death(const Course& course, Stamp at);

// These take bytes of an image, which are not verified yet: false if no State wrote them. The
// headers of a message are another question (are_headers), not asked whenever it is looked at.
[[nodiscard]] bool parse(std::string_view record, Stored& message);
[[nodiscard]] bool parse(std::string_view record, Course& course);
[[nodiscard]] bool parse(std::string_view record, QueueRecord& queue);
[[nodiscard]] bool parse(std::string_view record, DedupRecord& dedup);
// `until` of the course is when it died.
[[nodiscard]] bool parse_dead(std::string_view record, Course& course, Stored& message);

[[nodiscard]] MessageView view_of(MessageId id, const Stored& message, const Course& course);

// REQUIRES: the record is one of the table.
template <class T>
[[nodiscard]] T parsed(std::string_view record) {
  T value;
  const bool is_whole = parse(record, value);
  ASSERT(is_whole);
  return value;
}

}  // namespace quorate::service::queue
