// SPDX-License-Identifier: Apache-2.0
// Home: the side of the cache protocol that records which nodes hold which lines. There is one per
// node, for all groups that the node leads; the lines and leases are lost with the process.
//
// A write is proposed only when no node can serve the old value any more:
//
//   begin_write()  ->  Invalidations go out  ->  may_propose()  ->  proposed()  ->  applied()
//                      acknowledged(), or the holder's lease has ended
//
// From begin_write() until applied(), no node caches answers that the write may change.
//
// Numbers in brackets are the rules of docs/internals/cache.md, where each has the story of what
// happens without it. Pure: time enters as data.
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

// Leadership: tells a Home about the groups of which it is the home.

class Leadership {
 public:
  virtual ~Leadership() = default;
  // True if this node may answer for the group without asking others. A quiet group wakes up, and
  // is certain a little later.
  [[nodiscard]] virtual bool is_certain(GroupId group) = 0;
};

class Home {
 public:
  struct Options {
    Duration lease = Duration::millis(150);
    // A holder that owes an acknowledgement for longer gets no further lease.
    Duration ack_timeout = Duration::millis(50);
    // The limit for one group; beyond it all holders drop the group's lines, and it begins again.
    size_t lines_max = 1'000'000;
    // After so long without a new line the holders drop the group, so that it may rest.
    Duration idle = Duration::seconds(60);
    // Invalidations and sessions are numbered from here: two processes must not share numbers.
    uint64_t first_number = 1;
  };
  struct Sending {
    NodeId to;
    Invalidation invalidation;
  };
  // The invalidation that a write waits for. None if the write changes no cached answer.
  using Ticket = uint64_t;

  explicit Home(const Options& options) : options_(options), next_number_(options.first_number) {}

  // ---- leadership -----------------------------------------------------------------------------
  // This node leads the group. Leases of earlier leaders end before `writes_from`. [11, 15]
  void begin(GroupId group, Instant writes_from);
  // It does not any more: holders are to drop the group's lines. [3]
  void end(GroupId group, Instant now);
  // Writes to the group have to pass begin_write().
  [[nodiscard]] bool watches(GroupId group) const {
    const Group* const known = group_at(group);
    return known != nullptr && known->leads;
  }

  // True if no lease of an earlier leader runs any more, so that no node serves a line that this
  // home does not know.
  [[nodiscard]] bool may_serve(GroupId group, Instant now) const {
    const Group* const known = group_at(group);
    return known == nullptr || !known->leads || now >= known->writes_from;
  }

  // ---- reads ----------------------------------------------------------------------------------
  // The reader is about to receive an answer from committed state. The session in which it may keep
  // the answer, or nothing. REQUIRES: watches(group), and the leadership is certain.
  [[nodiscard]] std::optional<uint64_t> keep(GroupId group, LineId line, NodeId reader,
                                             Instant now);

  // ---- writes, of watched groups --------------------------------------------------------------
  [[nodiscard]] Ticket begin_write(GroupId group, TouchedLines touched, Instant now);
  [[nodiscard]] bool may_propose(GroupId group, Ticket ticket, Instant now);
  void proposed(GroupId group, Ticket ticket, Index index);
  // It will not be proposed.
  void withdraw(GroupId group, Ticket ticket);
  void applied(GroupId group, Index through);

  // ---- messages -------------------------------------------------------------------------------
  // Nothing if the holder gets no lease now. What it owes is sent to it again.
  [[nodiscard]] std::optional<Grant> renew(NodeId holder, const Renew& renew, Instant now,
                                           Leadership& leadership);
  // Its lease runs for a good while yet.
  [[nodiscard]] bool is_leased(NodeId holder, Instant now);
  void acknowledged(NodeId holder, const Acknowledgement& acknowledgement);
  [[nodiscard]] std::vector<Sending> take_sendings();

  [[nodiscard]] HomeStats stats() const;

 private:
  using Places = uint64_t;  // a bit for each holder, by its place in peers_
  static constexpr size_t kPlacesMax = 64;

  struct Peer {
    NodeId node;
    uint64_t session = 0;
    Instant lease_end;       // by this node's clock; certainly not before it ends there
    bool is_in_use = false;  // something was given to it in this session
  };
  struct Write {
    Ticket ticket = 0;
    TouchedLines touched = {};
    Places owed = 0;  // whose acknowledgements are missing
    Instant begun = {};
    Index index = {};      // none: not proposed yet
    bool is_drop = false;  // of lines only: nothing will be proposed
  };
  struct Group {
    bool leads = false;
    Instant writes_from;
    Instant kept_at;  // the newest line
    std::unordered_map<LineId, Places> holders;
    std::unordered_map<LineId, uint32_t> busy;  // writes that are not applied yet
    uint32_t busy_wholly = 0;                   // of them, those that may change everything
    Places anybody = 0;                         // who may hold lines of the group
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
  std::vector<std::unique_ptr<Group>> groups_;  // by number; those that are watched or held
  std::vector<GroupId> held_;                   // of which somebody may hold lines
  std::vector<Sending> sendings_;
  HomeStats stats_;
};

}  // namespace quorate::coherence
