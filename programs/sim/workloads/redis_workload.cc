// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/redis_workload.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "kv/client/api.h"
#include "redis/command.h"
#include "state/volatile_group.h"

namespace quorate::sim {
namespace {

enum class CollectionType : uint8_t { kList, kHash, kSet };
constexpr uint32_t kCollectionTypeCount = 3;
constexpr uint32_t kKeyCount = 2 * kCollectionTypeCount;
constexpr int64_t kListItemsPerAdd = 100;
constexpr int64_t kSetMembers = 140;  // too many for the compact encoding of small sets
constexpr int64_t kPipelineCommandsMax = 48;
constexpr Duration kInvariantCheckInterval = Duration::seconds(1);

// A script that increments the field n, and exposes two kinds of bugs. To expose reads of partial
// results, it sets n to -1 while it runs. To expose diverging replicas, it pops a random member of
// a set. If a replica popped a different member, a later run on that replica finds the original
// member still in the set, and returns -2.
constexpr char kIncrementScript[] = R"(
  local sum = (redis.call('HGET', KEYS[1], 'n') or 0) + 1
  redis.call('HSET', KEYS[1], 'n', -1)
  local drawn, pool = redis.call('HGET', KEYS[1], 'drawn'), KEYS[1] .. ':pool'
  if drawn and redis.call('SISMEMBER', pool, drawn) == 1 then return -2 end
  redis.call('SADD', pool, 'a', 'b', 'c', 'd')
  for i = 1, 100 do redis.call('HEXISTS', KEYS[1], i) end
  redis.call('HSET', KEYS[1], 'n', sum, 'drawn', redis.call('SPOP', pool))
  redis.call('PEXPIRE', KEYS[1], 86400000 + math.random(1000))
  return sum)";
constexpr char kReadingScript[] = "return redis.call('HGET', KEYS[1], 'n')";

CollectionType collection_type_of(uint32_t key) {
  return static_cast<CollectionType>(key % kCollectionTypeCount);
}

// A command of a pipeline, and the summary_of() the reply that it must get.
struct ExpectedReply {
  RedisConnection::Args command;
  std::string reply;
  std::vector<RedisConnection::Args> earlier_commands = {};  // for EXEC, from MULTI on
};

// Returns the code of an error, the last element of the reply to EXEC, and otherwise the text,
// which is empty for a null reply.
std::string summary_of(const RedisConnection::Args& command, const RedisReply& reply) {
  if (reply.kind == '-') {
    return reply.text.substr(0, reply.text.find(' '));
  }
  if (command[0] == "EXEC" && !reply.elements.empty()) {
    return reply.elements.back().text;
  }
  return reply.text;
}

// Returns a transaction that commits, that is refused by the session, or that the group undoes.
ExpectedReply next_transaction(Prng& prng, const std::string& key, int64_t& value) {
  const auto exec = [&key](RedisConnection::Args command, std::string reply) {
    return ExpectedReply{
        {"EXEC"}, std::move(reply), {{"MULTI"}, {"INCR", key}, std::move(command), {"GET", key}}};
  };
  switch (prng.below(6)) {
    case 0: return exec({"NOSUCH"}, "EXECABORT");
    case 1: return exec({"SETRANGE", key, "9000000", "x"}, "TOOLARGE");
    case 2:
      return exec({"EVAL", "return redis.call('INCR', KEYS[1])", "1", key},
                  std::to_string(value += 2));
    default: return exec({"INCR", key}, std::to_string(value += 2));
  }
}

// Returns a random command and its expected reply. The commands take different paths through the
// server: the session answers ECHO itself, GET can be a local read, SET and INCR are logged as
// Redis commands, and KV.MPUT uses the typed API.
ExpectedReply next_in_pipeline(Prng& prng, const std::string& key, int64_t& value) {
  if (prng.bernoulli(1, 4)) {
    return next_transaction(prng, key, value);
  }
  switch (prng.below(16)) {
    case 0: return {{"ECHO", key}, key};
    case 1:
    case 2: return {{"SET", key, std::to_string(value += 100)}, "OK"};
    case 3:
    case 4: return {{"KV.MPUT", "1", key, std::to_string(value += 100)}, "1"};
    default: break;
  }
  if (prng.bernoulli(1, 2)) {
    return {{"INCR", key}, std::to_string(++value)};
  }
  return {{"GET", key}, value == 0 ? "" : std::to_string(value)};
}

}  // namespace

