// SPDX-License-Identifier: Apache-2.0
// The basic types of Raft: entries, configurations, the durable state and the options.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/time.h"
#include "raft/small_vector.h"

namespace quorate::raft {

enum class Role : uint8_t { kFollower, kPreCandidate, kCandidate, kLeader };

// These values are stored on disk and sent over the network, so they must not change.
enum class EntryKind : uint8_t {
  kNoop = 0,  // a new leader's first entry, which commits the earlier ones
  kCommand = 1,
  kConfig = 2,  // an encoded ConfigChange, usually followed by the resulting Config
};

// A log entry. The payload is opaque to Raft; the node packs a batch of commands into it.
struct Entry {
  Index index;
  Term term;
  EntryKind kind = EntryKind::kNoop;
  Stamp timestamp;  // the leader's wall time, made monotonic within the group
  Buffer payload;
  bool operator==(const Entry&) const = default;
};

// Entries with consecutive indexes. Usually there is only one, because the node packs all commands
// of one event loop iteration into a single entry.
using Entries = SmallVector<Entry, 1>;

// Raft's persistent state, which must be durable before any message that depends on it is sent. The
// exception is `commit`, which is only a hint for recovery and is safe to lose.
struct HardState {
  Term term;
  NodeId vote;
  Index commit;
  bool operator==(const HardState&) const = default;
};

// The members of a group. Lists are sorted and distinct. While `outgoing` is not empty, the group
// is joint: every decision needs a majority of `voters` and a majority of `outgoing`.
struct Config {
  std::vector<NodeId> voters;
  std::vector<NodeId> outgoing;
  std::vector<NodeId> learners;  // receive the log, do not vote
  // Voters in `outgoing` that become learners when the joint configuration ends.
  std::vector<NodeId> learners_next;

  [[nodiscard]] bool joint() const { return !outgoing.empty(); }
  bool operator==(const Config&) const = default;
};

enum class ChangeKind : uint8_t {
  kAddVoter = 1,
  kAddLearner = 2,
  kRemove = 3,
};

struct MemberChange {
  ChangeKind kind = ChangeKind::kAddVoter;
  NodeId node;
  bool operator==(const MemberChange&) const = default;
};

// A membership change. If several voters change, or `joint` is set, the group enters a joint
// configuration. Once the joint configuration is committed, the leader automatically proposes an
// empty change to leave it.
struct ConfigChange {
  std::vector<MemberChange> changes;
  bool joint = false;
  bool operator==(const ConfigChange&) const = default;
};

struct SnapshotMeta {
  Index index;  // the last entry that the snapshot covers
  Term term;
  Config config;  // the configuration in effect at `index`
  bool operator==(const SnapshotMeta&) const = default;
};

// A chunk of a snapshot that starts at byte `offset`. `last` is true for the final chunk.
struct SnapshotChunk {
  SnapshotMeta snapshot;
  uint64_t offset = 0;
  Buffer data;
  bool last = false;
  uint32_t checksum = 0;  // the whole snapshot's checksum, set in the last piece; 0 if unknown
  bool operator==(const SnapshotChunk&) const = default;
};

// A range of entries with the same term: those from `first` up to the next TermRun. A log has few
// such ranges, so the term of every entry is known without keeping the entries in memory.
struct TermRun {
  Index first;
  Term term;
  bool operator==(const TermRun&) const = default;
};

// Entries first..last inclusive that were once durable here and cannot be read any more.
struct LogHole {
  Index first;
  Index last;
  bool operator==(const LogHole&) const = default;
};

struct Options {
  NodeId id;
  // A follower starts an election if it has not heard from a leader for a random time between these
  // two timeouts.
  Duration election_timeout_min = Duration::millis(150);
  Duration election_timeout_max = Duration::millis(300);
  Duration heartbeat_interval = Duration::millis(50);
  // How long a leader may serve reads locally after a quorum has answered its heartbeat. No other
  // leader can be elected meanwhile, because a follower rejects vote requests for
  // election_timeout_min after each heartbeat. So the lease must not exceed the
  // election_timeout_min of any node.
  Duration lease = Duration::millis(150);
  // The lease is shortened by this many thousandths, to allow for clock drift between nodes.
  int lease_margin_per_mille = 100;
  bool lease_reads = true;
  // The replica with the highest priority is preferred as leader. The further a replica's priority
  // is below the highest, the longer it waits before it starts an election.
  int priority = 0;
  // The leader stops its heartbeats (the group goes quiet) after this long without a proposal, if
  // all followers are up to date. Zero means never.
  Duration quiet_after = Duration::seconds(0);
  size_t append_bytes_max = limits::kAppendBytesMax;
  size_t inflight_bytes_max = limits::kInflightBytesMax;
  size_t inflight_messages_max = limits::kInflightMessagesMax;
  size_t uncommitted_bytes_max = limits::kUncommittedBytesMax;
  size_t snapshot_chunk_bytes = limits::kSnapshotChunkBytes;  // initial size; grows adaptively
  // The maximum size of the entries that stay in memory after they are durable and applied, so that
  // a slightly lagging follower needs no disk read. Entries that every follower already has may use
  // only a sixteenth of this.
  size_t cached_bytes_max = 4 * 1024 * 1024;
  uint64_t seed = 1;
  // Committed entries that this replica, as a leader, must not pass on. A follower that lacks one
  // gets a later snapshot instead, and waits if there is none yet. An index has no effect in a term
  // that begins at or before it, because the entry was then not committed.
  std::vector<Index> withheld_entries = {};
};

// Timing information about the other members, passed to Node::set_timing().
struct PeerTiming {
  // The round trip time to the farthest member. A longer round trip increases the election timeouts
  // and the limit on unacknowledged bytes. It does not affect the leader's lease, or how long a
  // follower rejects vote requests after a heartbeat.
  Duration round_trip;
  // The smallest election_timeout_min of all voters. The leader's read lease must not be longer.
  // The lease relies on voters rejecting vote requests after a heartbeat, and each voter does so
  // only for its own election_timeout_min.
  Duration leader_stickiness = Duration::nanos(INT64_MAX);
};

// The state of a replica when its process starts, from the WAL and the newest snapshot.
struct RestoredState {
  HardState hard_state;
  // Without a snapshot, `snapshot.index` is 0 and `snapshot.config` is the initial configuration.
  SnapshotMeta snapshot;
  Index last;                         // last entry of the log; snapshot.index if the log is empty
  std::vector<TermRun> terms;         // the terms of the entries from snapshot.index on
  std::vector<struct Entry> configs;  // the config entries after the snapshot, in order
  std::vector<LogHole> holes;
  // True if entries that were once durable may be missing at the end of the log. This happens, for
  // example, if the WAL that all groups share has a damaged record whose group is unknown. The
  // replica must not vote or lead until a leader has brought it up to date.
  bool tail_suspect = false;
  // True if this replica has just been created with its initial configuration. A new replica may
  // vote at once. A restarted replica must first wait for one election timeout, because a leader's
  // lease may still depend on it.
  bool is_newly_created = false;
  // The highest election priority among the other voters, if it is known. A replica with a lower
  // priority delays its elections (see Options::priority). The first heartbeat replaces this value.
  int highest_priority = INT32_MIN;
};

}  // namespace quorate::raft
