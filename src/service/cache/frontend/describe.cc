// SPDX-License-Identifier: Apache-2.0
#include "service/cache/frontend/describe.h"

#include "coherence/front.h"
#include "coherence/state.h"
#include "service/cache/caches.h"
#include "verb/service_info.h"

namespace quorate::service {

// The cache's state machine has no statistics, because cached values are not replicated. The
// console's numbers come from each node's own memory instead.
ServiceInfo describe_cache() {
  ServiceInfo info = describe_verbs<cache::Verbs>();
  info.make = make_machine<coherence::State>;
  info.cache_console_summary = [](const coherence::NodeCacheApi& front) -> ConsoleSummary {
    const coherence::CacheTotals sum = front.totals();
    return {{{"entries", sum.entries},
             {"hits", sum.hits},
             {"misses", sum.misses},
             {"delayed_writes", sum.delayed_writes}}};
  };
  return info;
}

}  // namespace quorate::service
