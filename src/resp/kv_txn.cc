// SPDX-License-Identifier: Apache-2.0
// KV.TXN and KV.LIMIT: what is decided in one step of the log, with nothing in between.
#include "base/text.h"
#include "resp/kv_families.h"
#include "resp/kv_words.h"
#include "resp/txn_words.h"

namespace quorate::resp {
namespace {

using Taken = Session::Taken;

// ---- KV.TXN -------------------------------------------------------------------------------------

// KV.TXN [IF ...] ... THEN n command ... [ELSE n command ...]
Taken txn(Client& client, Arguments arguments) {
  if (client.connection().in_flight() > 0) {
    return Taken::kLater;
  }
  const auto words = std::make_shared<TxnWords>();
  std::string error = words->read(arguments.subspan(1));
  Route route;
  for (const TxnWords::Step& step : words->steps()) {
    if (error.empty()) {
      error = client.add_route(*step.command, step.arguments, route)
                  ? client.command_error(*step.command, step.arguments)
                  : kCrossSlot;
    }
    if (error.empty()) {
      client.track_reads(*step.command, client.uses());
    }
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  const kv::Run run = words->run();
  client.start(
      route.group,
      {.commands = std::string(run.commands),
       .slot = route.slot,
       .writes = true,
       .has_speculative = run.is_speculative,
       .run = run},
      [&client, ticket = *client.begin_alone(), words](const Status& status, const kv::Ran& ran) {
        client.finish(ticket, status, false, [&](Reply& reply) { TxnWords::write(ran, reply); });
      });
  return Taken::kYes;
}

// ---- KV.LIMIT -----------------------------------------------------------------------------------

void write_limit_result(const kv::Rated& rated, Reply& reply) {
  reply.map(4);
  reply.field("allowed", rated.allowed ? 1 : 0);
  reply.field("tokens_left", rated.tokens_left);
  reply.field("retry_after_ms", rated.retry_after.millis());
  reply.field("full_after_ms", rated.full_after.millis());
}

// KV.LIMIT name burst tokens milliseconds [COST n]
Taken limit(Client& client, Arguments arguments) {
  kv::RateLimit command{.keyspace = client.database(), .name = arguments[1]};
  KvWords words;
  std::string error = words.read(arguments, 5, KvWords::kCost);
  uint64_t millis = 0;
  if (!read_whole(arguments[2], command.burst) || !read_whole(arguments[3], command.tokens) ||
      !read_whole(arguments[4], millis) || millis > limits::kTtlMillisMax) {
    error = kNotAnInteger;
  }
  command.period = Duration::millis(static_cast<int64_t>(millis));
  command.cost = words.cost;
  if (const Status status = verb::check(command); error.empty() && !status.ok()) {
    error = error_text(status);
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  const std::optional<Ticket> ticket = client.begin_write(command.keyspace, {&command.name, 1});
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().kv.write(command, client.write_options(),
                            finish_with(client, *ticket, write_limit_result));
  return Taken::kYes;
}

constexpr Row kKvTxnCommands[] = {
    {"kv.txn", -4, kWrite, 0, 0, 0, "kv", "0.1.0",
     "Compares keys, then does commands or others: IF key ..., THEN n command, ELSE n command.",
     txn},
    {"kv.limit", -5, kWrite, 1, 1, 1, "kv", "0.1.0",
     "Takes tokens from a bucket: name burst tokens milliseconds, COST.", limit},
};

}  // namespace

std::span<const Row> kv_txn_rows() { return kKvTxnCommands; }

}  // namespace quorate::resp
