// SPDX-License-Identifier: Apache-2.0
// Reads: the queries of one group that wait for a read index (Raft's ReadIndex protocol).
//
// A linearizable read first needs a read index, which covers every write that completed before the
// read began. It comes from the leader's lease, from a quorum round, or, on a follower, from the
// leader. The read is served once that index is applied. One round serves all reads that were
// waiting when it began. Later reads wait for the next round, because an index obtained before they
// began may be too old. Slow rounds overlap.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "state/proposer.h"

namespace quorate::node {

struct WaitingRead {
  state::ServiceId service = {};
  std::string body;
  state::Done done;
  Instant begun;
  Instant deadline;
  NodeId keeper = {};  // for a fetch: the node that may cache the response
};

// A bound on a replica's staleness: once `index` is applied, its state is at most now - asked old.
struct Freshness {
  Instant asked;
  Index index;
};

class Reads {
 public:
  // A new round may overlap one that has been running this long. Within a data centre rounds finish
  // sooner, and the next one batches all reads that arrived meanwhile.
  static constexpr Duration kOverlapAfter = Duration::millis(10);

  void add(WaitingRead read) { waiting_.push_back(std::move(read)); }
  [[nodiscard]] size_t pending() const;

  // Called when the staleness approaches a reader's `bound`. Returns true if a round is wanted.
  [[nodiscard]] bool renew_freshness(Duration bound, Instant now);

  // If true, call begin_round() and pass its result to Raft as the read context.
  [[nodiscard]] bool wants_round(Instant now) const {
    return (!waiting_.empty() || renews_) && (rounds_.empty() || now - begun_ >= kOverlapAfter);
  }
  [[nodiscard]] uint64_t begin_round(Instant now);
  // The round could not be started or was rejected. Its reads wait for a later one.
  void round_failed(uint64_t context);
  void round_granted(uint64_t context, Index index);
  // Abandons rounds older than `timeout`, so that a lost message does not block reads forever.
  void expire_round(Instant now, Duration timeout);

  // True if reads have a read index and wait to be served.
  [[nodiscard]] bool has_granted() const { return !granted_.empty(); }
  // Removes and returns the reads whose read index is applied.
  [[nodiscard]] std::vector<WaitingRead> take_served(Index applied);
  // Queues a read that needs no round for the next take_served().
  void serve_later(WaitingRead read, Index applied);
  // Returns reads from take_served() that were not served in this turn.
  void put_back(std::vector<WaitingRead> reads, Index applied);
  // Removes and returns the reads that began before `then` and have no read index yet.
  [[nodiscard]] std::vector<WaitingRead> take_pointless(Instant then);
  // Removes and returns the reads whose deadline has passed.
  [[nodiscard]] std::vector<WaitingRead> take_late(Instant now);
  [[nodiscard]] std::vector<WaitingRead> take_all();

  [[nodiscard]] std::optional<Freshness> freshness(Index applied) const;

 private:
  struct Granted {
    Index index;
    std::vector<WaitingRead> reads;
  };
  struct Round {
    uint64_t context;
    Instant begun;
    std::vector<WaitingRead> reads;
  };

  std::vector<WaitingRead> waiting_;
  std::vector<Round> rounds_;  // in flight, oldest first
  uint64_t last_round_ = 0;
  Instant begun_;  // start of the latest round
  bool renews_ = false;
  std::vector<Granted> granted_;
  Freshness proven_;  // from the newest granted round
};

}  // namespace quorate::node
