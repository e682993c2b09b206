// SPDX-License-Identifier: Apache-2.0
// Call: the options of a call to a service, and the optional methods of a verb. The verb must list
// those that it defines in Verb::hooks.
//
//   advance(step, total)      The command runs in steps, one log entry each. Adds the result of a
//                             step to the total, and returns true if another step is needed.
//   merge(answers)            The query is sent to all groups. Merges their answers.
//   is_empty(answer)          The verb may wait until its answer is not empty (waiters.h).
//   on_empty()                Called after an attempt with an empty answer, to remove the parts of
//                             the command that the next attempt must not repeat.
//   is_consume_only()         True if the command has no effect while nothing is ready, so that a
//                             wait may begin without an attempt.
//   is_at_most_once()         True if an attempt with an unknown outcome must end the wait.
//   items_max()               The maximum number of items that a blocked command takes. Default: 1.
//   undo(answer)              Returns the command that gives back what a client did not receive,
//                             because it had stopped waiting.
//   subject()                 Names the object to wait on; passed to the machine's ready_count().
//                             Default: the name of the first resource.
//   may_grow()                Replaces Verb::may_grow, if that depends on the fields.
//   epoch()                   The version of the routing settings that the command expects.
//
// To choose the group for a verb, the name of the first object that it acts on is hashed like a
// key. If the machine has a function home_of(verb), its result is hashed instead.
#pragma once

#include "base/caller.h"
#include "base/function.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "verb/fence.h"
#include "verb/hooks.h"

namespace quorate::verb {

struct CallOptions {
  Duration timeout = Duration::seconds(10);
  const Caller* caller = nullptr;  // only used until call() returns; null has all rights
  // `key` and `fence` apply only to commands (writes), not to queries.
  IdempotencyKey key = {};  // the idempotency key, which makes a retry safe
  Fence fence = {};  // a fencing token; only the commands in the service's Fenced::Op accept one
  // The consistency level. It applies only to queries.
  ReadMode mode = {};
  // For blocking operations: the time at which to stop waiting. Zero makes the call non-blocking.
  Instant wait_until = {};
  uint32_t retained_user_hash = 0;  // takes the place of `caller` in a copy that outlives call()
  bool is_internal = false;         // see state::Command::is_internal
  std::string_view claim = {};  // see state::Command::claim; set for an attempt of a blocking call

  // Returns the value for Query::user_hash.
  [[nodiscard]] uint32_t user_hash() const {
    if (caller == nullptr) {
      return retained_user_hash;
    }
    return user_hash_of(caller);
  }
};

// The callback of a call. Its type depends only on the type of the answer and not on the caller's
// lambda, so the code for each verb is instantiated only once.
template <class Answer>
using OnAnswer = UniqueFunction<void(const Result<Answer>&, const AnswerOrigin&)>;
template <class V>
using DoneOf = OnAnswer<typename V::Answer>;

// Completes a call with an error. Inlining would bloat the binary, because every verb has several
// error paths.
template <class Answer>
[[gnu::noinline]] void fail_call(OnAnswer<Answer>& done, const Status& error,
                                 const AnswerOrigin& origin = {}) {
  done(Result<Answer>(error), origin);
}

template <class V>
[[nodiscard]] bool may_grow(const V& verb) {
  if constexpr (kHooksOf<V>.may_grow) {
    return verb.may_grow();
  } else {
    return verb_of<V>().may_grow;
  }
}

// Returns true if a blocking call may continue after an attempt has failed with this code.
template <class V>
[[nodiscard]] bool may_retry(const V& verb, Code code) {
  if constexpr (kHooksOf<V>.is_at_most_once) {
    if (verb.is_at_most_once() && code == Code::kUnknownOutcome) {
      return false;
    }
  }
  return info_of(code).retry != RetrySafety::kNo;
}

template <class V>
concept RunsInSteps = kHooksOf<V>.advance;
template <class V>
concept MayBlock = kHooksOf<V>.is_empty;

// A service may partition one named object, such as a queue, over several groups.
// M::PartitionRouter<Api<M>> then routes the calls for such objects. If a request reaches the wrong
// group, that group answers with M::WrongPartitionAnswer.
template <class M>
concept IsPartitioned = requires { typename M::WrongPartitionAnswer; };

template <class M, class Api>
struct PartitionRouterOf {
  PartitionRouterOf(Api&, Proposer&) {}
};
template <IsPartitioned M, class Api>
struct PartitionRouterOf<M, Api> : M::template PartitionRouter<Api> {
  using Base = typename M::template PartitionRouter<Api>;
  using Base::Base;
};

}  // namespace quorate::verb
