// SPDX-License-Identifier: Apache-2.0
// ObjectLifetime: protects a callback from an object that is destroyed before the callback runs.
//
//   timer_.defer(lifetime_.guard([this] { flush(); }));
//
// As the last member of an object, it ends before the other members are destroyed. A destructor
// whose body may run callbacks must call end() first.
//
// Any thread may call guard() and observe() while the object exists. Only the thread that destroys
// the object may run a guarded callback or test an AliveToken.
#pragma once

#include <memory>
#include <utility>

namespace quorate {

class ObjectLifetime {
 public:
  // Converts to true until the lifetime ends. A default-constructed AliveToken is false.
  class AliveToken {
   public:
    AliveToken() = default;
    explicit operator bool() const { return is_alive_ != nullptr && *is_alive_; }

   private:
    friend class ObjectLifetime;
    explicit AliveToken(std::shared_ptr<const bool> is_alive) : is_alive_(std::move(is_alive)) {}

    std::shared_ptr<const bool> is_alive_;
  };

  ObjectLifetime() = default;
  ~ObjectLifetime() { end(); }
  ObjectLifetime(const ObjectLifetime&) = delete;
  ObjectLifetime& operator=(const ObjectLifetime&) = delete;

  void end() { *is_alive_ = false; }

  // Wraps `callback`, so that it does nothing after the lifetime has ended.
  template <class F>
  [[nodiscard]] auto guard(F callback) const {
    return [alive = observe(), callback = std::move(callback)](auto&&... arguments) mutable {
      if (alive) {
        callback(std::forward<decltype(arguments)>(arguments)...);
      }
    };
  }
  // Use this if a part of the callback must run in any case, or to detect that a function call has
  // destroyed the object.
  [[nodiscard]] AliveToken observe() const { return AliveToken(is_alive_); }
  [[nodiscard]] bool has_ended() const { return !*is_alive_; }

 private:
  const std::shared_ptr<bool> is_alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate
