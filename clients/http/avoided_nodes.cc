// SPDX-License-Identifier: Apache-2.0
#include "clients/http/avoided_nodes.h"

#include <algorithm>

#include "env/thread.h"

namespace quorate::client {
namespace {

constexpr std::chrono::seconds kAvoidedNodeCheckInterval(2);

}  // namespace

void AvoidedNodes::await_first_node(const std::vector<std::string>& addresses, const Check& check,
                                    std::chrono::nanoseconds timeout, const OnChosen& on_chosen) {
  std::call_once(first_checks_once_, [&] {
    const Clock::time_point deadline = Clock::now() + timeout;
    std::vector<std::string> nodes;  // a repeated address must not count twice in a majority
    for (const std::string& address : addresses) {
      if (!std::ranges::contains(nodes, address)) {
        nodes.push_back(address);
      }
    }
    std::unique_lock lock(mutex_);
    first_results_.resize(nodes.size());
    start_first_check(0, nodes.front(), check);
    first_check_finished_.wait_until(
        lock, std::min(deadline, Clock::now() + kFirstNodeHeadStart),
        [this] { return first_results_.front().state != FirstCheck::State::kPending; });
    const auto is_final = [this] { return choose_first_node(first_results_).is_final; };
    for (size_t index = 1; index < nodes.size() && !is_final(); ++index) {
      start_first_check(index, nodes[index], check);
    }
    first_check_finished_.wait_until(lock, deadline, is_final);
    const size_t chosen = choose_first_node(first_results_).node;
    const FirstCheck result = first_results_[chosen];
    if (result.state == FirstCheck::State::kPending) {
      next_checks_.erase(nodes[chosen]);
    }
    lock.unlock();
    on_chosen(nodes[chosen], result.cluster_id);
  });
}

void AvoidedNodes::start_first_check(size_t index, const std::string& node, const Check& check) {
  next_checks_[node] = Clock::now() + kAvoidedNodeCheckInterval;
  const auto run = [this, node, index, check](const std::stop_token& stop) {
    const std::optional<std::string> cluster_id = check(node, stop);
    const std::lock_guard lock(mutex_);
    if (cluster_id.has_value()) {
      next_checks_.erase(node);
      first_results_[index] = {FirstCheck::State::kPassed, *cluster_id};
    } else {
      next_checks_[node] = Clock::now() + kAvoidedNodeCheckInterval;
      first_results_[index] = {FirstCheck::State::kFailed};
    }
    first_check_finished_.notify_one();
  };
  // The program may begin to wait for signals while a check still runs.
  first_checks_.push_back(env::start_thread_without_signals<std::jthread>(run));
}

void AvoidedNodes::add(const std::string& node) {
  const std::lock_guard lock(mutex_);
  next_checks_[node] = Clock::now() + kAvoidedNodeCheckInterval;
}

void AvoidedNodes::remove(const std::string& node) {
  const std::lock_guard lock(mutex_);
  next_checks_.erase(node);
}

bool AvoidedNodes::claim_check(const std::string& node) {
  const std::lock_guard lock(mutex_);
  const auto found = next_checks_.find(node);
  if (found == next_checks_.end() || Clock::now() < found->second) {
    return false;
  }
  found->second = Clock::now() + kAvoidedNodeCheckInterval;
  return true;
}

bool AvoidedNodes::contains(const std::string& node) {
  const std::lock_guard lock(mutex_);
  return next_checks_.contains(node);
}

}  // namespace quorate::client
