// SPDX-License-Identifier: Apache-2.0
// KeyGroups: tells a kv::Api which Raft groups hold the default keyspace. A node that starts with
// an empty data directory must learn these groups from its peers before it can forward requests.
#pragma once

#include <vector>

#include "kv/api.h"
#include "node/node.h"

namespace quorate::server {

class KeyGroups {
 public:
  // `node` and `kv` must outlive this object.
  KeyGroups(node::Node& node, kv::Api& kv) : node_(node), kv_(kv) {
    define();
    node_.listeners().on_size(this, [this] { define(); });
  }
  ~KeyGroups() { node_.listeners().forget_size(this); }
  KeyGroups(const KeyGroups&) = delete;
  KeyGroups& operator=(const KeyGroups&) = delete;

 private:
  void define() {
    std::vector<GroupId> groups;
    for (uint32_t number = 1; number <= node_.identity().partitions; ++number) {
      groups.emplace_back(number);
    }
    kv_.define({}, groups);
  }

  node::Node& node_;
  kv::Api& kv_;
};

}  // namespace quorate::server
