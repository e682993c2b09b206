// SPDX-License-Identifier: Apache-2.0
// KeyGroups: tells a kv::Api which groups hold the default keyspace. A node with an empty data
// directory learns this from its peers, and forwards no request until then.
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
