// SPDX-License-Identifier: Apache-2.0
// Declares the writes that affect more than one key: batches, transactions, changes of keyspaces
// and indexes, and the background commands that the leader proposes. See also commands.h.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "kv/verbs/key_verbs.h"
#include "state/volatile_group.h"
#include "verb/fence.h"

namespace quorate::kv {

inline constexpr Rule kPutItems = {
    .min = 1,
    .max = limits::kBatchItemsMax,
    .example = R"([{"key":"a","value":"1"},{"key":"b","value":"2","ttl":"30s"}])",
    .resource = ResourceRole::kName};
inline constexpr Rule kTxnList = {.max = limits::kBatchItemsMax};

struct PutMany {
  using Answer = PutManyResult;
  static constexpr Verb kVerb = {
      .name = "put_many",
      .text = "Store many keys in one request.",
      .rights = rights::kWrite,
      .http = "POST /v1/kv:put_many",
      .cli_text = "ok, {count} stored",
      .details =
          "The request needs one round of consensus in each Raft group that holds some of the "
          "keys. An item may have a ttl or an expires_at_ms. Use key_base64 and value_base64 for "
          "binary data.",
      .may_grow = true};
  static constexpr Rule kIfAllAbsent = {
      .text = "Only if none of the keys exists. All keys must be in one group."};
  struct Item {
    std::string_view key = {};
    std::string_view value = {};
    Expiration expiration = {};
    static void fields(auto& self, auto& io) {
      io("key", self.key, kKeyName);
      io("value", self.value, kNewValue);
      io("lifetime", self.expiration, kTtlOrTime);
    }
    bool operator==(const Item&) const = default;
  };
  KeyspaceId keyspace = {};
  bool if_all_absent = false;
  std::vector<Item> items = {};
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("if_all_absent", self.if_all_absent, kIfAllAbsent);
    io("items", self.items, kPutItems);
  }
  bool operator==(const PutMany&) const = default;
};

struct DeleteMany {
  using Answer = DeleteResult;
  using Response = CountResponse;
  static constexpr Verb kVerb = {.name = "delete_many",
                                 .text = "Delete many keys.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/kv:delete_many",
                                 .cli_text = "{count} deleted"};
  KeyspaceId keyspace = {};
  std::vector<std::string_view> keys = {};
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("keys", self.keys, kKeyNames);
  }
  bool operator==(const DeleteMany&) const = default;
};

struct TouchMany {
  using Answer = TouchResult;
  using Response = CountResponse;
  static constexpr Verb kVerb = {.name = "touch_many",
                                 .text = "Set or remove the TTL of many keys.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/kv:touch_many",
                                 .cli_text = "{count} touched",
                                 .details = "Give either 'ttl' or 'persist'."};
  KeyspaceId keyspace = {};
  Expiration expiration = {};
  std::vector<std::string_view> keys = {};
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("lifetime", self.expiration, kTtlOrPersist);
    io("keys", self.keys, kKeyNames);
  }
  bool operator==(const TouchMany&) const = default;
};

// Removes at most `limit` keys from the front of the range; the answer says if more are left.
struct DeleteRange {
  using Answer = DeleteResult;
  using Response = DeleteRangeResponse;
  static constexpr Verb kVerb = {.name = "delete_range",
                                 .text = "Delete keys by prefix or range, in small steps.",
                                 .rights = rights::kWrite | rights::kDangerous,
                                 .http = "POST /v1/kv:delete_range",
                                 .cli_text = "{count} deleted",
                                 .details =
                                     "One request deletes at most 'limit' keys in each Raft group. "
                                     "The response says whether more keys remain.",
                                 .hooks = {.need = true}};
  static constexpr Rule kLimit = {.example = "1000"};
  KeyspaceId keyspace = {};
  Range range = {};
  uint64_t limit = 0;     // 0 means the maximum batch size
  bool is_flush = false;  // set for FLUSHDB and FLUSHALL, which send no keyspace notifications
  void need(auto& needs) const { needs.range(kVerb.rights, keyspace, range.begin, range.end); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("", self.range);
    io("limit", self.limit, kLimit);
    io("is_flush", self.is_flush, kNotForClients);
  }
  bool operator==(const DeleteRange&) const = default;
};

