// SPDX-License-Identifier: Apache-2.0
// Test support: one node that leads all volatile groups of an in-process cluster, and a backing
// store that can be slow or down.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "coherence/front.h"
#include "kv/cluster_test.h"
#include "kv/machine/volatile_rules.h"
#include "service/cache/backing.h"

namespace quorate::service::cache {

class VolatileLeader final : public Proposer, public coherence::NodeCacheApi, private AnswerSink {
 public:
  VolatileLeader() { elect(); }

  // Simulates a new leader for each group, with nothing in its memory.
  void elect() {
    ++term_;
    for (const auto& buffer : buffers_) {
      buffer->is_orphaned = true;
    }
    for (uint32_t number = 1; number <= kv::kGroups; ++number) {
      const GroupId id = state::volatile_group_of(GroupId(number));
      const uint64_t first = term_ << state::kTermShift;
      const auto buffer = std::make_shared<state::WriteBuffer>(id, Index(first), term_);
      buffer->delegate = delegate_;
      buffers_.push_back(buffer);
      Registry registry;
      registry.add(ServiceId::kKv, [=, this] { return rules_.make_machine(first, buffer); });
      groups_[id] = {std::make_unique<GroupMachine>(registry, id), Index(first)};
    }
    if (delegate_ != nullptr) {
      delegate_->on_work(true);
    }
  }
  // Simulates the end of a turn in which everything has changed.
  void notify() {
    for (const auto& [id, group] : groups_) {
      group_with_settings(id);
      for (size_t at = 0; at < listeners_.size(); ++at) {
        listeners_[at]->on_applied(id, state::GroupChanges::all());
      }
    }
  }

  void propose(const state::Command& command, Done done) override {
    if (!state::is_volatile(command.group)) {
      return durable.propose(command, std::move(done));
    }
    BatchWriter batch;
    batch.add({.service = command.service, .key = command.key, .body = command.body});
    apply(group_with_settings(command.group), batch);
    done(Status(status_), std::string(answer_), origin_of(command.group));
  }
  void query(const state::Query& query, Done done) override {
    if (!state::is_volatile(query.group)) {
      return durable.query(query, std::move(done));
    }
    std::string answer;
    const Status status = group_with_settings(query.group)
                              .machine->query(query.service, query.body, durable.now, answer);
    done(status, answer, origin_of(query.group));
  }
  LocalReadView read_local(GroupId id, ServiceId service, ReadMode mode) override {
    if (!state::is_volatile(id)) {
      return durable.read_local(id, service, mode);
    }
    return {group_with_settings(id).machine->service(service), durable.now, origin_of(id)};
  }
  void add_listener(AppliedListener& listener) override { listeners_.push_back(&listener); }
  void remove_listener(AppliedListener& listener) override { std::erase(listeners_, &listener); }
  void report_retry(std::string_view work, const Status& status) override {
    durable.report_retry(work, status);
  }
  [[nodiscard]] uint32_t groups() const override { return durable.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return durable.group_of_slot(slot);
  }

  void read(const coherence::CacheableRead& read, Done done) override {
    lines_read.push_back(read.line);
    query(read.query, std::move(done));
  }
  bool try_read_cached(const coherence::CacheableRead&, std::string&) override { return false; }
  const std::vector<std::shared_ptr<state::WriteBuffer>>& write_buffers() const override {
    return buffers_;
  }
  void set_write_buffer_delegate(state::WriteBuffer::Delegate* delegate) override {
    delegate_ = delegate;
    for (const auto& buffer : buffers_) {
      buffer->delegate = delegate;
    }
  }
  void report_change(GroupId, const state::ChangeTag&) override {}
  void count_lost_writes(uint64_t count) override { lost_writes += count; }
  void count_leader_read(uint32_t, bool) override {}
  void set_region(uint32_t, const coherence::RegionOptions&) override {}
  bool is_cached(coherence::LineId) const override { return false; }
  coherence::NodeCacheStats stats() const override { return {}; }
  coherence::CacheTotals totals() const override { return {}; }

  kv::Cluster durable;
  std::vector<coherence::LineId> lines_read;
  uint64_t lost_writes = 0;

 private:
  struct VolatileGroup {
    std::unique_ptr<GroupMachine> machine;
    Index index;
  };

  VolatileGroup& group_with_settings(GroupId id) {
    VolatileGroup& group = groups_.at(id);
    BatchWriter batch;
    rules_.copy_settings(*durable.machine(state::raft_group_of(id)).service(ServiceId::kKv),
                         *group.machine->service(ServiceId::kKv), batch);
    if (!batch.empty()) {
      apply(group, batch);
    }
    return group;
  }
  void apply(VolatileGroup& group, BatchWriter& batch) {
    ASSERT_TRUE(group.machine->apply(batch.build(), {durable.now, ++group.index}, this).ok());
  }
  AnswerOrigin origin_of(GroupId id) const { return {id, groups_.at(id).index, {}, NodeId(1)}; }
  void on_answer(size_t, const Status& status, std::string_view answer) override {
    status_ = status;
    answer_ = answer;
  }

  const state::VolatileRules rules_ = kv::volatile_rules({});
  std::map<GroupId, VolatileGroup> groups_;
  std::vector<std::shared_ptr<state::WriteBuffer>> buffers_;
  std::vector<AppliedListener*> listeners_;
  state::WriteBuffer::Delegate* delegate_ = nullptr;
  uint64_t term_ = 0;
  Status status_;
  std::string answer_;
};

class FakeStore final : public BackingStore {
 public:
  Status check_ready(const Region&) override {
    return is_down ? Status(Code::kUnavailable, "down") : Status();
  }
  void load(const StoreRequest& request, LoadCallback done) override {
    ++load_count;
    const auto found = values.find(std::string(request.key));
    const Status status = admit(request.group, request.fencing_token);
    const bool is_found = status.ok() && found != values.end();
    run([status, is_found, value = is_found ? found->second : "",
         done = std::move(done)]() mutable { done(status, {is_found, value}); });
  }
  void save(const StoreRequest& request, const Value& value, SaveCallback done) override {
    run([this, group = request.group, token = request.fencing_token, key = std::string(request.key),
         is_removal = !value.found, text = std::string(value.value),
         done = std::move(done)]() mutable {
      const Status status = admit(group, token);
      if (status.ok() && is_removal) {
        values.erase(key);
      } else if (status.ok()) {
        values[key] = text;
      }
      done(status);
    });
  }
  void release() {
    is_slow = false;
    for (UniqueFunction<void()>& step : std::exchange(delayed, {})) {
      step();
    }
  }

  std::map<std::string, std::string> values;
  std::deque<UniqueFunction<void()>> delayed;  // saves, and the responses of loads
  bool is_slow = false;
  bool is_down = false;     // check_ready() reports the outage
  bool is_failing = false;  // check_ready() succeeds, but every access fails
  int load_count = 0;

 private:
  Status admit(GroupId group, uint64_t token) {
    if (is_down || is_failing) {
      return Status(Code::kUnavailable, "down");
    }
    tokens_[group] = std::max(tokens_[group], token);
    return token < tokens_[group] ? Status(Code::kPreconditionFailed, "fenced") : Status();
  }
  void run(UniqueFunction<void()> step) {
    if (is_slow) {
      delayed.push_back(std::move(step));
    } else {
      step();
    }
  }

  std::map<GroupId, uint64_t> tokens_;
};

}  // namespace quorate::service::cache
