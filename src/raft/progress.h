// SPDX-License-Identifier: Apache-2.0
// Progress: the leader's replication state for one follower. This file also has the queue of reads
// that wait for a quorum to confirm the leader (ReadIndex).
//
//            answer                    refused, link down
//   probe ----------> replicate  --------------------------> probe
//     |                   |
//     +---- entries are compacted away ----> snapshot ---- installed, failed ----> probe
//
//   probe      one append at a time, until the leader finds where the logs match; a repeated
//              probe carries no entries
//   replicate  a pipeline: `next` runs ahead of what is acknowledged, within a window
//   snapshot   one chunk at a time; no appends
//
// Invariants: match < next. The window of unacknowledged appends (Inflight) is empty unless the
// state is `replicate`.
#pragma once

#include <cstdint>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "raft/small_vector.h"
#include "raft/types.h"

namespace quorate::raft {

enum class ProgressState : uint8_t { kProbe, kReplicate, kSnapshot };

// The unacknowledged appends to one follower, oldest first. An acknowledgement frees all appends up
// to its index, because responses may be lost or merged.
class Inflight {
 public:
  void add(Index last, size_t bytes);
  void free_through(Index index);
  void clear();
  [[nodiscard]] bool full(const Options& options) const;
  [[nodiscard]] size_t messages() const { return sent_.size() - head_; }
  [[nodiscard]] size_t bytes() const { return bytes_; }

 private:
  struct SentAppend {
    Index last;
    size_t bytes;
  };
  SmallVector<SentAppend, 2> sent_;  // a queue that starts at head_
  size_t head_ = 0;
  size_t bytes_ = 0;
};

struct Progress {
  NodeId node;
  // True if the follower may be unable to vote; see Node::is_vote_unreliable().
  bool vote_unreliable = true;
  // True if the follower's latest report says that it may have lost entries. Such a follower does
  // not count towards any quorum.
  bool suspect = false;
  ProgressState state = ProgressState::kProbe;
  bool is_paused = false;       // a probe or chunk is in flight, or the chunk is being read
  bool is_reading_log = false;  // entries for this follower are being read from disk
  bool is_voter = false;        // a voter in the newest configuration
  Index match;                  // the last entry known to be durable on the follower
  Index next;                   // the next entry to send
  Index commit_sent;            // the newest commit index sent
  Instant last_contact;         // time of the last response in this term
  uint64_t acked_round = 0;     // the newest heartbeat round that the follower has answered
  Inflight inflight;
  Index applied;                  // the applied index that the follower last reported
  Index match_at_last_heartbeat;  // `match` at the last heartbeat response, to detect stalls
  int priority = 0;
  // The index of the snapshot being sent. Zero until its first chunk has been read.
  Index snapshot_index;
  uint64_t snapshot_offset = 0;
  Instant chunk_sent_at = Instant::never();  // when the current snapshot chunk was first sent
  Duration chunk_timeout;                    // the chunk is resent after this time
  uint8_t chunk_doublings = 0;               // how often the initial chunk size has been doubled

  // Records that the follower has all entries through `index`. Returns true if `match` advanced.
  bool acknowledge(Index index);
  // Records that the follower rejected an append whose prevLogIndex was `previous`. `hint` is the
  // last index where the logs may match. Returns false if the rejection is stale.
  bool on_rejected(Index previous, Index hint);
  // Records that the follower has lost acknowledged entries after `index`.
  void on_entries_lost(Index index);
  void become_probe();
  void become_replicate();
  void become_snapshot();
  // Records that an append with the entries through `last` was sent to the follower.
  void on_append_sent(Index last, size_t bytes);
  [[nodiscard]] bool may_append(const Options& options) const;
};

// ReadIndex: a read waits until a heartbeat round confirms that this node is still the leader.
//
// Each read records the commit index when it arrives. It may be served at that index once a quorum
// has answered heartbeats that were sent after its arrival. If another leader had been elected
// before the read arrived, no quorum would have accepted these heartbeats.
//
// A round is one broadcast of heartbeats. Its number is its start time in nanoseconds. Responses
// echo the number, so the leader can count its lease from the start of the round. If two rounds
// start at the same instant, the second number is increased to keep it unique.
// `max_round_skew_nanos_` is the largest such increase so far; sent_at() subtracts it, so that a
// lease never starts too late.
//
// The caller identifies each read by a number, its `context`. A retry with the same number replaces
// the earlier read and records the current commit index, so that it cannot return stale data.

class HeartbeatRounds {
 public:
  // Begins a round of heartbeats and returns its number, which exceeds all earlier numbers.
  uint64_t begin(Instant now);
  [[nodiscard]] uint64_t newest() const { return newest_; }
  // The earliest instant at which messages of this round may have been sent.
  [[nodiscard]] Instant sent_at(uint64_t round) const;

 private:
  uint64_t newest_ = 0;
  uint64_t max_round_skew_nanos_ = 0;
};

struct PendingRead {
  uint64_t context = 0;
  NodeId from;  // the follower that asked for the read index; zero for a read on the leader
  Index index;
  uint64_t round = 0;  // the heartbeat round that will confirm the read; zero until it begins
};

// The reads that wait for a round of heartbeats to confirm this leader (ReadIndex). They are kept
// in order of arrival, which is also the order of their indexes and rounds.
class ReadQueue {
 public:
  // Returns false if the queue is full.
  [[nodiscard]] bool add(uint64_t context, NodeId from, Index index);
  // Drops this node's own read with the id `context`, because that read is being retried.
  void cancel(uint64_t context);
  // Called when the heartbeats of `round` are sent. All reads that have no round yet now wait for a
  // quorum to answer these heartbeats.
  void assign_round(uint64_t round);
  // Removes and returns the reads that may be served now that a quorum has answered the heartbeats
  // of `round`.
  [[nodiscard]] std::vector<PendingRead> take_confirmed(uint64_t round);
  [[nodiscard]] std::vector<PendingRead> take_all();
  [[nodiscard]] bool needs_heartbeat_round() const { return reads_without_round_ > 0; }
  [[nodiscard]] bool empty() const { return reads_.empty(); }
  [[nodiscard]] size_t size() const { return reads_.size(); }

 private:
  std::vector<PendingRead> reads_;
  // The number of reads at the end of reads_ that have no round yet.
  size_t reads_without_round_ = 0;
};

}  // namespace quorate::raft
