// SPDX-License-Identifier: Apache-2.0
// KvWatches: the watches of this node's Redis clients, and the timer that drives them.
//
//   KV.WATCH PREFIX user: AFTER 1:204,2:77
//     ready CURSOR                                              the answer
//     put | delete | expire  CURSOR key value version revision previous     as they happen
//     progress CURSOR                                           each second without another word
//
// Events are pushes of RESP3. For a client of RESP2 they are arrays, and its connection then
// accepts few other commands, as after SUBSCRIBE. A client that resumes with the last cursor, over
// any connection and node, receives every change once, and those of one group in their order.
#pragma once

#include <memory>
#include <string_view>
#include <vector>

#include "env/clock.h"
#include "env/timer.h"
#include "service/kv/edge/resp/client.h"
#include "service/kv/edge/resp/watching.h"
#include "service/kv/watches.h"

namespace quorate::edge::resp {

class WatchSink;

class KvWatches final : public Watching, public std::enable_shared_from_this<KvWatches> {
 public:
  KvWatches(service::kv::Api& api, const env::Clock& clock, env::Timer& timer)
      : api_(api), watches_(api), clock_(clock), timer_(timer) {}

  [[nodiscard]] Result<uint64_t> start(Client& client, std::string_view prefix,
                                       std::optional<std::string_view> after,
                                       Ticket ticket) override;
  void stop(uint64_t id) override { watches_.stop(id); }

 private:
  void pump();

  service::kv::Api& api_;
  service::kv::Watches watches_;
  const env::Clock& clock_;
  env::Timer& timer_;
  std::vector<std::weak_ptr<WatchSink>> sinks_;  // for their progress
  Instant beat_at_;
  bool pumping_ = false;
};

}  // namespace quorate::edge::resp
