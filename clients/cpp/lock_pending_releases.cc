// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/lock_pending_releases.h"

#include <algorithm>
#include <utility>

namespace quorate {
namespace {

// A refusal is an answer, too: then there is nothing left to release.
bool is_answered(const Status& status) {
  return status.code() != Code::kUnavailable && status.code() != Code::kUnknownOutcome &&
         status.code() != Code::kTimeout;
}

}  // namespace

void PendingReleases::add(PendingRelease release) {
  const std::lock_guard guard(mutex_);
  owed_.push_back(std::move(release));
}

bool PendingReleases::pay() {
  const std::lock_guard paying(paying_);
  return pay_all();
}

bool PendingReleases::try_to_pay() {
  const std::unique_lock paying(paying_, std::try_to_lock);
  return paying.owns_lock() && pay_all();
}

bool PendingReleases::pay_all() {
  std::unique_lock guard(mutex_);
  while (!owed_.empty()) {
    const PendingRelease release = owed_.front();
    guard.unlock();
    const bool is_paid = std::visit([this](const auto& each) { return pay(each); }, release);
    if (!is_paid) {
      return false;
    }
    guard.lock();
    owed_.pop_front();
  }
  return true;
}

bool PendingReleases::pay(const locks::Return& lock) {
  return is_answered(backend_.give_back(lock));
}

// An upgrade that was granted unheard stays (docs/decisions/locks.md).
bool PendingReleases::pay(const locks::Claim& claim) {
  const Result<uint64_t> token = backend_.resolve_claim(claim);
  const bool is_granted = token.ok() && *token != 0;
  if (is_granted && claim.is_upgrade) {
    grants_.set_token(claim.items.front().name, *token);
  } else if (is_granted) {
    for (const locks::Item& item : claim.items) {
      add(locks::Return{item.name, std::max<uint64_t>(item.permits, 1), item.held});
    }
  }
  return is_answered(token.status());
}

}  // namespace quorate
