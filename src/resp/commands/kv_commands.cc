// SPDX-License-Identifier: Apache-2.0
// The KV.* commands, which Redis does not have.
//
// Inside a MULTI, commands such as KV.PUT run like any data command (redis/plain/kv.cc). Outside a
// MULTI, the handlers here send each command separately, bypassing the connection's Pipeline. As a
// result, writes with an idempotency key (ONCE) can run concurrently, a multi-key command can span
// several groups, and a read can report the staleness of its replica.
#include <array>
#include <memory>
#include <optional>

#include "base/limits.h"
#include "redis/versioned.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"
#include "resp/commands/txn_argument_parser.h"

namespace quorate::resp {
namespace {

using AcceptResult = Session::AcceptResult;

// ---- options and replies ------------------------------------------------------------------------

// The options of KV.SCAN, KV.FIND, KV.LIMIT and KV.WATCH.
struct KvArguments {
  // The options that a command supports; any other one is a syntax error.
  enum OptionFlag : uint32_t {
    kNoValue = 1u << 0,            // NOVALUE
    kPagingOptions = 1u << 1,      // COUNT n, REV, AFTER place
    kKeyRangeOptions = 1u << 2,    // PREFIX key, FROM key, BELOW key
    kValueRangeOptions = 1u << 3,  // EQUALS value, FROM value, ABOVE value, TO value, BELOW value
    kCost = 1u << 4,               // COST n
    kWatchOptions = 1u << 5,       // PREFIX key, AFTER cursor
  };

  bool omits_values = false;
  bool backwards = false;
  uint64_t count = 0;
  uint64_t cost = 1;
  std::optional<std::string_view> after = {};
  std::optional<std::string_view> prefix = {};
  kv::IndexValueRange range = {};

  // Parses the options from position `at` on. `allowed_options` has the OptionFlag bits of the
  // allowed options. Returns an error text, or an empty string.
  [[nodiscard]] std::string read(Arguments arguments, size_t at, uint32_t allowed_options);

 private:
  [[nodiscard]] bool read_flag(std::string_view word, uint32_t allowed_options);
  [[nodiscard]] bool read_text(std::string_view word, std::string_view text,
                               uint32_t allowed_options);
  [[nodiscard]] bool read_number(std::string_view word, std::string_view text,
                                 uint32_t allowed_options, std::string& error);
};

using OptionalText = std::optional<std::string_view>;

struct TextOption {
  std::string_view word;
  uint32_t flag;
  OptionalText& (*field)(KvArguments& words);
};
constexpr TextOption kTextOptions[] = {
    {"after", KvArguments::kPagingOptions | KvArguments::kWatchOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.after; }},
    {"prefix", KvArguments::kKeyRangeOptions | KvArguments::kWatchOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.prefix; }},
    {"equals", KvArguments::kValueRangeOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.range.equals; }},
    {"from", KvArguments::kKeyRangeOptions | KvArguments::kValueRangeOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.range.from; }},
    {"above", KvArguments::kValueRangeOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.range.above; }},
    {"to", KvArguments::kValueRangeOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.range.to; }},
    {"below", KvArguments::kKeyRangeOptions | KvArguments::kValueRangeOptions,
     [](KvArguments& arguments) -> OptionalText& { return arguments.range.below; }},
};

bool KvArguments::read_flag(std::string_view word, uint32_t allowed_options) {
  if (equals_ignore_case(word, "novalue") && (allowed_options & kNoValue) != 0) {
    omits_values = true;
  } else if (equals_ignore_case(word, "rev") && (allowed_options & kPagingOptions) != 0) {
    backwards = true;
  } else {
    return false;
  }
  return true;
}

bool KvArguments::read_text(std::string_view word, std::string_view text,
                            uint32_t allowed_options) {
  for (const TextOption& option : kTextOptions) {
    if (equals_ignore_case(word, option.word) && (allowed_options & option.flag) != 0 &&
        !option.field(*this).has_value()) {
      option.field(*this) = text;
      return true;
    }
  }
  return false;
}

bool KvArguments::read_number(std::string_view word, std::string_view text,
                              uint32_t allowed_options, std::string& error) {
  uint64_t number = 0;
  const bool is_number = parse_whole_number(text, number);
  if (equals_ignore_case(word, "count") && (allowed_options & kPagingOptions) != 0) {
    count = number;
  } else if (equals_ignore_case(word, "cost") && (allowed_options & kCost) != 0) {
    cost = number;
  } else {
    return false;
  }
  if (!is_number) {
    error = kNotAnInteger;
  }
  return true;
}

