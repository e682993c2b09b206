// SPDX-License-Identifier: Apache-2.0
// All limits of the system, each with its unit in the name and its reason above it. A queue, map,
// message or retry that no constant in this file bounds is a defect.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// Long enough for a path-like name, short enough that a key fits any index node or log line.
inline constexpr size_t kKeyBytesMax = 4 * 1024;
// Above this, store the value as a blob and keep its name here; one value must not stall a group.
inline constexpr size_t kValueBytesMax = 8 * 1024 * 1024;
// Twice the largest value, which leaves room for its key, headers and encoding.
inline constexpr size_t kRequestBytesMax = 16 * 1024 * 1024;
// A batch is applied in one step; more items would delay other groups by milliseconds.
inline constexpr size_t kBatchItemsMax = 10'000;
// Sockets per node; beyond it new connections are refused with an error, not left hanging.
inline constexpr size_t kConnectionsMax = 20'000;
// Connections that one sweep checks for timeouts, which takes about 50 microseconds.
inline constexpr size_t kConnectionsSweptAtOnce = 64;

// The largest entry payload: a request and the node's own header.
inline constexpr size_t kEntryBytesMax = kRequestBytesMax + 64 * 1024;
// The leader closes an open batch at this size, so that one round stays near one sync's cost.
inline constexpr size_t kBatchBytesTarget = 1024 * 1024;
// One append message. Longer runs are split, so that a slow follower can acknowledge in between.
inline constexpr size_t kAppendBytesMax = 1024 * 1024;
// Entries of one message between replicas: bounds what a small frame can make a decoder allocate.
inline constexpr size_t kAppendEntriesMax = 16'384;
// In flight to one follower before the leader waits for an acknowledgement.
inline constexpr size_t kInflightBytesMax = 8 * 1024 * 1024;
inline constexpr size_t kInflightMessagesMax = 256;
// Proposed and not yet committed in one group; beyond it proposals are refused.
inline constexpr size_t kUncommittedBytesMax = 64 * 1024 * 1024;
// The cache of applied entries for followers that lag a little, for all groups of a node. Older
// entries are read from the log. It holds a few tenths of a second of writes, so that reused memory
// is still in the CPU cache.
inline constexpr size_t kEntryCacheBytesMax = 16 * 1024 * 1024;
// One frame between nodes: the largest entry and its headers.
inline constexpr size_t kFrameBytesMax = kEntryBytesMax + 64 * 1024;
// A frame is sent early when it reaches this size, in the middle of a turn. If thousands of groups
// have messages, the receiver can then begin while the sender works on the others.
inline constexpr size_t kFrameBytesTarget = 64 * 1024;
// Requests of this node that other nodes have not answered; beyond it new ones are refused.
inline constexpr size_t kCallsMax = 131'072;
// Requests of one other node that this node has not answered; beyond it they are refused at once.
inline constexpr size_t kServedCallsMax = 65'536;
// Nodes of one cluster that this node keeps links to.
inline constexpr size_t kPeersMax = 1'024;
// Accepted connections that have not identified themselves; a newer one waits in the kernel's
// queue.
inline constexpr size_t kGreetingLinksMax = 64;
// Queued towards one peer; beyond it messages are dropped, which Raft repairs.
inline constexpr size_t kPeerQueueBytesMax = 64 * 1024 * 1024;
// One snapshot chunk: resumable in small steps, and cheap to hold in memory.
inline constexpr size_t kSnapshotChunkBytes = 256 * 1024;
// Replicas of one group; larger sets add latency and no safety that people ask for.
inline constexpr size_t kReplicasMax = 9;
// Nodes of one cluster: each hosts the meta group, whose leader feeds all of them.
inline constexpr size_t kNodesMax = 256;
// Processes of one machine. Each is a node, whose number is that of the process before it plus the
// step; the first has a number below the step.
inline constexpr uint32_t kProcessesMax = 64;
inline constexpr uint32_t kProcessNumberStep = 1'000;
// Named objects of one cluster; all of them live in every node's memory.
inline constexpr size_t kCatalogueMax = 100'000;
// Users and tokens of one cluster, and what one of them may be granted.
inline constexpr size_t kPrincipalsMax = 10'000;
inline constexpr size_t kGrantsMax = 64;
// Names of objects, users and labels: a line of a log, a segment of a path.
inline constexpr size_t kNameBytesMax = 255;
// host:port, with the longest host name that DNS allows.
inline constexpr size_t kAddressBytesMax = 262;
// Options of a named object, in its service's own encoding.
inline constexpr size_t kObjectOptionsBytesMax = 64 * 1024;
// Partitions of one named object. More partitions than groups would not spread it further.
inline constexpr size_t kPartitionsMax = 4'096;
// Groups of one cluster; the per-group state must stay below a kilobyte for this.
inline constexpr uint32_t kGroupsMax = 65'536;
// Sessions of one group that the dedup table remembers; the oldest idle one goes first.
inline constexpr size_t kSessionsMax = 100'000;
// A larger response is not stored for retries. A retry then fails with unknown_outcome.
inline constexpr size_t kSessionAnswerBytesMax = 64 * 1024;
// All data that one group keeps for retries; beyond it the records that expire first are dropped.
inline constexpr size_t kSessionBytesMax = 64 * 1024 * 1024;
// A shorter lease could expire during a slow election; a longer one would be a leak. The session of
// a node has the longest one.
inline constexpr int64_t kSessionTtlMillisMin = 1'000;
inline constexpr int64_t kSessionTtlMillisMax = 24 * 3'600 * 1'000;
// Responses stored by idempotency key in one group, and for how long: longer than clients retry.
inline constexpr size_t kKeyedAnswersMax = 100'000;
inline constexpr int64_t kKeyedAnswerMillis = 10 * 60 * 1'000;
// Entries that one expiry command removes: well under a millisecond of apply time.
inline constexpr size_t kExpireItemsMax = 1'000;
// The longest TTL, 100 years. It keeps timestamp arithmetic far from overflow.
inline constexpr int64_t kTtlMillisMax = int64_t{100} * 366 * 86'400 * 1'000;
// Keyspaces of a cluster; the number is part of each key's encoding.
inline constexpr uint32_t kKeyspacesMax = 1'000'000;
// Keys, values and headers of one group's key-value machine: it must fit memory and a snapshot.
inline constexpr uint64_t kKvBytesMax = uint64_t{8} * 1024 * 1024 * 1024;
// Values of this size or more are compressed, unless the keyspace overrides it. Smaller values do
// not shrink enough to be worth the work.
inline constexpr uint64_t kKvCompressAboveDefault = 1024;
// A larger value is not compressed, because that would block the loop for a millisecond.
inline constexpr size_t kKvCompressBytesMax = 256 * 1024;
// The work of one command in a group's machine, in bytes that it writes, copies or decompresses
// (kv/keys.cc counts them). Each replica applies a command in one step: this much
// takes some 50 ms, a third of the shortest election timeout.
inline constexpr uint64_t kKvWorkBytesMax = 64 * 1024 * 1024;
// The same for all commands of one entry of the log: reads of the group wait for all of them.
inline constexpr uint64_t kKvEntryWorkBytesMax = 2 * kKvWorkBytesMax;
// A member of a set or sorted set, a field's name, a channel: each is the key of a row.
inline constexpr size_t kRedisMemberBytesMax = 1024 * 1024;
// The values in the response to a command, transaction or script, which must fit into a frame.
inline constexpr size_t kRedisReplyBytesMax = 15 * 1024 * 1024;
// A pattern of MATCH or PSUBSCRIBE: each byte of a name is compared with all its positions.
inline constexpr size_t kRedisPatternBytesMax = 4 * 1024;
// The steps that a read may take in one iteration of the event loop: 8 ms at 100 ns for each. A
// longer read is executed speculatively instead, so that it can yield.
inline constexpr uint64_t kRedisReadStepsMax = 80'000;
// The time limit of one speculative command. Its group serves no other request meanwhile.
inline constexpr int64_t kSpeculationMillisMax = 5'000;
// Indexes of a keyspace: each write updates all of them.
inline constexpr size_t kKvIndexesMax = 16;
// The size of a field's path, and of its value in an index; a longer value is not indexed.
inline constexpr size_t kKvIndexPathBytesMax = 256;
inline constexpr size_t kKvIndexedBytesMax = 512;
// One page of a scan. This bounds both the response and the time spent in one loop turn.
inline constexpr size_t kScanItemsMax = 10'000;
inline constexpr size_t kScanBytesMax = 8 * 1024 * 1024;
// The change history of one group, from which a watch can resume. It is not replicated.
inline constexpr size_t kKvHistoryBytesMax = 4 * 1024 * 1024;
// Watches of one node's clients; each costs a few comparisons when one of its groups has changed.
inline constexpr size_t kWatchesMax = 10'000;
// Memory for the lock names tracked by all lock watches on one node: about a million short names. A
// watch that needs more is terminated; a longer prefix needs less.
inline constexpr size_t kLockWatchBytesMax = 128 * 1024 * 1024;
// The name of a lock: a path, and short enough that a cycle of several is still a readable message.
inline constexpr size_t kLockNameBytesMax = 1'024;
// Locks in one acquire. All are checked again whenever one of them is released.
inline constexpr size_t kLockItemsMax = 64;
// Owners, and locks held, of one group: all of them live in the memory of each replica.
inline constexpr size_t kLockOwnersMax = 1'000'000;
inline constexpr size_t kLockHoldsMax = 1'000'000;
// Locks of one owner. When the owner ends, all of them are released in one step.
inline constexpr size_t kLockOwnerHoldsMax = 10'000;
// Waiters of one lock: one release may grant all of them, and the deadlock search visits them.
inline constexpr size_t kLockWaitersMax = 4'096;
// Owners of one heartbeat: the clients of a node are in one message, which is handled in one step.
inline constexpr size_t kLockHeartbeatOwnersMax = 10'000;
// Owners and edges that one search for a deadlock across several groups visits. A larger cycle is
// left to the timeouts of its waits, and counted.
inline constexpr size_t kLockGraphOwnersMax = 4'096;
inline constexpr size_t kLockGraphEdgesMax = 65'536;
// The size of the description of a cycle that the refused owner receives.
inline constexpr size_t kLockCycleBytesMax = 4'096;
// Permits of one semaphore.
inline constexpr uint64_t kLockPermitsMax = 1'000'000'000;
// Holders and waiters listed in one response. The counts in the response are not truncated.
inline constexpr size_t kLockShownMax = 1'000;
// Queues of one group, and all that they hold: it must fit memory and a snapshot.
inline constexpr size_t kQueuesMax = 100'000;
inline constexpr uint64_t kQueueBytesMax = uint64_t{4} * 1024 * 1024 * 1024;
// Headers of one message, and their total size. Larger data belongs in the body.
inline constexpr size_t kQueueHeadersMax = 64;
inline constexpr size_t kQueueHeaderBytesMax = 16 * 1024;
// There are ten priorities; use several queues if you need more.
inline constexpr uint64_t kQueuePriorityMax = 9;
// How long the id of a message may be remembered: each costs memory, and no producer retries
// longer.
inline constexpr int64_t kQueueDedupMillisMax = 24 * 3'600 * 1'000;
// Consumers of one node that wait for a message. Each is checked when a message arrives.
inline constexpr size_t kQueueWaitersMax = 100'000;
// Requests that wait at one node for a leader or a read permit.
inline constexpr size_t kPendingRequestsMax = 262'144;

