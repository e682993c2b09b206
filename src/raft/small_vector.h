// SPDX-License-Identifier: Apache-2.0
// SmallVector: a small vector that stores up to N elements inline. It suits lists that nearly
// always hold one or two elements and are created so often that heap allocation would dominate
// their cost.
//
// Moving a SmallVector with inline storage moves the individual elements.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <initializer_list>
#include <iterator>
#include <memory>
#include <new>
#include <type_traits>
#include <utility>

#include "base/assert.h"

namespace quorate {

template <class T, size_t N>
class SmallVector {
  static_assert(N > 0 && std::is_nothrow_move_constructible_v<T>);

 public:
  using value_type = T;
  using iterator = T*;
  using const_iterator = const T*;

  SmallVector() noexcept {}
  SmallVector(std::initializer_list<T> values) : SmallVector(values.begin(), values.end()) {}
  template <std::forward_iterator It>
  SmallVector(It first, It last) {
    append(first, last);
  }
  SmallVector(const SmallVector& other) { append(other.begin(), other.end()); }
  SmallVector(SmallVector&& other) noexcept { move_from(other); }
  SmallVector& operator=(const SmallVector& other) {
    if (this != &other) {
      assign(other.begin(), other.end());
    }
    return *this;
  }
  SmallVector& operator=(SmallVector&& other) noexcept {
    if (this != &other) {
      release();
      move_from(other);
    }
    return *this;
  }
  ~SmallVector() { release(); }

  [[nodiscard]] bool empty() const { return size_ == 0; }
  [[nodiscard]] size_t size() const { return size_; }
  [[nodiscard]] size_t capacity() const { return capacity_; }
  [[nodiscard]] T* data() { return is_inline() ? inline_data() : heap_data_; }
  [[nodiscard]] const T* data() const { return is_inline() ? inline_data() : heap_data_; }
  iterator begin() { return data(); }
  iterator end() { return data() + size_; }
  const_iterator begin() const { return data(); }
  const_iterator end() const { return data() + size_; }
  T& operator[](size_t i) { return data()[i]; }
  const T& operator[](size_t i) const { return data()[i]; }
  T& front() { return data()[0]; }
  const T& front() const { return data()[0]; }
  T& back() { return data()[size_ - 1]; }
  const T& back() const { return data()[size_ - 1]; }

  // REQUIRES: no argument refers to an element, because growing invalidates references.
  template <class... Arguments>
  T& emplace_back(Arguments&&... arguments) {
    if (size_ == capacity_) {
      reserve(size_t{capacity_} * 2);
    }
    T* const element =
        ::new (static_cast<void*>(data() + size_)) T(std::forward<Arguments>(arguments)...);
    ++size_;
    return *element;
  }
  void push_back(T value) { emplace_back(std::move(value)); }
  template <std::forward_iterator It>
  void append(It first, It last) {
    const auto count = static_cast<size_t>(std::distance(first, last));
    if (size_ + count > capacity_) {
      reserve(std::max(size_ + count, size_t{capacity_} * 2));
    }
    std::uninitialized_copy(first, last, data() + size_);
    size_ += static_cast<uint32_t>(count);
  }
  template <std::forward_iterator It>
  void assign(It first, It last) {
    clear();
    append(first, last);
  }
  void reserve(size_t count) {
    if (count <= capacity_) {
      return;
    }
    ASSERT(count <= UINT32_MAX);
    T* const new_data = std::allocator<T>().allocate(count);
    std::uninitialized_move(begin(), end(), new_data);
    std::destroy(begin(), end());
    free_heap();
    heap_data_ = new_data;
    capacity_ = static_cast<uint32_t>(count);
  }
  // Truncates to `count` elements and keeps the capacity.
  void truncate(size_t count) {
    if (count < size_) {
      std::destroy(begin() + count, end());
      size_ = static_cast<uint32_t>(count);
    }
  }
  void clear() { truncate(0); }
  // REQUIRES: not empty.
  void pop_back() { truncate(size_ - size_t{1}); }
  // Removes the first `count` elements and shifts the remaining ones to the front.
  void drop_front(size_t count) {
    if (count > 0) {
      std::move(begin() + count, end(), begin());
      truncate(size_ - count);
    }
  }
  // Frees the heap storage if the elements fit inline.
  void shrink_to_fit() {
    if (!is_inline() && size_ <= N) {
      SmallVector inlined;
      std::move(begin(), end(), std::back_inserter(inlined));
      release();
      move_from(inlined);
    }
  }

  bool operator==(const SmallVector& other) const {
    return std::equal(begin(), end(), other.begin(), other.end());
  }

 private:
  [[nodiscard]] bool is_inline() const { return capacity_ == N; }
  T* inline_data() { return std::launder(static_cast<T*>(static_cast<void*>(bytes_))); }
  [[nodiscard]] const T* inline_data() const {
    return std::launder(static_cast<const T*>(static_cast<const void*>(bytes_)));
  }
  void free_heap() {
    if (!is_inline()) {
      std::allocator<T>().deallocate(heap_data_, capacity_);
      capacity_ = N;
    }
  }
  // Leaves the vector empty, with inline storage.
  void release() {
    clear();
    free_heap();
  }
  // REQUIRES: this vector is empty and uses inline storage.
  void move_from(SmallVector& other) {
    if (other.is_inline()) {
      std::uninitialized_move(other.begin(), other.end(), inline_data());
      size_ = other.size_;
      other.clear();
      return;
    }
    heap_data_ = other.heap_data_;
    size_ = std::exchange(other.size_, 0);
    capacity_ = std::exchange(other.capacity_, static_cast<uint32_t>(N));
  }

  uint32_t size_ = 0;
  uint32_t capacity_ = N;
  union {
    T* heap_data_;
    alignas(T) std::byte bytes_[N * sizeof(T)];
  };
};

}  // namespace quorate
