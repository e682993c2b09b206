// SPDX-License-Identifier: Apache-2.0
// Declares RedisBatch, which carries Redis commands to a Raft group (redis/README.md), and the
// commands for related background work, such as eviction.
//
// Only nodes send these, never clients. The node that sends a RedisBatch must already have checked
// the client's rights for its keys.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "kv/verbs/batch_verbs.h"
#include "redis/call.h"
#include "state/machine.h"

namespace quorate::kv {

inline constexpr Rule kDbNumber = {.max = redis::kDatabaseCount - 1};
inline constexpr Rule kPopId = {.max = 32};
inline constexpr Rule kPopIds = {.max = limits::kExpireItemsMax, .item_rule = &kPopId};
// The size limit of a transaction keeps the number of its watched keys below this.
inline constexpr Rule kWatchedKeys = {.max = 256 * 1024};
// The format level from which a pipeline may contain transactions.
inline constexpr uint8_t kPipelinedTransactionsLevel = 5;
inline constexpr Rule kPipelinedTransactions = {.since = 1};

// A batch of Redis commands, sent to a group as one command or query: a single command, a MULTI
// transaction, or part of a client's pipeline. No other client's command runs in between.
struct RedisBatch {
  using Answer = RedisBatchResult;
  static constexpr Verb kInternal = {.name = {},
                                     .text = {},
                                     .version = 1,
                                     .levels = {0, kPipelinedTransactionsLevel},
                                     .hooks = {.error = true, .may_grow = true}};
  enum class Kind : uint8_t {
    // Independent commands and `transactions`. The group always runs the first of them. It may stop
    // before any later one if the replies have grown too large or the batch has done too much work.
    kPipeline = 0,
    kAtomic = 1,
    kBlocking = 2,  // one command, which may block its client
    kEffects = 3,   // the writes that the leader recorded while it ran a script
  };
  // Nobody knows whether a script adds data until the leader runs it. So the node that the client
  // is connected to says in advance whether growth is allowed, based on its own free memory. The
  // same applies to the other commands that only the leader executes.
  enum class GrowthPolicy : uint8_t {
    kAny = 0,
    kNone = 1,
    kOnlyIfDraining =
        2,  // only if its first write is allowed while memory is short; see redis::Store
  };
  struct WatchedKey {
    redis::DbIndex db = 0;
    std::string_view key = {};
    Revision modified = {};        // the revision of the key's last change; 0 if it was missing
    uint64_t expiry_micros = 0;    // the key's expiry time, as in Item::expiry_micros()
    Revision watch_revision = {};  // for a missing key: the group's revision at the WATCH
    static void fields(auto& self, auto& io) {
      io("db", self.db, kDbNumber);
      io("key", self.key, kKeyName);
      io("modified", self.modified);
      io("ends", self.expiry_micros);
      io("since", self.watch_revision);
    }
    bool operator==(const WatchedKey&) const = default;
  };
  // The commands at the positions [begin, end) of `commands`.
  struct CommandRange {
    uint32_t begin = 0;
    uint32_t end = 0;
    static void fields(auto& self, auto& io) {
      io("begin", self.begin);
      io("end", self.end);
    }
    bool operator==(const CommandRange&) const = default;
  };
  // If true, only the leader executes the commands. It replicates the resulting writes (as a
  // RedisBatch of kind kEffects), not the commands. Set for commands with the flag kSpeculative,
  // such as EVAL, and for reads that were too long to run as a query.
  bool is_speculative = false;
  Kind kind = Kind::kPipeline;
  KeyspaceId keyspace = {};
  redis::DbIndex db = 0;
  bool is_resp3 = false;
  uint64_t seed = 0;               // for reads with random results
  std::string_view commands = {};  // see redis::append_command()
  redis::ClientAccess access = {};
  GrowthPolicy growth = GrowthPolicy::kAny;
  // The client's address and user name, which the leader reports if a script runs for long. The
  // leader also shares its time among the users. They are only sent if `is_speculative` is true.
  std::string_view client = {};
  std::string_view user = {};
  // The conditions of an atomic RedisBatch. If a watched key has changed or a compare is false, the
  // group executes `else_commands` instead of `commands`.
  std::vector<WatchedKey> watched = {};
  std::vector<Compare> compares = {};
  std::string_view else_commands = {};
  // For a blocking pop: identifies the connection and this pop. The group remembers how to put the
  // popped element back, in case the reply is lost. It keeps that record until it applies an
  // AcknowledgePops with this id, or the connection's next pop.
  std::string_view pop_id = {};
  // The next three fields are only used with kEffects, which replicates the writes of a script that
  // the leader has run. `digest` and `executed_at` are the state digest and the timestamp that the
  // script ran with. A replica applies the writes only if both still match, because the writes may
  // depend on the data and the time that the script has read. `answer` is the encoded response for
  // the client.
  uint64_t digest = 0;
  Stamp executed_at = {};
  std::string_view answer = {};
  // The format level (the version of the command set) at which all replicas must run the commands;
  // see redis::BatchContext::level. For a client's commands, the node uses the cluster's active
  // level.
  uint8_t level = state::kBaselineLevel;
  // Set by Api::propose_redis_batch(); see redis::BatchContext::is_clock_skewed.
  bool is_clock_skewed = false;
  // True if the sender can fetch a reply that does not fit into the answer (large_reply.h).
  bool accepts_large_reply = false;
  // The transactions of a pipeline, in order. Each runs like a batch of kind kAtomic without
  // conditions, and its failure does not affect the other commands.
  std::vector<CommandRange> transactions = {};

