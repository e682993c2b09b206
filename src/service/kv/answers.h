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
#include "service/kv/pages.h"

namespace quorate::service::kv {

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
    io("expires", self.expires);
  }
  bool operator==(const Touched&) const = default;
};

struct Counted {  // increment
  int64_t value = 0;
  Revision revision = {};
  uint64_t version = 0;
  static void fields(auto& self, auto& io) {
    io("value", self.value);
    io("revision", self.revision);
    io("version", self.version);
  }
  bool operator==(const Counted&) const = default;
};

struct Stored {  // put_many
  uint64_t count = 0;
  Revision revision = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("revision", self.revision);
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

struct Hashed {  // of a hash: read, and written
  // Each field takes about this much in a response besides its name and value.
  static constexpr size_t kEntryBytes = 8;
  struct Entry {
    std::string_view name = {};  // empty where the question named it
    std::string_view value = {};
    bool is_there = true;
    static void fields(auto& self, auto& io) {
      io("is_there", self.is_there);
      io("name", self.name);
      io("value", self.value);
    }
    bool operator==(const Entry&) const = default;
  };
  int64_t number = 0;               // fields there are, that came or that went; or the sum
  Revision revision = {};           // of a write that changed something
  std::vector<Entry> entries = {};  // those asked for; or the sum, if it is decimal
  [[nodiscard]] size_t bytes() const {
    size_t bytes = entries.size() * kEntryBytes;
    for (const Entry& entry : entries) {
      bytes += entry.name.size() + entry.value.size();
    }
    return bytes;
  }
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("revision", self.revision);
    io("entries", self.entries);
  }
  bool operator==(const Hashed&) const = default;
};

using OpAnswer = std::variant<Status, Found, Written, Removed, Touched, Counted, Hashed>;

struct TxnDone {
  bool held = false;  // the compares held: `then` was done
  Revision revision = {};
  std::vector<OpAnswer> answers = {};
  static void fields(auto& self, auto& io) {
    io("held", self.held);
    io("revision", self.revision);
    io("answers", self.answers);
  }
  bool operator==(const TxnDone&) const = default;
};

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
using Answer = std::variant<Status, Found, Written, Removed, Touched, Counted, Stored, Items, Page,
                            TxnDone, Rated, ChangeList, Usage, Expired, Settled, Dumped, Hits,
                            IndexList, Hashed, Trailed>;

// The refusal for a hash where a string is needed, and the other way round.
inline constexpr char kWrongKind[] = "the key holds a value of another kind";
[[nodiscard]] inline Status wrong_kind() { return Status(Code::kPreconditionFailed, kWrongKind); }

// Two refusals with the code of a failed condition, which have other causes: a value that a unique
// index already has, and a dropped keyspace.
inline constexpr std::string_view kNotUnique = "another key has this value";  // begins it
inline constexpr char kDropped[] = "the keyspace was dropped";
inline constexpr char kBusy[] = "the group has more to write at once than it may; try again";
[[nodiscard]] inline bool is_of_condition(const Status& status) {
  const std::string_view message = status.message();
  return (status.code() == Code::kAlreadyExists && !message.starts_with(kNotUnique)) ||
         (status.code() == Code::kNotFound && message != kDropped);
}

void encode(const Answer& answer, std::string& out);
// For the hot path: writes the same bytes without the variant.
void encode(const Written& written, std::string& out);
// A Status in the result is the refusal, or kCorrupted if the bytes are no answer.
[[nodiscard]] Answer decode_answer(std::string_view bytes);

}  // namespace quorate::service::kv
