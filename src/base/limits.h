// SPDX-License-Identifier: Apache-2.0
// The limits that several folders share, each with its unit in the name and its reason above it.
// Every queue, map, message and retry must have a limit, here or next to the code that enforces it.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// The maximum size of a key. It is long enough for a path-like name, and short enough to fit into
// an index node or a log line.
inline constexpr size_t kKeyBytesMax = 4 * 1024;
// The maximum size of a value, so that a single value cannot stall its Raft group. Applications
// should store larger data elsewhere, and keep only a reference to it in Quorate.
inline constexpr size_t kValueBytesMax = 8 * 1024 * 1024;
// The maximum size of a request: twice the largest value, which leaves room for the key, headers
// and encoding overhead.
inline constexpr size_t kRequestBytesMax = 16 * 1024 * 1024;
// The maximum number of operations in one batch request. A batch is applied without yielding, so a
// larger one would delay other Raft groups by milliseconds.
inline constexpr size_t kBatchItemsMax = 10'000;
// The default for the maximum number of client connections. Further connections are refused with an
// error instead of being left to hang.
inline constexpr size_t kConnectionsMax = 20'000;
// The number of connections that are checked for timeouts at a time. That takes about 50
// microseconds.
inline constexpr size_t kConnectionsPerSweep = 64;

