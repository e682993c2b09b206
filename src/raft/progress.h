// SPDX-License-Identifier: Apache-2.0
// Progress: what the leader knows of one follower, and what it may send next.
//
//            answer                    refused, link down
//   probe ----------> replicate  --------------------------> probe
//     |                   |
//     +---- entries are compacted away ----> snapshot ---- installed, failed ----> probe
//
//   probe      one append at a time, until the follower agrees where the logs part; repeated
//              without its entries
//   replicate  a pipeline: `next` runs ahead of what is acknowledged, within a window
//   snapshot   one chunk at a time; no appends
//
// Invariants: match < next; the window is empty outside replicate.
#pragma once

#include <cstdint>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "raft/few.h"
#include "raft/types.h"

namespace quorate::raft {

enum class Flow : uint8_t { kProbe, kReplicate, kSnapshot };

// The appends on their way to one follower, by their last index and bytes, oldest first. An answer
// for an index frees everything up to it: answers may be lost or merged.
class Inflight {
 public:
  void add(Index last, size_t bytes);
  void free_through(Index index);
  void clear();
  [[nodiscard]] bool full(const Options& options) const;
  [[nodiscard]] size_t messages() const { return sent_.size() - head_; }
  [[nodiscard]] size_t bytes() const { return bytes_; }

 private:
  struct Sent {
    Index last;
    size_t bytes;
  };
  Few<Sent, 2> sent_;  // from head_ on: a queue in a vector
  size_t head_ = 0;
  size_t bytes_ = 0;
};

struct Progress {
  NodeId node;
  bool doubted = true;   // its vote cannot be counted on, see Node::doubted()
  bool suspect = false;  // as its last answer said: it counts in no quorum
  Flow flow = Flow::kProbe;
  bool waiting = false;  // a probe or a chunk is on its way, or the owner reads for us
  bool reading = false;  // the owner reads entries from the log
  bool votes = false;    // in the newest configuration
  Index match;           // durable there, as far as we know
  Index next;            // the next entry to send
  Index commit_sent;     // the newest commit index that it was told
  Instant heard;         // of its last word in this term
  uint64_t round = 0;    // the newest round that it answered
  Inflight inflight;
  Index applied;          // as the follower last said
  Index heartbeat_match;  // match at the last heartbeat answer: standing still means trouble
  int priority = 0;
  Index snapshot_index;  // zero: not yet chosen by the owner
  uint64_t snapshot_offset = 0;
  Instant chunk_at = Instant::never();  // when the chunk on its way was first sent
  Duration chunk_timeout;               // after it, the chunk is sent again
  uint8_t chunk_doublings = 0;          // of Options::snapshot_chunk_bytes

  // The follower has everything through `index`. True if that is news.
  bool acknowledge(Index index);
  // The follower refused an append after `previous`; `hint` is where our logs may still agree.
  // False if that answers something that no longer matters.
  bool refuse(Index previous, Index hint);
  // The follower says that it holds less than it acknowledged: it no longer counts.
  void lose_after(Index index);
  void become_probe();
  void become_replicate();
  void become_snapshot();
  // An append of entries through `last` was sent.
  void sent(Index last, size_t bytes);
  [[nodiscard]] bool may_append(const Options& options) const;
};

// Reads that wait for a proof that the leader still leads (ReadIndex), and the rounds that give it.
//
// A round is a heartbeat to everybody. A read that arrived before the round began may be served at
// the commit index of its arrival as soon as a quorum has answered that round or a later one: had
// another leader been elected before the read arrived, a quorum would have refused.
//
// A round's number is the instant at which it began, in nanoseconds, pushed forward when two begin
// in the same instant. So an answer says by itself when its round was sent, on this node's clock,
// which is where the lease begins; `ahead` is the furthest that a number was ever pushed, and the
// lease is shortened by it.
//
// A read is never joined with an earlier one: asked again under the same context it is a new read
// with a new index, and the earlier one is dropped, so that a retry cannot be given what was
// current before it.

class Rounds {
 public:
  // Returns the number of a new round, larger than all before.
  uint64_t begin(Instant now);
  [[nodiscard]] uint64_t newest() const { return newest_; }
  // The earliest instant at which messages of this round may have been sent.
  [[nodiscard]] Instant sent_at(uint64_t round) const;

 private:
  uint64_t newest_ = 0;
  uint64_t ahead_ = 0;
};

struct PendingRead {
  uint64_t context = 0;
  NodeId from;  // zero: asked here
  Index index;
  uint64_t round = 0;  // zero: waits for the next round to begin
};

// In order of arrival, which is the order of indexes and rounds.
class ReadQueue {
 public:
  // False if there are too many.
  [[nodiscard]] bool add(uint64_t context, NodeId from, Index index);
  // A read asked here is asked again: the earlier asking is void.
  void forget(uint64_t context);
  // Reads that wait for a round wait for this one.
  void assign(uint64_t round);
  // Takes out those whose round, or a later one, a quorum has answered.
  [[nodiscard]] std::vector<PendingRead> confirmed(uint64_t round);
  [[nodiscard]] std::vector<PendingRead> take_all();
  [[nodiscard]] bool wants_round() const { return unassigned_ > 0; }
  [[nodiscard]] bool empty() const { return reads_.empty(); }
  [[nodiscard]] size_t size() const { return reads_.size(); }

 private:
  std::vector<PendingRead> reads_;
  size_t unassigned_ = 0;  // at the end of reads_
};

}  // namespace quorate::raft
