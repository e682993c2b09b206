// SPDX-License-Identifier: Apache-2.0
// The information that decides whether a request that has timed out makes its node unready.
//
// Normally it does. But a user who may only read can make their own requests time out, for example
// with endless scripts, and must not be able to take every node out of a load balancer in that way.
// So such a user's timeout counts only if long writes or the scripts of other users have kept the
// group busy, and the user's own scripts and reads have not. Only the leader knows about scripts,
// so other nodes send it this query:
//
//   query = 0xfc, the wait in milliseconds u32, may_be_self_inflicted u8, user u32
//
// The answer is a status, which is ok if the timeout counts.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace quorate::node {

struct TimedOutRequest {
  Instant started_at;
  bool may_be_self_inflicted = false;
  uint32_t user = 0;  // see FairnessKey::user
};

[[nodiscard]] std::string encode_timeout_query(const TimedOutRequest& request, Instant now);
// Returns nothing for any other query.
[[nodiscard]] std::optional<TimedOutRequest> decode_timeout_query(std::string_view query,
                                                                  Instant now);

// Records how much of a replica's time each user has recently taken, for one kind of request.
class TimePerUser {
 public:
  void add(uint32_t user, Duration time, Instant now);
  // True if the user has taken enough time to explain a timeout: either in the last seconds, or in
  // one piece in the last minute.
  [[nodiscard]] bool is_heavy(uint32_t user, Instant now) const;
  // True if the other users together have taken that much in the last seconds.
  [[nodiscard]] bool are_others_heavy(uint32_t user, Instant now) const;

 private:
  // The time of one user's requests that have ended in the second after `at`.
  struct UsageSample {
    Instant at;
    uint32_t user;
    Duration time;
  };

  std::vector<UsageSample> samples_;  // oldest first
};

}  // namespace quorate::node