RedisWorkload::RedisWorkload(Cluster& cluster, RedisKeyspace& keyspace)
    : Workload(cluster, cluster.plan().redis_clients),
      keyspace_(keyspace),
      clients_(cluster.plan().redis_clients),
      histories_(kKeyCount) {
  for (uint32_t key = 0; key < kKeyCount; ++key) {
    key_names_.push_back(name_in_group(key, "number" + std::to_string(key)));
  }
}

void RedisWorkload::start() {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
    schedule_next(clients_[i]);
  }
  if (!clients_.empty()) {
    check_machine_invariants();
  }
}

void RedisWorkload::schedule_next(Client& client) {
  ++idle_clients_;
  world_.schedule_after(think_time(), [this, &client] {
    if (!stopped_) {
      --idle_clients_;
      begin_operation(client);
    }
  });
}

void RedisWorkload::begin_operation(Client& client) {
  const uint64_t choice = prng_.below(100);
  if (choice < 2) {
    return attempt_forbidden_access(client);
  }
  const bool keeps_connection =
      client.connection != nullptr && client.connection->is_open() && prng_.bernoulli(7, 8);
  if (!keeps_connection && !connect(client)) {
    return schedule_next(client);
  }
  if (prng_.bernoulli(1, 100)) {
    client.connection->reset_after(world_.random_between(Duration(), Duration::millis(3)));
  } else if (prng_.bernoulli(1, 20)) {
    client.connection->stall(think_time());
  }
  if (choice < 10) {
    send_pipeline(client);
  } else {
    run_operation(client, static_cast<uint32_t>(prng_.below(kKeyCount)));
  }
}

bool RedisWorkload::connect(Client& client, std::string_view user) {
  if (client.connection != nullptr) {
    client.connection->close_when_idle();
  }
  client.connection = keyspace_.connect(prng_, {.user = user, .is_resp3 = client.number % 2 == 0});
  return client.connection != nullptr;
}

const node::GroupState* RedisWorkload::state_of(NodeId id, uint32_t key) {
  const GroupId partition = keyspace_.group_of(key_names_[key]);
  const node::Group* const group = cluster_.node(id)->group(state::raft_group_of(partition));
  if (group == nullptr) {
    return nullptr;
  }
  return state::is_volatile(partition) ? group->volatile_state() : &group->state();
}

std::string RedisWorkload::name_in_group(uint32_t key, std::string_view name) const {
  const GroupId group(1 + key % static_cast<uint32_t>(cluster_.plan().groups));
  return key_in_group(cluster_.plan(), group, name);
}

// ---- operations on one key ----------------------------------------------------------------------

void RedisWorkload::run_operation(Client& client, uint32_t key) {
  HistoryOperation operation;
  operation.client = client.number;
  operation.start = world_.now();
  std::vector<Args> commands = {read_command(key)};
  if (!prng_.bernoulli(cluster_.plan().reads_percent, 100)) {
    commands = write_commands(key, operation);
  } else if (collection_type_of(key) == CollectionType::kHash && prng_.bernoulli(2, 3)) {
    commands = {{"EVAL_RO", kReadingScript, "1", key_names_[key]}};
  }
  const Args once_command = commands.back().front() == "ONCE" ? commands.back() : Args();
  client.connection->send_all(commands, [this, &client, key, operation,
                                         once_command](const RedisReply* reply) {
    const Status status = status_of(reply);
    const bool may_fail = !once_command.empty() && info_of(status.code()).retry != RetrySafety::kNo;
    if (reply != nullptr && !status.ok() && !may_fail) {
      return report_violation(
          str_format("a command on {} got an error: {}", key_names_[key], reply->text));
    }
    record(key, operation, reply);
    if (status.ok() && !once_command.empty()) {
      repeat_idempotent(client, once_command, reply->text);
    } else {
      schedule_next(client);
    }
  });
}

