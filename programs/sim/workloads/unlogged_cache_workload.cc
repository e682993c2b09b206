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
    rest(client);
  }
}

std::string UnloggedCacheWorkload::key_of(const Client& client) {
  return "count-" + std::to_string(client.number) + "-" + std::to_string(client.epoch);
}

void UnloggedCacheWorkload::rest(Client& client) {
  world_.after(pause(), [this, &client, step = ++client.step] {
    if (client.step == step && !stopped_) {
      begin(client);
    }
  });
}

// Sends a request to a random node. The request runs inside the node's simulated process, so it is
// delayed if the node is paused, and dropped if the node dies.
void UnloggedCacheWorkload::begin(Client& client) {
  const NodeId id = cluster_.any_entry_node(prng_);
  if (!cluster_.running(id)) {
    return rest(client);
  }
  const bool reads = prng_.bernoulli(kUnloggedReadsPercent, 100);
  const uint64_t step = ++client.step;
  world_.after(cluster_.life(id), Duration(), [this, &client, id, step, reads] {
    if (client.step == step && cluster_.speaks(id)) {
      if (reads) {
        read(client, *cluster_.node(id));
      } else {
        write(client, *cluster_.node(id));
      }
    }
  });
  world_.after(kUnloggedTimeout, [this, &client, step, reads] {
    if (client.step == step) {
      if (!reads) {
        client = Client{client.number, client.step, client.epoch + 1};
      }
      rest(client);
    }
  });
}

state::Done UnloggedCacheWorkload::answered(Client& client, Answered take) {
  return [this, &client, step = client.step, take = std::move(take)](
             const Status& status, std::string_view answer, const state::AnswerOrigin&) mutable {
    if (client.step == step) {
      take(status, answer);
      rest(client);
    }
  };
}

void UnloggedCacheWorkload::write(Client& client, node::Node& node) {
  const std::string key = key_of(client);
  const std::string value = std::to_string(++client.written);
  std::string body;
  coherence::encode(
      HomeRequest{
          .verb = HomeRequest::Verb::kPut, .region = kUnloggedRegion, .key = key, .value = value},
      body);
  state::Query request;
  request.group = GroupId(1 + client.number % static_cast<uint32_t>(cluster_.plan().groups));
  request.service = state::ServiceId::kCache;
  request.body = body;
  request.timeout = cluster_.plan().attempt;
  node.cache().change(request,
                      answered(client, [this, &client](const Status& status, std::string_view) {
                        if (status.ok()) {
                          world_.count("unlogged_written");
                          client.acknowledged = client.written;
                          client.floor = std::max(client.floor, client.written);
                        } else if (status.code() == Code::kUnknownOutcome) {
                          client = Client{client.number, client.step, client.epoch + 1};
                        }
                      }));
}

void UnloggedCacheWorkload::read(Client& client, node::Node& node) {
  Client& owner = clients_[prng_.below(clients_.size())];
  const std::string key = key_of(owner);
  std::string body;
  coherence::encode(HomeRequest{.region = kUnloggedRegion, .key = key}, body);
  coherence::CacheableRead question;
  question.line = coherence::line_of_key(kUnloggedRegion, key);
  question.region = kUnloggedRegion;
  question.query.group = GroupId(1 + owner.number % static_cast<uint32_t>(cluster_.plan().groups));
  question.query.service = state::ServiceId::kCache;
  question.query.body = body;
  question.query.timeout = cluster_.plan().attempt;
  node.cache().read(
      question, answered(client, [this, &owner, epoch = owner.epoch, floor = owner.floor,
                                  acknowledged = owner.acknowledged](const Status& status,
                                                                     std::string_view answer) {
        const Result<HomeAnswer> found =
            status.ok() ? coherence::decode_home_answer(answer) : Result<HomeAnswer>(status);
        if (found.ok()) {
          const bool has_value = found->state == HomeAnswer::KeyState::kValue;
          judge(owner, epoch, floor, acknowledged,
                has_value ? std::strtoull(std::string(found->value).c_str(), nullptr, 10) : 0);
        }
      }));
}

void UnloggedCacheWorkload::judge(Client& owner, uint64_t epoch, uint64_t floor,
                                  uint64_t acknowledged, uint64_t seen) {
  world_.count(seen != 0 ? "unlogged_read" : "unlogged_missing");
  if (seen != 0 && seen < floor) {
    complain("stale read of a memory-only cache value: " + std::to_string(seen) +
             " was read from the key of client " + std::to_string(owner.number) +
             ", but the value must be at least " + std::to_string(floor));
  }
  if (owner.epoch == epoch) {
    owner.floor = std::max(owner.floor, seen != 0 ? seen : acknowledged + 1);
  }
}

}  // namespace quorate::sim
