// SPDX-License-Identifier: Apache-2.0
// The answers of the key-value state machine: the typed results of its commands and queries. Each
// struct lists its members in fields(), from which its encoding is generated (verb/bytes.h).
//
// An answer does not own its strings. Inside the state machine, its string_views point into the
// table that stores the keys. In a decoded answer, they point into the encoded bytes.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "kv/verbs/items.h"
#include "redis/command.h"

namespace quorate::kv {

struct GetResult {  // the answer to get; a missing key gives not_found instead
  Item item = {};
  static void fields(auto& self, auto& io) { io("item", self.item); }
  bool operator==(const GetResult&) const = default;
};

struct PutResult {  // the answer to put, append and set_range
  Revision revision = {};
  uint64_t version = 0;
  uint64_t value_bytes = 0;
  Item previous = {};  // set if requested and the key existed
  static void fields(auto& self, auto& io) {
    io("revision", self.revision);
    io("version", self.version);
    io("value_bytes", self.value_bytes);
    io("previous", self.previous);
  }
  bool operator==(const PutResult&) const = default;
};

struct DeleteResult {  // the answer to delete, delete_many, delete_range and flush
  uint64_t count = 0;
  Revision revision = {};  // the group's revision after the command
  bool more = false;       // delete_range stopped at its limit
  Item previous = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("revision", self.revision);
    io("more", self.more);
    io("previous", self.previous);
  }
  bool operator==(const DeleteResult&) const = default;
};

struct TouchResult {  // the answer to touch and touch_many
  // The number of updated keys. Removing the TTL of a key that has none does not count.
  uint64_t count = 0;
  Stamp expires = Stamp::never();
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("expires_at", self.expires, kExpiry);
  }
  bool operator==(const TouchResult&) const = default;
};

struct IncrementResult {
  int64_t value = 0;
  Revision revision = {};
  uint64_t version = 0;
  static void fields(auto& self, auto& io) {
    io("value", self.value);
    io("version", self.version);
    io("revision", self.revision);
  }
  bool operator==(const IncrementResult&) const = default;
};

struct PutManyResult {
  uint64_t count = 0;
  Revision revision = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("revision", self.revision, kNotForClients);
  }
  bool operator==(const PutManyResult&) const = default;
};

// The answer to get_many. The items are in request order, and found() is false for a missing key.
struct GetManyResult {
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) { io("items", self.items); }
  bool operator==(const GetManyResult&) const = default;
};

struct ScanPage {
  std::vector<Item> items = {};
  std::string_view resume = {};  // last key scanned, to continue after; empty on the last page
  Revision revision = {};        // the group's revision when the page was read
  static void fields(auto& self, auto& io) {
    io("items", self.items);
    io("resume", self.resume);
    io("revision", self.revision);
  }
  bool operator==(const ScanPage&) const = default;
};

// The answer to a RedisBatch, which is a batch of Redis commands (redis_verbs.h).
struct RedisBatchResult {
  static constexpr verb::Verb kInternal = {
      .name = {}, .text = {}, .version = 2, .levels = {0, 2, 5}};
  static constexpr verb::Rule kSinceVersion1 = {.since = 1};
  static constexpr verb::Rule kSinceVersion2 = {.since = 2};
  enum class Outcome : uint8_t {
    kDone = 0,
    // A blocking command such as BLPOP found no data, so the client must wait. `replies` has the
    // reply to send if it times out.
    kBlocked = 1,

    // A batch that is sent as a query bypasses the log, so it must neither write nor take long.
    // kNeedsWrite and kTooLong mean that such a batch has stopped early. The sender must resend the
    // remaining commands as a write.
    kNeedsWrite = 2,  // the next command needs to change the state
    kTooLong = 3,     // the next command needs more time, so the leader must run it speculatively

