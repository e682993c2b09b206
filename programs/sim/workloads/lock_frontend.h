// SPDX-License-Identifier: Apache-2.0
// LockFrontend: the Api of the locks, the search for deadlocks, and the keys that are written under
// locks.
#pragma once

#include "kv/api.h"
#include "programs/sim/world/frontend.h"
#include "service/lock/api.h"
#include "service/lock/detector.h"

namespace quorate::sim {

class LockFrontend final : public Frontend {
 public:
  explicit LockFrontend(node::Node& node) : api_(node), detector_(node), kv_(node) {}

  [[nodiscard]] service::lock::Api& api() { return api_; }
  [[nodiscard]] kv::Api& kv() { return kv_; }
  [[nodiscard]] const service::lock::Detector& detector() const { return detector_; }
  void poll(Instant now) override {
    poll_if_due(api_, now);
    poll_if_due(detector_, now);
  }

 private:
  service::lock::Api api_;
  service::lock::Detector detector_;
  kv::Api kv_;
};

}  // namespace quorate::sim
