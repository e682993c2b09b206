// SPDX-License-Identifier: Apache-2.0
// The encoding of messages; see docs/formats/raft.md.
//
// An encoded message consists of its kind, a varint bit mask that says which fields are nonzero,
// and then those fields in the order of their bits. The meaning of a bit depends on the kind of
// message; see visit_fields(). Entries are contiguous, so only the first carries its index, and a
// term is written only where it changes. An append of one entry has about 30 bytes of overhead.
#include "raft/message.h"

#include <algorithm>
#include <concepts>
#include <limits>
#include <type_traits>

#include "base/limits.h"
#include "raft/config_change.h"

namespace quorate::raft {
namespace {

// The bits of the mask that says which fields are present. They are part of the wire format and
// must not change.
enum FieldBit : uint32_t {
  kTerm = 1 << 0,
  kIndex = 1 << 1,
  kLogTerm = 1 << 2,
  kCommit = 1 << 3,
  kHintIndex = 1 << 4,
  kHintTerm = 1 << 5,
  kContext = 1 << 6,
  kOffset = 1 << 7,
  kReject = 1 << 8,
  kFlag = 1 << 9,
  kEntries = 1 << 10,
  kSnapshotMeta = 1 << 11,
  kData = 1 << 12,
  kAllFields = (1 << 13) - 1,
};

// Larger than any real term or index, but small enough that arithmetic cannot overflow.
constexpr uint64_t kPositionMax = uint64_t{1} << 62;
// This bit in an entry's kind byte means that the term is omitted: it equals the previous entry's.
constexpr uint8_t kSameTerm = 0x80;
// The smallest encoded entry has one byte each for its kind, timestamp and length.
constexpr size_t kEntryBytesMin = 3;

constexpr uint32_t bit_if(bool present, FieldBit field) { return present ? uint32_t{field} : 0; }

template <class Position>
Position read_position(Reader& in) {
  const auto value = in.id<Position>();
  if (value.value() > kPositionMax) {
    in.fail();
  }
  return value;
}

// ZigZag encoding: small negative numbers become small varints.
uint64_t zigzag_encode(uint64_t difference) {
  return (difference << 1) ^ (static_cast<int64_t>(difference) < 0 ? ~uint64_t{0} : 0);
}

uint64_t zigzag_decode(uint64_t value) { return (value >> 1) ^ (~(value & 1) + 1); }

// Large enough for everything before the first payload: kind, mask, six terms or indexes, context,
// offset, the count and first index of the entries, and the first entry's kind, term, timestamp and
// length.
using FieldBuffer = FixedBufferWriter<1 + 13 * 10 + 1 + 3 * 10>;

void encode_entries(const Entries& entries, FieldBuffer& out, std::string& bytes) {
  out.varint(entries.size());
  out.id(entries.front().index);
  Term term;
  uint64_t previous_micros = 0;
  Index index = entries.front().index;
  for (const Entry& entry : entries) {
    ASSERT(entry.index == index, "the entries of a message must be contiguous");
    const bool is_same_term = entry.term == term;
    out.u8(static_cast<uint8_t>(entry.kind) | (is_same_term ? kSameTerm : 0));
    if (!is_same_term) {
      out.id(entry.term);
    }
    const auto stamp = static_cast<uint64_t>(entry.timestamp.micros());
    out.varint(zigzag_encode(stamp - previous_micros));
    out.varint(entry.payload.size());
    out.move_to(bytes);
    bytes.append(entry.payload.view());
    term = entry.term;
    previous_micros = stamp;
    ++index;
  }
}

// Returns `part` as a Buffer that shares the memory of `frame`. `part` must point into `frame`.
Buffer slice_of(const Buffer& frame, std::string_view part) {
  if (part.empty()) {
    return Buffer();
  }
  return frame.slice(static_cast<size_t>(part.data() - frame.view().data()), part.size());
}

Entry decode_entry(Reader& in, const Buffer& frame) {
  Entry entry;
  const uint8_t kind = in.u8();
  entry.kind = static_cast<EntryKind>(kind & ~kSameTerm);
  if (entry.kind > EntryKind::kConfig) {
    in.fail();
  }
  if ((kind & kSameTerm) == 0) {
    entry.term = read_position<Term>(in);
  }
  entry.timestamp = Stamp::from_micros(static_cast<int64_t>(zigzag_decode(in.varint())));
  entry.payload = slice_of(frame, in.bytes());
  return entry;
}

Entries decode_entries(Reader& in, const Buffer& frame) {
  Entries entries;
  const uint64_t count = in.count(kEntryBytesMin);
  auto index = read_position<Index>(in);
  if (count == 0 || count > limits::kAppendEntriesMax || index.none()) {
    in.fail();
    return entries;
  }
  entries.reserve(count);
  Term term;
  uint64_t previous_micros = 0;
  while (entries.size() < count && in.ok()) {
    Entry entry = decode_entry(in, frame);
    if (entry.term.none()) {
      entry.term = term;
    }
    if (entry.term.none()) {
      in.fail();
    }
    previous_micros += static_cast<uint64_t>(entry.timestamp.micros());
    entry.timestamp = Stamp::from_micros(static_cast<int64_t>(previous_micros));
    entry.index = index;
    term = entry.term;
    ++index;
    entries.push_back(std::move(entry));
  }
  return entries;
}

// ---- the fields of each kind --------------------------------------------------------------------
//
// visit_fields(io, message) calls io(bit, field) for each field, in the order of the bits. A flag
// that is stored only in the mask takes no bytes, so it may be visited out of order.

template <class T, class Kind>
concept SameMessage = std::same_as<std::remove_const_t<T>, Kind>;

void visit_fields(auto& io, SameMessage<PreVoteRequest> auto& request) {
  io(kIndex, request.last);
  io(kLogTerm, request.last_term);
}
void visit_fields(auto& io, SameMessage<PreVoteAnswer> auto& answer) {
  io(kReject, answer.refused);
}
void visit_fields(auto& io, SameMessage<VoteRequest> auto& request) {
  io(kIndex, request.last);
  io(kLogTerm, request.last_term);
  io(kFlag, request.is_transfer);
}
void visit_fields(auto& io, SameMessage<VoteAnswer> auto& answer) { io(kReject, answer.refused); }
void visit_fields(auto& io, SameMessage<Append> auto& append) {
  io(kIndex, append.previous);
  io(kLogTerm, append.previous_term);
  io(kCommit, append.commit);
  io(kContext, append.round);
  io(kEntries, append.entries);
}
void visit_fields(auto& io, SameMessage<AppendAnswer> auto& answer) {
  io(kReject, answer.refused);
  io(kIndex, answer.refused ? answer.previous : answer.matched);
  io(kHintIndex, answer.hint);
  io(kHintTerm, answer.hint_term);
  io(kContext, answer.round);
  io(kFlag, answer.suspect);
}
void visit_fields(auto& io, SameMessage<Heartbeat> auto& heartbeat) {
  io(kIndex, heartbeat.confirmed_round);
  io(kLogTerm, heartbeat.commit_term);
  io(kCommit, heartbeat.commit);
  io(kContext, heartbeat.round);
  io(kOffset, heartbeat.highest_priority);
  io(kFlag, heartbeat.quiet);
}
void visit_fields(auto& io, SameMessage<HeartbeatAnswer> auto& answer) {
  io(kIndex, answer.durable);
  io(kCommit, answer.applied);
  io(kHintIndex, answer.matched);
  io(kContext, answer.round);
  io(kOffset, answer.priority);
  io(kReject, answer.suspect);
  io(kFlag, answer.vote_unreliable);
}
void visit_fields(auto& io, SameMessage<ReadIndexRequest> auto& request) {
  io(kContext, request.request_id);
  io(kFlag, request.needs_quorum);
}
void visit_fields(auto& io, SameMessage<ReadIndexAnswer> auto& answer) {
  io(kIndex, answer.index);
  io(kCommit, answer.commit);
  io(kContext, answer.request_id);
  io(kReject, answer.refused);
}
void visit_fields(auto&, SameMessage<TimeoutNow> auto&) {}
void visit_fields(auto& io, SameMessage<InstallSnapshot> auto& snapshot) {
  auto& chunk = *snapshot.chunk;
  io(kContext, chunk.checksum);
  io(kOffset, chunk.offset);
  io(kFlag, chunk.last);
  io(kSnapshotMeta, chunk.snapshot);
  io(kData, chunk.data);
}
void visit_fields(auto& io, SameMessage<SnapshotAnswer> auto& answer) {
  io(kIndex, answer.index);
  io(kContext, answer.suspect);
  io(kOffset, answer.offset);
  io(kReject, answer.failed);
  io(kFlag, answer.installed);
}
void visit_fields(auto& io, SameMessage<RepairRequest> auto& request) {
  io(kIndex, request.first);
  io(kHintIndex, request.last);
}
void visit_fields(auto& io, SameMessage<RepairAnswer> auto& answer) {
  io(kEntries, answer.entries);
}

// Builds the field mask of a message, in which each nonzero field has its bit set.
class FieldMaskBuilder {
 public:
  template <class Value>
  void operator()(FieldBit field, const Value& value) {
    if constexpr (std::integral<Value>) {
      bits_ |= bit_if(value != 0, field);
    } else if constexpr (requires { value.none(); }) {
      bits_ |= bit_if(!value.none(), field);
    } else if constexpr (requires { value.empty(); }) {
      bits_ |= bit_if(!value.empty(), field);
    } else {
      bits_ |= field;
    }
  }
  [[nodiscard]] uint32_t bits() const { return bits_; }

