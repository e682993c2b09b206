// SPDX-License-Identifier: Apache-2.0
#include "server/node_caches.h"

#include <utility>

#include "server/cache_usages.h"

namespace quorate::server {

NodeCaches::NodeCaches(service::cache::Caches& caches, node::Node& node,
                       const RedisLink::World& world, std::function<std::vector<NodeId>()> peers)
    : caches_(caches), redis_(world), key_groups_(node, caches.keys()) {
  caches_.set_front(node.cache());
  caches_.set_backing(service::cache::BackingKind::kRedis, redis_);
  caches_.set_gather([&node, peers = std::move(peers)](kv::KeyspaceId region,
                                                       service::cache::Caches::Usages done) {
    gather_usages(node, peers(), region, std::move(done));
  });
}

}  // namespace quorate::server
