// SPDX-License-Identifier: Apache-2.0
// BusyLocksHandler: serves GET /v1/locks:busy, the locks with the most waiters, each with its
// holders and waiters. One response has all the data for a wait-for graph.
//
// A lock domain lives in one group, whose leader knows all waiters. Other nodes proxy the request
// to that leader.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "http/admin.h"
#include "http/router.h"
#include "node/node.h"
#include "service/lock/api.h"
#include "service/lock/state.h"
#include "verb/any_api.h"

namespace quorate::server {

class BusyLocksHandler {
 public:
  // The references must outlive this object.
  BusyLocksHandler(node::Node& node, http::Admin& admin, std::span<const verb::AnyApi> services)
      : node_(node), admin_(admin), locks_(verb::api_of<service::lock::State>(services)) {}

  void bind(http::Router& router);
  // Serves a request from another node. Returns JSON, or an empty string if this node does not lead
  // the domain's group.
  [[nodiscard]] std::string handle_peer_request(std::string_view request) const;

 private:
  struct LockFilter {
    service::lock::DomainId domain;
    std::string prefix;
    uint64_t limit = 0;
  };
  [[nodiscard]] static std::string encode(const LockFilter& filter);

  [[nodiscard]] Status handle_http_request(const http::Request& request,
                                           const http::Responder& responder);
  [[nodiscard]] std::string query_local(const LockFilter& filter) const;

  node::Node& node_;
  http::Admin& admin_;
  service::lock::Api& locks_;
};

}  // namespace quorate::server
