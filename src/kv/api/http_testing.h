// SPDX-License-Identifier: Apache-2.0
// For tests: the rows of keys and values against real machines, without sockets and without
// consensus: two groups that apply what is proposed at once.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "http/testing.h"
#include "listener/testing.h"
#include "kv/api/http.h"
#include "kv/api/http_keyspaces.h"
#include "kv/founded_test.h"
#include "kv/state.h"
#include "state/listeners_test.h"

namespace quorate::edge::http {

namespace kv = service::kv;

class TwoGroups final : public service::NotifyingProposer {
 public:
  TwoGroups() : machines_(registry(), kv::kTestGroups) { kv::found(machines_, now); }

  void propose(const service::Command& command, service::Done done) override {
    if (!weather.ok()) {
      done(weather, {}, {});
      return;
    }
    const service::Machines::Said said = machines_.apply(command, now);
    done(said.status, said.answer, {command.group, machines_.index(), {}, NodeId(7)});
  }
  void query(const service::Query& query, service::Done done) override {
    const service::Machines::Said said = machines_.query(query, now);
    last_mode = query.mode;
    done(said.status, said.answer, {query.group, machines_.index(), staleness, NodeId(7)});
  }
  service::LocalRead read_here(GroupId, service::ServiceId, service::ReadMode) override {
    return {};
  }
  [[nodiscard]] uint32_t groups() const override { return kv::kTestGroups; }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return kv::test_group_of_slot(slot);
  }

  Stamp now = Stamp::from_millis(1'000'000);
  Status weather;
  service::ReadMode last_mode;
  Duration staleness = Duration::millis(3);  // of what is read

 private:
  static service::Registry registry() {
    service::Registry registry;
    registry.add(service::ServiceId::kKv, [] { return service::host<kv::State>(); });
    registry.add(service::ServiceId::kMeta, [] { return service::host<service::meta::State>(); });
    return registry;
  }

  service::Machines machines_;
};

class KvOverHttp : public ::testing::Test {
 protected:
  KvOverHttp() {
    bind_kv({api_, keyspaces_, clock_, timer_}, router_);
    bind_keyspaces(keyspaces_, api_, router_);
  }

  Response say(Method method, std::string target, std::string body = {}, TestHeaders headers = {}) {
    return ask(router_, method, std::move(target), std::move(body), std::move(headers));
  }
  static std::string header(const Response& response, std::string_view name) {
    for (const auto& [header_name, value] : response.headers) {
      if (header_name == name) {
        return value;
      }
    }
    return "none";
  }

  TwoGroups groups_;
  StampClock clock_{groups_.now};
  HandTimer timer_;
  kv::Api api_{groups_};
  kv::Keyspaces keyspaces_{api_, groups_};
  Router router_;
};

}  // namespace quorate::edge::http
