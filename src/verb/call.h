// SPDX-License-Identifier: Apache-2.0
// Call: the options of a call of a service, and what a verb may declare beyond its fields. The Api
// finds out at compile time:
//
//   advance(step, total)                   the command runs in steps; adds one to the total, and
//                                          returns true while there are more
//   merge(answers)                         the query goes to all groups, whose answers are merged
//   is_empty(answer)                       the verb may wait until there is something (waiters.h)
//   demand()                               how much of what is ready a waiting command may take (1)
//   undo(answer)                           makes the command that gives back what a waiting client
//                                          did not receive
//   subject()                              what a waiting client waits for, as ready() of the
//                                          machine takes it; else the name that the verb is about
//   kMayGrow, or may_grow()                the command may make the state larger, and is refused
//                                          while the node is short of memory
//   kIsHeartbeat                           a query that keeps whom it names alive: only the leader
//                                          answers it
//
// A verb goes to the group that has the name it is about, as if that were a key, or to that of
// home_of(verb) if the machine has such a function.
#pragma once

#include <concepts>
#include <vector>

#include "base/caller.h"
#include "base/function.h"
#include "base/time.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "verb/fence.h"

namespace quorate::verb {

struct CallOptions {
  Duration timeout = Duration::seconds(10);
  const Caller* caller = nullptr;  // asked before call() returns; null: may do everything
  // For commands.
  CommandKey key = {};  // makes a retry safe
  Fence fence = {};     // guards what the service lets a fence guard
  // For queries.
  ReadMode mode = {};
  // For verbs that may wait: the end of the wait; zero: do not wait.
  Instant until = {};
};

// The callback of a call. Its type depends only on the answer, so each verb is compiled once,
// however many places call it.
template <class Answer>
using OnAnswer = UniqueFunction<void(const Result<Answer>&, const Origin&)>;
template <class V>
using DoneOf = OnAnswer<typename V::Answer>;

template <class V>
[[nodiscard]] bool may_grow(const V& verb) {
  if constexpr (requires { verb.may_grow(); }) {
    return verb.may_grow();
  } else {
    return requires { V::kMayGrow; };
  }
}

template <class V>
concept Stepwise = requires(V& verb, const typename V::Answer& step, typename V::Answer& total) {
  { verb.advance(step, total) } -> std::same_as<bool>;
};
template <class V>
concept Merging = requires(const V& verb, const std::vector<typename V::Answer>& answers) {
  { verb.merge(answers) } -> std::same_as<typename V::Answer>;
};
template <class V>
concept Waiting = requires(const typename V::Answer& answer) {
  { V::is_empty(answer) } -> std::same_as<bool>;
};
template <class V>
concept Undoing = requires(const V& verb, const typename V::Answer& answer) {
  verb.undo(answer);
};

// A machine may keep what goes by one name in several groups. Then M::Spread<Api<M>> makes the
// calls that concern them, and M::Misplaced is the refusal of a group that was asked for the part
// of another one.
template <class M>
concept Spreading = requires {
  typename M::Misplaced;
};

template <class M, class Api>
struct SpreadOf {
  SpreadOf(Api&, Proposer&) {}
};
template <Spreading M, class Api>
struct SpreadOf<M, Api> : M::template Spread<Api> {
  using Base = typename M::template Spread<Api>;
  using Base::Base;
};

}  // namespace quorate::verb
