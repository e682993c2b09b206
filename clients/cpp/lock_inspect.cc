// SPDX-License-Identifier: Apache-2.0
// The calls of a session that examine or break the locks of others.
#include <algorithm>
#include <map>
#include <thread>
#include <utility>

#include "clients/cpp/lock_state.h"

namespace quorate {
namespace {

using Clock = client::LeaseClock;
using client::nanos;

constexpr std::chrono::nanoseconds kLockPollInterval = std::chrono::milliseconds(250);

using States = std::map<std::string, LockState>;

Result<States> all_of(locks::Backend& backend, const std::string& prefix) {
  States states;
  for (bool more = true; more;) {
    Result<std::vector<LockState>> page =
        backend.list(prefix, states.empty() ? "" : states.rbegin()->first);
    RETURN_IF_ERROR(page);
    more = !page->empty();
    for (LockState& lock : *page) {
      states[lock.name] = std::move(lock);
    }
  }
  return states;
}

// False once it is enough.
bool show_changes(const States& before, const States& now, const LockSession::See& see) {
  const bool wants_more = std::all_of(before.begin(), before.end(), [&](const auto& lock) {
    return now.contains(lock.first) || see({.name = lock.first});
  });
  return wants_more && std::all_of(now.begin(), now.end(), [&](const auto& lock) {
           const auto known = before.find(lock.first);
           return (known != before.end() && known->second == lock.second) || see(lock.second);
         });
}

}  // namespace

Result<std::pair<std::string, uint64_t>> LockSession::holder(const std::string& name) {
  const Result<LockInfo> found = info(name);
  RETURN_IF_ERROR(found);
  if (found->holders.empty()) {
    return Status(Code::kNotFound, "nobody holds it");
  }
  return std::pair(found->holders.front().owner, found->holders.front().token);
}

Result<LockInfo> LockSession::info(const std::string& name) { return state_->backend->info(name); }

Result<std::vector<LockState>> LockSession::list(const std::string& prefix,
                                                 const std::string& after) {
  return state_->backend->list(prefix, after);
}

Result<uint64_t> LockSession::break_lock(const std::string& name, const std::string& owner) {
  return state_->backend->break_lock(name, owner);
}

Status LockSession::watch(const std::string& prefix, const See& see, Duration period) {
  const Clock::time_point end = Clock::now() + nanos(period);
  for (States shown; Clock::now() < end;) {
    Result<States> states = all_of(*state_->backend, prefix);
    RETURN_IF_ERROR(states);
    if (!show_changes(shown, *states, see)) {
      break;
    }
    shown = std::move(*states);
    std::this_thread::sleep_for(std::min(kLockPollInterval, end - Clock::now()));
  }
  return Status::success();
}

}  // namespace quorate