 private:
  uint32_t bits_ = 0;
};

// Writes the fields whose bits are set in the mask. Numbers are collected in the small buffer
// `out`, which is flushed to the result, `bytes`, before each variable-length field.
class FieldWriter {
 public:
  FieldWriter(uint32_t bits, FieldBuffer& out, std::string& bytes)
      : bits_(bits), out_(out), bytes_(bytes) {}

  template <class Value>
  void operator()(FieldBit field, const Value& value) {
    if ((bits_ & field) != 0) {
      write(value);
    }
  }
  // The mask bits from kReject up are flags without a value. Each lower bit announces a varint, so
  // a boolean that uses such a bit must also write a 1.
  void operator()(FieldBit field, bool value) {
    if (value && field < kReject) {
      out_.u8(1);
    }
  }

 private:
  void write(std::unsigned_integral auto number) { out_.varint(number); }
  void write(int number) { out_.varint(zigzag_encode(static_cast<uint64_t>(int64_t{number}))); }
  template <class Tag>
  void write(StrongInteger<Tag> position) {
    out_.id(position);
  }
  void write(const Entries& entries) { encode_entries(entries, out_, bytes_); }
  void write(const SnapshotMeta& meta) {
    out_.move_to(bytes_);
    Writer out(bytes_);
    out.id(meta.index);
    out.id(meta.term);
    encode(meta.config, out);
  }
  void write(const Buffer& data) {
    out_.move_to(bytes_);
    Writer(bytes_).bytes(data.view());
  }

