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
  void heartbeat(const state::Query& beat, state::Done done) override {
    std::vector<std::string> subjects;
    machines_.of(kGroup).subjects(beat.service, beat.body, subjects);
    for (const std::string& subject : subjects) {
      heard_.at[subject] = now;
    }
    query(beat, std::move(done));
  }
  state::LocalReadView read_here(GroupId group, state::ServiceId service,
                                 state::ReadMode) override {
    if (!injected_error.ok()) {
      return {};
    }
    return {machines_.of(group).service(service), now, {group, machines_.index(), {}, NodeId(7)}};
  }
  [[nodiscard]] uint32_t groups() const override { return 1; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return kGroup; }
  // Advances time, and expires leases and waits as the leader does.
  void pass(Duration time) {
    now = now + time;
    state::BatchWriter batch;
    heard_.now = now;
    static_cast<void>(machines_.of(kGroup).add_due_commands(now, heard_, active_level(), batch));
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
      const auto found = at.find(std::string(subject));
      if (found == at.end()) {
        return Duration::seconds(1'000'000);
      }
      return now - found->second;
    }
    std::map<std::string, Stamp> at;
    Stamp now;
  };

  static state::Registry registry() {
    state::Registry registry;
    registry.add(state::ServiceId::kLock,
                 [] { return state::make_machine_adapter<service::lock::State>(); });
    return registry;
  }

  FakeHeartbeats heard_;
  state::Machines machines_;
};

class LocksOverHttp : public ::testing::Test {
 protected:
  LocksOverHttp() {
    bind_verbs(any_, clock_, router_);
    bind_lock({{&any_, 1}, clock_, timer_}, router_);
  }

  Response say(Method method, std::string target, std::string body = {}, TestHeaders headers = {}) {
    return ask(router_, method, std::move(target), std::move(body), std::move(headers));
  }
  Response post(std::string target, std::string body = {}) {
    return say(Method::kPost, std::move(target), std::move(body));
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
    auto watch = begin(router_, Method::kGet, std::move(target), "", std::move(headers));
    timer_.fire();
    return watch;
  }
  [[nodiscard]] std::shared_ptr<RecordingExchange> begin_post(std::string target,
                                                              std::string body) {
    return begin(router_, Method::kPost, std::move(target), std::move(body));
  }

  LockGroup group_;
  listener::FakeClock clock_{group_.now};
  listener::ManualTimer timer_;
  service::lock::Api api_{group_};
  verb::AnyApi any_{api_};
  Router router_;
};

}  // namespace quorate::http
