// SPDX-License-Identifier: Apache-2.0
#include "clients/http/avoided_nodes.h"

#include "env/thread.h"

namespace quorate::client {
namespace {

constexpr std::chrono::seconds kAvoidedNodeCheckInterval(2);

}  // namespace

void AvoidedNodes::await_first_node(const std::vector<std::string>& nodes, const Check& check,
                                    std::chrono::nanoseconds timeout) {
  std::call_once(first_checks_once_, [&] {
    std::unique_lock lock(mutex_);
    for (const std::string& node : nodes) {
      start_first_check(node, check);
    }
    first_check_finished_.wait_for(lock, timeout, [this] {
      return has_first_response_ || failed_first_checks_ == first_checks_.size();
    });
  });
}

void AvoidedNodes::start_first_check(const std::string& node, const Check& check) {
  next_checks_[node] = Clock::now() + kAvoidedNodeCheckInterval;
  const auto run = [this, node, check](const std::stop_token& stop) {
    const bool has_responded = check(node, stop);
    const std::lock_guard lock(mutex_);
    if (has_responded) {
      next_checks_.erase(node);
      has_first_response_ = true;
    } else {
      ++failed_first_checks_;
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
