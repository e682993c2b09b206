// SPDX-License-Identifier: Apache-2.0
// NodeDiscovery: discovers the nodes of a cluster that a program was not configured with, so that a
// long-running program keeps working after the configured nodes are gone.
//
// Clients created from copies of one Options share this object. It is thread-safe.
#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <mutex>
#include <stop_token>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "clients/http/avoided_nodes.h"
#include "clients/http/http_client.h"

namespace quorate::client {

// Pins the cluster that a program talks to. The first response identifies it, and nodes
// of any other cluster reject the requests from then on. If most of the configured addresses lead
// to the same other cluster, the program assumes that its cluster was replaced, as after a restore,
// and pins the new identity.
class ClusterIdPin {
 public:
  // Returns the value of the header Quorate-Cluster, which makes nodes of other clusters reject a
  // request: the id of the expected cluster, or "any" if that is not known yet.
  [[nodiscard]] std::string expected_id();
  // Records the cluster id that `node` has sent in the Quorate-Cluster header of a response.
  void record(const Options& options, const std::string& node, std::string_view cluster);

 private:
  std::mutex mutex_;
  std::string cluster_id_;
  // The last identity seen at each configured address.
  std::map<std::string, std::string> seen_cluster_ids_;
};

// Finds the address of the leader that executes the calls of a program, from the header
// Quorate-Node of its responses. An address is used only after that node has responded there. The
// search runs in the background, so that an unreachable address delays no call.
class LeaderTracker {
 public:
  LeaderTracker(ClusterIdPin& cluster_pin, AvoidedNodes& avoided_nodes)
      : cluster_pin_(cluster_pin), avoided_nodes_(avoided_nodes) {}

  // The tracker is off by default, because it suits only a program whose calls go to one group.
  void enable() { is_enabled_ = true; }
  // Records a successful response.
  void record(const Options& options, const HttpResponse& response);
  // Records an error from `address`, which may have lost its leadership.
  void forget(const std::string& address);

  // Returns the leader's address. It is empty if that is unknown or avoided.
  [[nodiscard]] std::string address();

 private:
  using Clock = std::chrono::steady_clock;

  void search(const std::stop_token& stop, const Options& options, const std::string& asked_node,
              const std::string& leader);

  ClusterIdPin& cluster_pin_;
  AvoidedNodes& avoided_nodes_;
  std::atomic<bool> is_enabled_ = false;
  std::mutex mutex_;    // guards the members below; never held during a request
  std::string leader_;  // the id of the node that has executed the last call
  std::map<std::string, std::string> addresses_;  // by node id
  // A command that ends within a second gains nothing from a search.
  Clock::time_point search_at_ = Clock::now() + std::chrono::seconds(1);
  std::jthread search_;  // declared last, because it uses the other members
};

// Returns true if a client may connect to addresses that it learned from the cluster. In the
// client's network, such an address may belong to an unrelated server. So a client with a password
// or token uses these addresses only with TLS, which authenticates the server.
[[nodiscard]] inline bool may_use_discovered_nodes(const Options& options) {
  return options.tls || (options.token.empty() && options.user.empty());
}

class NodeDiscovery {
 public:
  ClusterIdPin cluster_pin;
  AvoidedNodes avoided_nodes;
  LeaderTracker leader_tracker{cluster_pin, avoided_nodes};

  // Asks `node`, which has just responded, for the addresses of all nodes, as a fallback in case
  // the configured nodes fail. This happens once a minute, and a second after a request that got no
  // response. No request is sent in the first second after this object's creation, so that
  // short-lived commands are not slowed down.
  void refresh(const Options& options, const std::string& node);
  // Probes the next discovered node in round-robin order. Returns its address if it responds and
  // belongs to this cluster, and an empty string otherwise. Probing all nodes in one call could
  // take long, because their advertised addresses may be unreachable from the client.
  [[nodiscard]] std::string probe_next_node(const Options& options);

 private:
  using Clock = std::chrono::steady_clock;

  std::mutex mutex_;  // guards the members below; never held during a request
  Clock::time_point refresh_at_ = Clock::now() + std::chrono::seconds(1);
  std::string cluster_id_;
  std::vector<std::string> addresses_;
  size_t next_probe_index_ = 0;
};

// Asks a node for the addresses of the cluster's Redis ports. Fails if there are none.
[[nodiscard]] Result<std::vector<std::string>> fetch_redis_addresses(const Options& options);

}  // namespace quorate::client
