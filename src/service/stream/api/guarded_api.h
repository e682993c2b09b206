// SPDX-License-Identifier: Apache-2.0
// GuardedApi: the Api through which all protocols call the stream service. A new job replaces an
// ended job of the same name. This class sets Submit::keeps_checkpoint, so that a submission fails
// rather than discard the only copy of the old job's checkpoint. Older releases do not know that
// field, so it is set only once the cluster's format level supports it.
#pragma once

#include <concepts>
#include <utility>

#include "service/stream/state.h"
#include "verb/api.h"

namespace quorate::service::stream {

class GuardedApi;

// Generic code finds the Api of a state machine M with verb::ApiOf<M>. Using this tag type as M
// selects GuardedApi. The type is never instantiated.
struct Guarded : State {
  using Api = GuardedApi;
};

class GuardedApi final : public verb::Api<State> {
 public:
  using Machine = Guarded;
  using verb::Api<State>::Api;

  template <class V>
  uint64_t call(const V& request, const verb::CallOptions& options, verb::DoneOf<V> done) {
    if constexpr (std::same_as<V, Submit>) {
      Submit guarded = request;
      guarded.keeps_checkpoint = proposer().active_level() > 0;
      return verb::Api<State>::call(guarded, options, std::move(done));
    } else {
      return verb::Api<State>::call(request, options, std::move(done));
    }
  }
};

}  // namespace quorate::service::stream
