// SPDX-License-Identifier: Apache-2.0
// ManyReads: the reads of a call on many keys, of which only a few are under way at a time.
//
// A value may have 8 MiB, and a short call may name a large one ten thousand times. So the reads
// stop as soon as their answers have more bytes than one response may have, or one has failed.
#pragma once

#include <cstddef>
#include <utility>

#include "base/limits.h"
#include "base/status.h"

namespace quorate::service::cache {

class ManyReads {
 public:
  explicit ManyReads(size_t count) : count_(count) {}
  virtual ~ManyReads() = default;
  ManyReads(const ManyReads&) = delete;
  ManyReads& operator=(const ManyReads&) = delete;

  // Starts as many reads as may be under way. Some end before start() returns.
  void go_on() {
    if (std::exchange(is_starting_, true)) {
      return;
    }
    while (next_ < count_ && under_way_ < kTogether && failure_.ok()) {
      ++under_way_;
      start(next_++);
    }
    is_starting_ = false;
    if (under_way_ == 0) {
      finish(failure_);
    }
  }

 protected:
  // Its end must be reported by ended().
  virtual void start(size_t at) = 0;
  // Nothing happens after this.
  virtual void finish(const Status& failure) = 0;

  // Returns whether there is room for the answer.
  [[nodiscard]] bool add_result(const Status& status, size_t bytes) {
    bytes_ += bytes;
    if (failure_.ok()) {
      failure_ = bytes_ <= limits::kRequestBytesMax
                     ? status
                     : Status(Code::kTooLarge, "the values are over the limit of a request");
    }
    return failure_.ok();
  }
  void ended() {
    --under_way_;
    go_on();
  }

 private:
  static constexpr size_t kTogether = 16;

  const size_t count_;
  size_t next_ = 0;
  size_t under_way_ = 0;
  size_t bytes_ = 0;
  bool is_starting_ = false;
  Status failure_ = {};
};

}  // namespace quorate::service::cache