  [[nodiscard]] FieldError error() const;
  // Checks that this release supports the format level `level`, and that all commands exist at that
  // level. Returns kCorrupted if not. A node must never propose a RedisBatch that fails this check,
  // because a replica stops at a log entry that it cannot execute.
  [[nodiscard]] Status check_supported() const;
  [[nodiscard]] bool may_grow() const;
  // A node at its memory limit keeps a reserve for commands that add only a little data, such as
  // LMOVE. True if this RedisBatch contains such a command.
  [[nodiscard]] bool uses_reserve() const;
  static void fields(auto& self, auto& io) {
    io("is_tried", self.is_speculative);
    io("kind", self.kind);
    io("keyspace", self.keyspace, kParentKeyspace);
    io("db", self.db, kDbNumber);
    io("commands", self.commands);
    io("level", self.level);
    if (self.kind == Kind::kEffects) {
      io("digest", self.digest);
      io("at", self.executed_at);
      io("answer", self.answer);
      return;
    }
    io("is_resp3", self.is_resp3);
    io("seed", self.seed);
    io("access", self.access);
    io("is_clock_skewed", self.is_clock_skewed);
    io("accepts_large_reply", self.accepts_large_reply);
    if (self.is_speculative) {
      io("growth", self.growth);
      io("client", self.client);
      io("user", self.user);
    }
    if (self.kind == Kind::kAtomic) {
      io("watched", self.watched, kWatchedKeys);
      io("compares", self.compares, kTxnList);
      io("otherwise", self.else_commands);
    } else if (self.kind == Kind::kBlocking) {
      io("holder", self.pop_id, kPopId);
    } else {
      io("transactions", self.transactions, kPipelinedTransactions);
    }
  }
  bool operator==(const RedisBatch&) const = default;
};

// Tells the group whether the replies of blocking pops have reached their clients (see
// RedisBatch::pop_id). If `restore_elements` is true, they have not, and the group pushes the
// popped elements back. Otherwise the pops are acknowledged, and the group deletes its records of
// them.
struct AcknowledgePops {
  using Answer = AdminResult;
  std::vector<std::string_view> pop_ids = {};
  bool restore_elements = false;
  static void fields(auto& self, auto& io) {
    io("holders", self.pop_ids, kPopIds);
    io("gives_back", self.restore_elements);
  }
  bool operator==(const AcknowledgePops&) const = default;
};

// Erases the elements (rows) of deleted collections, for at most `limit` steps. Deleting a large
// collection only removes its key; the leader then proposes this command until the rows are gone.
struct SweepDeleted {
  using Answer = AdminResult;
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) { io("limit", self.limit); }
  bool operator==(const SweepDeleted&) const = default;
};

// Removes the Pub/Sub subscriptions of a node process (a listener, see redis/messages.h). The
// leader proposes it when that process has sent no RenewSubscriptions heartbeat for
// kListenerHeartbeatTimeout, or is known to have exited.
struct DropSubscriptions {
  using Answer = AdminResult;
  uint64_t listener = 0;
  static void fields(auto& self, auto& io) { io("listener", self.listener); }
  bool operator==(const DropSubscriptions&) const = default;
};
inline constexpr Duration kListenerHeartbeatTimeout = Duration::seconds(10);

// The heartbeat by which a node process keeps its Pub/Sub subscriptions alive. The answer's `steps`
// is the number of subscriptions that the group has for that process.
struct RenewSubscriptions {
  using Answer = AdminResult;
  uint64_t listener = 0;
  static void fields(auto& self, auto& io) { io("listener", self.listener); }
  bool operator==(const RenewSubscriptions&) const = default;
};

// Evicts the given keys. The leader chooses them and proposes this command if a keyspace is over
// its quota, or if a node has asked for memory to be freed (SetEvictionTarget).
struct Evict {
  using Answer = AdminResult;
  KeyspaceId keyspace = {};
  std::vector<std::string_view> keys = {};
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("keys", self.keys, kKeyNames);
  }
  bool operator==(const Evict&) const = default;
};

// Asks the group to evict keys during the next second, whenever its table is larger than `target`
// bytes (as counted by nominal_bytes() in record.h). Any node that is over its memory limit
// proposes this command. If several nodes do, the lowest target applies.
struct SetEvictionTarget {
  using Answer = AdminResult;
  // A `target` that requests no eviction. The leader proposes it to clear the target of an earlier
  // SetEvictionTarget once that target has expired.
  static constexpr uint64_t kNoTarget = UINT64_MAX;
  uint64_t target = 0;
  static void fields(auto& self, auto& io) { io("target", self.target); }
  bool operator==(const SetEvictionTarget&) const = default;
};

// When a RedisBatch is sent as a query, it cannot write. Execution stops before the first Redis
// command that needs to write, and the answer reports that in RedisBatchResult::outcome.
using Query = std::variant<Get, GetMany, Scan, Changes, Stats, Find, Indexes, RedisBatch,
                           ReadChangeFeed, RenewSubscriptions, CheckSaved>;

}  // namespace quorate::kv

template <>
inline constexpr std::array<std::string_view, 4>
    quorate::verb::kNamesOf<quorate::kv::RedisBatch::Kind> = {"pipeline", "atomic", "blocking",
                                                              "effects"};
template <>
inline constexpr std::array<std::string_view, 3>
    quorate::verb::kNamesOf<quorate::kv::RedisBatch::GrowthPolicy> = {"any", "none", "to_drain"};
