// SPDX-License-Identifier: Apache-2.0
#include "service/stream/api/guarded_api.h"

namespace quorate::service::stream {

template <class V, class Next>
void GuardedApi::look_up(const Submission& kept, const V& query, Next next) {
  call(query, {.timeout = kept->options.timeout},
       [kept, next = std::move(next), alive = waiters().alive()](
           const Result<typename V::Answer>& answer, const state::Origin& origin) {
         if (!*alive) {
           return;
         }
         if (answer.ok() || answer.status().code() == Code::kNotFound) {
           next(answer);
         } else {
           verb::fail_call(kept->done, answer.status(), origin);
         }
       });
}

void GuardedApi::submit(const Submit& request, const verb::CallOptions& options,
                        verb::DoneOf<Submit> done) {
  if (const auto checked = admit(request, options); !checked.ok()) {
    return verb::fail_call(done, checked.status());
  }
  const Submission kept = keep(request, options, std::move(done));
  if (!request.held.empty() || (request.from == request.job && request.savepoint == 0)) {
    return send(kept);
  }
  look_up(kept, Info{request.job, request.pool}, [this, kept](const Result<JobDetails>& job) {
    // No checkpoint is at risk if the job does not exist, if it is still active (the state machine
    // does not replace it then), or if it runs in Flink (which stores the state itself).
    if (!job.ok() || is_active(job->course.state) || !job->runner.empty()) {
      return send(kept);
    }
    look_up(kept, GetState{kept->verb->job, kept->verb->pool},
            [this, kept, savepoints = job->savepoints](const Result<Checkpoint>& checkpoint) {
              if (!checkpoint.ok()) {
                return send(kept);
              }
              send_if_saved(kept, encoded(*checkpoint), savepoints);
            });
  });
}

void GuardedApi::send_if_saved(const Submission& kept, const std::string& checkpoint,
                               std::vector<uint64_t> savepoints) {
  if (savepoints.empty()) {
    const std::string job(kept->verb->job);
    return verb::fail_call(
        kept->done,
        Status(Code::kPreconditionFailed,
               "this submission would discard the checkpoint of the job " + job +
                   ". To continue from the checkpoint, submit with --from " + job +
                   " and no savepoint. Otherwise choose another name, or first make a savepoint "
                   "of the job or remove it"));
  }
  const GetState newest = {kept->verb->job, kept->verb->pool, savepoints.back()};
  savepoints.pop_back();
  look_up(kept, newest, [this, kept, checkpoint, savepoints](const Result<Checkpoint>& saved) {
    if (saved.ok() && encoded(*saved) == checkpoint) {
      return send(kept);
    }
    send_if_saved(kept, checkpoint, savepoints);
  });
}

void GuardedApi::send(const Submission& kept) {
  verb::Api<State>::call(*kept->verb, kept->options, std::move(kept->done));
}

}  // namespace quorate::service::stream
