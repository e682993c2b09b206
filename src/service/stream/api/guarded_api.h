// SPDX-License-Identifier: Apache-2.0
// GuardedApi: the Api through which all protocols call the stream service. It refuses a submission
// that would discard the only copy of a job's checkpoint.
//
// Submitting a job replaces an ended job of the same name, including its checkpoint. If a worker
// then rejects the new job, the user needs the old state back. The check is made here, before the
// command is proposed, and not in the state machine: all releases with the same format level must
// apply a log entry in the same way.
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
  // Submits the job if one of the `savepoints` is a copy of `checkpoint`, the encoded checkpoint of
  // the job that is being replaced. Otherwise fails the submission.
  void send_if_saved(const Submission& kept, const std::string& checkpoint,
                     std::vector<uint64_t> savepoints);
  void send(const Submission& kept);
  // Runs a query, and passes its result to `next`. A not_found error is passed on too; any other
  // error fails the submission.
  template <class V, class Next>
  void look_up(const Submission& kept, const V& query, Next next);
};

}  // namespace quorate::service::stream
