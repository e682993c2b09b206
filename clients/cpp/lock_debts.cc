// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/lock_debts.h"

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

void Debts::add(Debt debt) {
  const std::lock_guard guard(mutex_);
  owed_.push_back(std::move(debt));
}

bool Debts::pay() {
  const std::lock_guard paying(paying_);
  return pay_all();
}

bool Debts::try_to_pay() {
  const std::unique_lock paying(paying_, std::try_to_lock);
  return paying.owns_lock() && pay_all();
}

bool Debts::pay_all() {
  std::unique_lock guard(mutex_);
  while (!owed_.empty()) {
    const Debt debt = owed_.front();
    guard.unlock();
    const bool is_paid = std::visit([this](const auto& each) { return pay(each); }, debt);
    if (!is_paid) {
      return false;
    }
    guard.lock();
    owed_.pop_front();
  }
  return true;
}

bool Debts::pay(const locks::Return& lock) { return is_answered(door_.give_back(lock)); }

// An upgrade that was granted unheard stays (docs/decisions/locks.md).
bool Debts::pay(const locks::Claim& claim) {
  const Result<uint64_t> token = door_.settle(claim);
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
