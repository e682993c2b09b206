// SPDX-License-Identifier: Apache-2.0
// ClusterMonitor finds the nodes of a cluster, and watches them while the loads run: which of them
// respond, who leads each group, and what resources they use. It polls on its own threads, so that
// a silent node never delays the load.
#pragma once

#include <atomic>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <cmath>
#include <cstdint>
#include <deque>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "bench/common/load_driver.h"
#include "bench/measure/settings.h"
#include "clients/http/http_client.h"

namespace quorate::bench {

// Rounds to three decimals, which keeps the results short.
[[nodiscard]] inline double rounded_for_json(double value) { return std::round(value * 1e3) / 1e3; }

struct TimeSpan {
  Time::time_point begin;
  Time::time_point end;
};

class ClusterMonitor {
 public:
  explicit ClusterMonitor(client::Options options) : options_(std::move(options)) {}

  // `status` is a response to /cluster/status.
  [[nodiscard]] Status start(const boost::json::object& status);

  // Returns the target of a load, which must not outlive this object. The hash slots of its
  // requests are divided equally among `groups`.
  [[nodiscard]] Result<LoadTarget> target(LoadProtocol protocol, Route route,
                                          const std::vector<uint32_t>& groups) const;
  // Returns the options for the requests that prepare, check and remove the objects of a load.
  [[nodiscard]] client::Options client_options() const;
  // Returns the groups that hold data, in the order of their hash slots.
  [[nodiscard]] const std::vector<uint32_t>& data_groups() const { return data_groups_; }
  // Returns up to `count` data groups, whose leaders are spread evenly over the nodes.
  [[nodiscard]] std::vector<uint32_t> choose_groups(uint32_t count) const;

  [[nodiscard]] const std::string& identity() const { return identity_; }
  // Returns the nodes and the settings of the cluster, for the results.
  [[nodiscard]] const boost::json::object& description() const { return description_; }
  // These return what happened within `span`, with times from its beginning.
  [[nodiscard]] boost::json::array elections(TimeSpan span) const;
  [[nodiscard]] boost::json::array down_nodes(TimeSpan span) const;
  [[nodiscard]] boost::json::array resource_usage(TimeSpan span) const;

 private:
  // An address of a node. That of a load balancer may lead to another node
  // later, which only costs a forward.
  struct Endpoint {
    Address http;
    std::optional<Address> resp;
    uint64_t node = 0;
    bool is_given = false;      // by the user
    bool is_preferred = false;  // among the addresses of its node
    std::atomic<bool> is_down = false;
  };
  struct GroupView {
    std::atomic<uint64_t> leader = 0;
    uint64_t term = 0;
  };
  struct Election {
    Time::time_point time;
    uint64_t group;
    uint64_t leader;
  };
  struct UsageSample {
    Time::time_point time;
    double cpu_seconds;
    double sent_bytes;
    double resident_bytes;
  };

  // Adds the address if a node of this cluster responds there. A given address is also added if a
  // node advertises it, because that node may come back.
  void add_endpoint(const std::string& address, const boost::json::array& nodes, bool is_given);
  void find_endpoints(const boost::json::array& nodes);
  void describe(const boost::json::object& status);
  void watch_endpoint(const std::stop_token& stop, Endpoint& endpoint);
  void watch_leaders(const std::stop_token& stop);
  void update_leaders(const boost::json::object& status);
  void record_dead_nodes(const boost::json::object& status);
  // Records that a node has been down for at least `elapsed`.
  void record_outage(uint64_t node, Duration elapsed);
  [[nodiscard]] client::Options options_for(const std::string& address) const;
  [[nodiscard]] Duration sample_interval() const { return options_.timeout / 20; }

  const client::Options options_;
  std::shared_ptr<ssl_ctx_st> tls_;
  std::string identity_;
  boost::json::object description_;
  std::deque<Endpoint> endpoints_;
  std::map<uint64_t, GroupView> groups_;  // has all its keys before the threads start
  std::vector<uint32_t> data_groups_;

  mutable std::mutex mutex_;  // guards the next three members
  std::vector<Election> elections_;
  std::map<uint64_t, std::vector<UsageSample>> usage_;  // by node
  std::map<uint64_t, std::vector<TimeSpan>> outages_;   // by node
  std::vector<std::jthread> threads_;
};

}  // namespace quorate::bench
