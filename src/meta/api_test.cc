// SPDX-License-Identifier: Apache-2.0
// Tests that requests reach the machine unchanged, and that every failure is returned as a Status.
#include "meta/api.h"

#include <gtest/gtest.h>

#include "meta/state.h"

namespace quorate::meta {
namespace {

// One machine behind a Proposer that can simulate failures.
class OneMachine final : public Proposer {
 public:
  void propose(const state::Command& command, state::Done done) override {
    EXPECT_EQ(command.group, kMetaGroup);
    std::string answer;
    if (injected_error_.ok()) {
      hosted_->apply(command.body, {Stamp(), Index(++index_)}, &answer);
    }
    done(injected_error_, answer, {});
  }
  void query(const state::Query& query, state::Done done) override {
    std::string answer;
    hosted_->query(query.body, Stamp(), answer);
    done(injected_error_, answer, {});
  }
  LocalReadView read_local(GroupId, ServiceId, ReadMode) override { return {}; }
  uint32_t groups() const override { return 1; }
  GroupId group_of_slot(uint16_t) const override { return GroupId(1); }

  Status injected_error_;

 private:
  std::unique_ptr<AnyMachine> hosted_ = make_machine_adapter<State>();
  uint64_t index_ = 0;
};

TEST(meta_api, results_command_errors_and_environment_errors_reach_the_caller_unchanged) {
  OneMachine machine;
  Api api(machine);
  Bootstrap bootstrap;
  bootstrap.settings.cluster_id = 4;
  bootstrap.nodes.push_back({NodeId(1), {"a:1", "", ""}, kWeightDefault});
  int answers = 0;
  const auto expect = [&](Code code) {
    return [&answers, code](const Answer& answer, const AnswerOrigin&) {
      EXPECT_EQ(answer.status().code(), code);
      ++answers;
    };
  };
  api.apply(CreateObject{ServiceId::kKv, "x", 1, ""}, expect(Code::kUnavailable));
  api.apply(bootstrap, expect(Code::kOk));
  api.apply(CreateObject{ServiceId::kKv, "x", 1, ""}, expect(Code::kOk));
  api.apply(CreateObject{ServiceId::kKv, "x", 1, ""}, expect(Code::kAlreadyExists));
  api.query(GetObject{ServiceId::kKv, "x"}, {}, [&](const Answer& answer, const AnswerOrigin&) {
    EXPECT_EQ(std::get<ObjectFound>(*answer).object.id, 1u);
    ++answers;
  });
  machine.injected_error_ = Status(Code::kUnavailable, "no leader");
  api.apply(DeleteObject{ServiceId::kKv, "x"}, expect(Code::kUnavailable));
  EXPECT_EQ(answers, 6);
}

}  // namespace
}  // namespace quorate::meta
