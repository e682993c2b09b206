// SPDX-License-Identifier: Apache-2.0
// Reads: queries of one group that wait for the right to be answered.
//
// A linearizable read needs two things in this order: a read point (an index that covers every
// write answered before the read began, from the leader's lease, from a round of a quorum, or from
// the leader on behalf of a follower), and the machine applied through it. One round serves every
// read that was waiting when the round began; reads that come later wait for the next one, since a
// point fetched before a read began may be too old for it. Rounds that take long overlap.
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
  NodeId keeper = {};  // of a fetch: the node that may keep the answer
};

// The newest point that this replica knows how to prove: what was applied through `index` at any
// time after `asked` is no staler than now - asked.
struct Freshness {
  Instant asked;
  Index index;
};

class Reads {
 public:
  // Within a data center a round ends sooner, and the next one takes all reads that came meanwhile.
  static constexpr Duration kOverlapAfter = Duration::millis(10);

  void add(WaitingRead read) { waiting_.push_back(std::move(read)); }
  [[nodiscard]] size_t pending() const;

  // A read was served whose bound the freshness will soon exceed. True if a round is to renew it.
  [[nodiscard]] bool renew_freshness(Duration bound, Instant now);

  // If true, begin_round() gives the context to ask with.
  [[nodiscard]] bool wants_round(Instant now) const {
    return (!waiting_.empty() || renews_) && (rounds_.empty() || now - begun_ >= kOverlapAfter);
  }
  [[nodiscard]] uint64_t begin_round(Instant now);
  // The round could not be asked for or was refused: its reads wait again.
  void round_failed(uint64_t context);
  void round_granted(uint64_t context, Index index);
  // A round that gets no answer is given up, so that a lost message does not hang reads for ever.
  void expire_round(Instant now, Duration timeout);

  // Reads wait for their point to be applied.
  [[nodiscard]] bool has_granted() const { return !granted_.empty(); }
  // Reads whose point is applied.
  [[nodiscard]] std::vector<WaitingRead> take_served(Index applied);
  // It could be served now, and will be with the next ones that are.
  void serve_later(WaitingRead read, Index applied);
  // The last ones that were taken, for the next time.
  void put_back(std::vector<WaitingRead> reads, Index applied);
  // Reads that came before `then` and have no point yet.
  [[nodiscard]] std::vector<WaitingRead> take_pointless(Instant then);
  // Reads that have waited past their deadline.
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
  std::vector<Round> rounds_;  // under way, the oldest first
  uint64_t last_round_ = 0;
  Instant begun_;  // the last round
  bool renews_ = false;
  std::vector<Granted> granted_;
  Freshness proven_;  // newest granted point
};

}  // namespace quorate::node
