// SPDX-License-Identifier: Apache-2.0
// Fiber: a second stack of the loop's thread, on which a job can pause and be continued later.
//
// A switch is a function call of Boost.Context that exchanges the registers; it makes no system
// call and allocates nothing. A job may throw and catch exceptions and use longjmp, also across a
// pause, but nothing may leave the job in these ways. Below the stack lies memory that faults when
// touched.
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

  // These two return true if the job has ended, and false if it has paused.
  [[nodiscard]] bool start(Job& job);
  [[nodiscard]] bool resume();
  // The job calls this; it returns at the next resume().
  void pause();

 private:
  // One side of a switch. All but the context is for the sanitizers, which follow the stacks.
  struct Side {
    void* context = nullptr;
    const void* bottom = nullptr;
    size_t bytes = 0;
    void* thread = nullptr;
  };

  explicit Fiber(char* memory);
  [[noreturn]] void serve(void* caller) noexcept;
  void switch_to(Side& target, Side& source);

  char* const memory_;
  Job* job_ = nullptr;
  Side own_;
  Side caller_;
};

// The idle fibers of a node. Only a job that pauses keeps its fiber, so one is usually enough.
class Fibers {
 public:
  // Returns null as Fiber::make() does.
  [[nodiscard]] std::unique_ptr<Fiber> acquire();
  void give_back(std::unique_ptr<Fiber> fiber);

 private:
  std::vector<std::unique_ptr<Fiber>> idle_;
};

}  // namespace quorate::node
