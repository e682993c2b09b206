// SPDX-License-Identifier: Apache-2.0
// Collects the usage of a cache region from all nodes: each node only knows its own memory, so the
// node that a client asks has to ask the others.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "node/node.h"
#include "service/cache/caches.h"

namespace quorate::server {

// The first byte of the question; the others are in server/console/sample.h.
inline constexpr uint8_t kAsksForCache = 4;
// Answers the question of another node.
[[nodiscard]] std::string answer_usage(const node::Node& node, std::string_view question);
// The node's own usage and those of the peers that answer, by their numbers.
void gather_usages(node::Node& node, const std::vector<NodeId>& peers, kv::KeyspaceId region,
                   service::cache::Caches::Usages done);

}  // namespace quorate::server