// Request line and headers of one HTTP request. This is enough for cookies and tokens.
inline constexpr size_t kHttpHeaderBytesMax = 16 * 1024;
// Unsent responses of one connection. Beyond it no further requests are processed (backpressure).
inline constexpr size_t kHttpOutputBytesMax = 1024 * 1024;
// Events queued for one slow reader of a stream; beyond it the stream ends and can be resumed.
inline constexpr size_t kHttpStreamBytesMax = 4 * 1024 * 1024;
// An inline command, or a length line, of the Redis protocol. Redis has the same limit.
inline constexpr size_t kRespInlineBytesMax = 64 * 1024;
// Arguments of one command of the Redis protocol: the limit of Redis.
inline constexpr int64_t kRespArgumentsMax = 1024 * 1024;
// Unsent responses of one connection. Beyond it no further commands are read (backpressure).
inline constexpr size_t kRespOutputBytesMax = 1024 * 1024;
// Commands of one connection in flight at once. Further ones wait in its input buffer.
inline constexpr size_t kRespInFlightMax = 4'096;
// Commands queued by one MULTI, and their size. They must fit into one log entry.
inline constexpr size_t kRespQueuedMax = 10'000;
inline constexpr size_t kRespQueuedBytesMax = 8 * 1024 * 1024;
// SCAN cursors that a node remembers for all its clients. Each stores a key.
inline constexpr size_t kRespCursorsMax = 4'096;
// Names that a client gives to its connection and to its library: each is a part of a line of
// CLIENT LIST, and stays as long as the connection.
inline constexpr size_t kRespNameBytesMax = 256;
// Keys that one connection may WATCH at once.
inline constexpr size_t kRespWatchedMax = 1'024;

