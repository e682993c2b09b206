// SPDX-License-Identifier: Apache-2.0
// Watch::State: a queue of changes between their source and the program. A Client receives them
// from a stream of its core, a Database from its own node.
//
// `given` is the cursor after the last change that the program took. A program that continues
// elsewhere starts there.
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

  explicit State(std::string_view after) : given_(after) {}
  virtual ~State() = default;

  // ---- for the source of changes, on one thread ----------------------------------------------
  void deliver(Change change);
  // There were no further changes up to this cursor.
  void move_to(const std::string& cursor);
  // False while too many changes wait for the program; on_room() is called when that is over.
  [[nodiscard]] bool takes_more();
  // No more changes follow. Only the first end counts.
  void end_with(const Status& status);

  // ---- for the program, on any thread -----------------------------------------------------------
  void next(const Slot& slot);
  [[nodiscard]] std::string cursor();
  // The program wants no more changes.
  virtual void leave() = 0;

 private:
  // The limits of the queue. When they are reached, the source pauses.
  static constexpr size_t kChangesMax = 1024;
  static constexpr size_t kBytesMax = 8u << 20;

  virtual void on_room() {}  // on the program's thread
  static size_t bytes_of(const Change& change);

  std::mutex mutex_;  // of all below
  std::deque<Change> changes_;
  size_t bytes_ = 0;
  std::string given_;
  Slot waiter_;
  Status over_;
  bool is_held_up_ = false;
};

}  // namespace quorate