  uint32_t bits_;
  FieldBuffer& out_;
  std::string& bytes_;
};

// Reads the fields whose bits are set in the mask. A numeric field that this kind of message does
// not use is skipped.
class FieldReader {
 public:
  FieldReader(uint32_t bits, Reader& in, const Buffer& frame)
      : bits_(bits), in_(in), frame_(frame) {}

  template <class Value>
  void operator()(FieldBit field, Value& value) {
    skip_numbers_before(field);
    if ((bits_ & field) != 0) {
      bits_ &= ~uint32_t{field};
      read(value);
    }
  }
  void operator()(FieldBit field, bool& value) {
    if (field < kReject) {
      uint64_t number = 0;
      (*this)(field, number);
      value = number != 0;
    } else {
      value = (bits_ & field) != 0;
    }
  }
  void skip_numbers_before(FieldBit field) {
    const uint32_t unused = bits_ & (field - 1) & (kReject - 1);
    for (uint32_t remaining_bits = unused; remaining_bits != 0;
         remaining_bits &= remaining_bits - 1) {
      in_.varint();
    }
    bits_ ^= unused;
  }

 private:
  template <std::unsigned_integral Number>
  void read(Number& number) {
    const uint64_t value = in_.varint();
    if (value > std::numeric_limits<Number>::max()) {
      in_.fail();
    }
    number = static_cast<Number>(value);
  }
  void read(int& number) { number = static_cast<int>(zigzag_decode(in_.varint())); }
  template <class Tag>
  void read(StrongInteger<Tag>& position) {
    position = read_position<StrongInteger<Tag>>(in_);
  }
  void read(Entries& entries) { entries = decode_entries(in_, frame_); }
  void read(SnapshotMeta& meta) {
    meta.index = read_position<Index>(in_);
    meta.term = read_position<Term>(in_);
    meta.config = decode_config(in_);
  }
  void read(Buffer& data) { data = slice_of(frame_, in_.bytes()); }

