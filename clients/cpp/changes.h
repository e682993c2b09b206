// SPDX-License-Identifier: Apache-2.0
// Watch::State: a bounded queue of changes between their source and the application. For a Client
// the source is a connection to a node; for a Database it is the embedded node.
#pragma once

#include <cstddef>
#include <deque>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>

#include "quorate/watch.h"

namespace quorate {

class Watch::State {
 public:
  using Slot = std::shared_ptr<Pending<Change>::Slot>;

  explicit State(std::string_view after) : delivered_cursor_(after) {}
  virtual ~State() = default;

  // ---- for the source of changes, on one thread -------------------------------------------------
  void deliver(Change change);
  // Advances the cursor without delivering a change. This is used when the node has processed log
  // entries that do not affect the watched keys.
  void advance_cursor(const std::string& cursor);
  // Returns false while the queue is full. on_space_available() is called once the queue is half
  // empty again.
  [[nodiscard]] bool can_accept_more();
  // Ends the watch with `status`. A watch that has already ended keeps its first status.
  void end_with(const Status& status);

  // ---- for the application, on any thread -------------------------------------------------------
  void next(const Slot& slot);
  [[nodiscard]] std::string cursor();
  // Cancels the watch.
  virtual void cancel() = 0;

 private:
  // The limits of the queue. When they are reached, the source pauses.
  static constexpr size_t kChangesMax = 1024;
  static constexpr size_t kBytesMax = 8u << 20;

  virtual void on_space_available() {}  // called on the application's thread
  static size_t bytes_of(const Change& change);

  std::mutex mutex_;  // guards all members below
  std::deque<Change> changes_;
  size_t bytes_ = 0;
  std::string delivered_cursor_;  // the cursor after the last change that next() returned
  Slot waiter_;
  Status end_status_;
  bool is_paused_ = false;
};

}  // namespace quorate
