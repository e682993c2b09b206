// SPDX-License-Identifier: Apache-2.0
// GuardedApi: the Api through which all protocols call the stream service. It keeps a new
// submission from discarding the only checkpoint of an ended job, by setting
// Submit::keeps_checkpoint. The field is set only once the cluster's format level supports it.
#pragma once

#include <concepts>
#include <utility>

#include "service/stream/state.h"
#include "verb/api.h"

namespace quorate::service::stream {

class GuardedApi;

// A tag type that is never instantiated. It makes verb::ApiOf<Guarded> resolve to GuardedApi.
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
