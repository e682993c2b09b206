// SPDX-License-Identifier: Apache-2.0
// Pending: the result of a call in progress. Task: a coroutine that waits for such results.
//
//   Task<int64_t> visit(Client& client, std::string page) {
//     auto count = co_await client.increment("visits:" + page);
//     co_return count.ok() ? *count : 0;
//   }
//   visit(client, "home").wait();                // or co_await it, or start() it
//
// wait() blocks its thread; co_await does not. After a co_await, the coroutine continues on the
// thread that completed the call, which is the client's I/O thread or the thread of an embedded
// node. It must not block that thread, so wait() and all other blocking calls fail there.
#pragma once

#include <condition_variable>
#include <coroutine>
#include <exception>
#include <memory>
#include <mutex>
#include <optional>
#include <type_traits>
#include <utility>

#include "quorate/status.h"

namespace quorate {

namespace internal {

// Returns true on the I/O thread of a client, and on the thread of an embedded node.
[[nodiscard]] bool is_event_loop_thread();

// The part of a Task's promise that stores the value of co_return.
template <class T>
struct TaskValue {
  void return_value(T returned) { value.emplace(std::move(returned)); }
  T release_value() { return std::move(*value); }
  std::optional<T> value;
};
template <>
struct TaskValue<void> {
  void return_void() {}
  void release_value() {}
};

}  // namespace internal

template <class T>
class [[nodiscard]] Pending {
 public:
  using Outcome = std::conditional_t<std::is_void_v<T>, Status, Result<T>>;

  // Internal: the state shared with the asynchronous operation, which must call fill() exactly
  // once.
  class Slot {
   public:
    void fill(Outcome result) {
      std::coroutine_handle<> waiter;
      {
        const std::lock_guard lock(mutex_);
        result_.emplace(std::move(result));
        waiter = std::exchange(waiter_, nullptr);
        filled_.notify_all();
      }
      // Resume the coroutine after unlocking the mutex, because await_resume() locks it too.
      if (waiter) {
        waiter.resume();
      }
    }

   private:
    friend class Pending;
    std::mutex mutex_;
    std::condition_variable filled_;
    std::optional<Outcome> result_;
    std::coroutine_handle<> waiter_;
  };

  explicit Pending(std::shared_ptr<Slot> slot) : slot_(std::move(slot)) {}

  [[nodiscard]] bool ready() const {
    const std::lock_guard lock(slot_->mutex_);
    return slot_->result_.has_value();
  }
  // Blocks until the result is available and returns it. Call wait() only once. On a thread that
  // must not block, it fails with kUnknownOutcome, because the call continues.
  Outcome wait() {
    std::unique_lock lock(slot_->mutex_);
    if (!slot_->result_.has_value() && internal::is_event_loop_thread()) {
      return Status(Code::kUnknownOutcome, "wait() must not block in a callback or after co_await");
    }
    slot_->filled_.wait(lock, [this] { return slot_->result_.has_value(); });
    return std::move(*slot_->result_);
  }

  [[nodiscard]] bool await_ready() const { return ready(); }
  bool await_suspend(std::coroutine_handle<> waiter) {
    const std::lock_guard lock(slot_->mutex_);
    if (slot_->result_.has_value()) {
      return false;
    }
    slot_->waiter_ = waiter;
    return true;
  }
  Outcome await_resume() {
    const std::lock_guard lock(slot_->mutex_);
    return std::move(*slot_->result_);
  }

 private:
  std::shared_ptr<Slot> slot_;
};

// A Task is lazy: it starts only on co_await, wait() or start(). An exception that escapes from it
// terminates the program.
template <class T = void>
class [[nodiscard]] Task {
 public:
  class promise_type : public internal::TaskValue<T> {
   public:
    Task get_return_object() { return Task(Handle::from_promise(*this)); }
    std::suspend_always initial_suspend() noexcept { return {}; }
    auto final_suspend() noexcept {
      struct FinalAwaiter {
        bool await_ready() noexcept { return false; }
        std::coroutine_handle<> await_suspend(Handle handle) noexcept {
          return handle.promise().next_;
        }
        void await_resume() noexcept {}
      };
      return FinalAwaiter{};
    }
    void unhandled_exception() { std::terminate(); }

   private:
    friend class Task;
    std::coroutine_handle<> next_ = std::noop_coroutine();
  };

  Task(Task&& other) noexcept : handle_(std::exchange(other.handle_, nullptr)) {}
  Task& operator=(Task&&) = delete;
  ~Task() {
    if (handle_) {
      handle_.destroy();
    }
  }

  [[nodiscard]] bool await_ready() const { return false; }
  std::coroutine_handle<> await_suspend(std::coroutine_handle<> next) {
    handle_.promise().next_ = next;
    return handle_;
  }
  T await_resume() { return handle_.promise().release_value(); }

  // Starts the task and returns its pending result. The task runs on this thread until it first
  // suspends. After each co_await, it continues on the thread that completed the awaited call.
  [[nodiscard]] Pending<T> start() && {
    auto slot = std::make_shared<typename Pending<T>::Slot>();
    run(std::move(*this), slot);
    return Pending<T>(slot);
  }
  typename Pending<T>::Outcome wait() && { return std::move(*this).start().wait(); }

 private:
  using Handle = std::coroutine_handle<promise_type>;
  // A fire-and-forget coroutine: its frame is destroyed when it ends.
  struct Detached {
    struct promise_type {
      Detached get_return_object() { return {}; }
      std::suspend_never initial_suspend() noexcept { return {}; }
      std::suspend_never final_suspend() noexcept { return {}; }
      void return_void() {}
      void unhandled_exception() { std::terminate(); }
    };
  };

  explicit Task(Handle handle) : handle_(handle) {}
  static Detached run(Task task, std::shared_ptr<typename Pending<T>::Slot> slot) {
    if constexpr (std::is_void_v<T>) {
      co_await task;
      slot->fill(Status::success());
    } else {
      slot->fill(co_await task);
    }
  }

  Handle handle_;
};

}  // namespace quorate
