// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/unlogged_cache_workload.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "coherence/home_store.h"
#include "node/node.h"

namespace quorate::sim {
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;

constexpr uint32_t kUnloggedRegion = 9;
constexpr Duration kUnloggedTimeout = Duration::seconds(2);
constexpr uint64_t kUnloggedReadsPercent = 75;

}  // namespace

UnloggedCacheWorkload::UnloggedCacheWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().unlogged_clients),
      clients_(cluster.plan().unlogged_clients) {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
  }
}

void UnloggedCacheWorkload::start() {
  for (Client& client : clients_) {
    schedule_next(client);
  }
}

std::string UnloggedCacheWorkload::key_of(const Client& client) {
  return "count-" + std::to_string(client.number) + "-" + std::to_string(client.key_generation);
}

void UnloggedCacheWorkload::schedule_next(Client& client) {
  world_.schedule_after(think_time(), [this, &client, step = ++client.step] {
    if (client.step == step && !stopped_) {
      begin_operation(client);
    }
  });
}

// Sends a request to a random node. The request runs inside the node's simulated process, so it is
// delayed if the node is paused, and dropped if the node dies.
void UnloggedCacheWorkload::begin_operation(Client& client) {
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id)) {
    return schedule_next(client);
  }
  const bool is_read = prng_.bernoulli(kUnloggedReadsPercent, 100);
  const uint64_t step = ++client.step;
  world_.schedule_after(cluster_.incarnation(id), Duration(), [this, &client, id, step, is_read] {
    if (client.step == step && cluster_.is_alive(id)) {
      if (is_read) {
        read(client, *cluster_.node(id));
      } else {
        write(client, *cluster_.node(id));
      }
    }
  });
  world_.schedule_after(kUnloggedTimeout, [this, &client, step, is_read] {
    if (client.step == step) {
      if (!is_read) {
        client = Client{client.number, client.step, client.key_generation + 1};
      }
      schedule_next(client);
    }
  });
}

state::Done UnloggedCacheWorkload::wrap_callback(Client& client, ResponseCallback callback) {
  return [this, &client, step = client.step, callback = std::move(callback)](
             const Status& status, std::string_view answer, const state::AnswerOrigin&) mutable {
    if (client.step == step) {
      callback(status, answer);
      schedule_next(client);
    }
  };
}

void UnloggedCacheWorkload::write(Client& client, node::Node& node) {
  const std::string key = key_of(client);
  const std::string value = std::to_string(++client.last_written);
  std::string body;
  coherence::encode(
      HomeRequest{
          .verb = HomeRequest::Verb::kPut, .region = kUnloggedRegion, .key = key, .value = value},
      body);
  state::Query request;
  request.group = GroupId(1 + client.number % static_cast<uint32_t>(cluster_.plan().groups));
  request.service = state::ServiceId::kCache;
  request.body = body;
  request.timeout = cluster_.plan().attempt_timeout;
  node.cache().write_unlogged(
      request, wrap_callback(client, [this, &client](const Status& status, std::string_view) {
        if (status.ok()) {
          world_.count("unlogged_written");
          client.last_acknowledged = client.last_written;
          client.min_value = std::max(client.min_value, client.last_written);
        } else if (status.code() == Code::kUnknownOutcome) {
          client = Client{client.number, client.step, client.key_generation + 1};
        }
      }));
}

void UnloggedCacheWorkload::read(Client& client, node::Node& node) {
  Client& owner = clients_[prng_.below(clients_.size())];
  const std::string key = key_of(owner);
  std::string body;
  coherence::encode(HomeRequest{.region = kUnloggedRegion, .key = key}, body);
  coherence::CacheableRead read_request;
  read_request.line = coherence::line_of_key(kUnloggedRegion, key);
  read_request.region = kUnloggedRegion;
  read_request.query.group =
      GroupId(1 + owner.number % static_cast<uint32_t>(cluster_.plan().groups));
  read_request.query.service = state::ServiceId::kCache;
  read_request.query.body = body;
  read_request.query.timeout = cluster_.plan().attempt_timeout;
  node.cache().read(
      read_request, wrap_callback(client, [this, &owner, key_generation = owner.key_generation,
                                           min_value = owner.min_value,
                                           last_acknowledged = owner.last_acknowledged](
                                              const Status& status, std::string_view answer) {
        const Result<HomeAnswer> found =
            status.ok() ? coherence::decode_home_answer(answer) : Result<HomeAnswer>(status);
        if (found.ok()) {
          const bool has_value = found->state == HomeAnswer::KeyState::kValue;
          check_read(owner, key_generation, min_value, last_acknowledged,
                     has_value ? std::strtoull(std::string(found->value).c_str(), nullptr, 10) : 0);
        }
      }));
}

void UnloggedCacheWorkload::check_read(Client& owner, uint64_t key_generation, uint64_t min_value,
                                       uint64_t last_acknowledged, uint64_t read_value) {
  world_.count(read_value != 0 ? "unlogged_read" : "unlogged_missing");
  if (read_value != 0 && read_value < min_value) {
    report_violation("stale read of a memory-only cache value: " + std::to_string(read_value) +
                     " was read from the key of client " + std::to_string(owner.number) +
                     ", but the value must be at least " + std::to_string(min_value));
  }
  if (owner.key_generation == key_generation) {
    owner.min_value =
        std::max(owner.min_value, read_value != 0 ? read_value : last_acknowledged + 1);
  }
}

}  // namespace quorate::sim
