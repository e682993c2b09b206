// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/redis_cache_workload.h"

#include <algorithm>
#include <utility>

#include "base/format.h"

namespace quorate::sim {
namespace {

// These clients must meet the moment at which a key expires, so they think less than the others.
constexpr int kThinkTimeDivisor = 10;
// After a key has expired, the clients go on using it for this long.
constexpr Duration kRevivalWindow = Duration::millis(15);
// A key whose creation has no reply after this time is given up.
constexpr Duration kCreationTimeout = Duration::millis(100);

constexpr char kSlowScript[] = R"(
  for i = 1, 100 do redis.call('EXISTS', KEYS[1]) end
  return redis.call(unpack(ARGV)))";

// Runs the command at the end of a script that pauses.
RedisConnection::Args in_slow_script(const RedisConnection::Args& command) {
  RedisConnection::Args script = {"EVAL", kSlowScript, "1", command[1]};
  script.append_range(command);
  return script;
}

// Interprets the reply to GET, EXISTS or PEXPIRE, or to their forms for a field.
bool says_absent(const RedisReply& reply) {
  if (!reply.elements.empty()) {
    return reply.elements.front().number == -2;
  }
  return reply.kind == '_' || (reply.kind == ':' && reply.number == 0);
}

}  // namespace

RedisCacheWorkload::RedisCacheWorkload(Cluster& cluster, RedisKeyspace& keyspace)
    : Workload(cluster, cluster.plan().redis_cache_clients),
      keyspace_(keyspace),
      clients_(cluster.plan().redis_cache_clients) {}

void RedisCacheWorkload::start() {
  for (Client& client : clients_) {
    client.key = "own" + std::to_string(++key_count_);
    schedule_next(client);
  }
}

void RedisCacheWorkload::stop() {
  stopped_ = true;
  for (const NodeId id : cluster_.ids()) {
    if (clients_.empty() || !keyspace_.exists() || !cluster_.is_running(id)) {
      continue;
    }
    const auto* const state = state::machine_cast<kv::State>(
        cluster_.node(id)->peek(keyspace_.group_of("page"), state::ServiceId::kKv).machine);
    world_.count("redis_evicted", state == nullptr ? 0 : state->memory_stats().evicted_keys);
  }
}

void RedisCacheWorkload::schedule_next(Client& client) {
  world_.schedule_after(think_time() / kThinkTimeDivisor, [this, &client] {
    if (!stopped_) {
      begin_operation(client);
    }
  });
}

void RedisCacheWorkload::begin_operation(Client& client) {
  if (client.connection == nullptr || !client.connection->is_open() || prng_.bernoulli(1, 50)) {
    if (client.connection != nullptr) {
      client.connection->reset();
    }
    client.connection = keyspace_.connect(prng_, {.is_resp3 = prng_.bernoulli(1, 2)});
  }
  const uint64_t choice = prng_.below(100);
  if (client.connection == nullptr) {
    schedule_next(client);
  } else if (choice < 5) {
    fill_cache(client);
  } else if (choice < 25) {
    write_own_key(client);
  } else if (choice < 40) {
    send(client, {{"GET", client.key}},
         [this, &client](const RedisReply* reply) { check_own_value(client, reply); });
  } else if (expiring_key_ == nullptr ||
             world_.now() - kRevivalWindow > expiring_key_->absent_since) {
    create_expiring_key(client);
  } else {
    use_expiring_key(client);
  }
}

void RedisCacheWorkload::send(Client& client, const std::vector<Args>& commands,
                              RedisConnection::OnReply on_reply) {
  ++busy_clients_;
  client.connection->send_all(
      commands, [this, &client, on_reply = std::move(on_reply)](const RedisReply* reply) mutable {
        on_reply(reply);
        --busy_clients_;
        schedule_next(client);
      });
}

// ---- rule 1 -------------------------------------------------------------------------------------

