// SPDX-License-Identifier: Apache-2.0
// ByteBudget: limits the memory that one server uses for its clients, over all its connections. One
// budget is for requests that are being received or wait for their responses, and one for responses
// that clients have not read yet.
//
// Each request has a size limit, but thousands of clients within that limit could still exhaust the
// memory. So a connection reserves its memory through a ByteReservation, and waits or is refused
// when the budget is used up. A small amount per connection is not counted, so that ordinary
// requests are served even while others fill the budget. A server thus uses at most
//   connections_max * kFreeBytes + bytes_max.
// A request counts once, although the node copies it on its way into the log.
//
// A budget is not thread-safe: it must only be used on one event loop.
#pragma once

#include <cstddef>
#include <memory>
#include <utility>

#include "base/assert.h"
#include "base/time.h"

namespace quorate::listener {

class ByteBudget {
 public:
  // The default budget. It holds sixteen requests of the maximum size, and a machine with 2 GiB can
  // afford it for each port.
  static constexpr size_t kBytesMax = size_t{256} * 1024 * 1024;
  // Each connection may use this many bytes without counting against the budget. That covers the
  // buffer of a busy connection, or the largest HTTP header with a small body.
  static constexpr size_t kFreeBytes = 32 * 1024;

  explicit ByteBudget(size_t bytes_max) : bytes_max_(bytes_max) {}

  [[nodiscard]] size_t held() const { return held_; }
  [[nodiscard]] size_t room() const { return bytes_max_ - held_; }

 private:
  friend class ByteReservation;
  const size_t bytes_max_;
  size_t held_ = 0;
};

class ByteReservation {
 public:
  explicit ByteReservation(std::shared_ptr<ByteBudget> budget) : budget_(std::move(budget)) {}
  // Takes over the reservation of `other`. Afterwards `other` has no bytes reserved, but can still
  // be used.
  ByteReservation(ByteReservation&& other) noexcept
      : budget_(other.budget_), counted_(std::exchange(other.counted_, 0)) {}
  ByteReservation& operator=(ByteReservation&&) = delete;
  ~ByteReservation() { budget_->held_ -= counted_; }

  // Sets how many bytes the connection uses. Returns false and changes nothing if there is no room
  // for them.
  [[nodiscard]] bool hold(size_t bytes) {
    const size_t counted = bytes > ByteBudget::kFreeBytes ? bytes - ByteBudget::kFreeBytes : 0;
    if (counted > counted_ && counted - counted_ > budget_->room()) {
      return false;
    }
    budget_->held_ = budget_->held_ - counted_ + counted;
    counted_ = counted;
    return true;
  }
  void drop() {
    const bool held = hold(0);
    ASSERT(held, "releasing memory must not exceed the budget");
  }

 private:
  const std::shared_ptr<ByteBudget> budget_;
  size_t counted_ = 0;
};

// A client that has read nothing for this long is disconnected if other clients need the memory.
inline constexpr Duration kStuckTime = Duration::seconds(1);

}  // namespace quorate::listener
