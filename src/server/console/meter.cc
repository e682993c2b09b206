// SPDX-License-Identifier: Apache-2.0
#include "server/console/meter.h"

#include <algorithm>
#include <iterator>
#include <span>

#include "server/all_services.h"
#include "verb/schema.h"

namespace quorate::server {
namespace {

using state::ServiceId;

constexpr std::string_view kHttpSeconds = "quorate_http_request_seconds";

// These commands concern the connection or the server, and access no key.
constexpr std::string_view kOwnCommands[] = {
    "acl",       "asking", "auth",   "client", "cluster", "command", "config", "echo", "function",
    "hello",     "info",   "kv.use", "lolwut", "memory",  "module",  "ping",   "quit", "readonly",
    "readwrite", "reset",  "role",   "script", "select",  "slowlog", "time",   "wait"};

std::string_view label_of(std::string_view labels, std::string_view name) {
  const std::string opening = std::string(name) + "=\"";
  const size_t begin = labels.find(opening);
  if (begin == labels.npos) {
    return {};
  }
  const std::string_view rest = labels.substr(begin + opening.size());
  return rest.substr(0, rest.find('"'));
}

struct Total {
  uint64_t requests = 0;
  Histogram latency;
};

}  // namespace

std::optional<Traffic> traffic_of_command(std::string_view command) {
  const std::string_view first = command.substr(0, command.find('|'));
  if (command.empty() || std::find(std::begin(kOwnCommands), std::end(kOwnCommands), first) !=
                             std::end(kOwnCommands)) {
    return std::nullopt;
  }
  for (const verb::ServiceInfo& service : all_services()) {
    if (!command.starts_with(std::string(service.name.one) + ".")) {
      continue;
    }
    const std::string_view word = command.substr(service.name.one.size() + 1);
    const std::span<const verb::VerbInfo> verbs = service.verbs();
    // The command of a verb for many names begins with the word of the verb: lock.acquiremany.
    // The command lock.call may be any verb.
    return Traffic{service.id, std::any_of(verbs.begin(), verbs.end(), [&](const auto& verb) {
                     return (verb.may_wait || verb.verb.waits) &&
                            (word == "call" || word.starts_with(verb::word_of(verb.verb)));
                   })};
  }
  return Traffic{ServiceId::kKv};  // the other commands are those of Redis
}

Meter::Routes Meter::routes_of(const http::Router& router) {
  Routes routes;
  for (const http::Router::Route& route : router.routes()) {
    for (const verb::ServiceInfo& service : all_services()) {
      if (service.name.text == route.text.group) {
        routes[std::string(name_of(route.text.method)) + " " + std::string(route.text.pattern)] = {
            service.id, route.text.waits};
      }
    }
  }
  return routes;
}

std::optional<Traffic> Meter::traffic_of(const Metrics::Series& series) const {
  if (series.name != kHttpSeconds) {
    return traffic_of_command(label_of(series.labels, "command"));
  }
  const auto route = routes_.find(label_of(series.labels, "route"));
  return route == routes_.end() ? std::nullopt : std::optional<Traffic>(route->second);
}

void RecentHistogram::add_sample(const Histogram& total) {
  totals_.push_back(total);
  if (totals_.size() > kSeconds + 1) {
    totals_.pop_front();
  }
}

Histogram RecentHistogram::recent() const {
  return totals_.empty() ? Histogram() : totals_.back().since(totals_.front());
}

std::vector<ServiceSample> Meter::collect(Instant now) {
  if (routes_.empty()) {
    routes_ = routes_of(router_);  // all of them are there once the node serves
  }
  std::map<ServiceId, Total> totals;
  metrics_.each([&](const Metrics::Series& series) {
    const bool is_count = series.name == "quorate_resp_commands_total";
    if (!is_count && series.name != kHttpSeconds && series.name != "quorate_resp_command_seconds") {
      return;
    }
    const std::optional<Traffic> traffic = traffic_of(series);
    if (!traffic) {
      return;
    }
    Total& total = totals[traffic->service];
    total.requests += is_count                      ? series.counter->value()
                      : series.name == kHttpSeconds ? series.histogram->count()
                                                    : 0;
    if (!is_count && !traffic->waits && series.histogram->count() != 0) {
      total.latency.merge(*series.histogram);
    }
  });
  const int64_t elapsed = std::max<int64_t>((now - sampled_at_).millis(), 1);
  std::vector<ServiceSample> samples;
  for (const auto& [id, total] : totals) {
    Service& service = services_[id];
    ServiceSample& sample = samples.emplace_back();
    sample.service = id;
    // The first look has no earlier value to compare with.
    const uint64_t grown = sampled_at_ == Instant() ? 0 : total.requests - service.requests;
    sample.requests =
        (grown * 1'000 + static_cast<uint64_t>(elapsed) / 2) / static_cast<uint64_t>(elapsed);
    service.requests = total.requests;
    service.latency.add_sample(total.latency);
    sample.latency = service.latency.recent();
  }
  sampled_at_ = now;
  return samples;
}

}  // namespace quorate::server
