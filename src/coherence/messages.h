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

// `sent` is by the holder's own monotonic clock, and comes back unchanged.
struct Renew {
  Instant sent;
  bool operator==(const Renew&) const = default;
};

// A lease counts from `sent`. Lines that were filled in another session are void.
struct Grant {
  Instant sent;
  uint64_t session = 0;
  Duration lease;
  bool operator==(const Grant&) const = default;
};

// Its number tells apart the invalidations of one home; acknowledgements carry it back.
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

// The data in front of the answer to a read that a holder sent to the home.
struct Fill {
  bool keep = false;  // else the answer is for those who asked, and the rest says nothing
  uint64_t session = 0;
  Duration left = Keepable::kForever;
  Duration lease = {};  // counts from the sending of the request; zero: the answer grants none
  bool operator==(const Fill&) const = default;
};

void encode(const Fill& fill, std::string& out);
// Takes the fill from the front of the bytes; what is left is the answer.
[[nodiscard]] Result<Fill> take_fill(std::string_view& bytes);

}  // namespace quorate::coherence
