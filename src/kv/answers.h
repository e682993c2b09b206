// SPDX-License-Identifier: Apache-2.0
// The answers of the key-value machine; their bytes follow from their declarations
// (verb/bytes.h).
//
// Inside the machine, the views of an answer point into its table; after decoding, into the given
// bytes.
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
  Item previous = {};  // if asked for and there was one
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
  uint64_t count = 0;  // keys that end as asked; not those that never did, of a persist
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

struct Items {  // get_many: in the order of the question, absent ones not found()
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) { io("items", self.items); }
  bool operator==(const Items&) const = default;
};

struct Page {  // scan
  std::vector<Item> items = {};
  std::string_view resume = {};  // the last key looked at: go on behind it; empty: this is all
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
    kBlocked = 1,  // the reply is the one for the end of the wait
    // A query ends in these ways. The commands without a reply must be sent as a command, ...
    kWrites = 2,
    kTooLong = 3,  // ... or as one that is tried
  };
  End end = End::kDone;
  bool held = true;                  // the conditions held
  redis::Db db = 0;                  // that is selected afterwards
  Revision revision = {};            // of the group, afterwards
  std::string_view replies = {};     // in RESP
  std::vector<uint64_t> sizes = {};  // of the reply of each command that has run
  bool has_unacked_pop = false;      // see Run::pop_id
  uint64_t timeout_millis = 0;       // of kBlocked; 0: for ever
  std::string_view again = {};       // of kBlocked: the encoded command to repeat; empty: the same
  redis::Lookups lookups = {};       // of a query; zero for a command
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
    if (self.end == End::kBlocked) {
      io("timeout_millis", self.timeout_millis);
      io("again", self.again);
    }
  }
  bool operator==(const Ran&) const = default;
};

using OpAnswer = std::variant<Status, Found, Written, Removed, Touched, Counted>;

struct TxnDone {
  bool held = false;  // the compares held: `then` was done
  Revision revision = {};
  std::vector<OpAnswer> answers = {};
};

// The answer to a Request (commands.h). It is decoded from the replies of a Run, and has no bytes.
using RequestAnswer = std::variant<Status, Found, Written, Removed, Touched, Counted, TxnDone>;

struct Rated {  // rate_limit
  bool allowed = false;
  uint64_t tokens_left = 0;   // whole ones
  Duration retry_after = {};  // until the cost would be there; zero if allowed
  Duration full_after = {};   // until the bucket is full
  static void fields(auto& self, auto& io) {
    io("allowed", self.allowed);
    io("tokens_left", self.tokens_left);
    io("retry_after", self.retry_after);
    io("full_after", self.full_after);
  }
  bool operator==(const Rated&) const = default;
};

// A refusal, or one kind per verb.
using Answer = std::variant<Status, Found, Written, Removed, Stored, Items, Page, Rated, ChangeList,
                            Usage, Expired, Settled, Dumped, Hits, IndexList, Ran, Trailed>;

void encode(const Answer& answer, std::string& out);
// For the hot path: writes the same bytes without the variant.
void encode(const Written& written, std::string& out);
// A Status in the result is the refusal, or kCorrupted if the bytes are no answer.
[[nodiscard]] Answer decode_answer(std::string_view bytes);

}  // namespace quorate::kv

template <>
inline constexpr std::array<std::string_view, 4> quorate::verb::kNamesOf<quorate::kv::Ran::End> = {
    "done", "blocked", "writes", "too_long"};
