// SPDX-License-Identifier: Apache-2.0
// The class Transaction, and the commands MULTI, EXEC, DISCARD, WATCH and UNWATCH.
#include "resp/client/transaction.h"

#include <algorithm>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "redis/db_index.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

// Each queued argument counts this many bytes more. EXEC checks and routes the arguments without
// yielding, and this allows about as many as a single command may have.
constexpr size_t kArgumentOverheadBytes = 16;
// A command that the connection runs itself counts this many bytes more, for its reply slots and
// its reply.
constexpr size_t kHandlerCommandBytes = 1024;
constexpr size_t kWatchedKeyBytes = 64;
// The queued commands and the watched keys must fit into one log entry together.
constexpr size_t kTransactionBytesMax = limits::kRequestBytesMax - 1024 * 1024;
// The limit, per transaction, on commands such as INFO that run only after the commit. It is small
// because EXEC starts them all at the same time.
constexpr size_t kPostCommitCommandsMax = 16;
// The limit, per transaction, on slow commands that the connection runs itself, such as COMMAND
// DOCS. EXEC runs them without yielding, and some take a millisecond.
constexpr size_t kSlowCommandsMax = 128;
// A batch cannot pause within a transaction, so a larger one is sent alone.
constexpr size_t kSharedTransactionBytesMax = 128 * 1024;

static_assert(kTransactionBytesMax / kWatchedKeyBytes <= kv::kWatchedKeys.max);

constexpr char kNotAllowedInTransaction[] = "ERR Command not allowed inside a transaction";
constexpr char kTooManyWatchedBytes[] = "TOOLARGE the watched keys must not exceed 15 MiB in total";
constexpr char kTransactionsBusy[] =
    "BUSY too many unfinished transactions are buffered on this node; try again later";

}  // namespace

Arguments Transaction::QueuedState::arguments_of(const QueuedCommand& command) {
  Reader reader(std::string_view(encoded).substr(command.offset));
  const bool is_valid = redis::read_command(reader, decoded);
  ASSERT(is_valid);
  return decoded;
}

Transaction::QueuedState& Transaction::contents() {
  if (contents_ == nullptr) {
    // reservation_ charges the queued commands to a memory budget. It can be moved from again for
    // each transaction, because a moved-from ByteReservation still refers to that budget.
    contents_ = std::make_unique<QueuedState>(std::move(reservation_));
  }
  return *contents_;
}

std::string_view Transaction::queue(CommandTable::Entry& entry, Arguments arguments,
                                    bool runs_in_state_machine) {
  ASSERT(is_open());
  QueuedState& queued_state = contents();
  const uint32_t flags = entry.spec->flags;
  const bool runs_after_commit = !runs_in_state_machine && (flags & kAfterCommit) != 0;
  const bool is_slow = !runs_in_state_machine && (flags & kFast) == 0;
  const bool is_immediate = entry.spec->action.run != nullptr;
  if ((flags & kNoMulti) != 0 || !(runs_in_state_machine || runs_after_commit || is_immediate)) {
    ++entry.rejected;
    if (entry.name != "save" && entry.name != "shutdown") {  // Redis allows the others
      abort(str_format("ERR '{}' is not allowed inside a transaction", entry.name));
    }
    return kNotAllowedInTransaction;
  }
  // Commands such as INFO only run after the whole transaction has been committed. They would
  // wrongly see a write that was queued after them, so such a write is refused.
  if (queued_state.post_commit_command_count > 0 && (flags & (kWrite | kMayReplicate)) != 0) {
    return "ERR inside a transaction, no write may follow INFO and similar commands";
  }
  if ((runs_after_commit && queued_state.post_commit_command_count == kPostCommitCommandsMax) ||
      (is_slow && queued_state.slow_command_count == kSlowCommandsMax)) {
    return "TOOLARGE the transaction has too many server commands, such as INFO or COMMAND DOCS";
  }
  size_t bytes = queued_state.command_bytes + (runs_in_state_machine ? 0 : kHandlerCommandBytes);
  for (const std::string_view argument : arguments) {
    bytes += argument.size() + kArgumentOverheadBytes;
  }
  if (bytes + queued_state.watched_bytes > kTransactionBytesMax) {
    return "TOOLARGE a transaction must have at most 15 MiB; split it, or pipeline the commands "
           "without MULTI";
  }
  if (!queued_state.reservation.try_reserve(bytes + queued_state.watched_bytes)) {
    return kTransactionsBusy;
  }
  queued_state.command_bytes = bytes;
  if (runs_after_commit) {
    ++queued_state.post_commit_command_count;
  }
  if (is_slow) {
    ++queued_state.slow_command_count;
  }
  // The audit log needs the outcome of a destructive command, which a shared batch does not report.
  if (!runs_in_state_machine || (entry.command->flags & kSelectsDb) != 0 ||
      redis::is_destructive(entry.spec->flags)) {
    queued_state.needs_own_batch = true;
  }
  queued_state.commands.push_back(
      {&entry, static_cast<uint32_t>(queued_state.encoded.size()), runs_in_state_machine});
  redis::append_command(arguments, queued_state.encoded);
  return {};
}

