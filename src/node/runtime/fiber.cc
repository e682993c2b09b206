// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/fiber.h"

#include <cxxabi.h>
#include <sys/mman.h>

#include <boost/context/detail/fcontext.hpp>
#include <cstring>

#include "base/assert.h"

#ifndef __has_feature
#define __has_feature(feature) 0
#endif
#if defined(__SANITIZE_ADDRESS__) || __has_feature(address_sanitizer)
#define QUORATE_FOLLOWS_STACKS
#include <sanitizer/asan_interface.h>
#elif defined(__SANITIZE_THREAD__)
#include <sanitizer/tsan_interface.h>
#endif

namespace quorate::node {
namespace {

// This file uses Boost's low-level fcontext functions instead of boost::context::fiber. The
// sanitizers must be told about each stack switch, and that class tells them only with its ucontext
// backend, which costs a system call per switch.
namespace fcontext = boost::context::detail;

// The size of the inaccessible region below the stack. It is large enough that no stack frame jumps
// over it, and a multiple of every usual page size.
constexpr size_t kGuardBytes = 64 * 1024;
constexpr size_t kIdleFibersMax = 4;

// The exceptions that a thread is handling, as the Itanium C++ ABI defines them (section 2.2.2).
// Fibers share a thread, so this state is swapped when they switch.
struct ExceptionGlobals {
  void* caught = nullptr;
  unsigned int uncaught = 0;
};

ExceptionGlobals exchange_exceptions(const ExceptionGlobals& next) {
  ExceptionGlobals previous;
  void* const thread_globals = abi::__cxa_get_globals();
  std::memcpy(&previous, thread_globals, sizeof(previous));
  std::memcpy(thread_globals, &next, sizeof(next));
  return previous;
}

}  // namespace

std::unique_ptr<Fiber> Fiber::make() {
  void* const memory = mmap(nullptr, kGuardBytes + kStackBytes, PROT_READ | PROT_WRITE,
                            MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
  if (memory == MAP_FAILED) {
    return nullptr;
  }
  std::unique_ptr<Fiber> fiber(new Fiber(static_cast<char*>(memory)));
  if (mprotect(memory, kGuardBytes, PROT_NONE) != 0) {
    return nullptr;
  }
  return fiber;
}

Fiber::Fiber(char* memory) : memory_(memory) {
  const auto enter = [](fcontext::transfer_t from) {
    static_cast<Fiber*>(from.data)->run_jobs(from.fctx);
  };
  fiber_stack_.context =
      fcontext::make_fcontext(memory + kGuardBytes + kStackBytes, kStackBytes, enter);
  fiber_stack_.bottom = memory + kGuardBytes;
  fiber_stack_.bytes = kStackBytes;
#ifdef __SANITIZE_THREAD__
  fiber_stack_.tsan_fiber = __tsan_create_fiber(0);
#endif
}

Fiber::~Fiber() {
  ASSERT(job_ == nullptr, "a fiber must not be destroyed while its job is paused");
#ifdef QUORATE_FOLLOWS_STACKS
  __asan_unpoison_memory_region(fiber_stack_.bottom, fiber_stack_.bytes);
#elif defined(__SANITIZE_THREAD__)
  __tsan_destroy_fiber(fiber_stack_.tsan_fiber);
#endif
  munmap(memory_, kGuardBytes + kStackBytes);
}

bool Fiber::start(Job& job) {
  ASSERT(job_ == nullptr);
  job_ = &job;
  return resume();
}

bool Fiber::resume() {
  ASSERT(job_ != nullptr);
  switch_to(fiber_stack_, caller_stack_);
  return job_ == nullptr;
}

// The job may pause inside a catch block while the loop and other jobs throw their own exceptions.
// So the thread's exception state is saved and restored around the switch.
void Fiber::pause() {
  ASSERT(job_ != nullptr);
  const ExceptionGlobals saved_globals = exchange_exceptions({});
  switch_to(caller_stack_, fiber_stack_);
  exchange_exceptions(saved_globals);
}

void Fiber::run_jobs(void* caller) noexcept {
  caller_stack_.context = caller;
#ifdef QUORATE_FOLLOWS_STACKS
  __sanitizer_finish_switch_fiber(nullptr, &caller_stack_.bottom, &caller_stack_.bytes);
#endif
  // Never returns: the fiber is reused for the next job.
  while (true) {
    job_->run();
    job_ = nullptr;
    switch_to(caller_stack_, fiber_stack_);
  }
}

void Fiber::switch_to(StackContext& target, [[maybe_unused]] StackContext& source) {
#ifdef QUORATE_FOLLOWS_STACKS
  void* frames = nullptr;
  __sanitizer_start_switch_fiber(&frames, target.bottom, target.bytes);
#elif defined(__SANITIZE_THREAD__)
  source.tsan_fiber = __tsan_get_current_fiber();
  __tsan_switch_to_fiber(target.tsan_fiber, 0);
#endif
  target.context = fcontext::jump_fcontext(target.context, this).fctx;
#ifdef QUORATE_FOLLOWS_STACKS
  __sanitizer_finish_switch_fiber(frames, &target.bottom, &target.bytes);
#endif
}

std::unique_ptr<Fiber> FiberPool::acquire() {
  if (idle_.empty()) {
    return Fiber::make();
  }
  std::unique_ptr<Fiber> fiber = std::move(idle_.back());
  idle_.pop_back();
  return fiber;
}

void FiberPool::release(std::unique_ptr<Fiber> fiber) {
  if (idle_.size() < kIdleFibersMax) {
    idle_.push_back(std::move(fiber));
  }
}

}  // namespace quorate::node
