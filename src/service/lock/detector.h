// SPDX-License-Identifier: Apache-2.0
// DeadlockDetector: finds deadlocks that span several lock domains, whether in one Raft group or in
// several. It resolves each deadlock by aborting one wait (a blocked lock request). A ticket is the
// sequence number of a request, and a DeadlockGraph is a partial copy of the wait-for graph.
//
// Each node runs one detector for the groups that it leads. Within a domain, a wait that would
// close a cycle is rejected immediately (wait_graph.h). A cycle across domains cannot be seen when
// the wait begins. So a wait that has lasted for some time starts a search, which follows the
// wait-for edges from group to group (edge chasing, as in Chandy, Misra and Haas). Waits that are
// due at the same time share one search:
//
//   ask      query all groups for the waits of the blocking owners; repeat until no new owner
//            appears                                                                (first graph)
//   decide   compute the owners that can never continue; if there are none, stop
//   confirm  query all groups again for the stuck owners; keep only the waits that have not
//            changed                                                                (second graph)
//   resolve  abort the youngest wait of each cycle, if it still has the same ticket
//
// There are no false positives. A wait that is read twice with the same ticket existed for the
// whole time between the reads. So at some instant between the two passes, all confirmed waits
// existed together and blocked each other, which is a deadlock. Only an outside event (a timeout,
// cancel, lease expiry or forced release) can end the deadlock. In that case the victim may be
// aborted needlessly, up to one round trip later.
//
// No deadlock is missed. The wait that closes a cycle starts a search, and by then all other waits
// of the cycle exist. A search that fails is repeated. A search can also be misled if a wait on its
// path ends while the remaining waits still form a cycle. So whenever a wait ends, the other waits
// of its group are searched again.
//
// A search works with an incomplete graph if a group does not respond, if there are too many owners
// or edges, or if time runs out. Owners that were not read are assumed not to be deadlocked (see
// DeadlockGraph), so every reported deadlock is real. A lock with thousands of waiters thus does
// not prevent the detection of other cycles. If a group is unusually slow, for example because it
// has no leader, all searches skip it until its pending query returns, and are then repeated.
//
// The detector reads and proposes through the Proposer and has no clock of its own. It requests a
// poll when a wait begins or ends, when a wait is due for a search, and while a search is running.
// It runs on a single event loop. The Proposer must outlive it.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/lifetime.h"
#include "base/time.h"
#include "service/lock/answers.h"
#include "service/lock/state.h"
#include "state/proposer.h"
#include "verb/form.h"
#include "verb/polled.h"

namespace quorate::service::lock {

// DeadlockGraph: a partial copy of the wait-for graph, collected from several domains and groups,
// from which the deadlocked owners are computed. It performs no I/O.
//
// The algorithm is that of wait_graph.h, extended to several domains. Owners with the same name in
// different domains count as one client. An owner is "free" if it does not wait, or if all its
// requests can be granted once the free owners have released their locks. All other owners are
// "stuck". An owner that is missing from the copy counts as free, so an incomplete graph never
// yields a false deadlock.

// One blocked lock request and the owners that block it, as read from a group. Unlike the response
// (WaitEdges), it owns its strings.
struct BlockedRequest {
  struct Blocker {
    std::string owner;
    uint64_t permits = 0;
    bool operator==(const Blocker&) const = default;
  };
  struct Item {
    std::string name;
    uint64_t permits = 0;
    uint64_t limit = 0;
    std::vector<Blocker> blockers;
    bool operator==(const Item&) const = default;
  };
  GroupId group = {};
  DomainId domain = {};
  std::string owner;
  Ticket ticket = {};
  Stamp since = {};
  std::vector<Item> items;
  bool operator==(const BlockedRequest&) const = default;
};

[[nodiscard]] BlockedRequest to_blocked_request(GroupId group, const WaitEdges& edges);

class DeadlockGraph {
 public:
  // One edge of a cycle: `wait` is blocked on the lock named `item`. The owner of the next link
  // holds that lock, or is ahead in its queue.
  struct CycleEdge {
    const BlockedRequest* wait = nullptr;
    std::string_view lock_name = {};
  };

