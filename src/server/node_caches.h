// SPDX-License-Identifier: Apache-2.0
// NodeCaches: connects the caches of a node with its memory, with the other nodes, and with the
// Redis servers behind their regions.
#pragma once

#include <functional>
#include <vector>

#include "node/node.h"
#include "server/key_groups.h"
#include "service/cache/api/redis_backing.h"
#include "service/cache/caches.h"

namespace quorate::server {

class NodeCaches {
 public:
  // `peers` returns the other nodes that are alive. All must outlive it.
  NodeCaches(service::cache::Caches& caches, node::Node& node, const RedisLink::World& world,
             std::function<std::vector<NodeId>()> peers);

  // Saves the values that only this node has, because the next leader would not have them.
  void save_all() { caches_.save_all(); }
  [[nodiscard]] bool is_saved() const { return caches_.is_saved(); }

 private:
  service::cache::Caches& caches_;
  RedisBacking redis_;
  KeyGroups key_groups_;
};

}  // namespace quorate::server
