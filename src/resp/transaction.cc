// SPDX-License-Identifier: Apache-2.0
// MULTI, EXEC, DISCARD, WATCH, UNWATCH: a transaction is one command of the log, so that it is
// atomic. A WATCH compares the revisions and expiry times that were seen.
#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "resp/client.h"

namespace quorate::resp {

namespace {

// Writes the answer at the first place; the others stay empty.
template <class Write>
void reply_once_for_all(Connection& connection, std::span<const Ticket> places,
                        Write&& write) {
  connection.finish(places.front(), std::forward<Write>(write));
  for (const Ticket place : places.subspan(1)) {
    connection.finish(place, [](Reply&) {});
  }
}

}  // namespace

struct Client::Exec {
  std::unique_ptr<Multi> multi;      // whose bytes the arguments are
  std::unique_ptr<Watches> watches;  // whose keys the Run has views of; may be null
  // The places of the answer: one for each command that reads from the whole cluster, and one for
  // the commands before, between and after them.
  std::vector<Ticket> places;

  [[nodiscard]] static bool is_deferred(const Queued& queued) {
    return !queued.is_in_machine && queued.entry->row->action.run == nullptr;
  }
};

void Client::multi(Reply& reply) {
  if (multi_ != nullptr) {
    reply.error("ERR MULTI calls can not be nested");
    return;
  }
  multi_ = std::make_unique<Multi>(context_.server.input_share());
  reply.ok();
}

void Client::discard(Reply& reply) {
  if (multi_ == nullptr) {
    reply.error("ERR DISCARD without MULTI");
    return;
  }
  multi_.reset();
  unwatch();
  reply.ok();
}

void Client::unwatch() { watches_.reset(); }

// Returns the error that ends the whole transaction, or nothing.
std::string Client::plan_exec(Exec& exec, Batch& batch, Route& route) {
  for (const Queued& queued : exec.multi->commands) {
    if (!queued.is_in_machine) {
      continue;
    }
    const redis::Command& command = *queued.entry->command;
    if (const std::string error = command_error(command, queued.arguments); !error.empty()) {
      return "EXECABORT Transaction discarded because of: " + error;
    }
    if (!add_route(command, queued.arguments, route)) {
      return kCrossSlot;
    }
    track_reads(command, uses_);
    batch.add(command, queued.arguments);
  }
  for (const Watched& watched :
       exec.watches == nullptr ? std::span<const Watched>() : exec.watches->keys) {
    const std::string_view words[] = {"get", watched.key};
    if (!add_route(*redis::find_command("get"), words, route)) {
      return kCrossSlot;
    }
    batch.run.watched.push_back(
        {watched.db, watched.key, watched.modified, watched.ends, watched.since});
    // Only a trial can see that a key came and went.
    batch.has_speculative = batch.has_speculative || watched.modified.none();
  }
  batch.slot = route.slot;
  batch.run.kind = kv::Run::Kind::kAtomic;
  return {};
}

void Client::exec(Ticket ticket) {
  const auto say = [this, ticket](std::string_view error) {
    ++context_.errors;
    connection_.finish(ticket, [error](Reply& reply) { reply.error(error); });
  };
  if (multi_ == nullptr) {
    say("ERR EXEC without MULTI");
    return;
  }
  if (multi_->broken) {
    multi_.reset();
    unwatch();
    say("EXECABORT Transaction discarded because of previous errors.");
    return;
  }
  const auto exec = std::make_shared<Exec>(Exec{std::move(multi_), std::move(watches_), {ticket}});
  Batch batch;
  Route route;
  if (const std::string error = plan_exec(*exec, batch, route); !error.empty()) {
    return say(error);
  }
  for (const Queued& queued : exec->multi->commands) {
    if (Exec::is_deferred(queued)) {
      exec->places.push_back(connection_.begin_part());
      exec->places.push_back(connection_.begin_part());
    }
  }
  if (route.group.none()) {
    return write_exec(*exec, {.db = db_});
  }
  start(route.group, std::move(batch),
        [this, exec, is_plain = fence_.none()](const Status& status, const kv::Ran& ran) {
          if (status.ok() && ran.held) {
            return write_exec(*exec, ran);
          }
          if (is_plain && is_unanswered(status)) {
            return connection_.close();
          }
          reply_once_for_all(connection_, exec->places, [&](Reply& reply) {
            status.ok() ? reply.null_array() : write_refusal(status, reply);
          });
        });
}

// The commands that read from the whole cluster begin now, when all writes have been applied.
//
// A closed connection never calls the writers that finish() is given, so they must not advance this
// loop.
void Client::write_exec(const Exec& exec, const kv::Ran& ran) {
  db_ = ran.db;
  std::string_view replies = ran.replies;
  size_t written = 0;
  const auto write_reply = [&](const Queued& queued, Reply& reply) {
    if (!queued.is_in_machine) {
      return queued.entry->row->action.run(*this, queued.arguments, reply);
    }
    const std::string_view bytes =
        replies.substr(0, written < ran.sizes.size() ? ran.sizes[written++] : 0);
    replies.remove_prefix(bytes.size());
    reply.out().append(bytes);
  };
  const std::vector<Queued>& all = exec.multi->commands;
  auto place = exec.places.begin();
  for (auto begin = all.begin();;) {
    const auto end = std::find_if(begin, all.end(), Exec::is_deferred);
    connection_.finish(*place++, [&](Reply& reply) {
      if (begin == all.begin()) {
        reply.array(all.size());
      }
      std::for_each(begin, end, [&](const Queued& queued) { write_reply(queued, reply); });
    });
    if (end == all.end()) {
      return;
    }
    end->entry->row->action.start(*this, end->arguments, *place++);
    begin = end + 1;
  }
}

// ---- WATCH --------------------------------------------------------------------------------------

// EXEC compares the present state of the keys. All keys are read before the answer, since the
// client reads them next and decides by their values.
void Client::watch(Arguments keys, Ticket ticket) {
  std::string error;
  Route route;
  for (const std::string_view key : keys) {
    const std::string_view words[] = {"get", key};
    const std::string_view reason =
        add_route(*redis::find_command("get"), words, route) ? redis::key_error(key) : kCrossSlot;
    error = reason.empty() ? error : std::string(reason);
  }
  if (error.empty() && watched() + keys.size() > limits::kRespWatchedMax) {
    error =
        "TOOLARGE a client watches at most " + std::to_string(limits::kRespWatchedMax) + " keys";
  }
  if (!error.empty()) {
    connection_.finish(ticket, [&](Reply& reply) { reply.error(error); });
    return;
  }
  kv::GetMany many;
  many.keyspace = database();
  many.with_values = false;
  many.keys.assign(keys.begin(), keys.end());
  auto take = [this, ticket, group = route.group, connection = connection_.shared_from_this(),
               names = std::vector<std::string>(keys.begin(), keys.end())](
                  const Result<kv::Items>& items, const state::Origin&) {
    std::vector<Watched> found;
    for (size_t at = 0; items.ok() && at < names.size(); ++at) {
      found.push_back({db_, names[at], items->items[at].modified, items->items[at].ends(), {}});
    }
    if (std::ranges::none_of(found, [](const Watched& it) { return it.modified.none(); })) {
      return finish(ticket, items.status(), true, [&](Reply& reply) { add_watches(found, reply); });
    }
    // An absent key has no revision of its own, so it gets that of its group.
    context_.kv.stats_of(group, {}, {},
                         [this, ticket, connection, found](const Result<kv::Usage>& usage,
                                                           const state::Origin&) mutable {
                           finish(ticket, usage.status(), true, [&](Reply& reply) {
                             std::ranges::for_each(
                                 found, [&](Watched& it) { it.since = usage->revision; });
                             add_watches(found, reply);
                           });
                         });
  };
  context_.kv.get_many(many, {.caller = caller()}, std::move(take));
}

void Client::add_watches(std::span<const Watched> keys, Reply& reply) {
  if (watches_ == nullptr) {
    watches_ = std::make_unique<Watches>(context_.server.input_share());
  }
  size_t size = watches_->size;
  for (const Watched& watched : keys) {
    size += watched.key.size() + sizeof(Watched);
  }
  if (!watches_->share.hold(size)) {
    reply.error(kTransactionsBusy);
    return;
  }
  watches_->size = size;
  watches_->keys.insert(watches_->keys.end(), keys.begin(), keys.end());
  reply.ok();
}

// ---- the rows -----------------------------------------------------------------------------------

namespace {

void run_multi(Client& client, Arguments, Reply& reply) { client.multi(reply); }
void run_discard(Client& client, Arguments, Reply& reply) { client.discard(reply); }

void run_unwatch(Client& client, Arguments, Reply& reply) {
  client.unwatch();
  reply.ok();
}

void start_exec(Client& client, Arguments, Ticket ticket) { client.exec(ticket); }

void start_watch(Client& client, Arguments arguments, Ticket ticket) {
  if (client.queued() >= 0) {
    client.connection().finish(
        ticket, [](Reply& reply) { reply.error("ERR WATCH inside MULTI is not allowed"); });
    return;
  }
  client.watch(arguments.subspan(1), ticket);
}

constexpr uint32_t kHere = kFast | kNoScript | kLoading | kStale | kAllowBusy;

constexpr Row kTransactionCommands[] = {
    {"once", -3, kWrite | kNoMulti, 0, 0, 0, "generic", "0.1.0",
     "Does the command behind it once, however often it is sent with the same id: ONCE id [AGE "
     "milliseconds since it was sent first] command.",
     &Client::once},
    {"fence", -4, kWrite | kNoMulti | kOwnInMulti, 0, 0, 0, "generic", "0.1.0",
     "Does the command behind it unless a later holder of the lock has written: FENCE lock token "
     "[DOMAIN n] command. In a MULTI it stands before EXEC.",
     &Client::fence},
    {"read", -3, kReadOnly | kNoMulti, 0, 0, 0, "generic", "0.1.0",
     "Lets another copy than the leader's answer the command behind it: LINEARIZABLE, FOLLOWER, "
     "BOUNDED milliseconds or EVENTUAL.",
     &Client::read_at_level},
    {"multi", 1, kHere | kOwnInMulti, 0, 0, 0, "transactions", "1.2.0", "Begins a transaction.",
     run_multi},
    {"exec", 1, kNoScript | kLoading | kStale | kOwnInMulti, 0, 0, 0, "transactions", "1.2.0",
     "Does all commands of a transaction at once.", start_exec},
    {"discard", 1, kHere | kOwnInMulti, 0, 0, 0, "transactions", "2.0.0", "Drops a transaction.",
     run_discard},
    {"watch", -2, kHere | kOwnInMulti, 1, -1, 1, "transactions", "2.2.0",
     "Lets EXEC do nothing if a key has changed by then.", start_watch},
    {"unwatch", 1, kHere, 0, 0, 0, "transactions", "2.2.0", "Forgets the watched keys.",
     run_unwatch},
};

}  // namespace

std::span<const Row> transaction_rows() { return kTransactionCommands; }

}  // namespace quorate::resp
