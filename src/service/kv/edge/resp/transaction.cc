// SPDX-License-Identifier: Apache-2.0
// MULTI, EXEC, DISCARD, WATCH, UNWATCH: a transaction is one command of the log, so that it is
// atomic. A WATCH compares the revisions and expiry times that were seen.
#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "service/kv/edge/resp/client.h"

namespace quorate::edge::resp {

namespace kv = service::kv;

Part build_part(const Row& row, Arguments arguments, uint64_t chance, Ops& all) {
  Part part{.row = &row, .arguments = arguments};
  part.begin = all.size();
  if (row.action.build == nullptr) {
    return part;
  }
  Ops ops;
  Task task{ops, chance};
  part.error = row.action.build(arguments, task);
  part.error = part.error.empty() ? check(ops) : part.error;
  part.form = task.form;
  if (part.error.empty()) {
    part.count = ops.size();
    all.insert(all.end(), ops.begin(), ops.end());
  }
  return part;
}

void tell_part(const Part& part, std::span<const kv::OpAnswer> answers, Stamp now, Reply& reply) {
  if (!part.error.empty()) {
    reply.error(part.error);
    return;
  }
  ASSERT(part.begin + part.count <= answers.size());
  part.form.tell({part.form, answers.subspan(part.begin, part.count), now}, reply);
}

namespace {

bool looks(const Part& part) { return (part.row->flags & kBehindMulti) != 0; }

// Writes the answer at the first place; the others stay empty.
template <class Write>
void tell_instead(Connection& connection, std::span<const Ticket> places, Write&& write) {
  connection.finish(places.front(), std::forward<Write>(write));
  for (const Ticket place : places.subspan(1)) {
    connection.finish(place, [](Reply&) {});
  }
}

}  // namespace

struct Client::Exec {
  std::unique_ptr<Multi> multi;  // whose bytes the arguments are
  std::vector<Part> parts;
  Ops ops;
  std::vector<kv::Compare> compares;
  std::unique_ptr<Watches> watches;  // whose keys the compares are; may be null
  // The places of the answer: one for each part that reads from the whole cluster, and one for the
  // parts before, between and after them.
  std::vector<Ticket> places;

