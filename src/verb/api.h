// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to one service of a cluster, for protocols, workers and embedded nodes.
// One class template serves every service that declares its commands and queries as "verbs"
// (rules.h).
//
//   verb::Api<queue::State> queues(proposer);
//   queues.call(queue::Extend{.queue = "jobs", .receipts = receipts}, {.caller = caller},
//               [](const Result<queue::ReceiptBatchResult>& answer, const AnswerOrigin& origin) {
//                 ...
//               });
//
// call() checks the caller's rights, the limits of the fields and the fencing token, finds the
// group, and proposes a command or runs a query. A query reads the local replica directly if its
// read mode allows that.
//
// The callback `done` runs exactly once, possibly before call() returns. It does not run if
// cancel_call() cancels the call or the Api is destroyed first. The string views in an answer are
// valid only while `done` runs, so copy the strings if you need them later. Everything runs on the
// loop of the Proposer, which must outlive the Api.
//
// By defining optional methods (listed in call.h), a verb can span several log entries, block until
// it has a result, or query all groups. The Api keeps its own copy of the strings of such a verb.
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

// The base class of every service's Api. The owner of an Api must call poll() (see
// Polled), which drives the retries and timeouts of blocked clients.
class PolledApi : public Polled {
 public:
  // Cancels the wait of a client that has disconnected. Its `done` is never called.
  virtual void cancel_call(uint64_t call_id) = 0;
  // Returns the number of clients that are blocked in a call, such as consuming from an empty
  // queue.
  [[nodiscard]] virtual size_t waiting_count() const = 0;
};

// ApiBase: the part of Api<M> that depends on neither the machine nor the verb, and is therefore
// compiled only once.
class ApiBase : public PolledApi {
 public:
  ApiBase(const ApiBase&) = delete;
  ApiBase& operator=(const ApiBase&) = delete;
  ~ApiBase() override;

  // Returns the group that stores the object with this name. It is chosen by hash slot, as for a
  // key.
  [[nodiscard]] GroupId group_of(std::string_view name) const;
  void cancel_call(uint64_t call_id) override { waiters_.cancel(call_id); }
  void poll(Instant now) override { waiters_.poll(now); }
  [[nodiscard]] Instant next_poll() const override { return waiters_.next_poll(); }
  void set_wake_callback(UniqueFunction<void()> wake) override {
    waiters_.set_wake_callback(std::move(wake));
  }
  [[nodiscard]] size_t waiting_count() const override { return waiters_.waiting_count(); }
  [[nodiscard]] Waiters& waiters() { return waiters_; }
  [[nodiscard]] const Waiters& waiters() const { return waiters_; }

 protected:
  // A type-erased command or query: a pointer to it, and a function that appends its encoding and
  // returns the format level that it needs (see state::kFormatLevel).
  struct Encodable {
    const void* verb;
    uint8_t (*encode)(const void* verb, std::string& out);
  };
  template <class Variant, class V>
  [[nodiscard]] static Encodable encodable(const V& verb) {
    return {&verb, encode_verb<Variant, V>};
  }

  ApiBase(Proposer& proposer, ServiceId service);

  [[nodiscard]] Proposer& proposer() const { return proposer_; }
  // Checks that the call's fencing token, if any, is valid, permitted for the caller and supported
  // by the command. Rejects a command that may enlarge the state if the node is short of memory.
  [[nodiscard]] Status admit_options(const CallOptions& options, bool can_be_fenced,
                                     bool may_grow) const;
  void send_command(GroupId group, Encodable command, const CallOptions& options, Done&& done);
  void send_query(GroupId group, Encodable query, const CallOptions& options, Done&& done);
  void send_heartbeat(GroupId group, Encodable query, const CallOptions& options, Done&& done);
  // Sends the query to every group, and collects the answers in `all`.
  void send_to_all(Encodable query, const CallOptions& options, WhenAll<GatheredAnswers>& all);

