// SPDX-License-Identifier: Apache-2.0
// Signals: SIGCHLD, and those by which a person or a system ends the run, as events of a
// descriptor.
//
// They are blocked as long as this object lives. Processes that are started meanwhile get the mask
// from before.
#pragma once

#include <csignal>
#include <vector>

#include "programs/runner/child.h"

namespace quorate::runner {

class Signals {
 public:
  Signals();
  ~Signals();
  Signals(const Signals&) = delete;
  Signals& operator=(const Signals&) = delete;

  // Readable when drain() would return any.
  [[nodiscard]] int requests() const { return requests_.get(); }
  // Readable when a process has ended since forget_ends().
  [[nodiscard]] int ends() const { return ends_.get(); }
  // To be called before looking which processes have ended, never after it: one that ends in
  // between would be missed.
  void forget_ends() const;
  [[nodiscard]] const sigset_t& before() const { return before_; }
  // The numbers of the requests to end that have arrived. Does not wait.
  [[nodiscard]] std::vector<int> drain() const;
  // True if drain() would return any. Other threads may ask, too.
  [[nodiscard]] static bool has_any();

 private:
  sigset_t before_ = {};
  Descriptor requests_;
  Descriptor ends_;
};

}  // namespace quorate::runner
