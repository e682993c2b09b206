// SPDX-License-Identifier: Apache-2.0
// AnyApi: a service as the protocols (HTTP, Redis, command line) see it: a table of its commands
// and queries ("verbs", see rules.h), which can be called without knowing their C++ types.
//
//   request --> FieldSource --> VerbInfo::call --> Api::call() --> AnyAnswerRef --> FieldSink
#pragma once

#include <algorithm>
#include <array>
#include <concepts>
#include <memory>
#include <span>
#include <string_view>
#include <utility>
#include <variant>

#include "verb/api.h"
#include "verb/form.h"

namespace quorate::verb {

using AnyAnswerCallback = UniqueFunction<void(const Result<AnyAnswerRef>&, const AnswerOrigin&)>;

struct VerbInfo {
  Verb verb;
  bool is_query = false;
  bool may_wait = false;
  bool can_be_fenced = false;
  // True if the service keeps all objects of a scope, such as all locks of a lock domain, in one
  // Raft group.
  bool is_ordered_by_scope = false;
  // Executes the operation with the arguments in `source`. Unknown arguments are an error. If the
  // operation has to wait, returns an id that can be passed to cancel_call() to cancel it.
  uint64_t (*call)(PolledApi& api, FieldSource& source, const CallOptions& options,
                   AnyAnswerCallback done) = nullptr;
  // Reads every argument from `source`, but does not execute the operation. schema.h uses this to
  // discover the arguments, by passing a source that records which fields are read.
  void (*read_fields)(FieldSource& source) = nullptr;
  // Writes an example response to `sink`.
  void (*write_example)(FieldSink& sink) = nullptr;

  // True if the verb changes settings or removes an object. The audit log records such calls.
  [[nodiscard]] bool is_administrative() const {
    return !is_query && (verb.rights & rights::kAdmin) != 0;
  }
  // True if the verb deletes a whole range of data. The audit log records such calls.
  [[nodiscard]] bool is_destructive() const {
    return !is_query && (verb.rights & rights::kDangerous) != 0;
  }
};

namespace detail {

// Fills the fields of `verb` from the request in `source`. If that fails, it passes the error to
// `done` and returns false.
[[nodiscard]] bool read_arguments(MutableValueRef verb, FieldSource& source,
                                  AnyAnswerCallback& done);
void deliver_answer(AnyAnswerRef answer, const AnswerOrigin& origin, AnyAnswerCallback& done);

// Returns a callback that converts a typed response to an AnyAnswerRef and passes it to `done`. To
// keep the binary small, it is not inlined, so all requests with the same response type share one
// copy.
template <class Answer>
[[gnu::noinline]] OnAnswer<Answer> make_typed_callback(AnyAnswerCallback& done) {
  return
      [done = std::move(done)](const Result<Answer>& answer, const AnswerOrigin& origin) mutable {
        if (answer.ok()) {
          deliver_answer(AnyAnswerRef(*answer), origin, done);
        } else {
          fail_call(done, answer.status(), origin);
        }
      };
}

template <class M, class V>
uint64_t call_verb(PolledApi& api, FieldSource& source, const CallOptions& options,
                   AnyAnswerCallback done) {
  V verb;
  if (!read_arguments(mutable_value_of(verb), source, done)) {
    return 0;
  }
  return static_cast<ApiOf<M>&>(api).call(verb, options,
                                          make_typed_callback<typename V::Answer>(done));
}

template <class V>
void read_verb_fields(FieldSource& source) {
  V verb;
  RequestFieldReader(source).visit("", mutable_value_of(verb), kAnyValue);
}

template <class Answer>
void write_example_answer(FieldSink& sink) {
  if constexpr (requires { Answer::example(); }) {
    AnyAnswerRef(Answer::example()).print(sink);
  } else {
    AnyAnswerRef(Answer()).print(sink);
  }
}

template <class M>
constexpr bool are_scopes_colocated() {
  return requires { M::kScopeIsInOneGroup; };
}

// Builds the VerbInfo for the command or query V. The result is empty if V is internal, that is,
// not available to clients.
template <class M, class V>
constexpr VerbInfo verb_info_of() {
  if constexpr (DeclaredVerb<V>) {
    return {.verb = V::kVerb,
            .is_query = ApiOf<M>::template kIsQuery<V>,
            .may_wait = MayBlock<V>,
            .can_be_fenced = ApiOf<M>::template can_be_fenced<V>(),
            .is_ordered_by_scope = are_scopes_colocated<M>(),
            .call = call_verb<M, V>,
            .read_fields = read_verb_fields<V>,
            .write_example = write_example_answer<typename V::Answer>};
  } else {
    return {};
  }
}

template <class M, class... C, class... Q>
constexpr auto make_verb_table(const std::variant<C...>*, const std::variant<Q...>*) {
  std::array<VerbInfo, (size_t{DeclaredVerb<C>} + ...) + (size_t{DeclaredVerb<Q>} + ...)> table;
  size_t size = 0;
  for (const VerbInfo& info : {verb_info_of<M, C>()..., verb_info_of<M, Q>()...}) {
    if (!info.verb.name.empty()) {
      table[size++] = info;
    }
  }
  return table;
}

}  // namespace detail

// Returns the commands, and then the queries, that clients may send to the state machine M.
template <class M>
[[nodiscard]] std::span<const VerbInfo> verbs_of() {
  static constexpr auto kTable = detail::make_verb_table<M>(
      static_cast<typename M::Command*>(nullptr), static_cast<typename M::Query*>(nullptr));
  return kTable;
}

class AnyApi {
 public:
  // Refers to an Api, which must outlive this object.
  template <std::derived_from<PolledApi> A>
  explicit AnyApi(A& api) : AnyApi(std::shared_ptr<A>(std::shared_ptr<void>(), &api)) {}
  // Creates an Api and owns it.
  template <class M>
  [[nodiscard]] static AnyApi make(Proposer& proposer) {
    return AnyApi(std::make_shared<ApiOf<M>>(proposer));
  }

