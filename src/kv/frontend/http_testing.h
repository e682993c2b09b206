// SPDX-License-Identifier: Apache-2.0
// Test fixture: the key-value HTTP routes on real state machines, without sockets or consensus. Two
// groups apply each proposal immediately.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "http/testing.h"
#include "kv/founded_test.h"
#include "kv/frontend/http.h"
#include "kv/machine/state.h"
#include "listener/testing.h"
#include "state/listeners_test.h"

namespace quorate::http {

class TwoGroupProposer final : public state::NotifyingProposer {
 public:
  TwoGroupProposer() : machines_(registry(), kv::kTestGroups) { kv::found(machines_, now); }

  void propose(const state::Command& command, state::Done done) override {
    if (!injected_error.ok()) {
      done(injected_error, {}, {});
      return;
    }
    const state::Machines::ApplyResult response = machines_.apply(command, now);
    done(response.status, response.answer, {command.group, machines_.index(), {}, NodeId(7)});
  }
  void query(const state::Query& query, state::Done done) override {
    const state::Machines::ApplyResult response = machines_.query(query, now);
    last_mode = query.mode;
    done(response.status, response.answer, {query.group, machines_.index(), staleness, NodeId(7)});
  }
  state::LocalReadView read_local(GroupId, state::ServiceId, state::ReadMode) override {
    return {};
  }
  [[nodiscard]] uint32_t groups() const override { return kv::kTestGroups; }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return kv::test_group_of_slot(slot);
  }

  Stamp now = Stamp::from_millis(1'000'000);
  Status injected_error;
  state::ReadMode last_mode;
  Duration staleness = Duration::millis(3);  // the staleness that reads report

 private:
  static state::Registry registry() {
    state::Registry registry;
    registry.add(state::ServiceId::kKv, [] { return state::make_machine_adapter<kv::State>(); });
    registry.add(state::ServiceId::kMeta,
                 [] { return state::make_machine_adapter<meta::State>(); });
    return registry;
  }

  state::Machines machines_;
};

class KvOverHttp : public ::testing::Test {
 protected:
  KvOverHttp() {
    bind_kv({api_, keyspaces_, clock_, timer_}, router_);
    bind_keyspaces(keyspaces_, api_, router_);
  }

  Response send(Method method, std::string target, std::string body = {},
                TestHeaders headers = {}) {
    return send_test_request(router_, method, std::move(target), std::move(body),
                             std::move(headers));
  }
  static std::string header(const Response& response, std::string_view name) {
    for (const auto& [header_name, value] : response.headers) {
      if (header_name == name) {
        return value;
      }
    }
    return "none";
  }

  TwoGroupProposer proposer_;
  listener::FakeClock clock_{proposer_.now};
  listener::ManualTimer timer_;
  kv::Api api_{proposer_};
  kv::Keyspaces keyspaces_{api_, proposer_};
  Router router_;
};

}  // namespace quorate::http