    // These two only occur with RedisBatch::accepts_large_reply. The next command is a read with a
    // large reply, and the sender must resend it at the start of a speculative batch.
    kLargeReply = 4,
    kNoReplyMemory = 5,  // the leader has no memory for that reply now
  };
  Outcome outcome = Outcome::kDone;
  bool conditions_met = true;     // false if a WATCHed key has changed or a compare has failed
  redis::DbIndex db = 0;          // database selected after the RedisBatch
  Revision revision = {};         // the group's revision after the RedisBatch
  std::string_view replies = {};  // all replies, concatenated, in RESP
  std::vector<uint64_t> reply_sizes = {};  // the length of each reply in `replies`
  // True if a blocking pop such as BLPOP has removed an element. The client's node must then
  // acknowledge the pop, or the group puts the element back (see RedisBatch::pop_id).
  bool has_unacked_pop = false;
  uint64_t timeout_millis = 0;          // for kBlocked; 0 means no timeout
  std::string_view retry_command = {};  // for kBlocked: the command to retry; empty if unchanged
  // The keyspace hits and misses, for INFO.
  redis::LookupCounters lookups = {};
  // The names of the destructive commands, such as FLUSHALL, that scripts have called. They go into
  // the audit log.
  std::vector<std::string_view> destructive_commands = {};
  // The changes of this batch of commands have the revisions `first_revision` to `revision`. CLIENT
  // TRACKING with NOLOOP uses this range to recognize a client's own writes. `first_revision` is 0
  // in a query.
  Revision first_revision = {};
  std::vector<redis::ScriptCallCount> script_calls = {};
  // If not zero, `replies` is empty, and the answering node keeps them under this id. See
  // large_reply.h.
  uint64_t large_reply_id = 0;
  uint64_t retry_millis = 0;  // for kBlocked; see redis::BlockedResult
  // The position of the first command of each of RedisBatch::transactions that was undone. The
  // reply of that command is the error, and the transaction's other replies are empty.
  std::vector<uint64_t> undone_transactions = {};
  static void fields(auto& self, auto& io) {
    io("end", self.outcome);
    io("held", self.conditions_met);
    io("db", self.db);
    io("revision", self.revision);
    io("replies", self.replies);
    io("sizes", self.reply_sizes);
    io("is_holding", self.has_unacked_pop);
    io("hits", self.lookups.hits);
    io("misses", self.lookups.misses);
    io("destructive", self.destructive_commands);
    io("first_revision", self.first_revision);
    io("script_calls", self.script_calls);
    io("large_reply_id", self.large_reply_id);
    if (self.outcome == Outcome::kBlocked) {
      io("timeout_millis", self.timeout_millis);
      io("again", self.retry_command);
      io("retry_millis", self.retry_millis, kSinceVersion1);
    }
    io("undone", self.undone_transactions, kSinceVersion2);
  }
  bool operator==(const RedisBatchResult&) const = default;
};

using TxnOpResult =
    std::variant<Status, GetResult, PutResult, DeleteResult, TouchResult, IncrementResult>;

struct TxnResult {
  bool conditions_met = false;  // all compares were true, so `then` ran
  Revision revision = {};
  std::vector<TxnOpResult> answers = {};
};

// The answer to a write such as Delete or Txn. The Api translates these writes into Redis commands
// (see TranslatedRequest in commands.h), and builds the answer from the Redis replies. Only those
// replies travel between nodes, so this type needs no encoding.
using TranslatedResult = std::variant<Status, GetResult, PutResult, DeleteResult, TouchResult,
                                      IncrementResult, TxnResult>;

struct RateLimitResult {
  bool allowed = false;
  uint64_t tokens_left = 0;   // whole tokens
  Duration retry_after = {};  // until enough tokens are available; zero if allowed
  Duration full_after = {};   // until the bucket is full
  static void fields(auto& self, auto& io) {
    io("allowed", self.allowed);
    io("tokens_left", self.tokens_left);
    io("retry_after", self.retry_after);
    io("full_after", self.full_after);
  }
  bool operator==(const RateLimitResult&) const = default;
};

// The result of any command or query: an error, or the answer type that the command declares.
using Answer =
    std::variant<Status, GetResult, PutResult, DeleteResult, PutManyResult, GetManyResult, ScanPage,
                 RateLimitResult, ChangeList, KeyspaceUsage, ExpireResult, AdminResult, FindResult,
                 IndexList, RedisBatchResult, ChangeFeedPage, PendingItem>;

// Returns the answer to a Get that has found `item`.
[[nodiscard]] inline Answer final_answer(const Item& item) {
  return item.found() ? Answer(GetResult{item}) : Answer(Status(Reason::kNoSuchKey));
}

void encode(const Answer& answer, std::string& out);
// Writes the same bytes as the overload above, without constructing an Answer. This keeps Put fast.
void encode(const PutResult& put_result, std::string& out);
// Decodes an answer, which may itself be an error. Returns kCorrupted if the bytes are malformed.
[[nodiscard]] Answer decode_answer(std::string_view bytes);

}  // namespace quorate::kv

template <>
inline constexpr std::array<std::string_view, 6>
    quorate::verb::kNamesOf<quorate::kv::RedisBatchResult::Outcome> = {
        "done", "blocked", "writes", "too_long", "large_reply", "no_reply_memory"};
