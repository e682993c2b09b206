// SPDX-License-Identifier: Apache-2.0
// Holder: the side of the cache protocol that stores cache lines and serves hits. One per node.
//
//   find()            returns a hit, or null
//   miss()            registers a reader, and says whether a new request must go to the home
//   filled()          takes the response, and says which readers it serves and which must retry
//   granted()         takes a lease; a new session invalidates all lines of that home
//   invalidate()      drops lines; the caller then acknowledges the invalidation
//
// A line may be served only while the lease from its home is valid, and only in the session in
// which it was filled. Each line refers to a small record per home and group (a Scope). Renumbering
// that record invalidates all of its lines in constant time.
//
// Numbers in brackets refer to the rules in docs/internals/cache.md. The class is pure: the caller
// passes in the time.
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
  // Identifies a reader that waits for a response.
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
    bool is_new = false;  // the caller must send the request
  };
  struct Filled {
    std::vector<ReaderId> served;
    std::vector<ReaderId> again;  // must retry: the response may predate their reads
  };

  // `self` is this node. Requests to it are not counted as messages.
  explicit Holder(NodeId self = {}) : self_(self) {}

  // Returns the line, valid until the next call, or null if none may be served. REQUIRES: `now` was
  // read from the clock after the read arrived.
  [[nodiscard]] const Line* find(const Asked& asked, Instant now);
  [[nodiscard]] Miss miss(const Asked& asked, ReaderId reader, Instant now);
  // Takes the response from `home`, and caches it if `fill` allows that.
  [[nodiscard]] Filled filled(RequestId request, NodeId home, const Fill& fill,
                              std::string_view answer, Instant now);
  // Reports that the request failed. The readers in `served` get the error, and the others retry.
  [[nodiscard]] Filled failed(RequestId request);

  // A grant counts only if this holder recently asked for it. After a reboot the monotonic clock
  // restarts at zero, so a grant for the previous process could appear to lie in the future. [17]
  void granted(NodeId home, const Grant& grant);
  void invalidate(NodeId home, const Invalidation& invalidation);
  // Returns the homes whose leases should be renewed, because their lines were read recently.
  // Called once per heartbeat interval.
  [[nodiscard]] std::vector<NodeId> take_renewals(Instant now);
  // Records that a renewal is sent at `now`.
  void renewing(NodeId home, Instant now);

  // Evicts lines at once if the limits have shrunk.
  void set_region(uint32_t region, const RegionOptions& options);
  [[nodiscard]] std::map<uint32_t, RegionStats> stats(Instant now) const;
  // True if the line is cached and may be served. Does not count as a read.
  [[nodiscard]] bool holds(LineId line, Instant now) const;

 private:
  struct Lease {
    NodeId home;
    uint64_t session = 0;
    Instant sent;  // when the granted renewal was sent
    Instant end;
    uint32_t renewals_left = 0;
    // The send times of recent renewals; enough of them to cover the round trip to any home.
    std::array<Instant, 64> asked = {};
    size_t asks = 0;
  };
  struct Scope {
    uint32_t lease = 0;  // index into leases_
    uint64_t session = 0;
    uint64_t number = 0;  // changing it invalidates the lines of this scope
  };
  struct Request {
    GroupId group;
    LineId line;
    uint32_t region = 0;
    std::string query;
    Instant sent;
    bool is_void = false;         // invalidated in flight: do not cache the response
    std::vector<ReaderId> first;  // readers that arrived before it was sent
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
  // Counts an invalidation and its acknowledgement once for each region that it affects.
  void count_invalidation(const Invalidation& invalidation, uint32_t lease);

  const NodeId self_;
  std::unordered_map<LineId, Line> lines_;
  std::map<uint32_t, Region> regions_;
  std::vector<Lease> leases_;
  std::vector<Scope> scopes_;
  std::map<std::pair<uint32_t, GroupId>, uint32_t> scope_places_;  // by lease and group
  uint64_t next_scope_ = 1;
  std::map<RequestId, Request> requests_;
  std::unordered_map<LineId, RequestId> current_;  // the request that later readers may join
  RequestId next_request_ = 1;
};

}  // namespace quorate::coherence
