// SPDX-License-Identifier: Apache-2.0
// KV.TXN and KV.LIMIT: what is decided in one step of the log, with nothing in between.
#include "base/text.h"
#include "service/kv/edge/resp/kv_families.h"
#include "service/kv/edge/resp/kv_words.h"

namespace quorate::edge::resp {
namespace {

namespace kv = service::kv;
using Taken = Session::Taken;

// ---- KV.TXN -------------------------------------------------------------------------------------

bool parse_what(std::string_view word, kv::Compare::What& what) {
  using What = kv::Compare::What;
  what = is_word(word, "created")    ? What::kCreated
         : is_word(word, "revision") ? What::kModified
         : is_word(word, "value")    ? What::kValue
                                     : What::kVersion;
  return what != What::kVersion || is_word(word, "version");
}

bool parse_relation(std::string_view word, kv::Compare::Relation& relation) {
  using Relation = kv::Compare::Relation;
  relation = word == "!="  ? Relation::kNotEqual
             : word == "<" ? Relation::kLess
             : word == ">" ? Relation::kGreater
                           : Relation::kEqual;
  return relation != Relation::kEqual || word == "=";
}

// IF key EXISTS | ABSENT | VERSION|CREATED|REVISION|VALUE =|!=|<|> operand
std::string read_compare(Arguments words, size_t& at, kv::Compare& compare) {
  if (at + 2 >= words.size()) {
    return kSyntaxError;
  }
  compare.key = words[at + 1];
  const std::string_view what = words[at + 2];
  if (is_word(what, "exists") || is_word(what, "absent")) {
    compare.relation =
        is_word(what, "absent") ? kv::Compare::Relation::kEqual : kv::Compare::Relation::kNotEqual;
    at += 3;
    return {};
  }
  if (at + 4 >= words.size() || !parse_what(what, compare.what) ||
      !parse_relation(words[at + 3], compare.relation)) {
    return kSyntaxError;
  }
  const std::string_view operand = words[at + 4];
  at += 5;
  if (compare.what == kv::Compare::What::kValue) {
    compare.value = operand;
    return {};
  }
  return read_whole(operand, compare.number) ? std::string() : kNotAnInteger;
}

// THEN n command, ELSE n command: n is the number of its words.
std::string read_branch(Client& client, Arguments words, size_t& at, Batch& batch, Route& route) {
  uint64_t count = 0;
  if (at + 1 >= words.size() || !read_whole(words[at + 1], count)) {
    return kNotAnInteger;
  }
  if (count == 0 || count > words.size() - at - 2) {
    return kSyntaxError;
  }
  const Arguments command = words.subspan(at + 2, static_cast<size_t>(count));
  at += 2 + command.size();
  std::string error;
  const Table::Entry* const entry = client.context().table.find(command, error);
  if (entry == nullptr) {
    return error;
  }
  if (entry->command == nullptr || !entry->row->action.is_none() || (entry->row->flags & kEveryGroup) != 0) {
    return "ERR '" + entry->name + "' is no command for a transaction";
  }
  batch.add(*entry->command, command);
  return client.add_route(*entry->command, command, route) ? client.fault_of(*entry->command, command) : kCrossSlot;
}

std::string read_txn(Client& client, Arguments words, Batch& then, Batch& otherwise, Route& route) {
  std::string error;
  for (size_t at = 1; at < words.size() && error.empty();) {
    if (is_word(words[at], "then") || is_word(words[at], "else")) {
      error = read_branch(client, words, at, is_word(words[at], "then") ? then : otherwise, route);
    } else if (!is_word(words[at], "if")) {
      error = kSyntaxError;
    } else if (error = read_compare(words, at, then.run.compares.emplace_back()); error.empty()) {
      const std::string_view read[] = {"get", then.run.compares.back().key};
      const redis::Command& get = *redis::find_command("get");
      error = client.add_route(get, read, route) ? client.fault_of(get, read) : kCrossSlot;
    }
  }
  return error;
}

// KV.TXN [IF ...] ... THEN n command ... [ELSE n command ...]
Taken txn(Client& client, Arguments arguments) {
  if (client.connection().in_flight() > 0) {
    return Taken::kLater;
  }
  // The Run has views of these until it has ended.
  const auto kept = std::make_shared<std::vector<std::string>>(arguments.begin(), arguments.end());
  const auto otherwise = std::make_shared<Batch>();
  Batch batch;
  Route route;
  const std::vector<std::string_view> words(kept->begin(), kept->end());
  if (const std::string error = read_txn(client, words, batch, *otherwise, route); !error.empty()) {
    return client.refuse(error);
  }
  batch.slot = route.slot;
  batch.writes = batch.writes || otherwise->writes;
  batch.has_tried = batch.has_tried || otherwise->has_tried;
  batch.run.kind = kv::Run::Kind::kAtomic;
  batch.run.otherwise = otherwise->commands;
  client.start(route.group, std::move(batch),
               [&client, ticket = *client.begin_alone(), kept, otherwise](const Status& status, const kv::Ran& ran) {
                 client.finish(ticket, status, false, [&](Reply& reply) {
                   reply.array(3);
                   reply.integer(ran.held ? 1 : 0);
                   reply.integer(static_cast<int64_t>(ran.revision.value()));
                   reply.array(ran.sizes.size());
                   reply.out().append(ran.replies);
                 });
               });
  return Taken::kYes;
}

// ---- KV.LIMIT -----------------------------------------------------------------------------------

void tell_rated(const kv::Rated& rated, Reply& reply) {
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
  if (const Status status = service::check(command); error.empty() && !status.ok()) {
    error = std::string(row_of(status.code()).resp) + " " + status.message();
  }
  if (!error.empty()) {
    return client.refuse(error);
  }
  const Ops touched = {kv::Get{.keyspace = command.keyspace, .key = command.name}};
  const std::optional<Ticket> ticket = client.begin_write(touched);
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().kv.rate_limit(command, client.write_options(),
                                 told_at(client, *ticket, tell_rated));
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

}  // namespace quorate::edge::resp
