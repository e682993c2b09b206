// SPDX-License-Identifier: Apache-2.0
// How a connection sends the KV.* commands on keys outside a transaction.
//
// The commands are rows of the machine's table (redis/plain/kv.cc). They bypass the connection's
// pipeline of Redis commands for three reasons: writes with ONCE run concurrently, the keys of a
// batch may be in several groups, and a read reports the staleness of the replica that served it.
#include <array>

#include "redis/versioned.h"
#include "resp/kv_families.h"
#include "resp/kv_words.h"

namespace quorate::resp {
namespace {

using Taken = Session::Taken;

// A command, and the keys that it names.
struct KeyedCommand {
  const redis::Command& row;
  Arguments arguments;
  redis::KeyUses uses = {};
  std::vector<std::string_view> keys = {};
};

using SendKeyed = Taken (*)(Client& client, const KeyedCommand& command);

std::optional<Ticket> begin_keyed_write(Client& client, const KeyedCommand& command) {
  size_t bytes = 0;
  for (const std::string_view word : command.arguments) {
    bytes += word.size();
  }
  return client.begin_write(client.database(), command.keys, bytes);
}

kv::Lifetime lifetime_from(const redis::Ttl& ttl) {
  switch (ttl.kind) {
    case redis::Ttl::Kind::kNone: break;
    case redis::Ttl::Kind::kKeep: return kv::Lifetime::keep();
    case redis::Ttl::Kind::kRelative: return kv::Lifetime::lasting(Duration::millis(ttl.millis));
    case redis::Ttl::Kind::kAbsolute: return kv::Lifetime::until(Stamp::from_millis(ttl.millis));
  }
  return {};
}

// ---- one group ----------------------------------------------------------------------------------

// Sends the command unchanged, as a Run of its own.
Taken send_as_run(Client& client, const KeyedCommand& command) {
  Route route;
  if (!client.add_route(command.row, command.arguments, route)) {
    return client.refuse("ERR the keys live in several groups: give them one {tag}");
  }
  const std::optional<Ticket> ticket = begin_keyed_write(client, command);
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.track_reads(command.row, command.uses);
  // A repetition of ONCE must have the same bytes, however it spells the name.
  std::vector<std::string_view> words(command.arguments.begin(), command.arguments.end());
  words.front() = command.row.name;
  std::string bytes;
  redis::append_command(words, bytes);
  const kv::Run run{.keyspace = client.keyspace(),
                    .db = client.db(),
                    .is_resp3 = client.connection().protocol() == 3,
                    .commands = bytes};
  const auto write = [](const kv::Ran& ran, Reply& reply) { reply.out().append(ran.replies); };
  client.context().kv.run(route.group, run, client.write_options(),
                          finish_with(client, *ticket, write));
  return Taken::kYes;
}

// ---- reads --------------------------------------------------------------------------------------

// KV.GET key [NOVALUE]
Taken send_get(Client& client, const KeyedCommand& command) {
  redis::KvOptions options;
  const std::string error =
      redis::parse_kv_options(command.arguments, 2, redis::KvOptions::kNoValue, options);
  if (!error.empty()) {
    return client.refuse(error);
  }
  const std::optional<Ticket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.track_reads(command.row, command.uses);
  client.context().kv.get(
      {client.database(), command.keys.front(), options.with_value}, client.read_options(),
      [place = place_of(client, *ticket), with_value = options.with_value](
          const Result<kv::Found>& found, const state::Origin& origin) {
        place.finish([&](Reply& reply) {
          if (!found.ok() && found.status().reason() != Reason::kNoSuchKey) {
            return write_refusal(found.status(), reply);
          }
          const redis::Key key = found.ok() ? found->item.as_redis_key() : redis::Key();
          redis::write_kv_get_reply(key, with_value, staleness_millis(origin), reply);
        });
      });
  return Taken::kYes;
}

// KV.MGET key [key ...]
Taken send_get_many(Client& client, const KeyedCommand& command) {
  const std::optional<Ticket> ticket = client.begin_read();
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.track_reads(command.row, command.uses);
  const auto write = [](const kv::Items& found, const state::Origin& origin, Reply& reply) {
    reply.array(found.items.size());
    for (const kv::Item& item : found.items) {
      redis::write_kv_get_reply(item.as_redis_key(), true, staleness_millis(origin), reply);
    }
  };
  client.context().kv.get_many({client.database(), command.keys}, client.read_options(),
                               finish_with(client, *ticket, write));
  return Taken::kYes;
}

// ---- batches, which the Api splits by group -----------------------------------------------------

template <class Verb>
using SendBatch = void (kv::Api::*)(const Verb&, const kv::WriteOptions&, verb::DoneOf<Verb>);

template <class Verb>
Taken send_batch(Client& client, const KeyedCommand& command, const Verb& batch,
                 SendBatch<Verb> send) {
  const std::optional<Ticket> ticket = begin_keyed_write(client, command);
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  const auto write = [](const typename Verb::Answer& answer, Reply& reply) {
    reply.integer(static_cast<int64_t>(answer.count));
  };
  (client.context().kv.*send)(batch, client.write_options(), finish_with(client, *ticket, write));
  return Taken::kYes;
}

// KV.MPUT count key value [key value ...] [options]
Taken send_put_many(Client& client, const KeyedCommand& command) {
  Arguments pairs;
  redis::KvOptions options;
  if (const std::string error = redis::parse_kv_mput(command.arguments, pairs, options);
      !error.empty()) {
    return client.refuse(error);
  }
  kv::PutMany batch{client.database(), options.condition.kind == kv::Condition::Kind::kAbsent};
  for (size_t at = 0; at < pairs.size(); at += 2) {
    batch.items.push_back({pairs[at], pairs[at + 1], lifetime_from(options.ttl)});
  }
  return send_batch(client, command, batch, &kv::Api::put_many);
}

// KV.MDEL key [key ...]
Taken send_delete_many(Client& client, const KeyedCommand& command) {
  return send_batch(client, command, kv::DeleteMany{client.database(), command.keys},
                    &kv::Api::delete_many);
}

// KV.MTOUCH milliseconds|PERSIST key [key ...]
Taken send_touch_many(Client& client, const KeyedCommand& command) {
  redis::Ttl ttl;
  if (const std::string error = redis::parse_kv_mtouch(command.arguments, ttl); !error.empty()) {
    return client.refuse(error);
  }
  return send_batch(client, command,
                    kv::TouchMany{client.database(), lifetime_from(ttl), command.keys},
                    &kv::Api::touch_many);
}

// ---- the rows -----------------------------------------------------------------------------------

template <SendKeyed kSend>
Taken check_and_send(Client& client, Arguments arguments) {
  KeyedCommand command{*redis::find_command(arguments[0]), arguments};
  command.row.add_keys(arguments, command.uses);
  std::string error = redis::check_kv_keys(command.uses);
  if (error.empty()) {
    error = client.command_error(command.row, arguments);
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  for (const redis::KeyUse& use : command.uses) {
    command.keys.push_back(use.key);
  }
  // A read with a fence updates the fence, so it must go through the log.
  if (!command.row.may_change() && !client.write_options().fence.none()) {
    return send_as_run(client, command);
  }
  return kSend(client, command);
}

template <SendKeyed kSend>
Row keyed_row(std::string_view name) {
  Row row = row_from(*redis::find_command(name));
  row.flags |= kFencedToo;
  row.action = check_and_send<kSend>;
  return row;
}

// KV.USE keyspace
void start_use(Client& client, Arguments arguments, Ticket ticket) {
  client.use(std::string(arguments[1]), [place = place_of(client, ticket)](const Status& status) {
    place.finish([&](Reply& reply) { status.ok() ? reply.ok() : write_refusal(status, reply); });
  });
}

}  // namespace

std::span<const Row> kv_rows() {
  static const std::array kRows = {
      keyed_row<send_as_run>("kv.put"),
      keyed_row<send_get>("kv.get"),
      keyed_row<send_as_run>("kv.del"),
      keyed_row<send_as_run>("kv.incr"),
      keyed_row<send_put_many>("kv.mput"),
      keyed_row<send_get_many>("kv.mget"),
      keyed_row<send_delete_many>("kv.mdel"),
      keyed_row<send_touch_many>("kv.mtouch"),
      Row{"kv.use", 2, kLoading | kStale | kNoScript, 0, 0, 0, "kv", "0.1.0",
          "From now on this connection means the keys of that keyspace.", start_use},
  };
  return kRows;
}

}  // namespace quorate::resp
