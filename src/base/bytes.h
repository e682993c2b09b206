// SPDX-License-Identifier: Apache-2.0
// Buffer: immutable, reference-counted bytes that can be sliced without a copy.
//
// A payload is read from a socket once, and is then shared by the Raft log, the appends to several
// followers, the write-ahead log's batch and the state machine. The reference count is not atomic,
// so a Buffer must stay on the thread that created it. To pass bytes to another thread, move a
// std::string.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

#include "base/assert.h"

namespace quorate {

class Buffer {
 public:
  Buffer() = default;
  [[nodiscard]] static Buffer copy(std::string_view bytes) { return adopt(std::string(bytes)); }
  [[nodiscard]] static Buffer adopt(std::string bytes) {
    Buffer buffer;
    if (!bytes.empty()) {
      buffer.block_ = new Block{1, std::move(bytes)};
      buffer.view_ = buffer.block_->bytes;
    }
    return buffer;
  }

  Buffer(const Buffer& other) : block_(other.block_), view_(other.view_) { add_ref(); }
  Buffer(Buffer&& other) noexcept
      : block_(std::exchange(other.block_, nullptr)), view_(std::exchange(other.view_, {})) {}
  Buffer& operator=(Buffer other) noexcept {
    std::swap(block_, other.block_);
    std::swap(view_, other.view_);
    return *this;
  }
  ~Buffer() { release(); }

  // REQUIRES: offset + size <= this->size(). The slice keeps the whole block alive.
  [[nodiscard]] Buffer slice(size_t offset, size_t size) const {
    ASSERT(offset <= view_.size() && size <= view_.size() - offset);
    Buffer part(*this);
    part.view_ = view_.substr(offset, size);
    return part;
  }

  [[nodiscard]] std::string_view view() const { return view_; }
  [[nodiscard]] size_t size() const { return view_.size(); }
  [[nodiscard]] bool empty() const { return view_.empty(); }
  bool operator==(const Buffer& other) const { return view_ == other.view_; }

 private:
  struct Block {
    uint32_t ref_count;
    std::string bytes;
  };

  void add_ref() {
    if (block_ != nullptr) {
      ++block_->ref_count;
    }
  }
  void release() {
    if (block_ != nullptr && --block_->ref_count == 0) {
      delete block_;
    }
  }

  Block* block_ = nullptr;
  std::string_view view_;
};

}  // namespace quorate
