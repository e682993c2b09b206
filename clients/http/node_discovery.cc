// SPDX-License-Identifier: Apache-2.0
#include "clients/http/node_discovery.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/value_to.hpp>
#include <utility>

#include "base/format.h"
#include "base/parse.h"
#include "clients/http/connection.h"

namespace quorate::client {
namespace {

constexpr std::chrono::minutes kDiscoveryInterval(1);
constexpr std::chrono::seconds kDiscoveryRetryPause(1);
constexpr std::chrono::seconds kLeaderSearchInterval(10);
// The timeout for fetching the list of nodes. It is short because the caller's own request has to
// wait for the fetch.
constexpr Duration kStatusTimeout = Duration::seconds(1);

struct ClusterNodes {
  std::string cluster_id;  // its identity; empty if the node did not say it
  std::vector<std::string> addresses;
  bool is_unanswered = false;  // the node did not respond in time, or was overloaded
};

// Returns one address of each node in a response of /cluster/status. `field` is a JSON pointer.
std::vector<std::string> addresses_in(const boost::json::value& status, std::string_view field) {
  boost::system::error_code error;
  const boost::json::value* const nodes = status.find_pointer("/nodes", error);
  if (nodes == nullptr || !nodes->is_array()) {
    return {};
  }
  std::vector<std::string> addresses;
  for (const boost::json::value& node : nodes->get_array()) {
    const boost::json::value* const address = node.find_pointer(field, error);
    const boost::json::value* const state = node.find_pointer("/state", error);
    if (address != nullptr && address->is_string() && !address->get_string().empty() &&
        (state == nullptr || *state != "removed")) {
      addresses.emplace_back(address->get_string());
    }
  }
  return addresses;
}

SendOutcome ask_node(const Options& options, const std::string& node, const HttpRequest& request,
                     const std::stop_token& stop) {
  const std::unique_ptr<Connection> connection = make_connection(options, node);
  connection->set_keep_waiting([&stop] { return !stop.stop_requested(); });
  return connection->attempt(request, std::min(kStatusTimeout, options.attempt_timeout));
}

ClusterNodes fetch_nodes(const Options& options, const std::string& node,
                         const std::stop_token& stop = {}) {
  const SendOutcome outcome = ask_node(options, node, {.target = "/cluster/status"}, stop);
  boost::system::error_code error;
  const boost::json::value body = boost::json::parse(outcome.response.body, error);
  const boost::json::value* const cluster = error ? nullptr : body.find_pointer("/cluster", error);
  if (cluster == nullptr || !cluster->is_string()) {
    return {{}, {}, outcome.progress != SendProgress::kAnswered || outcome.response.status >= 500};
  }
  return {std::string(cluster->get_string()), addresses_in(body, "/http")};
}

// Returns the addresses at which a leader may be. If no configured address is that of a node, they
// belong to a load balancer, which the client must not bypass.
std::vector<std::string> leader_candidates(const Options& options, const std::string& asked_node,
                                           const std::stop_token& stop) {
  std::vector<std::string> candidates = options.nodes;
  if (may_use_discovered_nodes(options)) {
    std::vector<std::string> advertised = fetch_nodes(options, asked_node, stop).addresses;
    const auto is_configured = [&options](const std::string& address) {
      return std::ranges::contains(options.nodes, address);
    };
    if (std::erase_if(advertised, is_configured) != 0) {
      candidates.append_range(advertised);
    }
  }
  return candidates;
}

}  // namespace

std::string ClusterIdPin::expected_id() {
  const std::lock_guard lock(mutex_);
  return cluster_id_.empty() ? "any" : cluster_id_;
}

void ClusterIdPin::record(const Options& options, const std::string& node,
                          std::string_view cluster) {
  if (cluster.empty() || !std::ranges::contains(options.nodes, node)) {
    return;
  }
  const std::lock_guard lock(mutex_);
  seen_cluster_ids_[node] = cluster;
  const auto agreeing_nodes = static_cast<size_t>(std::ranges::count_if(
      seen_cluster_ids_, [cluster](const auto& response) { return response.second == cluster; }));
  if (cluster_id_.empty() || 2 * agreeing_nodes > options.nodes.size()) {
    cluster_id_ = cluster;
  }
}

void LeaderTracker::record(const Options& options, const HttpResponse& response) {
  const std::string leader(response.header("Quorate-Node").value_or(""));
  if (!is_enabled_ || leader.empty()) {
    return;
  }
  const std::lock_guard lock(mutex_);
  leader_ = leader;
  const auto known = addresses_.find(leader);
  if ((known != addresses_.end() && !avoided_nodes_.contains(known->second)) ||
      Clock::now() < search_at_) {
    return;
  }
  search_at_ = Clock::time_point::max();  // until this search has ended
  Options search_options = options;
  search_options.discovery = nullptr;  // the thread must not own the object that joins it
  search_ = std::jthread(
      [this, search_options, leader, node = response.node](const std::stop_token& stop) {
        search(stop, search_options, node, leader);
      });
}

void LeaderTracker::search(const std::stop_token& stop, const Options& options,
                           const std::string& asked_node, const std::string& leader) {
  const HttpRequest request = {.target = "/healthz",
                               .headers = {{"Quorate-Cluster", cluster_pin_.expected_id()}}};
  const std::vector<std::string> candidates = leader_candidates(options, asked_node, stop);
  const auto found = std::ranges::find_if(candidates, [&](const std::string& address) {
    return !stop.stop_requested() &&
           ask_node(options, address, request, stop).response.header("Quorate-Node") == leader;
  });
  const std::lock_guard lock(mutex_);
  search_at_ = Clock::now() + kLeaderSearchInterval;
  if (found != candidates.end()) {
    search_at_ = Clock::now() + kDiscoveryRetryPause;
    addresses_[leader] = *found;
    avoided_nodes_.remove(*found);
  }
}

void LeaderTracker::forget(const std::string& address) {
  const std::lock_guard lock(mutex_);
  if (const auto known = addresses_.find(leader_);
      known != addresses_.end() && known->second == address) {
    leader_.clear();
  }
}

std::string LeaderTracker::address() {
  const std::lock_guard lock(mutex_);
  const auto known = addresses_.find(leader_);
  if (known == addresses_.end() || avoided_nodes_.contains(known->second)) {
    return {};
  }
  return known->second;
}

void NodeDiscovery::refresh(const Options& options, const std::string& node) {
  {
    const std::lock_guard lock(mutex_);
    if (Clock::now() < refresh_at_) {
      return;
    }
    refresh_at_ = Clock::now() + kDiscoveryInterval;
  }
  ClusterNodes found = fetch_nodes(options, node);
  if (found.is_unanswered) {
    const std::lock_guard lock(mutex_);
    refresh_at_ = Clock::now() + kDiscoveryRetryPause;
    return;
  }
  std::erase_if(found.addresses, [&options](const std::string& address) {
    return std::ranges::contains(options.nodes, address);
  });
  if (!found.cluster_id.empty()) {
    const std::lock_guard lock(mutex_);
    cluster_id_ = std::move(found.cluster_id);
    addresses_ = std::move(found.addresses);
  }
}

std::string NodeDiscovery::probe_next_node(const Options& options) {
  std::string address;
  std::string cluster;
  {
    const std::lock_guard lock(mutex_);
    if (addresses_.empty()) {
      return {};
    }
    address = addresses_[next_probe_index_++ % addresses_.size()];
    cluster = cluster_id_;
  }
  // Check that the node at this address belongs to the same cluster. From the client's machine, an
  // advertised address such as 127.0.0.1:8001 may lead to another cluster.
  if (fetch_nodes(options, address).cluster_id == cluster) {
    return address;
  }
  return {};
}

Result<std::vector<std::string>> fetch_redis_addresses(const Options& options) {
  const Result<HttpResponse> response =
      HttpClient(options).call({.target = "/cluster/status", .idempotent = true});
  RETURN_IF_ERROR(response);
  boost::system::error_code error;
  std::vector<std::string> addresses =
      addresses_in(boost::json::parse(response->body, error), "/resp");
  // A remote node's loopback address would lead to this machine, and maybe to another cluster.
  const Address node = parse_address(response->node).value_or(Address());
  for (std::string& text : addresses) {
    const std::optional<Address> address = parse_address(text);
    if (address.has_value() && address->is_loopback() && !node.is_loopback()) {
      text = Address{node.host, address->port}.text();
    }
  }
  if (addresses.empty()) {
    return Status(Code::kUnavailable,
                  str_format("the node {} knows no Redis port", response->node));
  }
  return addresses;
}

}  // namespace quorate::client
