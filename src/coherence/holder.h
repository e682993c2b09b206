// SPDX-License-Identifier: Apache-2.0
// Holder: the side of the cache protocol that keeps lines and serves them. One per node.
//
//   find()            a hit, or nothing
//   miss()            a request has to be sent to the home, or one is on its way that will do
//   filled()          its answer: who is served by it, who has to ask again
//   granted()         a lease, and perhaps a new session, which makes all lines of that home void
//   invalidate()      to be acknowledged when it returns
//
// A line may be served only while the lease of its home runs, in the session in which the line was
// filled. Both stand in a small record per home and group (a scope), to which the line refers: to
// replace the record makes all of its lines void, without a look at them.
//
// Numbers in brackets are the rules of docs/internals/cache.md. Pure: time enters as data.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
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

class Holder {
 public:
  // Identifies a reader that waits for an answer.
  using ReaderId = uint64_t;
  using RequestId = uint64_t;

  struct Asked {
    GroupId group;
    LineId line;
    uint32_t region = 0;
    std::string_view query;
  };
  struct Miss {
    RequestId request = 0;
    bool is_new = false;  // the request is to be sent
  };
  struct Filled {
    std::vector<ReaderId> served;
    std::vector<ReaderId> again;  // the answer may be older than their questions
  };

  // `self` is its node: what that asks of itself is no message.
  explicit Holder(NodeId self = {}) : self_(self) {}

  // `now` must have been read from the clock after the question came in. The line is good until the
  // next call; null if there is none that may be served.
  [[nodiscard]] const Line* find(const Asked& asked, Instant now);
  [[nodiscard]] Miss miss(const Asked& asked, ReaderId reader, Instant now);
  // Takes the answer of `home`, which may be kept as `fill` says.
  [[nodiscard]] Filled filled(RequestId request, NodeId home, const Fill& fill,
                              std::string_view answer, Instant now);
  // There will be no answer. Returns the other readers that waited for it.
  [[nodiscard]] Filled failed(RequestId request);

  // Only counts if this holder has asked for it lately. After a restart of the machine its
  // monotonic clock starts again at zero, and a grant for the process before it could seem to come
  // from the future. [17]
  void granted(NodeId home, const Grant& grant);
  void invalidate(NodeId home, const Invalidation& invalidation);
  // With each heartbeat: the homes whose lines were read lately, and whose leases are renewed now.
  [[nodiscard]] std::vector<NodeId> take_renewals(Instant now);
  // A renewal is sent.
  void renewing(NodeId home, Instant now);

  // Makes room at once if there is less of it now.
  void set_region(uint32_t region, const RegionOptions& options);
  [[nodiscard]] std::map<uint32_t, RegionStats> stats(Instant now) const;
  // True if there is a line here that may be served; for observers only.
  [[nodiscard]] bool holds(LineId line, Instant now) const;

 private:
  struct Lease {
    NodeId home;
    uint64_t session = 0;
    Instant sent;  // by the renewal that it was granted for
    Instant end;
    uint32_t renewals_left = 0;
    // When renewals were sent lately. They cover the round trip to the farthest home.
    std::array<Instant, 64> asked = {};
    size_t asks = 0;
  };
  struct Scope {
    uint32_t lease = 0;  // its place in leases_
    uint64_t session = 0;
    uint64_t number = 0;  // another one makes the lines void that refer to it
  };
  struct Request {
    GroupId group;
    LineId line;
    uint32_t region = 0;
    std::string query;
    Instant sent;
    bool is_void = false;         // invalidated since: its answer is not kept
    std::vector<ReaderId> first;  // who asked before it was sent
    std::vector<ReaderId> later;
  };

  static void lend(Lease& lease, const Grant& grant);
  [[nodiscard]] bool is_leased(const Scope& scope, Instant now) const;
  [[nodiscard]] bool is_good(const Line& line, Instant now) const;
  [[nodiscard]] uint32_t lease_of(NodeId home);
  [[nodiscard]] uint32_t scope_of(uint32_t lease, GroupId group);
  void keep(const Request& request, uint32_t scope, Duration left, std::string_view answer);
  [[nodiscard]] Request extract_request(RequestId id);
  void make_void(LineId line);
  void make_void(GroupId group);
  void erase(LineId id);
  void make_room(Region& region);
  [[nodiscard]] Region& region_of(uint32_t number);
  // An invalidation and its answer count once for each region that has something to drop.
  void count_invalidation(const Invalidation& invalidation, uint32_t lease);

  const NodeId self_;
  std::unordered_map<LineId, Line> lines_;
  std::map<uint32_t, Region> regions_;
  std::vector<Lease> leases_;
  std::vector<Scope> scopes_;
  std::map<std::pair<uint32_t, GroupId>, uint32_t> scope_places_;  // by lease and group
  uint64_t next_scope_ = 1;
  std::map<RequestId, Request> requests_;
  std::unordered_map<LineId, RequestId> current_;  // that a later reader may wait for
  RequestId next_request_ = 1;
};

}  // namespace quorate::coherence
