// SPDX-License-Identifier: Apache-2.0
// The messages between a holder of cached lines and their home, besides reads. The format is in
// docs/formats/cache.md.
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

// `sent` is a reading of the holder's monotonic clock. The Grant returns it unchanged.
struct Renew {
  Instant sent;
  bool operator==(const Renew&) const = default;
};

// The lease counts from `sent`. Lines that were filled in another session are invalid.
struct Grant {
  Instant sent;
  uint64_t session = 0;
  Duration lease;
  bool operator==(const Grant&) const = default;
};

// `number` identifies the invalidation at its home. The Acknowledgement returns it.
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

// The prefix of the home's response to a cacheable read.
struct Fill {
  bool keep = false;  // if false, do not cache, and ignore the other fields
  uint64_t session = 0;
  Duration left = Keepable::kForever;
  Duration lease = {};  // counts from when the request was sent; zero: no lease
  bool operator==(const Fill&) const = default;
};

void encode(const Fill& fill, std::string& out);
// Removes the Fill from the front of `bytes`, leaving the response itself.
[[nodiscard]] Result<Fill> take_fill(std::string_view& bytes);

}  // namespace quorate::coherence