std::string_view Transaction::watch(std::span<const WatchedKey> keys) {
  ASSERT(!is_open(), "MULTI must wait for a WATCH in flight");
  QueuedState& queued_state = contents();
  size_t bytes = queued_state.watched_bytes;
  for (const WatchedKey& watched_key : keys) {
    bytes += watched_key.key.size() + kWatchedKeyBytes;
  }
  if (bytes > kTransactionBytesMax) {
    return kTooManyWatchedBytes;
  }
  if (!queued_state.reservation.try_reserve(queued_state.command_bytes + bytes)) {
    return kTransactionsBusy;
  }
  queued_state.watched_bytes = bytes;
  queued_state.watched_keys.append_range(keys);
  return {};
}

bool Transaction::is_shareable() const {
  return contents_ == nullptr || (!contents_->needs_own_batch && contents_->watched_keys.empty() &&
                                  contents_->command_bytes <= kSharedTransactionBytesMax);
}

std::unique_ptr<Transaction::QueuedState> Transaction::extract() {
  contents();
  ASSERT(contents_->command_bytes + contents_->watched_bytes <= kTransactionBytesMax);
  state_ = State::kNone;
  return std::move(contents_);
}

namespace {

// ---- EXEC ---------------------------------------------------------------------------------------

// An EXEC in flight. The Raft group runs the data commands, and the connection runs the others,
// such as INFO. The reply is therefore assembled from several slots (`reply_part_tickets`), which
// alternate between the two kinds. For example, SET, GET, INFO, GET uses three: [SET, GET], [INFO],
// [GET].
struct PendingExec {
  Client& client;
  std::unique_ptr<Transaction::QueuedState> contents;
  std::vector<ReplyTicket> reply_part_tickets;
};

// Adds the queued data commands and the watched keys to `batch`. Each command is checked again,
// because the client's rights may have changed since the command was queued. Returns an error text,
// or an empty string on success.
std::string plan_exec(const PendingExec& exec, CommandBatch& batch, Route& route) {
  Client& client = exec.client;
  for (const Transaction::QueuedCommand& queued_command : exec.contents->commands) {
    const Arguments arguments = exec.contents->arguments_of(queued_command);
    std::string error = client.rights_error(*queued_command.entry);
    if (error.empty() && queued_command.runs_in_state_machine) {
      error = client.command_error(*queued_command.entry->command, arguments);
    }
    if (!error.empty()) {
      return "EXECABORT Transaction discarded because of: " + error;
    }
    if (!queued_command.runs_in_state_machine) {
      continue;
    }
    const redis::Command& command = *queued_command.entry->command;
    if (!client.add_route(command, arguments, route)) {
      return kCrossSlot;
    }
    client.track_reads(command, client.key_uses());
    batch.add(command, arguments);
  }
  for (const Transaction::WatchedKey& watched : exec.contents->watched_keys) {
    if (!client.add_route(watched.key, route)) {
      return kCrossSlot;
    }
    batch.batch.watched.push_back({watched.db, watched.key, watched.mod_revision,
                                   watched.expiry_micros, watched.watch_revision});
    // A key that was missing at WATCH may since have been created and deleted again. Only the
    // leader's change history reveals that, and applying a log entry must not read the history. So
    // the leader executes this transaction before logging it (speculative execution).
    batch.has_speculative = batch.has_speculative || watched.mod_revision.none();
  }
  batch.slot = route.slot;
  batch.batch.kind = kv::RedisBatch::Kind::kAtomic;
  return {};
}

bool is_audited(const Transaction::QueuedCommand& command) {
  const uint32_t flags = command.entry->spec->flags;
  return redis::is_destructive(flags) || (flags & kAdmin) != 0;
}

// Adds the commands of a committed transaction to the statistics. Their execution time is
// attributed to EXEC.
void count_calls(const PendingExec& exec) {
  Context& context = exec.client.context();
  const Instant now = context.clock.now();
  for (const Transaction::QueuedCommand& queued : exec.contents->commands) {
    context.count_calls(*context.table.find_by_arguments(exec.contents->arguments_of(queued)), now);
  }
}

// Writes the reply of EXEC. The Raft group has run the data commands, and `result` has their
// replies. The other commands, such as INFO, run now, and their replies are inserted in order.
void write_exec(const PendingExec& exec, const kv::RedisBatchResult& result) {
  Client& client = exec.client;
  Connection& connection = client.connection();
  client.login().select(result.db);
  count_calls(exec);
  std::string_view replies = result.replies;
  auto size = result.reply_sizes.begin();
  auto part = exec.reply_part_tickets.begin();
  const std::vector<Transaction::QueuedCommand>& commands = exec.contents->commands;
  for (auto next = commands.begin();; ++next) {
    size_t bytes = 0;
    for (; next != commands.end() && next->runs_in_state_machine; ++next) {
      const std::string_view command_reply =
          replies.substr(bytes, size != result.reply_sizes.end() ? *size++ : 0);
      // Update the error statistics. The reply is sent in parts (see PendingExec), and the
      // connection itself counts an error at the very start of a part, so skip that case. The first
      // part always starts with the array header.
      if (command_reply.starts_with('-') &&
          (bytes > 0 || part == exec.reply_part_tickets.begin())) {
        client.on_error(next->entry->name, command_reply.substr(1));
      }
      if (command_reply.starts_with('-')) {
        ++client.context()
              .table.find_by_arguments(exec.contents->arguments_of(*next))
              ->stats.failed;
      }
      if (is_audited(*next)) {
        client.audit_end_oldest(*part, code_of_reply(command_reply));
      }
      bytes += command_reply.size();
    }
    const std::string_view part_replies = replies.substr(0, bytes);
    replies.remove_prefix(part_replies.size());
    connection.finish(*part, [&](ReplyWriter& reply) {
      if (part == exec.reply_part_tickets.begin()) {
        reply.array(commands.size());
      }
      connection.end_reply_with(part_replies, reply);
    });
    if (next == commands.end()) {
      ASSERT(part + 1 == exec.reply_part_tickets.end(), "each part of the reply must be written");
      return;
    }
    const Arguments arguments = exec.contents->arguments_of(*next);
    const DispatchSpec& action = next->entry->spec->action;
    if (action.run != nullptr) {
      connection.finish(part[1], [&](ReplyWriter& reply) {
        const size_t begin = reply.out().size();
        action.run(client, arguments, reply);
        client.audit_end(part[1], code_of_reply(std::string_view(reply.out()).substr(begin)));
      });
    } else {
      action.start(client, arguments, part[1]);
    }
    part += 2;
  }
}

void on_exec_answer(const PendingExec& exec, bool is_fenced, const Status& status,
                    const kv::RedisBatchResult& result) {
  Connection& connection = exec.client.connection();
  if (status.ok() && result.conditions_met) {
    return write_exec(exec, result);
  }
  for (const ReplyTicket part : exec.reply_part_tickets) {
    exec.client.audit_end(part, status.ok() ? Code::kPreconditionFailed : status.code());
  }
  if (!is_fenced && is_outcome_unknown(status)) {
    return connection.close();
  }
  connection.finish(exec.reply_part_tickets.front(), [&](ReplyWriter& reply) {
    if (status.ok()) {
      reply.null_array();  // a watched key has changed
    } else {
      write_status_error(status, reply);
    }
  });
  for (const ReplyTicket part : std::span(exec.reply_part_tickets).subspan(1)) {
    connection.finish(part, [](ReplyWriter&) {});
  }
}

// True if Redis refuses commands after MULTI with this error too.
bool is_queuing_error_of_redis(std::string_view error) {
  constexpr std::string_view kPrefixes[] = {"ERR unknown ",
                                            "ERR wrong number of arguments",
                                            kNotAllowedInTransaction,
                                            "NOAUTH ",
                                            "NOPERM ",
                                            "OOM "};
  return std::ranges::any_of(kPrefixes, [error](auto prefix) { return error.starts_with(prefix); });
}

// Returns the error of EXEC for an aborted transaction. Clients such as go-redis report only this
// error, so it must name a cause that users of Redis do not expect. For the other causes, it must
// be the exact text of Redis, because ioredis compares it.
std::string report_abort(Client& client, const std::string& first_error) {
  constexpr Duration kReportInterval = Duration::seconds(1);  // no client may flood the log
  if (is_queuing_error_of_redis(first_error)) {
    return "EXECABORT Transaction discarded because of previous errors.";
  }
  Context& context = client.context();
  if (const Instant now = context.clock.now();
      context.on_transaction_refused && now >= context.next_refusal_report_at) {
    context.next_refusal_report_at = now + kReportInterval;
    context.on_transaction_refused(client.connection().peer(), first_error);
  }
  return "EXECABORT Transaction discarded because of: " + first_error;
}

// True if EXEC fails at once, or if its transaction can join the next batch of its group. A node
// that is short of memory refuses a whole batch for one command that adds data, and a new node may
// not know the active level yet.
bool may_pipeline_exec(Client& client, Arguments) {
  const Transaction& transaction = client.transaction();
  if (transaction.state() != Transaction::State::kQueuing) {
    return true;
  }
  return transaction.is_shareable() && client.options().are_default() &&
         client.context().active_level() >= kv::kPipelinedTransactionsLevel &&
         !client.context().is_short_of_memory() &&
         client.has_room_in_every_batch(transaction.queued_bytes());
}

void report_flushes(const PendingExec& exec) {
  const LoginState& login = exec.client.login();
  redis::DbIndex db = login.db();
  for (const Transaction::QueuedCommand& queued : exec.contents->commands) {
    if (queued.entry->name == "select") {
      db = redis::parse_db_index(exec.contents->arguments_of(queued)[1]).value_or(db);
    } else if (redis::is_destructive(queued.entry->spec->flags)) {
      login.report_flush(queued.entry->name, db, exec.client.context().clock.now());
    }
  }
}

void start_exec(Client& client, Arguments arguments, ReplyTicket ticket) {
  const auto fail = [&](std::string_view error) { reply_target_of(client, ticket).fail(error); };
  const Transaction::State state = client.transaction().state();
  if (state == Transaction::State::kNone) {
    return fail("ERR EXEC without MULTI");
  }
  const bool is_pipelined = may_pipeline_exec(client, arguments);
  auto exec =
      std::make_unique<PendingExec>(PendingExec{client, client.transaction().extract(), {ticket}});
  if (state == Transaction::State::kAborted) {
    return fail(report_abort(client, exec->contents->first_error));
  }
  CommandBatch batch;
  Route route;
  if (const std::string error = plan_exec(*exec, batch, route); !error.empty()) {
    return fail(error);
  }
  report_flushes(*exec);
  for (const Transaction::QueuedCommand& queued : exec->contents->commands) {
    client.context().monitors.feed(client, *queued.entry, exec->contents->arguments_of(queued));
    std::vector<ReplyTicket>& parts = exec->reply_part_tickets;
    if (!queued.runs_in_state_machine) {
      parts.push_back(client.connection().begin_part());
    }
    if (is_audited(queued)) {
      client.audit_start(parts.back(), str_format("{} {} in a transaction", queued.entry->name,
                                                  client.login().keyspace_name()));
    }
    if (!queued.runs_in_state_machine) {
      parts.push_back(client.connection().begin_part());
    }
  }
  if (route.group.none()) {
    return write_exec(*exec, {.db = client.login().db()});  // there is nothing to commit
  }
  if (is_pipelined) {
    client.connection().charge_request(ticket, exec->contents->command_bytes);
    const size_t command_count = exec->contents->commands.size();
    auto on_commit = [exec = std::move(exec)](const kv::RedisBatchResult& result) {
      write_exec(*exec, result);
    };
    return client.pipeline_of(route.group)
        .add_transaction(batch, {ticket, command_count, std::move(on_commit)});
  }
  client.start(route.group, std::move(batch),
               [exec = std::move(exec), is_fenced = !client.write_options().fence.none()](
                   const Status& status, const kv::RedisBatchResult& result) {
                 on_exec_answer(*exec, is_fenced, status, result);
               });
}

// ---- WATCH --------------------------------------------------------------------------------------

std::string watch_error(Client& client, Arguments keys, Route& route) {
  if (client.transaction().is_open()) {
    return "ERR WATCH inside MULTI is not allowed";
  }
  if (keys.size() * kWatchedKeyBytes > kTransactionBytesMax) {
    return kTooManyWatchedBytes;
  }
  for (const std::string_view key : keys) {
    const std::string_view error =
        client.add_route(key, route) ? redis::key_error(key) : kCrossSlot;
    if (!error.empty()) {
      return std::string(error);
    }
  }
  return {};
}

void finish_watch(const ReplyTarget& target, const Status& status,
                  std::span<const Transaction::WatchedKey> keys) {
  target.client().finish(target.ticket, status, NoResponsePolicy::kClose, [&](ReplyWriter& reply) {
    if (const std::string_view error = target.client().transaction().watch(keys); !error.empty()) {
      reply.error(error);
    } else {
      reply.ok();
    }
  });
}

// Completes a WATCH that includes missing keys. A missing key has no revision to compare at EXEC,
// so this records the group's current revision instead. EXEC then checks whether the key has
// changed since that revision.
void watch_missing_keys(const ReplyTarget& target, GroupId group,
                        std::vector<Transaction::WatchedKey> keys) {
  target.client().context().kv.stats_of(
      group, {}, {},
      [target, keys = std::move(keys)](const Result<kv::KeyspaceUsage>& usage,
                                       const state::AnswerOrigin& origin) mutable {
        target.report_if_timed_out(usage, origin);
        for (Transaction::WatchedKey& key : keys) {
          key.watch_revision = usage.ok() ? usage->revision : Revision();
        }
        finish_watch(target, usage.status(), keys);
      });
}

// Reads the revisions of the keys from `begin` on, one batch in each turn of the event loop, and
// then completes the WATCH.
void read_watched_keys(const ReplyTarget& target, GroupId group,
                       std::vector<Transaction::WatchedKey> keys, size_t begin) {
  Client& client = target.client();
  const size_t end = std::min(keys.size(), begin + limits::kBatchItemsMax);
  kv::GetMany query;
  query.keyspace = client.database();
  query.with_values = false;
  for (size_t at = begin; at < end; ++at) {
    query.keys.push_back(keys[at].key);
  }
  auto on_items = [target, group, begin, end, keys = std::move(keys)](
                      const Result<kv::GetManyResult>& items,
                      const state::AnswerOrigin& origin) mutable {
    target.report_if_timed_out(items, origin);
    if (!items.ok()) {
      return finish_watch(target, items.status(), {});
    }
    for (size_t at = begin; at < end; ++at) {
      keys[at].mod_revision = items->items[at - begin].modified;
      keys[at].expiry_micros = items->items[at - begin].expiry_micros();
    }
    if (end < keys.size()) {
      target.client().context().run_after(
          {}, [target, group, end, all_keys = std::move(keys)]() mutable {
            read_watched_keys(target, group, std::move(all_keys), end);
          });
    } else if (std::ranges::any_of(keys, [](const auto& key) { return key.mod_revision.none(); })) {
      watch_missing_keys(target, group, std::move(keys));
    } else {
      finish_watch(target, Status(), keys);
    }
  };
  client.context().kv.get_many(query, {.caller = client.caller()}, std::move(on_items));
}

// WATCH must record the keys' revisions before it replies. If it replied first, the client could
// GET a key, and another client could change the key before its revision is recorded. EXEC would
// then miss that change.
void start_watch(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const Arguments keys = arguments.subspan(1);
  Route route;
  if (const std::string error = watch_error(client, keys, route); !error.empty()) {
    return target.fail(error);
  }
  std::vector<Transaction::WatchedKey> watched;
  for (const std::string_view key : keys) {
    watched.push_back({client.login().db(), std::string(key), {}, 0, {}});
  }
  read_watched_keys(target, route.group, std::move(watched), 0);
}

// ---- the other commands -------------------------------------------------------------------------

void run_multi(Client& client, Arguments, ReplyWriter& reply) {
  if (client.transaction().is_open()) {
    return reply.error("ERR MULTI calls can not be nested");
  }
  client.transaction().begin();
  reply.ok();
}

void run_discard(Client& client, Arguments, ReplyWriter& reply) {
  if (!client.transaction().is_open()) {
    return reply.error("ERR DISCARD without MULTI");
  }
  client.transaction().extract();
  reply.ok();
}

// Transaction::unwatch() must not be called between MULTI and EXEC. This handler never runs then,
// because an UNWATCH after MULTI is only queued.
void run_unwatch(Client& client, Arguments, ReplyWriter& reply) {
  client.transaction().unwatch();
  reply.ok();
}

constexpr uint32_t kTransactionControlFlags = kLoadingStaleNoScript | kFast | kAllowBusy;

constexpr CommandSpec kTransactionCommands[] = {
    {"multi", 1, kTransactionControlFlags | kNotQueued, 0, 0, 0, "transactions", "1.2.0",
     "Starts a transaction.", DispatchSpec(run_multi).overlapping_if(always_overlaps)},
    {"exec", 1, kLoadingStaleNoScript | kNotQueued | kCommitsMulti, 0, 0, 0, "transactions",
     "1.2.0", "Executes the queued commands atomically.",
     DispatchSpec(start_exec).overlapping_if(may_pipeline_exec)},
    {"discard", 1, kTransactionControlFlags | kNotQueued, 0, 0, 0, "transactions", "2.0.0",
     "Drops the queued commands and ends the transaction.", run_discard},
    {"watch", -2, kTransactionControlFlags | kNotQueued | kManyArguments, 1, -1, 1, "transactions",
     "2.2.0", "Makes the next EXEC fail if one of the keys changes.", start_watch},
    {"unwatch", 1, kTransactionControlFlags, 0, 0, 0, "transactions", "2.2.0",
     "Stops watching all keys.", run_unwatch},
};

}  // namespace

std::span<const CommandSpec> transaction_specs() { return kTransactionCommands; }

}  // namespace quorate::resp
