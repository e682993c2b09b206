// SPDX-License-Identifier: Apache-2.0
// Workers: what the services share whose work is done by processes outside the cluster, the workers
// of a pool. All of a pool is in one group.
//
// A worker has a lease, which its heartbeats renew. They are in no log: the leader keeps them in
// its memory (leases.h). So the command that does what is due names the workers that the leader has
// heard, and ends all others whose leases are over.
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
#include "state/due.h"
#include "state/machine.h"
#include "verb/bytes.h"
#include "verb/rules.h"

namespace quorate::verb {

inline constexpr std::string_view kDefaultPool = "default";
inline constexpr uint8_t kToWork = rights::kRead | rights::kWrite;
// Workers need rights over the name of their pool.
inline constexpr Rule kWorkPool = {.min = 1,
                                   .max = limits::kNameBytesMax,
                                   .text = "The pool that it works for (default).",
                                   .example = R"("default")",
                                   .resource = Resource::kName};

// A worker that has sent a heartbeat, so long ago.
struct HeardWorker {
  std::string_view subject = {};  // the key of its record
  Duration silence = {};
  static void fields(auto& self, auto& io) {
    io("subject", self.subject);
    io("silence", self.silence);
  }
  bool operator==(const HeardWorker&) const = default;
};

// The answer to the command that does what is due.
struct Ran {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const Ran&) const = default;
};

// The leases that such a command renews.
class RenewedLeases {
 public:
  explicit RenewedLeases(const std::vector<HeardWorker>& heard) {
    for (const HeardWorker& one : heard) {
      silences_.emplace(one.subject, one.silence);
    }
  }
  // The new end of a lease, which begins at the last heartbeat; nothing if it is over.
  [[nodiscard]] std::optional<Stamp> end_of(std::string_view subject, Duration lease,
                                            Stamp at) const {
    const auto found = silences_.find(subject);
    return found != silences_.end() && found->second < lease
               ? std::optional(at - found->second + lease)
               : std::nullopt;
  }

 private:
  std::map<std::string_view, Duration> silences_;
};

// The next step of a machine for what is due now. If heartbeats have renewed the leases of all
// workers, no entry in the log is needed. If something else is due, the command names these
// workers, because it would end all others. So it must not go further than this has looked.
//
// `lease_of(item)` returns the lease of the worker that the item is about; nothing for other items.
template <class Command, class RunDue, class LeaseOf>
[[nodiscard]] DueStep step_beside_workers(const Due& due, RunDue command, ServiceId service,
                                          const Heard& heard, LeaseOf lease_of) {
  const Stamp now = command.through;
  Duration pause = Duration::seconds(3'600);
  bool is_due = false;
  size_t seen = 0;
  Stamp last;
  const Stamp next = due.walk(now, [&](Stamp at, std::string_view item) {
    if (seen >= limits::kExpireItemsMax && at != last) {
      command.through = last;
      return false;
    }
    last = at;
    const std::optional<Duration> lease = lease_of(item);
    seen += lease.has_value() ? 0 : 1;
    const Duration silence = lease.has_value() ? heard.silence_of(service, item) : Duration();
    if (lease.has_value() && silence < *lease) {
      command.heard.push_back({item, silence});
      pause = std::min(pause, *lease - silence);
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
  return {{}, next == Stamp::never() ? pause : std::min(pause, next - now)};
}

}  // namespace quorate::verb