// Most writes return the old value, so that they cannot hide a late write by overwriting it.
void RedisCacheWorkload::write_own_key(Client& client) {
  const int64_t number = ++client.last_written;
  const std::string value = std::to_string(number);
  const Args commands[] = {{"SET", client.key, value},
                           {"GETSET", client.key, value},
                           {"GETDEL", client.key},
                           in_slow_script({"GETSET", client.key, value})};
  const NodeId node = client.connection->node();
  const IncarnationId incarnation = client.connection->incarnation();
  send(client, {commands[prng_.below(std::size(commands))]},
       [this, &client, number, node, incarnation](const RedisReply* reply) {
         check_own_value(client, reply);
         if (status_of(reply).ok()) {
           client.last_acknowledged = number;
         } else if (cluster_.is_alive(node) && cluster_.incarnation(node) == incarnation) {
           world_.count("redis_write_ended");
         } else {
           client.orphans.insert(number);
         }
       });
}

void RedisCacheWorkload::check_own_value(const Client& client, const RedisReply* reply) {
  if (reply == nullptr || reply->kind != '$') {
    return;
  }
  const int64_t number = leading_number(reply->text);
  if (number < client.last_acknowledged && !client.orphans.contains(number)) {
    report_violation(str_format("{} has the value of write {} after write {} was acknowledged",
                                client.key, reply->text, client.last_acknowledged));
  }
}

// ---- rule 2 -------------------------------------------------------------------------------------

void RedisCacheWorkload::create_expiring_key(Client& client) {
  const auto key = expiring_key_ = std::make_shared<ExpiringKey>();
  key->name = "expiring" + std::to_string(++key_count_);
  key->is_field = prng_.bernoulli(1, 4);
  world_.schedule_after(kCreationTimeout, [this, key] {
    if (!key->is_created && expiring_key_ == key) {
      expiring_key_.reset();
    }
  });
  Args command = {"SET", key->name, "v", "PX", random_ttl()};
  if (key->is_field) {
    command = {"HSETEX", key->name, "PX", random_ttl(), "FIELDS", "1", "f", "v"};
  }
  send(client, {command},
       [key](const RedisReply* reply) { key->is_created = status_of(reply).ok(); });
}

void RedisCacheWorkload::use_expiring_key(Client& client) {
  const std::shared_ptr<ExpiringKey> key = expiring_key_;
  if (!key->is_created) {
    return schedule_next(client);
  }
  const Args on_keys[] = {{"GET", key->name},
                          {"GET", key->name},
                          {"EXISTS", key->name},
                          {"PEXPIRE", key->name, random_ttl()}};
  const Args on_fields[] = {{"HGET", key->name, "f"},
                            {"HEXISTS", key->name, "f"},
                            {"HLEN", key->name},
                            {"HPEXPIRE", key->name, random_ttl(), "FIELDS", "1", "f"}};
  const uint64_t choice = prng_.below(std::size(on_keys));
  Args command = key->is_field ? on_fields[choice] : on_keys[choice];
  if (prng_.bernoulli(1, 6)) {
    command = in_slow_script(command);
  } else if (choice + 1 < std::size(on_keys) && prng_.bernoulli(1, 5)) {
    command.insert(command.begin(), {"READ", "FOLLOWER"});
  }
  send(client, {command}, [this, key, sent_at = world_.now()](const RedisReply* reply) {
    if (!status_of(reply).ok()) {
      return;
    }
    if (says_absent(*reply)) {
      world_.count("redis_expired");
      key->absent_since = std::min(key->absent_since, world_.now());
    } else if (sent_at > key->absent_since) {
      report_violation(key->name + " has come back after it was seen as expired");
    }
  });
}

std::string RedisCacheWorkload::random_ttl() { return std::to_string(prng_.between(1, 10)); }

// ---- the quota ----------------------------------------------------------------------------------

void RedisCacheWorkload::fill_cache(Client& client) {
  const std::string key = "page" + std::to_string(++key_count_);
  std::vector<Args> commands = {{"SET", key, std::string(prng_.below(kBytesMax / 10), 'x')}};
  if (prng_.bernoulli(1, 10)) {
    commands.push_back({"CONFIG", "SET", "maxmemory-policy", "allkeys-lru"});
  }
  send(client, commands, [](const RedisReply*) {});
}

}  // namespace quorate::sim
