// SPDX-License-Identifier: Apache-2.0
// CatchUp: finds out whether the replicas of this node have all that their leaders had a moment
// ago. A replica that is far behind votes, but its group cannot commit with it until it is level.
//
// A follower does not know how far its leader is. So the node asks each leader, by an empty read,
// and then waits until its own replica has applied as much.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <vector>

#include "node/node.h"

namespace quorate::server {

class CatchUp {
 public:
  // `node` must outlive it.
  explicit CatchUp(node::Node& node) : node_(node) {}
  ~CatchUp() { *alive_ = false; }
  CatchUp(const CatchUp&) = delete;
  CatchUp& operator=(const CatchUp&) = delete;

  // These groups count as behind from `due` on, until they are shown to be level.
  void doubt(const std::vector<GroupId>& groups, Instant due);
  // Continues, and returns the number of groups that count as behind.
  [[nodiscard]] size_t behind(Instant now);

 private:
  struct Doubt {
    Instant due;
    bool is_asked = false;
    std::optional<Index> target = {};
  };

  void ask(GroupId group);

  node::Node& node_;
  std::map<GroupId, Doubt> doubts_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::server
