// SPDX-License-Identifier: Apache-2.0
// AvoidedNodes: the nodes that have failed, and get no calls until they respond again. It is
// thread-safe, so that one failure warns all clients of a program.
#pragma once

#include <chrono>
#include <condition_variable>
#include <functional>
#include <map>
#include <mutex>
#include <optional>
#include <stop_token>
#include <string>
#include <thread>
#include <vector>

#include "clients/http/first_node.h"

namespace quorate::client {

class AvoidedNodes {
 public:
  // Returns the id of the node's cluster, or nothing if the node has not responded. It runs on its
  // own thread, and may outlive its caller.
  using Check =
      std::function<std::optional<std::string>(const std::string& node, const std::stop_token&)>;
  using OnChosen = std::function<void(const std::string& node, const std::string& cluster_id)>;

  // Checks the first of `nodes`, and all others at once unless it responds within its head start.
  // Waits until choose_first_node() is final, but at most for `timeout`. Each checked node is
  // avoided until it responds. Only the first call checks, and no call returns before `on_chosen`.
  void await_first_node(const std::vector<std::string>& addresses, const Check& check,
                        std::chrono::nanoseconds timeout, const OnChosen& on_chosen);
  void add(const std::string& node);
  void remove(const std::string& node);
  // Returns true if the caller should now check the health of an avoided node. A check of a silent
  // node takes long, so this returns true at most once in two seconds for each node.
  [[nodiscard]] bool claim_check(const std::string& node);

  [[nodiscard]] bool contains(const std::string& node);

 private:
  using Clock = std::chrono::steady_clock;

  // REQUIRES: mutex_ is held.
  void start_first_check(size_t index, const std::string& node, const Check& check);

  std::once_flag first_checks_once_;
  std::condition_variable first_check_finished_;
  std::mutex mutex_;                                      // guards the members below
  std::map<std::string, Clock::time_point> next_checks_;  // by address
  std::vector<FirstCheck> first_results_;
  std::vector<std::jthread> first_checks_;  // declared last, because they use the other members
};

}  // namespace quorate::client
