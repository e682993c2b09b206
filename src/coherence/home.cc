// SPDX-License-Identifier: Apache-2.0
#include "coherence/home.h"

#include <algorithm>
#include <bit>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"

namespace quorate::coherence {
namespace {

constexpr uint64_t bit_of(size_t place) { return uint64_t{1} << place; }

// Calls visit(i) for each node in a set of nodes. The set is a bitmask, in which bit i stands for
// peers_[i].
template <class Visit>
void for_each_place(uint64_t places, const Visit& visit) {
  for (; places != 0; places &= places - 1) {
    visit(static_cast<size_t>(std::countr_zero(places)));
  }
}

}  // namespace

// ---- leadership ---------------------------------------------------------------------------------

void CacheHome::begin(GroupId id, Instant writes_from) {
  if (id.value() >= groups_.size()) {
    groups_.resize(id.value() + 1);
  }
  std::unique_ptr<GroupDirectory>& group = groups_[id.value()];
  if (group != nullptr && !MUTANT(cache_sessions_survive_elections)) {
    // Other nodes may still have values that they cached when this node last led the group. Another
    // leader may have changed those values since. Starting a new lease session invalidates them
    // (rule 15 in docs/internals/cache.md).
    for_each_place(group->anybody, [this](size_t place) { give_up(place); });
  }
  std::erase(held_, id);
  group = std::make_unique<GroupDirectory>();
  group->leads = true;
  group->writes_from = MUTANT(cache_new_home_writes_at_once) ? Instant() : writes_from;
}

void CacheHome::end(GroupId id, Instant now) {
  GroupDirectory* const group = group_at(id);
  if (group == nullptr || !group->leads) {
    return;
  }
  group->leads = false;
  group->busy.clear();
  group->busy_wholly = 0;
  group->writes.clear();
  drop_all(id, now);
}

// ---- reads --------------------------------------------------------------------------------------

std::optional<FillHeader> CacheHome::keep(GroupId id, LineId line, NodeId reader, Instant now,
                                          ValueKind kind) {
  GroupDirectory& group = *group_at(id);
  const bool is_changing = group.busy.contains(line) && !MUTANT(cache_keeps_during_a_write);
  const std::optional<size_t> place = place_of(reader);
  if (!place.has_value() || group.busy_wholly != 0 ||
      (is_changing && kind == ValueKind::kUnlogged)) {
    return std::nullopt;  // a write in progress would make the cached value stale [6]
  }
  if (group.holders.size() >= options_.lines_max && !group.holders.contains(line)) {
    drop_all(id, now);
    return std::nullopt;
  }
  if (group.anybody == 0) {
    held_.push_back(id);
  }
  group.anybody |= bit_of(*place);
  LineHolders& holders = group.holders[line];
  holders.nodes |= bit_of(*place);
  holders.filled = next_number_++;
  if (is_changing) {
    group.awaited[*place] = holders.filled;
  }
  group.kept_at = now;
  HolderLease& peer = peers_[*place];
  peer.is_in_use = true;
  return FillHeader{
      .keep = true, .session = peer.session, .number = holders.filled, .is_stale = is_changing};
}

// ---- writes -------------------------------------------------------------------------------------

CacheHome::Ticket CacheHome::begin_write(GroupId id, TouchedLines touched, Instant now,
                                         ValueKind kind) {
  if (touched.none()) {
    return 0;
  }
  const bool is_logged = kind == ValueKind::kLogged;
  return open(id, {.touched = std::move(touched), .begun = now, .is_logged = is_logged}, now);
}

CacheHome::Ticket CacheHome::open(GroupId id, PendingWrite write, Instant now) {
  GroupDirectory& group = *group_at(id);
  write.ticket = next_number_++;
  if (write.touched.everything) {
    ++group.busy_wholly;
    write.owed = group.anybody;
  }
  for (const LineId line : write.touched.lines) {
    ++group.busy[line];
    const auto holders = group.holders.find(line);
    if (holders != group.holders.end()) {
      write.owed |= holders->second.nodes;
    }
  }
  write.owed &= group.anybody;  // nodes not in `anybody` have dropped all lines of the group
  if (MUTANT(cache_writes_do_not_wait) && !write.is_drop) {
    write.owed = 0;  // the mutant breaks rule [4]: a write waits for each holder
  }
  const Ticket ticket = write.ticket;
  group.writes.push_back(std::move(write));
  resolve_writes(id, now);
  if (group_at(id) == nullptr) {
    // resolve_writes() has erased the group: this node no longer leads it, and no other node needs
    // an invalidation.
    return ticket;
  }
  const auto opened =
      std::find_if(group.writes.begin(), group.writes.end(),
                   [ticket](const PendingWrite& each) { return each.ticket == ticket; });
  if (opened != group.writes.end()) {
    if (opened->owed != 0) {
      ++stats_.delayed;
    }
    for_each_place(opened->owed, [&](size_t place) {
      send(id, *opened, place);
      if (opened->is_logged) {
        group.awaited[place] = ticket;
      }
    });
  }
  return ticket;
}

bool CacheHome::may_propose(GroupId id, Ticket ticket, Instant now) {
  if (ticket == 0) {
    return true;
  }
  resolve_writes(id, now);
  GroupDirectory& group = *group_at(id);
  // The write must wait until no node can serve the old value from its cache. This leader does not
  // know what was cached under earlier leaders, so their cache leases must have expired too.
  const bool is_free =
      find(group, ticket).owed == 0 || MUTANT(cache_writes_are_proposed_at_once);  // [5]
  return is_free && now >= group.writes_from;                                      // [11]
}

void CacheHome::proposed(GroupId id, Ticket ticket, Index index) {
  if (ticket != 0) {
    find(*group_at(id), ticket).index = index;
  }
}

void CacheHome::withdraw(GroupId id, Ticket ticket) {
  if (ticket != 0) {
    GroupDirectory& group = *group_at(id);
    PendingWrite& write = find(group, ticket);
    close(group, write);
    group.writes.erase(group.writes.begin() + (&write - group.writes.data()));
  }
}

std::vector<CacheHome::OutgoingNotification> CacheHome::applied(GroupId id, Index through) {
  GroupDirectory& group = *group_at(id);
  std::erase_if(group.writes, [&](const PendingWrite& write) {
    const bool is_applied = !write.index.none() && write.index <= through;
    if (is_applied) {
      close(group, write);
    }
    return is_applied;
  });
  return make_notifications(id, through);
}

std::vector<CacheHome::OutgoingNotification> CacheHome::make_notifications(GroupId id,
                                                                           Index applied) {
  GroupDirectory& group = *group_at(id);
  if (group.awaited.empty()) {
    return {};
  }
  // Writes need not finish in the order of their tickets, so stop before the oldest pending one.
  const auto oldest = std::ranges::find_if(group.writes, &PendingWrite::is_logged);
  uint64_t number = next_number_ - 1;
  if (oldest != group.writes.end() && !MUTANT(cache_notifications_cover_pending_writes)) {  // [21]
    number = oldest->ticket - 1;
  }
  if (std::exchange(group.notified, number) == number) {
    return {};
  }
  std::vector<OutgoingNotification> notifications;
  for (const auto& [place, awaited] : group.awaited) {
    notifications.push_back({peers_[place].node, {number, id, applied, peers_[place].session}});
  }
  std::erase_if(group.awaited, [number](const auto& each) { return each.second <= number; });
  return notifications;
}

// Called when a write was applied or withdrawn. Allows nodes to cache the affected keys again.
void CacheHome::close(GroupDirectory& group, const PendingWrite& write) {
  for (const LineId line : write.touched.lines) {
    const auto busy = group.busy.find(line);
    if (--busy->second == 0) {
      group.busy.erase(busy);
    }
  }
  if (write.touched.everything) {
    --group.busy_wholly;
    if (write.owed == 0) {
      // This write has invalidated all keys of the group. All nodes have acknowledged that, and
      // caching was blocked meanwhile, so no node has any of these keys cached now.
      group.holders.clear();
    }
  }
}

CacheHome::PendingWrite& CacheHome::find(GroupDirectory& group, Ticket ticket) {
  const auto found =
      std::find_if(group.writes.begin(), group.writes.end(),
                   [ticket](const PendingWrite& write) { return write.ticket == ticket; });
  ASSERT(found != group.writes.end(), "no pending write has this ticket");
  return *found;
}

// ---- waiting for holders ------------------------------------------------------------------------

// A leader tracks which nodes cache which keys. To be able to forget that, it tells all nodes to
// drop their cached keys of the group. This happens when this node stops leading the group, when
// the group is idle, and when too many of its keys are tracked.
void CacheHome::drop_all(GroupId id, Instant now) {
  (void)open(id, {.touched = {.everything = true}, .begun = now, .is_drop = true}, now);
}

// Stops waiting for the acknowledgements of nodes whose lease has expired, since they can no longer
// serve their cached responses.
void CacheHome::resolve_writes(GroupId id, Instant now) {
  GroupDirectory& group = *group_at(id);
  for (PendingWrite& write : group.writes) {
    for_each_place(write.owed, [&](size_t place) {
      if (peers_[place].lease_end <= now) {
        give_up(place);
        settled(group, write, place, {});
      }
    });
  }
  end_drops(id);
}

// Records that the write no longer has to wait for the node peers_[place], because that node has
// stopped serving the affected values from its cache. It remains a holder of the lines in `kept`.
void CacheHome::settled(GroupDirectory& group, PendingWrite& write, size_t place,
                        std::vector<LineId> kept) {
  write.owed &= ~bit_of(place);
  if (write.touched.everything) {
    // The node has dropped all cached responses of the group, so no other pending write needs to
    // wait for it either. Those writes could otherwise wait forever: may_renew() resends lost
    // invalidations only to the nodes that may have cached something (`anybody`), and the next line
    // removes the node from that set.
    group.anybody &= ~bit_of(place);
    for (PendingWrite& other : group.writes) {
      other.owed &= ~bit_of(place);
    }
  }
  std::sort(kept.begin(), kept.end());
  for (const LineId line : write.touched.lines) {
    const auto holders = group.holders.find(line);
    if (holders == group.holders.end() || std::binary_search(kept.begin(), kept.end(), line)) {
      continue;
    }
    // The node may have fetched the line again after it sent its acknowledgement.
    const bool is_refilled = holders->second.filled > write.ticket &&
                             !MUTANT(cache_acknowledgements_hide_fills);  // [24]
    if (!is_refilled && (holders->second.nodes &= ~bit_of(place)) == 0) {
      group.holders.erase(holders);
    }
  }
}

// Starts a new lease session for a node that has not acknowledged an invalidation. The node learns
// the new session number with its next lease, and then discards everything that it has cached from
// this leader (rule 10 in docs/internals/cache.md).
void CacheHome::give_up(size_t place) {
  HolderLease& peer = peers_[place];
  if (peer.is_in_use && !MUTANT(cache_sessions_survive_their_holder)) {
    ++peer.session;
    ++stats_.given_up;
    peer.is_in_use = false;
  }
}

void CacheHome::end_drops(GroupId id) {
  GroupDirectory& group = *group_at(id);
  std::erase_if(group.writes, [&group](const PendingWrite& write) {
    const bool is_over = write.is_drop && write.owed == 0;
    if (is_over) {
      close(group, write);
    }
    return is_over;
  });
  if (group.anybody == 0) {
    std::erase(held_, id);
    if (!group.leads) {
      groups_[id.value()].reset();
    }
  }
}

// ---- messages -----------------------------------------------------------------------------------

std::optional<size_t> CacheHome::place_of(NodeId node) {
  const auto found = std::find_if(peers_.begin(), peers_.end(),
                                  [node](const HolderLease& peer) { return peer.node == node; });
  if (found != peers_.end()) {
    return static_cast<size_t>(found - peers_.begin());
  }
  if (peers_.size() == kPlacesMax) {
    return std::nullopt;
  }
  peers_.push_back({.node = node, .session = options_.first_number, .lease_end = {}});
  return peers_.size() - 1;
}

std::optional<LeaseGrant> CacheHome::renew(NodeId holder, const LeaseRequest& renew, Instant now,
                                           LeadershipCheck& leadership) {
  const std::optional<size_t> place = place_of(holder);
  if (!place.has_value()) {
    return std::nullopt;
  }
  // A single cache lease covers all groups that this node leads. So may_renew() must agree for
  // every group from which the requesting node may have cached a response.
  bool may = true;
  for (const GroupId id : std::vector<GroupId>(held_)) {
    may = may_renew(id, *place, now, leadership) && may;
  }
  if (!may) {
    return std::nullopt;
  }
  HolderLease& peer = peers_[*place];
  peer.lease_end = now + options_.lease;
  peer.is_in_use = true;
  note_waits(*place);
  return LeaseGrant{renew.sent, peer.session, options_.lease};
}

// Updates HomeStats::longest_wait after a lease was extended: a write that waits for this node may
// now have to wait until the new lease expires.
void CacheHome::note_waits(size_t place) {
  for (const GroupId id : held_) {
    for (const PendingWrite& write : group_at(id)->writes) {
      if ((write.owed & bit_of(place)) != 0) {
        stats_.longest_wait = std::max(stats_.longest_wait, peers_[place].lease_end - write.begun);
      }
    }
  }
}

bool CacheHome::may_renew(GroupId id, size_t place, Instant now, LeadershipCheck& leadership) {
  resolve_writes(id, now);
  const GroupDirectory* const group = group_at(id);
  if (group == nullptr || (group->anybody & bit_of(place)) == 0) {
    return true;
  }
  if (group->leads && group->busy_wholly == 0 && now - group->kept_at >= options_.idle) {
    drop_all(id, now);
  }
  // Resend the invalidations that the node has not acknowledged. After ack_timeout, stop renewing
  // its lease. A write waits for either the acknowledgement or the expiry of the lease, so further
  // renewals could block the write forever.
  bool may = true;
  for (const PendingWrite& write : group->writes) {
    if ((write.owed & bit_of(place)) != 0) {
      send(id, write, place);
      may = may &&
            (now - write.begun < options_.ack_timeout || MUTANT(cache_debtors_get_leases));  // [12]
    }
  }
  // A leader that may have been deposed must not extend cache leases: its successor may change
  // values, and the caches would then be stale.
  const bool is_home = group->leads && leadership.is_certain(id);
  return may && (is_home || MUTANT(cache_deposed_homes_renew));  // [3]
}

bool CacheHome::is_leased(NodeId holder, Instant now) {
  const std::optional<size_t> place = place_of(holder);
  return place.has_value() && peers_[*place].lease_end - now > options_.lease / 2;
}

void CacheHome::acknowledged(NodeId holder, const InvalidationAck& acknowledgement) {
  const std::optional<size_t> place = place_of(holder);
  GroupDirectory* const group = group_at(acknowledgement.group);
  if (!place.has_value() || group == nullptr) {
    return;
  }
  for (PendingWrite& write : group->writes) {
    // An acknowledgement counts only for the invalidation with the same number. A delayed
    // acknowledgement of an older invalidation proves nothing, because the node may have cached the
    // key again since.
    const bool is_meant =
        write.ticket == acknowledgement.number || MUTANT(cache_any_acknowledgement_counts);  // [14]
    if (is_meant && (write.owed & bit_of(*place)) != 0) {
      settled(*group, write, *place, acknowledgement.kept);
    }
  }
  end_drops(acknowledgement.group);
}

void CacheHome::send(GroupId id, const PendingWrite& write, size_t place) {
  Invalidation invalidation{write.ticket, id, write.touched.everything, {}, write.is_logged};
  if (!invalidation.everything) {
    const GroupDirectory& group = *group_at(id);
    for (const LineId line : write.touched.lines) {
      const auto holders = group.holders.find(line);
      if (holders != group.holders.end() && (holders->second.nodes & bit_of(place)) != 0) {
        invalidation.lines.push_back(line);
      }
    }
  }
  ++stats_.invalidations;
  sendings_.push_back({peers_[place].node, std::move(invalidation)});
}

std::vector<CacheHome::OutgoingInvalidation> CacheHome::take_sendings() {
  return std::exchange(sendings_, {});
}

HomeStats CacheHome::stats() const {
  HomeStats stats = stats_;
  for (const GroupId id : held_) {
    stats.lines += group_at(id)->holders.size();
  }
  return stats;
}

}  // namespace quorate::coherence
