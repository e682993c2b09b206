// SPDX-License-Identifier: Apache-2.0
// Describe: the parts of a ServiceInfo that follow from a machine and its verbs. Only the service
// itself includes this file, because it compiles the code of all verbs.
#pragma once

#include <memory>
#include <variant>

#include "verb/service_info.h"

namespace quorate::verb {

template <class M>
[[nodiscard]] typename M::Stats::Answer stats_of(const Hosted& machine, Stamp now) {
  return std::get<typename M::Stats::Answer>(typed<M>(&machine)->query(typename M::Stats(), now));
}

template <class M>
[[nodiscard]] std::unique_ptr<Hosted> make_machine(SpillDisk* disk) {
  if constexpr (requires(typename M::Options options) { options.disk = disk; }) {
    return host<M>(typename M::Options{.disk = disk});
  } else {
    return host<M>();
  }
}

template <class M>
[[nodiscard]] std::unique_ptr<Companion> make_companion(Proposer& proposer) {
  if constexpr (requires { typename M::Companion; }) {
    return std::make_unique<typename M::Companion>(proposer);
  } else {
    return nullptr;
  }
}

// `M`: a machine, or what stands for it if its verbs are in no log.
template <class M>
[[nodiscard]] ServiceInfo describe_verbs() {
  return {.id = M::kService,
          .name = M::kName,
          .verbs = verbs_of<M>,
          .make_api = AnyApi::make<M>,
          .make_companion = make_companion<M>};
}

template <class M>
[[nodiscard]] ServiceInfo describe() {
  ServiceInfo info = describe_verbs<M>();
  info.make = make_machine<M>;
  info.report = [](const Hosted& machine, Stamp now, FieldSink& sink) {
    const typename M::Stats::Answer stats = stats_of<M>(machine, now);
    Printable(stats).print(sink);
  };
  return info;
}

}  // namespace quorate::verb
