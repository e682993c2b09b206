// SPDX-License-Identifier: Apache-2.0
#include "clients/http/avoided_nodes.h"

namespace quorate::client {
namespace {

constexpr std::chrono::seconds kAvoidedNodeCheckInterval(2);

}  // namespace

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
