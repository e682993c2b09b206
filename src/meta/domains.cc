// SPDX-License-Identifier: Apache-2.0
#include "meta/domains.h"

#include <algorithm>
#include <map>
#include <string>

#include "base/assert.h"

namespace quorate::meta {

Domains::Domains(const std::vector<Candidate>& nodes, size_t replicas)
    : nodes_(nodes), replicas_(replicas) {
  ASSERT(replicas > 0 && replicas <= nodes.size());
  std::map<Site, size_t> zones;
  std::map<Site, size_t> hosts;
  for (size_t node = 0; node < nodes.size(); ++node) {
    const Site& site = nodes[node].site;
    const Site zone = site.zone.empty() ? site : Site{.zone = site.zone};
    zone_of_.push_back(zone == Site() ? zones_.size()
                                      : zones.try_emplace(zone, zones_.size()).first->second);
    zones_.resize(std::max(zones_.size(), zone_of_.back() + 1));
    Zone& own = zones_[zone_of_.back()];
    host_of_.push_back(site.host.empty() ? own.size()
                                         : hosts.try_emplace(site, own.size()).first->second);
    own.resize(std::max(own.size(), host_of_.back() + 1));
    own[host_of_.back()].push_back(node);
  }
  on_host_max_ = replicas;
  for (in_zone_max_ = std::max<size_t>((replicas - 1) / 2, 1); room() < replicas;) {
    ++in_zone_max_;
  }
  for (on_host_max_ = 1; room() < replicas;) {
    ++on_host_max_;
  }
  for (const Zone& zone : zones_) {
    size_t size = 0;
    for (const Host& host : zone) {
      size += host.size();
      restricts_ = restricts_ || std::min(host.size(), replicas) > on_host_max_;
    }
    restricts_ = restricts_ || std::min(size, replicas) > in_zone_max_;
  }
}

bool Domains::admits(std::span<const size_t> members, size_t node) const {
  size_t in_zone = 0;
  size_t on_host = 0;
  for (const size_t member : members) {
    if (zone_of_[member] == zone_of_[node]) {
      ++in_zone;
      on_host += host_of_[member] == host_of_[node] ? 1 : 0;
    }
  }
  return in_zone < in_zone_max_ && on_host < on_host_max_;
}

// The zones share all replicas, the hosts of a zone share its part, and the nodes that of their
// host. No part exceeds what its domain may have, so an assignment with these shares exists.
std::vector<uint32_t> Domains::shares(uint32_t groups, const std::vector<uint32_t>& held) const {
  const auto claim_of = [&](const Zone& hosts, size_t room) {
    Claim claim{.weight = 0, .cap = groups * static_cast<uint32_t>(room), .held = 0};
    for (const Host& host : hosts) {
      for (const size_t node : host) {
        claim.weight += nodes_[node].weight;
        claim.held += held[node];
      }
    }
    return claim;
  };
  const auto divide = [](const auto& parts, uint32_t total, const auto& claim) {
    std::vector<Claim> claims;
    for (const auto& part : parts) {
      claims.push_back(claim(part));
    }
    return quotas(claims, total);
  };
  std::vector<uint32_t> result(nodes_.size());
  const auto of_zones = divide(zones_, groups * static_cast<uint32_t>(replicas_),
                               [&](const Zone& zone) { return claim_of(zone, room_of(zone)); });
  for (size_t z = 0; z < zones_.size(); ++z) {
    const auto of_hosts = divide(zones_[z], of_zones[z],
                                 [&](const Host& host) { return claim_of({host}, room_of(host)); });
    for (size_t h = 0; h < of_hosts.size(); ++h) {
      const Host& host = zones_[z][h];
      const auto of_nodes = divide(host, of_hosts[h], [&](size_t node) {
        return Claim{nodes_[node].weight, groups, held[node]};
      });
      for (size_t n = 0; n < host.size(); ++n) {
        result[host[n]] = of_nodes[n];
      }
    }
  }
  return result;
}

size_t Domains::room_of(const Host& host) const { return std::min(host.size(), on_host_max_); }

size_t Domains::room_of(const Zone& zone) const {
  size_t sum = 0;
  for (const Host& host : zone) {
    sum += room_of(host);
  }
  return std::min(sum, in_zone_max_);
}

size_t Domains::room() const {
  size_t sum = 0;
  for (const Zone& zone : zones_) {
    sum += room_of(zone);
  }
  return sum;
}

}  // namespace quorate::meta
