// SPDX-License-Identifier: Apache-2.0
// The lease and invalidation messages of the cache protocol. They are exchanged between a node that
// caches responses (the holder) and the leader of the Raft group that the responses come from (the
// home). The format is in docs/formats/cache.md.
//
//   holder                          home
//     |------ LeaseRequest(sent) ---->|      with the heartbeats between nodes
//     |<-- LeaseGrant(sent, session) -|
//     |<----- Invalidation #n --------|      before a write, and again with each renewal
//     |------ InvalidationAck #n ---->|
//     |<-- AppliedNotification #n ----|      after a write that went through the log
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "coherence/lines.h"

namespace quorate::coherence {

// Asks for a new lease. `sent_at` is the time on the sender's monotonic clock. The LeaseGrant
// echoes it and the lease counts from that time, so a delayed LeaseGrant cannot lengthen the lease.
struct LeaseRequest {
  Instant sent_at;
  bool operator==(const LeaseRequest&) const = default;
};

// A lease, during which the receiver may serve reads from its cache. It expires at `sent_at` +
// `lease`, where `sent_at` is copied from the receiver's LeaseRequest. Responses that were cached
// under another `session` number are invalid.
struct LeaseGrant {
  Instant sent_at;
  uint64_t session = 0;
  Duration lease;
  bool operator==(const LeaseGrant&) const = default;
};

// Tells a node to stop serving cached responses. The node replies with an InvalidationAck that has
// the same `sequence`.
struct Invalidation {
  uint64_t sequence = 0;
  GroupId group;
  bool all_lines = false;  // all lines of the group
  std::vector<LineId> lines = {};
  bool is_logged = false;  // an AppliedNotification follows, so the node may refresh `lines`
  bool operator==(const Invalidation&) const = default;
};

struct InvalidationAck {
  uint64_t sequence = 0;
  GroupId group;
  std::vector<LineId> retained_lines = {};  // lines for which the node needs further invalidations
  bool operator==(const InvalidationAck&) const = default;
};

// Tells a node that the group's state at `index` includes all logged writes with numbers up to
// `sequence`, except those that were cancelled. So a later notification makes up for a lost one.
struct AppliedNotification {
  uint64_t sequence = 0;
  GroupId group;
  Index index;
  uint64_t session = 0;  // the receiver's; numbers of different sessions are not comparable
  bool operator==(const AppliedNotification&) const = default;
};

using Message =
    std::variant<LeaseRequest, LeaseGrant, Invalidation, InvalidationAck, AppliedNotification>;

void encode(const Message& message, std::string& out);
[[nodiscard]] Result<Message> decode_message(std::string_view bytes);

// The header that a group's leader puts in front of its response to a cacheable read. It says
// whether, and for how long, the response may be cached.
struct FillHeader {
  bool is_cacheable = false;  // if false, do not cache, and ignore the other fields
  uint64_t session = 0;
  Duration remaining_ttl = CacheableResponse::kForever;
  Duration lease = {};    // a new lease, from when the request was sent; zero if none
  uint64_t sequence = 0;  // orders the read among the home's invalidations
  bool is_stale = false;  // a write is in progress, so the line must be refreshed before a hit
  Stamp group_time = {};  // the group's time at the read; only for logged values
  bool operator==(const FillHeader&) const = default;
};

void encode(const FillHeader& fill, std::string& out);
// Decodes the FillHeader header at the front of `bytes`, and advances `bytes` to the response after
// it.
[[nodiscard]] Result<FillHeader> consume_fill_header(std::string_view& bytes);

}  // namespace quorate::coherence
