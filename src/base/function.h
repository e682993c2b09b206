// SPDX-License-Identifier: Apache-2.0
// UniqueFunction: a move-only std::function that stores captures of up to 48 bytes inline.
// Callbacks capture move-only values, and the hot path creates one per command.
#pragma once

#include <cstddef>
#include <memory>
#include <new>
#include <type_traits>
#include <utility>

#include "base/assert.h"

namespace quorate {

template <class Signature>
class UniqueFunction;

template <class R, class... Args>
class UniqueFunction<R(Args...)> {
 public:
  UniqueFunction() = default;
  UniqueFunction(std::nullptr_t) {}  // NOLINT: implicit, like std::function

  template <class F>
    requires(!std::is_same_v<std::decay_t<F>, UniqueFunction> &&
             std::is_invocable_r_v<R, std::decay_t<F>&, Args...>)
  UniqueFunction(F&& callable) {  // NOLINT: implicit, like std::function
    using StoredCallable = std::decay_t<F>;
    if constexpr (kFitsInPlace<StoredCallable>) {
      new (&storage_) StoredCallable(std::forward<F>(callable));
      vtable_ = &kInPlaceVtable<StoredCallable>;
    } else {
      *static_cast<StoredCallable**>(static_cast<void*>(&storage_)) =
          new StoredCallable(std::forward<F>(callable));
      vtable_ = &kOnHeapVtable<StoredCallable>;
    }
  }

  UniqueFunction(UniqueFunction&& other) noexcept { move_from(other); }
  UniqueFunction& operator=(UniqueFunction&& other) noexcept {
    if (this != &other) {
      reset();
      move_from(other);
    }
    return *this;
  }
  ~UniqueFunction() { reset(); }

  explicit operator bool() const { return vtable_ != nullptr; }

  R operator()(Args... args) {
    ASSERT(vtable_ != nullptr, "called an empty function");
    return vtable_->call(&storage_, std::forward<Args>(args)...);
  }

  void reset() {
    if (vtable_ != nullptr) {
      std::exchange(vtable_, nullptr)->destroy(&storage_);
    }
  }

 private:
  static constexpr size_t kInPlaceBytes = 48;
  struct VirtualTable {
    R (*call)(void*, Args&&...);
    void (*move)(void* from, void* to);
    void (*destroy)(void*);
  };

  template <class Callable>
  static constexpr bool kFitsInPlace =
      sizeof(Callable) <= kInPlaceBytes && alignof(Callable) <= alignof(std::max_align_t) &&
      std::is_nothrow_move_constructible_v<Callable>;

  template <class Callable>
  static constexpr VirtualTable kInPlaceVtable = {
      [](void* at, Args&&... args) -> R {
        return (*static_cast<Callable*>(at))(std::forward<Args>(args)...);
      },
      [](void* from, void* to) {
        new (to) Callable(std::move(*static_cast<Callable*>(from)));
        static_cast<Callable*>(from)->~Callable();
      },
      [](void* at) { static_cast<Callable*>(at)->~Callable(); }};

  template <class Callable>
  static constexpr VirtualTable kOnHeapVtable = {
      [](void* at, Args&&... args) -> R {
        return (**static_cast<Callable**>(at))(std::forward<Args>(args)...);
      },
      [](void* from, void* to) { *static_cast<Callable**>(to) = *static_cast<Callable**>(from); },
      [](void* at) { delete *static_cast<Callable**>(at); }};

  void move_from(UniqueFunction& other) {
    if (other.vtable_ != nullptr) {
      other.vtable_->move(&other.storage_, &storage_);
      vtable_ = std::exchange(other.vtable_, nullptr);
    }
  }

  alignas(std::max_align_t) std::byte storage_[kInPlaceBytes];
  const VirtualTable* vtable_ = nullptr;
};

}  // namespace quorate
