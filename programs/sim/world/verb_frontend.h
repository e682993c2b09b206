// SPDX-License-Identifier: Apache-2.0
// VerbFrontend: the Api of a machine with declared verbs, and the clients that wait at it.
#pragma once

#include "programs/sim/world/frontend.h"
#include "verb/api.h"

namespace quorate::sim {

template <class Machine>
class VerbFrontend final : public Frontend {
 public:
  explicit VerbFrontend(node::Node& node) : api_(node) {
    if constexpr (requires { api_.set_front(node.cache()); }) {
      api_.set_front(node.cache());
    }
  }

  [[nodiscard]] verb::ApiOf<Machine>& api() { return api_; }
  void poll(Instant now) override { api_.poll(now); }

 private:
  verb::ApiOf<Machine> api_;
};

}  // namespace quorate::sim
