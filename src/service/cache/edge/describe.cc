// SPDX-License-Identifier: Apache-2.0
#include "coherence/front.h"
#include "coherence/state.h"
#include "verb/describe.h"
#include "service/cache/caches.h"

namespace quorate::service {

// The values are keys, and each node counts for itself what it has in memory, so the machines have
// nothing to report.
ServiceInfo describe_cache() {
  ServiceInfo info = describe_verbs<cache::Verbs>();
  info.make = make_machine<quorate::cache::State>;
  info.live_in_memory = [](const quorate::cache::Front& memory) -> LiveView {
    const quorate::cache::NodeStats node = memory.stats();
    quorate::cache::RegionStats sum;
    for (const auto& [region, stats] : node.regions) {
      sum.entries += stats.entries;
      sum.hits += stats.hits;
      sum.misses += stats.misses;
    }
    return {{{"entries", sum.entries},
             {"hits", sum.hits},
             {"misses", sum.misses},
             {"delayed_writes", node.home.delayed}}};
  };
  return info;
}

}  // namespace quorate::service
