// SPDX-License-Identifier: Apache-2.0
// Meter: requests per second and their latency by service, from the metrics that the protocols
// keep.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/histogram.h"
#include "base/metrics.h"
#include "base/time.h"
#include "http/router.h"
#include "server/console/sample.h"

namespace quorate::server {

// The service of a series of requests; nothing for those that concern the server itself.
struct Traffic {
  state::ServiceId service = {};
  // It may wait for something to happen, so its duration says nothing about the server.
  bool waits = false;
};
[[nodiscard]] std::optional<Traffic> traffic_of_command(std::string_view command);

// The last ten seconds of a histogram that only grows.
class RecentHistogram {
 public:
  // Must be called once a second.
  void add_sample(const Histogram& total);
  [[nodiscard]] Histogram recent() const;

 private:
  static constexpr size_t kSeconds = 10;
  std::deque<Histogram> totals_;
};

class Meter {
 public:
  // Both must outlive it.
  Meter(const Metrics& metrics, const http::Router& router) : metrics_(metrics), router_(router) {}

  // Must be called once a second. Returns requests and latency of each service.
  [[nodiscard]] std::vector<ServiceSample> collect(Instant now);

 private:
  struct Service {
    uint64_t requests = 0;
    RecentHistogram latency;
  };

  // By the labels that the routes have in metrics.
  using Routes = std::map<std::string, Traffic, std::less<>>;
  [[nodiscard]] static Routes routes_of(const http::Router& router);
  [[nodiscard]] std::optional<Traffic> traffic_of(const Metrics::Series& series) const;

  const Metrics& metrics_;
  const http::Router& router_;
  Routes routes_;
  std::map<state::ServiceId, Service> services_;
  Instant sampled_at_;
};

}  // namespace quorate::server
