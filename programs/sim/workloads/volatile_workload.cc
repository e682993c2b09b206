// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/volatile_workload.h"

#include <algorithm>

#include "base/format.h"
#include "node/node.h"
#include "redis/command.h"
#include "state/slots.h"

namespace quorate::sim {
namespace {

constexpr Duration kOperationTimeout = Duration::seconds(3);
constexpr std::string_view kSetScript = "return redis.call('set', KEYS[1], ARGV[1])";

// The other workloads use the keyspaces with small numbers.
kv::KeyspaceId volatile_keyspace_of(uint32_t group) { return kv::KeyspaceId(100 + group); }

std::string volatile_key_name(size_t key) { return "page-" + std::to_string(key); }

bool may_be_deleted(size_t key) { return key % 3 == 0; }

uint64_t epoch_start(uint64_t revision) {
  return revision >> state::kTermShift << state::kTermShift;
}

}  // namespace

VolatileFrontend::VolatileFrontend(node::Node& node) : caches_(node), api_(node) {
  caches_.set_front(node.cache());
  api_.set_caching_proposer(caches_.kv_api().proposer());
  for (uint32_t group = 1; group <= node.groups(); ++group) {
    api_.set_partitions(volatile_keyspace_of(group), {state::volatile_group_of(GroupId(group))});
  }
}

VolatileWorkload::VolatileWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().volatile_clients),
      operation_number_by_client_(cluster.plan().volatile_clients) {}

void VolatileWorkload::start() {
  for (uint32_t client = 0; client < operation_number_by_client_.size(); ++client) {
    schedule_next(client);
  }
}

void VolatileWorkload::schedule_next(uint32_t client) {
  world_.schedule_after(think_time(), [this, client, step = ++operation_number_by_client_[client]] {
    if (operation_number_by_client_[client] == step && !stopped_) {
      begin_operation(client);
    }
  });
}

// The request runs inside the node's process, so it waits while the node is paused. The model is
// read only then, so that a paused leader gets requests that began after its successor's.
void VolatileWorkload::begin_operation(uint32_t client) {
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id)) {
    return schedule_next(client);
  }
  const uint64_t step = ++operation_number_by_client_[client];
  world_.schedule_after(kOperationTimeout, [this, client, step] {
    finish({client, step}, Status(Code::kTimeout, "the node has not responded"));
  });
  world_.schedule_after(cluster_.incarnation(id), Duration(), [this, client, step, id] {
    if (!cluster_.is_alive(id)) {
      return;
    }
    const auto group = static_cast<uint32_t>(1 + prng_.below(cluster_.plan().groups));
    Partition& partition = partitions_[group];
    partition.keys.resize(cluster_.plan().keys);
    const size_t key = prng_.below(partition.keys.size());
    const Operation operation{client,
                              step,
                              group,
                              key,
                              partition.keys[key].newest_revision,
                              std::max(partition.min_revision, partition.keys[key].min_revision)};
    kv::Api& api = cluster_.frontend<VolatileFrontend>(id)->api();
    if (!partition.is_created) {
      create_keyspace(operation, api);
    } else if (prng_.bernoulli(cluster_.plan().reads_percent, 100)) {
      get(operation, api);
    } else if (may_be_deleted(key) && prng_.bernoulli(1, 3)) {
      remove(operation, api);
    } else if (prng_.bernoulli(1, 4)) {
      put_by_script(operation, api);
    } else {
      put(operation, api);
    }
  });
}

kv::WriteOptions VolatileWorkload::write_options() const {
  return {.session = state::kOwnSession, .timeout = kOperationTimeout};
}

void VolatileWorkload::create_keyspace(const Operation& operation, kv::Api& api) {
  const kv::SetKeyspace command{
      .keyspace = volatile_keyspace_of(operation.group), .revision = 1, .is_volatile = true};
  api.send_internal_command(GroupId(operation.group), command, {},
                            [this, operation](const Result<kv::AdminResult>& result, const auto&) {
                              partitions_[operation.group].is_created |= result.ok();
                              finish(operation, result.status());
                            });
}

