// SPDX-License-Identifier: Apache-2.0
// ByteBudget: limits the memory that one server uses for its clients, over all its connections. One
// budget is for requests that are being received or wait for their responses, and one for responses
// that clients have not read yet.
//
// Each request has a size limit, but thousands of clients within that limit could still exhaust the
// memory. So a connection reserves its memory through a ByteReservation, and waits or is refused
// when the budget is used up. A small amount per connection is not counted, so that ordinary
// requests are served even while others fill the budget. A server thus uses at most
//   connections_max * kUncountedBytes + bytes_max.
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
  static constexpr size_t kUncountedBytes = 32 * 1024;

  explicit ByteBudget(size_t bytes_max) : bytes_max_(bytes_max) {}

  [[nodiscard]] size_t reserved() const { return reserved_; }
  [[nodiscard]] size_t available() const { return bytes_max_ - reserved_; }

 private:
  friend class ByteReservation;
  const size_t bytes_max_;
  size_t reserved_ = 0;
};

class ByteReservation {
 public:
  explicit ByteReservation(std::shared_ptr<ByteBudget> budget) : budget_(std::move(budget)) {}
  // Takes over the reservation of `other`. Afterwards `other` has no bytes reserved, but can still
  // be used.
  ByteReservation(ByteReservation&& other) noexcept
      : budget_(other.budget_), charged_(std::exchange(other.charged_, 0)) {}
  ByteReservation& operator=(ByteReservation&&) = delete;
  ~ByteReservation() { budget_->reserved_ -= charged_; }

  // Sets how many bytes the connection uses. Returns false and changes nothing if there is no room
  // for them.
  [[nodiscard]] bool try_reserve(size_t bytes) {
    const size_t charged =
        bytes > ByteBudget::kUncountedBytes ? bytes - ByteBudget::kUncountedBytes : 0;
    if (charged > charged_ && charged - charged_ > budget_->available()) {
      return false;
    }
    budget_->reserved_ = budget_->reserved_ - charged_ + charged;
    charged_ = charged;
    return true;
  }
  void release() {
    const bool ok = try_reserve(0);
    ASSERT(ok, "releasing memory must not exceed the budget");
  }

 private:
  const std::shared_ptr<ByteBudget> budget_;
  size_t charged_ = 0;
};

// A client that has read nothing for this long is disconnected if other clients need the memory.
inline constexpr Duration kSlowReaderTimeout = Duration::seconds(1);

}  // namespace quorate::listener
