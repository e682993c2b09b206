// SPDX-License-Identifier: Apache-2.0
// VerbDoor: the Api of a machine with declared verbs, and the clients that wait at it.
#pragma once

#include "programs/sim/world/door.h"
#include "verb/api.h"

namespace quorate::sim {

template <class Machine>
class VerbDoor final : public Door {
 public:
  explicit VerbDoor(node::Node& node) : api_(node) {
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
