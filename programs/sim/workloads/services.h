// SPDX-License-Identifier: Apache-2.0
// The services of a simulation, and the frontends through which their clients reach them.
#pragma once

#include "kv/client/api.h"
#include "kv/client/watches.h"
#include "programs/sim/world/cluster.h"
#include "service/lock/api.h"
#include "service/lock/detector.h"
#include "verb/api.h"

namespace quorate::sim {

// LockFrontend: the lock API of one node, its deadlock detector, and a key-value API for the writes
// that are fenced by locks.
class LockFrontend final : public Frontend {
 public:
  explicit LockFrontend(node::Node& node) : api_(node), detector_(node), kv_(node) {}

  [[nodiscard]] service::lock::Api& api() { return api_; }
  [[nodiscard]] kv::Api& kv() { return kv_; }
  [[nodiscard]] const service::lock::DeadlockDetector& detector() const { return detector_; }
  [[nodiscard]] bool needs_polls() const override { return true; }
  void poll(Instant now) override {
    poll_if_due(api_, now);
    poll_if_due(detector_, now);
  }

 private:
  service::lock::Api api_;
  service::lock::DeadlockDetector detector_;
  kv::Api kv_;
};

// The key-value API of one node, and its watches. Keyspace n is stored entirely in
// Raft group n, because unique indexes and revisions work only within one group.
class KvFrontend final : public Frontend {
 public:
  explicit KvFrontend(node::Node& node) : api_(node), watches_(api_) {
    for (uint32_t number = 1; number <= node.groups(); ++number) {
      api_.set_partitions(kv::KeyspaceId(number), {GroupId(number)});
    }
  }

  [[nodiscard]] kv::Api& api() { return api_; }
  [[nodiscard]] kv::Watches& watches() { return watches_; }
  [[nodiscard]] bool needs_polls() const override { return true; }
  void poll(Instant now) override { poll_if_due(watches_.loop(), now); }

 private:
  kv::Api api_;
  kv::Watches watches_;
};

// VerbFrontend: the generic API (verb::Api) of one service on one node. The simulation polls this
// frontend, because blocking calls need polling to complete.
template <class Machine>
class VerbFrontend final : public Frontend {
 public:
  explicit VerbFrontend(node::Node& node) : api_(node) {
    if constexpr (requires { api_.set_front(node.cache()); }) {
      api_.set_front(node.cache());
    }
  }

  [[nodiscard]] verb::ApiOf<Machine>& api() { return api_; }
  [[nodiscard]] bool needs_polls() const override { return true; }
  void poll(Instant now) override { api_.poll(now); }

 private:
  verb::ApiOf<Machine> api_;
};

[[nodiscard]] ServiceDefinitions simulated_services();

}  // namespace quorate::sim
