// SPDX-License-Identifier: Apache-2.0
// AnyApi: a service as the generic code of protocols sees it: a list of verbs that can be called
// without knowing their types. Each service compiles its verbs once against this interface.
//
//   request --> FieldSource --> VerbInfo::call --> Api::call() --> Printable --> FieldSink
#pragma once

#include <algorithm>
#include <concepts>
#include <memory>
#include <span>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "verb/api.h"
#include "verb/form.h"

namespace quorate::verb {

using PrintableDone = UniqueFunction<void(const Result<Printable>&, const Origin&)>;

struct VerbInfo {
  Verb verb;
  bool is_query = false;
  bool may_wait = false;
  bool can_be_fenced = false;
  bool is_ordered_by_scope = false;  // all names of a scope live in one group
  // Reads the fields, checks that the source has no others, then makes the call; returns the number
  // for give_up().
  uint64_t (*call)(AnyCalls& api, FieldSource& source, const CallOptions& options,
                   PrintableDone done) = nullptr;
  // Asks a source for all fields: what a schema is made of.
  void (*ask)(FieldSource& source) = nullptr;
  // An answer as an example.
  void (*show)(FieldSink& sink) = nullptr;

  // True if it changes settings, or removes an object. The audit log records such calls.
  [[nodiscard]] bool administers() const {
    return !is_query && (verb.rights & rights::kAdmin) != 0;
  }
};

namespace detail {

template <class M, class V>
uint64_t call_verb(AnyCalls& api, FieldSource& source, const CallOptions& options,
                   PrintableDone done) {
  V verb;
  FieldInput input(source);
  V::fields(verb, input);
  if (Status status = source.finish(); !status.ok()) {
    done(Result<Printable>(std::move(status)), Origin{});
    return 0;
  }
  return static_cast<ApiOf<M>&>(api).call(
      verb, options,
      [done = std::move(done)](const Result<typename V::Answer>& answer,
                               const Origin& origin) mutable {
        done(answer.ok() ? Result<Printable>(Printable(*answer))
                         : Result<Printable>(answer.status()),
             origin);
      });
}

template <class V>
void ask_fields(FieldSource& source) {
  V verb;
  FieldInput input(source);
  V::fields(verb, input);
}

template <class V>
void show_answer(FieldSink& sink) {
  if constexpr (requires { V::Answer::example(); }) {
    Printable(V::Answer::example()).print(sink);
  } else {
    Printable(typename V::Answer()).print(sink);
  }
}

template <class M>
constexpr bool scopes_live_together() {
  return requires { M::kScopesLiveTogether; };
}

template <class M, class V>
void add_info(std::vector<VerbInfo>& infos) {
  if constexpr (Declared<V>) {
    infos.push_back({.verb = V::kVerb,
                     .is_query = ApiOf<M>::template kIsQuery<V>,
                     .may_wait = Waiting<V>,
                     .can_be_fenced = ApiOf<M>::template can_be_fenced<V>(),
                     .is_ordered_by_scope = scopes_live_together<M>(),
                     .call = call_verb<M, V>,
                     .ask = ask_fields<V>,
                     .show = show_answer<V>});
  }
}

template <class M, class... V>
void add_infos(std::type_identity<std::variant<V...>>, std::vector<VerbInfo>& infos) {
  (add_info<M, V>(infos), ...);
}

}  // namespace detail

// The verbs of a machine that clients may use, commands first.
template <class M>
[[nodiscard]] std::span<const VerbInfo> verbs_of() {
  static const std::vector<VerbInfo> kInfos = [] {
    std::vector<VerbInfo> infos;
    detail::add_infos<M>(std::type_identity<typename M::Command>(), infos);
    detail::add_infos<M>(std::type_identity<typename M::Query>(), infos);
    return infos;
  }();
  return kInfos;
}

class AnyApi {
 public:
  // Views an Api that outlives it.
  template <std::derived_from<AnyCalls> A>
  explicit AnyApi(A& api) : AnyApi(std::shared_ptr<A>(std::shared_ptr<void>(), &api)) {}
  // With an Api of its own.
  template <class M>
  [[nodiscard]] static AnyApi make(Proposer& proposer) {
    return AnyApi(std::make_shared<ApiOf<M>>(proposer));
  }

  [[nodiscard]] ServiceId service() const { return service_; }
  [[nodiscard]] const ServiceName& name() const { return name_; }
  [[nodiscard]] std::span<const VerbInfo> verbs() const { return verbs_; }

  // `done` runs once, perhaps before this returns, unless the client gives up.
  uint64_t call(const VerbInfo& verb, FieldSource& source, const CallOptions& options,
                PrintableDone done) const {
    return verb.call(*api_, source, options, std::move(done));
  }
  void give_up(uint64_t call) const { api_->give_up(call); }
  [[nodiscard]] AnyCalls& calls() const { return *api_; }
  // REQUIRES: it is the Api of this machine.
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
    static_assert(std::same_as<A, ApiOf<typename A::Machine>>, "the machine has an Api of its own");
  }

  ServiceId service_;
  ServiceName name_;
  std::span<const VerbInfo> verbs_;
  std::shared_ptr<AnyCalls> api_;
};

// The typed Api of a machine among those of all services.
template <class M>
[[nodiscard]] ApiOf<M>& api_of(std::span<const AnyApi> apis) {
  const auto found = std::find_if(apis.begin(), apis.end(),
                                  [](const AnyApi& api) { return api.service() == M::kService; });
  ASSERT(found != apis.end(), "it is in the list of services");
  return found->template typed<M>();
}

}  // namespace quorate::verb
