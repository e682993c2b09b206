// SPDX-License-Identifier: Apache-2.0
// ReadIndexQueue: the queries of one group that wait for a read index (Raft's ReadIndex protocol).
//
// A linearizable read first needs a read index, which covers every write that completed before the
// read began. It comes from the leader's lease, from a quorum's confirmation, or, on a follower,
// from the leader. The read is served once that index is applied. One request for a read index (a
// "round") serves all reads that were waiting when it began. Later reads wait for the next round,
// because an index obtained before they began may be too old. If a round is slow, the next one
// starts before it has finished.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "state/machine.h"
#include "state/proposer.h"

namespace quorate::node {

struct WaitingRead {
  state::ServiceId service = {};
  std::string body;
  state::Done done;
  Instant started_at;
  Instant deadline;
  NodeId caching_node = {};  // the node that wants to cache the response; zero if there is none
  NodeId origin_node = {};   // see ForwardedRequest::origin_node
  uint32_t user = 0;         // see Query::user_hash
  std::optional<uint32_t> flow = {};  // `user` or Options::flow_of_query; only set in a backlog
  bool accepts_stale = false;
  // The group's time at the first attempt, if the read has waited for the log to reach an expiry.
  std::optional<Stamp> first_time = {};
  state::ColdReadProgress cold_reads = {};
};

// A bound on a replica's staleness. `index` is a read index that was requested at the time
// `requested_at`. Once the replica has applied that index, its state is at most (now - asked) out
// of date.
struct StalenessBound {
  Instant requested_at;
  Index index;
};

class ReadIndexQueue {
 public:
  // While a read index request is in flight, the next request is delayed by up to this long, so
  // that it covers more reads. Within a data center, responses arrive sooner than this, so requests
  // do not overlap.
  static constexpr Duration kNextRoundDelayMax = Duration::millis(10);

  // The contexts of the read index requests are numbered from `last_round` + 1.
  explicit ReadIndexQueue(uint64_t last_round = 0) : last_round_(last_round) {}

  void add(WaitingRead read);
  [[nodiscard]] size_t pending() const;

  // A bounded-staleness read is served at once if the replica has a recent enough read index. This
  // function schedules a background request for a new index, so that the staleness stays below
  // `bound`. Such requests are rate-limited. Returns true if a request is due.
  [[nodiscard]] bool request_refresh(Duration bound, Instant now);

  // Returns true if a read index should be requested now. The caller then calls begin_round() and
  // passes its result to Raft as the read context.
  [[nodiscard]] bool wants_round(Instant now) const {
    return (!waiting_.empty() || refresh_requested_) &&
           (rounds_.empty() || now - last_round_started_at_ >= kNextRoundDelayMax);
  }
  [[nodiscard]] uint64_t begin_round(Instant now);
  // Called if Raft could not provide a read index. `context` is the number that begin_round() gave
  // the request. The affected reads wait for a later request.
  void on_round_failed(uint64_t context);
  void on_round_granted(uint64_t context, Index index);
  // Abandons the read index requests that are older than `timeout`, so that a lost message does not
  // block reads for ever.
  void expire_round(Instant now, Duration timeout);

  // True if any read has received its read index but has not been served yet.
  [[nodiscard]] bool has_granted() const { return !granted_.empty(); }
  // Removes and returns the reads whose read index is applied.
  [[nodiscard]] std::vector<WaitingRead> take_servable(Index applied);
  // Queues a read that needs no read index, to be served once the entry `index` is applied.
  void serve_later(WaitingRead read, Index index);
  // Puts back reads that take_servable() has returned but that the caller had no time to serve.
  void requeue(std::vector<WaitingRead> reads, Index applied);
  // Removes and returns the reads that began before `cutoff` and still have no read index. A
  // follower uses this to find the reads that have waited too long, and forwards them.
  [[nodiscard]] std::vector<WaitingRead> take_stalled(Instant cutoff);
  // Removes and returns the reads whose deadline has passed.
  [[nodiscard]] std::vector<WaitingRead> take_expired(Instant now);
  [[nodiscard]] std::vector<WaitingRead> take_all();

  [[nodiscard]] std::optional<StalenessBound> staleness_bound(Index applied) const;

 private:
  struct ConfirmedReads {
    Index index;
    std::vector<WaitingRead> reads;
  };
  struct ReadIndexRound {
    uint64_t context;
    Instant started_at;
    std::vector<WaitingRead> reads;
  };

  std::vector<WaitingRead> waiting_;
  std::vector<ReadIndexRound> rounds_;  // the read index requests in flight, oldest first
  uint64_t last_round_;
  Instant last_round_started_at_;  // when the latest read index request began
  bool refresh_requested_ = false;
  std::vector<ConfirmedReads> granted_;
  // The newest read index that was obtained, and when it was requested.
  StalenessBound latest_bound_;
};

}  // namespace quorate::node
