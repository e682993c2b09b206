// SPDX-License-Identifier: Apache-2.0
#include "server/services/cache_service_host.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/codec.h"
#include "base/when_all.h"
#include "server/monitors/set_metric.h"
#include "verb/bytes.h"

namespace quorate::server {
namespace {

using service::cache::RegionUsageStats;

constexpr Duration kUsageTimeout = Duration::seconds(1);

RegionUsageStats local_usage(node::Node& node, kv::KeyspaceId region) {
  RegionUsageStats usage = service::cache::usage_of(node, node.cache(), region);
  usage.node = node.id().value();
  return usage;
}

}  // namespace

std::string handle_usage_request(node::Node& node, std::string_view request) {
  Reader reader(request);
  (void)reader.u8();  // skip kCacheStatsRequestTag
  const auto region = reader.id<kv::KeyspaceId>();
  std::string answer;
  if (reader.done()) {
    verb::write_value(local_usage(node, region), answer);
  }
  return answer;
}

void gather_usages(node::Node& node, const std::vector<NodeId>& peers, kv::KeyspaceId region,
                   service::cache::Caches::UsageCallback done) {
  using Usages = std::vector<RegionUsageStats>;
  std::string request;
  Writer writer(request);
  writer.u8(kCacheStatsRequestTag);
  writer.id(region);
  WhenAll<Usages> all({local_usage(node, region)});
  for (const NodeId peer : peers) {
    node.dispatcher().query_node(
        peer, request, kUsageTimeout,
        all.add([](Usages& usages, const Status& status, std::string_view answer) {
          if (RegionUsageStats usage; status.ok() && verb::read_value(answer, usage)) {
            usages.push_back(usage);
          }
        }));
  }
  all.then([done = std::move(done)](Usages& usages) mutable {
    std::ranges::sort(usages, {}, &RegionUsageStats::node);
    done(std::move(usages));
  });
}

void collect_cache_metrics(node::Node& node, Metrics& metrics) {
  const coherence::NodeCacheStats stats = service::cache::stats_of(node, node.cache());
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
            "Write-back values that only this node has, and has not saved yet.", sum.modified);
  set_gauge(metrics, "quorate_cache_exclusive_entries", "Values that only this node has cached.",
            sum.exclusive);
  set_gauge(metrics, "quorate_cache_shared_entries", "Values that other nodes may also cache.",
            sum.shared);
  set_gauge(metrics, "quorate_cache_invalid_entries",
            "Cached values that cannot be served: they await a lease or removal.",
            sum.entries - sum.modified - sum.exclusive - sum.shared);
  set_counter(metrics, "quorate_cache_hits_total", "Cache reads served from this node's memory.",
              sum.hits);
  set_counter(metrics, "quorate_cache_misses_total",
              "Cache reads that were sent to the group leader, or found no key at the leader.",
              sum.misses);
  set_counter(metrics, "quorate_cache_evictions_total", "Values removed to make room.",
              sum.evictions);
  set_counter(metrics, "quorate_cache_invalidations_total",
              "Values invalidated by writes to their keys.", sum.invalidations);
  set_counter(metrics, "quorate_cache_messages_total",
              "Messages to and from the leaders of cached keys: reads, invalidations, responses.",
              sum.messages);
  set_counter(metrics, "quorate_cache_lost_writes_total",
              "Write-back values that were still unsaved when another node became the leader.",
              stats.lost_writes);
  set_counter(metrics, "quorate_cache_writes_delayed_total",
              "Writes that waited for another node to invalidate its cached copy.",
              stats.home.delayed_writes);
}

CacheServiceHost::CacheServiceHost(service::cache::Caches& caches, node::Node& node,
                                   const RedisLink::Environment& environment,
                                   std::function<std::vector<NodeId>()> peers)
    : caches_(caches), redis_(environment), keyspace_binder_(node, caches.kv_api()) {
  caches_.set_front(node.cache());
  caches_.set_redis_store(redis_);
  caches_.set_stats_collector(
      [&node, peers = std::move(peers)](kv::KeyspaceId region,
                                        service::cache::Caches::UsageCallback done) {
        gather_usages(node, peers(), region, std::move(done));
      });
}

void CacheServiceHost::serve_local_reads(kv::Api& kv, kv::Keyspaces& keyspaces) {
  kv.set_caching_proposer(caches_.kv_api().proposer());
  // Looking up the region gives the cache its size limits.
  keyspaces.set_local_reads_observer([&caches = caches_](const std::string& name) {
    caches.find_region(name, [](const Status&, const service::cache::Region&) {});
  });
}

}  // namespace quorate::server
