// SPDX-License-Identifier: Apache-2.0
// LongCalls: calls of a service that take more than one request: commands in steps, verbs that
// wait, queries to all groups. The second half of api.h, which includes it.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "verb/api.h"
#include "verb/gathered.h"

namespace quorate::service {

template <class M>
template <class V, class Done>
struct Api<M>::Steps {
  OwnedVerb<V> verb;
  Done done;
  typename V::Answer total = {};
};

// The first step has the key: a retry gets its answer and continues after it, but never includes
// later changes.
template <class M>
template <class V, class Done>
void Api<M>::step(std::shared_ptr<Steps<V, Done>> steps, const CallOptions& options) {
  const Duration timeout = options.timeout;
  propose(*steps->verb, {.timeout = timeout, .key = options.key},
          [this, steps, timeout, alive = waiters_.alive()](const Result<typename V::Answer>& answer,
                                                           const Origin& origin) {
            if (!*alive) {
              return;
            }
            if (!answer.ok()) {
              steps->done(answer, origin);
            } else if (steps->verb->advance(*answer, steps->total)) {
              step(steps, {.timeout = timeout});
            } else {
              steps->done(Result<typename V::Answer>(steps->total), origin);
            }
          });
}

template <class V>
[[nodiscard]] std::string subject_of_wait(const V& verb) {
  if constexpr (requires { verb.subject(); }) {
    return verb.subject();
  } else {
    return std::string(name_of(verb));
  }
}

template <class M>
template <class V, class Done>
struct Api<M>::Kept {
  OwnedVerb<V> verb;
  std::string lock;
  CallOptions options;
  Done done;
  uint64_t partitions = 1;  // M::Spread knew of so many when the call began to wait
};

template <class M>
template <class V, class Done>
std::shared_ptr<typename Api<M>::template Kept<V, Done>> Api<M>::keep(const V& verb,
                                                                      const CallOptions& options,
                                                                      Done done) {
  const auto kept = std::make_shared<Kept<V, Done>>(
      Kept<V, Done>{OwnedVerb<V>(verb), std::string(options.fence.lock), options, std::move(done)});
  kept->options.fence.lock = kept->lock;
  // Repeated with a key, the command would get the answer of the first attempt for ever; and the
  // caller was asked, and may not be there as long.
  kept->options.key = Waiting<V> && options.until != Instant() ? CommandKey() : options.key;
  kept->options.caller = nullptr;
  return kept;
}

template <class M>
template <class V, class Done>
uint64_t Api<M>::wait(const V& verb, const CallOptions& options, Done done) {
  if (waiters_.is_full()) {
    done(Result<typename V::Answer>(
             Status(Code::kResourceExhausted, "as many clients wait at this node as may")),
         Origin{});
    return 0;
  }
  return waiters_.add(wait_at(home_of(verb), keep(verb, options, std::move(done)),
                              [this](const auto& each, const CallOptions& how, auto on_answer) {
                                if constexpr (kIsQuery<std::decay_t<decltype(each)>>) {
                                  read(each, how, std::move(on_answer));
                                } else {
                                  propose(each, how, std::move(on_answer));
                                }
                              }));
}

template <class M>
template <class V, class Done, class Send>
Waiters::Wait Api<M>::wait_at(GroupId group, std::shared_ptr<Kept<V, Done>> kept, Send send) {
  const auto heard = [this, kept, send, alive = waiters_.alive()](
                         uint64_t id, const Result<typename V::Answer>& answer,
                         const Origin& origin) {
    if (!*alive) {
      return;
    }
    if constexpr (Spreading<M>) {
      if (!answer.ok() && spread_.change(id, kept)) {
        return;
      }
    }
    const bool is_empty = answer.ok() && V::is_empty(*answer);
    const bool has_failed = !answer.ok() && row_of(answer.status().code()).retry != Retry::kNo;
    const Waiters::Outcome outcome = is_empty     ? Waiters::Outcome::kEmpty
                                     : has_failed ? Waiters::Outcome::kFailed
                                                  : Waiters::Outcome::kServed;
    const Waiters::Next next = waiters_.settle(id, outcome, origin.index);
    if (next == Waiters::Next::kAnswer) {
      kept->done(answer, origin);
    }
    if constexpr (Undoing<V>) {
      if (next == Waiters::Next::kUndo && answer.ok() && !is_empty) {
        send(kept->verb->undo(*answer), CallOptions{.fence = kept->options.fence},
             [](const auto&, const Origin&) {});
      }
    }
  };
  uint64_t demand = kIsQuery<V> ? 0 : 1;  // a query takes nothing away from others
  if constexpr (requires { kept->verb->demand(); }) {
    demand = kept->verb->demand();
  }
  return {
      .group = group,
      .subject = subject_of_wait(*kept->verb),
      .demand = demand,
      .until = kept->options.until,
      .attempt =
          [kept, heard, send](uint64_t id) {
            send(*kept->verb, kept->options,
                 [heard, id](const Result<typename V::Answer>& answer, const Origin& origin) {
                   heard(id, answer, origin);
                 });
          },
      .expire = [kept] { kept->done(Result<typename V::Answer>(typename V::Answer()), Origin{}); }};
}

// ---- all groups ---------------------------------------------------------------------------------

// One page of each group, for gather_pages().
template <class M>
template <class V>
struct Api<M>::PagesOf {
  using Page = typename V::Answer;
  void decode(const std::string& bytes, Page& page, Status& failure) const {
    Result<Page> answer = decoded<V>({}, bytes);
    answer.ok() ? void(page = std::move(*answer)) : void(failure = answer.status());
  }
  [[nodiscard]] Page merge(const std::vector<Page>& pages) const { return (*verb)->merge(pages); }
  void encode(const Page& page, std::string& out) const {
    write_answer(typename M::Answer(page), out);
  }

  std::shared_ptr<const OwnedVerb<V>> verb;
};

template <class M>
template <class V, class Done>
void Api<M>::read_all(const V& verb, const CallOptions& options, Done done) {
  const uint32_t groups = proposer_.groups();
  const auto all = std::make_shared<Gathered>(groups);
  auto answer = [done = std::move(done)](const Status& failure, const typename V::Answer& whole,
                                         const Origin& origin) mutable {
    done(failure.ok() ? Result<typename V::Answer>(whole) : Result<typename V::Answer>(failure),
         origin);
  };
  gather_pages(PagesOf<V>{std::make_shared<const OwnedVerb<V>>(verb)}, std::move(answer), *all);
  std::string query;
  (void)write_verb<typename M::Query>(verb, query);
  for (uint32_t number = 1; number <= groups; ++number) {
    gather(proposer_,
           {.group = GroupId(number),
            .service = M::kService,
            .mode = options.mode,
            .body = query,
            .timeout = options.timeout},
           all, number - 1);
  }
}

}  // namespace quorate::service