// The maximum payload of a Raft log entry: the largest request, plus the header that the node adds.
inline constexpr size_t kEntryBytesMax = kRequestBytesMax + 64 * 1024;
// The leader stops collecting commands for a batch once the batch has this size. Writing this much
// takes about as long as one disk sync.
inline constexpr size_t kBatchBytesTarget = 1024 * 1024;
// The maximum total size of the entries in one append message. More entries are split over several
// messages, so that a slow follower can acknowledge in between.
inline constexpr size_t kAppendBytesMax = 1024 * 1024;
// The maximum number of log entries in one message between replicas. This bounds the memory that a
// small frame can make the decoder allocate.
inline constexpr size_t kAppendEntriesMax = 16'384;
// The maximum number of unacknowledged bytes and messages in flight to one follower. At either
// limit, the leader waits for an acknowledgement.
inline constexpr size_t kInflightBytesMax = 8 * 1024 * 1024;
inline constexpr size_t kInflightMessagesMax = 256;
// The maximum total size of one group's uncommitted entries. Further proposals are refused.
inline constexpr size_t kUncommittedBytesMax = 64 * 1024 * 1024;
// The maximum size of a node's cache of applied log entries, for all groups together. The cache
// serves slightly lagging followers; older entries are read from the log. The limit is deliberately
// small, a few tenths of a second of writes. Memory that is reused so soon is still in the CPU
// cache.
inline constexpr size_t kEntryCacheBytesMax = 16 * 1024 * 1024;
// The maximum size of a network frame between nodes: the largest log entry, plus headers.
inline constexpr size_t kFrameBytesMax = kEntryBytesMax + 64 * 1024;
// A frame is sent as soon as it reaches this size, and not only at the end of the event loop's
// iteration. If thousands of groups have messages, the receiver can then process the first messages
// while the sender is still producing the rest.
inline constexpr size_t kFrameBytesTarget = 64 * 1024;
// The maximum number of outstanding requests from this node to other nodes. Further requests are
// refused.
inline constexpr size_t kOutgoingRpcsMax = 131'072;
// The maximum number of outstanding requests that this node accepts from any one other node.
// Further requests are refused immediately.
inline constexpr size_t kIncomingRpcsPerPeerMax = 65'536;
// The maximum number of other nodes to which a node keeps connections.
inline constexpr size_t kPeersMax = 1'024;
// The maximum number of accepted connections from other nodes that have not yet identified
// themselves. A further connection displaces one of them.
inline constexpr size_t kHandshakingLinksMax = 64;
// The maximum number of bytes queued for sending to one peer. Further messages are dropped, and
// Raft resends what is needed.
inline constexpr size_t kPeerQueueBytesMax = 64 * 1024 * 1024;
// The initial size of a snapshot chunk: small enough that a transfer can resume in small steps, and
// cheap to hold in memory.
inline constexpr size_t kSnapshotChunkBytes = 256 * 1024;
// The maximum number of voters in one Raft group. More would add latency, for fault tolerance that
// is rarely needed.
inline constexpr size_t kReplicasMax = 9;
// The maximum number of nodes in a cluster. Each has a replica of the meta group, whose leader must
// send the log to all of them.
inline constexpr size_t kNodesMax = 256;
// The maximum number of server processes on one machine. Each process is a node. The first process
// has a node number below kProcessNodeIdStride, and the numbers of the others increase by that
// step: 7, 1007, 2007.
inline constexpr uint32_t kProcessesMax = 64;
inline constexpr uint32_t kProcessNodeIdStride = 1'000;
// The maximum number of named objects, such as keyspaces, in a cluster. Every node keeps all of
// them in memory.
inline constexpr size_t kCatalogueObjectsMax = 100'000;
// The maximum number of users and tokens in a cluster, and the maximum number of grants for each.
inline constexpr size_t kPrincipalsMax = 10'000;
inline constexpr size_t kGrantsMax = 64;
// The maximum size of an object name, user name or label. A name must fit into a log line or a path
// segment.
inline constexpr size_t kNameBytesMax = 255;
// The maximum size of a "host:port" address. It allows for the longest host name in DNS.
inline constexpr size_t kAddressBytesMax = 262;
// The maximum size of the encoded options of a named object, such as a keyspace.
inline constexpr size_t kObjectOptionsBytesMax = 64 * 1024;
// The maximum number of partitions of a named object, such as a keyspace. Having more partitions
// than Raft groups would not spread the load any further.
inline constexpr size_t kPartitionsMax = 4'096;
// The maximum number of Raft groups in a cluster. This many groups are only practical if the state
// of each stays below a kilobyte.
inline constexpr uint32_t kGroupsMax = 65'536;
// The maximum number of sessions that one group keeps in order to detect retries. At the limit, the
// session that has been idle longest is dropped.
inline constexpr size_t kSessionsMax = 100'000;
// The maximum size of a response that is stored for retries. If the response was larger, a retry
// fails with unknown_outcome.
inline constexpr size_t kSessionResponseBytesMax = 64 * 1024;
// The maximum total size of the data that one group keeps for retries. At the limit, the records
// that would expire first are dropped.
inline constexpr size_t kSessionBytesMax = 64 * 1024 * 1024;
// The minimum and maximum duration of a lease, such as a lock owner's. A shorter lease could expire
// during a slow election, and a longer one would keep abandoned state for too long.
// kSessionTtlMillisMax is also the TTL of a node's session, the state that a group keeps to
// deduplicate that node's retries.
inline constexpr int64_t kSessionTtlMillisMin = 1'000;
inline constexpr int64_t kSessionTtlMillisMax = 24 * 3'600 * 1'000;
// The maximum number of responses that one group stores by idempotency key, and how long it keeps
// each. That time is longer than clients keep retrying.
inline constexpr size_t kIdempotencyKeysMax = 100'000;
inline constexpr int64_t kIdempotencyKeyTtlMillis = 10 * 60 * 1'000;
// The maximum number of items that one expiry command removes, so that applying it takes well under
// a millisecond.
inline constexpr size_t kExpireItemsMax = 1'000;
// The longest TTL, 100 years. It keeps timestamp arithmetic far from overflow.
inline constexpr int64_t kTtlMillisMax = int64_t{100} * 366 * 86'400 * 1'000;
// The maximum number of keyspaces in a cluster. Every stored key contains its keyspace's number, so
// these numbers should stay short.
inline constexpr uint32_t kKeyspacesMax = 1'000'000;
// Values are not compressed unless their keyspace sets a threshold, because reading even one bit of
// a compressed value decompresses all of it.
inline constexpr uint64_t kKvCompressThresholdDefault = 0;
// The size of the largest value that is compressed. Compressing a larger value would block the
// event loop for a millisecond.
inline constexpr size_t kKvCompressBytesMax = 256 * 1024;
// The maximum work of one key-value command, measured in bytes written, copied or decompressed (see
// kv/machine/key_store.cc). A replica applies a command without yielding, and this much work takes
// about 50 ms, a third of the shortest election timeout.
inline constexpr uint64_t kKvWorkBytesMax = 64 * 1024 * 1024;
// Like kKvWorkBytesMax, but for all commands in one log entry together. This limit is needed
// because the group's reads wait until the whole entry is applied.
inline constexpr uint64_t kKvEntryWorkBytesMax = 2 * kKvWorkBytesMax;
// The maximum size of a set member, a sorted set member, or a hash field name. Each is stored as
// part of a key in the state machine's table.
inline constexpr size_t kRedisMemberBytesMax = 1024 * 1024;
// The maximum size of the reply to a Redis write, a transaction that writes, or a script. The reply
// must fit into one frame between nodes.
inline constexpr size_t kRedisReplyBytesMax = 15 * 1024 * 1024;
// The maximum size of the reply to a Redis read, or to a transaction that only reads. The partition
// serves no other request while its leader builds the reply (resp/client/large_replies.h).
inline constexpr size_t kRedisReadReplyBytesMax = 128 * 1024 * 1024;
// The maximum size of a MATCH or PSUBSCRIBE pattern. The time to match a name grows with the length
// of the pattern.
inline constexpr size_t kRedisPatternBytesMax = 4 * 1024;
// The maximum work that a Redis read may do without yielding to the event loop. Work is counted in
// steps of about 100 ns, so the limit is about 8 ms. A longer read is restarted on the leader, in
// the mode that Lua scripts use, which can yield.
inline constexpr uint64_t kRedisReadStepsMax = 80'000;
// The time limit of a command that the leader executes speculatively, that is, before replicating
// it. Lua scripts run this way. Meanwhile, the Raft group serves no other request.
inline constexpr int64_t kSpeculationMillisMax = 5'000;
// The maximum number of secondary indexes in a keyspace. Each write must update all of them.
inline constexpr size_t kKvIndexesMax = 16;
// The maximum size of the JSON path of a secondary index, and the maximum size of an indexed value.
// A longer value is not indexed.
inline constexpr size_t kKvIndexPathBytesMax = 256;
inline constexpr size_t kKvIndexedBytesMax = 512;
// The maximum number of items and bytes in one page of a scan. This bounds both the response and
// the time for which the scan blocks the event loop.
inline constexpr size_t kScanItemsMax = 10'000;
inline constexpr size_t kScanBytesMax = 8 * 1024 * 1024;
// The maximum size of one group's history of changes, from which a watch can resume. The history is
// not replicated.
inline constexpr size_t kKvHistoryBytesMax = 4 * 1024 * 1024;
// The maximum number of watches on one node. A change in a group costs a few comparisons for each
// watch on that group.
inline constexpr size_t kWatchesMax = 10'000;
// The maximum memory that all lock watches on a node may use to track lock names. It is enough for
// about a million short names. A watch that needs more is terminated; its client can then watch a
// longer prefix, which matches fewer locks.
inline constexpr size_t kLockWatchBytesMax = 128 * 1024 * 1024;
// The maximum size of a lock name. It is long enough for a path, and short enough to keep a
// deadlock report with several locks readable.
inline constexpr size_t kLockNameBytesMax = 1'024;
// The maximum number of locks in one acquire request. While the request waits, all of them are
// checked again whenever one is released.
inline constexpr size_t kLockItemsMax = 64;
// The maximum number of lock owners and the maximum number of held locks in one group. Each replica
// keeps all owners and locks in memory.
inline constexpr size_t kLockOwnersMax = 1'000'000;
inline constexpr size_t kLockHoldsMax = 1'000'000;
// The maximum number of locks that one owner may hold. When the owner expires or closes, all of
// them are released by a single command.
inline constexpr size_t kLockOwnerHoldsMax = 10'000;
// The maximum number of waiters for one lock. A single release may grant the lock to all of them,
// and the search for deadlocks visits each.
inline constexpr size_t kLockWaitersMax = 4'096;
// The maximum number of lock owners in one heartbeat. A node renews the leases of its clients in
// one message, which the leader processes without yielding.
inline constexpr size_t kLockHeartbeatOwnersMax = 10'000;
// The maximum number of lock owners and wait-for edges that one cross-group deadlock search visits.
// A larger deadlock is not detected, so its requests wait until they time out.
inline constexpr size_t kLockGraphOwnersMax = 4'096;
inline constexpr size_t kLockGraphEdgesMax = 65'536;
// The maximum size of the deadlock report that is sent to the victim, whose request is refused.
inline constexpr size_t kDeadlockReportBytesMax = 4'096;
// The maximum number of permits of one semaphore.
inline constexpr uint64_t kLockPermitsMax = 1'000'000'000;
// The maximum number of lock holders and waiters that one response lists. The response still
// reports the full counts.
inline constexpr size_t kLockListedClientsMax = 1'000;
// The maximum number of queues in one group, and the maximum total size of their contents, which
// must fit into memory and into a snapshot.
inline constexpr size_t kQueuesMax = 100'000;
inline constexpr uint64_t kQueueBytesMax = uint64_t{4} * 1024 * 1024 * 1024;
// The maximum number of headers in a queue message, and their maximum total size. Larger data
// belongs in the body.
inline constexpr size_t kQueueHeadersMax = 64;
inline constexpr size_t kQueueHeaderBytesMax = 16 * 1024;
// Message priorities range from 0 to this value. An application that needs more can use several
// queues.
inline constexpr uint64_t kQueuePriorityMax = 9;
// The maximum time for which a queue may remember a message id to detect duplicates. Each id costs
// memory, and no producer retries for longer.
inline constexpr int64_t kQueueDedupMillisMax = 24 * 3'600 * 1'000;
// The maximum number of consumers on one node that wait for a message. Each is checked when a
// message arrives.
inline constexpr size_t kQueueWaitersMax = 100'000;
// The maximum number of requests in each of a node's internal queues, such as the requests that
// wait for a leader or for a read index.
inline constexpr size_t kPendingRequestsMax = 262'144;

