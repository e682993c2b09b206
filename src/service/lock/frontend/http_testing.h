// SPDX-License-Identifier: Apache-2.0
// Test fixture: the HTTP routes for locks on a real state machine, without sockets or consensus.
// One group applies each proposal immediately.
#pragma once

#include <gtest/gtest.h>

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "http/bind_verbs.h"
#include "http/testing.h"
#include "listener/testing.h"
#include "service/lock/api.h"
#include "service/lock/frontend/protocols.h"
#include "service/lock/state.h"
#include "state/listeners_test.h"
#include "state/machines_test.h"

namespace quorate::http {

class LockGroup final : public state::NotifyingProposer {
 public:
  LockGroup() : machines_(registry(), kGroup.value()) {}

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
    done(injected_error.ok() ? response.status : injected_error, response.answer,
         {query.group, machines_.index(), {}, NodeId(7)});
  }
  // Records the lock owners' heartbeats and responds. The special handling of heartbeats just after
  // a leader election is not simulated.
  void heartbeat(const state::Query& request, state::Done done) override {
    std::vector<std::string> subjects;
    machines_.of(kGroup).append_renewed_leases(request.service, request.body, subjects);
    for (const std::string& subject : subjects) {
      heartbeats_.last_heartbeat_at[subject] = now;
    }
    query(request, std::move(done));
  }
  state::LocalReadView read_local(GroupId group, state::ServiceId service,
                                  state::ReadMode) override {
    if (!injected_error.ok()) {
      return {};
    }
    return {machines_.of(group).service(service), now, {group, machines_.index(), {}, NodeId(7)}};
  }
  [[nodiscard]] uint32_t groups() const override { return 1; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return kGroup; }
  // Advances time, and expires leases and waits as the leader does.
  void advance_time(Duration time) {
    now = now + time;
    state::BatchWriter batch;
    heartbeats_.now = now;
    static_cast<void>(
        machines_.of(kGroup).add_due_commands(now, heartbeats_, active_level(), batch));
    if (!batch.empty()) {
      EXPECT_TRUE(machines_.apply(kGroup, batch, now).status.ok());
    }
  }

  Stamp now = Stamp::from_millis(1'000'000);
  Status injected_error;

 private:
  static constexpr GroupId kGroup{1};

  struct FakeHeartbeats final : state::HeartbeatView {
    [[nodiscard]] Duration silence_of(state::ServiceId, std::string_view subject) const override {
      const auto found = last_heartbeat_at.find(std::string(subject));
      if (found == last_heartbeat_at.end()) {
        return Duration::seconds(1'000'000);
      }
      return now - found->second;
    }
    std::map<std::string, Stamp> last_heartbeat_at;
    Stamp now;
  };

  static state::Registry registry() {
    state::Registry registry;
    registry.add(state::ServiceId::kLock,
                 [] { return state::make_machine_adapter<service::lock::State>(); });
    return registry;
  }

  FakeHeartbeats heartbeats_;
  state::Machines machines_;
};

class LocksOverHttp : public ::testing::Test {
 protected:
  LocksOverHttp() {
    bind_verbs(any_api_, clock_, router_);
    bind_lock({{&any_api_, 1}, clock_, timer_}, router_);
  }

  Response send_request(Method method, std::string target, std::string body = {},
                        TestHeaders headers = {}) {
    return send_test_request(router_, method, std::move(target), std::move(body),
                             std::move(headers));
  }
  Response post(std::string target, std::string body = {}) {
    return send_request(Method::kPost, std::move(target), std::move(body));
  }
  // Makes the lock watches check for changes now. Watches pause between checks, so the clock is
  // advanced past that pause before the timer fires.
  void poll_watches() {
    group_.notify();
    clock_.monotonic = clock_.monotonic + Duration::millis(10);
    timer_.fire();
  }
  [[nodiscard]] std::shared_ptr<RecordingExchange> begin_watch(std::string target,
                                                               TestHeaders headers = {}) {
    auto watch =
        start_test_request(router_, Method::kGet, std::move(target), "", std::move(headers));
    timer_.fire();
    return watch;
  }
  [[nodiscard]] std::shared_ptr<RecordingExchange> begin_post(std::string target,
                                                              std::string body) {
    return start_test_request(router_, Method::kPost, std::move(target), std::move(body));
  }

  LockGroup group_;
  listener::FakeClock clock_{group_.now};
  listener::ManualTimer timer_;
  service::lock::Api api_{group_};
  verb::AnyApi any_api_{api_};
  Router router_;
};

}  // namespace quorate::http
