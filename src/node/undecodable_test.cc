// SPDX-License-Identifier: Apache-2.0
// Tests of commands that do not decode: a leader refuses them, and a replica halts at them.
#include <gtest/gtest.h>

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "node/one_node_test.h"

namespace quorate::node {
namespace {

// A machine with a defective decoder, which rejects every command that contains "poison".
class PoisonedMachine : public kv::State {
 public:
  static inline bool is_defective = true;

  static bool is_poisoned(std::string_view bytes) {
    return is_defective && bytes.find("poison") != bytes.npos;
  }
  static bool is_fast_command(std::string_view) { return false; }
  bool try_fast_apply(std::string_view, const state::ApplyContext&, std::string*) { return false; }
  static Result<Command> decode_command(std::string_view bytes) {
    if (is_poisoned(bytes)) {
      return Status(Code::kCorrupted, "it is poisoned");
    }
    return kv::State::decode_command(bytes);
  }
  // While the machine has exactly two keys, a poisoned command is due.
  [[nodiscard]] Stamp next_due() const {
    return usage().keys == 2 ? Stamp::from_micros(1) : Stamp::never();
  }
  [[nodiscard]] state::ExpiryDecision expiry_decision(Stamp, const state::HeartbeatView&) const {
    state::ExpiryDecision decision;
    kv::encode(kv::Put{.key = "due", .value = "poison"}, decision.command);
    return decision;
  }
  // The effects of every speculative command are poisoned.
  void speculate(std::string_view, const state::ApplyContext&, state::SpeculationResult& result) {
    result.has_changes = true;
    kv::encode(kv::Put{.key = "effect", .value = "poison"}, result.command);
  }
};

class UndecodableCommand : public OneNode {
 protected:
  UndecodableCommand() {
    PoisonedMachine::is_defective = true;
    options_.groups = 1;
    options_.boot_id = 7;
    options_.crash_file = file_.get();
    options_.save_command = [this](const CommandId& id, const state::BatchCommand& command) {
      saved_body_ = command.body;
      return Result<std::string>("command-" + id.text() + ".txt");
    };
    registry_ = state::Registry();
    registry_.add(state::ServiceId::kMeta,
                  [] { return state::make_machine_adapter<meta::State>(); });
    registry_.add(state::ServiceId::kKv,
                  [] { return state::make_machine_adapter<PoisonedMachine>(); });
  }
  void SetUp() override {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(kGroup); }));
  }
  void TearDown() override { stop(); }

  Status propose(state::ServiceId service, std::string_view body) {
    std::optional<Status> answer;
    node_->propose({.group = kGroup, .service = service, .session = {}, .body = body},
                   [&](const Status& status, std::string_view, const auto&) { answer = status; });
    run_until(Duration::seconds(2), [&] { return answer.has_value(); });
    return answer.value_or(Status(Code::kTimeout, "no answer"));
  }
  void expect_refusals(uint64_t count) {
    EXPECT_TRUE(node_->replicas().halted().empty());
    EXPECT_GE(node_->background_failures().by_task.at("undecodable_command").count, count);
    EXPECT_TRUE(put("key", "value").ok());
  }
  [[nodiscard]] std::string halt_reason() const { return node_->replicas().halted().at(kGroup); }

  const std::unique_ptr<CrashFile> file_ = std::make_unique<CrashFile>();
  std::string saved_body_;
};

TEST_F(UndecodableCommand, the_leader_refuses_it_before_it_appends_it) {
  run_for(Duration::millis(100));
  const Index last_index = node_->group(kGroup)->raft().last_index();
  const Status refusal = put("key", "poison");
  EXPECT_EQ(refusal.code(), Code::kInternal);
  EXPECT_EQ(refusal.message(),
            "the leader of group 1 refused a command that it cannot decode: it is poisoned");
  EXPECT_EQ(propose(state::ServiceId::kKv, "").code(), Code::kInternal);
  EXPECT_EQ(propose(state::ServiceId::kLock, "no such service").code(), Code::kInternal);
  EXPECT_EQ(node_->group(kGroup)->raft().last_index(), last_index);
  expect_refusals(3);
}

TEST_F(UndecodableCommand, the_leader_refuses_such_effects_of_a_script) {
  std::string body;
  kv::encode(kv::RedisBatch{.is_speculative = true, .commands = "\3\3set\1k\1v"}, body);
  EXPECT_EQ(propose(state::ServiceId::kKv, body).code(), Code::kInternal);
  expect_refusals(1);
}

TEST_F(UndecodableCommand, the_leader_leaves_out_such_an_expiry_command_and_tries_again) {
  ASSERT_TRUE(put("key", "value").ok());
  ASSERT_TRUE(put("second", "value").ok());
  run_for(Duration::seconds(3));
  expect_refusals(1);
  EXPECT_LE(node_->background_failures().by_task.at("undecodable_command").count, 10u);
  PoisonedMachine::is_defective = false;
  run_for(Duration::seconds(2));
  EXPECT_EQ(get("due"), "poison");
}

TEST_F(UndecodableCommand, a_replica_halts_at_it_and_the_operator_can_skip_it) {
  run_for(Duration::millis(100));
  PoisonedMachine::is_defective = false;
  std::vector<Code> codes;
  for (const auto& [key, value] : {std::pair("a", "set"), {"b", "poison"}, {"a", "set again"}}) {
    kv_->write(kv::Put{.key = key, .value = value}, {},
               [&](const auto& result, const auto&) { codes.push_back(result.status().code()); });
  }
  PoisonedMachine::is_defective = true;
  run_for(CrashLoopGuard::kRetryAfter * 2);
  EXPECT_EQ(codes, (std::vector{Code::kOk, Code::kUnknownOutcome, Code::kUnknownOutcome}));
  const CommandId command{kGroup, node_->group(kGroup)->applied().next(), 1};
  const std::string reason = "it is poisoned, so the node cannot apply command " + command.text() +
                             "; the command is saved in the file command-" + command.text() +
                             ".txt in the data directory. Its skip file is named " +
                             SkippedCommand::file_name(command);
  EXPECT_EQ(halt_reason(), reason);
  EXPECT_EQ(node_->counters().halts, 1u);
  EXPECT_TRUE(PoisonedMachine::is_poisoned(saved_body_));
  EXPECT_EQ(put("c", "set").message().find("group 1 is halted"), 0u);

  stop();
  ASSERT_TRUE(start().ok());
  run_for(Duration::seconds(2));
  EXPECT_EQ(halt_reason(), reason);

  stop();
  options_.skipped_commands = {{command, false}};
  ASSERT_TRUE(start().ok());
  run_for(Duration::seconds(2));
  ASSERT_TRUE(node_->group(kGroup)->check_never_completed(command).ok());
  node_->replicas().confirm_skip(command);
  run_for(Duration::seconds(2));
  EXPECT_TRUE(node_->replicas().halted().empty());
  EXPECT_EQ(get("a"), "set again");
}

}  // namespace
}  // namespace quorate::node
