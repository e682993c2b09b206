// SPDX-License-Identifier: Apache-2.0
// The Redis commands CACHE.* that read and write keys. They are written by hand so that they can
// tell the connection which keys they use, and can thus be pipelined like ordinary Redis commands.
// A generated command (verb_commands.h) would block the connection until it completes.
#include "service/cache/frontend/protocols.h"

#include <concepts>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "resp/client/reply_target.h"
#include "resp/commands/verb_commands.h"
#include "resp/protocol/argument_field_source.h"
#include "resp/protocol/reply_field_sink.h"
#include "service/cache/caches.h"

namespace quorate::resp {
namespace {

namespace cache = service::cache;
using state::AnswerOrigin;
using AcceptResult = Session::AcceptResult;

cache::Caches& caches_of(Client& client) { return client.context().api_of<cache::Verbs>(); }

verb::CallOptions read_call_options(const Client& client) {
  const kv::ReadOptions options = client.read_options();
  return {.caller = options.caller, .mode = options.mode};
}

// CACHE.GET region key [VERSION]; with VERSION it returns the value and its version, for CACHE.CAS
AcceptResult get(Client& client, Arguments arguments) {
  const bool wants_version = arguments.size() == 4 && equals_ignore_case(arguments[3], "version");
  if (arguments.size() > 3 && !wants_version) {
    return client.refuse("ERR syntax error");
  }
  const std::optional<ReplyTicket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  caches_of(client).call(cache::Get{arguments[1], arguments[2]}, read_call_options(client),
                         [target = reply_target_of(client, *ticket), wants_version](
                             const Result<cache::Entry>& entry, const AnswerOrigin& origin) {
                           target.report_if_timed_out(entry, origin, RequestKind::kCache);
                           if (entry.ok()) {
                             target.finish([&](ReplyWriter& reply) {
                               if (wants_version) {
                                 reply.array(2);
                               }
                               reply.bulk(entry->value);
                               if (wants_version) {
                                 reply.integer(static_cast<int64_t>(entry->version));
                               }
                             });
                           } else if (entry.status().reason() == Reason::kNoSuchKey) {
                             target.finish([](ReplyWriter& reply) { reply.null(); });
                           } else {
                             target.fail(entry.status());
                           }
                         });
  return AcceptResult::kAccepted;
}

// CACHE.GETMANY region key [key ...]. The reply has the same form as that of MGET.
AcceptResult get_many(Client& client, Arguments arguments) {
  const std::optional<ReplyTicket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  cache::GetMany verb{arguments[1], {arguments.begin() + 2, arguments.end()}};
  caches_of(client).call(verb, read_call_options(client),
                         [target = reply_target_of(client, *ticket), count = verb.keys.size()](
                             const Result<cache::EntryList>& entries, const AnswerOrigin& origin) {
                           target.report_if_timed_out(entries, origin, RequestKind::kCache);
                           if (!entries.ok()) {
                             return target.fail(entries.status());
                           }
                           target.finish([&](ReplyWriter& reply) {
                             reply.array(count);
                             for (const cache::Entry& entry : entries->entries) {
                               if (entry.version == 0) {
                                 reply.null();
                               } else {
                                 reply.bulk(entry.value);
                               }
                             }
                           });
                         });
  return AcceptResult::kAccepted;
}

template <class V>
AcceptResult send_write(Client& client, const V& verb, const std::vector<std::string_view>& keys) {
  // A write that may first read the backing store runs alone, or later writes could overtake it.
  const bool may_read_first = !std::same_as<V, cache::Put> && !std::same_as<V, cache::PutMany> &&
                              caches_of(client).may_be_backed(verb.region);
  const std::optional<ReplyTicket> ticket =
      client.begin_write({}, keys, may_read_first ? SIZE_MAX : 0);
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  caches_of(client).call(verb, call_options(client),
                         [target = reply_target_of(client, *ticket)](
                             const Result<typename V::Answer>& answer, const AnswerOrigin& origin) {
                           target.report_if_timed_out(answer, origin, RequestKind::kCache);
                           target.record_write();
                           target.finish([&](ReplyWriter& reply) {
                             if (answer.ok()) {
                               ReplyFieldSink::write(verb::AnyAnswerRef(*answer),
                                                     V::kVerb.reply_field, reply);
                             } else {
                               write_redis_error(answer.status(), reply);
                             }
                           });
                         });
  return AcceptResult::kAccepted;
}

// CACHE.PUT region key value [TTL ms]; CACHE.CAS region key value [VERSION n] [TTL ms];
// CACHE.STORE region key value load [TTL ms], where `load` is the token from CACHE.LOAD
template <class V>
AcceptResult write_single_key(Client& client, Arguments arguments) {
  // Insert the word "value" before the value, which clients pass as the third positional argument.
  // The value may be empty, so V declares it as an optional field, and parse_arguments() expects
  // the name of an optional field before its value.
  constexpr bool kHasLoadToken = std::same_as<V, cache::CompleteLoad>;
  std::vector<std::string_view> words = {arguments[1], arguments[2]};
  if (kHasLoadToken) {
    words.push_back(arguments[4]);
  }
  words.insert(words.end(), {"value", arguments[3]});
  words.insert(words.end(), arguments.begin() + (kHasLoadToken ? 5 : 4), arguments.end());
  V verb;
  if (const Status status = parse_arguments(words, verb); !status.ok()) {
    return client.refuse("ERR " + status.message());
  }
  return send_write(client, verb, {verb.key});
}

// CACHE.DELETE region key [key ...]
AcceptResult remove(Client& client, Arguments arguments) {
  const cache::Delete verb{arguments[1], {arguments.begin() + 2, arguments.end()}};
  return send_write(client, verb, verb.keys);
}

// CACHE.PUTMANY region key value [key value ...]
AcceptResult put_many(Client& client, Arguments arguments) {
  if (arguments.size() % 2 != 0) {
    return client.refuse("ERR wrong number of arguments for 'cache.putmany' command");
  }
  cache::PutMany verb{arguments[1], {}};
  std::vector<std::string_view> keys;
  for (size_t at = 2; at < arguments.size(); at += 2) {
    verb.items.push_back({arguments[at], arguments[at + 1], {}});
    keys.push_back(arguments[at]);
  }
  return send_write(client, verb, keys);
}

// CACHE.CASMANY region key value version [key value version ...]
AcceptResult cas_many(Client& client, Arguments arguments) {
  cache::CasMany verb{arguments[1], {}};
  std::vector<std::string_view> keys;
  for (size_t at = 2; at + 2 < arguments.size(); at += 3) {
    uint64_t version = 0;
    if (!parse_whole_number(arguments[at + 2], version)) {
      return client.refuse("ERR the version must be a whole number");
    }
    verb.items.push_back({arguments[at], arguments[at + 1], version, {}});
    keys.push_back(arguments[at]);
  }
  if (arguments.size() != 2 + 3 * keys.size()) {
    return client.refuse("ERR wrong number of arguments for 'cache.casmany' command");
  }
  return send_write(client, verb, keys);
}

constexpr std::string_view kSinceVersion = "7.0.15";
constexpr uint32_t kReadFlags = kReadOnly | kNoScript | kNoMulti;
constexpr uint32_t kWriteFlags = kWrite | kNoScript | kNoMulti;

constexpr CommandSpec kCacheCommands[] = {
    {"cache.get", -3, kReadFlags, 2, 2, 1, "cache", kSinceVersion,
     "Returns the current value, from this node's memory if it is cached; with VERSION, also its "
     "version.",
     get},
    {"cache.getmany", -3, kReadFlags, 2, -1, 1, "cache", kSinceVersion,
     "Returns the current values of several keys.", get_many},
    {"cache.put", -4, kWriteFlags, 2, 2, 1, "cache", kSinceVersion,
     "Stores a value, with an optional TTL in milliseconds.", write_single_key<cache::Put>},
    {"cache.cas", -4, kWriteFlags, 2, 2, 1, "cache", kSinceVersion,
     "Stores a value if the key has the given VERSION. Without VERSION, the key must have no "
     "value. Returns 1 if the value was stored.",
     write_single_key<cache::Cas>},
    {"cache.store", -5, kWriteFlags, 2, 2, 1, "cache", kSinceVersion,
     "Stores a value with the load token from cache.load, unless the key has changed since.",
     write_single_key<cache::CompleteLoad>},
    {"cache.putmany", -4, kWriteFlags, 2, -2, 2, "cache", kSinceVersion, "Stores several values.",
     put_many},
    {"cache.casmany", -5, kWriteFlags, 2, -3, 3, "cache", kSinceVersion,
     "Stores each value if its key has the given version; version 0 means no value.", cas_many},
    {"cache.delete", -3, kWriteFlags, 2, -1, 1, "cache", kSinceVersion,
     "Deletes values. Returns how many were deleted.", remove},
};

}  // namespace

std::span<const CommandSpec> cache_resp_commands() { return kCacheCommands; }

}  // namespace quorate::resp