 private:
  template <class Variant, class V>
  static uint8_t encode_verb(const void* verb, std::string& out) {
    return write_verb<Variant>(*static_cast<const V*>(verb), out);
  }
  // Encodes the query into `body`. The returned Query points into `body`, which must outlive it.
  [[nodiscard]] Query encode_query(GroupId group, Encodable query, const CallOptions& options,
                                   std::string& body) const;

  Proposer& proposer_;
  const ServiceId service_;
  Waiters waiters_;
  std::string scratch_;  // reused, so that encoding a command does not allocate
};

// M is the service's state machine. It must declare its service id (kService) and the variant types
// Command, Query and Answer. Two more members are optional. M::Fenced is a wrapper command that
// adds a fencing token to the command in its field `op`. M::kScopeIsInOneGroup says that all names
// of a scope, such as a lock domain, are stored in one group.
template <class M>
class Api : public ApiBase {
 public:
  using Machine = M;

  explicit Api(Proposer& proposer) : ApiBase(proposer, M::kService), router_(*this, proposer) {}

  // Sends a command or query. If it is a blocking call (waiters.h), returns an id with which
  // cancel_call() can cancel it.
  template <class V>
  uint64_t call(const V& verb, const CallOptions& options, DoneOf<V> done);

  // ---- calls to an explicit group, used to route partitioned objects (M::PartitionRouter) -------
  // Proposes `command` to the given group, and decodes the response as V::Answer. `command` is
  // either of type V or a wrapper around a V, such as M::Fenced, which adds a fencing token.
  template <class V, class Command>
  void propose_to(GroupId group, const Command& command, const CallOptions& options,
                  DoneOf<V> done);
  template <class V>
  void read_from(GroupId group, const V& verb, const CallOptions& options, DoneOf<V> done);
  // Like call(), for a request that has been admitted and whose object has only one partition.
  template <class V>
  uint64_t call_home_group(const V& verb, const CallOptions& options, DoneOf<V> done);
  // The state of a request that continues after call() has returned, such as a blocking one. It
  // owns a copy of the command or query, including its strings.
  template <class V>
  struct RetainedCall;
  template <class V>
  [[nodiscard]] std::shared_ptr<RetainedCall<V>> retain_call(const V& verb,
                                                             const CallOptions& options,
                                                             DoneOf<V> done);
  // Builds the Wait (waiters.h) for a call that blocks in `group`. Each attempt is made through
  // `send(verb, options, on_answer)`. If an attempt succeeds after the client has disconnected, the
  // command from the verb's undo() is sent in the same way, to give back what the attempt took. For
  // example, a Consume is undone by a Nack.
  template <class V, class Send>
  [[nodiscard]] Waiters::Wait make_wait(GroupId group, std::shared_ptr<RetainedCall<V>> retained,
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
  // Before a request is sent, checks the caller's rights, the fencing token, the node's free memory
  // and the limits of the fields.
  template <class V>
  [[nodiscard]] Result<Validated<V>> admit(const V& verb, const CallOptions& options) const;
  // Decodes the bytes of an answer. Fails if `status` or the answer is an error, or if the answer
  // is not of the type `Answer`.
  template <class Answer>
  [[nodiscard]] static Result<Answer> decode_answer(const Status& status, std::string_view answer) {
    if (!status.ok()) {
      return status;
    }
    typename M::Answer response = read_answer<typename M::Answer>(answer);
    return extract_answer<Answer>(response);
  }

 private:
  template <class V>
  uint64_t route(Validated<V> validated, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void propose(const V& verb, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void read(const V& verb, const CallOptions& options, DoneOf<V> done);
  template <class V>
  struct PageCodec;
  template <class V>
  void read_all(const V& verb, const CallOptions& options, DoneOf<V> done);
  template <class V>
  struct StepwiseCall;
  template <class V>
  void run_step(std::shared_ptr<StepwiseCall<V>> stepwise_call, const CallOptions& options);
  template <class V>
  uint64_t wait(const V& verb, const CallOptions& options, DoneOf<V> done);
  // Returns the encoded claim (state/claim.h) of the wait's next attempt, or nothing.
  template <class V>
  [[nodiscard]] std::string claim_of(const RetainedCall<V>& retained, uint64_t wait_id) const;

  template <class Answer>
  [[nodiscard]] static Result<Answer> extract_answer(typename M::Answer& response) {
    if (auto* const fields = std::get_if<Answer>(&response)) {
      return std::move(*fields);
    }
    if constexpr (IsPartitioned<M>) {
      if (std::holds_alternative<typename M::WrongPartitionAnswer>(response)) {
        return M::WrongPartitionAnswer::client_error();
      }
    }
    Status* const refusal = std::get_if<Status>(&response);
    if (refusal == nullptr) {
      return Status(Code::kCorrupted, "the response belongs to another operation");
    }
    return std::move(*refusal);
  }

  template <class V>
  [[nodiscard]] GroupId home_group_of(const V& verb) const {
    if constexpr (requires { M::home_of(verb); }) {
      return group_of(M::home_of(verb));
    } else if constexpr (requires { M::kScopeIsInOneGroup; }) {
      return group_of(std::to_string(scope_of(verb)));
    } else {
      return group_of(first_resource_name(verb));
    }
  }

  // Wraps `done` in a callback that decodes the answer. If the group answers that the request
  // belongs to another partition (M::WrongPartitionAnswer), the callback also reports this to the
  // partition router (router_), which then corrects its routing.
  template <class Answer>
  [[nodiscard, gnu::noinline]] Done make_decoding_callback(OnAnswer<Answer>& done);

  [[no_unique_address]] PartitionRouterOf<M, Api> router_;
};

template <class M>
template <class V>
uint64_t Api<M>::call(const V& verb, const CallOptions& options, DoneOf<V> done) {
  const Result<Validated<V>> validated = admit(verb, options);
  if (!validated.ok()) {
    fail_call(done, validated.status());
    return 0;
  }
  return route(*validated, options, std::move(done));
}

template <class M>
template <class V>
uint64_t Api<M>::route(Validated<V> validated, const CallOptions& options, DoneOf<V> done) {
  if constexpr (IsPartitioned<M>) {
    uint64_t wait_id = 0;
    if (router_.try_route(validated, options, done, wait_id)) {
      return wait_id;
    }
  }
  return call_home_group(*validated, options, std::move(done));
}

template <class M>
template <class V>
uint64_t Api<M>::call_home_group(const V& verb, const CallOptions& options, DoneOf<V> done) {
  if constexpr (MayBlock<V>) {
    return wait(verb, options, std::move(done));
  } else if constexpr (kIsQuery<V>) {
    if constexpr (kHooksOf<V>.merge) {
      read_all(verb, options, std::move(done));
    } else {
      read(verb, options, std::move(done));
    }
  } else if constexpr (RunsInSteps<V>) {
    run_step(
        std::make_shared<StepwiseCall<V>>(StepwiseCall<V>{OwnedVerb<V>(verb), std::move(done)}),
        options);
  } else {
    propose(verb, options, std::move(done));
  }
  return 0;
}

template <class M>
template <class V>
Result<Validated<V>> Api<M>::admit(const V& verb, const CallOptions& options) const {
  if (options.caller != nullptr) {
    RETURN_IF_ERROR(permit(options.caller, M::kService, verb));
  }
  RETURN_IF_ERROR(admit_options(options, can_be_fenced<V>(), may_grow(verb)));
  return Validated<V>::of(verb);
}

// ---- commands -----------------------------------------------------------------------------------

template <class M>
template <class V>
void Api<M>::propose(const V& verb, const CallOptions& options, DoneOf<V> done) {
  if constexpr (can_be_fenced<V>()) {
    if (!options.fence.none()) {
      return propose_to<V>(home_group_of(verb), typename M::Fenced{options.fence, verb}, options,
                           std::move(done));
    }
  }
  propose_to<V>(home_group_of(verb), verb, options, std::move(done));
}

template <class M>
template <class Answer>
Done Api<M>::make_decoding_callback(OnAnswer<Answer>& done) {
  if constexpr (IsPartitioned<M>) {
    return [this, alive = waiters().alive(), done = std::move(done)](
               const Status& status, std::string_view answer, const AnswerOrigin& origin) mutable {
      if (!status.ok()) {
        return fail_call(done, status, origin);
      }
      typename M::Answer response = read_answer<typename M::Answer>(answer);
      if (const auto* const wrong_partition =
              std::get_if<typename M::WrongPartitionAnswer>(&response);
          wrong_partition && alive) {
        router_.update_partition_count(*wrong_partition, origin.group);
      }
      done(extract_answer<Answer>(response), origin);
    };
  } else {
    return [done = std::move(done)](const Status& status, std::string_view answer,
                                    const AnswerOrigin& origin) mutable {
      done(decode_answer<Answer>(status, answer), origin);
    };
  }
}

template <class M>
template <class V, class Command>
void Api<M>::propose_to(GroupId group, const Command& command, const CallOptions& options,
                        DoneOf<V> done) {
  if constexpr (kHooksOf<Command>.epoch) {
    // The command includes the version (epoch) of the routing settings; for a queue, that is the
    // number of partitions. A retry through a lagging node may carry an older epoch, and so differ
    // from the first attempt. The group would then reject it permanently, for reusing an
    // idempotency key with a different request. With a separate key for each epoch, the retry gets
    // a retryable routing error instead.
    const CallOptions keyed_options = {.timeout = options.timeout,
                                       .key = options.key.for_epoch(command.epoch()),
                                       .claim = options.claim};
    send_command(group, encodable<typename M::Command>(command), keyed_options,
                 make_decoding_callback(done));
  } else {
    send_command(group, encodable<typename M::Command>(command), options,
                 make_decoding_callback(done));
  }
}

// ---- queries ------------------------------------------------------------------------------------

template <class M>
template <class V>
void Api<M>::read(const V& verb, const CallOptions& options, DoneOf<V> done) {
  read_from(home_group_of(verb), verb, options, std::move(done));
}

template <class M>
template <class V>
void Api<M>::read_from(GroupId group, const V& verb, const CallOptions& options, DoneOf<V> done) {
  if constexpr (verb_of<V>().is_heartbeat) {
    send_heartbeat(group, encodable<typename M::Query>(verb), options,
                   make_decoding_callback(done));
  } else {
    const LocalReadView view = proposer().read_local(group, M::kService, options.mode);
    if (const M* const machine = machine_cast<M>(view.machine)) {
      typename M::Answer response = machine->query(typename M::Query(verb), view.now);
      done(extract_answer<typename V::Answer>(response), view.origin);
    } else {
      send_query(group, encodable<typename M::Query>(verb), options, make_decoding_callback(done));
    }
  }
}

// ---- calls that take more than one request ------------------------------------------------------

template <class M>
template <class V>
struct Api<M>::StepwiseCall {
  OwnedVerb<V> verb;
  DoneOf<V> done;
  typename V::Answer total = {};
};

// Runs a command whose work is split over several log entries, such as purging a long queue. Each
// answer says where the next step starts. Only the first step carries the idempotency key. If the
// client retries, it gets that step's stored answer, and so continues the original operation
// instead of starting a new one that would also cover data added in the meantime.
template <class M>
template <class V>
void Api<M>::run_step(std::shared_ptr<StepwiseCall<V>> stepwise_call, const CallOptions& options) {
  const Duration timeout = options.timeout;
  propose(*stepwise_call->verb, {.timeout = timeout, .key = options.key},
          [this, stepwise_call, timeout, alive = waiters().alive()](
              const Result<typename V::Answer>& answer, const AnswerOrigin& origin) {
            if (!alive) {
              return;
            }
            if (!answer.ok()) {
              stepwise_call->done(answer, origin);
            } else if (stepwise_call->verb->advance(*answer, stepwise_call->total)) {
              run_step(stepwise_call, {.timeout = timeout});
            } else {
              stepwise_call->done(Result<typename V::Answer>(stepwise_call->total), origin);
            }
          });
}

template <class V>
[[nodiscard]] std::string subject_of_wait(const V& verb) {
  if constexpr (kHooksOf<V>.subject) {
    return verb.subject();
  } else {
    return std::string(first_resource_name(verb));
  }
}

template <class M, class V>
[[nodiscard]] uint64_t tag_of_wait(const V& verb) {
  if constexpr (requires { M::tag_of(std::string_view()); }) {
    return M::tag_of(subject_of_wait(verb));
  } else {
    return hash64(first_resource_name(verb));
  }
}

template <class M>
template <class V>
struct Api<M>::RetainedCall {
  OwnedVerb<V> verb;
  // Owns the bytes of options.fence.lock.
  std::string lock_name;
  CallOptions options;
  DoneOf<V> done;
  uint64_t partitions = 1;  // the object's number of partitions when the call began to wait

  // True if the call blocks, and its next attempt has no effect while nothing is ready.
  [[nodiscard]] bool is_consume_only() const {
    if constexpr (kHooksOf<V>.is_consume_only) {
      return verb->is_consume_only() && options.fence.none() && options.wait_until != Instant();
    }
    return false;
  }
};

template <class M>
template <class V>
std::string Api<M>::claim_of(const RetainedCall<V>& retained, uint64_t wait_id) const {
  if constexpr (kHooksOf<V>.is_consume_only) {
    if (retained.is_consume_only()) {
      std::string empty_answer;
      write_answer(typename M::Answer(typename V::Answer()), empty_answer);
      return waiters().claim_of(wait_id, empty_answer);
    }
  }
  return {};
}

template <class M>
template <class V>
std::shared_ptr<typename Api<M>::template RetainedCall<V>> Api<M>::retain_call(
    const V& verb, const CallOptions& options, DoneOf<V> done) {
  const auto retained = std::make_shared<RetainedCall<V>>(RetainedCall<V>{
      OwnedVerb<V>(verb), std::string(options.fence.lock), options, std::move(done)});
  retained->options.fence.lock = retained->lock_name;
  // A blocking call is repeated until it has a result, so it must not have an idempotency key:
  // every repetition would get the stored, empty answer of the first attempt. The pointer to the
  // caller is cleared because it may dangle before the call ends. The caller's rights have already
  // been checked.
  retained->options.key =
      MayBlock<V> && options.wait_until != Instant() ? IdempotencyKey() : options.key;
  retained->options.caller = nullptr;
  retained->options.retained_user_hash = options.user_hash();
  return retained;
}

template <class M>
template <class V>
uint64_t Api<M>::wait(const V& verb, const CallOptions& options, DoneOf<V> done) {
  if (waiters().is_full()) {
    fail_call(done, Status(Code::kResourceExhausted, "too many clients are waiting at this node"));
    return 0;
  }
  const auto retained = retain_call(verb, options, std::move(done));
  Waiters::Wait wait =
      make_wait(home_group_of(verb), retained,
                [this](const auto& request, const CallOptions& call_options, auto on_answer) {
                  if constexpr (kIsQuery<std::decay_t<decltype(request)>>) {
                    read(request, call_options, std::move(on_answer));
                  } else {
                    propose(request, call_options, std::move(on_answer));
                  }
                });
  if constexpr (IsPartitioned<M>) {
    router_.fetch_count_before_attempts(wait, retained);
  }
  return waiters().add(std::move(wait));
}

template <class M>
template <class V, class Send>
Waiters::Wait Api<M>::make_wait(GroupId group, std::shared_ptr<RetainedCall<V>> retained,
                                Send send) {
  const auto on_attempt_answer = [this, retained, send, alive = waiters().alive()](
                                     uint64_t id, const Result<typename V::Answer>& answer,
                                     const AnswerOrigin& origin) {
    if (!alive) {
      return;
    }
    if constexpr (IsPartitioned<M>) {
      if (!answer.ok() && router_.rewait_if_repartitioned(id, retained)) {
        return;
      }
    }
    const bool is_empty = answer.ok() && V::is_empty(*answer);
    const bool has_failed = !answer.ok() && may_retry(*retained->verb, answer.status().code());
    Waiters::Outcome outcome = Waiters::Outcome::kServed;
    if (is_empty) {
      outcome = Waiters::Outcome::kEmpty;
      if constexpr (kHooksOf<V>.on_empty) {
        retained->verb->on_empty();
      }
    } else if (has_failed) {
      outcome = Waiters::Outcome::kFailed;
    }
    const Waiters::NextAction next = waiters().end_attempt(id, outcome, origin.index);
    if (next == Waiters::NextAction::kAnswer) {
      retained->done(answer, origin);
    }
    if constexpr (kHooksOf<V>.undo) {
      if (next == Waiters::NextAction::kUndo && answer.ok() && !is_empty) {
        send(retained->verb->undo(*answer),
             CallOptions{.fence = retained->options.fence, .is_internal = true},
             [](const auto&, const AnswerOrigin&) {});
      }
    }
  };
  uint64_t items_max = kIsQuery<V> ? 0 : 1;  // a query takes no items, so it reserves none
  if constexpr (kHooksOf<V>.items_max) {
    items_max = retained->verb->items_max();
  }
  return {.group = group,
          .subject = subject_of_wait(*retained->verb),
          .tag = tag_of_wait<M>(*retained->verb),
          .items_max = items_max,
          .is_consume_only = retained->is_consume_only(),
          .deadline = retained->options.wait_until,
          .attempt =
              [this, retained, on_attempt_answer, send](uint64_t id) {
                const std::string claim = claim_of(*retained, id);
                CallOptions options = retained->options;
                options.claim = claim;
                send(*retained->verb, options,
                     [on_attempt_answer, id](const Result<typename V::Answer>& answer,
                                             const AnswerOrigin& origin) {
                       on_attempt_answer(id, answer, origin);
                     });
              },
          .expire =
              [retained](const Status& status) {
                retained->done(timeout_or_error<typename V::Answer>(status), AnswerOrigin{});
              }};
}

// ---- all groups ---------------------------------------------------------------------------------

// A query to all groups, such as a listing of queues, gets one page from each group. This struct
// tells gather_pages() how to decode these pages, merge them and encode the result.
template <class M>
template <class V>
struct Api<M>::PageCodec {
  using Page = typename V::Answer;
  void decode(const std::string& bytes, Page& page, Status& failure) const {
    Result<Page> answer = decode_answer<Page>({}, bytes);
    if (answer.ok()) {
      page = std::move(*answer);
    } else {
      failure = answer.status();
    }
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
  WhenAll<GatheredAnswers> all;
  auto on_merged = [done = std::move(done)](const Status& failure, const typename V::Answer& merged,
                                            const AnswerOrigin& origin) mutable {
    done(failure.ok() ? Result<typename V::Answer>(merged) : Result<typename V::Answer>(failure),
         origin);
  };
  auto finish = gather_pages(PageCodec<V>{std::make_shared<const OwnedVerb<V>>(verb)},
                             std::move(on_merged), all.total());
  send_to_all(encodable<typename M::Query>(verb), options, all);
  all.then(std::move(finish));
}

// Selects the Api class of a state machine: M::Api if the machine declares one, and otherwise
// Api<M>. A custom M::Api derives either from Api<M> (the lock service) or directly from PolledApi
// (the cache).
template <class M>
struct ApiSelector {
  using Type = Api<M>;
};
template <class M>
  requires requires { typename M::Api; }
struct ApiSelector<M> {
  using Type = typename M::Api;
};
template <class M>
using ApiOf = typename ApiSelector<M>::Type;

}  // namespace quorate::verb
