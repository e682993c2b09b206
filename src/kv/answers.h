// SPDX-License-Identifier: Apache-2.0
// The answers of the key-value state machine. Their encoding is derived from their fields()
// (verb/bytes.h).
//
// Inside the state machine, the views of an answer point into the table. After decoding, they point
// into the encoded bytes.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "kv/pages.h"
#include "redis/command.h"

namespace quorate::kv {

struct Found {  // get; not_found is a refusal
  Item item = {};
  static void fields(auto& self, auto& io) { io("item", self.item); }
  bool operator==(const Found&) const = default;
};

struct Written {  // put, append, set_range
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
  bool operator==(const Written&) const = default;
};

struct Removed {  // delete, delete_many, delete_range
  uint64_t count = 0;
  Revision revision = {};  // of the last change of the group
  bool more = false;       // delete_range stopped at its limit
  Item previous = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("revision", self.revision);
    io("more", self.more);
    io("previous", self.previous);
  }
  bool operator==(const Removed&) const = default;
};

struct Touched {       // touch, touch_many
  uint64_t count = 0;  // keys updated; persist skips those without a TTL
  Stamp expires = Stamp::never();
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("expires_at", self.expires, kExpiry);
  }
  bool operator==(const Touched&) const = default;
};

struct Counted {  // increment
  int64_t value = 0;
  Revision revision = {};
  uint64_t version = 0;
  static void fields(auto& self, auto& io) {
    io("value", self.value);
    io("version", self.version);
    io("revision", self.revision);
  }
  bool operator==(const Counted&) const = default;
};

struct Stored {  // put_many
  uint64_t count = 0;
  Revision revision = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("revision", self.revision, kNotForClients);
  }
  bool operator==(const Stored&) const = default;
};

struct Items {  // get_many: in request order; found() is false for absent keys
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) { io("items", self.items); }
  bool operator==(const Items&) const = default;
};

struct Page {  // scan
  std::vector<Item> items = {};
  std::string_view resume = {};  // last key scanned, to continue after; empty on the last page
  Revision revision = {};        // of the group when the page was made
  static void fields(auto& self, auto& io) {
    io("items", self.items);
    io("resume", self.resume);
    io("revision", self.revision);
  }
  bool operator==(const Page&) const = default;
};

struct Ran {  // run
  enum class End : uint8_t {
    kDone = 0,
    kBlocked = 1,  // the client must block; the reply is the one to send on timeout

    // Only for queries. The commands that have no reply yet must be sent again:
    kWrites = 2,   // through the log
    kTooLong = 3,  // for speculative execution
  };
  End end = End::kDone;
  bool held = true;                  // the conditions held
  redis::Db db = 0;                  // database selected after the Run
  Revision revision = {};            // of the group, afterwards
  std::string_view replies = {};     // in RESP
  std::vector<uint64_t> sizes = {};  // of the reply of each command that has run
  bool has_unacked_pop = false;      // see Run::pop_id
  uint64_t timeout_millis = 0;       // for kBlocked; 0 means no timeout
  std::string_view again = {};       // for kBlocked: the command to retry; empty if unchanged
  redis::Lookups lookups = {};       // counted for a query; zero for a command
  std::vector<std::string_view> destructive = {};  // for the audit log; see redis::Session
  static void fields(auto& self, auto& io) {
    io("end", self.end);
    io("held", self.held);
    io("db", self.db);
    io("revision", self.revision);
    io("replies", self.replies);
    io("sizes", self.sizes);
    io("is_holding", self.has_unacked_pop);
    io("hits", self.lookups.hits);
    io("misses", self.lookups.misses);
    io("destructive", self.destructive);
    if (self.end == End::kBlocked) {
      io("timeout_millis", self.timeout_millis);
      io("again", self.again);
    }
  }
  bool operator==(const Ran&) const = default;
};

using OpAnswer = std::variant<Status, Found, Written, Removed, Touched, Counted>;

struct TxnDone {
  bool held = false;  // all compares were true, so `then` ran
  Revision revision = {};
  std::vector<OpAnswer> answers = {};
};

// The answer to a Request (commands.h). It is built from the replies of a Run and never encoded.
using RequestAnswer = std::variant<Status, Found, Written, Removed, Touched, Counted, TxnDone>;

struct Rated {  // rate_limit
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
  bool operator==(const Rated&) const = default;
};

// An error, or the answer type of a verb.
using Answer = std::variant<Status, Found, Written, Removed, Stored, Items, Page, Rated, ChangeList,
                            Usage, Expired, Settled, Dumped, Hits, IndexList, Ran, Trailed>;

void encode(const Answer& answer, std::string& out);
// For the hot path: writes the same bytes without the variant.
void encode(const Written& written, std::string& out);
// Returns the encoded answer or error, or kCorrupted if the bytes cannot be decoded.
[[nodiscard]] Answer decode_answer(std::string_view bytes);

}  // namespace quorate::kv

template <>
inline constexpr std::array<std::string_view, 4> quorate::verb::kNamesOf<quorate::kv::Ran::End> = {
    "done", "blocked", "writes", "too_long"};
