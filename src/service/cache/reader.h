// SPDX-License-Identifier: Apache-2.0
// Reader: the cluster as a Proposer whose linearizable reads of single keys go through the memory
// of this node. Every api and protocol that is built on it reads through the cache, and needs to
// know nothing about it:
//
//   kv::Api --Get--> Reader --> coherence::Front      from memory, or the group's leader
//           --rest-> Reader --> Proposer          as without it
//
// A GetMany is as many single reads. All on one loop; both parts must outlive it.
#pragma once

#include "coherence/front.h"
#include "state/proposer.h"

namespace quorate::service::cache {

class Reader final : public Proposer {
 public:
  explicit Reader(Proposer& cluster) : cluster_(cluster) {}

  // Without one, every read goes to the cluster.
  void set_front(coherence::Front& front) { front_ = &front; }

  void propose(const state::Command& command, Done done) override {
    cluster_.propose(command, std::move(done));
  }
  void query(const state::Query& query, Done done) override;
  void heartbeat(const state::Query& beat, Done done) override {
    cluster_.heartbeat(beat, std::move(done));
  }
  void add_listener(AppliedListener& listener) override { cluster_.add_listener(listener); }
  void remove_listener(AppliedListener& listener) override { cluster_.remove_listener(listener); }
  [[nodiscard]] LocalRead read_if_leader(GroupId group, ServiceId service) override {
    return cluster_.read_if_leader(group, service);
  }
  [[nodiscard]] Duration round_trip() const override { return cluster_.round_trip(); }
  [[nodiscard]] bool is_short_of_memory(ServiceId service) const override {
    return cluster_.is_short_of_memory(service);
  }
  [[nodiscard]] LocalRead read_here(GroupId group, ServiceId service, ReadMode mode) override {
    return cluster_.read_here(group, service, mode);
  }
  [[nodiscard]] uint32_t groups() const override { return cluster_.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return cluster_.group_of_slot(slot);
  }

 private:
  Proposer& cluster_;
  coherence::Front* front_ = nullptr;
};

}  // namespace quorate::service::cache
