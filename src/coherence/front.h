// SPDX-License-Identifier: Apache-2.0
// Front: the interface through which services and protocols read through the memory of their node.
// The node implements it; everything runs on the shard's loop.
#pragma once

#include <cstdint>
#include <string>

#include "base/function.h"
#include "coherence/home_store.h"
#include "coherence/lines.h"
#include "coherence/stats.h"
#include "state/proposer.h"

namespace quorate::coherence {

// A linearizable query whose answer this node may cache.
struct Read {
  state::Query query;   // its mode does not matter
  LineId line;          // as the machine names it for this query
  uint32_t region = 0;  // whose room the answer takes
};

class Front {
 public:
  virtual ~Front() = default;
  // Answers from memory if that answer is certain to be the newest, otherwise from the group's
  // leader. `done` may run before this returns; it must not call the functions below.
  virtual void read(const Read& read, state::Done done) = 0;
  // May be called on any thread if the node was given an Exclusion. Returns the answer if it is in
  // memory and certain to be the newest. If this is false, use read().
  [[nodiscard]] virtual bool hit(const Read& read, std::string& answer) = 0;
  // Asks the leader of the group to change a value that only it has, in its memory: the body is a
  // HomeRequest, the answer a HomeAnswer. Such values are read as others, by the service kCache.
  virtual void change(const state::Query& request, state::Done done) = 0;
  // The values that this node has as such a leader.
  [[nodiscard]] virtual HomeStore& store() = 0;
  // `wake` is called when there may be something to save in store().
  virtual void on_unsaved(UniqueFunction<void()> wake) = 0;
  virtual void set_region(uint32_t region, const RegionOptions& options) = 0;
  // True if the line is here and may be served now.
  [[nodiscard]] virtual bool holds(LineId line) const = 0;
  [[nodiscard]] virtual NodeStats stats() const = 0;
};

}  // namespace quorate::coherence
