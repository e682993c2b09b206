// SPDX-License-Identifier: Apache-2.0
// GuardedApi: the Api through which all protocols call the stream service. It refuses a submission
// that would discard the only copy of a job's checkpoint.
//
// A worker may still refuse the new job, and the user then needs the old state. The check precedes
// the command, because the effect of a replicated command cannot change within a format level.
#pragma once

#include <concepts>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "service/stream/state.h"
#include "verb/api.h"

namespace quorate::service::stream {

class GuardedApi;

// This type selects GuardedApi in generic code (verb::ApiOf). No object of it is created.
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
      submit(request, options, std::move(done));
      return 0;
    } else {
      return verb::Api<State>::call(request, options, std::move(done));
    }
  }

 private:
  using Submission = std::shared_ptr<Kept<Submit>>;

  void submit(const Submit& request, const verb::CallOptions& options, verb::DoneOf<Submit> done);
  // Sends the submission if one of the savepoints equals the encoded checkpoint.
  void send_if_saved(const Submission& kept, const std::string& checkpoint,
                     std::vector<uint64_t> savepoints);
  void send(const Submission& kept);
  // Passes the result or not_found to `next`. Any other error fails the submission.
  template <class V, class Next>
  void look_up(const Submission& kept, const V& query, Next next);
};

}  // namespace quorate::service::stream
