// SPDX-License-Identifier: Apache-2.0
// ObjectMonitor: fills this node's ObjectHistory, and serves it as GET /cluster/history.
//
// In each step, the node sends the names of its tracked objects to all nodes. Each responds with
// their values, and with its most active objects, both from the groups that it leads. So a node
// needs no replica of a queue, and the work does not grow with the number of idle queues.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "http/router.h"
#include "node/node.h"
#include "server/console/object_history.h"

namespace quorate::server {

class ObjectMonitor {
 public:
  // `node` must outlive the ObjectMonitor.
  explicit ObjectMonitor(node::Node& node) : node_(node) {}

  void bind(http::Router& router);
  // Both must be called once a second, with the Unix time. All nodes should have found their active
  // objects before the first one polls them.
  void find_active_objects(int64_t second);
  void poll(int64_t second, const std::vector<NodeId>& peers);
  void add_nodes(int64_t second, const ObjectReport& nodes) { node_history_.add(second, nodes); }

  [[nodiscard]] std::string handle_peer_request(std::string_view request) const;

 private:
  [[nodiscard]] ObjectReport local_report(const std::vector<ObjectId>& objects) const;
  [[nodiscard]] Status send_history(const http::Request& request,
                                    const http::Responder& responder) const;

  node::Node& node_;
  int64_t step_ = 0;  // the step of active_
  bool is_poll_due_ = false;
  std::vector<ObjectActivity> active_;
  ObjectHistory history_;
  ObjectHistory node_history_;  // separate, so that no busy queue displaces a node
};

}  // namespace quorate::server