// As in SET, a syntax error takes precedence over an invalid number.
std::string KvArguments::read(Arguments arguments, size_t at, uint32_t allowed_options) {
  std::string error;
  for (; at < arguments.size(); ++at) {
    const std::string_view word = arguments[at];
    if (read_flag(word, allowed_options)) {
      continue;
    }
    if (at + 1 == arguments.size() ||
        !(read_text(word, arguments[at + 1], allowed_options) ||
          read_number(word, arguments[at + 1], allowed_options, error))) {
      return kSyntaxError;
    }
    ++at;
  }
  return error;
}

// The maximum staleness of a read in milliseconds; -1 if it is unknown.
int64_t staleness_millis(const state::AnswerOrigin& origin) {
  if (origin.staleness >= Duration::nanos(INT64_MAX)) {
    return -1;
  }
  return origin.staleness.millis();
}

// Writes the first two of the three elements of a page: the cursor of the next page (empty after
// the last page) and the items. The caller appends the third, which is the staleness of the read.
template <class Items, class ItemOf>
void write_item_page(std::string_view next_cursor, const Items& items, bool with_values,
                     ItemOf item_of, ReplyWriter& reply) {
  reply.array(3);
  reply.bulk(next_cursor);
  reply.array(items.size());
  for (const auto& element : items) {
    const kv::Item item = item_of(element);
    redis::write_kv_item(item.key, item.as_redis_key(), with_values, 0, reply);
  }
}

// Returns a completion callback for an Api call. It writes the reply, or the error, to the reply
// slot `ticket`.
template <class Write>
auto reply_callback(Client& client, ReplyTicket ticket, Write write_reply) {
  return [target = reply_target_of(client, ticket), write_reply](
             const auto& answer, const state::AnswerOrigin& origin) {
    target.report_if_timed_out(answer, origin);
    target.audit_end(answer.ok() ? Code::kOk : answer.status().code());
    target.finish([&](ReplyWriter& reply) {
      if (!answer.ok()) {
        write_status_error(answer.status(), reply);
      } else if constexpr (requires { write_reply(*answer, origin, reply); }) {
        write_reply(*answer, origin, reply);
      } else {
        write_reply(*answer, reply);
      }
    });
  };
}

// The same for a write whose answer lacks its revisions.
template <class Write>
auto write_reply_callback(Client& client, ReplyTicket ticket, Write write) {
  return [target = reply_target_of(client, ticket), reply = reply_callback(client, ticket, write)](
             const auto& answer, const state::AnswerOrigin& origin) {
    target.record_write();
    reply(answer, origin);
  };
}

// A command, and the keys that it names.
struct CommandWithKeys {
  const redis::Command& command;
  Arguments arguments;
  redis::KeyUses uses = {};
  std::vector<std::string_view> keys = {};
};

using SendKeyed = AcceptResult (*)(Client& client, const CommandWithKeys& command);

std::optional<ReplyTicket> begin_keyed_write(Client& client, const CommandWithKeys& command) {
  size_t bytes = 0;
  for (const std::string_view word : command.arguments) {
    bytes += word.size();
  }
  return client.begin_write(client.database(), command.keys, bytes);
}

kv::Expiration to_expiration(const redis::RequestedTtl& ttl) {
  switch (ttl.kind) {
    case redis::RequestedTtl::Kind::kNone: break;
    case redis::RequestedTtl::Kind::kKeep: return kv::Expiration::keep_ttl();
    case redis::RequestedTtl::Kind::kRelative:
      return kv::Expiration::with_ttl(Duration::millis(ttl.millis));
    case redis::RequestedTtl::Kind::kAbsolute:
      return kv::Expiration::until(Stamp::from_millis(ttl.millis));
  }
  return {};
}

// ---- one group ----------------------------------------------------------------------------------

// A KV.* command that is waiting for its group's response. The struct owns copies of the command
// and the fence, because it may have to be resent. The group only recognizes a client's retry if it
// has the RESP version of the first attempt, so a rejected retry is resent with the other version
// (see may_be_protocol_mismatch()).
struct PendingKvCommand {
  ReplyTarget target;
  GroupId group;
  kv::RedisBatch batch;
  kv::WriteOptions options;
  std::string commands = {};
  std::string lock_name = {};  // the lock name that options.fence points to
  bool uses_other_resp_version = false;
};

void propose_keyed(std::unique_ptr<PendingKvCommand> pending) {
  PendingKvCommand& request = *pending;
  request.target.client().context().kv.propose_redis_batch(
      request.group, request.batch, request.options,
      [pending = std::move(pending)](const Result<kv::RedisBatchResult>& result,
                                     const state::AnswerOrigin& origin) mutable {
        pending->target.report_if_timed_out(result, origin);
        if (may_be_protocol_mismatch(pending->options, result.status()) &&
            !std::exchange(pending->uses_other_resp_version, true)) {
          pending->batch.is_resp3 = !pending->batch.is_resp3;
          pending->options.caller = pending->target.client().caller();
          return propose_keyed(std::move(pending));
        }
        if (result.ok() && !result->first_revision.none() &&
            result->first_revision <= result->revision) {
          pending->target.client().context().tracking.record_write(
              pending->target.connection->id(),
              {pending->group, result->first_revision, result->revision});
        }
        pending->target.finish([&](ReplyWriter& reply) {
          if (!result.ok()) {
            write_status_error(result.status(), reply);
          } else if (pending->uses_other_resp_version) {
            reply.out().append(convert_replies(result->replies, reply.protocol()));
          } else {
            reply.out().append(result->replies);
          }
        });
      });
}