// HTTP response compression. A body below the minimum fits into one packet anyway. Compression
// blocks the loop for a time that depends mostly on the output size, so it is abandoned once the
// output exceeds kHttpCompressedBytesMax, after a few milliseconds.
inline constexpr size_t kHttpCompressBytesMin = 1024;
inline constexpr size_t kHttpCompressBytesMax = 1024 * 1024;
inline constexpr size_t kHttpCompressedBytesMax = 128 * 1024;

// Nesting depth of a JSON request. Our own requests need three levels.
inline constexpr size_t kJsonDepthMax = 32;

// One file of the write-ahead log; recovery holds one of them in memory, and offsets are 32 bits.
inline constexpr uint64_t kWalSegmentBytesMax = 1024ull * 1024 * 1024;
// One batch of the log. This size reaches the disk's full throughput; a larger batch would only
// delay its first callback.
inline constexpr uint64_t kWalBatchBytesMax = 16 * 1024 * 1024;
// The data that the log adds to one flush in order to free old segments, so that no flush takes
// long.
inline constexpr uint64_t kWalUpkeepBytesMax = 256 * 1024;

// The header that an owner puts in front of a snapshot's body: a configuration and a few stamps.
inline constexpr size_t kSnapshotHeaderBytesMax = 1024 * 1024;

}  // namespace quorate::limits
