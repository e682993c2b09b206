// SPDX-License-Identifier: Apache-2.0
// Front: the interface through which services and protocols read through their node's cache. The
// node implements it. Everything but hit() runs on the node's event loop.
#pragma once

#include <cstdint>
#include <string>

#include "base/function.h"
#include "coherence/home_store.h"
#include "coherence/lines.h"
#include "coherence/stats.h"
#include "state/proposer.h"

namespace quorate::coherence {

// A linearizable query whose response this node may cache.
struct Read {
  state::Query query;   // its mode is ignored
  LineId line;          // the line on which the response depends
  uint32_t region = 0;  // whose memory limit the response counts against
};

class Front {
 public:
  virtual ~Front() = default;
  // Serves the read from the cache if the cached response is certainly current, otherwise from the
  // group's leader. `done` may run before this returns, and must not call the functions below.
  virtual void read(const Read& read, state::Done done) = 0;
  // Returns true and sets `answer` if a current response is cached. Otherwise use read(). May be
  // called on any thread if the node was given an Exclusion.
  [[nodiscard]] virtual bool hit(const Read& read, std::string& answer) = 0;
  // Asks the group's leader to change an unlogged value in its memory. The body is a HomeRequest,
  // and the response a HomeAnswer. Such values are read with read(), using the service kCache.
  virtual void change(const state::Query& request, state::Done done) = 0;
  // The unlogged values of the groups that this node leads.
  [[nodiscard]] virtual HomeStore& store() = 0;
  // `wake` is called when there may be something to save in store().
  virtual void on_unsaved(UniqueFunction<void()> wake) = 0;
  virtual void set_region(uint32_t region, const RegionOptions& options) = 0;
  // True if the line is here and may be served now.
  [[nodiscard]] virtual bool holds(LineId line) const = 0;
  [[nodiscard]] virtual NodeStats stats() const = 0;
};

}  // namespace quorate::coherence
