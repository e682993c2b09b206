// SPDX-License-Identifier: Apache-2.0
// The KV.* commands on keys: SET, GET, DEL and INCR with versions, revisions and conditions.
//
// The commands named _KV.* are internal. The HTTP and embedded APIs use them, because they need
// more fields than the public replies have. kv/client/redis_translator.cc decodes these replies by
// position, so it must change whenever their fields do.
#include <algorithm>

#include "redis/families.h"
#include "redis/plain/parts.h"
#include "redis/versioned.h"

namespace quorate::redis::plain {
namespace {

// ---- arguments and replies ----------------------------------------------------------------------

void fail_on_error(const std::string& error) { Call::require(error.empty(), error); }

void require_valid_keys(const Call& call) {
  KeyUses uses;
  call.command.add_keys(call.arguments, uses);
  fail_on_error(check_kv_keys(uses));
}

KvCommandOptions parse_options(const Call& call, size_t at, uint32_t accepted) {
  KvCommandOptions options;
  fail_on_error(parse_kv_options(call.arguments, at, accepted, options));
  Call::require(key_error(call[1]).empty(), key_error(call[1]));
  return options;
}

Stamp expiry_of(const Call& call, const RequestedTtl& ttl, Stamp current) {
  if (ttl.kind == RequestedTtl::Kind::kAbsolute) {
    call.require_accurate_clock();
  }
  return ttl.expiry(call.now(), current);
}

bool is_internal(const Call& call) { return (call.command.flags & kInternal) != 0; }

// Adds a key's data to the reply of a _KV.* command, which the HTTP and embedded APIs use
// internally. Unlike a public KV.* reply, it has all fields, and the expiry time in microseconds.
void write_internal_item(const KeyEntry& key, bool with_value, ReplyWriter& reply) {
  if (!key.found) {
    return reply.null();
  }
  reply.map(8);
  reply.field("value", with_value ? key.value : std::string_view());
  reply.field("version", key.version);
  reply.field("created", key.create_revision);
  reply.field("revision", key.mod_revision);
  reply.field("expires", key.expires.micros());
  reply.field("bytes", key.bytes);
  reply.field("type", static_cast<uint8_t>(key.type));
  reply.field("count", key.count);
}

void write_previous(Call& call, const KeyEntry& previous) {
  call.reply.bulk("previous");
  if (is_internal(call)) {
    write_internal_item(previous, true, call.reply);
  } else {
    write_value(call.reply, value_of(previous));
  }
}

// ---- one key ------------------------------------------------------------------------------------

// Looks up the key that is about to be written, and fails if the write's condition does not hold.
// With the option GET, the old value is copied into `old_value_buffer`, so that it stays valid
// after the write.
KeyEntry find_for_write(Call& call, const KvCommandOptions& options,
                        std::string& old_value_buffer) {
  const bool with_value =
      options.with_previous || options.condition.kind == WriteCondition::Kind::kValue;
  KeyEntry key = call.find(call.db_key(call[1]), with_value);
  Call::require(!options.with_previous || key.type == Type::kString, kWrongType);
  Call::require_ok(options.condition.check(key));
  key.value = old_value_buffer.assign(options.with_previous ? key.value : std::string_view());
  return key;
}

// Sends the keyspace notifications for a write, and returns the revision of that write. The store's
// current revision may be higher, because each notification increments the revision.
uint64_t notify_write(Call& call, std::string_view key, std::string_view event,
                      const RequestedTtl& ttl) {
  call.notify(KeyspaceEventClass::kString, event, key);
  if (ttl.kind == RequestedTtl::Kind::kRelative || ttl.kind == RequestedTtl::Kind::kAbsolute) {
    call.notify(KeyspaceEventClass::kGeneric, "expire", key);
  }
  const KeyEntry written = call.find(key);  // missing if its expiry time has passed
  if (written.found) {
    return written.mod_revision;
  }
  return call.context.view.revision();
}

// KV.PUT key value [options]
void kv_put(Call& call) {
  const KvCommandOptions options =
      parse_options(call, 3,
                    KvCommandOptions::kTtl | KvCommandOptions::kIfAbsent |
                        KvCommandOptions::kIfMatches | KvCommandOptions::kReturnPrevious);
  std::string old_value_buffer;
  const KeyEntry old = find_for_write(call, options, old_value_buffer);
  call.put_string(call[1], call[2], expiry_of(call, options.ttl, old.expires));
  const uint64_t revision = notify_write(call, call[1], "set", options.ttl);
  call.reply.map(2 + (is_internal(call) ? 1 : 0) + (options.with_previous ? 1 : 0));
  call.reply.field("version", old.version + 1);
  call.reply.field("revision", revision);
  if (is_internal(call)) {
    call.reply.field("bytes", call[2].size());
  }
  if (options.with_previous) {
    write_previous(call, old);
  }
}

// KV.GET key [NOVALUE]. A client's standalone KV.GET has its own handler (send_get), so this one
// serves transactions and scripts. They always read the newest state, so the staleness is 0.
void kv_get(Call& call) {
  const bool with_value = parse_options(call, 2, KvCommandOptions::kNoValue).with_value;
  const KeyEntry key = with_value ? call.find_string(call[1]) : call.find(call[1]);
  if (is_internal(call)) {
    Call::require_ok(WriteCondition{WriteCondition::Kind::kPresent}.check(key));
    write_internal_item(key, with_value, call.reply);
  } else {
    write_kv_get_reply(key, with_value, 0, call.reply);
  }
}

// KV.DEL key [options]
void kv_del(Call& call) {
  const KvCommandOptions options =
      parse_options(call, 2, KvCommandOptions::kIfMatches | KvCommandOptions::kReturnPrevious);
  std::string old_value_buffer;
  const KeyEntry old = find_for_write(call, options, old_value_buffer);
  const bool was_deleted = delete_key(call, call[1]);
  call.reply.map(options.with_previous ? 3 : 2);
  call.reply.field("count", was_deleted ? 1 : 0);
  call.reply.field("revision", call.context.view.revision());
  if (options.with_previous) {
    write_previous(call, old);
  }
}

// KV.INCR key number [options]. Without a TTL option, KV.INCR keeps the key's TTL. The internal
// variant _KV.INCR, which the HTTP and embedded APIs use, removes the TTL in that case.
void kv_incr(Call& call) {
  const int64_t delta = call.integer(2);
  RequestedTtl ttl = parse_options(call, 3, KvCommandOptions::kTtl).ttl;
  if (ttl.kind == RequestedTtl::Kind::kNone && !is_internal(call)) {
    ttl.kind = RequestedTtl::Kind::kKeep;
  }
  const KeyEntry old = call.find_string(call[1]);
  const Result<int64_t> sum = state::add_to_integer_text(value_of(old).value_or("0"), delta);
  Call::require_ok(sum.status());
  call.put_string(call[1], std::to_string(*sum), expiry_of(call, ttl, old.expires));
  const uint64_t revision = notify_write(call, call[1], "incrby", ttl);
  call.reply.map(3);
  call.reply.field("value", *sum);
  call.reply.field("version", old.version + 1);
  call.reply.field("revision", revision);
}

void overwrite_range(Call& call, const KeyEntry& old, uint64_t offset, std::string_view event) {
  const uint64_t bytes = overwrite(call, old, offset, call.arguments.back());
  const uint64_t revision = notify_write(call, call[1], event, {});
  call.reply.map(3);
  call.reply.field("version", old.version + 1);
  call.reply.field("revision", revision);
  call.reply.field("bytes", bytes);
}

// _KV.APPEND key value
void kv_append(Call& call) {
  const KeyEntry old = call.find_string(call[1]);
  overwrite_range(call, old, old.value.size(), "append");
}

// _KV.SETRANGE key offset value. It writes the key even if `value` is empty; SETRANGE does not.
void kv_setrange(Call& call) {
  const auto offset = static_cast<uint64_t>(parse_integer_in_range(call, 2, 0, INT64_MAX));
  overwrite_range(call, call.find_string(call[1]), offset, "setrange");
}

// Sets the key's expiry time, or removes its TTL if `expires` is never(). Returns false if the key
// is missing, or has no TTL to remove.
bool set_expiry(Call& call, std::string_view key, Stamp expires) {
  if (expires == Stamp::never()) {
    return persist_key(call, key);
  }
  return expire_key(call, key, expires);
}

// _KV.TOUCH key ALWAYS|NX|XX|GT|LT [options]. Sets the key's TTL, or removes the TTL if the options
// specify none. NX, XX, GT and LT work as in EXPIRE.
void kv_touch(Call& call) {
  const RequestedTtl ttl = parse_options(call, 3, KvCommandOptions::kTtl).ttl;
  const KeyEntry key = call.find(call[1]);
  Call::require_ok(WriteCondition{WriteCondition::Kind::kPresent}.check(key));
  const Stamp old_expiry = key.expires;
  const Stamp expires = expiry_of(call, ttl, old_expiry);
  const bool is_refused = call.is_keyword(2, old_expiry == Stamp::never() ? "xx" : "nx") ||
                          (call.is_keyword(2, "gt") && expires <= old_expiry) ||
                          (call.is_keyword(2, "lt") && expires >= old_expiry);
  const bool is_set = !is_refused && set_expiry(call, call[1], expires);
  call.reply.map(2);
  call.reply.field("count", is_set ? 1 : 0);
  call.reply.field("expires", (is_set ? expires : old_expiry).micros());
}

// ---- many keys ----------------------------------------------------------------------------------

// KV.MPUT count key value [key value ...] [options]
void kv_mput(Call& call) {
  Arguments pairs;
  KvCommandOptions options;
  fail_on_error(parse_kv_mput(call.arguments, pairs, options));
  require_valid_keys(call);
  if (options.condition.kind == WriteCondition::Kind::kAbsent) {
    for (size_t at = 0; at < pairs.size(); at += 2) {
      Call::require(!call.find(pairs[at]).found, "EXISTS one of the keys exists");
    }
  }
  for (size_t at = 0; at < pairs.size(); at += 2) {
    const Stamp expires = expiry_of(call, options.ttl, call.find(pairs[at]).expires);
    call.put_string(pairs[at], pairs[at + 1], expires);
    notify_write(call, pairs[at], "set", options.ttl);
  }
  call.reply.integer(std::ssize(pairs) / 2);
}

// KV.MGET key [key ...]
void kv_mget(Call& call) {
  require_valid_keys(call);
  call.reply.array(call.size() - 1);
  for (const std::string_view name : call.arguments.subspan(1)) {
    write_kv_get_reply(call.find(call.db_key(name), true), true, 0, call.reply);
  }
}

// KV.MDEL key [key ...]
void kv_mdel(Call& call) {
  require_valid_keys(call);
  call.reply.integer(std::ranges::count_if(call.arguments.subspan(1),
                                           [&](auto key) { return delete_key(call, key); }));
}

// KV.MTOUCH milliseconds|PERSIST key [key ...]
void kv_mtouch(Call& call) {
  RequestedTtl ttl;
  fail_on_error(parse_kv_mtouch(call.arguments, ttl));
  require_valid_keys(call);
  const Stamp expires = expiry_of(call, ttl, Stamp::never());
  call.reply.integer(std::ranges::count_if(
      call.arguments.subspan(2), [&](auto key) { return set_expiry(call, key, expires); }));
}

// ---- the command table --------------------------------------------------------------------------

// The options GET and IFVALUE reveal something about the old value, so a write that uses them also
// needs read permission.
template <size_t kOptionsAt>
void keys_of_conditional_write(Arguments arguments, KeyUses& uses) {
  const bool needs_read_right = std::ranges::any_of(arguments.subspan(kOptionsAt), [](auto word) {
    return equals_ignore_case(word, "get") || equals_ignore_case(word, "ifvalue");
  });
  uses.push_back({arguments[1], needs_read_right ? kReadWrite : rights::kWrite});
}

void keys_of_mput(Arguments arguments, KeyUses& uses) {
  Arguments pairs;
  KvCommandOptions options;
  if (parse_kv_mput(arguments, pairs, options).empty()) {
    for (size_t at = 0; at < pairs.size(); at += 2) {
      uses.push_back({pairs[at], rights::kWrite});
    }
  }
}

uint64_t copied_unless_no_value(Arguments arguments, uint64_t size) {
  return has_option(arguments, 2, "novalue") ? 0 : size;
}

constexpr KeyPositions kKeyOfPut = {1, 1, 1, keys_of_conditional_write<3>, copied_if_get_option<3>};
constexpr KeyPositions kKeyOfDel = {1, 1, 1, keys_of_conditional_write<2>, copied_if_get_option<2>};

constexpr Command kVersionedCommands[] = {
    {"kv.put", -3, kWriteDenyOomFast, kKeyOfPut, "kv", "0.1.0", kLevel1,
     "Sets a key, and returns its version. Options: a TTL (EX, PX, EXAT, PXAT or KEEPTTL), a "
     "condition (NX, XX, IFVERSION, IFREVISION or IFVALUE), and GET.",
     kv_put},
    {"kv.get", -2, kReadFast, kOneKey.with_copy_estimator(copied_unless_no_value), "kv", "0.1.0",
     kLevel1,
     "Returns the value, version and revisions of a key. The option NOVALUE omits the value.",
     kv_get},
    {"kv.del", -2, kWrite | kFast, kKeyOfDel, "kv", "0.1.0", kLevel1,
     "Deletes a key. Options: a condition (XX, IFVERSION, IFREVISION or IFVALUE), and GET.",
     kv_del},
    {"kv.incr", -3, kWriteDenyOomFast, kOneKey.with_copy_estimator(nothing_copied), "kv", "0.1.0",
     kLevel1,
     "Increments an integer, and returns its new value and version. Options: EX, PX, EXAT, PXAT.",
     kv_incr},
    {"kv.mput", -4, kWriteDenyOom,
     KeyPositions{0, 0, 0, keys_of_mput}.with_copy_estimator(nothing_copied), "kv", "0.1.0",
     kLevel1,
     "Sets several keys: KV.MPUT count key value [key value ...]. Options: EX, PX, EXAT, PXAT, NX.",
     kv_mput},
    {"kv.mget", -2, kReadOnly, kEachKey.with_copy_estimator(all_copied), "kv", "0.1.0", kLevel1,
     "Returns several keys with their versions and revisions.", kv_mget},
    {"kv.mdel", -2, kWrite | kBlindWrite, kEachKey.with_copy_estimator(nothing_copied), "kv",
     "0.1.0", kLevel1, "Deletes several keys.", kv_mdel},
    {"kv.mtouch", -3, kWrite | kBlindWrite,
     KeyPositions{2, -1, 1}.with_copy_estimator(nothing_copied), "kv", "0.1.0", kLevel1,
     "Sets or removes the TTL of several keys: KV.MTOUCH milliseconds|PERSIST key [key ...].",
     kv_mtouch},
    {"_kv.put", -3, kInternal | kWriteDenyOom, kKeyOfPut, "kv", "", kLevel1, "", kv_put},
    {"_kv.get", -2, kInternal | kReadOnly, kOneKey.with_copy_estimator(copied_unless_no_value),
     "kv", "", kLevel1, "", kv_get},
    {"_kv.del", -2, kInternal | kWrite, kKeyOfDel, "kv", "", kLevel1, "", kv_del},
    {"_kv.incr", -3, kInternal | kWriteDenyOom, kOneKey.with_copy_estimator(nothing_copied), "kv",
     "", kLevel1, "", kv_incr},
    {"_kv.append", 3, kInternal | kWriteDenyOom, kOneKey.with_copy_estimator(nothing_copied), "kv",
     "", kLevel1, "", kv_append},
    {"_kv.setrange", 4, kInternal | kWriteDenyOom,
     kOneKey.with_copy_estimator(setrange_padding_bytes), "kv", "", kLevel1, "", kv_setrange},
    {"_kv.touch", -3, kInternal | kWrite, kOneKey.with_copy_estimator(nothing_copied), "kv", "",
     kLevel1, "", kv_touch},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::versioned_commands() {
  return plain::kVersionedCommands;
}
