// SPDX-License-Identifier: Apache-2.0
// The limits that several folders share, each with its unit in the name and its reason above it.
// Every queue, map, message and retry must have a limit, here or next to the code that enforces it.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// The size of a key: long enough for a path-like name, short enough to fit any index node or log
// line.
inline constexpr size_t kKeyBytesMax = 4 * 1024;
// The size of a value. One value must not stall its group, so larger data should be stored
// elsewhere, with only its name kept here.
inline constexpr size_t kValueBytesMax = 8 * 1024 * 1024;
// The size of a request: twice the largest value, which leaves room for its key, headers and
// encoding.
inline constexpr size_t kRequestBytesMax = 16 * 1024 * 1024;
// The operations in one batch request. A batch is applied without a pause, so more would delay
// other groups by milliseconds.
inline constexpr size_t kBatchItemsMax = 10'000;
// Sockets per node; beyond it new connections are refused with an error, not left hanging.
inline constexpr size_t kConnectionsMax = 20'000;
// Connections that one sweep checks for timeouts, which takes about 50 microseconds.
inline constexpr size_t kConnectionsSweptAtOnce = 64;

// The largest entry payload: a request and the node's own header.
inline constexpr size_t kEntryBytesMax = kRequestBytesMax + 64 * 1024;
// A leader no longer waits for more commands once a batch has this size, so that writing it takes
// about as long as a single sync.
inline constexpr size_t kBatchBytesTarget = 1024 * 1024;
// The size of the entries in one append message. More entries are split over several messages, so
// that a slow follower can acknowledge in between.
inline constexpr size_t kAppendBytesMax = 1024 * 1024;
// The entries in one message between replicas. This bounds the memory that a small frame can make
// the decoder allocate.
inline constexpr size_t kAppendEntriesMax = 16'384;
// The unacknowledged bytes and messages to one follower. Beyond them the leader waits for an
// acknowledgement.
inline constexpr size_t kInflightBytesMax = 8 * 1024 * 1024;
inline constexpr size_t kInflightMessagesMax = 256;
// The size of one group's proposed but uncommitted entries. Beyond it, proposals are refused.
inline constexpr size_t kUncommittedBytesMax = 64 * 1024 * 1024;
// The total size, for all groups of a node, of the applied entries that are kept in memory for
// slightly lagging followers. Older entries are read from the log. The cache holds only a few
// tenths of a second of writes, so that its memory is still in the CPU cache when it is reused.
inline constexpr size_t kEntryCacheBytesMax = 16 * 1024 * 1024;
// One frame between nodes: the largest entry and its headers.
inline constexpr size_t kFrameBytesMax = kEntryBytesMax + 64 * 1024;
// A frame is sent as soon as it reaches this size, and not only at the end of the event loop's
// iteration. If thousands of groups have messages, the receiver can then begin while the sender
// works on the others.
inline constexpr size_t kFrameBytesTarget = 64 * 1024;
// Requests of this node that other nodes have not answered; beyond it new ones are refused.
inline constexpr size_t kCallsMax = 131'072;
// Requests of one other node that this node has not answered; beyond it they are refused at once.
inline constexpr size_t kServedCallsMax = 65'536;
// Nodes of one cluster that this node keeps links to.
inline constexpr size_t kPeersMax = 1'024;
// Accepted connections from other nodes that have not yet identified themselves. Further
// connections wait in the kernel's accept queue.
inline constexpr size_t kGreetingLinksMax = 64;
// The bytes queued for sending to one peer. Further messages are dropped, and Raft resends what is
// needed.
inline constexpr size_t kPeerQueueBytesMax = 64 * 1024 * 1024;
// The initial size of a snapshot chunk: small enough that a transfer can resume in small steps, and
// cheap to hold in memory.
inline constexpr size_t kSnapshotChunkBytes = 256 * 1024;
// The voters of one group. More would add latency, for fault tolerance that is rarely needed.
inline constexpr size_t kReplicasMax = 9;
// The nodes of one cluster. Each has a replica of the meta group, whose leader must send the log to
// all of them.
inline constexpr size_t kNodesMax = 256;
// The maximum number of server processes on one machine. Each process is a node. The first has a
// node number below kProcessNumberStep, and each further one adds that step: 7, 1007, 2007.
inline constexpr uint32_t kProcessesMax = 64;
inline constexpr uint32_t kProcessNumberStep = 1'000;
// The named objects, such as keyspaces, of one cluster. All of them are in every node's memory.
inline constexpr size_t kCatalogueMax = 100'000;
// The users and tokens of one cluster, and the number of grants that each of them may have.
inline constexpr size_t kPrincipalsMax = 10'000;
inline constexpr size_t kGrantsMax = 64;
// The size of the name of an object, user or label. It must fit into a log line or a path segment.
inline constexpr size_t kNameBytesMax = 255;
// host:port, with the longest host name that DNS allows.
inline constexpr size_t kAddressBytesMax = 262;
// Options of a named object, in its service's own encoding.
inline constexpr size_t kObjectOptionsBytesMax = 64 * 1024;
// Partitions of one named object. More partitions than groups would not spread it further.
inline constexpr size_t kPartitionsMax = 4'096;
// The Raft groups of one cluster. To allow so many, the state per group must stay below a kilobyte.
inline constexpr uint32_t kGroupsMax = 65'536;
// The sessions that one group remembers for deduplication. Beyond it, the one that has been idle
// longest is dropped.
inline constexpr size_t kSessionsMax = 100'000;
// The size of a response that is stored for retries. If the response was larger, a retry fails with
// unknown_outcome.
inline constexpr size_t kSessionAnswerBytesMax = 64 * 1024;
// All data that one group keeps for retries; beyond it the records that expire first are dropped.
inline constexpr size_t kSessionBytesMax = 64 * 1024 * 1024;
// The range of a lease, such as that of a lock's owner. A shorter lease could expire during a slow
// election, and a longer one would keep abandoned state for too long. A node's session for
// deduplicating retries has the maximum.
inline constexpr int64_t kSessionTtlMillisMin = 1'000;
inline constexpr int64_t kSessionTtlMillisMax = 24 * 3'600 * 1'000;
// How many responses one group stores by idempotency key, and for how long. The time is longer than
// clients keep retrying.
inline constexpr size_t kKeyedAnswersMax = 100'000;
inline constexpr int64_t kKeyedAnswerMillis = 10 * 60 * 1'000;
// The items that one expiry command removes, so that applying it takes well under a millisecond.
inline constexpr size_t kExpireItemsMax = 1'000;
// The longest TTL, 100 years. It keeps timestamp arithmetic far from overflow.
inline constexpr int64_t kTtlMillisMax = int64_t{100} * 366 * 86'400 * 1'000;
// The keyspaces of a cluster. A keyspace's number is part of the encoding of each of its keys.
inline constexpr uint32_t kKeyspacesMax = 1'000'000;
// Values of this size or more are compressed, unless the keyspace overrides it. Smaller values do
// not shrink enough to be worth the work.
inline constexpr uint64_t kKvCompressAboveDefault = 1024;
// The size of the largest value that is compressed. A larger value would block the event loop for a
// millisecond.
inline constexpr size_t kKvCompressBytesMax = 256 * 1024;
// The work of one key-value command, in bytes that it writes, copies or decompresses (kv/keys.cc
// counts them). A replica applies a command without a pause, and this much takes about 50 ms, a
// third of the shortest election timeout.
inline constexpr uint64_t kKvWorkBytesMax = 64 * 1024 * 1024;
// The work of all commands in one log entry. It is limited too, because the group's reads wait
// until the whole entry is applied.
inline constexpr uint64_t kKvEntryWorkBytesMax = 2 * kKvWorkBytesMax;
// The size of a member of a set or sorted set, or of a hash field's name. Each is stored as part
// of a key in the state machine's table.
inline constexpr size_t kRedisMemberBytesMax = 1024 * 1024;
// The total size of the values in the reply to a Redis command, transaction or script. The reply
// must fit into one frame between nodes.
inline constexpr size_t kRedisReplyBytesMax = 15 * 1024 * 1024;
// The size of a pattern of MATCH or PSUBSCRIBE. The time to match each byte of a name grows with
// it.
inline constexpr size_t kRedisPatternBytesMax = 4 * 1024;
// The work that a Redis read may do without yielding to the event loop, in steps of about 100 ns (8
// ms in total). A longer read runs like a Lua script instead, which can yield.
inline constexpr uint64_t kRedisReadStepsMax = 80'000;
// The time limit of a command that the leader executes speculatively, such as a Lua script. Its
// group serves no other request meanwhile.
inline constexpr int64_t kSpeculationMillisMax = 5'000;
// The secondary indexes of a keyspace. Each write must update all of them.
inline constexpr size_t kKvIndexesMax = 16;
// The size of a field's path, and of its value in an index; a longer value is not indexed.
inline constexpr size_t kKvIndexPathBytesMax = 256;
inline constexpr size_t kKvIndexedBytesMax = 512;
// The items and bytes in one page of a scan. This bounds both the response and the time for which
// the scan blocks the event loop.
inline constexpr size_t kScanItemsMax = 10'000;
inline constexpr size_t kScanBytesMax = 8 * 1024 * 1024;
// The change history of one group, from which a watch can resume. It is not replicated.
inline constexpr size_t kKvHistoryBytesMax = 4 * 1024 * 1024;
// The watches of one node's clients. Each costs a few comparisons whenever a group that it watches
// has changed.
inline constexpr size_t kWatchesMax = 10'000;
// The memory for the lock names that all lock watches on one node track: about a million short
// names. A watch that needs more is terminated; its client can watch a longer prefix, which matches
// fewer locks.
inline constexpr size_t kLockWatchBytesMax = 128 * 1024 * 1024;
// The size of a lock's name. It is enough for a path, and short enough that a deadlock report that
// lists several locks stays readable.
inline constexpr size_t kLockNameBytesMax = 1'024;
// The number of locks in one acquire request. While the request waits, all of them are checked
// again whenever one is released.
inline constexpr size_t kLockItemsMax = 64;
// The lock owners and the held locks in one group. All of them are in the memory of each replica.
inline constexpr size_t kLockOwnersMax = 1'000'000;
inline constexpr size_t kLockHoldsMax = 1'000'000;
// The locks that one owner holds. When the owner expires or closes, all of them are released by a
// single command.
inline constexpr size_t kLockOwnerHoldsMax = 10'000;
// The waiters for one lock. A single release may grant the lock to all of them, and the search for
// deadlocks visits each.
inline constexpr size_t kLockWaitersMax = 4'096;
// The lock owners in one heartbeat. A node renews the leases of its clients in one message, which
// the leader handles without a pause.
inline constexpr size_t kLockHeartbeatOwnersMax = 10'000;
// The owners and wait-for edges that one search for a deadlock across several groups visits. A
// larger cycle is not detected: the event is counted, and the waits end by their timeouts.
inline constexpr size_t kLockGraphOwnersMax = 4'096;
inline constexpr size_t kLockGraphEdgesMax = 65'536;
// The size of the description of a deadlock that is sent to the owner whose request is refused.
inline constexpr size_t kLockCycleBytesMax = 4'096;
// Permits of one semaphore.
inline constexpr uint64_t kLockPermitsMax = 1'000'000'000;
// Holders and waiters listed in one response. The counts in the response are not truncated.
inline constexpr size_t kLockShownMax = 1'000;
// The queues of one group, and the total size of their contents, which must fit into memory and
// into a snapshot.
inline constexpr size_t kQueuesMax = 100'000;
inline constexpr uint64_t kQueueBytesMax = uint64_t{4} * 1024 * 1024 * 1024;
// Headers of one message, and their total size. Larger data belongs in the body.
inline constexpr size_t kQueueHeadersMax = 64;
inline constexpr size_t kQueueHeaderBytesMax = 16 * 1024;
// There are ten priorities; use several queues if you need more.
inline constexpr uint64_t kQueuePriorityMax = 9;
// How long a queue may remember a message id to detect duplicates. Each id costs memory, and no
// producer retries for longer.
inline constexpr int64_t kQueueDedupMillisMax = 24 * 3'600 * 1'000;
// Consumers of one node that wait for a message. Each is checked when a message arrives.
inline constexpr size_t kQueueWaitersMax = 100'000;
// The requests that wait in one queue of a node, for example for a leader or for a read index.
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
// Commands queued by one MULTI. resp/transaction.cc limits their size.
inline constexpr size_t kRespQueuedMax = 10'000;
// SCAN cursors that a node remembers for all its clients. Each stores a key.
inline constexpr size_t kRespCursorsMax = 4'096;
// The size of the names that a client gives to its connection and its library. They appear in
// CLIENT LIST and stay in memory for as long as the connection.
inline constexpr size_t kRespNameBytesMax = 256;

