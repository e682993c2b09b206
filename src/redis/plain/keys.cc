// SPDX-License-Identifier: Apache-2.0
// The commands on keys of any type, and on all keys of a database.
#include <algorithm>

#include "base/limits.h"
#include "redis/cursors.h"
#include "redis/families.h"
#include "redis/messages.h"
#include "redis/plain/hash.h"
#include "redis/plain/set.h"
#include "state/decimal.h"

namespace quorate::redis::plain {
namespace {

constexpr char kSameKeyError[] = "ERR source and destination objects are the same";
// The memory that is charged for a key in a page of SCAN, in addition to its length.
constexpr size_t kCollectedKeyBytes = 32;

void del(Call& call) {
  call.reply.integer(std::ranges::count_if(call.arguments.subspan(1),
                                           [&](auto key) { return delete_key(call, key); }));
}

void exists(Call& call) {
  call.reply.integer(std::ranges::count_if(call.arguments.subspan(1),
                                           [&](auto key) { return call.find(key).found; }));
}

void key_type(Call& call) {
  const KeyEntry key = call.find(call[1]);
  call.reply.simple(key.found ? name_of(key.type) : "none");
}

// ---- expiry -------------------------------------------------------------------------------------

template <ExpiryFormat kFormat>
void expire(Call& call) {
  const Arguments options = call.arguments.subspan(3);
  for (const std::string_view word : options) {
    if (!equals_ignore_case(word, "nx") && !equals_ignore_case(word, "xx") &&
        !equals_ignore_case(word, "gt") && !equals_ignore_case(word, "lt")) {
      Call::fail("ERR Unsupported option " + std::string(word.substr(0, 128)));
    }
  }
  const auto has_option = [options](std::string_view option) {
    return std::ranges::any_of(options,
                               [option](auto word) { return equals_ignore_case(word, option); });
  };
  Call::require(!(has_option("nx") && (has_option("xx") || has_option("gt") || has_option("lt"))),
                "ERR NX and XX, GT or LT options at the same time are not compatible");
  Call::require(!(has_option("gt") && has_option("lt")),
                "ERR GT and LT options at the same time are not compatible");
  const Stamp expires = parse_expiry(call, 2, kFormat, false);
  const Stamp old_expiry = call.find(call[1]).expires;
  const bool is_refused = has_option(old_expiry == Stamp::never() ? "xx" : "nx") ||
                          (has_option("gt") && expires.millis() <= old_expiry.millis()) ||
                          (has_option("lt") && expires.millis() >= old_expiry.millis());
  call.reply.integer(!is_refused && expire_key(call, call[1], expires));
}

template <ExpiryFormat kFormat>
void ttl(Call& call) {
  const KeyEntry key = call.find(call[1]);
  if (!key.found || key.expires == Stamp::never()) {
    return call.reply.integer(key.found ? -1 : -2);
  }
  const int64_t millis = key.expires.millis() - (is_absolute(kFormat) ? 0 : call.now().millis());
  call.reply.integer((millis + millis_per_unit(kFormat) / 2) / millis_per_unit(kFormat));
}

void persist(Call& call) { call.reply.integer(persist_key(call, call[1])); }

// ---- moving and copying -------------------------------------------------------------------------

DbIndex parse_database(const Call& call, size_t at) {
  const int64_t db = parse_integer_in_range(call, at, INT32_MIN, INT32_MAX);
  Call::require(db >= 0 && db < kDatabaseCount, "ERR DB index is out of range");
  return static_cast<DbIndex>(db);
}

template <bool kReplaces>
void rename_key(Call& call) {
  Call::require(call.find(call[1]).found, kNoSuchKey);
  const bool should_move = call[1] != call[2] && (kReplaces || !call.find(call[2]).found);
  if (should_move) {
    call.move(call.db_key(call[1]), call.db_key(call[2]));
    call.notify(KeyspaceEventClass::kGeneric, "rename_from", call[1]);
    call.notify(KeyspaceEventClass::kGeneric, "rename_to", call[2]);
  }
  if (kReplaces) {
    call.reply.ok();
  } else {
    call.reply.integer(should_move);
  }
}

void move_key(Call& call) {
  const DbKey target{parse_database(call, 2), call[1]};
  Call::require(target.db != call.context.db, kSameKeyError);
  const bool should_move = call.find(call[1]).found && !call.find(target).found;
  if (should_move) {
    call.move(call.db_key(call[1]), target);
    call.notify(KeyspaceEventClass::kGeneric, "move_from", call[1]);
    call.notify(KeyspaceEventClass::kGeneric, "move_to", target);
  }
  call.reply.integer(should_move);
}

void copy_key(Call& call) {
  DbKey target = call.db_key(call[2]);
  bool replaces = false;
  for (size_t at = 3; at < call.size(); ++at) {
    if (call.is_keyword(at, "replace")) {
      replaces = true;
    } else {
      Call::require(call.is_keyword(at, "db"), kSyntaxError);
      target.db = parse_database(call, ++at);
    }
  }
  Call::require(target.db != call.context.db || call[1] != call[2], kSameKeyError);
  call.count_next_lookups(1);
  const bool should_copy = call.find(call[1]).found && (replaces || !call.find(target).found);
  if (should_copy) {
    call.copy(call.db_key(call[1]), target);
    call.notify(KeyspaceEventClass::kGeneric, "copy_to", target);
  }
  call.reply.integer(should_copy);
}

// ---- OBJECT and MEMORY --------------------------------------------------------------------------

// Returns the encoding that Redis would use for a new key with this content.
std::string_view encoding_of(Call& call, std::string_view name, const KeyEntry& key) {
  constexpr size_t kEmbeddedBytesMax = 44;
  if (key.type == Type::kString) {
    int64_t number = 0;
    if (state::parse_int64(key.value, number)) {
      return "int";
    }
    if (key.value.size() <= kEmbeddedBytesMax) {
      return "embstr";
    }
    return "raw";
  }
  if (key.type == Type::kSet) {
    return Set(call, name).sorted_intset_members().empty() ? "hashtable" : "intset";
  }
  if (key.type == Type::kList || key.type == Type::kStream) {
    return key.type == Type::kList ? "quicklist" : "stream";
  }
  Collection collection(call, name, key.type);
  bool fits = fits_in_listpack(collection);
  if (!collection.header_payload.empty() && key.type == Type::kHash) {
    Hash(call, name).for_each([&fits](std::string_view field, std::string_view value) {
      fits = fits && std::max(field.size(), value.size()) <= kListpackValueBytesMax;
    });
  }
  if (fits) {
    return "listpack";
  }
  if (key.type == Type::kHash) {
    return "hashtable";
  }
  return "skiplist";
}

void object_encoding(Call& call) {
  call.count_next_lookups(1);
  const KeyEntry key = call.peek(call.db_key(call[2]), true);
  if (key.found) {
    call.reply.bulk(encoding_of(call, call[2], key));
  } else {
    call.reply.null();
  }
}

void object_refcount(Call& call) {
  if (call.find(call[2]).found) {
    call.reply.integer(1);
  } else {
    call.reply.null();
  }
}

void object_idletime(Call& call) {
  Call::require(!call.find(call[2]).found, "ERR the idle time of keys is not tracked");
  call.reply.null();
}

// Implements OBJECT FREQ. Each replica has its own LFU counters, so the command works only where a
// single node executes it: as a plain read, or in a Lua script, which only the leader runs. It
// fails in a transaction that every replica executes, because the results would differ.
void object_freq(Call& call) {
  const StoreView& view = call.context.view;
  const bool is_lfu = setting_of(view, kEvictionPolicySetting).ends_with("lfu");
  if (is_lfu && (call.context.store == nullptr || call.context.effects != nullptr) &&
      key_error(call[2]).empty()) {
    call.maybe_yield(kSeekSteps + call[2].size() / 128);
    // Avoid Call::find(), which would count as an access. frequency_of() returns UINT8_MAX for a
    // missing key.
    if (const uint8_t count = view.frequency_of(call.db_key(call[2])); count != UINT8_MAX) {
      return call.reply.integer(count);
    }
  }
  if (!call.find(call[2]).found) {
    return call.reply.null();
  }
  Call::require(is_lfu,
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please "
                "note that when switching between policies at runtime LRU and LFU data will take "
                "some time to adjust.");
  Call::fail("ERR OBJECT FREQ must not be in a transaction or pipeline that writes");
}

void memory_usage(Call& call) {
  constexpr uint64_t kKeyOverheadBytes = 56;
  for (size_t at = 3; at < call.size(); at += 2) {
    Call::require(call.is_keyword(at, "samples") && call.integer(at + 1) >= 0, kSyntaxError);
  }
  call.count_next_lookups(0);
  const KeyEntry key = call.find(call[2]);
  if (!key.found) {
    return call.reply.null();
  }
  const uint64_t bytes =
      key.type == Type::kString ? key.bytes : Collection(call, call[2], key.type).bytes();
  call.reply.integer(static_cast<int64_t>(kKeyOverheadBytes + call[2].size() + bytes));
}

void list_subcommands(Call& call) {
  write_help_reply(call, upper_case(call[0]), find_command(call[0])->subcommands);
}

// ---- all keys -----------------------------------------------------------------------------------

// Visits the keys of a database from `first` on, until `visit` returns false. `visit` may remove
// the key.
using VisitKey = std::function<bool(std::string_view name, Type type)>;
bool for_each_key(Call& call, DbIndex db, std::string_view first, const VisitKey& visit) {
  call.count_next_lookups(0);
  const StoreView& view = call.context.view;
  if (view.key_count(db) == 0) {
    return true;  // the table may still have millions of flushed keys
  }
  const std::string prefix = view.keys_prefix(db);
  std::string start_key = prefix + std::string(first);
  state::Table::Cursor at = view.table().at_or_after(start_key);
  // Each lookup is a cache miss in a large table. A second cursor runs ahead and prefetches them.
  constexpr size_t kPrefetchAheadKeys = 4;
  state::Table::Cursor prefetch_cursor = at;
  for (size_t prefetch_count = kPrefetchAheadKeys; at.valid() && at.key().starts_with(prefix);
       ++prefetch_count) {
    for (;
         prefetch_count > 0 && prefetch_cursor.valid() && prefetch_cursor.key().starts_with(prefix);
         --prefetch_count, prefetch_cursor.next()) {
      (void)view.table().prefetch(prefetch_cursor.key());
    }
    start_key = at.key();
    const std::string_view name = std::string_view(start_key).substr(prefix.size());
    const uint64_t revision = view.revision();
    if (const KeyEntry key = call.find(DbKey{db, name}); key.found && !visit(name, key.type)) {
      return false;
    }
    if (revision == view.revision()) {
      at.next();
    } else {
      at = view.table().at_or_after(start_key + '\0');  // the change has invalidated the cursors
      prefetch_cursor = {};
    }
  }
  return true;
}

// The keys of the selected database are adjacent in the sorted table. This returns the range of
// their positions, which includes expired and flushed keys until they are removed.
IndexRange ranks_of_keys(const Call& call) {
  const std::string prefix = call.context.view.keys_prefix(call.context.db);
  const state::Table& table = call.context.view.table();
  return {table.rank(prefix), table.rank(prefix + std::string(limits::kKeyBytesMax + 1, '\xff'))};
}

bool matches_scan_filters(const ScanOptions& options, std::string_view name, Type type) {
  return (!options.type.has_value() || equals_ignore_case(*options.type, name_of(type))) &&
         options.pattern.matches(name);
}

void write_keys(Call& call, const ScanOptions& options) {
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  size_t count = 0;
  for_each_key(call, call.context.db, {}, [&](std::string_view name, Type type) {
    if (matches_scan_filters(options, name, type)) {
      call.reply.bulk(name);
      ++count;
    }
    return true;
  });
  call.reply.insert_array_header(savepoint, count);
}

void match_keys(Call& call) { write_keys(call, {GlobPattern(call, call[1])}); }

// Writes one page of a script's SCAN. A cursor stands for the table key at which the next page
// begins, so deleting keys does not move it. Only the leader runs a script, and the replicas get
// its writes, so they never depend on these cursors.
void write_scan_page(Call& call, uint64_t cursor, const ScanOptions& options) {
  ScanCursors& cursors = *call.context.script_cursors;
  const std::string db_prefix = call.context.view.keys_prefix(call.context.db);
  const std::string position = cursor == 0 ? db_prefix : cursors.use_cursor(cursor).value_or("");
  Call::require(position.starts_with(db_prefix), "ERR invalid cursor");
  const std::string_view first = std::max<std::string_view>(
      std::string_view(position).substr(db_prefix.size()), options.prefix);
  std::vector<std::string> keys;
  uint64_t keys_left = options.count;
  uint64_t next = 0;
  for_each_key(call, call.context.db, first, [&](std::string_view name, Type type) {
    if (!name.starts_with(options.prefix)) {
      return false;
    }
    if (keys_left-- == 0) {
      next = cursors.create_cursor(call.context.view.keyspace(), db_prefix + std::string(name));
      return false;
    }
    if (matches_scan_filters(options, name, type)) {
      call.charge_memory(name.size() + kCollectedKeyBytes);
      keys.emplace_back(name);
    }
    return true;
  });
  call.reply.array(2);
  call.reply.bulk(std::to_string(next));
  call.reply.array(keys.size());
  for (const std::string& key : keys) {
    call.reply.bulk(key);
  }
}

// Implements SCAN inside a script or a transaction. Any other SCAN is handled by the connection
// layer. Every replica may run a transaction, so its SCAN has no cursors, and returns all keys.
void scan_keys(Call& call) {
  const uint64_t cursor = parse_scan_cursor(call, 1);
  const ScanOptions options = parse_scan_options(call, 2, true);
  if (call.context.level >= kLevel3.number()) {
    if (call.context.is_nested) {
      return write_scan_page(call, cursor, options);
    }
    Call::require(cursor == 0,
                  "ERR invalid cursor; inside MULTI, SCAN returns all keys and needs the cursor 0");
  }
  call.reply.array(2);
  call.reply.bulk("0");
  write_keys(call, options);
}

void dbsize(Call& call) {
  call.reply.integer(static_cast<int64_t>(call.context.view.key_count(call.context.db)));
}

void randomkey(Call& call) {
  const IndexRange ranks = ranks_of_keys(call);
  if (ranks.begin == ranks.end) {
    return call.reply.null();
  }
  const StoreView& view = call.context.view;
  const DbIndex db = call.context.db;
  const uint64_t rank = ranks.begin + call.random() % (ranks.end - ranks.begin);
  const std::string random_key(
      view.table().at_rank(rank).key().substr(view.keys_prefix(db).size()));
  const auto write_key = [&call](std::string_view name, Type) {
    call.reply.bulk(name);
    return false;
  };
  // The chosen key may be gone. Take the next live key, wrapping around at the end.
  if (for_each_key(call, db, random_key, write_key) && for_each_key(call, db, {}, write_key)) {
    call.reply.null();
  }
}

template <bool kEveryDatabase>
void flush(Call& call) {
  Call::require(call.size() == 1 || (call.size() == 2 &&
                                     (call.is_keyword(1, "sync") || call.is_keyword(1, "async"))),
                kSyntaxError);
  for (DbIndex db = 0; db < kDatabaseCount; ++db) {
    if (kEveryDatabase || db == call.context.db) {
      for_each_key(call, db, {}, [&](auto name, Type) { return call.remove(DbKey{db, name}); });
      call.drop_unacked_pops(db, std::nullopt);
    }
  }
  call.reply.ok();
}

constexpr KeyPositions kSecondKey = {2, 2, 1};
constexpr KeyPositions kRenameKeys = {1, 2, 1, find_source_and_target_keys<kReadWrite>};
constexpr uint32_t kFastBlindWriteFlags = kWrite | kFast | kBlindWrite;

constexpr Command kObjectCommands[] = {
    {"encoding", 3, kReadOnly, kSecondKey, "generic", "2.2.3", kLevel1,
     "Names the form in which Redis would keep a value.", object_encoding},
    {"refcount", 3, kReadOnly, kSecondKey, "generic", "2.2.3", kLevel1, "Returns 1.",
     object_refcount},
    {"idletime", 3, kReadOnly, kSecondKey, "generic", "2.2.3", kLevel1,
     "Fails: reads are not recorded.", object_idletime},
    {"freq", 3, kReadOnly, kSecondKey, "generic", "4.0.0", kLevel1,
     "Returns the access frequency of a key.", object_freq},
    {"help", 2, kLoading | kStale, kNoKey, "generic", "6.2.0", kLevel1, "Lists the subcommands.",
     list_subcommands},
};

constexpr Command kMemoryCommands[] = {
    {"usage", -3, kReadOnly, kSecondKey, "server", "4.0.0", kLevel1,
     "Estimates the bytes of a key.", memory_usage},
    {"help", 2, kLoading | kStale, kNoKey, "server", "4.0.0", kLevel1, "Lists the subcommands.",
     list_subcommands},
};

constexpr Command kKeyCommands[] = {
    {"del", -2, kWrite | kBlindWrite, kEachKey.with_copy_estimator(nothing_copied), "generic",
     "1.0.0", kLevel1, "Deletes keys.", del},
    {"unlink", -2, kFastBlindWriteFlags, kEachKey.with_copy_estimator(nothing_copied), "generic",
     "4.0.0", kLevel1, "Deletes keys.", del},
    {"exists", -2, kReadFast, kEachKey, "generic", "1.0.0", kLevel1,
     "Returns how many of the given keys exist.", exists},
    {"touch", -2, kReadFast, kEachKey, "generic", "3.2.1", kLevel1,
     "Returns how many of the given keys exist, like EXISTS.", exists},
    {"type", 2, kReadFast, kOneKey, "generic", "1.0.0", kLevel1, "Returns the type of a key.",
     key_type},
    {"expire", -3, kFastBlindWriteFlags, kOneKey.with_copy_estimator(nothing_copied), "generic",
     "1.0.0", kLevel1, "Sets the TTL of a key in seconds.", expire<ExpiryFormat::kEx>},
    {"pexpire", -3, kFastBlindWriteFlags, kOneKey.with_copy_estimator(nothing_copied), "generic",
     "2.6.0", kLevel1, "Sets the TTL of a key in milliseconds.", expire<ExpiryFormat::kPx>},
    {"expireat", -3, kFastBlindWriteFlags, kOneKey.with_copy_estimator(nothing_copied), "generic",
     "1.2.0", kLevel1, "Sets the expiry time of a key, as a Unix time in seconds.",
     expire<ExpiryFormat::kExAt>},
    {"pexpireat", -3, kFastBlindWriteFlags, kOneKey.with_copy_estimator(nothing_copied), "generic",
     "2.6.0", kLevel1, "Sets the expiry time of a key, as a Unix time in milliseconds.",
     expire<ExpiryFormat::kPxAt>},
    {"ttl", 2, kReadFast, kOneKey, "generic", "1.0.0", kLevel1,
     "Returns the seconds until a key expires.", ttl<ExpiryFormat::kEx>},
    {"pttl", 2, kReadFast, kOneKey, "generic", "2.6.0", kLevel1,
     "Returns the milliseconds until a key expires.", ttl<ExpiryFormat::kPx>},
    {"expiretime", 2, kReadFast, kOneKey, "generic", "7.0.0", kLevel1,
     "Returns the Unix time of a key's expiry in seconds.", ttl<ExpiryFormat::kExAt>},
    {"pexpiretime", 2, kReadFast, kOneKey, "generic", "7.0.0", kLevel1,
     "Returns the Unix time of a key's expiry in milliseconds.", ttl<ExpiryFormat::kPxAt>},
    {"persist", 2, kFastBlindWriteFlags, kOneKey.with_copy_estimator(nothing_copied), "generic",
     "2.2.0", kLevel1, "Removes a key's expiry.", persist},
    {"rename", 3, kWrite, kRenameKeys.using_memory_reserve(), "generic", "1.0.0", kLevel1,
     "Renames a key.", rename_key<true>},
    {"renamenx", 3, kWrite | kFast, kRenameKeys.using_memory_reserve(), "generic", "1.0.0", kLevel1,
     "Renames a key, only if no key with the new name exists.", rename_key<false>},
    {"move", 3, kWrite | kFast, kOneKey, "generic", "1.0.0", kLevel1,
     "Moves a key to another database.", move_key},
    {"copy", -3, kWriteDenyOom, KeyPositions{1, 2, 1, find_source_and_target_keys<rights::kRead>},
     "generic", "6.2.0", kLevel1, "Copies a key.", copy_key},
    {"object", -2, 0, kNoKey, "generic", "2.2.3", kLevel1, "Shows how a key is stored and used.",
     nullptr, kObjectCommands},
    {"memory", -2, 0, kNoKey, "server", "4.0.0", kLevel1, "A container for memory commands.",
     nullptr, kMemoryCommands},
    {"keys", 2, kReadOnly | kAllKeys | kDangerous, kNoKey, "generic", "1.0.0", kLevel1,
     "Returns the keys that match a pattern.", match_keys},
    {"scan", -2, kReadOnly | kAllKeys, kNoKey, "generic", "2.8.0", kLevel1,
     "Iterates over the keys with a cursor.", scan_keys},
    {"dbsize", 1, kReadFast | kAllKeys, kNoKey, "server", "1.0.0", kLevel1, "Counts the keys.",
     dbsize},
    {"randomkey", 1, kReadOnly | kAllKeys, kNoKey, "generic", "1.0.0", kLevel1,
     "Returns a random key.", randomkey},
    {"flushdb", -1, kWrite | kBlindWrite | kAllKeys | kDangerous, kNoKey, "server", "1.0.0",
     kLevel1, "Deletes all keys of the database.", flush<false>},
    {"flushall", -1, kWrite | kBlindWrite | kAllKeys | kDangerous, kNoKey, "server", "1.0.0",
     kLevel1, "Deletes all keys of all databases.", flush<true>},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::key_commands() {
  return plain::kKeyCommands;
}