  uint32_t bits_;
  Reader& in_;
  const Buffer& frame_;
};

// Sets `body` to an empty message of the given kind. Returns false if the kind is unknown.
template <class... Kinds>
bool emplace_body(uint8_t kind, std::variant<Kinds...>& body) {
  return ((Kinds::kKind == kind && (body.template emplace<Kinds>(), true)) || ...);
}

}  // namespace

void encode(const Message& message, std::string& bytes) {
  std::visit(
      [&](const auto& body) {
        FieldMaskBuilder mask;
        mask(kTerm, message.term);
        visit_fields(mask, body);
        FieldBuffer out;
        out.u8(body.kKind);
        out.varint(mask.bits());
        FieldWriter writer(mask.bits(), out, bytes);
        writer(kTerm, message.term);
        visit_fields(writer, body);
        out.move_to(bytes);
      },
      message.body);
}

Result<Message> decode_message(const Buffer& frame) {
  Reader in(frame.view());
  Message message;
  const uint8_t kind = in.u8();
  const uint64_t bits = in.varint();
  if (!emplace_body(kind, message.body) || bits > kAllFields) {
    return Status(Code::kCorrupted, "cannot decode the raft message");
  }
  FieldReader reader(static_cast<uint32_t>(bits), in, frame);
  reader(kTerm, message.term);
  std::visit([&](auto& body) { visit_fields(reader, body); }, message.body);
  reader.skip_numbers_before(kReject);
  if (!in.done()) {
    return Status(Code::kCorrupted, "the raft message is truncated or has trailing bytes");
  }
  return message;
}

// ---- the fast path ------------------------------------------------------------------------------

namespace {

// Writes a field unless it is zero. A message starts with a bit mask of its nonzero fields, so a
// zero takes no bytes.
void write_if_nonzero(uint64_t value, MessageHeaderBuffer& out) {
  if (value != 0) {
    out.varint(value);
  }
}

}  // namespace

Message to_message(const SingleAppend& append) {
  Append body{append.previous, append.previous_term, append.commit, append.round, {}};
  body.entries.push_back(
      {append.previous.next(), append.term, EntryKind::kCommand, append.timestamp, append.payload});
  return {NodeId(), NodeId(), append.term, std::move(body)};
}

Message to_message(const AppendAck& answer) {
  AppendAnswer body;
  body.matched = answer.matched;
  body.round = answer.round;
  return {NodeId(), NodeId(), answer.term, std::move(body)};
}

void encode_header(const SingleAppend& append, MessageHeaderBuffer& out) {
  const uint32_t bits = kTerm | bit_if(!append.previous.none(), kIndex) |
                        bit_if(!append.previous_term.none(), kLogTerm) |
                        bit_if(!append.commit.none(), kCommit) |
                        bit_if(append.round != 0, kContext) | kEntries;
  out.u8(Append::kKind);
  out.varint(bits);
  out.id(append.term);
  write_if_nonzero(append.previous.value(), out);
  write_if_nonzero(append.previous_term.value(), out);
  write_if_nonzero(append.commit.value(), out);
  write_if_nonzero(append.round, out);
  out.u8(1);
  out.id(append.previous.next());
  out.u8(static_cast<uint8_t>(EntryKind::kCommand));
  out.id(append.term);
  out.varint(zigzag_encode(static_cast<uint64_t>(append.timestamp.micros())));
  out.varint(append.payload.size());
}

void encode(const AppendAck& answer, MessageHeaderBuffer& out) {
  out.u8(AppendAnswer::kKind);
  out.varint(kTerm | bit_if(!answer.matched.none(), kIndex) | bit_if(answer.round != 0, kContext));
  out.id(answer.term);
  write_if_nonzero(answer.matched.value(), out);
  write_if_nonzero(answer.round, out);
}

bool decode(std::string_view bytes, const Buffer& frame, SingleAppend& append) {
  constexpr uint64_t kRequiredFields = kTerm | kEntries;
  constexpr uint64_t kAllowedFields = kRequiredFields | kIndex | kLogTerm | kCommit | kContext;
  Reader in(bytes);
  if (in.u8() != Append::kKind) {
    return false;
  }
  const uint64_t bits = in.varint();
  if ((bits & kRequiredFields) != kRequiredFields || (bits & ~kAllowedFields) != 0) {
    return false;
  }
  append.term = read_position<Term>(in);
  append.previous = (bits & kIndex) != 0 ? read_position<Index>(in) : Index();
  append.previous_term = (bits & kLogTerm) != 0 ? read_position<Term>(in) : Term();
  append.commit = (bits & kCommit) != 0 ? read_position<Index>(in) : Index();
  append.round = (bits & kContext) != 0 ? in.varint() : 0;
  if (in.varint() != 1 || in.id<Index>() != append.previous.next() ||
      in.u8() != static_cast<uint8_t>(EntryKind::kCommand) || in.id<Term>() != append.term) {
    return false;
  }
  append.timestamp = Stamp::from_micros(static_cast<int64_t>(zigzag_decode(in.varint())));
  const std::string_view payload = in.bytes();
  if (!in.done() || payload.empty()) {
    return false;
  }
  append.payload = slice_of(frame, payload);
  return true;
}

bool decode(std::string_view bytes, AppendAck& answer) {
  constexpr uint64_t kAllowedFields = kTerm | kIndex | kContext;
  Reader in(bytes);
  if (in.u8() != AppendAnswer::kKind) {
    return false;
  }
  const uint64_t bits = in.varint();
  if ((bits & kTerm) == 0 || (bits & ~kAllowedFields) != 0) {
    return false;
  }
  answer.term = read_position<Term>(in);
  answer.matched = (bits & kIndex) != 0 ? read_position<Index>(in) : Index();
  answer.round = (bits & kContext) != 0 ? in.varint() : 0;
  return in.done();
}

}  // namespace quorate::raft
