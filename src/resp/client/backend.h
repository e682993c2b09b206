// SPDX-License-Identifier: Apache-2.0
// Backend: gives the classes that serve a Redis connection, such as Pipeline and BlockedPop, access
// to the cluster, the clock, timers and random numbers.
//
// These classes get a Backend instead of the whole Context, so they cannot reach each other, and
// the simulator controls everything that they depend on.
#pragma once

#include <cstdint>
#include <functional>
#include <string_view>
#include <utility>

#include "base/lifetime.h"
#include "base/prng.h"
#include "env/clock.h"
#include "env/timer.h"
#include "kv/client/api.h"
#include "kv/client/keyspaces.h"
#include "listener/authenticator.h"

namespace quorate::resp {

class Connection;
class LargeReplies;

struct Backend {
  // The revisions that one request has written in a Raft group.
  struct WrittenRevisions {
    GroupId group;
    Revision first;
    Revision last;
  };

  // Runs the callback after the delay, unless it is cancelled or the Backend is destroyed first.
  env::TimerId run_after(Duration delay, UniqueFunction<void()> callback) {
    return timer.start(clock.now() + delay, lifetime.guard(std::move(callback)));
  }
  [[nodiscard]] uint64_t random() { return mix64(++random_state); }
  // Returns the format level (the version of the replicated formats) at which Redis commands run.
  // It is the cluster's active level, capped at the level of this release. The cap only matters in
  // the simulator, which activates a level above that of this release.
  [[nodiscard]] uint8_t active_level() const {
    return std::min(kv.proposer().active_level(), state::kFormatLevel);
  }
  [[nodiscard]] bool is_short_of_memory() const {
    return kv.proposer().is_short_of_memory(state::ServiceId::kKv);
  }

  kv::Api& kv;
  kv::Keyspaces& keyspaces;
  const env::Clock& clock;
  env::Timer& timer;
  listener::Authenticator* authenticator = nullptr;  // null if access control is off
  LargeReplies* large_replies = nullptr;  // if null, reads have the reply limit of writes
  Duration idle_timeout = {};             // for connections; zero means no timeout
  // Called when subscribers were disconnected because they would have missed messages. May be
  // empty.
  std::function<void(size_t count, std::string_view reason)> on_subscribers_dropped = {};
  // True on the Sentinel port, which has no data commands, and whose channels are local to the
  // node.
  bool is_sentinel = false;
  // For SLOWLOG: on_slow_request is called for each request that took at least `slow_threshold`. It
  // gets the encoded commands (redis::append_command), of which the group has run the first
  // `count`.
  Duration slow_threshold = Duration::millis(10);
  std::function<void(Connection&, Duration, std::string_view commands, size_t count)>
      on_slow_request = {};
  // Called when a request has failed for a temporary cause; see
  // node::RequestDispatcher::report_timeout(). May be empty.
  using OnTimeout = std::function<void(GroupId group, Instant started_at, const Caller* caller,
                                       bool may_be_self_inflicted)>;
  OnTimeout on_timeout = {};
  listener::OnDeletion on_deletion = {};  // may be empty
  // Called before the reply to a write is sent, so that CLIENT TRACKING can recognize the
  // connection's own changes. May be empty.
  std::function<void(uint64_t connection, const WrittenRevisions& write)> on_written = {};
  // While `pending_subscription_batches` is not zero, a request must ask this function first; see
  // SubscriptionRegistrar::try_admit().
  enum class RequestKind : uint8_t { kRead, kWrite };
  std::function<bool(kv::KeyspaceId, GroupId, RequestKind, UniqueFunction<void()> resume)>
      try_admit = {};
  size_t pending_subscription_batches = 0;
  // Called with the commands that the scripts of a request have called. May be empty.
  std::function<void(const redis::ScriptCallCount& calls)> on_script_calls = {};
  Instant created_at = clock.now();
  uint64_t random_state = 0;
  redis::LookupCounters lookups = {};  // keyspace_hits and keyspace_misses of INFO
  ObjectLifetime lifetime = {};
};

}  // namespace quorate::resp
