// SPDX-License-Identifier: Apache-2.0
// MachineScript: transcripts (testing/transcript.h) of a machine whose verbs are declared. Each
// verb is encoded and decoded, as on a real node.
//
// A subclass turns lines into verbs and answers into text. All scripts support these lines:
//
//   advance 10s   advances time
//   restart       replaces the machine with one restored from its snapshot
#pragma once

#include <gtest/gtest.h>

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "state/machine.h"
#include "state/registry.h"
#include "state/restart_test.h"
#include "testing/transcript.h"
#include "verb/bytes.h"

namespace quorate::verb {

inline Duration duration_of(const testing::Line& line, std::string_view option,
                            Duration otherwise = {}) {
  return line.has_option(option)
             ? Duration::micros(testing::parse_duration_micros(line.option(option)))
             : otherwise;
}

template <class State>
class MachineScript : public testing::TranscriptInterpreter, public HeartbeatView {
 public:
  // `level` is the format level at which the commands are applied.
  void set_level(uint8_t level) { level_ = level; }

  std::string run(const testing::Line& line) final {
    if (line.verb == "advance") {
      now_ = now_ + Duration::micros(testing::parse_duration_micros(line.arg(0)));
      return "";
    }
    return line.verb == "restart" ? restart(machine_, make()) : run_verb(line);
  }

 protected:
  using Command = typename State::Command;
  using Query = typename State::Query;
  using Answer = typename State::Answer;

  virtual std::string run_verb(const testing::Line& line) = 0;

  // The views of an answer are valid until the next verb.
  Answer apply(const Command& command) {
    std::string bytes;
    (void)write_verb<Command>(command, bytes);
    return apply_bytes(bytes);
  }
  // If the query is a heartbeat, it is recorded for run_due().
  Answer ask(const Query& query) {
    std::string bytes;
    (void)write_verb<Query>(query, bytes);
    std::vector<std::string> subjects;
    machine_->append_renewed_leases(bytes, subjects);
    for (const std::string& subject : subjects) {
      heard_[subject] = now_;
    }
    answer_.clear();
    machine_->query(bytes, now_, answer_);
    return read_answer<Answer>(answer_);
  }
  // Applies due commands as the leader does. Their answers have the type RunDueResult.
  template <class Ran>
  std::string run_due() {
    uint64_t count = 0;
    while (machine_->next_due() <= now_) {
      const ExpiryDecision step = machine_->expiry_decision(now_, *this);
      if (step.command.empty()) {
        return std::to_string(count) + " due, the others were heard";
      }
      count += std::get<Ran>(apply_bytes(step.command)).count;
    }
    return std::to_string(count) + " due";
  }

  [[nodiscard]] const AnyMachine& machine() const { return *machine_; }
  [[nodiscard]] Stamp now() const { return now_; }

 private:
  static std::unique_ptr<AnyMachine> make() { return make_machine_adapter<State>(); }
  Answer apply_bytes(const std::string& bytes) {
    ++index_;
    EXPECT_TRUE(apply_with_twin(*machine_, *make(), [&](AnyMachine& replica) {
      answer_.clear();
      return replica.apply(bytes, {.at = now_, .index = index_, .level = level_}, &answer_);
    }));
    machine_->check_invariants();
    return read_answer<Answer>(answer_);
  }
  [[nodiscard]] Duration silence_of(ServiceId, std::string_view subject) const override {
    const auto found = heard_.find(std::string(subject));
    return found == heard_.end() ? Duration::seconds(3'600) : now_ - found->second;
  }

  std::unique_ptr<AnyMachine> machine_ = make();
  std::map<std::string, Stamp> heard_;  // the last heartbeat of each subject
  Stamp now_ = Stamp::from_millis(1'000'000);
  Index index_;
  uint8_t level_ = kFormatLevel;
  std::string answer_;
};

}  // namespace quorate::verb
