// SPDX-License-Identifier: Apache-2.0
#include "server/services/all_services.h"

#include <algorithm>

#include "base/assert.h"
#include "kv/frontend/describe.h"
#include "meta/state.h"
#include "service/cache/frontend/describe.h"
#include "service/lock/frontend/describe.h"
#include "service/queue/frontend/describe.h"
#include "service/stream/frontend/describe.h"
#include "service/task/frontend/describe.h"

namespace quorate::server {

std::span<const verb::ServiceInfo> all_services() {
  // The help, the documentation and the console show the services in this order.
  static const verb::ServiceInfo kServices[] = {
      kv::describe_kv(),         service::describe_lock(), service::describe_queue(),
      service::describe_cache(), service::describe_task(), service::describe_stream(),
  };
  return kServices;
}

const verb::ServiceInfo& service_info(state::ServiceId id) {
  const std::span<const verb::ServiceInfo> services = all_services();
  const auto found = std::ranges::find_if(
      services, [id](const verb::ServiceInfo& service) { return service.id == id; });
  ASSERT(found != services.end(), "the service is missing from all_services()");
  return *found;
}

void register_all_machines(state::Registry& registry, state::SpillDisk* disk,
                           kv::LargeReplyStore* large_replies) {
  registry.add(state::ServiceId::kMeta, [] { return state::make_machine_adapter<meta::State>(); });
  for (const verb::ServiceInfo& service : all_services()) {
    if (service.id == state::ServiceId::kKv) {
      registry.add(service.id,
                   [large_replies, disk] { return kv::make_machine(large_replies, disk); });
    } else {
      registry.add(service.id, [make = service.make, disk] { return make(disk); });
    }
  }
}

}  // namespace quorate::server
