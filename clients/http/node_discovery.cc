// SPDX-License-Identifier: Apache-2.0
#include "clients/http/node_discovery.h"

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/value_to.hpp>
#include <utility>

#include "clients/http/connection.h"

namespace quorate::client {
namespace {

constexpr std::chrono::minutes kDiscoveryInterval(1);
// The timeout for fetching the list of nodes. It is short because the caller's own request has to
// wait for the fetch.
constexpr Duration kStatusTimeout = Duration::seconds(1);

struct ClusterNodes {
  std::string cluster;  // its identity; empty if the node did not say it
  std::vector<std::string> addresses;
};

ClusterNodes fetch_nodes(const Options& options, const std::string& node) {
  const SendOutcome outcome = make_connection(options, node)
                                  ->attempt({.target = "/cluster/status"},
                                            std::min(kStatusTimeout, options.attempt_timeout));
  boost::system::error_code error;
  const boost::json::value body = boost::json::parse(outcome.response.body, error);
  const boost::json::value* const cluster = error ? nullptr : body.find_pointer("/cluster", error);
  const boost::json::value* const nodes = error ? nullptr : body.find_pointer("/nodes", error);
  ClusterNodes found;
  if (cluster == nullptr || !cluster->is_string() || nodes == nullptr || !nodes->is_array()) {
    return found;
  }
  found.cluster = cluster->get_string();
  for (const boost::json::value& each : nodes->get_array()) {
    const boost::json::value* const http = each.find_pointer("/http", error);
    if (http != nullptr && http->is_string() && !http->get_string().empty()) {
      found.addresses.emplace_back(http->get_string());
    }
  }
  return found;
}

}  // namespace

std::string ClusterIdPin::expected_id() {
  const std::lock_guard lock(mutex_);
  return cluster_.empty() ? "any" : cluster_;
}

void ClusterIdPin::record(const Options& options, const std::string& node,
                          std::string_view cluster) {
  if (cluster.empty() ||
      std::find(options.nodes.begin(), options.nodes.end(), node) == options.nodes.end()) {
    return;
  }
  const std::lock_guard lock(mutex_);
  seen_cluster_ids_[node] = cluster;
  const auto agreeing_nodes = static_cast<size_t>(
      std::count_if(seen_cluster_ids_.begin(), seen_cluster_ids_.end(),
                    [cluster](const auto& response) { return response.second == cluster; }));
  if (cluster_.empty() || 2 * agreeing_nodes > options.nodes.size()) {
    cluster_ = cluster;
  }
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
  std::erase_if(found.addresses, [&options](const std::string& address) {
    return std::find(options.nodes.begin(), options.nodes.end(), address) != options.nodes.end();
  });
  if (!found.cluster.empty()) {
    const std::lock_guard lock(mutex_);
    cluster_ = std::move(found.cluster);
    addresses_ = std::move(found.addresses);
  }
}

std::string NodeDiscovery::next(const Options& options) {
  std::string address;
  std::string cluster;
  {
    const std::lock_guard lock(mutex_);
    if (addresses_.empty()) {
      return {};
    }
    address = addresses_[position_++ % addresses_.size()];
    cluster = cluster_;
  }
  // Check that the node at this address belongs to the same cluster. From the client's machine, an
  // advertised address such as 127.0.0.1:8001 may lead to another cluster.
  if (fetch_nodes(options, address).cluster == cluster) {
    return address;
  }
  return {};
}

}  // namespace quorate::client