// Sends the command to its group in a request of its own, without batching it with others.
AcceptResult send_unbatched(Client& client, const CommandWithKeys& command) {
  Route route;
  if (!client.add_route(command.command, command.arguments, route)) {
    return client.refuse("ERR the keys are in several groups: give them the same {tag}");
  }
  const std::optional<ReplyTicket> ticket = begin_keyed_write(client, command);
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  client.track_reads(command.command, command.uses);
  auto pending = std::make_unique<PendingKvCommand>(
      reply_target_of(client, *ticket), route.group,
      kv::RedisBatch{.keyspace = client.keyspace(),
                     .db = client.login().db(),
                     .is_resp3 = client.connection().protocol() == 3},
      client.write_options());
  pending->batch.level = client.context().active_level();
  // Use the canonical command name. The group only recognizes a retry under ONCE if its bytes are
  // the same, and the client may spell the name in another case.
  std::vector<std::string_view> words(command.arguments.begin(), command.arguments.end());
  words.front() = command.command.name;
  redis::append_command(words, pending->commands);
  pending->batch.commands = pending->commands;
  pending->lock_name = pending->options.fence.lock;
  pending->options.fence.lock = pending->lock_name;
  propose_keyed(std::move(pending));
  return AcceptResult::kAccepted;
}

// ---- reads --------------------------------------------------------------------------------------

// KV.GET key [NOVALUE]
AcceptResult send_get(Client& client, const CommandWithKeys& command) {
  redis::KvCommandOptions options;
  const std::string error =
      redis::parse_kv_options(command.arguments, 2, redis::KvCommandOptions::kNoValue, options);
  if (!error.empty()) {
    return client.refuse(error);
  }
  const std::optional<ReplyTicket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  client.track_reads(command.command, command.uses);
  client.context().kv.get(
      {client.database(), command.keys.front(), options.with_value}, client.read_options(),
      [target = reply_target_of(client, *ticket), with_value = options.with_value](
          const Result<kv::GetResult>& found, const state::AnswerOrigin& origin) {
        target.report_if_timed_out(found, origin);
        target.finish([&](ReplyWriter& reply) {
          if (!found.ok() && found.status().reason() != Reason::kNoSuchKey) {
            return write_status_error(found.status(), reply);
          }
          const redis::KeyEntry key = found.ok() ? found->item.as_redis_key() : redis::KeyEntry();
          redis::write_kv_get_reply(key, with_value, staleness_millis(origin), reply);
        });
      });
  return AcceptResult::kAccepted;
}

// KV.MGET key [key ...]
AcceptResult send_get_many(Client& client, const CommandWithKeys& command) {
  const std::optional<ReplyTicket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  client.track_reads(command.command, command.uses);
  const auto write = [](const kv::GetManyResult& found, const state::AnswerOrigin& origin,
                        ReplyWriter& reply) {
    reply.array(found.items.size());
    for (const kv::Item& item : found.items) {
      redis::write_kv_get_reply(item.as_redis_key(), true, staleness_millis(origin), reply);
    }
  };
  client.context().kv.get_many({client.database(), command.keys}, client.read_options(),
                               reply_callback(client, *ticket, write));
  return AcceptResult::kAccepted;
}

// ---- batches, which the Api splits by group -----------------------------------------------------

template <class Verb>
using SendBatch = void (kv::Api::*)(const Verb&, const kv::WriteOptions&, verb::DoneOf<Verb>);

template <class Verb>
AcceptResult send_batch(Client& client, const CommandWithKeys& command, const Verb& batch,
                        SendBatch<Verb> send) {
  // CLIENT TRACKING with NOLOOP recognizes the client's own writes by their revisions. Only
  // kv::RedisBatch, the request for general Redis commands, reports revisions, so send the batch as
  // an ImmediateHandler. All keys must then be in one group. An idempotency key (ONCE) is not
  // allowed: a retry on a connection without NOLOOP would not be sent as an ImmediateHandler, so
  // the group would not recognize it as the same request.
  const ClientTrackingState* const tracker =
      client.context().tracking.find(client.connection().id());
  if (tracker != nullptr && tracker->options().is_noloop) {
    if (Route route; !client.write_options().key.none() ||
                     !client.add_route(command.command, command.arguments, route)) {
      return client.refuse(
          "ERR with NOLOOP tracking, a multi-key write must not use ONCE or span several "
          "partitions");
    }
    return send_unbatched(client, command);
  }
  const std::optional<ReplyTicket> ticket = begin_keyed_write(client, command);
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  const auto write = [](const typename Verb::Answer& answer, ReplyWriter& reply) {
    reply.integer(static_cast<int64_t>(answer.count));
  };
  (client.context().kv.*send)(batch, client.write_options(),
                              write_reply_callback(client, *ticket, write));
  return AcceptResult::kAccepted;
}

