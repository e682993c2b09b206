// SPDX-License-Identifier: Apache-2.0
#include "clients/http/avoided_nodes.h"

#include "env/thread.h"

namespace quorate::client {
namespace {

constexpr std::chrono::seconds kAvoidedNodeCheckInterval(2);

}  // namespace

void AvoidedNodes::await_first_node(const std::vector<std::string>& nodes, const Check& check,
                                    std::chrono::nanoseconds timeout, const OnChosen& on_chosen) {
  std::call_once(first_checks_once_, [&] {
    std::unique_lock lock(mutex_);
    for (const std::string& node : nodes) {
      start_first_check(node, check);
    }
    first_check_finished_.wait_for(
        lock, timeout, [this] { return choose_first_node(first_results_).has_value(); });
    std::vector<FirstCheck> results = first_results_;
    lock.unlock();
    for (FirstCheck& result : results) {
      if (result.state == FirstCheck::State::kPending) {
        result.state = FirstCheck::State::kFailed;
      }
    }
    const size_t chosen = *choose_first_node(results);
    on_chosen(nodes[chosen], results[chosen].cluster_id);
  });
}

void AvoidedNodes::start_first_check(const std::string& node, const Check& check) {
  next_checks_[node] = Clock::now() + kAvoidedNodeCheckInterval;
  const size_t index = first_results_.size();
  first_results_.emplace_back();
  const auto run = [this, node, index, check](const std::stop_token& stop) {
    const std::optional<std::string> cluster_id = check(node, stop);
    const std::lock_guard lock(mutex_);
    if (cluster_id.has_value()) {
      next_checks_.erase(node);
      first_results_[index] = {FirstCheck::State::kPassed, *cluster_id};
    } else {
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
