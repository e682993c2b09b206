// SPDX-License-Identifier: Apache-2.0
// The HTTP API of the key-value service. /v1/kv/{key} addresses one key, and its value is the raw
// body. Routes such as /v1/kv:scan work on many keys, and take JSON. The routes are generated from
// the structs that declare the requests (kv/verbs/request_builder.h).
//
// Keys and values may be any bytes. A key in a path is percent-encoded. In JSON, both are either
// text ("key") or base64 ("key_base64"). These response headers say which replica has answered, and
// how stale it may be: Quorate-Group, Quorate-Index, Quorate-Node, Quorate-Staleness-Ms.
#pragma once

#include <list>
#include <memory>

#include "env/clock.h"
#include "env/timer.h"
#include "http/router.h"
#include "kv/client/api.h"
#include "kv/client/keyspaces.h"

namespace quorate::http {

// A batch of Redis commands that came in over HTTP and is still waiting for its Raft group. The
// node keeps a list of these batches, so that it can report which client sent a long-running
// command.
struct PendingRedisBatch {
  const Request& request;
  GroupId group = {};
  std::string_view commands = {};
};
using PendingRedisBatches = std::list<PendingRedisBatch>;

// The objects that the routes use. They must outlive the router.
struct KvDependencies {
  kv::Api& api;
  kv::Keyspaces& keyspaces;
  const env::Clock& clock;
  env::Timer& timer;
  // A shared_ptr, because a request's callback may still run while the server is being destroyed.
  std::shared_ptr<PendingRedisBatches> pending_batches = std::make_shared<PendingRedisBatches>();
};

void bind_kv(const KvDependencies& dependencies, Router& router);

// Adds /v1/keyspaces and /v1/keyspaces/{name}. The arguments must outlive the router.
void bind_keyspaces(kv::Keyspaces& keyspaces, kv::Api& api, Router& router);

}  // namespace quorate::http