// KV.MPUT count key value [key value ...] [options]
AcceptResult send_put_many(Client& client, const CommandWithKeys& command) {
  Arguments pairs;
  redis::KvCommandOptions options;
  if (const std::string error = redis::parse_kv_mput(command.arguments, pairs, options);
      !error.empty()) {
    return client.refuse(error);
  }
  kv::PutMany batch{client.database(), options.condition.kind == kv::WriteCondition::Kind::kAbsent};
  for (size_t at = 0; at < pairs.size(); at += 2) {
    batch.items.push_back({pairs[at], pairs[at + 1], to_expiration(options.ttl)});
  }
  return send_batch(client, command, batch, &kv::Api::put_many);
}

// KV.MDEL key [key ...]
AcceptResult send_delete_many(Client& client, const CommandWithKeys& command) {
  return send_batch(client, command, kv::DeleteMany{client.database(), command.keys},
                    &kv::Api::delete_many);
}

// KV.MTOUCH milliseconds|PERSIST key [key ...]
AcceptResult send_touch_many(Client& client, const CommandWithKeys& command) {
  redis::RequestedTtl ttl;
  if (const std::string error = redis::parse_kv_mtouch(command.arguments, ttl); !error.empty()) {
    return client.refuse(error);
  }
  return send_batch(client, command,
                    kv::TouchMany{client.database(), to_expiration(ttl), command.keys},
                    &kv::Api::touch_many);
}

// ---- the rows -----------------------------------------------------------------------------------

