// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to one service of a cluster, for protocols, workers and embedded nodes.
// One class template serves every service whose verbs are declared (rules.h).
//
//   verb::Api<queue::State> queues(proposer);
//   queues.call(queue::Extend{.queue = "jobs", .receipts = receipts}, {.caller = caller},
//               [](const Result<queue::Settled>& answer, const Origin& origin) { ... });
//
// call() checks rights, limits and the fence, finds the group, and proposes or reads; a query reads
// the machine in place where this node may. `done` runs exactly once, perhaps before call()
// returns, unless the client gives up or the Api ends first. Views in an answer are valid during
// `done` only: copy the texts that you keep, not the answer. All of it runs on the loop of the
// Proposer, which outlives the Api.
//
// A verb that runs in steps, may wait or asks all groups says so by a method (call.h).
// A command that runs in steps or waits keeps its own copy of the texts that it views.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/assert.h"
#include "base/hash.h"
#include "state/proposer.h"
#include "state/registry.h"
#include "verb/bytes.h"
#include "verb/call.h"
#include "verb/check.h"
#include "verb/gathered.h"
#include "verb/permit.h"
#include "verb/waiters.h"

namespace quorate::verb {

// AnyCalls: the part of an Api that does not depend on its verbs. Its owner polls it, for the
// clients that wait.
class AnyCalls : public Polled {
 public:
  // A client that waits has gone: its `done` is not called any more.
  virtual void give_up(uint64_t call) = 0;
  // Clients that wait.
  [[nodiscard]] virtual size_t waiting() const = 0;
};

// The machine M names its service (kService) and its verbs (Command, Query, Answer). If a fence can
// guard some commands, M::Fenced holds one of them in `op` behind the fence. If all names of a
// scope live in one group, M has kScopesLiveTogether.
template <class M>
class Api : public AnyCalls {
 public:
  using Machine = M;

  explicit Api(Proposer& proposer)
      : proposer_(proposer),
        waiters_(proposer, M::kService, limits::kQueueWaitersMax),
        spread_(*this, proposer) {}
  Api(const Api&) = delete;
  Api& operator=(const Api&) = delete;

  // Names a call that waits for give_up().
  template <class V>
  uint64_t call(const V& verb, const CallOptions& options, DoneOf<V> done);

  // A name of this service lives in the group where it would live as a key.
  [[nodiscard]] GroupId group_of(std::string_view name) const {
    return proposer_.group_of_slot(slot_of(name));
  }
  void give_up(uint64_t call) override { waiters_.give_up(call); }
  void poll(Instant now) override { waiters_.poll(now); }
  [[nodiscard]] Instant next_poll() const override { return waiters_.next_poll(); }
  void on_wait(UniqueFunction<void()> wake) override { waiters_.on_wait(std::move(wake)); }
  [[nodiscard]] size_t waiting() const override { return waiters_.waiting(); }
  [[nodiscard]] Waiters& waiters() { return waiters_; }
  [[nodiscard]] const Waiters& waiters() const { return waiters_; }

  // ---- for M::Spread: calls to a group of its choice ------------------------------------------
  // `command` is what the group gets, V what it answers.
  template <class V, class Command>
  void propose_to(GroupId group, const Command& command, const CallOptions& options,
                  DoneOf<V> done);
  template <class V>
  void read_from(GroupId group, const V& verb, const CallOptions& options, DoneOf<V> done);
  // A call that waits, with its own copy of all texts.
  template <class V>
  struct Kept;
  template <class V>
  [[nodiscard]] std::shared_ptr<Kept<V>> keep(const V& verb, const CallOptions& options,
                                              DoneOf<V> done);
  // Makes its attempts by `send(verb, options, on_answer)`, and uses it to return results that no
  // client received.
  template <class V, class Send>
  [[nodiscard]] Waiters::Wait wait_at(GroupId group, std::shared_ptr<Kept<V>> kept, Send send);

  template <class V>
  static constexpr bool kIsQuery = kIsAlternative<V, typename M::Query>;
  template <class V>
  static constexpr bool can_be_fenced() {
    if constexpr (requires { typename M::Fenced; }) {
      return kIsAlternative<V, decltype(M::Fenced::op)>;
    }
    return false;
  }

 protected:
  // The checks before anything is sent: rights, fence, memory, limits.
  template <class V>
  [[nodiscard]] Result<Checked<V>> admit(const V& verb, const CallOptions& options) const;
  [[nodiscard]] Proposer& proposer() const { return proposer_; }
  // One kind of answer among the encoded answers of the machine.
  template <class Answer>
  [[nodiscard]] static Result<Answer> decoded(const Status& status, std::string_view answer) {
    if (!status.ok()) {
      return status;
    }
    typename M::Answer said = read_answer<typename M::Answer>(answer);
    return chosen<Answer>(said);
  }

