// SPDX-License-Identifier: Apache-2.0
// PacedProposer: passes the requests of clients on to the node, but lets commands wait for each
// other that would keep every replica busy for long (heavy_commands.h). The same holds for reads of
// large values from other nodes: the link to a node has only so much room for its responses.
#pragma once

#include <array>
#include <bitset>
#include <cstdint>
#include <memory>
#include <string>

#include "env/clock.h"
#include "env/timer.h"
#include "node/heavy_commands.h"
#include "state/proposer.h"

namespace quorate::server {

class PacedProposer final : public service::Proposer {
 public:
  // All must outlive it, and no timer fires once it is gone. The clock must outlive the requests.
  PacedProposer(service::Proposer& node, const env::Clock& clock, env::Timer& timer)
      : node_(node), clock_(clock), timer_(timer) {}

  void propose(const service::Command& command, service::Done done) override;
  void query(const service::Query& query, service::Done done) override;
  void heartbeat(const service::Query& beat, service::Done done) override {
    node_.heartbeat(beat, std::move(done));
  }
  void add_listener(service::AppliedListener& listener) override { node_.add_listener(listener); }
  void remove_listener(service::AppliedListener& listener) override {
    node_.remove_listener(listener);
  }
  [[nodiscard]] service::LocalRead read_here(GroupId group, service::ServiceId service,
                                             service::ReadMode mode) override {
    return node_.read_here(group, service, mode);
  }
  [[nodiscard]] service::LocalRead read_if_leader(GroupId id, service::ServiceId service) override {
    return node_.read_if_leader(id, service);
  }
  [[nodiscard]] Duration round_trip() const override { return node_.round_trip(); }
  void note_retry(std::string_view work, const Status& status) override {
    node_.note_retry(work, status);
  }
  using ServiceSet = std::bitset<service::kServicesMax>;
  void set_short_of_memory(ServiceSet services) { short_of_memory_ = services; }
  [[nodiscard]] bool is_short_of_memory(service::ServiceId service) const override {
    return short_of_memory_[static_cast<size_t>(service)];
  }
  [[nodiscard]] uint32_t groups() const override { return node_.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return node_.group_of_slot(slot);
  }

 private:
  // A request that waits, with its own bytes.
  template <class Request>
  struct Held {
    Request request;
    std::string body;
    service::Done done;
  };
  using Pace = std::shared_ptr<node::HeavyCommands>;

  [[nodiscard]] uint64_t work_of(const service::Command& command);
  [[nodiscard]] uint64_t work_of(const service::Query& query);
  [[nodiscard]] service::Done counted(GroupId group, service::Done done);
  void pass(const service::Command& command, service::Done done);
  void pass(const service::Query& query, service::Done done);
  template <class Request>
  void start(const Pace& pace, const Request& request, node::HeavyCommands::Command weight,
             service::Done done);
  void poll();

  service::Proposer& node_;
  const env::Clock& clock_;
  env::Timer& timer_;
  // Requests that are under way hold them, too: their outcomes may come later than its end.
  const Pace writes_ = std::make_shared<node::HeavyCommands>();
  const Pace reads_ = std::make_shared<node::HeavyCommands>();
  // The searches under way, by the last bits of their group.
  using Searches = std::array<uint32_t, 64>;
  const std::shared_ptr<Searches> searches_ = std::make_shared<Searches>();
  bool has_timer_ = false;
  ServiceSet short_of_memory_;
};

}  // namespace quorate::server
