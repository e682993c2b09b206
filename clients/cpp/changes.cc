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
    given_ = change.cursor;
  }
  // Call fill() outside the lock, because it may resume a coroutine that calls next().
  waiter->fill(std::move(change));
}

void Watch::State::move_to(const std::string& cursor) {
  const std::lock_guard lock(mutex_);
  // Advance the cursor only if the application has read all queued changes. A watch that resumes
  // from the new cursor would skip any unread changes.
  if (changes_.empty()) {
    given_ = cursor;
  }
}

bool Watch::State::takes_more() {
  const std::lock_guard lock(mutex_);
  is_held_up_ = changes_.size() >= kChangesMax || bytes_ >= kBytesMax;
  return !is_held_up_;
}

void Watch::State::end_with(const Status& status) {
  Slot waiter;
  {
    const std::lock_guard lock(mutex_);
    if (over_.ok()) {
      over_ = status;
    }
    waiter = std::exchange(waiter_, nullptr);
  }
  if (waiter != nullptr) {
    waiter->fill(status);
  }
}

void Watch::State::next(const Slot& slot) {
  std::unique_lock lock(mutex_);
  if (changes_.empty() && over_.ok()) {
    waiter_ = slot;
    return;
  }
  if (changes_.empty()) {
    const Status status = over_;
    lock.unlock();
    return slot->fill(status);
  }
  Change change = std::move(changes_.front());
  changes_.pop_front();
  bytes_ -= bytes_of(change);
  given_ = change.cursor;
  const bool has_room = is_held_up_ && changes_.size() < kChangesMax / 2 && bytes_ < kBytesMax / 2;
  is_held_up_ = is_held_up_ && !has_room;
  lock.unlock();
  if (has_room) {
    on_room();
  }
  slot->fill(std::move(change));
}

std::string Watch::State::cursor() {
  const std::lock_guard lock(mutex_);
  return given_;
}

size_t Watch::State::bytes_of(const Change& change) {
  return change.key.size() + change.value.size() +
         (change.previous.has_value() ? change.previous->size() : 0);
}

Watch::~Watch() { state_->leave(); }

Pending<Change> Watch::next() {
  auto slot = std::make_shared<Pending<Change>::Slot>();
  state_->next(slot);
  return Pending<Change>(std::move(slot));
}

std::string Watch::cursor() const { return state_->cursor(); }

}  // namespace quorate
