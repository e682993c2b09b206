// SPDX-License-Identifier: Apache-2.0
#include "coherence/home.h"

#include <algorithm>
#include <bit>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"

namespace quorate::coherence {
namespace {

constexpr uint64_t bit_of(size_t peer_index) { return uint64_t{1} << peer_index; }

// Calls visit(i) for each node in a set of nodes. The set is a bitmask, in which bit i stands for
// peers_[i].
template <class Visit>
void for_each_peer_index(uint64_t peer_mask, const Visit& visit) {
  for (; peer_mask != 0; peer_mask &= peer_mask - 1) {
    visit(static_cast<size_t>(std::countr_zero(peer_mask)));
  }
}

}  // namespace

// ---- leadership ---------------------------------------------------------------------------------

void CacheHome::begin_leadership(GroupId id, Instant writes_allowed_at) {
  if (id.value() >= groups_.size()) {
    groups_.resize(id.value() + 1);
  }
  std::unique_ptr<GroupDirectory>& group = groups_[id.value()];
  if (group != nullptr && !MUTANT(cache_sessions_survive_elections)) {
    // Other nodes may still have values that they cached when this node last led the group. Another
    // leader may have changed those values since. Starting a new lease session invalidates them
    // (rule 15 in docs/internals/cache.md).
    for_each_peer_index(group->all_holders,
                        [this](size_t peer_index) { reset_session(peer_index); });
  }
  std::erase(cached_groups_, id);
  group = std::make_unique<GroupDirectory>();
  group->is_leader = true;
  group->writes_allowed_at = MUTANT(cache_new_home_writes_at_once) ? Instant() : writes_allowed_at;
}

void CacheHome::end_leadership(GroupId id, Instant now) {
  GroupDirectory* const group = find_group(id);
  if (group == nullptr || !group->is_leader) {
    return;
  }
  group->is_leader = false;
  group->unapplied_writes.clear();
  group->unapplied_group_writes = 0;
  group->writes.clear();
  invalidate_all_lines(id, now);
}

// ---- reads --------------------------------------------------------------------------------------

std::optional<FillHeader> CacheHome::register_holder(GroupId id, const CacheableResponse& response,
                                                     NodeId reader, Instant now, ValueKind kind) {
  GroupDirectory& group = *find_group(id);
  const LineId line = response.line;
  const bool has_unapplied_write =
      group.unapplied_writes.contains(line) && !MUTANT(cache_keeps_during_a_write);
  const std::optional<size_t> peer_index = peer_index_of(reader);
  if (!peer_index.has_value() || group.unapplied_group_writes != 0 ||
      (has_unapplied_write && kind == ValueKind::kUnlogged)) {
    return std::nullopt;  // a write in progress would make the cached value stale [6]
  }
  if (group.holders.size() >= options_.lines_max && !group.holders.contains(line)) {
    invalidate_all_lines(id, now);
    return std::nullopt;
  }
  if (group.all_holders == 0) {
    cached_groups_.push_back(id);
  }
  group.all_holders |= bit_of(*peer_index);
  LineHolders& holders = group.holders[line];
  if (response.backed_region != 0 && holders.backed_region == 0) {
    holders.backed_region = response.backed_region;
    ++group.backed_lines[response.backed_region];
  }
  holders.nodes |= bit_of(*peer_index);
  holders.last_fill_sequence = next_sequence_++;
  if (has_unapplied_write) {
    group.pending_notifications[*peer_index] = holders.last_fill_sequence;
  }
  group.last_fill_at = now;
  HolderLease& peer = peers_[*peer_index];
  peer.is_in_use = true;
  return FillHeader{.is_cacheable = true,
                    .session = peer.session,
                    .sequence = holders.last_fill_sequence,
                    .is_stale = has_unapplied_write};
}

// ---- writes -------------------------------------------------------------------------------------

CacheHome::Ticket CacheHome::begin_write(GroupId id, TouchedLines touched, Instant now,
                                         ValueKind kind) {
  if (touched.empty()) {
    return 0;
  }
  const bool is_logged = kind == ValueKind::kLogged;
  return register_write(
      id, {.touched = std::move(touched), .started_at = now, .is_logged = is_logged}, now);
}

CacheHome::Ticket CacheHome::register_write(GroupId id, PendingWrite write, Instant now) {
  GroupDirectory& group = *find_group(id);
  write.ticket = next_sequence_++;
  if (write.touched.all_lines) {
    ++group.unapplied_group_writes;
    write.pending_acks = group.all_holders;
  }
  for (const LineId line : write.touched.lines) {
    ++group.unapplied_writes[line];
    const auto holders = group.holders.find(line);
    if (holders != group.holders.end()) {
      write.pending_acks |= holders->second.nodes;
    }
  }
  write.pending_acks &=
      group.all_holders;  // nodes not in `all_holders` have dropped all lines of the group
  if (MUTANT(cache_writes_do_not_wait) && !write.is_invalidation_only) {
    write.pending_acks = 0;  // the mutant breaks rule [4]: a write waits for each holder
  }
  const Ticket ticket = write.ticket;
  group.writes.push_back(std::move(write));
  skip_expired_holders(id, now);
  if (find_group(id) == nullptr) {
    // skip_expired_holders() has erased the group: this node no longer leads it, and no other node
    // needs an invalidation.
    return ticket;
  }
  const auto registered = std::ranges::find_if(
      group.writes, [ticket](const PendingWrite& each) { return each.ticket == ticket; });
  if (registered != group.writes.end()) {
    if (registered->pending_acks != 0) {
      ++stats_.delayed_writes;
    }
    for_each_peer_index(registered->pending_acks, [&](size_t peer_index) {
      queue_invalidation(id, *registered, peer_index);
      if (registered->is_logged) {
        group.pending_notifications[peer_index] = ticket;
      }
    });
  }
  return ticket;
}

bool CacheHome::may_propose(GroupId id, Ticket ticket, Instant now) {
  if (ticket == 0) {
    return true;
  }
  skip_expired_holders(id, now);
  GroupDirectory& group = *find_group(id);
  // The write must wait until no node can serve the old value from its cache. This leader does not
  // know what was cached under earlier leaders, so their cache leases must have expired too.
  const bool is_fully_acked = find_write(group, ticket).pending_acks == 0 ||
                              MUTANT(cache_writes_are_proposed_at_once);  // [5]
  return is_fully_acked && now >= group.writes_allowed_at;                // [11]
}

void CacheHome::on_proposed(GroupId id, Ticket ticket, Index index) {
  if (ticket != 0) {
    find_write(*find_group(id), ticket).index = index;
  }
}

void CacheHome::cancel_write(GroupId id, Ticket ticket) {
  if (ticket != 0) {
    GroupDirectory& group = *find_group(id);
    PendingWrite& write = find_write(group, ticket);
    finish_write(group, write);
    group.writes.erase(group.writes.begin() + (&write - group.writes.data()));
  }
}

std::vector<CacheHome::OutgoingNotification> CacheHome::on_applied(GroupId id,
                                                                   Index applied_index) {
  GroupDirectory& group = *find_group(id);
  std::erase_if(group.writes, [&](const PendingWrite& write) {
    const bool is_applied = !write.index.none() && write.index <= applied_index;
    if (is_applied) {
      finish_write(group, write);
    }
    return is_applied;
  });
  return make_notifications(id, applied_index);
}

std::vector<CacheHome::OutgoingNotification> CacheHome::make_notifications(GroupId id,
                                                                           Index applied) {
  GroupDirectory& group = *find_group(id);
  if (group.pending_notifications.empty()) {
    return {};
  }
  // Writes need not finish in the order of their tickets, so stop before the oldest pending one.
  const auto oldest = std::ranges::find_if(group.writes, &PendingWrite::is_logged);
  uint64_t sequence = next_sequence_ - 1;
  if (oldest != group.writes.end() && !MUTANT(cache_notifications_cover_pending_writes)) {  // [21]
    sequence = oldest->ticket - 1;
  }
  if (std::exchange(group.last_notified_sequence, sequence) == sequence) {
    return {};
  }
  std::vector<OutgoingNotification> notifications;
  for (const auto& [peer_index, pending_sequence] : group.pending_notifications) {
    notifications.push_back(
        {peers_[peer_index].node, {sequence, id, applied, peers_[peer_index].session}});
  }
  std::erase_if(group.pending_notifications,
                [sequence](const auto& each) { return each.second <= sequence; });
  return notifications;
}

// Called when a write was applied or withdrawn. Allows nodes to cache the affected keys again.
void CacheHome::finish_write(GroupDirectory& group, const PendingWrite& write) {
  for (const LineId line : write.touched.lines) {
    const auto unapplied = group.unapplied_writes.find(line);
    if (--unapplied->second == 0) {
      group.unapplied_writes.erase(unapplied);
    }
  }
  if (write.touched.all_lines) {
    --group.unapplied_group_writes;
    if (write.pending_acks == 0) {
      // This write has invalidated all keys of the group. All nodes have acknowledged that, and
      // caching was blocked meanwhile, so no node has any of these keys cached now.
      group.holders.clear();
      group.backed_lines.clear();
    }
  }
}

CacheHome::PendingWrite& CacheHome::find_write(GroupDirectory& group, Ticket ticket) {
  const auto found = std::ranges::find_if(
      group.writes, [ticket](const PendingWrite& write) { return write.ticket == ticket; });
  ASSERT(found != group.writes.end(), "no pending write has this ticket");
  return *found;
}

// ---- waiting for holders ------------------------------------------------------------------------

// A leader tracks which nodes cache which keys. To be able to forget that, it tells all nodes to
// drop their cached keys of the group. This happens when this node stops leading the group, when
// the group is idle, and when too many of its keys are tracked.
void CacheHome::invalidate_all_lines(GroupId id, Instant now) {
  (void)register_write(
      id, {.touched = {.all_lines = true}, .started_at = now, .is_invalidation_only = true}, now);
}

// Stops waiting for the acknowledgements of nodes whose lease has expired, since they can no longer
// serve their cached responses.
void CacheHome::skip_expired_holders(GroupId id, Instant now) {
  GroupDirectory& group = *find_group(id);
  for (PendingWrite& write : group.writes) {
    for_each_peer_index(write.pending_acks, [&](size_t peer_index) {
      if (peers_[peer_index].lease_end <= now) {
        reset_session(peer_index);
        mark_acknowledged(group, write, peer_index, {});
      }
    });
  }
  finish_acked_invalidations(id);
}

// Records that the write no longer has to wait for the node peers_[peer_index], because that node
// has stopped serving the affected values from its cache. It remains a holder of the lines in
// `retained_lines`.
void CacheHome::mark_acknowledged(GroupDirectory& group, PendingWrite& write, size_t peer_index,
                                  std::vector<LineId> retained_lines) {
  write.pending_acks &= ~bit_of(peer_index);
  if (write.touched.all_lines) {
    // The node has dropped all cached responses of the group, so no other pending write needs to
    // wait for it either. Those writes could otherwise wait forever: may_renew() resends lost
    // invalidations only to the nodes that may have cached something (`all_holders`), and the next
    // line removes the node from that set.
    group.all_holders &= ~bit_of(peer_index);
    for (PendingWrite& other : group.writes) {
      other.pending_acks &= ~bit_of(peer_index);
    }
  }
  std::ranges::sort(retained_lines);
  for (const LineId line : write.touched.lines) {
    const auto holders = group.holders.find(line);
    if (holders == group.holders.end() ||
        std::binary_search(retained_lines.begin(), retained_lines.end(), line)) {
      continue;
    }
    // The node may have fetched the line again after it sent its acknowledgement.
    const bool is_refilled = holders->second.last_fill_sequence > write.ticket &&
                             !MUTANT(cache_acknowledgements_hide_fills);  // [24]
    if (!is_refilled && (holders->second.nodes &= ~bit_of(peer_index)) == 0) {
      if (holders->second.backed_region != 0) {
        --group.backed_lines[holders->second.backed_region];
      }
      group.holders.erase(holders);
    }
  }
}

// Starts a new lease session for a node that has not acknowledged an invalidation. The node learns
// the new session number with its next lease, and then discards everything that it has cached from
// this leader (rule 10 in docs/internals/cache.md).
void CacheHome::reset_session(size_t peer_index) {
  HolderLease& peer = peers_[peer_index];
  if (peer.is_in_use && !MUTANT(cache_sessions_survive_their_holder)) {
    ++peer.session;
    ++stats_.sessions_reset;
    peer.is_in_use = false;
  }
}

void CacheHome::finish_acked_invalidations(GroupId id) {
  GroupDirectory& group = *find_group(id);
  std::erase_if(group.writes, [&group](const PendingWrite& write) {
    const bool is_finished = write.is_invalidation_only && write.pending_acks == 0;
    if (is_finished) {
      finish_write(group, write);
    }
    return is_finished;
  });
  if (group.all_holders == 0) {
    std::erase(cached_groups_, id);
    if (!group.is_leader) {
      groups_[id.value()].reset();
    }
  }
}

// ---- messages -----------------------------------------------------------------------------------

std::optional<size_t> CacheHome::peer_index_of(NodeId node) {
  const auto found =
      std::ranges::find_if(peers_, [node](const HolderLease& peer) { return peer.node == node; });
  if (found != peers_.end()) {
    return static_cast<size_t>(found - peers_.begin());
  }
  if (peers_.size() == kPeerMaskBits) {
    return std::nullopt;
  }
  peers_.push_back({.node = node, .session = options_.first_sequence, .lease_end = {}});
  return peers_.size() - 1;
}

std::optional<LeaseGrant> CacheHome::renew(NodeId holder, const LeaseRequest& request, Instant now,
                                           LeadershipCheck& leadership) {
  const std::optional<size_t> peer_index = peer_index_of(holder);
  if (!peer_index.has_value()) {
    return std::nullopt;
  }
  // A single cache lease covers all groups that this node leads. So may_renew() must agree for
  // every group from which the requesting node may have cached a response.
  bool is_renewable = true;
  for (const GroupId id : std::vector<GroupId>(cached_groups_)) {
    is_renewable = may_renew(id, *peer_index, now, leadership) && is_renewable;
  }
  if (!is_renewable) {
    return std::nullopt;
  }
  HolderLease& peer = peers_[*peer_index];
  peer.lease_end = now + options_.lease;
  peer.is_in_use = true;
  update_longest_wait(*peer_index);
  return LeaseGrant{request.sent_at, peer.session, options_.lease};
}

// Updates HomeStats::longest_wait after a lease was extended: a write that waits for this node may
// now have to wait until the new lease expires.
void CacheHome::update_longest_wait(size_t peer_index) {
  for (const GroupId id : cached_groups_) {
    for (const PendingWrite& write : find_group(id)->writes) {
      if ((write.pending_acks & bit_of(peer_index)) != 0) {
        stats_.longest_wait =
            std::max(stats_.longest_wait, peers_[peer_index].lease_end - write.started_at);
      }
    }
  }
}

bool CacheHome::may_renew(GroupId id, size_t peer_index, Instant now, LeadershipCheck& leadership) {
  skip_expired_holders(id, now);
  const GroupDirectory* const group = find_group(id);
  if (group == nullptr || (group->all_holders & bit_of(peer_index)) == 0) {
    return true;
  }
  if (group->is_leader && group->unapplied_group_writes == 0 &&
      now - group->last_fill_at >= options_.idle_timeout) {
    invalidate_all_lines(id, now);
  }
  // Resend the invalidations that the node has not acknowledged. After ack_timeout, stop renewing
  // its lease. A write waits for either the acknowledgement or the expiry of the lease, so further
  // renewals could block the write forever.
  bool is_renewable = true;
  for (const PendingWrite& write : group->writes) {
    if ((write.pending_acks & bit_of(peer_index)) != 0) {
      queue_invalidation(id, write, peer_index);
      is_renewable = is_renewable && (now - write.started_at < options_.ack_timeout ||
                                      MUTANT(cache_renews_without_ack));  // [12]
    }
  }
  // A leader that may have been deposed must not extend cache leases: its successor may change
  // values, and the caches would then be stale.
  const bool is_confirmed_leader = group->is_leader && leadership.has_leader_lease(id);
  return is_renewable && (is_confirmed_leader || MUTANT(cache_deposed_homes_renew));  // [3]
}

bool CacheHome::has_fresh_lease(NodeId holder, Instant now) {
  const std::optional<size_t> peer_index = peer_index_of(holder);
  return peer_index.has_value() && peers_[*peer_index].lease_end - now > options_.lease / 2;
}

void CacheHome::on_invalidation_ack(NodeId holder, const InvalidationAck& acknowledgement) {
  const std::optional<size_t> peer_index = peer_index_of(holder);
  GroupDirectory* const group = find_group(acknowledgement.group);
  if (!peer_index.has_value() || group == nullptr) {
    return;
  }
  for (PendingWrite& write : group->writes) {
    // An acknowledgement counts only for the invalidation with the same number. A delayed
    // acknowledgement of an older invalidation proves nothing, because the node may have cached the
    // key again since.
    const bool is_matching = write.ticket == acknowledgement.sequence ||
                             MUTANT(cache_any_acknowledgement_counts);  // [14]
    if (is_matching && (write.pending_acks & bit_of(*peer_index)) != 0) {
      mark_acknowledged(*group, write, *peer_index, acknowledgement.retained_lines);
    }
  }
  finish_acked_invalidations(acknowledgement.group);
}

void CacheHome::queue_invalidation(GroupId id, const PendingWrite& write, size_t peer_index) {
  Invalidation invalidation{write.ticket, id, write.touched.all_lines, {}, write.is_logged};
  if (!invalidation.all_lines) {
    const GroupDirectory& group = *find_group(id);
    for (const LineId line : write.touched.lines) {
      const auto holders = group.holders.find(line);
      if (holders != group.holders.end() && (holders->second.nodes & bit_of(peer_index)) != 0) {
        invalidation.lines.push_back(line);
      }
    }
  }
  ++stats_.invalidations;
  outgoing_invalidations_.push_back({peers_[peer_index].node, std::move(invalidation)});
}

std::vector<CacheHome::OutgoingInvalidation> CacheHome::take_invalidations() {
  return std::exchange(outgoing_invalidations_, {});
}

HomeStats CacheHome::stats() const {
  HomeStats stats = stats_;
  for (const GroupId id : cached_groups_) {
    stats.lines += find_group(id)->holders.size();
    for (const auto& [region, count] : find_group(id)->backed_lines) {
      stats.backed_lines[region] += count;
    }
  }
  return stats;
}

}  // namespace quorate::coherence