// The maximum size of the request line and headers of one HTTP request. This is enough for cookies
// and tokens.
inline constexpr size_t kHttpHeaderBytesMax = 16 * 1024;
// The maximum size of the unsent responses on one HTTP connection. At the limit, no further
// requests are processed (backpressure).
inline constexpr size_t kHttpOutputBytesMax = 1024 * 1024;
// The maximum size of the events that are queued for a slow reader of an HTTP stream. If it is
// exceeded, the stream is closed, and the client can resume it.
inline constexpr size_t kHttpStreamBytesMax = 4 * 1024 * 1024;
// The maximum size of an inline command or a length line in the Redis protocol. Redis has the same
// limit.
inline constexpr size_t kRespInlineBytesMax = 64 * 1024;
// The maximum number of arguments of a Redis command. Redis has the same limit.
inline constexpr int64_t kRespArgumentsMax = 1024 * 1024;
// The maximum size of the unsent replies on one Redis connection. At the limit, no further commands
// are read (backpressure).
inline constexpr size_t kRespOutputBytesMax = 1024 * 1024;
// The maximum number of commands in flight for one connection. Further commands wait in its input
// buffer.
inline constexpr size_t kRespInFlightMax = 4'096;
// The maximum memory for the cursors of a node's unfinished SCANs. Clients get only a number, so
// the node must store the key at which each scan continues.
inline constexpr size_t kRespCursorBytesMax = 32 * 1024 * 1024;
// The number of SCAN cursors that stay valid after their use, so that a client can repeat a call.
inline constexpr size_t kRespUsedCursorsMax = 4'096;
// The maximum size of a Redis client's connection name and library name. They appear in CLIENT
// LIST, and stay in memory until the connection is closed.
inline constexpr size_t kRespNameBytesMax = 256;

