// SPDX-License-Identifier: Apache-2.0
// Sweep: decides which connections of a server are checked next for timeouts.
//
// One timer serves all connections, so that a request costs none of its own. Checking thousands of
// them at once would delay all clients. So each sweep checks a few, continues where the last one
// ended, and comes so often that a round still takes one interval.
//
// Invariant: a connection that exists during a whole round is checked in it.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <vector>

#include "base/limits.h"
#include "base/time.h"

namespace quorate::listener {

template <class Key, class Connection>
class Sweep {
 public:
  using Connections = std::map<Key, std::shared_ptr<Connection>>;

  // The next few. Copies, for a connection that ends leaves the map.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> next(const Connections& connections) {
    std::vector<std::shared_ptr<Connection>> few;
    auto at = begun_ ? connections.upper_bound(last_) : connections.begin();
    for (; at != connections.end() && few.size() < limits::kConnectionsSweptAtOnce; ++at) {
      few.push_back(at->second);
      last_ = at->first;
    }
    begun_ = at != connections.end();
    return few;
  }

  // The pause between two sweeps, if all `connections` are to be checked once per `interval`.
  [[nodiscard]] static Duration pause(Duration interval, size_t connections) {
    const size_t sweeps =
        (connections + limits::kConnectionsSweptAtOnce - 1) / limits::kConnectionsSweptAtOnce;
    return interval / static_cast<int64_t>(std::max<size_t>(sweeps, 1));
  }

 private:
  Key last_{};  // the next is the one after it, once a round has begun
  bool begun_ = false;
};

}  // namespace quorate::listener