std::vector<RedisWorkload::Args> RedisWorkload::write_commands(uint32_t key,
                                                               HistoryOperation& operation) {
  const std::string& name = key_names_[key];
  operation.kind = OpKind::kAdd;
  operation.argument = 1;
  if (collection_type_of(key) == CollectionType::kHash) {
    if (prng_.bernoulli(1, 3)) {
      return {{"HINCRBY", name, "n", "1"}};
    }
    if (prng_.bernoulli(1, 5)) {
      return {{"ONCE", "script" + std::to_string(++unique_counter_), "EVAL", kIncrementScript, "1",
               name}};
    }
    return {{"EVAL", kIncrementScript, "1", name}};
  }
  if (collection_type_of(key) == CollectionType::kSet) {
    operation.kind = OpKind::kWrite;
    operation.argument = ++unique_counter_;
    Args add = {"SADD", name + ":next"};
    for (int64_t member = 0; member < kSetMembers; ++member) {
      add.push_back(std::to_string(operation.argument) + ":" + std::to_string(member));
    }
    return {{"MULTI"}, add, {"RENAME", name + ":next", name}, {"EXEC"}};
  }
  if (prng_.bernoulli(1, 4)) {
    operation.kind = OpKind::kDelete;
    return {{"DEL", name}};
  }
  Args push = {"RPUSH", name};
  push.resize(push.size() + kListItemsPerAdd, "x");
  return {push};
}

RedisWorkload::Args RedisWorkload::read_command(uint32_t key) const {
  const std::string& name = key_names_[key];
  const Args reads[kCollectionTypeCount] = {
      {"LLEN", name}, {"HGET", name, "n"}, {"SMEMBERS", name}};
  return reads[key % kCollectionTypeCount];
}

void RedisWorkload::repeat_idempotent(Client& client, const Args& command,
                                      const std::string& first_reply) {
  if (!connect(client)) {
    return schedule_next(client);
  }
  // Without its age, a new leader of a volatile partition would take the command for a new one.
  Args retry = command;
  if (cluster_.plan().redis_volatile != 0) {
    retry.insert(retry.begin() + 2, {"AGE", "60000"});
  }
  client.connection->send(retry, [this, &client, first_reply](const RedisReply* second_reply) {
    if (second_reply != nullptr &&
        info_of(status_of(second_reply).code()).retry == RetrySafety::kNo) {
      world_.count("redis_repeated_by_key");
      if (second_reply->text != first_reply) {
        report_violation(str_format("a script replied {}, and then {} to ONCE", first_reply,
                                    second_reply->text));
      }
    }
    schedule_next(client);
  });
}

void RedisWorkload::record(uint32_t key, HistoryOperation operation, const RedisReply* reply) {
  const Status status = status_of(reply);
  operation.end = world_.now();
  operation.outcome_unknown = status.code() == Code::kUnknownOutcome;
  if (status.ok() && operation.kind == OpKind::kDelete) {
    operation.ok = reply->number == 1;
  } else if (status.ok() && operation.kind != OpKind::kWrite) {
    operation.result = value_from_reply(key, *reply);
  }
  if (status.ok() || (operation.outcome_unknown && operation.kind != OpKind::kRead)) {
    world_.count(status.ok() ? "redis_run" : "redis_unknown");
    histories_[key].push_back(operation);
  }
}

int64_t RedisWorkload::value_from_reply(uint32_t key, const RedisReply& reply) {
  if (reply.kind == '_' || reply.text == "0") {
    return kAbsent;
  }
  int64_t value = leading_number(reply.text);
  if (collection_type_of(key) == CollectionType::kList) {
    value = value % kListItemsPerAdd == 0 ? value / kListItemsPerAdd : -1;
  } else if (collection_type_of(key) == CollectionType::kSet) {
    if (reply.elements.size() == kSetMembers) {
      value = leading_number(reply.elements[0].text);
    } else {
      value = -1;
    }
    for (const RedisReply& member : reply.elements) {
      if (leading_number(member.text) != value) {
        value = -1;
      }
    }
  }
  if (value < 0) {
    report_violation(
        str_format("{} was read in an intermediate state: {}", key_names_[key], reply.text));
  }
  return value;
}

// Reads a key while a long-running command has yielded to the event loop, to check that the
// command's partial changes are not visible. Such a pause lasts only microseconds, so random reads
// would rarely fall into it.
void RedisWorkload::after_event(NodeId id) {
  if (clients_.empty() || !keyspace_.exists()) {
    return;
  }
  const auto key = static_cast<uint32_t>(prng_.below(kKeyCount));
  const node::GroupState* const replica = state_of(id, key);
  if (replica == nullptr || !replica->has_paused_command() || cluster_.is_paused(id)) {
    return;
  }
  world_.count("redis_read_in_pause");
  const Args args = read_command(key);
  std::string command;
  redis::append_command(std::vector<std::string_view>(args.begin(), args.end()), command);
  std::string body;
  kv::encode(kv::Query(kv::RedisBatch{.keyspace = keyspace_.id(), .commands = command}), body);
  cluster_.node(id)->query(
      {replica->origin().group, state::ServiceId::kKv, {state::Consistency::kEventual, {}}, body},
      [this, key](const Status& status, std::string_view response, const state::AnswerOrigin&) {
        const Result<kv::RedisBatchResult> result =
            kv::result_of<kv::RedisBatchResult>(status, response);
        std::string_view bytes = result.ok() ? result->replies : "";
        if (const std::optional<RedisReply> reply = parse_reply(bytes)) {
          (void)value_from_reply(key, *reply);
        }
      });
}

