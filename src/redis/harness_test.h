// SPDX-License-Identifier: Apache-2.0
// Test support: runs Redis commands on two key-value machines, a leader and a replica.
//
// After each command, the rig checks that both have the same digest, that the invariants hold, and
// that a rejected command has changed nothing. The replica keeps its values on disk, and must give
// the same answers.
#pragma once

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "kv/machine/state.h"
#include "redis/lua/lua.h"
#include "redis/wire/reply_element.h"
#include "state/string_disk_test.h"

namespace quorate::redis {

class Harness {
 public:
  // Returns the reply in RESP.
  std::string run(const std::vector<std::string>& given) {
    const std::vector<std::string_view> words(given.begin(), given.end());
    std::string error;
    const Command* const command = find_command(words, error);
    std::string commands;
    append_command(words, commands);
    std::string body;
    kv::encode(kv::Command(kv::RedisBatch{
                   .is_speculative = command != nullptr && (command->flags & kSpeculative) != 0,
                   .kind = kv::RedisBatch::Kind::kBlocking,
                   .db = db,
                   .is_resp3 = is_resp3,
                   .seed = index_.value() << 20,
                   .commands = commands,
                   .access = access,
                   .growth = growth,
                   .pop_id = pop_id,
                   .level = level}),
               body);
    const uint64_t digest = leader.digest();
    const state::ApplyContext context{
        .at = now, .index = ++index_, .yielder = yielder, .level = level};
    if (leader.execution_mode_of(body) == state::ExecutionMode::kSpeculative) {
      state::SpeculationResult result;
      leader.begin_speculation();
      leader.speculate(body, context, result);
      leader.end_speculation(nullptr);
      EXPECT_EQ(leader.digest(), digest);
      body = result.command;
    }
    last = std::get<kv::RedisBatchResult>(kv::decode_answer(apply(body)));
    db = last.db;
    const bool is_script = command != nullptr && (command->flags & kSpeculative) != 0;
    EXPECT_TRUE(!last.replies.starts_with('-') || is_script || leader.digest() == digest);
    return std::string(last.replies);
  }

  // Applies an encoded command of the machine, and returns its encoded answer.
  const std::string& apply(std::string_view body) {
    answer_.clear();
    EXPECT_TRUE(leader.apply(body, {.at = now, .index = ++index_, .level = level}, &answer_));
    std::string cold_answer;
    replica_.machine().report_to_spill_budget();
    disk_.spill(replica_);
    EXPECT_TRUE(replica_.apply(body, {.at = now, .index = index_, .level = level}, &cold_answer));
    EXPECT_TRUE(answer_ == cold_answer) << "the answer depends on whether values are on disk";
    EXPECT_EQ(leader.digest(), replica_.digest());
    if (checks_invariants) {
      leader.check_invariants();
    }
    return answer_;
  }

  // Runs a command given as space-separated words. The reply's parts are separated by spaces too,
  // and bulk strings have no header: "*2 a :1", "_", "+OK", "-ERR syntax error".
  std::string operator()(std::string_view line) {
    std::vector<std::string> words(1);
    for (const char letter : line) {
      if (letter == ' ') {
        words.emplace_back();
      } else {
        words.back().push_back(letter);
      }
    }
    return shown(run(words));
  }
  static std::string shown(std::string_view reply) {
    std::string text;
    for (ReplyElement element; consume_element(reply, element);) {
      text.append(text.empty() ? "" : " ").append(element.kind == '$' ? 0 : 1, element.kind);
      text.append(element.text);
    }
    return text;
  }

  state::MachineAdapter<kv::State> leader{kv::State::Options{.make_interpreter = make_lua}};
  Stamp now = Stamp::from_millis(1'700'000'000'000);
  DbIndex db = 0;
  uint8_t level = state::kFormatLevel;
  bool is_resp3 = false;
  bool checks_invariants = true;  // the check visits every row
  ClientAccess access;
  kv::RedisBatch::GrowthPolicy growth = kv::RedisBatch::GrowthPolicy::kAny;
  std::string pop_id;
  state::Yielder* yielder = nullptr;  // used for speculative execution
  kv::RedisBatchResult last;

 private:
  state::EagerStringDisk disk_;
  state::MachineAdapter<kv::State> replica_{kv::State::Options{.disk = &disk_}};
  Index index_;
  std::string answer_;
};

}  // namespace quorate::redis