// HTTP response compression. A body below the minimum fits into one packet anyway. Compression
// blocks the loop for a time that depends mostly on the output size, so it is abandoned once the
// output exceeds kHttpCompressedBytesMax, after a few milliseconds.
inline constexpr size_t kHttpCompressBytesMin = 1024;
inline constexpr size_t kHttpCompressBytesMax = 1024 * 1024;
inline constexpr size_t kHttpCompressedBytesMax = 128 * 1024;

// Nesting depth of a JSON request. Our own requests need three levels.
inline constexpr size_t kJsonDepthMax = 32;

// The size of one file of the write-ahead log. Recovery holds a whole file in memory, and offsets
// within it have 32 bits.
inline constexpr uint64_t kWalSegmentBytesMax = 1024ull * 1024 * 1024;
// The size of one write of the write-ahead log. This reaches the disk's full throughput; a larger
// write would only make its first entries wait longer.
inline constexpr uint64_t kWalBatchBytesMax = 16 * 1024 * 1024;
// The data that the write-ahead log copies forward in one flush in order to free old segments. The
// limit keeps any single flush from taking long.
inline constexpr uint64_t kWalUpkeepBytesMax = 256 * 1024;

// The size of the header before a snapshot's body, which holds the group's configuration.
inline constexpr size_t kSnapshotHeaderBytesMax = 1024 * 1024;

}  // namespace quorate::limits
