// SPDX-License-Identifier: Apache-2.0
// CacheHome: the side of the cache protocol that runs on a group's leader. It records which nodes
// (the "holders") have cached which responses (the "lines"). There is one CacheHome per node, for
// all groups that the node leads. The records are only in memory, and are lost with the process.
//
// A write is proposed only when no node can serve the old value any more:
//
//   begin_write()  ->  Invalidations go out  ->  may_propose()  ->  on_proposed()  ->  on_applied()
//                      on_invalidation_ack(), or the holder's lease has expired
//
// From begin_write() until on_applied(), no node gets a valid line that the write may change. If
// the write is logged, nodes may hold such lines as stale. on_applied() then tells them from which
// log index on they may refresh these lines from their own replicas (holder.h).
//
// Numbers in brackets refer to the rules in docs/internals/cache.md, which also explains why each
// rule is needed. The class is deterministic and has no clock: the caller passes in the time.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <unordered_map>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/lines.h"
#include "coherence/messages.h"
#include "coherence/stats.h"

namespace quorate::coherence {

// Lets a CacheHome check that this node still leads a group.

class LeadershipCheck {
 public:
  virtual ~LeadershipCheck() = default;
  // Returns true if this node holds a valid leader lease for the group. An idle group stops its
  // heartbeats, and so has no lease. In that case this call returns false and wakes the group, so
  // that a later call can succeed.
  [[nodiscard]] virtual bool has_leader_lease(GroupId group) = 0;
};

class CacheHome {
 public:
  struct Options {
    Duration lease = Duration::millis(150);
    // A node that has not acknowledged an invalidation within this time gets no further lease. Its
    // lease then expires, and the waiting write can proceed.
    Duration ack_timeout = Duration::millis(50);
    // The maximum number of cached keys (lines) that the leader tracks per group. When the limit is
    // reached, the leader tells all nodes to drop the group's keys from their caches.
    size_t lines_max = 1'000'000;
    // If no node has cached a new response of a group for this long, all nodes are told to drop
    // their cached responses of that group. The group then needs no leader lease any more, and can
    // stop its heartbeats.
    Duration idle_timeout = Duration::seconds(60);
    // The initial value for numbering invalidations and lease sessions. It must differ widely from
    // one process start to the next, so that messages from before a restart are not mistaken for
    // current ones.
    uint64_t first_sequence = 1;
  };
  struct OutgoingInvalidation {
    NodeId to;
    Invalidation invalidation;
  };
  struct OutgoingNotification {
    NodeId to;
    AppliedNotification notification;
  };
  // Logged values are in every replica of their group. Unlogged ones are volatile.
  enum class ValueKind : uint8_t { kUnlogged, kLogged };
  // Identifies a write that begin_write() has registered. The invalidation messages for the write
  // carry the same number. The ticket is zero if the write affects no cacheable data.
  using Ticket = uint64_t;

  explicit CacheHome(const Options& options)
      : options_(options), next_sequence_(options.first_sequence) {}

  // ---- leadership -------------------------------------------------------------------------------
  // Called when this node becomes the group's leader. No write may be proposed before
  // `writes_allowed_at`, when the leases of earlier leaders have expired (rules 11 and 15 in
  // docs/internals/cache.md).
  void begin_leadership(GroupId group, Instant writes_allowed_at);
  // Called when this node stops leading the group. Tells all nodes to drop their cached responses
  // of the group (rule 3 in docs/internals/cache.md).
  void end_leadership(GroupId group, Instant now);
  // True if writes to the group must go through begin_write().
  [[nodiscard]] bool is_tracking(GroupId group) const {
    const GroupDirectory* const directory = find_group(group);
    return directory != nullptr && directory->is_leader;
  }

  // Returns true once the leases of all earlier leaders have expired. Until then, other nodes may
  // still serve cached responses that this leader does not know about.
  [[nodiscard]] bool may_serve(GroupId group, Instant now) const {
    const GroupDirectory* const directory = find_group(group);
    return directory == nullptr || !directory->is_leader || now >= directory->writes_allowed_at;
  }

  // ---- reads ------------------------------------------------------------------------------------
  // Records that the node `reader` is about to cache the response. Returns the
  // header for the response, without its times, or nothing if the response must not be cached.
  // REQUIRES: watches(group) is true, the response was read from committed state, and this node is
  // certain that it is still the leader.
  [[nodiscard]] std::optional<FillHeader> register_holder(GroupId group,
                                                          const CacheableResponse& response,
                                                          NodeId reader, Instant now,
                                                          ValueKind kind = ValueKind::kUnlogged);

