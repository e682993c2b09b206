// SPDX-License-Identifier: Apache-2.0
// Message: the messages between the replicas of one group. Each kind has its own struct, so that
// every field has one meaning. Message adds the fields that all kinds share.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <variant>

#include "base/codec.h"
#include "base/ids.h"
#include "base/status.h"
#include "raft/types.h"

namespace quorate::raft {

// ---- kinds --------------------------------------------------------------------------------------
//
// Each struct's kKind identifies it on the wire and must not change. message.cc describes how the
// fields are encoded.

// Asks whether the receiver would vote for the sender, without starting a new term.
struct PreVoteRequest {
  static constexpr uint8_t kKind = 1;
  Index last;  // the last entry of the sender's log
  Term last_term;
  bool operator==(const PreVoteRequest&) const = default;
};

struct PreVoteAnswer {
  static constexpr uint8_t kKind = 2;
  bool refused = false;
  bool operator==(const PreVoteAnswer&) const = default;
};

struct VoteRequest {
  static constexpr uint8_t kKind = 3;
  Index last;  // the last entry of the candidate's log
  Term last_term;
  // True in a leadership transfer. The receiver may then vote even though it has recently heard
  // from the leader.
  bool is_transfer = false;
  bool operator==(const VoteRequest&) const = default;
};

struct VoteAnswer {
  static constexpr uint8_t kKind = 4;
  bool refused = false;
  bool operator==(const VoteAnswer&) const = default;
};

// Contiguous entries of the leader's log, or none if the leader only asks whether the logs agree.
struct Append {
  static constexpr uint8_t kKind = 5;
  Index previous;  // the index of the entry that precedes `entries`
  Term previous_term;
  Index commit;  // the leader's commit index
  // The number of the leader's latest heartbeat broadcast. The follower echoes it, and so confirms
  // that the sender was still the leader at that time.
  uint64_t round = 0;
  Entries entries;
  bool operator==(const Append&) const = default;
};

struct AppendAnswer {
  static constexpr uint8_t kKind = 6;
  bool refused = false;
  Index matched = {};    // if accepted: the follower's durable log matches through here
  Index previous = {};   // if refused: echoes Append::previous
  Index hint = {};       // if refused: the last entry at which the logs may match
  Term hint_term = {};   // if refused: the follower's term at `hint`
  uint64_t round = 0;    // echoes Append::round
  bool suspect = false;  // the follower may have lost entries, so it counts in no quorum
  bool operator==(const AppendAnswer&) const = default;
};

struct Heartbeat {
  static constexpr uint8_t kKind = 7;
  Index commit;      // the leader's commit index
  Term commit_term;  // term at `commit`; only sent to a follower that lags
  // The number of this broadcast, which the response echoes. Zero means that the heartbeat only
  // carries the commit index and needs no response.
  uint64_t round = 0;
  // The newest heartbeat round that a quorum has answered. It is only sent to a follower that may
  // have lost data (Node::suspect()), which needs proof that the sender still leads.
  uint64_t confirmed_round = 0;
  int highest_priority = 0;  // the highest election priority among the voting followers
  bool quiet = false;        // the group is idle, and the leader stops its heartbeats
  bool operator==(const Heartbeat&) const = default;
};

struct HeartbeatAnswer {
  static constexpr uint8_t kKind = 8;
  Index durable = {};  // the last durable entry
  Index applied = {};
  Index matched = {};  // the follower's log is known to match the leader's through this index
  uint64_t round = 0;  // echoes Heartbeat::round
  int priority = 0;
  bool vote_unreliable = false;  // the follower cannot vote now, or could not after a restart
  bool suspect = false;          // the follower may have lost entries, so it counts in no quorum
  bool operator==(const HeartbeatAnswer&) const = default;
};

// A follower's request for a read index: the log index that it must apply before it serves a read.
struct ReadIndexRequest {
  static constexpr uint8_t kKind = 9;
  uint64_t request_id = 0;    // chosen by the follower and echoed in the response
  bool needs_quorum = false;  // the leader must confirm with a quorum, even if it has a lease
  bool operator==(const ReadIndexRequest&) const = default;
};

struct ReadIndexAnswer {
  static constexpr uint8_t kKind = 10;
  uint64_t request_id = 0;
  Index index = {};   // the follower must apply this index before it serves the read
  Index commit = {};  // the leader's commit index
  bool refused = false;
  bool operator==(const ReadIndexAnswer&) const = default;
};

// Leadership transfer: the receiver starts an election at once.
struct TimeoutNow {
  static constexpr uint8_t kKind = 11;
  bool operator==(const TimeoutNow&) const = default;
};

// A copyable value that is stored on the heap. Large but rare kinds of message use it, so that they
// do not increase the size of every Message.
template <class T>
class Boxed {
 public:
  Boxed() : box_(std::make_unique<T>()) {}
  explicit Boxed(T value) : box_(std::make_unique<T>(std::move(value))) {}
  Boxed(const Boxed& other) : Boxed(*other) {}
  Boxed(Boxed&& other) noexcept = default;
  Boxed& operator=(Boxed other) noexcept {
    box_ = std::move(other.box_);
    return *this;
  }
  ~Boxed() = default;