 private:
  template <class V>
  uint64_t route(Checked<V> checked, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void propose(const V& verb, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void read(const V& verb, const CallOptions& options, DoneOf<V> done);
  template <class V>
  struct PagesOf;
  template <class V>
  void read_all(const V& verb, const CallOptions& options, DoneOf<V> done);
  template <class V>
  struct Steps;
  template <class V>
  void step(std::shared_ptr<Steps<V>> steps, const CallOptions& options);
  template <class V>
  uint64_t wait(const V& verb, const CallOptions& options, DoneOf<V> done);

  template <class Answer>
  [[nodiscard]] static Result<Answer> chosen(typename M::Answer& said) {
    if (auto* const fields = std::get_if<Answer>(&said)) {
      return std::move(*fields);
    }
    if constexpr (Spreading<M>) {
      if (std::holds_alternative<typename M::Misplaced>(said)) {
        return M::Misplaced::refusal();
      }
    }
    Status* const refusal = std::get_if<Status>(&said);
    return refusal != nullptr ? std::move(*refusal)
                              : Status(Code::kCorrupted, "another verb's answer");
  }

  template <class V>
  [[nodiscard]] GroupId home_of(const V& verb) const {
    if constexpr (requires { M::home_of(verb); }) {
      return group_of(M::home_of(verb));
    } else if constexpr (requires { M::kScopesLiveTogether; }) {
      return group_of(std::to_string(scope_of(verb)));
    } else {
      return group_of(name_of(verb));
    }
  }

  // Passes the answer on, and lets spread_ learn from a Misplaced.
  template <class Answer>
  [[nodiscard]] Done reader(OnAnswer<Answer> done);

  Proposer& proposer_;
  Waiters waiters_;
  [[no_unique_address]] SpreadOf<M, Api> spread_;
  std::string scratch_;  // reused, so that encoding a command does not allocate
};

template <class M>
template <class V>
uint64_t Api<M>::call(const V& verb, const CallOptions& options, DoneOf<V> done) {
  const Result<Checked<V>> checked = admit(verb, options);
  if (!checked.ok()) {
    done(Result<typename V::Answer>(checked.status()), Origin{});
    return 0;
  }
  return route(*checked, options, std::move(done));
}

template <class M>
template <class V>
uint64_t Api<M>::route(Checked<V> checked, const CallOptions& options, DoneOf<V> done) {
  if constexpr (Spreading<M>) {
    uint64_t waiting = 0;
    if (spread_.try_route(checked, options, done, waiting)) {
      return waiting;
    }
  }
  const V& verb = *checked;
  if constexpr (Waiting<V>) {
    return wait(verb, options, std::move(done));
  } else if constexpr (kIsQuery<V>) {
    if constexpr (Merging<V>) {
      read_all(verb, options, std::move(done));
    } else {
      read(verb, options, std::move(done));
    }
  } else if constexpr (Stepwise<V>) {
    step(std::make_shared<Steps<V>>(Steps<V>{OwnedVerb<V>(verb), std::move(done)}), options);
  } else {
    propose(verb, options, std::move(done));
  }
  return 0;
}

template <class M>
template <class V>
Result<Checked<V>> Api<M>::admit(const V& verb, const CallOptions& options) const {
  if (options.caller != nullptr) {
    RETURN_IF_ERROR(permit(options.caller, M::kService, verb));
    RETURN_IF_ERROR(permit_fence(options.caller, options.fence));
  }
  if (!options.fence.none()) {
    if (!can_be_fenced<V>()) {
      return Status(Code::kInvalidArgument, "a fence cannot guard this command");
    }
    RETURN_IF_ERROR(check(options.fence));
  }
  if (may_grow(verb) && proposer_.is_short_of_memory(M::kService)) {
    return Status(Reason::kShortOfMemory);
  }
  return Checked<V>::of(verb);
}

// ---- commands -----------------------------------------------------------------------------------

template <class M>
template <class V>
void Api<M>::propose(const V& verb, const CallOptions& options, DoneOf<V> done) {
  if constexpr (can_be_fenced<V>()) {
    if (!options.fence.none()) {
      return propose_to<V>(home_of(verb), typename M::Fenced{options.fence, verb}, options,
                           std::move(done));
    }
  }
  propose_to<V>(home_of(verb), verb, options, std::move(done));
}

template <class M>
template <class Answer>
Done Api<M>::reader(OnAnswer<Answer> done) {
  if constexpr (Spreading<M>) {
    return [this, alive = waiters_.alive(), done = std::move(done)](
               const Status& status, std::string_view answer, const Origin& origin) mutable {
      if (!status.ok()) {
        return done(Result<Answer>(status), origin);
      }
      typename M::Answer said = read_answer<typename M::Answer>(answer);
      if (const auto* const wrong = std::get_if<typename M::Misplaced>(&said); wrong && *alive) {
        spread_.learn(*wrong, origin.group);
      }
      done(chosen<Answer>(said), origin);
    };
  } else {
    return [done = std::move(done)](const Status& status, std::string_view answer,
                                    const Origin& origin) mutable {
      done(decoded<Answer>(status, answer), origin);
    };
  }
}

template <class M>
template <class V, class Command>
void Api<M>::propose_to(GroupId group, const Command& command, const CallOptions& options,
                        DoneOf<V> done) {
  std::string body = std::exchange(scratch_, {});  // a callback may come back in meanwhile
  body.clear();
  const uint8_t level = write_verb<typename M::Command>(command, body);
  // A node whose copy lags encodes a retry differently. Under the same key the group would refuse
  // it for good, as another request; under its own it is refused as misplaced, and sent again.
  CommandKey key = options.key;
  if constexpr (requires { command.epoch(); }) {
    key = key.in_epoch(command.epoch());
  }
  proposer_.propose({.group = group,
                     .service = M::kService,
                     .session = {},
                     .body = body,
                     .timeout = options.timeout,
                     .key = key,
                     .level = level},
                    reader(std::move(done)));
  scratch_ = std::move(body);
}

// ---- queries ------------------------------------------------------------------------------------

template <class M>
template <class V>
void Api<M>::read(const V& verb, const CallOptions& options, DoneOf<V> done) {
  read_from(home_of(verb), verb, options, std::move(done));
}

template <class M>
template <class V>
void Api<M>::read_from(GroupId group, const V& verb, const CallOptions& options, DoneOf<V> done) {
  constexpr bool kIsHeartbeat = requires { V::kIsHeartbeat; };
  if constexpr (!kIsHeartbeat) {
    const LocalRead here = proposer_.read_here(group, M::kService, options.mode);
    if (const M* const machine = typed<M>(here.machine)) {
      typename M::Answer said = machine->query(typename M::Query(verb), here.now);
      done(chosen<typename V::Answer>(said), here.origin);
      return;
    }
  }
  std::string body;
  (void)write_verb<typename M::Query>(verb, body);
  const Query query = {.group = group,
                       .service = M::kService,
                       .mode = options.mode,
                       .body = body,
                       .timeout = options.timeout};
  if constexpr (kIsHeartbeat) {
    proposer_.heartbeat(query, reader(std::move(done)));
  } else {
    proposer_.query(query, reader(std::move(done)));
  }
}

// ---- calls that take more than one request ------------------------------------------------------

template <class M>
template <class V>
struct Api<M>::Steps {
  OwnedVerb<V> verb;
  DoneOf<V> done;
  typename V::Answer total = {};
};

// The first step has the key: a retry gets its answer and continues after it, but never includes
// later changes.
template <class M>
template <class V>
void Api<M>::step(std::shared_ptr<Steps<V>> steps, const CallOptions& options) {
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
template <class V>
struct Api<M>::Kept {
  OwnedVerb<V> verb;
  std::string lock;
  CallOptions options;
  DoneOf<V> done;
  uint64_t partitions = 1;  // M::Spread knew of so many when the call began to wait
};

template <class M>
template <class V>
std::shared_ptr<typename Api<M>::template Kept<V>> Api<M>::keep(const V& verb,
                                                                const CallOptions& options,
                                                                DoneOf<V> done) {
  const auto kept = std::make_shared<Kept<V>>(
      Kept<V>{OwnedVerb<V>(verb), std::string(options.fence.lock), options, std::move(done)});
  kept->options.fence.lock = kept->lock;
  // Repeated with a key, the command would get the answer of the first attempt for ever; and the
  // caller was asked, and may not be there as long.
  kept->options.key = Waiting<V> && options.until != Instant() ? CommandKey() : options.key;
  kept->options.caller = nullptr;
  return kept;
}

template <class M>
template <class V>
uint64_t Api<M>::wait(const V& verb, const CallOptions& options, DoneOf<V> done) {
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
template <class V, class Send>
Waiters::Wait Api<M>::wait_at(GroupId group, std::shared_ptr<Kept<V>> kept, Send send) {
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
    const Waiters::Next next = waiters_.end_attempt(id, outcome, origin.index);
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
    Result<Page> answer = decoded<Page>({}, bytes);
    answer.ok() ? void(page = std::move(*answer)) : void(failure = answer.status());
  }
  [[nodiscard]] Page merge(const std::vector<Page>& pages) const { return (*verb)->merge(pages); }
  void encode(const Page& page, std::string& out) const {
    write_answer(typename M::Answer(page), out);
  }

  std::shared_ptr<const OwnedVerb<V>> verb;
};

template <class M>
template <class V>
void Api<M>::read_all(const V& verb, const CallOptions& options, DoneOf<V> done) {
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

// The API of a machine. One that needs more than Api<M> offers names a class of its own as its type
// Api: derived from Api<M>, such as that of locks, or from AnyCalls, such as that of caches.
template <class M>
struct ApiChoice {
  using Type = Api<M>;
};
template <class M>
requires requires { typename M::Api; }
struct ApiChoice<M> {
  using Type = typename M::Api;
};
template <class M>
using ApiOf = typename ApiChoice<M>::Type;

}  // namespace quorate::verb