template <SendKeyed kSend>
AcceptResult check_and_send(Client& client, Arguments arguments) {
  CommandWithKeys command{*redis::find_command(arguments[0]), arguments};
  command.command.add_keys(arguments, command.uses);
  std::string error = redis::check_kv_keys(command.uses);
  if (error.empty()) {
    error = client.command_error(command.command, arguments);
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  for (const redis::KeyUse& use : command.uses) {
    command.keys.push_back(use.key);
  }
  // A read with a fencing token (FENCE) must go through the Raft log, because the group records the
  // token in order to reject earlier holders of the lock.
  if (!command.command.may_change_state() && !client.write_options().fence.none()) {
    return send_unbatched(client, command);
  }
  return kSend(client, command);
}

template <SendKeyed kSend>
CommandSpec keyed_spec(std::string_view name) {
  CommandSpec spec = spec_from(*redis::find_command(name));
  spec.flags |= kAcceptsFence;
  spec.action = check_and_send<kSend>;
  return spec;
}

// KV.USE keyspace
void start_use(Client& client, Arguments arguments, ReplyTicket ticket) {
  auto done = [target = reply_target_of(client, ticket)](const Status& status) {
    target.finish([&](ReplyWriter& reply) {
      if (status.ok()) {
        reply.ok();
      } else {
        write_status_error(status, reply);
      }
    });
  };
  if (client.transaction().watched_count() != 0) {
    return done(Status(Code::kInvalidArgument, "this connection watches keys of another keyspace"));
  }
  client.attributes.has_chosen_keyspace = true;
  client.login().use_keyspace(std::string(arguments[1]), std::move(done));
}

// ---- KV.SCAN and KV.FIND ------------------------------------------------------------------------

constexpr uint64_t kCountDefault = 100;
// A page of results ends once it has reached this size. The size is half of the hard limit, to
// leave room for the item that crosses it.
constexpr uint64_t kKvPageBytesMax = limits::kScanBytesMax / 2;

// Returns the reply size to reserve for a scan. A page with values may have megabytes, so this
// reserves enough that only a few such scans can be in flight on one connection.
size_t expected_reply_bytes(const KvArguments& options) {
  if (options.omits_values) {
    return Client::kDefaultReplyBytes;
  }
  return limits::kRespOutputBytesMax / 4;
}

// KV.SCAN [options]
AcceptResult scan(Client& client, Arguments arguments) {
  KvArguments options;
  const std::string error = options.read(
      arguments, 1,
      KvArguments::kPagingOptions | KvArguments::kKeyRangeOptions | KvArguments::kNoValue);
  const bool has_range = options.range.from.has_value() || options.range.below.has_value();
  if (!error.empty() || (has_range && options.prefix.has_value())) {
    return client.refuse(error.empty() ? kSyntaxError : std::string_view(error));
  }
  const std::optional<ReplyTicket> ticket = client.begin_read(expected_reply_bytes(options));
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  const std::string prefix_end = kv::prefix_end(options.prefix.value_or(""));
  std::string range_storage;
  kv::Scan query{.keyspace = client.database(),
                 .range = {options.range.from.value_or(""), options.range.below.value_or("")},
                 .backwards = options.backwards,
                 .with_values = !options.omits_values,
                 .limit = options.count == 0 ? kCountDefault : options.count,
                 .bytes_max = kKvPageBytesMax};
  if (options.prefix.has_value()) {
    query.range = {*options.prefix, prefix_end};
  }
  if (options.after.has_value() && !options.after->empty()) {
    query.range = kv::remaining_range(query.range, *options.after, query.backwards, range_storage);
  }
  client.context().kv.scan(
      query, client.read_options(),
      reply_callback(
          client, *ticket,
          [omits_values = options.omits_values](
              const kv::ScanPage& page, const state::AnswerOrigin& origin, ReplyWriter& reply) {
            write_item_page(
                page.resume, page.items, !omits_values, [](const kv::Item& item) { return item; },
                reply);
            reply.integer(staleness_millis(origin));
          }));
  return AcceptResult::kAccepted;
}

// KV.FIND index [options]
AcceptResult find(Client& client, Arguments arguments) {
  KvArguments options;
  const std::string error = options.read(
      arguments, 2,
      KvArguments::kPagingOptions | KvArguments::kValueRangeOptions | KvArguments::kNoValue);
  if (!error.empty()) {
    return client.refuse(error);
  }
  const Result<kv::IndexScanRange> bounds = kv::bounds_of(options.range);
  if (!bounds.ok()) {
    return client.refuse("ERR " + bounds.status().message());
  }
  const std::optional<ReplyTicket> ticket = client.begin_read(expected_reply_bytes(options));
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  client.context().kv.find_by_index(
      {.keyspace = client.database(),
       .index = arguments[1],
       .begin = bounds->begin,
       .end = bounds->end,
       .after = options.after.value_or(""),
       .backwards = options.backwards,
       .with_values = !options.omits_values,
       .limit = options.count == 0 ? kCountDefault : options.count,
       .bytes_max = kKvPageBytesMax},
      client.read_options(),
      reply_callback(
          client, *ticket,
          [omits_values = options.omits_values](
              const kv::FindResult& hits, const state::AnswerOrigin& origin, ReplyWriter& reply) {
            const auto item_of = [](const kv::IndexHit& hit) {
              kv::Item item = hit.item;
              item.key = hit.key();
              return item;
            };
            write_item_page(hits.resume, hits.hits, !omits_values, item_of, reply);
            reply.integer(staleness_millis(origin));
          }));
  return AcceptResult::kAccepted;
}

// ---- indexes ------------------------------------------------------------------------------------

constexpr auto write_changed_flag = [](const kv::AdminResult& result, ReplyWriter& reply) {
  reply.integer(result.steps > 0 ? 1 : 0);
};

// KV.CREATEINDEX index field [UNIQUE]
AcceptResult create_index(Client& client, Arguments arguments) {
  const bool is_unique = arguments.size() == 4 && equals_ignore_case(arguments[3], "unique");
  if (arguments.size() > 3 && !is_unique) {
    return client.refuse(kSyntaxError);
  }
  const std::optional<ReplyTicket> ticket = client.begin_write(client.database(), {});
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  if (client.login().has_rights(rights::kAdmin, "")) {
    client.audit_start(*ticket, "kv.createindex " + std::string(arguments[1]));
  }
  client.context().kv.create_index({.keyspace = client.database(),
                                    .index = arguments[1],
                                    .path = arguments[2],
                                    .unique = is_unique},
                                   client.write_options(),
                                   reply_callback(client, *ticket, write_changed_flag));
  return AcceptResult::kAccepted;
}

// KV.DROPINDEX index
AcceptResult drop_index(Client& client, Arguments arguments) {
  const std::optional<ReplyTicket> ticket = client.begin_write(client.database(), {});
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  if (client.login().has_rights(rights::kAdmin, "")) {
    client.audit_start(*ticket, "kv.dropindex " + std::string(arguments[1]));
  }
  client.context().kv.drop_index({.keyspace = client.database(), .index = arguments[1]},
                                 client.write_options(),
                                 reply_callback(client, *ticket, write_changed_flag));
  return AcceptResult::kAccepted;
}

// KV.INDEXES
AcceptResult indexes(Client& client, Arguments) {
  const std::optional<ReplyTicket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  client.context().kv.indexes(
      {.keyspace = client.database()}, client.read_options(),
      reply_callback(client, *ticket, [](const kv::IndexList& list, ReplyWriter& reply) {
        reply.array(list.indexes.size());
        for (const kv::IndexList::Index& index : list.indexes) {
          reply.map(5);
          reply.field("index", index.name);
          reply.field("field", index.path);
          reply.field("unique", index.unique ? 1 : 0);
          reply.field("state", kv::name_of(index.stage));
          reply.field("entries", index.entries);
        }
      }));
  return AcceptResult::kAccepted;
}

// ---- KV.TXN -------------------------------------------------------------------------------------

// KV.TXN [IF ...] ... THEN n command ... [ELSE n command ...]
AcceptResult txn(Client& client, Arguments arguments) {
  if (client.connection().in_flight() > 0) {
    return AcceptResult::kDeferred;
  }
  const auto parser = std::make_shared<TxnArgumentParser>();
  std::string error = parser->parse(arguments.subspan(1));
  Route route;
  for (const TxnArgumentParser::TxnCommand& step : parser->steps()) {
    if (error.empty()) {
      if (client.add_route(*step.command, step.arguments, route)) {
        error = client.command_error(*step.command, step.arguments);
      } else {
        error = kCrossSlot;
      }
    }
    if (error.empty()) {
      client.track_reads(*step.command, client.key_uses());
    }
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  const kv::RedisBatch batch = parser->to_batch();
  // A transaction that only reads stays out of the log, or a reader could occupy every replica.
  const bool writes =
      std::ranges::any_of(parser->steps(), [](const TxnArgumentParser::TxnCommand& step) {
        return (step.command->flags & (kWrite | kMayReplicate | kRunsLua)) != 0;
      });
  client.start(route.group,
               {.commands = std::string(batch.commands),
                .slot = route.slot,
                .writes = writes,
                .has_speculative = batch.is_speculative,
                .batch = batch},
               [&client, ticket = *client.begin_exclusive(), parser](
                   const Status& status, const kv::RedisBatchResult& result) {
                 client.finish(
                     ticket, status, NoResponsePolicy::kReplyWithError,
                     [&](ReplyWriter& reply) { TxnArgumentParser::write_reply(result, reply); });
               });
  return AcceptResult::kAccepted;
}

// ---- KV.LIMIT -----------------------------------------------------------------------------------

void write_limit_result(const kv::RateLimitResult& result, ReplyWriter& reply) {
  reply.map(4);
  reply.field("allowed", result.allowed ? 1 : 0);
  reply.field("tokens_left", result.tokens_left);
  reply.field("retry_after_ms", result.retry_after.millis());
  reply.field("full_after_ms", result.full_after.millis());
}

// KV.LIMIT name burst tokens milliseconds [COST n]
AcceptResult limit(Client& client, Arguments arguments) {
  kv::RateLimit command{.keyspace = client.database(), .name = arguments[1]};
  KvArguments options;
  std::string error = options.read(arguments, 5, KvArguments::kCost);
  uint64_t millis = 0;
  if (!parse_whole_number(arguments[2], command.burst) ||
      !parse_whole_number(arguments[3], command.tokens) ||
      !parse_whole_number(arguments[4], millis) || millis > limits::kTtlMillisMax) {
    return client.refuse(kNotAnInteger);
  }
  command.period = Duration::millis(static_cast<int64_t>(millis));
  command.cost = options.cost;
  if (const Status status = verb::check(command); error.empty() && !status.ok()) {
    error = error_text(status);
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  const std::optional<ReplyTicket> ticket =
      client.begin_write(command.keyspace, {&command.name, 1});
  if (!ticket.has_value()) {
    return AcceptResult::kDeferred;
  }
  client.context().kv.write(command, client.write_options(),
                            write_reply_callback(client, *ticket, write_limit_result));
  return AcceptResult::kAccepted;
}

// ---- KV.WATCH -----------------------------------------------------------------------------------
//
//   KV.WATCH PREFIX user: AFTER 1:204,2:77
//     ready CURSOR                                                        the reply
//     put | delete | expire  CURSOR key value version revision previous   for each change
//     progress CURSOR                                                     after an idle second or
//                                                                         more
//
// Events are pushes in RESP3. In RESP2 they are arrays, and the connection then accepts few other
// commands, as after SUBSCRIBE. A client that resumes with its last cursor, on any node, receives
// every change exactly once, and the changes of one group in order.

class WatchSink final : public kv::Watches::Sink {
 public:
  WatchSink(Connection& connection, ReplyTicket ticket)
      : connection_(connection.weak_from_this()), ticket_(ticket) {}

  [[nodiscard]] bool is_finished() const { return is_finished_; }
  [[nodiscard]] bool is_disconnected() const override { return open_connection() == nullptr; }
  [[nodiscard]] bool is_writable() const override {
    const std::shared_ptr<Connection> connection = open_connection();
    return connection != nullptr && connection->output_bytes() < kUnsentBytesMax &&
           connection->try_make_room_for(limits::kRequestBytesMax);
  }
  [[nodiscard]] bool notify_when_writable(UniqueFunction<void()> wake) override {
    const std::shared_ptr<Connection> connection = open_connection();
    if (connection == nullptr || connection->output_bytes() == 0) {
      return false;
    }
    connection->notify_on_progress(std::move(wake));
    return true;
  }
  [[nodiscard]] Result<const Caller*> caller() override {
    const std::shared_ptr<Connection> connection = open_connection();
    if (connection != nullptr) {
      client_of(*connection).login().recheck_credentials();
    }
    if (connection == nullptr || client_of(*connection).login().is_anonymous()) {
      return Status(Code::kUnauthenticated, "Authentication required.");
    }
    return client_of(*connection).caller();
  }

  void on_start() override {
    is_started_ = true;
    if (const std::shared_ptr<Connection> connection = connection_.lock()) {
      connection->finish(ticket_, [this](ReplyWriter& reply) {
        reply.array(2);
        reply.bulk("ready");
        reply.bulk(cursor());
      });
    }
  }
  void on_change(GroupId group, const kv::Change& change) override {
    constexpr size_t kLargeChangeBytes = 64 * 1024;
    has_sent_change_ = true;
    const std::shared_ptr<Connection> connection = open_connection();
    const bool is_large = change.value.size() + change.previous.size() >= kLargeChangeBytes;
    push([&](ReplyWriter& reply) {
      reply.push(change.type == redis::Type::kString ? 7 : 9);
      reply.bulk(name_of(change.kind));
      reply.bulk(cursor());
      if (!is_large) {
        write_change(change, reply);
      }
    });
    if (is_large && connection != nullptr) {
      connection->push_shared(encode_shared_change(group, change, *connection));
    }
  }
  // Sends a "progress" event if no change was sent since the last heartbeat. It advances the
  // client's cursor past changes that did not match, and shows that the node is still alive.
  void on_heartbeat() override {
    if (!std::exchange(has_sent_change_, false)) {
      push([this](ReplyWriter& reply) {
        reply.push(2);
        reply.bulk("progress");
        reply.bulk(cursor());
      });
    }
  }
  void on_end(const Status& status) override {
    is_finished_ = true;
    const std::shared_ptr<Connection> connection = connection_.lock();
    if (connection == nullptr) {
      return;
    }
    if (!is_started_) {
      connection->finish(ticket_, [&](ReplyWriter& reply) { write_status_error(status, reply); });
    } else {
      connection->push([&](ReplyWriter& reply) { write_end(status, reply); });
    }
    client_of(*connection).key_watch_id = 0;
  }

 private:
  [[nodiscard]] std::shared_ptr<Connection> open_connection() const {
    const std::shared_ptr<Connection> connection = connection_.lock();
    if (connection != nullptr && connection->is_open()) {
      return connection;
    }
    return nullptr;
  }
  template <class Write>
  void push(Write&& write) {
    if (const std::shared_ptr<Connection> connection = connection_.lock()) {
      connection->push(std::forward<Write>(write));
    }
  }

  static void write_bulk_or_null(bool exists, std::string_view value, ReplyWriter& reply) {
    if (exists) {
      reply.bulk(value);
    } else {
      reply.null();
    }
  }
  // Encodes a large change once for all watchers.
  static std::shared_ptr<const std::string> encode_shared_change(GroupId group,
                                                                 const kv::Change& change,
                                                                 Connection& connection) {
    constexpr size_t kFramingBytes = 256;
    auto& cache = client_of(connection).context().large_change_cache;
    std::erase_if(cache, [](const auto& entry) { return entry.second.expired(); });
    std::weak_ptr<const std::string>& cached =
        cache[{group, change.revision, connection.protocol()}];
    if (!cached.expired()) {
      return cached.lock();
    }
    const auto bytes = std::make_shared<std::string>();
    bytes->reserve(change.key.size() + change.value.size() + change.previous.size() +
                   kFramingBytes);
    ReplyWriter reply(*bytes, connection.protocol());
    write_change(change, reply);
    cached = bytes;
    return bytes;
  }
  // Writes the fields that follow the cursor in an event. They are the same for all watchers.
  static void write_change(const kv::Change& change, ReplyWriter& reply) {
    const bool is_collection = change.type != redis::Type::kString;
    reply.bulk(change.key);
    write_bulk_or_null(
        change.kind == kv::Change::Kind::kPut && !is_collection && !change.value_omitted,
        change.value, reply);
    reply.integer(static_cast<int64_t>(change.version));
    reply.integer(static_cast<int64_t>(change.revision.value()));
    write_bulk_or_null(change.had_previous, change.previous, reply);
    if (is_collection) {
      reply.bulk(redis::name_of(change.type));
      reply.integer(static_cast<int64_t>(change.count));
    }
  }
  static void write_end(const Status& status, ReplyWriter& reply) {
    if (reply.protocol() == 3) {  // a plain error would look like the reply to a command
      reply.push(2);
      reply.bulk("error");
    }
    write_status_error(status, reply);
  }

  const std::weak_ptr<Connection> connection_;
  const ReplyTicket ticket_;
  bool is_started_ = false;
  bool is_finished_ = false;
  bool has_sent_change_ = false;  // since the last heartbeat
};

// KV.WATCH [PREFIX key] [AFTER cursor]
void start_kv_watch(Client& client, Arguments arguments, ReplyTicket ticket) {
  KvArguments options;
  std::string error = options.read(arguments, 1, KvArguments::kWatchOptions);
  if (client.key_watch_id != 0) {
    error = "ERR this connection already has a watch; end it with KV.UNWATCH";
  }
  if (!error.empty()) {
    return client.connection().finish(ticket, [&](ReplyWriter& reply) { reply.error(error); });
  }
  kv::Watches& watches = client.context().key_watches;
  const auto sink = std::make_shared<WatchSink>(client.connection(), ticket);
  Result<kv::Watches::WatchSpec> spec = watches.validate_request(
      client.caller(), client.database(), options.prefix.value_or(""), options.after);
  if (!spec.ok()) {
    return sink->on_end(spec.status());
  }
  const uint64_t id = watches.start(std::move(*spec), sink);
  client.key_watch_id = sink->is_finished() ? 0 : id;  // start() may already have ended it
}

void run_kv_unwatch(Client& client, Arguments, ReplyWriter& reply) {
  client.end_key_watch();
  reply.ok();
}

}  // namespace

std::span<const CommandSpec> kv_specs() {
  static const std::array kSpecs = {
      keyed_spec<send_unbatched>("kv.put"),
      keyed_spec<send_get>("kv.get"),
      keyed_spec<send_unbatched>("kv.del"),
      keyed_spec<send_unbatched>("kv.incr"),
      keyed_spec<send_put_many>("kv.mput"),
      keyed_spec<send_get_many>("kv.mget"),
      keyed_spec<send_delete_many>("kv.mdel"),
      keyed_spec<send_touch_many>("kv.mtouch"),
      CommandSpec{"kv.use", 2, kLoadingStaleNoScript, 0, 0, 0, "kv", "0.1.0",
                  "Selects the keyspace of this connection.", start_use},
      CommandSpec{
          "kv.scan", -1, kReadOnly, 0, 0, 0, "kv", "0.1.0",
          "Returns a page of keys in order. Options: PREFIX, FROM, BELOW, AFTER, COUNT, REV, "
          "NOVALUE.",
          scan},
      CommandSpec{
          "kv.find", -2, kReadOnly, 0, 0, 0, "kv", "0.1.0",
          "Searches a secondary index and returns a page of keys. Options: EQUALS, FROM, ABOVE, "
          "TO, BELOW, AFTER, COUNT, REV, NOVALUE.",
          find},
      CommandSpec{"kv.createindex", -3, kWrite, 0, 0, 0, "kv", "0.1.0",
                  "Creates an index on a field of JSON values. Option: UNIQUE.", create_index},
      CommandSpec{"kv.dropindex", 2, kWrite, 0, 0, 0, "kv", "0.1.0", "Drops an index.", drop_index},
      CommandSpec{"kv.indexes", 1, kReadOnly, 0, 0, 0, "kv", "0.1.0", "Lists the indexes.",
                  indexes},
      CommandSpec{
          "kv.txn", -4, kWrite | kManyArguments, 0, 0, 0, "kv", "0.1.0",
          "Compares keys and executes one of two branches atomically: IF key ..., THEN n command, "
          "ELSE n command.",
          txn},
      CommandSpec{
          "kv.limit", -5, kWrite, 1, 1, 1, "kv", "0.1.0",
          "Takes tokens from a rate limiter: KV.LIMIT name burst tokens milliseconds [COST n].",
          limit},
      CommandSpec{"kv.watch", -1, kReadOnly, 0, 0, 0, "kv", "0.1.0",
                  "Streams the changes of keys. Options: PREFIX, AFTER.", start_kv_watch},
      CommandSpec{"kv.unwatch", 1, kNoMulti | kAllowedInPushMode, 0, 0, 0, "kv", "0.1.0",
                  "Stops the change events that KV.WATCH has started.", run_kv_unwatch},
  };
  return kSpecs;
}

}  // namespace quorate::resp