// Deletes all keys of a keyspace in one group at once, for FLUSHALL and FLUSHDB.
// SweepDeleted frees their memory afterwards. If one of the databases has an index, nothing is
// deleted, and the answer has `more` set; DeleteRange must then be used instead.
struct Flush {
  using Answer = DeleteResult;
  static constexpr uint8_t kLevel = 3;
  static constexpr Verb kInternal = {
      .name = "flush", .text = {}, .levels = {kLevel}, .hooks = {.need = true}};
  KeyspaceId keyspace = {};
  bool include_all_databases = false;  // also flush the other Redis databases of the keyspace
  void need(auto& needs) const { needs.range(DeleteRange::kVerb.rights, keyspace, "", ""); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("has_all_databases", self.include_all_databases);
  }
  bool operator==(const Flush&) const = default;
};

struct Compare {
  // The property of the key that is compared. kExpiryTime is its expiry time (see
  // Item::expiry_micros()).
  enum class Property : uint8_t {
    kVersion = 0,
    kCreated = 1,
    kModified = 2,
    kValue = 3,
    kExpiryTime = 4
  };
  enum class Relation : uint8_t { kEqual = 0, kNotEqual = 1, kLess = 2, kGreater = 3 };
  std::string_view key = {};
  // For a missing key, all numeric properties are 0, and the value is unequal to any value.
  Property property = Property::kVersion;
  Relation relation = Relation::kEqual;
  uint64_t number = 0;
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("key", self.key, kKeyName);
    io("what", self.property);
    io("relation", self.relation);
    if (self.property == Property::kValue) {
      io("value", self.value);
    } else {
      io("number", self.number);
    }
  }
  bool operator==(const Compare&) const = default;
};

// Runs the operations in `then` if all comparisons are true, or else those in `otherwise`. They run
// in order and in isolation. If an operation violates a quota, a unique index or a size limit, the
// whole transaction is undone, as with this server's MULTI. An operation that fails for any other
// reason changes nothing, and the other operations still take effect.
struct Txn {
  using Answer = TxnResult;
  static constexpr Verb kVerb = {.name = "transact",
                                 .text = "Run several operations atomically.",
                                 .hooks = {.need = true, .error = true}};
  using Op = std::variant<Get, Put, Delete, Touch, Increment, Append, SetRange>;
  KeyspaceId keyspace = {};  // the keyspace of the compares and of all operations
  std::vector<Compare> compares = {};
  std::vector<Op> then = {};
  std::vector<Op> otherwise = {};
  [[nodiscard]] FieldError error() const;
  void need(auto& needs) const {
    for (const Compare& compare : compares) {
      needs.name(rights::kRead, keyspace, compare.key);
    }
    for (const auto* ops : {&then, &otherwise}) {
      for (const Op& op : *ops) {
        std::visit([&needs](const auto& verb) { needs.verb(verb); }, op);
      }
    }
  }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("compares", self.compares, kTxnList);
    io("then", self.then, kTxnList);
    io("else", self.otherwise, kTxnList);
  }
  bool operator==(const Txn&) const = default;
};

inline constexpr Rule kAddedInVersion1 = {.since = 1};
inline constexpr Rule kNonDefaultKeyspace = {.min = 1, .max = kRealKeyspaceIdMax};
inline constexpr Rule kSettingsRevision = {.min = 1};

// Sends a group the settings of a keyspace. The limits are this group's share of the quota.
struct SetKeyspace {
  using Answer = AdminResult;
  static constexpr Verb kInternal = {.name = {},
                                     .text = {},
                                     .version = 2,
                                     .levels = {0, state::kVolatileLevel, state::kBackingLevel}};
  static constexpr Rule kAddedInVersion2 = {.since = 2};
  KeyspaceId keyspace = {};
  // The version of the settings. A group that already has this version or a newer one ignores the
  // command.
  uint64_t revision = 0;
  uint64_t keys_max = 0;     // 0 means no quota
  uint64_t bytes_max = 0;    // of keys and values; 0 means no quota
  bool is_volatile = false;  // the same in every version of the settings
  BackingMode backing = BackingMode::kNone;
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kParentKeyspace);
    io("revision", self.revision);
    io("keys_max", self.keys_max);
    io("bytes_max", self.bytes_max);
    io("volatile", self.is_volatile, kAddedInVersion1);
    io("backing", self.backing, kAddedInVersion2);
  }
  bool operator==(const SetKeyspace&) const = default;
};

// Sets the size threshold for compressing a keyspace's values. A value is stored compressed only if
// compression makes it at least one eighth smaller.
struct SetCompression {
  using Answer = AdminResult;
  KeyspaceId keyspace = {};
  // The version of the settings, starting at 1. A group ignores the command if it has already
  // applied a SetCompression with this version or a newer one.
  uint64_t revision = 0;
  uint64_t threshold_bytes = 0;  // the threshold in bytes; 0 turns compression off
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kParentKeyspace);
    io("revision", self.revision, kSettingsRevision);
    io("above", self.threshold_bytes);
  }
  bool operator==(const SetCompression&) const = default;
};

