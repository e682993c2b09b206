// SPDX-License-Identifier: Apache-2.0
// Test support: a cluster of four groups in one process, which respond immediately or not at all.
#pragma once

#include <gtest/gtest.h>

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "kv/founded_test.h"
#include "kv/machine/state.h"
#include "meta/state.h"
#include "state/group_machine.h"
#include "state/listeners_test.h"
#include "state/registry.h"

namespace quorate::kv {

inline constexpr uint32_t kGroups = 4;

class Cluster final : public NotifyingProposer, public AnswerSink {
 public:
  // `registry` may contain additional services.
  explicit Cluster(const State::Options& options = {}, Registry registry = Registry()) {
    registry.add(ServiceId::kKv, [options] { return make_machine_adapter<State>(options); });
    registry.add(ServiceId::kMeta, [] { return make_machine_adapter<meta::State>(); });
    for (uint32_t number = 0; number <= kGroups; ++number) {
      machines_.push_back(std::make_unique<GroupMachine>(registry, GroupId(number)));
    }
    found();
    proposals = 0;
  }

  void propose(const state::Command& command, Done done) override {
    ++proposals;
    const Status today = injected_error_of(command.group);
    if (!today.ok()) {
      done(today, {}, {});
      return;
    }
    BatchWriter batch;
    batch.add({.service = command.service,
               .session = command.session,
               .sequence = command.sequence,
               .key = command.key,
               .body = command.body});
    const std::string payload = batch.build();
    ASSERT_TRUE(machine(command.group).apply(payload, {now, ++index}, this).ok());
    done(status_, answer_, {command.group, index, {}, NodeId(1)});
  }
  void query(const state::Query& query, Done done) override {
    ++queries;
    const Status today = injected_error_of(query.group);
    std::string answer;
    if (today.ok()) {
      ASSERT_TRUE(machine(query.group).query(query.service, query.body, now, answer).ok());
    }
    done(today, answer, {query.group, index, staleness, NodeId(1)});
  }
  LocalReadView read_local(GroupId group, ServiceId service, ReadMode) override {
    if (!reads_here || !injected_error_of(group).ok()) {
      return {};
    }
    return {machine(group).service(service), now, {group, index, {}, NodeId(1)}};
  }
  [[nodiscard]] uint32_t groups() const override { return kGroups; }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return GroupId(slot * kGroups / kSlots + 1);
  }
  void on_answer(size_t, const Status& status, std::string_view answer) override {
    status_ = status;
    answer_ = answer;
  }
  void report_retry(std::string_view work, const Status& status) override {
    retries.push_back(std::string(work) + ": " + status.message());
  }
  [[nodiscard]] bool is_short_of_memory(ServiceId) const override { return is_short; }
  GroupMachine& machine(GroupId group) { return *machines_[group.value()]; }

  std::vector<std::string> retries;
  bool is_short = false;
  Stamp now = Stamp::from_millis(1'000);
  Index index;
  Duration staleness;
  size_t queries = 0;
  bool reads_here = true;
  size_t proposals = 0;
  std::map<GroupId, Status> injected_error;

 private:
  void found() {
    const std::string body = bootstrap_command(kGroups);
    state::Command command;
    command.service = ServiceId::kMeta;
    command.body = body;
    propose(command, [](const Status& status, std::string_view, const AnswerOrigin&) {
      ASSERT_TRUE(status.ok()) << status.to_string();
    });
  }
  Status injected_error_of(GroupId group) const {
    const auto found = injected_error.find(group);
    return found == injected_error.end() ? Status() : found->second;
  }

  std::vector<std::unique_ptr<GroupMachine>> machines_;
  Status status_;
  std::string answer_;
};

}  // namespace quorate::kv
