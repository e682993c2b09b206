// SPDX-License-Identifier: Apache-2.0
// DefaultKeyspaceBinder: tells a kv::Api which Raft groups hold the default keyspace. A node that
// starts with an empty data directory must learn these groups from its peers before it can forward
// requests.
#pragma once

#include <vector>

#include "kv/client/api.h"
#include "node/node.h"

namespace quorate::server {

class DefaultKeyspaceBinder {
 public:
  // `node` and `kv` must outlive this object.
  DefaultKeyspaceBinder(node::Node& node, kv::Api& kv) : node_(node), kv_(kv) {
    bind_groups();
    node_.listeners().add_group_count_listener(this, [this] { bind_groups(); });
  }
  ~DefaultKeyspaceBinder() { node_.listeners().remove_group_count_listener(this); }
  DefaultKeyspaceBinder(const DefaultKeyspaceBinder&) = delete;
  DefaultKeyspaceBinder& operator=(const DefaultKeyspaceBinder&) = delete;

 private:
  void bind_groups() {
    std::vector<GroupId> groups;
    for (uint32_t number = 1; number <= node_.identity().partitions; ++number) {
      groups.emplace_back(number);
    }
    kv_.set_partitions({}, groups);
  }

  node::Node& node_;
  kv::Api& kv_;
};

}  // namespace quorate::server
