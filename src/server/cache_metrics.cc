// SPDX-License-Identifier: Apache-2.0
#include "server/cache_metrics.h"

#include "server/set_metric.h"

namespace quorate::server {

void collect_cache(const coherence::Front& front, Metrics& metrics) {
  const coherence::NodeStats stats = front.stats();
  coherence::RegionStats sum;
  for (const auto& [number, region] : stats.regions) {
    sum.entries += region.entries;
    sum.bytes += region.bytes;
    sum.modified += region.modified;
    sum.exclusive += region.exclusive;
    sum.shared += region.shared;
    sum.hits += region.hits;
    sum.misses += region.misses;
    sum.evictions += region.evictions;
    sum.invalidations += region.invalidations;
    sum.messages += region.messages;
  }
  set_gauge(metrics, "quorate_cache_entries", "Values in the cache of this node.", sum.entries);
  set_gauge(metrics, "quorate_cache_bytes", "Bytes of the cache of this node.", sum.bytes);
  set_gauge(metrics, "quorate_cache_modified_entries",
            "Values that only this node has, and that are not saved yet.", sum.modified);
  set_gauge(metrics, "quorate_cache_exclusive_entries", "Values that only this node has.",
            sum.exclusive);
  set_gauge(metrics, "quorate_cache_shared_entries", "Values that other nodes may have, too.",
            sum.shared);
  set_gauge(metrics, "quorate_cache_invalid_entries",
            "Values that wait for a lease, or to be dropped.",
            sum.entries - sum.modified - sum.exclusive - sum.shared);
  set_counter(metrics, "quorate_cache_hits_total", "Reads served from the cache.", sum.hits);
  set_counter(metrics, "quorate_cache_misses_total", "Reads sent to the leader of a group.",
              sum.misses);
  set_counter(metrics, "quorate_cache_evictions_total", "Values removed to make room.",
              sum.evictions);
  set_counter(metrics, "quorate_cache_invalidations_total",
              "Values removed because somebody wrote their keys.", sum.invalidations);
  set_counter(metrics, "quorate_cache_messages_total",
              "Messages to and from the leaders of cached keys: reads, invalidations, answers.",
              sum.messages);
  set_counter(metrics, "quorate_cache_lost_writes_total",
              "Writes that write_back had not saved when another node became the leader.",
              stats.lost_writes);
  set_counter(metrics, "quorate_cache_writes_delayed_total",
              "Writes that waited for another node to drop a value.", stats.home.delayed);
}

}  // namespace quorate::server
