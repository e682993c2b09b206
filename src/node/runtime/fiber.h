// SPDX-License-Identifier: Apache-2.0
// Fiber: an extra stack on the event loop's thread, on which a job can pause and resume later.
//
// A context switch is a Boost.Context call that swaps the registers; it makes no system call and
// allocates nothing. A job may use exceptions and longjmp internally, even across a pause, but
// neither may propagate out of the job. Guard pages below the stack catch an overflow.
#pragma once

#include <cstddef>
#include <memory>
#include <vector>

namespace quorate::node {

class Fiber {
 public:
  static constexpr size_t kStackBytes = 1024 * 1024;

  class Job {
   public:
    virtual ~Job() = default;
    virtual void run() = 0;
  };

  // Returns null if the system has no memory for the stack.
  [[nodiscard]] static std::unique_ptr<Fiber> make();
  // REQUIRES: no job is paused.
  ~Fiber();
  Fiber(const Fiber&) = delete;
  Fiber& operator=(const Fiber&) = delete;

  // Both return true if the job has finished, and false if it has paused.
  [[nodiscard]] bool start(Job& job);
  [[nodiscard]] bool resume();
  // Suspends the running job and switches back to the caller of start() or resume(). Only the job
  // may call this. It returns at the next resume().
  void pause();

 private:
  // The saved state of a stack, either the fiber's or its caller's. Only the sanitizers need the
  // fields after `context`.
  struct StackContext {
    void* context = nullptr;
    const void* bottom = nullptr;
    size_t bytes = 0;
    void* tsan_fiber = nullptr;
  };

  explicit Fiber(char* memory);
  [[noreturn]] void run_jobs(void* caller) noexcept;
  void switch_to(StackContext& target, StackContext& source);

  char* const memory_;
  Job* job_ = nullptr;
  StackContext fiber_stack_;
  StackContext caller_stack_;
};

// A pool of the node's unused fibers. A job that does not pause finishes before the next job
// starts, so one fiber is usually enough.
class FiberPool {
 public:
  // Returns null if there is no memory for a new stack.
  [[nodiscard]] std::unique_ptr<Fiber> acquire();
  void release(std::unique_ptr<Fiber> fiber);

 private:
  std::vector<std::unique_ptr<Fiber>> idle_;
};

}  // namespace quorate::node
