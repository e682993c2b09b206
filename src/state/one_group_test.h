// SPDX-License-Identifier: Apache-2.0
// Test support for Apis: one group that responds immediately, when the test says so, or never.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "state/group_machine.h"
#include "state/proposer.h"
#include "state/registry.h"

namespace quorate::state {

class OneGroup final : public Proposer, public AnswerSink {
 public:
  OneGroup(ServiceId service, Registry::Factory make) {
    Registry registry;
    registry.add(service, std::move(make));
    machine_ = std::make_unique<GroupMachine>(registry, GroupId(1));
  }

  void propose(const state::Command& command, Done done) override {
    if (!injected_error.ok()) {
      done(injected_error, {}, {});
      return;
    }
    if (full_entries > 0) {
      --full_entries;
      std::string refusal;
      encode_status(Status(Reason::kOverloaded), refusal);
      return done(Status(), refusal, {command.group, ++index, {}, NodeId(1)});
    }
    if (holds_commands) {
      held.push_back([this, copy = command, body = std::string(command.body),
                      done = std::move(done)]() mutable {
        copy.body = body;
        propose(copy, std::move(done));
      });
      return;
    }
    BatchWriter batch;
    batch.add({.service = command.service,
               .session = command.session,
               .sequence = command.sequence,
               .key = command.key,
               .body = command.body});
    ASSERT_TRUE(machine_->apply(batch.build(), {now, ++index}, this).ok());
    const AnswerOrigin origin{command.group, index, {}, NodeId(1)};
    if (holds_answers) {
      held.push_back([status = status_, answer = answer_, origin,
                      done = std::move(done)]() mutable { done(status, answer, origin); });
      return;
    }
    done(status_, answer_, origin);
  }
  void query(const state::Query& query, Done done) override {
    ++queries;
    std::string answer;
    ASSERT_TRUE(machine_->query(query.service, query.body, now, answer).ok());
    done(injected_error, injected_error.ok() ? answer : "", {query.group, index, {}, NodeId(1)});
  }
  void heartbeat(const state::Query& beat, Done done) override {
    ++heartbeats;
    heartbeat_timeout = beat.timeout;
    if (holds_heartbeats) {
      held.push_back(
          [this, copy = beat, body = std::string(beat.body), done = std::move(done)]() mutable {
            copy.body = body;
            query(copy, std::move(done));
          });
      return;
    }
    query(beat, std::move(done));
  }
  void add_listener(AppliedListener& listener) override { listeners_.push_back(&listener); }
  void remove_listener(AppliedListener& listener) override { std::erase(listeners_, &listener); }
  // Notifies the listener, as at the end of a turn in which an entry was applied.
  void tell() { report(machine_->take_changes()); }
  void report(const GroupChanges& changes) {
    reported_index_ = changes.empty() ? reported_index_ : index;
    for (AppliedListener* const listener : listeners_) {
      listener->on_applied(GroupId(1), changes);
    }
  }
  ObservedGroup observe(GroupId group, ServiceId service) override {
    ObservedGroup observed = {read_local(group, service, {}), contact};
    if (!reads_here) {
      observed.now = now;
      observed.origin.index = reported_index_;
    }
    return observed;
  }
  LocalReadView read_local(GroupId group, ServiceId service, ReadMode) override {
    if (!reads_here) {
      return {};
    }
    return {machine_->service(service), now, {group, index - behind, {}, NodeId(1)}};
  }
  [[nodiscard]] uint32_t groups() const override { return 1; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return GroupId(1); }
  void on_answer(size_t, const Status& status, std::string_view answer) override {
    status_ = status;
    answer_ = answer;
  }
  // Applies due commands as the leader does.
  void run_due() {
    BatchWriter batch;
    machine_->add_due_commands(now, batch);
    if (!batch.empty()) {
      ASSERT_TRUE(machine_->apply(batch.build(), {now, ++index}, nullptr).ok());
    }
  }

  Stamp now = Stamp::from_millis(1'000);
  Index index;
  uint64_t behind = 0;
  size_t full_entries = 0;  // this many commands find the budget of their entry used up
  bool reads_here = true;
  LeaderContact contact = LeaderContact::kConfirmed;
  size_t queries = 0;
  size_t heartbeats = 0;
  Duration heartbeat_timeout;
  bool holds_heartbeats = false;
  bool holds_commands = false;
  bool holds_answers = false;
  std::vector<UniqueFunction<void()>> held;
  Status injected_error;

 private:
  std::vector<AppliedListener*> listeners_;
  Index reported_index_;
  std::unique_ptr<GroupMachine> machine_;
  Status status_;
  std::string answer_;
};

}  // namespace quorate::state
