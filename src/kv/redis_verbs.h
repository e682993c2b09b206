// SPDX-License-Identifier: Apache-2.0
// The verbs that carry commands of Redis (redis/README.md), and those that tidy up after them.
//
// They are internal: the code that sends a Run has checked the rights for the keys of its commands.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "kv/batch_verbs.h"
#include "redis/call.h"

namespace quorate::kv {

// The databases 1 to 15 of the default keyspace are the last keyspaces. They live in its groups,
// and share its rights, quota, scripts and channels.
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

// One command, a transaction, or the commands of a pipeline, with nothing between them.
struct Run {
  using Answer = Ran;
  enum class Kind : uint8_t {
    kPipeline = 0,  // may end after any command but the first, if the replies have become large
    kAtomic = 1,
    kBlocking = 2,  // one command, which may ask to wait
    kEffects = 3,   // of a trial: see below
  };
  struct Watched {
    redis::Db db = 0;
    std::string_view key = {};
    Revision modified = {};  // zero: it was absent
    uint64_t ends = 0;       // Item::ends()
    Revision since = {};     // of the group, when the key was absent
    static void fields(auto& self, auto& io) {
      io("db", self.db, kDbNumber);
      io("key", self.key, kKeyName);
      io("modified", self.modified);
      io("ends", self.ends);
      io("since", self.since);
    }
    bool operator==(const Watched&) const = default;
  };
  // It has a command with the flag kSpeculative, or is a read that was too long.
  bool is_speculative = false;
  Kind kind = Kind::kPipeline;
  KeyspaceId keyspace = {};
  redis::Db db = 0;
  bool is_resp3 = false;
  uint64_t seed = 0;               // of the chance of reads
  std::string_view commands = {};  // see redis::append_command()
  redis::Access access = {};
  // The client's node is short of memory, so a tried command is undone if it has added data.
  bool must_not_grow = false;
  // An atomic Run does `otherwise` unless all of these hold.
  std::vector<Watched> watched = {};
  std::vector<Compare> compares = {};
  std::string_view otherwise = {};
  // A blocking Run names its connection. What it pops is held until Release, or the next pop.
  std::string_view pop_id = {};
  // Effects run only if they meet the state and the stamp of their trial, and have this
  // answer.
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

// Ends the holds of connections: their clients have the responses, or will never get them.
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

// Removes subscriptions of a listener (redis/messages.h). The leader proposes it when it has had no
// Listen for kListenerSilenceMax.
struct Forget {
  using Answer = Settled;
  uint64_t listener = 0;
  static void fields(auto& self, auto& io) { io("listener", self.listener); }
  bool operator==(const Forget&) const = default;
};
inline constexpr Duration kListenerSilenceMax = Duration::seconds(10);

// The heartbeat of a listener. The steps of its answer are the subscriptions that the group knows.
struct Listen {
  using Answer = Settled;
  uint64_t listener = 0;
  static void fields(auto& self, auto& io) { io("listener", self.listener); }
  bool operator==(const Listen&) const = default;
};

// Removes keys of a keyspace that is over its quota; the leader chooses them, and proposes it.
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

// A Run that is a query changes nothing: see Ran::End.
using Query =
    std::variant<Get, GetMany, Scan, Changes, Stats, Dump, Find, Indexes, Run, Trail, Listen>;

}  // namespace quorate::kv

template <>
inline constexpr std::array<std::string_view, 4> quorate::verb::kNamesOf<quorate::kv::Run::Kind> = {
    "pipeline", "atomic", "blocking", "effects"};
