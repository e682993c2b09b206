// SPDX-License-Identifier: Apache-2.0
#include "kv/frontend/describe.h"

#include <algorithm>
#include <map>
#include <string>

#include "kv/client/keyspaces.h"
#include "kv/machine/state.h"
#include "kv/machine/volatile_rules.h"
#include "meta/state.h"
#include "redis/lua/lua.h"
#include "verb/service_info.h"

namespace quorate::kv {
namespace {

// The maximum number of keyspaces that get metrics. Each adds three time series on every node.
constexpr uint32_t kKeyspacesShownMax = 1'000;

// Returns the ids of the keyspaces by name, from this node's copy of the catalogue, which may lag.
std::map<std::string, kv::KeyspaceId> keyspace_ids_by_name(const LocalReadView& catalogue) {
  std::map<std::string, kv::KeyspaceId> ids = {{std::string(kv::kDefaultKeyspace), {}}};
  const auto* const state = machine_cast<meta::State>(catalogue.machine);
  if (state == nullptr) {
    return ids;
  }
  const meta::Answer answer =
      state->query(meta::ListObjects{ServiceId::kKv, "", kKeyspacesShownMax}, catalogue.now);
  const auto* const list = answer.ok() ? std::get_if<meta::ObjectList>(&*answer) : nullptr;
  if (list != nullptr) {
    for (const meta::CatalogObject& object : list->objects) {
      ids.try_emplace(object.name, kv::KeyspaceId(static_cast<uint32_t>(object.id)));
    }
  }
  return ids;
}

void report_keyspaces(const LeaderMachines& leader_machines, Metrics& metrics) {
  if (const auto* const catalogue = machine_cast<meta::State>(leader_machines.catalogue.machine)) {
    const uint64_t used = std::min<uint64_t>(catalogue->object_id_last(), kRealKeyspaceIdMax);
    metrics.gauge("quorate_kv_keyspace_ids_left", "How many more keyspaces can ever be created.")
        .set(static_cast<int64_t>(kRealKeyspaceIdMax - used));
  }
  for (const auto& [name, id] : keyspace_ids_by_name(leader_machines.catalogue)) {
    kv::KeyspaceUsage sum;
    for (const LocalReadView& view : leader_machines.machines) {
      const kv::KeyspaceUsage usage = machine_cast<kv::State>(view.machine)->usage(id);
      sum.keys += usage.keys;
      sum.bytes += usage.bytes;
      sum.saved_bytes += usage.saved_bytes;
    }
    const Labels labels = {{"keyspace", name}};
    metrics.gauge("quorate_kv_keys", "Keys in the groups that this node leads.", labels)
        .set(static_cast<int64_t>(sum.keys));
    metrics
        .gauge("quorate_kv_bytes",
               "Uncompressed size of keys and values in the groups that this node leads.", labels)
        .set(static_cast<int64_t>(sum.bytes));
    metrics
        .gauge("quorate_kv_saved_bytes",
               "Bytes saved by compression in the groups that this node leads.", labels)
        .set(static_cast<int64_t>(sum.saved_bytes));
  }
}

kv::State::Options machine_options(LargeReplyStore* large_replies) {
  return {.make_interpreter = redis::make_lua, .large_replies = large_replies};
}

}  // namespace

std::unique_ptr<AnyMachine> make_machine(LargeReplyStore* large_replies, SpillDisk* disk) {
  kv::State::Options options = machine_options(large_replies);
  options.disk = disk;
  return make_machine_adapter<kv::State>(options);
}

state::VolatileRules make_volatile_rules(LargeReplyStore* large_replies) {
  return volatile_rules(machine_options(large_replies));
}

ServiceInfo describe_kv() {
  return {.id = ServiceId::kKv,
          .name = {.singular = "kv",
                   .plural = "kv",
                   .title = "Keys and values",
                   .description = "read and write keys",
                   .console_path = "keys"},
          .make = [](SpillDisk* disk) { return make_machine(nullptr, disk); },
          .report_objects = report_keyspaces,
          .console_summary = [](const AnyMachine& machine, Stamp) -> ConsoleSummary {
            const kv::State& state = *machine_cast<kv::State>(&machine);
            const kv::KeyspaceUsage usage = state.usage();
            return {{{"keys", usage.keys},
                     {"bytes", usage.bytes},
                     {"evicted", state.memory_stats().evicted_keys}}};
          },
          .fences =
              [](const AnyMachine& machine) { return machine_cast<kv::State>(&machine)->fences(); },
          .fence_setting = kFenceSettingAdvice};
}

}  // namespace quorate::kv
