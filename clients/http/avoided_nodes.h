// SPDX-License-Identifier: Apache-2.0
// AvoidedNodes: the nodes that have failed, and get no calls until they respond again. It is
// thread-safe, so that one failure warns all clients of a program.
#pragma once

#include <chrono>
#include <map>
#include <mutex>
#include <string>

namespace quorate::client {

class AvoidedNodes {
 public:
  void add(const std::string& node);
  void remove(const std::string& node);
  // Returns true if the caller should now check the health of an avoided node. A check of a silent
  // node takes long, so this returns true at most once in two seconds for each node.
  [[nodiscard]] bool claim_check(const std::string& node);

  [[nodiscard]] bool contains(const std::string& node);

 private:
  using Clock = std::chrono::steady_clock;

  std::mutex mutex_;
  std::map<std::string, Clock::time_point> next_checks_;  // by address; guarded by mutex_
};

}  // namespace quorate::client