// An HTTP response is compressed only if its size is between kHttpCompressBytesMin and
// kHttpCompressBytesMax. A smaller body fits into one packet anyway. Compression blocks the event
// loop for a time that depends mostly on the output size. To limit that time to a few milliseconds,
// compression is abandoned once the output exceeds kHttpCompressedBytesMax.
inline constexpr size_t kHttpCompressBytesMin = 1024;
inline constexpr size_t kHttpCompressBytesMax = 1024 * 1024;
inline constexpr size_t kHttpCompressedBytesMax = 128 * 1024;

// The maximum nesting depth of a JSON request. Our own requests need three levels.
inline constexpr size_t kJsonDepthMax = 32;

// The maximum size of one file of the write-ahead log. Recovery holds a whole file in memory, and
// offsets within it have 32 bits.
inline constexpr uint64_t kWalSegmentBytesMax = 1024ull * 1024 * 1024;
// The maximum size of one write to the write-ahead log. A write of this size already uses the
// disk's full throughput; a larger write would only make its first entries wait longer.
inline constexpr uint64_t kWalBatchBytesMax = 16 * 1024 * 1024;
// The approximate maximum number of bytes that one flush of the write-ahead log copies for
// compaction, so that no flush takes long. Compaction frees an old segment by copying its live
// records to the end of the log.
inline constexpr uint64_t kWalCompactionBytesMax = 256 * 1024;

// The maximum size of a snapshot's header. The header holds the group's configuration.
inline constexpr size_t kSnapshotHeaderBytesMax = 1024 * 1024;

}  // namespace quorate::limits
