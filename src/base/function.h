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
    if constexpr (fits<StoredCallable>) {
      new (&storage_) StoredCallable(std::forward<F>(callable));
      table_ = &kInPlace<StoredCallable>;
    } else {
      *static_cast<StoredCallable**>(static_cast<void*>(&storage_)) =
          new StoredCallable(std::forward<F>(callable));
      table_ = &kOnHeap<StoredCallable>;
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

  explicit operator bool() const { return table_ != nullptr; }

  R operator()(Args... args) {
    ASSERT(table_ != nullptr, "called an empty function");
    return table_->call(&storage_, std::forward<Args>(args)...);
  }

  void reset() {
    if (table_ != nullptr) {
      std::exchange(table_, nullptr)->destroy(&storage_);
    }
  }

 private:
  static constexpr size_t kInPlaceBytes = 48;
  struct VirtualTable {
    R (*call)(void*, Args&&...);
    void (*move)(void* from, void* to);
    void (*destroy)(void*);
  };

  template <class Held>
  static constexpr bool fits =
      sizeof(Held) <= kInPlaceBytes &&
      alignof(Held) <= alignof(std::max_align_t) && std::is_nothrow_move_constructible_v<Held>;

  template <class Held>
  static constexpr VirtualTable kInPlace = {
      [](void* at, Args&&... args) -> R {
        return (*static_cast<Held*>(at))(std::forward<Args>(args)...);
      },
      [](void* from, void* to) {
        new (to) Held(std::move(*static_cast<Held*>(from)));
        static_cast<Held*>(from)->~Held();
      },
      [](void* at) { static_cast<Held*>(at)->~Held(); }};

  template <class Held>
  static constexpr VirtualTable kOnHeap = {
      [](void* at, Args&&... args) -> R {
        return (**static_cast<Held**>(at))(std::forward<Args>(args)...);
      },
      [](void* from, void* to) { *static_cast<Held**>(to) = *static_cast<Held**>(from); },
      [](void* at) { delete *static_cast<Held**>(at); }};

  void move_from(UniqueFunction& other) {
    if (other.table_ != nullptr) {
      other.table_->move(&other.storage_, &storage_);
      table_ = std::exchange(other.table_, nullptr);
    }
  }

  alignas(std::max_align_t) std::byte storage_[kInPlaceBytes];
  const VirtualTable* table_ = nullptr;
};

}  // namespace quorate
