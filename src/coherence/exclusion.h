// SPDX-License-Identifier: Apache-2.0
// Exclusion: how the lines of a node are shared with other threads of a program that embeds it. A
// node alone has one thread and no Exclusion.
#pragma once

namespace quorate::coherence {

class Exclusion {
 public:
  virtual ~Exclusion() = default;
  virtual void begin() = 0;
  virtual void end() = 0;
};

// While it lives, no other thread uses the lines. `exclusion` may be null.
class Exclusive {
 public:
  explicit Exclusive(Exclusion* exclusion) : exclusion_(exclusion) {
    if (exclusion_ != nullptr) {
      exclusion_->begin();
    }
  }
  ~Exclusive() {
    if (exclusion_ != nullptr) {
      exclusion_->end();
    }
  }
  Exclusive(const Exclusive&) = delete;
  Exclusive& operator=(const Exclusive&) = delete;

 private:
  Exclusion* const exclusion_;
};

}  // namespace quorate::coherence
