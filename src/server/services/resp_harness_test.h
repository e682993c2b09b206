// SPDX-License-Identifier: Apache-2.0
// Test support: the rig of resp/harness_test.h with all services, and with their HTTP routes.
#pragma once

#include <array>

#include "http/testing.h"
#include "kv/founded_test.h"
#include "kv/frontend/http.h"
#include "kv/machine/state.h"
#include "listener/testing.h"
#include "meta/state.h"
#include "resp/frontend.h"
#include "resp/harness_test.h"
#include "resp/protocol/testing.h"
#include "server/services/all_frontends.h"
#include "server/services/all_services.h"
#include "service/cache/caches.h"
#include "service/lock/api.h"
#include "service/lock/state.h"
#include "service/queue/state.h"
#include "service/stream/frontend/describe.h"
#include "service/task/state.h"

namespace quorate::resp {

struct AllServices {
  explicit AllServices(state::Proposer& groups)
      : locks(groups),
        queues(groups),
        tasks(groups),
        caches(groups),
        apis{verb::AnyApi(locks), verb::AnyApi(queues), verb::AnyApi(tasks), verb::AnyApi(caches),
             service::describe_stream().make_api(groups)} {}

  static state::Registry registry() {
    state::Registry registry;
    server::register_all_machines(registry, nullptr);
    return registry;
  }
  static CommandTable::Families families() { return server::all_commands(); }
  void poll(Instant now) {
    locks.poll({});
    queues.waiters().poll(now);
  }

  service::lock::Api locks;
  verb::Api<service::queue::State> queues;
  verb::Api<service::task::State> tasks;
  service::cache::Caches caches;
  const std::array<verb::AnyApi, 5> apis;
};

struct ServerHarness : HarnessOf<AllServices> {
  http::Router& router() {
    if (routes.routes().empty()) {
      http::bind_kv({kv, keyspaces, clock, timer}, routes);
      http::bind_keyspaces(keyspaces, kv, routes);
      server::bind_services({services.apis, clock, timer}, routes);
    }
    return routes;
  }

  http::Router routes;
};

}  // namespace quorate::resp