  [[nodiscard]] ServiceId service() const { return service_; }
  [[nodiscard]] const ServiceName& name() const { return name_; }
  [[nodiscard]] std::span<const VerbInfo> verbs() const { return verbs_; }

  // Calls the verb with the arguments in `source`. `done` runs once, possibly before this function
  // returns. To cancel the call, pass the returned id to cancel_call(); `done` then does not run.
  uint64_t call(const VerbInfo& verb, FieldSource& source, const CallOptions& options,
                AnyAnswerCallback done) const {
    return verb.call(*api_, source, options, std::move(done));
  }
  void cancel(uint64_t call_id) const { api_->cancel_call(call_id); }
  [[nodiscard]] PolledApi& polled_api() const { return *api_; }
  // Returns the Api with its concrete type. REQUIRES: M is the state machine of this service.
  template <class M>
  [[nodiscard]] ApiOf<M>& typed() const {
    ASSERT(service_ == M::kService);
    return static_cast<ApiOf<M>&>(*api_);
  }

 private:
  template <class A>
  explicit AnyApi(std::shared_ptr<A> api)
      : service_(A::Machine::kService),
        name_(A::Machine::kName),
        verbs_(verbs_of<typename A::Machine>()),
        api_(std::move(api)) {
    static_assert(std::same_as<A, ApiOf<typename A::Machine>>,
                  "A must be the Api class that the state machine declares");
  }

  ServiceId service_;
  ServiceName name_;
  std::span<const VerbInfo> verbs_;
  std::shared_ptr<PolledApi> api_;
};

// Finds the typed Api of the state machine M in the list of all services.
template <class M>
[[nodiscard]] ApiOf<M>& api_of(std::span<const AnyApi> apis) {
  const auto found =
      std::ranges::find_if(apis, [](const AnyApi& api) { return api.service() == M::kService; });
  ASSERT(found != apis.end(), "the service must be in the list of services");
  return found->template typed<M>();
}

}  // namespace quorate::verb
