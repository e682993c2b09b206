// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to one service of a cluster, for protocols, workers and embedded nodes.
// One class template serves every service whose verbs are declared (rules.h).
//
//   service::Api<queue::State> queues(proposer);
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
#include "verb/permit.h"
#include "verb/waiters.h"

namespace quorate::service {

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
  template <class V, class Done>
  uint64_t call(const V& verb, const CallOptions& options, Done done);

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
  template <class V, class Command, class Done>
  void propose_to(GroupId group, const Command& command, const CallOptions& options, Done done);
  template <class V, class Done>
  void read_from(GroupId group, const V& verb, const CallOptions& options, Done done);
  // A call that waits, with its own copy of all texts.
  template <class V, class Done>
  struct Kept;
  template <class V, class Done>
  [[nodiscard]] std::shared_ptr<Kept<V, Done>> keep(const V& verb, const CallOptions& options,
                                                    Done done);
  // Makes its attempts by `send(verb, options, on_answer)`, and uses it to return results that no
  // client received.
  template <class V, class Done, class Send>
  [[nodiscard]] Waiters::Wait wait_at(GroupId group, std::shared_ptr<Kept<V, Done>> kept,
                                      Send send);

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
  // The refusal that call() gives before it sends anything: rights, fence, limits.
  template <class V>
  [[nodiscard]] static Status refusal_of_call(const V& verb, const CallOptions& options);
  [[nodiscard]] Proposer& proposer() const { return proposer_; }
  // The answer to a V among the encoded answers of the machine.
  template <class V>
  [[nodiscard]] static Result<typename V::Answer> decoded(const Status& status,
                                                          std::string_view answer) {
    if (!status.ok()) {
      return status;
    }
    typename M::Answer said = read_answer<typename M::Answer>(answer);
    return chosen<V>(said);
  }

 private:
  template <class V, class Done>
  void propose(const V& verb, const CallOptions& options, Done done);
  template <class V, class Done>
  void read(const V& verb, const CallOptions& options, Done done);
  template <class V>
  struct PagesOf;
  template <class V, class Done>
  void read_all(const V& verb, const CallOptions& options, Done done);
  template <class V, class Done>
  struct Steps;
  template <class V, class Done>
  void step(std::shared_ptr<Steps<V, Done>> steps, const CallOptions& options);
  template <class V, class Done>
  uint64_t wait(const V& verb, const CallOptions& options, Done done);

  template <class V>
  [[nodiscard]] static Result<typename V::Answer> chosen(typename M::Answer& said) {
    if (auto* const fields = std::get_if<typename V::Answer>(&said)) {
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
  template <class V, class Done>
  [[nodiscard]] auto reader(Done done);

  Proposer& proposer_;
  Waiters waiters_;
  [[no_unique_address]] SpreadOf<M, Api> spread_;
  std::string scratch_;  // reused, so that encoding a command does not allocate
};

template <class M>
template <class V, class Done>
uint64_t Api<M>::call(const V& verb, const CallOptions& options, Done done) {
  const Status refusal = refusal_of_call(verb, options);
  if (!refusal.ok()) {
    done(Result<typename V::Answer>(refusal), Origin{});
    return 0;
  }
  if constexpr (Spreading<M>) {
    uint64_t waiting = 0;
    if (spread_.take(verb, options, done, waiting)) {
      return waiting;
    }
  }
  if constexpr (Waiting<V>) {
    return wait(verb, options, std::move(done));
  } else if constexpr (kIsQuery<V>) {
    if constexpr (Merging<V>) {
      read_all(verb, options, std::move(done));
    } else {
      read(verb, options, std::move(done));
    }
  } else if constexpr (Stepwise<V>) {
    step(std::make_shared<Steps<V, Done>>(Steps<V, Done>{OwnedVerb<V>(verb), std::move(done)}),
         options);
  } else {
    propose(verb, options, std::move(done));
  }
  return 0;
}

template <class M>
template <class V>
Status Api<M>::refusal_of_call(const V& verb, const CallOptions& options) {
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
  return check(verb);
}

// ---- commands -----------------------------------------------------------------------------------

template <class M>
template <class V, class Done>
void Api<M>::propose(const V& verb, const CallOptions& options, Done done) {
  if constexpr (can_be_fenced<V>()) {
    if (!options.fence.none()) {
      return propose_to<V>(home_of(verb), typename M::Fenced{options.fence, verb}, options,
                           std::move(done));
    }
  }
  propose_to<V>(home_of(verb), verb, options, std::move(done));
}

template <class M>
template <class V, class Done>
auto Api<M>::reader(Done done) {
  if constexpr (Spreading<M>) {
    return [this, alive = waiters_.alive(), done = std::move(done)](
               const Status& status, std::string_view answer, const Origin& origin) mutable {
      if (!status.ok()) {
        return done(Result<typename V::Answer>(status), origin);
      }
      typename M::Answer said = read_answer<typename M::Answer>(answer);
      if (const auto* const wrong = std::get_if<typename M::Misplaced>(&said); wrong && *alive) {
        spread_.learn(*wrong, origin.group);
      }
      done(chosen<V>(said), origin);
    };
  } else {
    return [done = std::move(done)](const Status& status, std::string_view answer,
                                    const Origin& origin) mutable {
      done(decoded<V>(status, answer), origin);
    };
  }
}

template <class M>
template <class V, class Command, class Done>
void Api<M>::propose_to(GroupId group, const Command& command, const CallOptions& options,
                        Done done) {
  std::string body = std::exchange(scratch_, {});  // a callback may come back in meanwhile
  body.clear();
  const uint8_t level = write_verb<typename M::Command>(command, body);
  proposer_.propose({.group = group,
                     .service = M::kService,
                     .session = options.session,
                     .sequence = options.sequence,
                     .body = body,
                     .timeout = options.timeout,
                     .key = options.key,
                     .level = level},
                    reader<V>(std::move(done)));
  scratch_ = std::move(body);
}

// ---- queries ------------------------------------------------------------------------------------

template <class M>
template <class V, class Done>
void Api<M>::read(const V& verb, const CallOptions& options, Done done) {
  read_from(home_of(verb), verb, options, std::move(done));
}

template <class M>
template <class V, class Done>
void Api<M>::read_from(GroupId group, const V& verb, const CallOptions& options, Done done) {
  constexpr bool kIsHeartbeat = requires { V::kIsHeartbeat; };
  if constexpr (!kIsHeartbeat) {
    const LocalRead here = proposer_.read_here(group, M::kService, options.mode);
    if (const M* const machine = typed<M>(here.machine)) {
      typename M::Answer said = machine->query(typename M::Query(verb), here.now);
      done(chosen<V>(said), here.origin);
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
    proposer_.heartbeat(query, reader<V>(std::move(done)));
  } else {
    proposer_.query(query, reader<V>(std::move(done)));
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

}  // namespace quorate::service

#include "verb/long_calls.h"  // IWYU pragma: export
