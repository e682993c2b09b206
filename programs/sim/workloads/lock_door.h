// SPDX-License-Identifier: Apache-2.0
// LockDoor: the Api of the locks, the search for deadlocks, and the keys that are written under
// locks.
#pragma once

#include "kv/api.h"
#include "service/lock/api.h"
#include "service/lock/detector.h"
#include "programs/sim/world/door.h"

namespace quorate::sim {

class LockDoor final : public Door {
 public:
  explicit LockDoor(node::Node& node) : api_(node), detector_(node), kv_(node) {}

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