  // Adds a wait. It replaces any earlier wait of the same owner in the same domain.
  void add(BlockedRequest wait);
  void remove(const BlockedRequest& wait);
  // Returns the names of all owners that block one of the waits, including removed waits.
  [[nodiscard]] const std::set<std::string>& blockers() const { return blockers_; }
  // Chooses at most `max` of the owners in `names` for the deadlock search to follow. An owner is
  // preferred if it blocks a request that has few other blockers. So one lock with thousands of
  // holders cannot use up the whole limit.
  [[nodiscard]] std::set<std::string> select_blockers(const std::set<std::string>& names,
                                                      size_t max) const;
  [[nodiscard]] size_t edge_count() const { return edges_; }

  // Returns the deadlocked owners, including those that only wait for a deadlocked owner.
  [[nodiscard]] std::set<std::string> deadlocked_owners() const;
  // Returns the shortest cycle through the owner, in which each wait is blocked by the next. The
  // result is empty if the owner is not in a cycle, even if it waits for an owner that is.
  [[nodiscard]] std::vector<CycleEdge> cycle_through(std::string_view owner,
                                                     const std::set<std::string>& deadlocked) const;
  // Returns the intersection of the two graphs: the waits that are identical in both.
  [[nodiscard]] DeadlockGraph intersect(const DeadlockGraph& other) const;

 private:
  using Key = std::pair<std::string, DomainId>;
  // Returns the edges from `owner` to the owners in `deadlocked` that block it.
  [[nodiscard]] std::vector<std::pair<std::string_view, CycleEdge>> blocking_edges_of(
      std::string_view owner, const std::set<std::string>& deadlocked) const;

  std::map<Key, BlockedRequest> waits_;
  std::set<std::string> blockers_;
  size_t edges_ = 0;
};

// Returns the wait to abort: the one in the cycle that began last, by its log timestamp.
[[nodiscard]] const BlockedRequest& victim_of(const std::vector<DeadlockGraph::CycleEdge>& cycle);
// Formats a cycle as "a waits for x of b, b waits for y of a", where a and b are owners, and x and
// y are locks. If the cycle spans several domains, each lock is followed by its domain.
[[nodiscard]] std::string format_cycle(const std::vector<DeadlockGraph::CycleEdge>& cycle);

class DeadlockDetector final : public BackgroundTask, private AppliedListener {
 public:
  struct Options {
    // How long a lock request waits before it is first checked for a deadlock.
    Duration first_check_delay = Duration::millis(20);
    // The interval between further deadlock checks while the request still waits.
    Duration recheck_interval = Duration::millis(500);
    // If there are many waits, the interval is this long for each of them, to bound the idle work.
    Duration recheck_interval_per_wait = Duration::millis(5);
    // When any wait in a group ends, the group's remaining waits are rechecked within this time.
    Duration quick_recheck_delay = Duration::millis(40);
    // A deadlock search asks each Raft group for its blocked requests. This is the timeout of one
    // such query.
    Duration query_timeout = Duration::millis(250);
    // A safety margin for slow groups. A deadlock search skips a group that has not responded
    // within `slow_group_margin` + max(2 * the group's last response time,
    // query_latency_allowance()).
    Duration slow_group_margin = Duration::millis(25);
    // After this time, a search stops following edges, and looks for deadlocks in the part of the
    // graph that it has read.
    Duration expand_timeout = Duration::millis(400);
    // After this time, a deadlock search is abandoned.
    Duration search_timeout = Duration::seconds(1);
  };
  struct SearchCounters {
    static constexpr Rule kSearches = {
        .text = "Searches for deadlocks that span several lock domains.",
        .metric = "probes",
        .is_counter = true};
    static constexpr Rule kIncompleteSearches = {
        .text = "Incomplete searches: a group did not respond, or a size limit was reached.",
        .metric = "probes_given_up",
        .is_counter = true};

    uint64_t searches = 0;
    uint64_t cycles_found = 0;  // confirmed cycles
    uint64_t resolved = 0;      // confirmed cycles that this detector was the first to resolve
    uint64_t unconfirmed = 0;   // searches in which the second pass confirmed no cycle
    // Incomplete searches: a group did not respond, or a limit was reached.
    uint64_t incomplete_searches = 0;
    static void fields(auto& self, auto& io) {
      io("searches", self.searches, kSearches);
      io("given_up", self.incomplete_searches, kIncompleteSearches);
    }
  };

