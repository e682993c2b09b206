// SPDX-License-Identifier: Apache-2.0
// ReadPath: decides whether a replica may serve a read now, and otherwise obtains a read index for
// it from Raft (read_index_queue.h). One such ReadIndex request, shared by all waiting reads, is
// called a "round". The consistency level determines when a read is served:
//
//   linearizable   at once under the leader's lease, otherwise after a round
//   follower       after the leader has sent its commit index
//   bounded        at once if the last read index is fresh enough, otherwise after a round
//   eventual       at once, even while a log entry is only partly applied
//
// A linearizable read reports that a key has expired only once the log has reached the expiry time.
// So no write in flight, and no leader with a slower clock, can bring the key back.
//
// Reads are served in the order of their arrival. Only a lasting backlog is sorted by fair
// queueing, so that one user with thousands of slow reads cannot make the others time out.
//
// A link to a peer drops what does not fit into its send queue. So a forwarded read is held while
// many responses to its user wait there (response_windows.h).
#pragma once

#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "node/serving/cache_gate.h"
#include "node/serving/fair_queue.h"
#include "node/serving/read_index_queue.h"
#include "node/serving/response_windows.h"
#include "node/serving/timeouts.h"
#include "node/serving/upcalls.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"

namespace quorate::node {

class ReadPath {
 public:
  // The other components of the same Group.
  struct Dependencies {
    GroupSchedulerHandle& scheduler;
    GroupLog& log;
    const GroupState& state;
    CacheFillGate& gate;
    uint64_t last_round = 0;  // see ReadIndexQueue
  };

  ReadPath(Context& context, RequestRerouter& rerouter, const Dependencies& deps)
      : context_(context),
        rerouter_(rerouter),
        scheduler_(deps.scheduler),
        log_(deps.log),
        state_(deps.state),
        gate_(deps.gate),
        reads_(deps.last_round) {}

  // Gives direct access to the state machine if `mode` allows a local read right now. Otherwise the
  // result is empty.
  [[nodiscard]] state::LocalReadView local_read_view(state::ServiceId service,
                                                     state::ReadMode mode);
  // Serves the read at once if `mode` allows that, and otherwise queues it.
  void add(WaitingRead read, state::ReadMode mode);
  // Queues the read until Raft answers the next ReadIndex request. Unlike add(), this never serves
  // the read at once.
  void queue_for_read_index(WaitingRead read);

  void request_read_index(Instant turn_started_at);
  void on_read_index(const raft::ReadIndexResult& result);
  // Serves the reads whose read index has been applied. Returns true if it stopped early because
  // its time budget (kReadTimeBudget) ran out.
  [[nodiscard]] bool serve_granted();
  // Retries read index requests that got no response, and fails reads whose deadline has passed.
  void tick(Instant now);
  [[nodiscard]] std::vector<WaitingRead> take_all() { return reads_.take_all(); }
  // Like take_all(), for reads that will be forwarded to another node by
  // RequestRerouter::forward_read(). Their responses are marked as not cacheable.
  [[nodiscard]] std::vector<WaitingRead> take_all_to_forward();

  // Returns the number of linearizable reads since the last call.
  [[nodiscard]] uint64_t take_read_count() { return std::exchange(read_count_, 0); }

  [[nodiscard]] size_t pending() const { return reads_.pending(); }
  [[nodiscard]] bool has_granted() const { return reads_.has_granted(); }
  // The time that each flow has taken while there was a backlog.
  [[nodiscard]] const TimePerUser& backlog_times() const { return backlog_times_; }

 private:
  // Exists while each call of serve_granted() runs out of time, or holds reads.
  struct Backlog {
    Instant sort_at;
    FairQueue fair_queue = {};
  };

  void sort_backlog(std::vector<WaitingRead>& reads);
  // Returns an upper bound on how stale the local state is. Returns nothing if `mode` does not
  // allow a local read right now; the read then needs a read index first.
  [[nodiscard]] std::optional<Duration> staleness_for(state::ReadMode mode, Instant now) const;
  [[nodiscard]] bool is_response_window_full(const WaitingRead& read) const;
  void serve(WaitingRead& read);
  void wait_for_expiry(WaitingRead read, Stamp time);

  Context& context_;
  RequestRerouter& rerouter_;
  GroupSchedulerHandle& scheduler_;
  GroupLog& log_;
  const GroupState& state_;
  CacheFillGate& gate_;
  uint64_t read_count_ = 0;
  ReadIndexQueue reads_;
  std::unique_ptr<Backlog> backlog_;
  TimePerUser backlog_times_;
  ResponseWindows response_windows_{ResponseWindows::kGroupWindowBytes};
  // New forwarded reads must queue up, or they would starve the held ones.
  bool has_held_reads_ = false;
};

}  // namespace quorate::node