void VolatileWorkload::put(const Operation& operation, kv::Api& api) {
  const std::string value = std::to_string(++last_value_);
  api.write(kv::Put{volatile_keyspace_of(operation.group), volatile_key_name(operation.key), value},
            write_options(),
            [this, operation, value](const Result<kv::PutResult>& result, const auto&) {
              if (result.ok()) {
                world_.count("volatile_written");
                on_value(operation, value, result->revision);
              }
              finish(operation, result.status());
            });
}

void VolatileWorkload::put_by_script(const Operation& operation, kv::Api& api) {
  const std::string value = std::to_string(++last_value_);
  const std::string key = volatile_key_name(operation.key);
  const std::string_view args[] = {"eval", kSetScript, "1", key, value};
  std::string commands;
  redis::append_command(args, commands);
  const kv::KeyspaceId keyspace = volatile_keyspace_of(operation.group);
  const kv::RedisBatch batch{.is_speculative = true,
                             .keyspace = keyspace,
                             .commands = commands,
                             .access = api.client_access_of(nullptr, keyspace, 0, true)};
  api.propose_redis_batch(
      api.only_group_of(keyspace), batch, write_options(),
      [this, operation, value](const Result<kv::RedisBatchResult>& result, const auto&) {
        if (result.ok() && result->replies == "+OK\r\n") {
          world_.count("volatile_scripted");
          on_value(operation, value, result->revision);
        }
        finish(operation, result.status());
      });
}

void VolatileWorkload::remove(const Operation& operation, kv::Api& api) {
  api.write(kv::Delete{volatile_keyspace_of(operation.group), volatile_key_name(operation.key)},
            write_options(),
            [this, operation](const Result<kv::DeleteResult>& result, const auto&) {
              if (result.ok()) {
                on_missing(operation);
              }
              finish(operation, result.status());
            });
}

void VolatileWorkload::get(const Operation& operation, kv::Api& api) {
  const kv::KeyspaceId keyspace = volatile_keyspace_of(operation.group);
  api.set_local_reads(keyspace, prng_.bernoulli(cluster_.plan().cached_percent, 100));
  // Even a read that would accept stale data must not get any.
  const state::ReadMode mode{
      prng_.bernoulli(1, 8) ? state::Consistency::kEventual : state::Consistency::kLinearizable,
      {}};
  api.get({keyspace, volatile_key_name(operation.key)},
          {.mode = mode, .timeout = cluster_.plan().attempt_timeout},
          [this, operation](const Result<kv::GetResult>& result, const auto&) {
            if (result.ok()) {
              world_.count("volatile_read");
              on_value(operation, result->item.value, result->item.modified);
            } else if (result.status().code() == Code::kNotFound) {
              on_missing(operation);
            }
            finish(operation, result.status());
          });
}

void VolatileWorkload::on_value(const Operation& operation, std::string_view value,
                                Revision revision) {
  const auto describe = [&](uint64_t number) {
    return str_format(
        "the value {} of {} in the volatile group {} has the revision {}, compared with {}", value,
        volatile_key_name(operation.key), operation.group, revision, number);
  };
  if (revision.value() < operation.min_revision) {
    report_violation("stale: " + describe(operation.min_revision));
  }
  if (const Revision first = revision_by_value_.emplace(value, revision).first->second;
      first != revision) {
    report_violation("applied twice: " + describe(first.value()));
  }
  Partition& partition = partitions_[operation.group];
  KeyState& key = partition.keys[operation.key];
  key.newest_revision = std::max(key.newest_revision, revision.value());
  key.min_revision = std::max(key.min_revision, revision.value());
  partition.min_revision = std::max(partition.min_revision, epoch_start(revision.value()));
}

void VolatileWorkload::on_missing(const Operation& operation) {
  Partition& partition = partitions_[operation.group];
  KeyState& key = partition.keys[operation.key];
  key.min_revision = std::max(key.min_revision, operation.newest_revision + 1);
  if (!may_be_deleted(operation.key) && operation.newest_revision != 0) {
    world_.count("volatile_emptied");
    partition.min_revision =
        std::max(partition.min_revision,
                 epoch_start(operation.newest_revision + (uint64_t{1} << state::kTermShift)));
  }
}

void VolatileWorkload::finish(const Operation& operation, const Status& status) {
  if (status.code() == Code::kUnknownOutcome) {
    world_.count("volatile_in_doubt");
  }
  if (operation_number_by_client_[operation.client] == operation.step) {
    schedule_next(operation.client);
  }
}

}  // namespace quorate::sim