  DeadlockDetector(Proposer& proposer, const Options& options);
  explicit DeadlockDetector(Proposer& proposer) : DeadlockDetector(proposer, Options{}) {}
  ~DeadlockDetector() override;
  DeadlockDetector(const DeadlockDetector&) = delete;
  DeadlockDetector& operator=(const DeadlockDetector&) = delete;

  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override;
  void set_wake_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  void report(FieldSink& sink) const override { AnyAnswerRef(counts_).print(sink); }
  [[nodiscard]] const SearchCounters& counts() const { return counts_; }

 private:
  // The schedule of deadlock searches for one group that this node leads. `unchecked` lists the
  // blocked requests (waits) that have not been checked for a deadlock yet, and `checked` lists the
  // others. Each entry has the time of the next search and the id (ticket) of the wait.
  struct SearchSchedule {
    Ticket last_ticket = {};
    Instant read_at = {};
    uint64_t wake_count = 0;  // State::wake_count(), as of the last poll
    std::deque<std::pair<Instant, Ticket>> unchecked;
    std::deque<std::pair<Instant, Ticket>> checked;  // already searched at least once
    std::vector<Ticket> recheck_now;                 // waits to search again at the next poll
  };
  struct SearchOrigin {
    GroupId group = {};
    Ticket ticket = {};
    std::string owner;
  };
  // Tracks how fast a group responds, so that searches can skip a group that is unusually slow.
  struct GroupLatency {
    Instant queried_at = {};
    Duration last_latency = {};  // duration of the last query
    bool is_skipped = false;     // skipped until the pending query returns
  };
  enum class SearchPhase : uint8_t { kExplore, kConfirm };
  struct DeadlockSearch {
    uint64_t id = 0;
    Instant expand_deadline = {};
    Instant abort_deadline = {};
    SearchPhase phase = SearchPhase::kExplore;
    std::vector<SearchOrigin> origins;  // the waits that started this search
    std::set<std::string> queried_owners;
    DeadlockGraph first_pass;
    DeadlockGraph second_pass;
    std::set<GroupId> skipped_groups;  // groups that this search no longer queries
    std::set<GroupId> pending_groups;  // groups that have not responded in this round
    size_t edges = 0;                  // edges received in this pass
    size_t rounds = 0;                 // query rounds since the last poll; see kRoundsPerPollMax
    // The deadline `expand_deadline` has passed: follow no more edges.
    bool is_past_expand_deadline = false;
    bool is_incomplete = false;  // a group was skipped or a limit was reached
  };

  // The allowance for network latency in one query: one round trip to the leader, one for the
  // leader to confirm its leadership with a quorum, and one for jitter.
  [[nodiscard]] Duration query_latency_allowance() const { return proposer_.round_trip() * 3; }
  void on_applied(GroupId group, const state::GroupChanges&) override;
  void request_poll();
  void update_schedule(GroupId group, const State& state, Instant now);
  void collect_due_waits(GroupId group, const State& state, Instant now, DeadlockSearch& search);
  void start_search(std::unique_ptr<DeadlockSearch> search);
  void expand_search();
  void query_groups(const std::set<std::string>& names);
  void mark_incomplete();
  static void recheck_by(SearchSchedule& schedule, Instant latest);
  // Records the response of a group. Returns true if the current search was waiting for it.
  [[nodiscard]] bool record_response(uint64_t search_id, GroupId group, bool is_answered);
  void skip_slow_groups();
  void on_answer(uint64_t search_id, GroupId group, const Status& status, std::string_view bytes);
  void add_graph(GroupId group, const WaitGraphPage& graph);
  void end_round();
  void confirm(const std::set<std::string>& deadlocked);
  void resolve();
  void abort_victim(const std::vector<DeadlockGraph::CycleEdge>& cycle, const SearchOrigin& origin);
  // Makes the next poll check the blocked request `origin` for a deadlock again, if it still waits.
  void search_again(const SearchOrigin& origin);

  Proposer& proposer_;
  const Options options_;
  UniqueFunction<void()> wake_;
  Instant now_ = {};  // time of the last poll
  std::map<GroupId, SearchSchedule> schedules_;
  std::map<GroupId, GroupLatency> latencies_;
  std::unique_ptr<DeadlockSearch> search_;
  uint64_t last_search_id_ = 0;
  Instant next_search_at_ = {};   // no search begins before this time
  size_t queries_in_flight_ = 0;  // queries in flight
  bool has_changes_ = false;      // a wait has begun or ended since the last poll
  SearchCounters counts_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::lock
