// SPDX-License-Identifier: Apache-2.0
// AuthorizedApi: the Api through which all protocols call the stream service. A new job replaces an
// ended job of the same name. This class sets Submit::keeps_checkpoint, so that a submission fails
// rather than discard the only copy of the old job's checkpoint.
#pragma once

#include <concepts>
#include <string>
#include <utility>

#include "service/stream/state.h"
#include "verb/api.h"

namespace quorate::service::stream {

class AuthorizedApi;

// Generic code finds the Api of a state machine M with verb::ApiOf<M>. Using this tag type as M
// selects AuthorizedApi. The type is never instantiated.
struct AuthorizedApiTag : State {
  using Api = AuthorizedApi;
};

class AuthorizedApi final : public verb::Api<State> {
 public:
  using Machine = AuthorizedApiTag;
  using verb::Api<State>::Api;

  template <class V>
  uint64_t call(const V& request, const verb::CallOptions& options, verb::DoneOf<V> done) {
    if constexpr (std::same_as<V, Submit>) {
      Submit submit = request;
      // The flag must depend only on the request, because a retry with the same idempotency key
      // must have the same encoding. A held submission never replaces a job.
      const bool resumes = request.from_job == request.job && request.savepoint == 0;
      submit.keeps_checkpoint = !resumes && request.hold_reason.empty();
      const std::string steps = with_kept_steps(request.drop_state, request.keep_state);
      submit.drop_state = steps;
      return verb::Api<State>::call(submit, options, std::move(done));
    } else {
      if constexpr (std::same_as<V, CommitCheckpoint>) {
        if (request.load.name_bytes() > limits::kStreamLoadBytesMax) {
          verb::fail_call(done,
                          Status(Code::kTooLarge, "'sources' and 'slowest' must not exceed 4 KiB"));
          return 0;
        }
      }
      return verb::Api<State>::call(request, options, std::move(done));
    }
  }
};

}  // namespace quorate::service::stream
