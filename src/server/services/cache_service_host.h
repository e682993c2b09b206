// SPDX-License-Identifier: Apache-2.0
// CacheServiceHost: connects the cache service to this node's memory, to the other nodes, and to
// the Redis servers that are the backing stores of named caches (regions). The file also collects
// cache usage and metrics.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/metrics.h"
#include "coherence/front.h"
#include "node/node.h"
#include "server/services/default_keyspace_binder.h"
#include "service/cache/caches.h"
#include "service/cache/frontend/redis_backing.h"

namespace quorate::server {

// Each node knows only its own cache, so the memory usage of a cache region is collected from all
// nodes.

// The type tag (first byte) of a node-to-node request for cache statistics. It must differ from the
// tags of the other node-to-node requests, which are defined in server/console/sample.h.
inline constexpr uint8_t kCacheStatsRequestTag = 4;
// Returns this node's memory usage for a cache, in response to another node's gather_usages().
[[nodiscard]] std::string handle_usage_request(node::Node& node, std::string_view request);
// Collects the cache usage of this node and of all peers that respond, and passes it to `done`,
// sorted by node id.
void gather_usages(node::Node& node, const std::vector<NodeId>& peers, kv::KeyspaceId region,
                   service::cache::Caches::UsageCallback done);

// Exports the statistics of this node's cache as metrics.

void collect_cache_metrics(node::Node& node, Metrics& metrics);

class CacheServiceHost {
 public:
  // `peers` returns the other nodes that are alive. The references must outlive this object.
  CacheServiceHost(service::cache::Caches& caches, node::Node& node,
                   const RedisLink::Environment& environment,
                   std::function<std::vector<NodeId>()> peers);

  // Lets `kv` read the keyspaces that have local reads through this node's cache.
  void serve_local_reads(kv::Api& kv, kv::Keyspaces& keyspaces);
  // Starts to save the write-back values that only this node has. A stopping node calls this,
  // because the next leader would not have them.
  void flush_write_back() { caches_.expedite_flush(); }
  void close_backings() { caches_.close_backings(); }
  [[nodiscard]] size_t unsaved_count() const { return caches_.unsaved_count(); }

 private:
  service::cache::Caches& caches_;
  RedisBacking redis_;
  DefaultKeyspaceBinder keyspace_binder_;
};

}  // namespace quorate::server
