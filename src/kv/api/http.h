// SPDX-License-Identifier: Apache-2.0
// Keys and values over HTTP: /v1/kv/{key} with the value as the raw body, and /v1/kv:verb with
// JSON for many. The routes follow from the declarations of the verbs (kv/form.h).
//
// A key is any bytes: percent-encoded in a path, and in JSON either text ("key") or base64
// ("key_base64"); values alike. Every answer carries its origin in headers: Quorate-Group,
// Quorate-Index, Quorate-Node, Quorate-Staleness-Ms.
#pragma once

#include <list>
#include <memory>

#include "env/clock.h"
#include "env/timer.h"
#include "http/router.h"
#include "kv/api.h"
#include "kv/keyspaces.h"

namespace quorate::http {

// Redis commands of an HTTP client that wait for a group. If they take long, the node finds their
// client here.
struct PendingRun {
  const Request& request;
  GroupId group = {};
  std::string_view commands = {};
};
using PendingRuns = std::list<PendingRun>;

// The objects that the routes use. They must outlive the router.
struct KvParts {
  kv::Api& api;
  kv::Keyspaces& keyspaces;
  const env::Clock& clock;
  env::Timer& timer;
  // Shared, because a request may be completed while the server is being destroyed.
  std::shared_ptr<PendingRuns> pending = std::make_shared<PendingRuns>();
};

void bind_kv(const KvParts& parts, Router& router);

// Adds /v1/keyspaces and /v1/keyspaces/{name}. The arguments must outlive the router.
void bind_keyspaces(kv::Keyspaces& keyspaces, kv::Api& api, Router& router);

}  // namespace quorate::http
