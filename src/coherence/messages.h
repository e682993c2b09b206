// SPDX-License-Identifier: Apache-2.0
// The lease and invalidation messages of the cache protocol. They are exchanged between a node that
// caches responses (the holder) and the leader of the Raft group that the responses come from (the
// home). The format is in docs/formats/cache.md.
//
//   holder                          home
//     |------ Renew(sent) ----------->|      with the heartbeats between nodes
//     |<----- Grant(sent, session) ---|
//     |<----- Invalidation #n --------|      before a write, and again with each renewal
//     |------ Acknowledgement #n ---->|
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

// Asks for a new lease. `sent` is the time on the sender's monotonic clock. The Grant echoes it and
// the lease counts from that time, so a delayed Grant cannot lengthen the lease.
struct Renew {
  Instant sent;
  bool operator==(const Renew&) const = default;
};

// A lease, during which the receiver may serve reads from its cache. It expires at `sent` +
// `lease`, where `sent` is copied from the receiver's Renew. Responses that were cached under
// another `session` number are invalid.
struct Grant {
  Instant sent;
  uint64_t session = 0;
  Duration lease;
  bool operator==(const Grant&) const = default;
};

// Tells a node to drop cached responses. The node replies with an Acknowledgement that has the same
// `number`.
struct Invalidation {
  uint64_t number = 0;
  GroupId group;
  bool everything = false;  // all lines of the group
  std::vector<LineId> lines = {};
  bool operator==(const Invalidation&) const = default;
};

struct Acknowledgement {
  uint64_t number = 0;
  GroupId group;
  bool operator==(const Acknowledgement&) const = default;
};

using Message = std::variant<Renew, Grant, Invalidation, Acknowledgement>;

void encode(const Message& message, std::string& out);
[[nodiscard]] Result<Message> decode_message(std::string_view bytes);

// The header that a group's leader puts in front of its response to a cacheable read. It says
// whether, and for how long, the response may be cached.
struct Fill {
  bool keep = false;  // if false, do not cache, and ignore the other fields
  uint64_t session = 0;
  Duration left = Keepable::kForever;
  Duration lease = {};  // a new lease, from when the request was sent; zero if none
  bool operator==(const Fill&) const = default;
};

void encode(const Fill& fill, std::string& out);
// Decodes the Fill header at the front of `bytes`, and advances `bytes` to the response after it.
[[nodiscard]] Result<Fill> take_fill(std::string_view& bytes);

}  // namespace quorate::coherence
