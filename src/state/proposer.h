// SPDX-License-Identifier: Apache-2.0
// Proposer: the interface through which a service's Api reaches the cluster. node implements it;
// service never includes node. Everything runs on the shard's loop, including the callbacks. A
// callback may run within the call (a read under a lease), so callers must be prepared for that.
#pragma once

#include <cstdint>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/machine.h"

namespace quorate::state {

// The origin and the staleness of an answer; every answer has one.
struct Origin {
  GroupId group;
  Index index;         // applied when the answer was made
  Duration staleness;  // zero for linearizable answers
  NodeId node;         // the node that answered
};

// `answer` is the machine's own encoding, valid during the call only; it is empty if `status` is
// not ok.
using Done = UniqueFunction<void(const Status& status, std::string_view answer, const Origin&)>;

struct Command {
  GroupId group;
  ServiceId service = {};
  SessionId session;      // zero or kOwnSession; only a node sets other values (slots.h)
  uint64_t sequence = 0;  // an encoded SlotUse
  std::string_view body;  // copied before propose() returns
  Duration timeout = Duration::seconds(10);
  CommandKey key = {};  // none: not deduplicated by key
  uint8_t level = 0;    // the format level that all members must support; see kFormatLevel
};

enum class Consistency : uint8_t {
  kLinearizable,  // uses the leader's lease, or else a quorum round
  kFollower,      // linearizable, served by this replica after asking the leader for the index
  kBounded,       // this replica, if provably no staler than `bound`; else as kLinearizable
  kEventual,      // this replica, however stale
};

struct ReadMode {
  Consistency consistency = Consistency::kLinearizable;
  Duration bound;
  // If another node answers, the listeners of this one are notified of the group's next entry.
  bool wants_notification = false;
  // A node that is cut off may serve a stale value if its operator has set `minority_reads`.
  bool allows_minority = false;
};

// For a client's read of keys that names no consistency level.
inline constexpr ReadMode kUnspecifiedRead = {Consistency::kLinearizable, {}, false, true};

// For a query that is repeated when its group has changed.
inline constexpr ReadMode kWithNotification = {Consistency::kLinearizable, {}, true};

struct Query {
  GroupId group;
  ServiceId service = {};
  ReadMode mode;
  std::string_view body;  // copied if the query is queued or forwarded
  Duration timeout = Duration::seconds(10);
};

// A machine that may be read in place, on this thread, until this turn ends.
struct LocalRead {
  const Hosted* machine = nullptr;  // null: not possible here and now; use query()
  Stamp now;
  Origin origin;
};

// A listener is notified when a replica on this node has applied an entry, was replaced by a
// snapshot, or was removed. For groups without a local replica, see ReadMode::wants_notification.
class AppliedListener {
 public:
  virtual ~AppliedListener() = default;
  // Called at the end of a turn of the loop; may call the proposer.
  virtual void on_applied(GroupId group) = 0;
};

class Proposer {
 public:
  virtual ~Proposer() = default;
  virtual void propose(const Command& command, Done done) = 0;
  virtual void query(const Query& query, Done done) = 0;
  // A query that also renews the leases of the subjects that it names. The leader answers it, and
  // only remembers it in memory. An ok answer means that no leader will let these leases expire
  // sooner than their full length after this call.
  virtual void heartbeat(const Query& beat, Done done) { query(beat, std::move(done)); }
  // REQUIRES: the listener is not registered; it must be removed before it is destroyed. A caller
  // whose listener is never called must poll.
  virtual void add_listener(AppliedListener&) {}
  virtual void remove_listener(AppliedListener&) {}
  // Reports that background work has failed and will be retried. `work` must be a one-word string
  // literal; it names the work in the log and in a metric.
  virtual void note_retry(std::string_view /*work*/, const Status&) {}
  // The round trip to the farthest node, for scaling timeouts. Zero within one data center.
  [[nodiscard]] virtual Duration round_trip() const { return {}; }
  // True while commands that may make the state of this service larger must be refused.
  [[nodiscard]] virtual bool is_short_of_memory(ServiceId) const { return false; }
  // The fast way to read, without a copy or a callback.
  [[nodiscard]] virtual LocalRead read_here(GroupId group, ServiceId service, ReadMode mode) = 0;
  // For work that only one node should do. No lease is required, so the state may be stale.
  [[nodiscard]] virtual LocalRead read_if_leader(GroupId group, ServiceId service) {
    return read_here(group, service, {});
  }
  // Data groups are numbered 1..groups(); group 0 is the meta group.
  [[nodiscard]] virtual uint32_t groups() const = 0;
  [[nodiscard]] virtual GroupId group_of_slot(uint16_t slot) const = 0;
};

}  // namespace quorate::state