  // REQUIRES: this object has not been moved from.
  [[nodiscard]] T& operator*() { return *box_; }
  [[nodiscard]] const T& operator*() const { return *box_; }
  [[nodiscard]] T* operator->() { return box_.get(); }
  [[nodiscard]] const T* operator->() const { return box_.get(); }
  bool operator==(const Boxed& other) const { return **this == *other; }

 private:
  std::unique_ptr<T> box_;
};

struct InstallSnapshot {
  static constexpr uint8_t kKind = 12;
  Boxed<SnapshotChunk> chunk;
  bool operator==(const InstallSnapshot&) const = default;
};

struct SnapshotAnswer {
  static constexpr uint8_t kKind = 13;
  Index index = {};        // the last entry that the snapshot covers
  uint64_t offset = 0;     // the next byte that the follower expects
  bool installed = false;  // the follower has all that the snapshot covers
  bool failed = false;     // the leader must probe the follower's log again
  bool suspect = false;    // the follower may have lost entries, so it counts in no quorum
  bool operator==(const SnapshotAnswer&) const = default;
};

// Asks any replica for copies of log entries that are damaged on the sender's disk.
struct RepairRequest {
  static constexpr uint8_t kKind = 14;
  Index first;
  Index last;
  bool operator==(const RepairRequest&) const = default;
};

struct RepairAnswer {
  static constexpr uint8_t kKind = 15;
  // Copies of the requested entries, all durable at the sender. The receiver accepts only those
  // whose term equals that of the lost entry.
  Entries entries;
  bool operator==(const RepairAnswer&) const = default;
};

// ---- messages -----------------------------------------------------------------------------------

struct Message {
  using Body =
      std::variant<PreVoteRequest, PreVoteAnswer, VoteRequest, VoteAnswer, Append, AppendAnswer,
                   Heartbeat, HeartbeatAnswer, ReadIndexRequest, ReadIndexAnswer, TimeoutNow,
                   InstallSnapshot, SnapshotAnswer, RepairRequest, RepairAnswer>;
  NodeId from;
  NodeId to;
  // The sender's term. A PreVoteRequest, and a response that grants it, carry the next term.
  Term term;
  Body body;

  // Null if the message is of another kind.
  template <class Kind>
  [[nodiscard]] Kind* as() {
    return std::get_if<Kind>(&body);
  }
  template <class Kind>
  [[nodiscard]] const Kind* as() const {
    return std::get_if<Kind>(&body);
  }
  bool operator==(const Message&) const = default;
};

// Appends the encoded message to `out`. `from` and `to` are left out, because the connection that
// carries the message identifies both nodes.
void encode(const Message& message, std::string& out);
// Payloads are slices of `frame`, not copies.
[[nodiscard]] Result<Message> decode_message(const Buffer& frame);

// Fast path: nearly all messages between busy replicas are a SingleAppend or an AppendAck.
// They are encoded exactly like the equivalent Message, but are cheaper to build.

// An Append with exactly one entry. The entry contains commands, has the index `previous` + 1, and
// is from the sender's term.
struct SingleAppend {
  Term term;
  Index previous;
  Term previous_term;
  Index commit;
  uint64_t round = 0;
  Stamp timestamp;
  Buffer payload;
};
// An AppendAnswer that is not a refusal.
struct AppendAck {
  Term term;
  Index matched;
  uint64_t round = 0;
};
[[nodiscard]] Message to_message(const SingleAppend& append);
[[nodiscard]] Message to_message(const AppendAck& answer);

// A fixed-size buffer for an encoded message without its payload. The payload comes last on the
// wire, so the caller can append it separately.
using MessageHeaderBuffer = FixedBufferWriter<96>;
void encode_header(const SingleAppend& append, MessageHeaderBuffer& out);
void encode(const AppendAck& answer, MessageHeaderBuffer& out);
// These return false if the bytes are any other message. Use decode_message() then.
[[nodiscard]] bool decode(std::string_view bytes, const Buffer& frame, SingleAppend& append);
[[nodiscard]] bool decode(std::string_view bytes, AppendAck& answer);

}  // namespace quorate::raft
