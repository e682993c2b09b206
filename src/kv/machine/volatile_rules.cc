// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/volatile_rules.h"

#include <algorithm>
#include <string>
#include <string_view>

#include "kv/machine/redis_executor.h"
#include "redis/command.h"
#include "redis/messages.h"

namespace quorate::kv {
namespace {

// Without a policy, a full cache would make the node refuse the writes of durable keyspaces too.
constexpr std::string_view kDefaultVolatilePolicy = "allkeys-lru";

const State& state_of(const AnyMachine& machine) { return *machine_cast<State>(&machine); }

void add_to_batch(const Command& command, state::BatchWriter& batch) {
  std::string body;
  const uint8_t level = std::max(encode(command, body), state::kVolatileLevel);
  batch.add({.service = ServiceId::kKv, .body = body, .level = level});
}

void copy_redis_settings(const State& durable, const State& target, KeyspaceId keyspace,
                         state::BatchWriter& batch) {
  std::string commands;
  for (const std::string_view name : {redis::kEvictionPolicySetting, redis::kNotifySetting,
                                      redis::kPopDeliverySetting, redis::kFenceTtlSetting}) {
    std::string_view value = durable.redis_setting(keyspace, name);
    if (value.empty() && name == redis::kEvictionPolicySetting) {
      value = kDefaultVolatilePolicy;
    }
    if (value != target.redis_setting(keyspace, name)) {
      const std::string_view words[] = {"_set", name, value};
      redis::append_command(words, commands);
    }
  }
  if (!commands.empty()) {
    add_to_batch(
        RedisBatch{.keyspace = keyspace, .commands = commands, .level = state::kVolatileLevel},
        batch);
  }
}

void copy_settings(const AnyMachine& durable_machine, const AnyMachine& target_machine,
                   state::BatchWriter& batch) {
  const State& durable = state_of(durable_machine);
  const State& target = state_of(target_machine);
  for (const KeyspaceId keyspace : durable.keyspaces().volatile_keyspaces()) {
    const KeyspaceRecord& wanted = durable.keyspaces().record(keyspace);
    const KeyspaceRecord& current = target.keyspaces().record(keyspace);
    if (wanted.revision != current.revision) {
      add_to_batch(SetKeyspace{keyspace, wanted.revision, wanted.keys_max, wanted.bytes_max, true,
                               wanted.backing},
                   batch);
    }
    if (wanted.compress_revision != current.compress_revision) {
      add_to_batch(SetCompression{keyspace, wanted.compress_revision, wanted.compress_above},
                   batch);
    }
    copy_redis_settings(durable, target, keyspace, batch);
  }
  for (const KeyspaceId keyspace : target.keyspaces().volatile_keyspaces()) {
    if (!durable.is_live(keyspace)) {
      add_to_batch(DropKeyspace{keyspace}, batch);
    }
  }
}

size_t count_unbacked_keyspaces(const AnyMachine& durable) {
  const KeyspaceTable& keyspaces = state_of(durable).keyspaces();
  return static_cast<size_t>(std::ranges::count_if(keyspaces.volatile_keyspaces(), [&](auto id) {
    return keyspaces.record(id).backing == BackingMode::kNone;
  }));
}

}  // namespace

state::VolatileRules volatile_rules(const State::Options& options) {
  return {.service = ServiceId::kKv,
          .make_machine =
              [options](uint64_t first_revision, std::shared_ptr<state::WriteBuffer> buffer) {
                State::Options volatile_options = options;
                volatile_options.volatile_first_revision = Revision(first_revision);
                volatile_options.write_buffer = std::move(buffer);
                return make_machine_adapter<State>(volatile_options);
              },
          .last_revision =
              [](const AnyMachine& machine) { return state_of(machine).revision().value(); },
          .count_partitions = count_unbacked_keyspaces,
          .settings_version =
              [](const AnyMachine& durable) { return state_of(durable).settings_version(); },
          .copy_settings = copy_settings};
}

}  // namespace quorate::kv
