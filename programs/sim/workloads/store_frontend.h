// SPDX-License-Identifier: Apache-2.0
// StoreFrontend: the Api of the keys and their watches. Each group has a keyspace of its own, with
// its number: unique indexes need one group, and so has every answer a revision.
#pragma once

#include "kv/api.h"
#include "kv/watches.h"
#include "programs/sim/world/frontend.h"

namespace quorate::sim {

class StoreFrontend final : public Frontend {
 public:
  explicit StoreFrontend(node::Node& node) : api_(node), watches_(api_) {
    for (uint32_t number = 1; number <= node.groups(); ++number) {
      api_.define(kv::KeyspaceId(number), {GroupId(number)});
    }
  }

  [[nodiscard]] kv::Api& api() { return api_; }
  [[nodiscard]] kv::Watches& watches() { return watches_; }
  void poll(Instant now) override { poll_if_due(watches_.loop(), now); }

 private:
  kv::Api api_;
  kv::Watches watches_;
};

}  // namespace quorate::sim
