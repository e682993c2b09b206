// SPDX-License-Identifier: Apache-2.0
// The verbs that carry Redis commands (redis/README.md), and those for their background work.
//
// All are internal. The sender of a Run must have checked the rights for the keys of its commands.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "kv/batch_verbs.h"
#include "redis/call.h"

namespace quorate::kv {

// Redis databases 1 to 15 use the highest keyspace numbers. They live in the groups of the default
// keyspace, and share its rights, quota, scripts and channels.
inline constexpr uint32_t kBeforeDatabases = limits::kKeyspacesMax + 1 - redis::kDatabases;
[[nodiscard]] constexpr KeyspaceId keyspace_of(KeyspaceId parent, redis::Db db) {
  return db == 0 ? parent : KeyspaceId(kBeforeDatabases + db);
}
[[nodiscard]] constexpr redis::Db db_of(KeyspaceId keyspace) {
  return static_cast<redis::Db>(std::max(keyspace.value(), kBeforeDatabases) - kBeforeDatabases);
}
[[nodiscard]] constexpr KeyspaceId parent_keyspace(KeyspaceId keyspace) {
  return db_of(keyspace) == 0 ? keyspace : KeyspaceId();
}

inline constexpr Rule kParentKeyspace = {.max = kBeforeDatabases};
inline constexpr Rule kDbNumber = {.max = redis::kDatabases - 1};
inline constexpr Rule kPopId = {.max = 32};
inline constexpr Rule kPopIds = {.max = limits::kExpireItemsMax, .each = &kPopId};

// One Redis command, a transaction or a pipeline. No other command runs between its commands.
struct Run {
  using Answer = Ran;
  enum class Kind : uint8_t {
    kPipeline = 0,  // may end after any command but the first, if the replies have become large
    kAtomic = 1,
    kBlocking = 2,  // one command, which may block its client
    kEffects = 3,   // the changes that a speculative execution produced
  };
  struct Watched {
    redis::Db db = 0;
    std::string_view key = {};
    Revision modified = {};  // zero if the key was absent
    uint64_t ends = 0;       // Item::ends()
    Revision since = {};     // revision of the group when an absent key was watched
    static void fields(auto& self, auto& io) {
      io("db", self.db, kDbNumber);
      io("key", self.key, kKeyName);
      io("modified", self.modified);
      io("ends", self.ends);
      io("since", self.since);
    }
    bool operator==(const Watched&) const = default;
  };
  // Set if a command has the flag kSpeculative, or if a read exceeded the step limit of queries.
  bool is_speculative = false;
  Kind kind = Kind::kPipeline;
  KeyspaceId keyspace = {};
  redis::Db db = 0;
  bool is_resp3 = false;
  uint64_t seed = 0;               // for reads with random results
  std::string_view commands = {};  // see redis::append_command()
  redis::Access access = {};
  // The client's node is short of memory, so a speculative command is undone if it adds data.
  bool must_not_grow = false;
  // The address and the user of the client of a speculative Run. Only the leader executes it, and
  // the leader names these if it takes long.
  std::string_view client = {};
  std::string_view user = {};
  // An atomic Run executes `otherwise` in place of `commands` unless all these conditions hold.
  std::vector<Watched> watched = {};
  std::vector<Compare> compares = {};
  std::string_view otherwise = {};
  // Identifies the connection and the pop of a blocking Run. The popped element is kept as an
  // unacknowledged pop until a Release or the connection's next pop.
  std::string_view pop_id = {};
  // For kEffects: the digest and timestamp of the speculative execution, which must match when the
  // effects are applied, and the encoded answer for the client.
  uint64_t digest = 0;
  Stamp at = {};
  std::string_view answer = {};

  [[nodiscard]] FieldError error() const;
  [[nodiscard]] bool may_grow() const;
  static void fields(auto& self, auto& io) {
    io("is_tried", self.is_speculative);
    io("kind", self.kind);
    io("keyspace", self.keyspace, kParentKeyspace);
    io("db", self.db, kDbNumber);
    io("commands", self.commands);
    if (self.kind == Kind::kEffects) {
      io("digest", self.digest);
      io("at", self.at);
      io("answer", self.answer);
      return;
    }
    io("is_resp3", self.is_resp3);
    io("seed", self.seed);
    io("access", self.access);
    if (self.is_speculative) {
      io("must_not_grow", self.must_not_grow);
    }
    if (self.is_speculative) {
      io("client", self.client);
      io("user", self.user);
    }
    if (self.kind == Kind::kAtomic) {
      io("watched", self.watched, kTxnPart);
      io("compares", self.compares, kTxnPart);
      io("otherwise", self.otherwise);
    } else if (self.kind == Kind::kBlocking) {
      io("holder", self.pop_id, kPopId);
    }
  }
  bool operator==(const Run&) const = default;
};

// Ends unacknowledged pops. With `gives_back` the elements are pushed back, because the clients
// will never receive them; otherwise the pops are acknowledged.
struct Release {
  using Answer = Settled;
  std::vector<std::string_view> pop_ids = {};
  bool gives_back = false;
  static void fields(auto& self, auto& io) {
    io("holders", self.pop_ids, kPopIds);
    io("gives_back", self.gives_back);
  }
  bool operator==(const Release&) const = default;
};

// Erases rows of collections that were removed; proposed by the leader.
struct Sweep {
  using Answer = Settled;
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) { io("limit", self.limit); }
  bool operator==(const Sweep&) const = default;
};

// Removes the subscriptions of a listener (redis/messages.h). The leader proposes it after
// kListenerSilenceMax without a Listen heartbeat.
struct Forget {
  using Answer = Settled;
  uint64_t listener = 0;
  static void fields(auto& self, auto& io) { io("listener", self.listener); }
  bool operator==(const Forget&) const = default;
};
inline constexpr Duration kListenerSilenceMax = Duration::seconds(10);

// The heartbeat of a listener. Settled::steps returns its number of subscriptions in the group.
struct Listen {
  using Answer = Settled;
  uint64_t listener = 0;
  static void fields(auto& self, auto& io) { io("listener", self.listener); }
  bool operator==(const Listen&) const = default;
};

// Evicts keys from a keyspace that is over its quota. The leader chooses the keys.
struct Evict {
  using Answer = Settled;
  KeyspaceId keyspace = {};
  std::vector<std::string_view> keys = {};
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("keys", self.keys, kKeyNames);
  }
  bool operator==(const Evict&) const = default;
};

// A Run that is sent as a query stops before its first write; see Ran::End.
using Query =
    std::variant<Get, GetMany, Scan, Changes, Stats, Dump, Find, Indexes, Run, Trail, Listen>;

}  // namespace quorate::kv

template <>
inline constexpr std::array<std::string_view, 4> quorate::verb::kNamesOf<quorate::kv::Run::Kind> = {
    "pipeline", "atomic", "blocking", "effects"};
