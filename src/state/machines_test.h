// SPDX-License-Identifier: Apache-2.0
// Test support: the machines of a cluster's groups without consensus. Proposed commands are applied
// and answered at once.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "state/batch.h"
#include "state/group_machine.h"
#include "state/proposer.h"
#include "state/registry.h"

namespace quorate::state {

class Machines final : private AnswerSink {
 public:
  // Creates groups 0 to `last`, with a machine of each service.
  Machines(const Registry& registry, uint32_t last) {
    for (uint32_t id = 0; id <= last; ++id) {
      machines_.push_back(std::make_unique<GroupMachine>(registry, GroupId(id)));
    }
  }

  struct ApplyResult {
    Status status;
    std::string answer;
  };
  ApplyResult apply(const Command& command, Stamp now) {
    BatchWriter batch;
    batch.add({.service = command.service, .key = command.key, .body = command.body});
    return apply(command.group, batch, now);
  }
  ApplyResult apply(GroupId group, BatchWriter& batch, Stamp now) {
    const Status applied = of(group).apply(batch.build(), {now, ++index_}, this);
    return {applied.ok() ? last_result_.status : applied, last_result_.answer};
  }
  [[nodiscard]] ApplyResult query(const Query& query, Stamp now) {
    ApplyResult response;
    response.status = of(query.group).query(query.service, query.body, now, response.answer);
    return response;
  }
  [[nodiscard]] GroupMachine& of(GroupId group) { return *machines_.at(group.value()); }
  // All groups share one index counter.
  [[nodiscard]] Index index() const { return index_; }

 private:
  void on_answer(size_t, const Status& status, std::string_view answer) override {
    last_result_ = {status, std::string(answer)};
  }

  std::vector<std::unique_ptr<GroupMachine>> machines_;
  Index index_;
  ApplyResult last_result_;
};

}  // namespace quorate::state
