// SPDX-License-Identifier: Apache-2.0
// LoopMutex: lets other threads use the objects of an event loop while that loop is in the kernel.
//
// The loop's thread holds the mutex at all other times. So its objects need no locks of their own,
// not even for the state that a const method changes, such as the access time of a key.
//
// Neither side can starve. The loop waits only for the thread that holds the mutex, because others
// do not compete with the loop. Another thread gives up after kTryLockTimeout, and posts its work
// instead.
#pragma once

#include <atomic>
#include <chrono>
#include <mutex>

namespace quorate::os {

class LoopMutex {
 public:
  void lock_for_loop() {
    is_claimed_by_loop_.store(true, std::memory_order_relaxed);
    if (!spin_until([this] { return mutex_.try_lock(); }, kLoopSpinTime)) {
      mutex_.lock();
    }
  }
  void unlock_for_loop() {
    mutex_.unlock();
    is_claimed_by_loop_.store(false, std::memory_order_relaxed);
  }

  // try_lock() and unlock() are for all other threads.
  [[nodiscard]] bool try_lock() {
    const auto try_once = [this] {
      return !is_claimed_by_loop_.load(std::memory_order_relaxed) && mutex_.try_lock();
    };
    return spin_until(try_once, kTryLockTimeout);
  }
  void unlock() { mutex_.unlock(); }

 private:
  // This is about the cost of the alternative: two thread switches.
  static constexpr std::chrono::microseconds kTryLockTimeout{20};
  // This covers a lookup. A thread that takes longer was probably preempted, perhaps by the loop.
  static constexpr std::chrono::microseconds kLoopSpinTime{3};

  template <class Attempt>
  [[nodiscard]] static bool spin_until(Attempt succeeds, std::chrono::microseconds timeout) {
    if (succeeds()) {
      return true;
    }
    const auto deadline = std::chrono::steady_clock::now() + timeout;
    while (std::chrono::steady_clock::now() < deadline) {
      if (succeeds()) {
        return true;
      }
    }
    return false;
  }

  std::mutex mutex_;
  std::atomic<bool> is_claimed_by_loop_ = false;  // only sets the priority; mutex_ orders memory
};

}  // namespace quorate::os
