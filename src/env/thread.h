// SPDX-License-Identifier: Apache-2.0
// Starts background threads that receive no signals.
#pragma once

#include <pthread.h>

#include <csignal>
#include <thread>
#include <utility>

namespace quorate::env {

// Starts a thread in which all signals are blocked, so that they are delivered to the threads that
// expect them. A signal that arrives during this call is delivered afterwards.
template <class Thread = std::thread, class F>
[[nodiscard]] Thread start_thread_without_signals(F&& function) {
  sigset_t all_signals;
  sigset_t old_mask;
  sigfillset(&all_signals);
  pthread_sigmask(SIG_SETMASK, &all_signals, &old_mask);
  Thread thread(std::forward<F>(function));
  pthread_sigmask(SIG_SETMASK, &old_mask, nullptr);
  return thread;
}

}  // namespace quorate::env
