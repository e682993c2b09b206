// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/changes.h"

#include <utility>

namespace quorate {

void Watch::State::deliver(Change change) {
  Slot waiter;
  {
    const std::lock_guard lock(mutex_);
    if (waiter_ == nullptr) {
      bytes_ += bytes_of(change);
      changes_.push_back(std::move(change));
      return;
    }
    waiter = std::exchange(waiter_, nullptr);
    delivered_cursor_ = change.cursor;
  }
  // Call fill() outside the lock, because it may resume a coroutine that calls next().
  waiter->fill(std::move(change));
}

void Watch::State::advance_cursor(const std::string& cursor) {
  const std::lock_guard lock(mutex_);
  // Advance the cursor only if the application has read all queued changes. A watch that resumes
  // from the new cursor would skip any unread changes.
  if (changes_.empty()) {
    delivered_cursor_ = cursor;
  }
}

bool Watch::State::can_accept_more() {
  const std::lock_guard lock(mutex_);
  is_paused_ = changes_.size() >= kChangesMax || bytes_ >= kBytesMax;
  return !is_paused_;
}

void Watch::State::end_with(const Status& status) {
  Slot waiter;
  {
    const std::lock_guard lock(mutex_);
    if (end_status_.ok()) {
      end_status_ = status;
    }
    waiter = std::exchange(waiter_, nullptr);
  }
  if (waiter != nullptr) {
    waiter->fill(status);
  }
}

void Watch::State::next(const Slot& slot) {
  std::unique_lock lock(mutex_);
  if (changes_.empty() && end_status_.ok()) {
    waiter_ = slot;
    return;
  }
  if (changes_.empty()) {
    const Status status = end_status_;
    lock.unlock();
    return slot->fill(status);
  }
  Change change = std::move(changes_.front());
  changes_.pop_front();
  bytes_ -= bytes_of(change);
  delivered_cursor_ = change.cursor;
  const bool should_resume =
      is_paused_ && changes_.size() < kChangesMax / 2 && bytes_ < kBytesMax / 2;
  is_paused_ = is_paused_ && !should_resume;
  lock.unlock();
  if (should_resume) {
    on_space_available();
  }
  slot->fill(std::move(change));
}

std::string Watch::State::cursor() {
  const std::lock_guard lock(mutex_);
  return delivered_cursor_;
}

size_t Watch::State::bytes_of(const Change& change) {
  return change.key.size() + change.value.size() +
         (change.previous.has_value() ? change.previous->size() : 0);
}

Watch::~Watch() { state_->cancel(); }

Pending<Change> Watch::next() {
  auto slot = std::make_shared<Pending<Change>::Slot>();
  state_->next(slot);
  return Pending<Change>(std::move(slot));
}

std::string Watch::cursor() const { return state_->cursor(); }

}  // namespace quorate
