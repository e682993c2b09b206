// SPDX-License-Identifier: Apache-2.0
// Home: the side of the cache protocol that records which nodes hold which lines. There is one per
// node, for all groups that the node leads; the lines and leases are lost with the process.
//
// A write is proposed only when no node can serve the old value any more:
//
//   begin_write()  ->  Invalidations go out  ->  may_propose()  ->  proposed()  ->  applied()
//                      acknowledged(), or the holder's lease has expired
//
// From begin_write() until applied(), no node may cache responses that the write may change.
//
// Numbers in brackets refer to the rules in docs/internals/cache.md, which says what goes wrong
// without each. The class is pure: the caller passes in the time.
#pragma once

#include <cstddef>
#include <cstdint>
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

// Lets a Home check that this node still leads a group.

class Leadership {
 public:
  virtual ~Leadership() = default;
  // True if this node holds a valid leader lease for the group. For a quiet group it returns false
  // and wakes the group, so that a later call succeeds.
  [[nodiscard]] virtual bool is_certain(GroupId group) = 0;
};

class Home {
 public:
  struct Options {
    Duration lease = Duration::millis(150);
    // A holder that owes an acknowledgement for longer gets no further lease.
    Duration ack_timeout = Duration::millis(50);
    // The most lines tracked per group. At the limit, all holders drop all lines of the group.
    size_t lines_max = 1'000'000;
    // After this long without a new line, the holders drop the group, so that it can become quiet.
    Duration idle = Duration::seconds(60);
    // The first number of invalidations and sessions. It must differ widely between processes.
    uint64_t first_number = 1;
  };
  struct Sending {
    NodeId to;
    Invalidation invalidation;
  };
  // Identifies the invalidation that a write waits for. Zero if the write touches no line.
  using Ticket = uint64_t;

  explicit Home(const Options& options) : options_(options), next_number_(options.first_number) {}

  // ---- leadership -----------------------------------------------------------------------------
  // Called when this node leads the group. Earlier leaders' leases expire by `writes_from`. [11,
  // 15]
  void begin(GroupId group, Instant writes_from);
  // Called when this node loses the group. Tells the holders to drop its lines. [3]
  void end(GroupId group, Instant now);
  // True if writes to the group must go through begin_write().
  [[nodiscard]] bool watches(GroupId group) const {
    const Group* const known = group_at(group);
    return known != nullptr && known->leads;
  }

  // True once all leases of earlier leaders have expired, so that no node serves a line that this
  // home does not know.
  [[nodiscard]] bool may_serve(GroupId group, Instant now) const {
    const Group* const known = group_at(group);
    return known == nullptr || !known->leads || now >= known->writes_from;
  }

  // ---- reads ----------------------------------------------------------------------------------
  // Records that `reader` will cache a response from committed state. Returns the session in which
  // it may do so, or nothing if it may not. REQUIRES: watches(group), and the leadership is
  // certain.
  [[nodiscard]] std::optional<uint64_t> keep(GroupId group, LineId line, NodeId reader,
                                             Instant now);

  // ---- writes, of watched groups --------------------------------------------------------------
  [[nodiscard]] Ticket begin_write(GroupId group, TouchedLines touched, Instant now);
  [[nodiscard]] bool may_propose(GroupId group, Ticket ticket, Instant now);
  void proposed(GroupId group, Ticket ticket, Index index);
  // Cancels a write that will not be proposed.
  void withdraw(GroupId group, Ticket ticket);
  void applied(GroupId group, Index through);

  // ---- messages -------------------------------------------------------------------------------
  // Returns a grant, or nothing if the holder gets no lease now. Also resends the invalidations
  // that the holder has not acknowledged.
  [[nodiscard]] std::optional<Grant> renew(NodeId holder, const Renew& renew, Instant now,
                                           Leadership& leadership);
  // True if more than half of the holder's lease is left.
  [[nodiscard]] bool is_leased(NodeId holder, Instant now);
  void acknowledged(NodeId holder, const Acknowledgement& acknowledgement);
  [[nodiscard]] std::vector<Sending> take_sendings();

  [[nodiscard]] HomeStats stats() const;

 private:
  using Places = uint64_t;  // a set of holders, as a bit per index into peers_
  static constexpr size_t kPlacesMax = 64;

  struct Peer {
    NodeId node;
    uint64_t session = 0;
    Instant lease_end;       // by this node's clock; never before the holder's own expiry
    bool is_in_use = false;  // it got a line or a lease in this session
  };
  struct Write {
    Ticket ticket = 0;
    TouchedLines touched = {};
    Places owed = 0;  // holders that have not acknowledged yet
    Instant begun = {};
    Index index = {};      // zero until it is proposed
    bool is_drop = false;  // only drops lines; nothing will be proposed
  };
  struct Group {
    bool leads = false;
    Instant writes_from;
    Instant kept_at;  // when a line was last handed out
    std::unordered_map<LineId, Places> holders;
    std::unordered_map<LineId, uint32_t> busy;  // unapplied writes per line
    uint32_t busy_wholly = 0;                   // unapplied writes that may change every line
    Places anybody = 0;                         // holders that may have lines of the group
    std::vector<Write> writes;
  };

  [[nodiscard]] Group* group_at(GroupId id) const {
    return id.value() < groups_.size() ? groups_[id.value()].get() : nullptr;
  }
  [[nodiscard]] std::optional<size_t> place_of(NodeId node);
  [[nodiscard]] Ticket open(GroupId id, Write write, Instant now);
  static void close(Group& group, const Write& write);
  void drop_all(GroupId id, Instant now);
  void resolve_writes(GroupId id, Instant now);
  static void settled(Group& group, Write& write, size_t place);
  void give_up(size_t place);
  void end_drops(GroupId id);
  void note_waits(size_t place);
  [[nodiscard]] bool may_renew(GroupId id, size_t place, Instant now, Leadership& leadership);
  void send(GroupId id, const Write& write, size_t place);
  [[nodiscard]] static Write& find(Group& group, Ticket ticket);

  const Options options_;
  uint64_t next_number_;
  std::vector<Peer> peers_;
  std::vector<std::unique_ptr<Group>> groups_;  // by group id; null unless watched or held
  std::vector<GroupId> held_;                   // groups of which some node may hold lines
  std::vector<Sending> sendings_;
  HomeStats stats_;
};

}  // namespace quorate::coherence
