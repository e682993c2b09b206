// SPDX-License-Identifier: Apache-2.0
// Lines: the interface by which a machine says which of its answers other nodes may cache, and
// which of those a command may change. docs/internals/cache.md describes the protocol that keeps
// them coherent.
#pragma once

#include <cstdint>
#include <vector>

#include "base/ids.h"
#include "base/time.h"

namespace quorate::coherence {

// Identifies the data on which an answer depends, a key for instance, by its hash. Two subjects
// with the same hash share a line, which only causes unnecessary invalidations.
using LineId = Strong<struct LineTag, uint64_t>;

// The lines that a command may change.
struct TouchedLines {
  std::vector<LineId> lines = {};
  bool everything = false;  // any answer of the machine

  [[nodiscard]] bool none() const { return lines.empty() && !everything; }
};

// An answer that may be cached.
struct Keepable {
  static constexpr Duration kForever = Duration::nanos(INT64_MAX);

  LineId line;
  Duration left = kForever;  // after this time it changes by itself
};

// Exclusion: how the lines of a node are shared with other threads of a program that embeds it. A
// node alone has one thread and no Exclusion.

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