  [[nodiscard]] std::span<const Watched> watched() const {
    return watches == nullptr ? std::span<const Watched>() : watches->keys;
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

std::shared_ptr<Client::Exec> Client::build_exec() {
  auto exec = std::make_shared<Exec>();
  exec->multi = std::move(multi_);
  exec->watches = std::move(watches_);
  for (const Queued& queued : exec->multi->commands) {
    exec->parts.push_back(
        build_part(*queued.entry->row, queued.arguments, context_.chance(), exec->ops));
  }
  place_in(keyspace_, exec->ops);
  for (const Watched& watched : exec->watched()) {
    exec->compares.push_back({.key = watched.key,
                              .what = kv::Compare::What::kModified,
                              .number = watched.modified.value()});
    // EXPIRE and similar commands do not change the revision, so the expiry is compared, too.
    exec->compares.push_back(
        {.key = watched.key, .what = kv::Compare::What::kEnds, .number = watched.ends});
  }
  return exec;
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
  const std::shared_ptr<Exec> exec = build_exec();
  Ops everything = exec->ops;  // the watched keys have to live in the same group
  for (const Watched& watched : exec->watched()) {
    everything.emplace_back(kv::Get{.keyspace = keyspace_, .key = watched.key});
  }
  if (is_dropped_) {
    say(std::string(row_of(Code::kNotFound).resp) + " " + kv::kDropped);
  } else if (exec->ops.size() + exec->compares.size() > limits::kBatchItemsMax) {
    say("TOOLARGE the transaction is too large");
  } else if (!everything.empty() && !common_group(context_.kv, everything)) {
    say(kCrossSlot);
  } else {
    run_exec(exec, ticket);
  }
}

void Client::run_exec(const std::shared_ptr<Exec>& exec, Ticket ticket) {
  const Stamp now = context_.clock.wall();
  ops_ = exec->ops;
  exec->places.push_back(ticket);
  for (const Part& part : exec->parts) {
    if (looks(part)) {
      exec->places.push_back(connection_.begin_part());
      exec->places.push_back(connection_.begin_part());
    }
  }
  const bool is_read = exec->compares.empty() && reads_only(ops_) && fence_.none();
  if (ops_.empty() && exec->compares.empty()) {
    tell_exec(*exec, {}, now);
    return;
  }
  if (is_read) {
    if (const auto here = read_here(*common_group(context_.kv, ops_))) {
      tell_exec(*exec, answers_, here->now);
      return;
    }
  }
  kv::Txn txn;
  txn.keyspace = keyspace_;
  txn.compares = exec->compares;
  txn.then = exec->ops;
  context_.kv.txn(txn, {.fence = fence_, .caller = caller()},
                  [this, exec, connection = connection_.shared_from_this()](
                      const Status& status, const kv::TxnDone& done, const service::Origin&) {
                    if (status.ok() && done.held) {
                      tell_exec(*exec, done.answers, context_.clock.wall());
                      return;
                    }
                    tell_instead(*connection, exec->places, [&](Reply& reply) {
                      status.ok() ? reply.null_array() : tell_refusal(status, reply);
                    });
                  });
}

// Parts that read from the whole cluster begin now, when all writes have been applied.
//
// A closed connection never calls the writers that finish() is given, so they must not advance this
// loop.
void Client::tell_exec(const Exec& exec, std::span<const kv::OpAnswer> answers, Stamp now) {
  const auto tell = [&](const Part& part, Reply& reply) {
    if (part.row->action.build == nullptr) {
      part.row->action.run(*this, part.arguments, reply);
      return;
    }
    if ((part.row->flags & kReadOnly) != 0) {
      context_.lookups.add(answers.subspan(part.begin, part.count));
    }
    tell_part(part, answers, now, reply);
  };
  const auto all = exec.parts.end();
  auto place = exec.places.begin();
  auto begin = exec.parts.begin();
  while (true) {
    const auto end = std::find_if(begin, all, looks);
    connection_.finish(*place++, [&](Reply& reply) {
      if (begin == exec.parts.begin()) {
        reply.array(exec.parts.size());
      }
      std::for_each(begin, end, [&](const Part& part) { tell(part, reply); });
    });
    if (end == all) {
      return;
    }
    end->row->action.start(*this, end->arguments, *place++);
    begin = end + 1;
  }
}

// ---- WATCH --------------------------------------------------------------------------------------

// EXEC compares the present state of the keys. All keys are read before the answer, since the
// client reads them next and decides by their values.
void Client::watch(Arguments keys, Ticket ticket) {
  ops_.clear();
  for (const std::string_view key : keys) {
    ops_.emplace_back(kv::Get{.keyspace = keyspace_, .key = key, .with_value = false});
  }
  std::string error = check(ops_);
  if (error.empty() && watched() + keys.size() > limits::kRespWatchedMax) {
    error =
        "TOOLARGE a client watches at most " + std::to_string(limits::kRespWatchedMax) + " keys";
  }
  if (error.empty() && !common_group(context_.kv, ops_)) {
    error = kCrossSlot;
  }
  if (!error.empty()) {
    connection_.finish(ticket, [&](Reply& reply) { reply.error(error); });
    return;
  }
  kv::GetMany many;
  many.keyspace = keyspace_;
  many.with_values = false;
  many.keys.assign(keys.begin(), keys.end());
  std::vector<std::string> names(keys.begin(), keys.end());
  context_.kv.get_many(
      many, {.caller = caller()},
      [this, ticket, names = std::move(names), connection = connection_.shared_from_this()](
          const Status& status, const kv::Items& items, const service::Origin&) {
        connection->finish(ticket, [&](Reply& reply) {
          if (!status.ok()) {
            tell_failure(status, reply);
            return;
          }
          add_watches(names, items, reply);
        });
      });
}

void Client::add_watches(std::span<const std::string> names, const kv::Items& items, Reply& reply) {
  if (watches_ == nullptr) {
    watches_ = std::make_unique<Watches>(context_.server.input_share());
  }
  size_t size = watches_->size;
  for (const std::string& key : names) {
    size += key.size() + sizeof(Watched);
  }
  if (!watches_->share.hold(size)) {
    reply.error(kTransactionsBusy);
    return;
  }
  watches_->size = size;
  for (size_t at = 0; at < names.size(); ++at) {
    const kv::Item& item = items.items[at];
    watches_->keys.push_back({names[at], item.modified, item.ends()});
  }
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
    {"once", -3, kWrite | kNoMulti | kPrefix, 0, 0, 0, "generic", "0.1.0",
     "Does the command behind it once, however often it is sent with the same id: ONCE id [AGE "
     "milliseconds since it was sent first] command."},
    {"fence", -4, kWrite | kNoMulti | kPrefix | kOwnInMulti, 0, 0, 0, "generic", "0.1.0",
     "Does the command behind it unless a later holder of the lock has written: FENCE lock token "
     "[DOMAIN n] command. In a MULTI it stands before EXEC."},
    {"read", -3, kReadOnly | kNoMulti | kPrefix, 0, 0, 0, "generic", "0.1.0",
     "Lets another copy than the leader's answer the command behind it: LINEARIZABLE, FOLLOWER, "
     "BOUNDED milliseconds or EVENTUAL."},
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

}  // namespace quorate::edge::resp