// Periodically checks the internal invariants of each leader's state machine. A leader runs a
// script to record its writes for the log, and then rolls it back. This check detects a rollback
// that restores the records but not the data derived from them, such as the expiry index.
void RedisWorkload::check_machine_invariants() {
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    if (const NodeId leader = cluster_.leader_of(GroupId(number)); !leader.none()) {
      const node::Group& group = *cluster_.node(leader)->group(GroupId(number));
      group.machine().check_invariants();
      if (group.volatile_state() != nullptr) {
        group.volatile_state()->machine().check_invariants();
      }
    }
  }
  if (!stopped_) {
    world_.schedule_after(kInvariantCheckInterval, [this] { check_machine_invariants(); });
  }
}

std::string RedisWorkload::check() {
  for (uint32_t key = 0; key < kKeyCount; ++key) {
    for (const Instant at : keyspace_.emptied_at(key_names_[key])) {
      histories_[key].push_back(
          {.kind = OpKind::kWrite, .argument = kAbsent, .start = at, .end = at});
    }
    const LinearizabilityResult verdict = check_linearizable(histories_[key]);
    if (verdict.kind != LinearizabilityResult::Kind::kLinearizable) {
      return key_names_[key] + ": " + verdict.explanation;
    }
  }
  return "";
}

// ---- pipelines and rights -----------------------------------------------------------------------

// No other client uses the keys of a pipeline, so each reply is known in advance.
void RedisWorkload::send_pipeline(Client& client) {
  const std::string name = "pipeline" + std::to_string(++unique_counter_);
  const std::string keys[] = {name_in_group(0, name + "a"), name_in_group(1, name + "b")};
  int64_t values[] = {0, 0};
  RedisConnection& connection = *client.connection;
  for (int64_t left = prng_.between(2, kPipelineCommandsMax); left > 0; --left) {
    const uint64_t key_index = prng_.below(std::size(keys));
    const ExpectedReply next = next_in_pipeline(prng_, keys[key_index], values[key_index]);
    for (const Args& command : next.earlier_commands) {
      connection.send(command, [](const RedisReply*) {});
    }
    connection.send(next.command,
                    [this, &connection, next, key = keys[key_index],
                     epoch = keyspace_.epoch_of(keys[key_index])](const RedisReply* reply) {
                      if (reply == nullptr || summary_of(next.command, *reply) == next.reply ||
                          keyspace_.epoch_of(key) != epoch) {
                        return;
                      }
                      if (next.command[0] == "KV.MPUT" &&
                          info_of(status_of(reply).code()).retry != RetrySafety::kNo) {
                        return connection.reset();  // the later replies cannot be predicted
                      }
                      report_violation(str_format("in a pipeline, {} replied '{}' instead of '{}'",
                                                  next.command[0], reply->text, next.reply));
                    });
  }
  connection.send_all({{"DEL", keys[0]}, {"DEL", keys[1]}},
                      [this, &client](const RedisReply* reply) {
                        world_.count("redis_pipeline", reply == nullptr ? 0 : 1);
                        schedule_next(client);
                      });
}

// Checks that a script cannot read a key to which its user has no rights. The hash tag puts the
// forbidden key into the same slot as the declared key, so that only access control can reject it.
void RedisWorkload::attempt_forbidden_access(Client& client) {
  if (!connect(client, kGuest)) {
    return schedule_next(client);
  }
  const Args script = {"EVAL", "return redis.pcall('GET', '{' .. KEYS[1] .. '}secret')", "1",
                       std::string(kGuest)};
  client.connection->send(script, [this, &client](const RedisReply* reply) {
    if (status_of(reply).ok()) {
      report_violation("a script read a key that its user is not permitted to access");
    }
    client.connection->reset();
    schedule_next(client);
  });
}

}  // namespace quorate::sim
