// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/services.h"

#include "coherence/state.h"
#include "kv/machine/state.h"
#include "kv/machine/volatile_rules.h"
#include "meta/state.h"
#include "programs/sim/workloads/queue_admin_workload.h"
#include "programs/sim/workloads/redis_connection.h"
#include "programs/sim/workloads/volatile_workload.h"
#include "redis/lua/lua.h"
#include "service/cache/caches.h"
#include "service/cache/kv_rule.h"
#include "service/lock/state.h"
#include "service/queue/state.h"
#include "service/stream/state.h"
#include "service/task/state.h"

namespace quorate::sim {
namespace {

template <class M>
void add_machine(const SimulationPlan&, state::SpillDisk&, state::Registry& registry) {
  registry.add(M::kService, [] { return state::make_machine_adapter<M>(); });
}

void add_queues(const SimulationPlan&, state::SpillDisk& disk, state::Registry& registry) {
  // Use small blocks, so that most message bodies are written to spill files and read back.
  const service::queue::State::Options options = {.disk = &disk, .spill_block_bytes = 4096};
  registry.add(state::ServiceId::kQueue,
               [options] { return state::make_machine_adapter<service::queue::State>(options); });
}

void add_kv(const SimulationPlan& plan, state::SpillDisk& disk, state::Registry& registry) {
  kv::State::Options options;
  options.disk = &disk;
  options.cleanup_batch_size = plan.cleanup_batch_size;
  options.make_interpreter = redis::make_lua;
  registry.add(state::ServiceId::kKv,
               [options] { return state::make_machine_adapter<kv::State>(options); });
}

template <class D>
std::unique_ptr<Frontend> open_frontend(const Frontend::Dependencies& deps) {
  return std::make_unique<D>(deps.node);
}

constexpr ServiceDefinition kSimulatedServices[] = {
    {.is_used =
         [](const SimulationPlan& plan) {
           return plan.cached_percent + plan.write_back_clients + plan.redis_local_reads != 0;
         },
     .register_machine =
         [](const SimulationPlan&, state::SpillDisk&, state::Registry& registry) {
           registry.add(state::ServiceId::kCache,
                        [] { return state::make_machine_adapter<coherence::State>(); });
         },
     .add_node_rules =
         [](node::Options& options) {
           options.cache.rules.add(state::ServiceId::kKv, service::cache::kv_caching_rule());
         }},
    {.is_used =
         [](const SimulationPlan& plan) {
           return plan.lock_clients + plan.index_clients + plan.waiting_clients != 0;
         },
     .register_machine = add_machine<service::lock::State>,
     .open_frontend = open_frontend<LockFrontend>},
    {.is_used = [](const SimulationPlan&) { return true; },
     .register_machine = add_queues,
     .open_frontend = open_frontend<QueueAdminFrontend>},
    {.is_used =
         [](const SimulationPlan& plan) {
           return plan.queue_clients + plan.waiting_clients + plan.busy_groups != 0;
         },
     .open_frontend = open_frontend<VerbFrontend<service::queue::State>>},
    {.is_used = [](const SimulationPlan& plan) { return plan.stream_workers != 0; },
     .register_machine = add_machine<service::stream::State>,
     .open_frontend = open_frontend<VerbFrontend<service::stream::State>>},
    {.is_used = [](const SimulationPlan& plan) { return plan.task_workers != 0; },
     .register_machine = add_machine<service::task::State>,
     .open_frontend = open_frontend<VerbFrontend<service::task::State>>},
    {.is_used = [](const SimulationPlan&) { return true; },
     .register_machine = add_kv,
     .open_frontend = open_redis_frontend},
    {.is_used = [](const SimulationPlan& plan) { return plan.kv_clients != 0; },
     .open_frontend = open_frontend<KvFrontend>},
    {.is_used = [](const SimulationPlan& plan) { return plan.volatile_clients != 0; },
     .open_frontend = open_frontend<VolatileFrontend>},
    {.is_used =
         [](const SimulationPlan& plan) {
           return plan.volatile_clients + plan.redis_volatile + plan.write_back_clients != 0;
         },
     .add_node_rules =
         [](node::Options& options) {
           options.volatile_rules = kv::volatile_rules({.make_interpreter = redis::make_lua});
         }},
    {.is_used =
         [](const SimulationPlan& plan) {
           return plan.write_back_clients + plan.redis_cache_clients != 0;
         },
     .register_machine =
         [](const SimulationPlan&, state::SpillDisk&, state::Registry& registry) {
           registry.add(state::ServiceId::kMeta,
                        [] { return state::make_machine_adapter<meta::State>(); });
         }},
    {.is_used = [](const SimulationPlan& plan) { return plan.write_back_clients != 0; },
     .open_frontend = open_frontend<VerbFrontend<service::cache::Verbs>>},
};

}  // namespace

ServiceDefinitions simulated_services() { return kSimulatedServices; }

}  // namespace quorate::sim
