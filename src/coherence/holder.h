// SPDX-License-Identifier: Apache-2.0
// CacheHolder: the side of the cache protocol that stores cache lines (cached responses) and serves
// hits. There is one per node. The "home" of a line is the leader of its Raft group.
//
//   find()              returns a hit, or null
//   register_miss()     registers a reader, and says whether a new request must go to the home
//   on_fill()           takes the response, and says which readers it serves and which must retry
//   on_lease_granted()  records a lease that a home has granted to this node
//   invalidate()        drops lines or marks them as stale, and returns the acknowledgement
//   begin_refresh()     says which writes the reader of a stale line must wait for
//   check_refresh()     says whether this node's replica has applied them
//   finish_refresh()    takes the replica's response
//
// A line may be served only while this node has a valid lease from the line's home. Each lease
// carries a session number. If this node fails to acknowledge an invalidation, the home changes
// that number, and all lines that were cached under the old number become invalid.
//
// A read of a stale line is served from this node's replica. That is linearizable because:
//   1. The home still counts this node as a holder. So while the lease is valid, it proposes no
//      write of the key that this node does not know of, from an invalidation or from the fill.
//   2. Thus every write that anybody had seen when the read arrived has a number up to the line's.
//   3. An AppliedNotification that covers this number gives a log index that includes these writes
//      [21]. The read waits until the replica has applied it [22]. A replica has only committed
//      writes.
// Writes that begin later do not delay the read, but the line stays stale for later readers [23].
//
// All lines from the same home and group refer to one small record, a LeaseScope. Changing the
// LeaseScope's number invalidates all of these lines in constant time.
//
// Numbers in brackets refer to the rules in docs/internals/cache.md. The class is deterministic and
// has no clock: the caller passes in the time.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/messages.h"
#include "coherence/region.h"

namespace quorate::coherence {

class CacheHolder {
 public:
  // Identifies a reader that waits for a response. Ids must increase in the order of arrival.
  using ReaderId = uint64_t;
  using RequestId = uint64_t;

  struct LineQuery {
    GroupId group;
    LineId line;
    uint32_t region = 0;
    std::string_view query;
    bool is_refreshable = false;  // for register_miss(): this node has a replica with the value
  };
  struct Miss {
    RequestId request = 0;
    bool is_new = false;  // the caller must send the request
  };
  struct FillResult {
    std::vector<ReaderId> served;
    // Readers that must retry; the response may be too old for them.
    std::vector<ReaderId> to_retry;
  };
  // The writes that the reader of a stale line waits for.
  struct RefreshPoint {
    uint64_t scope_generation = 0;  // the generation of the line's LeaseScope
    uint64_t sequence = 0;          // the line's number when the reader arrived
  };
  enum class RefreshStep : uint8_t { kWait, kReadReplica, kFetch };
  struct ReplicaResponse {
    std::string answer;
    Index applied;
    Stamp expires = Stamp::never();
  };

  // `self` is this node's id. Requests for which this node is the leader are not counted as
  // messages in the statistics.
  explicit CacheHolder(NodeId self = {}) : self_(self) {}

  // Returns the cache entry, or null on a miss. The pointer is valid until the next call. REQUIRES:
  // `now` was read from the clock after the client's request arrived; with an earlier time, an
  // expired lease could look valid.
  [[nodiscard]] const CacheLine* find(const LineQuery& query, Instant now);
  // A reader that has waited before, for a request or a refresh, is given a request that is certain
  // to serve it. So a read needs at most two rounds.
  [[nodiscard]] Miss register_miss(const LineQuery& query, ReaderId reader, Instant now);
  // Must be called once for each read that is not a hit, however many rounds it needs.
  void count_miss(uint32_t region) {
    ++region_of(region).counts.misses;
    ++misses_;
  }
  // Counts a read that this node has served from the state machine of a group that it leads.
  void count_leader_hit(uint32_t region) {
    RegionStats& counts = region_of(region).counts;
    ++counts.hits;
    ++counts.leader_hits;
    ++hits_;
  }
  // Handles the response from the group leader `home`, and caches it if the response's header,
  // `fill`, allows that.
  [[nodiscard]] FillResult on_fill(RequestId request, NodeId home, const FillHeader& fill,
                                   std::string_view answer, Instant now);
  // Reports the failure of a request to the leader, for which several readers may be waiting. In
  // the result, `served` lists the readers that get the error, and `to_retry` lists those that must
  // retry.
  [[nodiscard]] FillResult on_fill_failed(RequestId request);

  // Returns nothing unless the line is stale and under a valid lease. REQUIRES: as for find().
  [[nodiscard]] std::optional<RefreshPoint> begin_refresh(const LineQuery& query, ReaderId reader,
                                                          Instant now);
  // `applied` is the applied index of this node's replica.
  [[nodiscard]] RefreshStep check_refresh(const LineQuery& query, RefreshPoint point, Index applied,
                                          Instant now);
  // Returns true, and counts a hit, unless the key may have expired on the leader.
  // REQUIRES: check_refresh() has just returned kReadReplica.
  [[nodiscard]] bool finish_refresh(LineId id, const ReplicaResponse& response, Instant now);