  // ---- writes; only for groups for which is_tracking() is true ----------------------------------
  [[nodiscard]] Ticket begin_write(GroupId group, TouchedLines touched, Instant now,
                                   ValueKind kind = ValueKind::kUnlogged);
  [[nodiscard]] bool may_propose(GroupId group, Ticket ticket, Instant now);
  void on_proposed(GroupId group, Ticket ticket, Index index);
  // Cancels a write that will not be proposed. For a logged write, call on_applied() afterwards.
  void cancel_write(GroupId group, Ticket ticket);
  // Takes the group's applied index. Returns the notifications for the nodes that may have stale
  // lines.
  std::vector<OutgoingNotification> on_applied(GroupId group, Index applied_index);

  // ---- messages ---------------------------------------------------------------------------------
  // Handles a lease renewal. Returns the grant, or nothing if the node gets no lease now. Also
  // resends the invalidations that the node has not acknowledged.
  [[nodiscard]] std::optional<LeaseGrant> renew(NodeId holder, const LeaseRequest& request,
                                                Instant now, LeadershipCheck& leadership);
  // Returns true if the node `holder` has more than half of its cache lease left.
  [[nodiscard]] bool has_fresh_lease(NodeId holder, Instant now);
  void on_invalidation_ack(NodeId holder, const InvalidationAck& acknowledgement);
  [[nodiscard]] std::vector<OutgoingInvalidation> take_invalidations();

  [[nodiscard]] HomeStats stats() const;

 private:
  using PeerMask = uint64_t;  // a set of nodes: bit i stands for peers_[i], whose "place" is i
  static constexpr size_t kPeerMaskBits = 64;

  struct HolderLease {
    NodeId node;
    uint64_t session = 0;
    // When the peer's cache lease expires, by this node's clock. The peer itself considers the
    // lease expired before this time.
    Instant lease_end;
    bool is_in_use = false;  // the peer got a line or a lease in this session
  };
  struct PendingWrite {
    Ticket ticket = 0;
    TouchedLines touched = {};
    PeerMask pending_acks = 0;  // nodes that have not acknowledged the invalidation yet
    Instant started_at = {};
    Index index = {};                   // the write's log index; zero until it is proposed
    bool is_invalidation_only = false;  // not a real write: it only makes nodes drop their lines
    bool is_logged = false;
  };
  struct LineHolders {
    PeerMask nodes = 0;
    uint64_t last_fill_sequence = 0;  // the number of the newest fill
    uint32_t backed_region = 0;
  };
  struct GroupDirectory {
    bool is_leader = false;
    Instant writes_allowed_at;
    Instant last_fill_at;  // when a node was last allowed to cache a response of this group
    std::unordered_map<LineId, LineHolders, LineHash> holders;
    std::map<uint32_t, uint64_t> backed_lines;  // see HomeStats
    // For each line, the number of unapplied writes.
    std::unordered_map<LineId, uint32_t, LineHash> unapplied_writes;
    uint32_t unapplied_group_writes = 0;  // unapplied writes that may change every line
    PeerMask all_holders = 0;             // nodes that may have cached any line of the group
    std::vector<PendingWrite> writes;     // ordered by ticket
    // For each place that still needs a notification, the newest number that has made a line stale
    // there.
    std::map<size_t, uint64_t> pending_notifications;
    uint64_t last_notified_sequence = 0;  // the number of the last notification
  };

  [[nodiscard]] GroupDirectory* find_group(GroupId id) const {
    if (id.value() >= groups_.size()) {
      return nullptr;
    }
    return groups_[id.value()].get();
  }
  [[nodiscard]] std::optional<size_t> peer_index_of(NodeId node);
  [[nodiscard]] Ticket register_write(GroupId id, PendingWrite write, Instant now);
  static void finish_write(GroupDirectory& group, const PendingWrite& write);
  void invalidate_all_lines(GroupId id, Instant now);
  void skip_expired_holders(GroupId id, Instant now);
  [[nodiscard]] std::vector<OutgoingNotification> make_notifications(GroupId id, Index applied);
  static void mark_acknowledged(GroupDirectory& group, PendingWrite& write, size_t peer_index,
                                std::vector<LineId> retained_lines);
  void reset_session(size_t peer_index);
  void finish_acked_invalidations(GroupId id);
  void update_longest_wait(size_t peer_index);
  [[nodiscard]] bool may_renew(GroupId id, size_t peer_index, Instant now,
                               LeadershipCheck& leadership);
  void queue_invalidation(GroupId id, const PendingWrite& write, size_t peer_index);
  [[nodiscard]] static PendingWrite& find_write(GroupDirectory& group, Ticket ticket);

  const Options options_;
  uint64_t next_sequence_;
  std::vector<HolderLease> peers_;
  // The records of the groups that this node leads, indexed by group id; other elements are null.
  // After a loss of leadership, a record stays until the other nodes have dropped their cached
  // responses of that group.
  std::vector<std::unique_ptr<GroupDirectory>> groups_;
  std::vector<GroupId> cached_groups_;  // groups whose responses some node may have cached
  std::vector<OutgoingInvalidation> outgoing_invalidations_;
  HomeStats stats_;
};

}  // namespace quorate::coherence
