// SPDX-License-Identifier: Apache-2.0
// Workers: code shared by the services whose work is done by external processes, the workers of a
// pool. All state of a pool is in one group.
//
// A worker has a lease, which its heartbeats renew. Heartbeats are not logged; only the leader has
// them, in memory (lease_heartbeats.h). So when leases are due, the leader proposes an expiry
// command that lists the workers from which it has received heartbeats. Every replica renews those,
// and removes all other workers whose leases have expired.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "base/time.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "verb/bytes.h"
#include "verb/rules.h"

namespace quorate::verb {

inline constexpr std::string_view kDefaultPool = "default";
inline constexpr uint8_t kWorkerRights = rights::kRead | rights::kWrite;
// The rule for a field that names a pool. A worker needs access rights on that name.
inline constexpr Rule kWorkerPool = {.min = 1,
                                     .max = limits::kNameBytesMax,
                                     .text = "Name of the worker's pool. Default: 'default'.",
                                     .example = R"("default")",
                                     .resource = ResourceRole::kName};

// A worker from which the leader has received a heartbeat, and the time since that heartbeat.
struct LiveWorker {
  std::string_view subject = {};  // the table key of the worker's record
  Duration silence = {};
  static void fields(auto& self, auto& io) {
    io("subject", self.subject);
    io("silence", self.silence);
  }
  bool operator==(const LiveWorker&) const = default;
};

// The result of the command that processes expired timers: how many timers it has processed.
struct RunDueResult {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const RunDueResult&) const = default;
};

// Computes when the workers' renewed leases expire. Only the leader receives heartbeats, so it
// lists the live workers in the expiry command (`live_workers`). Every replica uses this class
// while applying that command.
class RenewedLeases {
 public:
  explicit RenewedLeases(const std::vector<LiveWorker>& live_workers) {
    for (const LiveWorker& worker : live_workers) {
      silences_.emplace(worker.subject, worker.silence);
    }
  }
  // Returns when a worker's renewed lease expires: `lease` after the worker's last heartbeat.
  // Returns nothing if the worker is not listed in `live_workers`, or has been silent for `lease`
  // or more.
  [[nodiscard]] std::optional<Stamp> expiry_of(std::string_view subject, Duration lease,
                                               Stamp at) const {
    const auto found = silences_.find(subject);
    if (found == silences_.end() || found->second >= lease) {
      return std::nullopt;
    }
    return at - found->second + lease;
  }

 private:
  std::map<std::string_view, Duration> silences_;
};

// Decides whether the leader must propose an expiry command; see AnyMachine::expiry_decision(). If
// the only overdue timers are leases of workers that still send heartbeats, no command is needed,
// and the result is a time to wait. Otherwise the result is `command`, with the live workers listed
// in it.
//
// Applying the command removes every unlisted worker whose lease ends by `command.through`. This
// function examines a limited number of timers. If it reaches that limit, it lowers `through` to
// the last deadline that it has examined, so that no live worker is removed unexamined.
//
// `lease_of(item)` returns the lease duration, or nothing if the item is not a worker's deadline.
template <class Command, class RunDue, class LeaseOf>
[[nodiscard]] ExpiryDecision decide_expiry(const DeadlineQueue& deadlines, RunDue command,
                                           ServiceId service, const HeartbeatView& heartbeats,
                                           LeaseOf lease_of) {
  const Stamp now = command.through;
  Duration retry_delay = Duration::seconds(3'600);
  bool is_due = false;
  size_t non_lease_timer_count = 0;
  Stamp last_deadline;
  const Stamp next = deadlines.for_each_due(now, [&](Stamp at, std::string_view item) {
    if (non_lease_timer_count >= limits::kExpireItemsMax && at != last_deadline) {
      command.through = last_deadline;
      return false;
    }
    last_deadline = at;
    const std::optional<Duration> lease = lease_of(item);
    if (!lease.has_value()) {
      ++non_lease_timer_count;
    }
    Duration silence;
    if (lease.has_value()) {
      silence = heartbeats.silence_of(service, item);
    }
    if (lease.has_value() && silence < *lease) {
      command.live_workers.push_back({item, silence});
      retry_delay = std::min(retry_delay, *lease - silence);
    } else {
      is_due = true;
    }
    return true;
  });
  if (is_due) {
    std::string bytes;
    (void)write_verb<Command>(command, bytes);
    return {std::move(bytes), {}};
  }
  return {{}, next == Stamp::never() ? retry_delay : std::min(retry_delay, next - now)};
}

}  // namespace quorate::verb
