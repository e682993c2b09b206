// SPDX-License-Identifier: Apache-2.0
// OtherNodes: the nodes of a cluster that a program was not given. A program that runs for long
// learns their addresses from the cluster, so that it goes on after the end of the nodes that it
// was given.
//
// Clients made from copies of one Options share it. Any thread may call it.
#pragma once

#include <chrono>
#include <map>
#include <mutex>
#include <string>
#include <string_view>
#include <vector>

#include "cli/client/http_client.h"

namespace quorate::client {

// Identity: the cluster that a program talks to. The first response says which it is, and nodes of
// any other cluster refuse the requests from then on. If most of the given addresses lead to one
// other cluster, that one has replaced the first, as after a restore, and the program moves to it.
class Identity {
 public:
  // The value of the header Quorate-Cluster for the next request.
  [[nodiscard]] std::string wanted();
  // `node` has responded with this value.
  void learn(const Options& options, const std::string& node, std::string_view cluster);

 private:
  std::mutex mutex_;
  std::string cluster_;
  std::map<std::string, std::string> said_;  // by each given address, last
};

class OtherNodes {
 public:
  Identity identity;

  // Asks `node`, which has just answered, for the addresses of all. Does so once a minute at most,
  // and not in the first second, because most commands end before it.
  void learn(const Options& options, const std::string& node);
  // Returns another node that responds, or an empty text. Each call tries one address, because the
  // addresses that nodes advertise may be unreachable from here.
  [[nodiscard]] std::string next(const Options& options);

 private:
  using Clock = std::chrono::steady_clock;

  std::mutex mutex_;  // of everything below; never held during a request
  Clock::time_point learn_at_ = Clock::now() + std::chrono::seconds(1);
  std::string cluster_;
  std::vector<std::string> addresses_;
  size_t position_ = 0;
};

}  // namespace quorate::client