  // Handles a cache lease that the leader `home` has granted. The lease is ignored unless this
  // process has recently requested it. The reason is that the monotonic clock restarts at zero
  // after a reboot, so a lease that was meant for the previous process could appear to last far
  // into the future (rule 17 in docs/internals/cache.md).
  void on_lease_granted(NodeId home, const LeaseGrant& grant);
  InvalidationAck invalidate(NodeId home, const Invalidation& invalidation);
  void on_notification(NodeId home, const AppliedNotification& notification);
  // Returns the leaders that this node should ask to renew its cache lease: those whose cached
  // responses were read recently. Called once per heartbeat interval.
  [[nodiscard]] std::vector<NodeId> start_due_renewals(Instant now);
  // Records that a lease renewal is sent to `home` at `now`, so that on_lease_granted() accepts the
  // reply.
  void on_renewal_sent(NodeId home, Instant now);

  // Sets a region's size limits and eviction policy, and evicts entries that exceed the new limits.
  void set_region(uint32_t region, const RegionOptions& options);
  [[nodiscard]] std::map<uint32_t, RegionStats> stats(Instant now) const;
  [[nodiscard]] CacheTotals totals() const { return {lines_.size(), hits_, misses_}; }
  // True if a response with this id is cached and may be served. Does not count as a read.
  [[nodiscard]] bool is_cached(LineId line, Instant now) const;

 private:
  struct Lease {
    NodeId home;
    uint64_t session = 0;
    Instant sent_at;  // when the renewal that produced this lease was sent
    Instant expires_at;
    uint32_t renewals_left = 0;
    // A ring buffer with the send times of recent lease renewals. To reject leases that were meant
    // for an earlier process, on_lease_granted() only accepts replies to the renewals listed here.
    // So the buffer must be large enough for all renewals that are sent during one round trip.
    std::array<Instant, 64> renewal_times = {};
    size_t renewal_count = 0;
  };
  struct LeaseScope {
    uint32_t lease_index = 0;  // index into leases_
    uint64_t session = 0;
    // A generation number. Each response cached from this leader and group stores a copy, and is
    // valid only while the copy matches. Changing the number thus invalidates all of them.
    uint64_t generation = 0;
    // The newest of this session, ordered by number.
    std::vector<AppliedNotification> notifications = {};
    // At the local time `group_time_sampled_at`, the group's time was at most `group_time`.
    // Refreshed lines compute their TTL from this pair, because this node's wall clock may be
    // wrong.
    Instant group_time_sampled_at = {};
    Stamp group_time = {};
  };
  struct PendingFill {
    GroupId group;
    LineId line;
    uint32_t region = 0;
    std::string query;
    Instant sent_at;
    // The line was invalidated meanwhile, so do not cache the response.
    bool is_invalidated = false;
    bool is_refreshable = false;
    // The newest invalidation that did not make the request void.
    uint64_t last_invalidation_sequence = 0;
    ReaderId newest_reader = 0;  // readers up to this one arrived before the request was sent
    std::vector<ReaderId> readers;
  };

  static void apply_grant(Lease& lease, const LeaseGrant& grant);
  [[nodiscard]] bool is_leased(const LeaseScope& scope, Instant now) const;
  [[nodiscard]] bool is_servable(const CacheLine& line, Instant now) const;
  // Returns the line if its lease is valid, even if it is stale or its TTL has run out.
  [[nodiscard]] CacheLine* find_leased(const LineQuery& query, Instant now);
  void count_hit(CacheLine& line);
  // True if the state at `applied` is known to include the writes up to `sequence`.
  [[nodiscard]] static bool includes_writes(const LeaseScope& scope, uint64_t sequence,
                                            Index applied);
  // Both functions return true if this node remains a holder of the line.
  [[nodiscard]] bool invalidate_line(LineId id, uint32_t scope, const Invalidation& invalidation);
  [[nodiscard]] bool invalidate_request(LineId id, const Invalidation& invalidation);
  [[nodiscard]] uint32_t find_or_add_lease(NodeId home);
  [[nodiscard]] uint32_t find_or_add_scope(uint32_t lease, GroupId group);
  void insert_line(const PendingFill& request, uint32_t scope, const FillHeader& fill,
                   std::string_view answer);
  [[nodiscard]] PendingFill extract_request(RequestId id);
  void discard_pending_fills(LineId line);
  void discard_pending_fills(GroupId group);
  void erase(LineId id);
  void evict_to_fit(Region& region);
  [[nodiscard]] Region& region_of(uint32_t region_id);
  // For the statistics: adds the invalidation, its acknowledgement and its notification to each
  // region that the invalidation affects.
  void count_invalidation(const Invalidation& invalidation, uint32_t scope);

  const NodeId self_;
  std::unordered_map<LineId, CacheLine, LineHash> lines_;
  std::map<uint32_t, Region> regions_;
  std::vector<Lease> leases_;
  std::vector<LeaseScope> scopes_;
  // Maps a lease (an index into leases_) and a group to an index into scopes_.
  std::map<std::pair<uint32_t, GroupId>, uint32_t> scope_indexes_;
  uint64_t next_generation_ = 1;
  std::map<RequestId, PendingFill> requests_;
  // For each cache key, the request that is in flight to the leader. Further readers of that key
  // wait for this request instead of sending their own.
  std::unordered_map<LineId, RequestId, LineHash> inflight_by_line_;
  RequestId next_request_ = 1;
  ReaderId newest_reader_ = 0;
  uint64_t hits_ = 0;
  uint64_t misses_ = 0;
};

}  // namespace quorate::coherence
