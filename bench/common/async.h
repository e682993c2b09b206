// SPDX-License-Identifier: Apache-2.0
// Async<T>: a coroutine of a load. It starts when it is awaited, and runs on the thread of its
// LoadDriver. Destroying it also destroys the coroutines that it is waiting for.
#pragma once

#include <coroutine>
#include <exception>
#include <type_traits>
#include <utility>

namespace quorate::bench {

template <class T>
struct AsyncValue {
  void return_value(T result) { value = std::move(result); }
  T value = {};
};
template <>
struct AsyncValue<void> {
  void return_void() {}
};

template <class T = void>
class [[nodiscard]] Async {
 public:
  struct promise_type;
  using Handle = std::coroutine_handle<promise_type>;

  struct ResumeCaller : std::suspend_always {
    std::coroutine_handle<> await_suspend(Handle self) noexcept { return self.promise().caller; }
  };
  struct promise_type : AsyncValue<T> {
    Async get_return_object() { return Async(Handle::from_promise(*this)); }
    std::suspend_always initial_suspend() { return {}; }
    ResumeCaller final_suspend() noexcept { return {}; }
    void unhandled_exception() { std::terminate(); }

    std::coroutine_handle<> caller = std::noop_coroutine();
  };

  Async(Async&& other) noexcept : handle_(std::exchange(other.handle_, {})) {}
  Async& operator=(Async&&) = delete;
  ~Async() {
    if (handle_) {
      handle_.destroy();
    }
  }

  // Runs a coroutine that nobody awaits, until it first waits.
  void start() { handle_.resume(); }

  [[nodiscard]] bool await_ready() const { return false; }
  std::coroutine_handle<> await_suspend(std::coroutine_handle<> caller) {
    handle_.promise().caller = caller;
    return handle_;
  }
  T await_resume() {
    if constexpr (!std::is_void_v<T>) {
      return std::move(handle_.promise().value);
    }
  }

 private:
  explicit Async(Handle handle) : handle_(handle) {}

  Handle handle_;
};

}  // namespace quorate::bench