// Rejects all later writes to the keyspace, and removes its data incrementally. This is permanent:
// keyspace numbers are never reused.
struct DropKeyspace {
  using Answer = AdminResult;
  KeyspaceId keyspace = {};
  static void fields(auto& self, auto& io) { io("keyspace", self.keyspace, kNonDefaultKeyspace); }
  bool operator==(const DropKeyspace&) const = default;
};

// Creates a secondary index on the JSON field `path`. It covers each key whose value is JSON and
// has a scalar in that field. Fails with already_exists if a different index has the same name.
struct CreateIndex {
  using Answer = AdminResult;
  using Response = ChangedResponse;
  static constexpr Verb kVerb = {.name = "create_index",
                                 .text = "Create an index on a field of JSON values.",
                                 .rights = rights::kAdmin,
                                 .http = "POST /v1/kv:create_index",
                                 .cli_text = "{changed?ok:ok, it already exists}",
                                 .details =
                                     "The index is built in the background, and every write keeps "
                                     "it up to date. Use dots for a nested field, as in user.age. "
                                     "A unique index requires a keyspace with a single partition.",
                                 .may_grow = true,
                                 .hooks = {.need = true, .error = true}};
  static constexpr Rule kField = {.example = R"("user.age")"};
  static constexpr Rule kUnique = {
      .text = "Reject a write if another key has the same value in this field."};
  KeyspaceId keyspace = {};
  std::string_view index = {};
  std::string_view path = {};
  bool unique = false;
  [[nodiscard]] FieldError error() const;
  void need(auto& needs) const { needs.range(rights::kAdmin, keyspace, "", ""); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("index", self.index, kIndexName);
    io("field", self.path, kField);
    io("unique", self.unique, kUnique);
  }
  bool operator==(const CreateIndex&) const = default;
};

// Drops an index. Queries stop seeing it at once, and its entries are removed in the background.
struct DropIndex {
  using Answer = AdminResult;
  using Response = ChangedResponse;
  static constexpr Verb kVerb = {.name = "drop_index",
                                 .text = "Drop an index.",
                                 .rights = rights::kAdmin,
                                 .http = "POST /v1/kv:drop_index",
                                 .cli_text = "{changed?ok:there was no such index}",
                                 .details = "Its memory is freed in the background.",
                                 .hooks = {.need = true}};
  KeyspaceId keyspace = {};
  std::string_view index = {};
  void need(auto& needs) const { needs.range(rights::kAdmin, keyspace, "", ""); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("index", self.index, kIndexName);
  }
  bool operator==(const DropIndex&) const = default;
};

struct ResetFence {
  using Answer = AdminResult;
  using Response = ChangedResponse;
  static constexpr Verb kVerb = {.name = "reset_fence",
                                 .text = "Forget the largest fencing token of a lock.",
                                 .rights = rights::kAdmin,
                                 .http = "POST /v1/kv:reset_fence",
                                 .cli_text = "{changed?ok:the keyspace had no token of this lock}",
                                 .details = verb::kResetFenceDetails,
                                 .hooks = {.need = true}};
  KeyspaceId keyspace = {};
  std::string_view lock = {};
  uint64_t domain = 0;  // a verb::DomainId
  void need(auto& needs) const { needs.range(rights::kAdmin, keyspace, "", ""); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("lock", self.lock, verb::kResetFenceLock);
    io("domain", self.domain, verb::kResetFenceDomain);
  }
  bool operator==(const ResetFence&) const = default;
};

// Builds or removes index entries, and erases the data of dropped keyspaces, for at most `limit`
// steps. The leader proposes this command repeatedly while such work is left.
struct Cleanup {
  using Answer = AdminResult;
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) { io("limit", self.limit); }
  bool operator==(const Cleanup&) const = default;
};

// Removes the records that have expired by the time `cutoff_time`. The leader proposes this
// command.
struct ExpireDue {
  using Answer = ExpireResult;
  Stamp cutoff_time = {};
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) {
    io("through", self.cutoff_time);
    io("limit", self.limit);
  }
  bool operator==(const ExpireDue&) const = default;
};

}  // namespace quorate::kv

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<kv::Compare::Property> = {
    "version", "created", "modified", "value", "ends"};
template <>
inline constexpr std::array<std::string_view, 4> kNamesOf<kv::Compare::Relation> = {
    "equal", "not_equal", "less", "greater"};
}  // namespace quorate::verb
