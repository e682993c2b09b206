// SPDX-License-Identifier: Apache-2.0
// TokenSource: issues every number that a state machine hands out as a fencing token, a receipt or
// the id of an attempt.
//
// Clients and other systems remember such numbers, even after a backup has been restored into a new
// cluster, whose log starts again at a low term and index. So every number includes a floor: the
// time of the restore in microseconds, which exceeds all numbers of earlier clusters and has fewer
// than 53 bits. Tidy rejects a token that is made from a term or an index in another way.
#pragma once

#include <algorithm>
#include <cstdint>

#include "state/machine.h"
#include "state/volatile_group.h"

namespace quorate::state {

class TokenSource {
 public:
  explicit TokenSource(const ApplyContext& context)
      : entry_(context.index.value()), floor_(context.token_floor) {}

  // Returns a number that is larger than those of all earlier log entries. The commands of one
  // entry share it.
  template <class Number>
  [[nodiscard]] Number entry_token() const {
    return Number(entry_);
  }
  // Returns the number from which a volatile machine counts its revisions in `term`. Clients only
  // test these for equality, so the floor need not make them larger than those of another cluster.
  [[nodiscard]] uint64_t first_revision_of(Term term) const {
    return (term.value() << kTermShift) + floor_;
  }
  // Raises a stored counter to the floor. A machine must call this before it increments the
  // counter.
  template <class Number>
  void raise_counter(Number& counter) const {
    counter = std::max(counter, Number(floor_));
  }

 private:
  const uint64_t entry_;
  const uint64_t floor_;
};

}  // namespace quorate::state
