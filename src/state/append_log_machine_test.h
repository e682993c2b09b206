// SPDX-License-Identifier: Apache-2.0
// Test support: a group whose machine counts the commands that it gets.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/limits.h"
#include "base/prng.h"
#include "state/batch.h"
#include "state/group_machine.h"
#include "state/registry.h"
#include "state/table.h"

namespace quorate::state {

// Appends each command to a log and answers "<count>:<command>". "long" gets a long answer. "slow"
// and each query take more than half of a service's steps in an entry.
class AppendLogMachine {
 public:
  using Command = std::string_view;
  using Query = std::string_view;
  struct Answer {
    Answer(Status refusal) : status(std::move(refusal)) {}  // NOLINT: the concept asks for it
    explicit Answer(std::string printed) : text(std::move(printed)) {}
    Status status;
    std::string text;
  };

  static Result<Command> decode_command(std::string_view bytes) {
    if (bytes.starts_with("bad")) {
      return Status(Code::kInvalidArgument, std::string(words));
    }
    if (bytes == "unknown") {
      return Status(Code::kCorrupted, "not a word at all");
    }
    return bytes;
  }
  static Result<Query> decode_query(std::string_view bytes) { return bytes; }
  static void encode_answer(const Answer& answer, std::string& out) {
    encode_status(answer.status, out);
    out += answer.text;
  }

  Answer apply(Command command, const ApplyContext& context) {
    level = context.level;
    ++count_;
    slow_calls_ += command == "slow" ? 1 : 0;
    table_.put(std::to_string(count_), command);
    if (command == "full" && count_ % 2 == 1) {
      return Status(Code::kResourceExhausted, "full for now");
    }
    return Answer(command == "long" ? std::string(limits::kSessionResponseBytesMax + 1, 'x')
                                    : std::to_string(count_) + ":" + std::string(command));
  }
  [[nodiscard]] Answer query(Query, Stamp) const {
    ++slow_calls_;
    return Answer(std::to_string(count_));
  }
  [[nodiscard]] Stamp next_due() const { return Stamp::never(); }
  [[nodiscard]] std::string due_command(Stamp) const { return {}; }
  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() { table_.restore_begin(); }
  [[nodiscard]] Status restore_piece(std::string_view piece) { return table_.restore_piece(piece); }
  [[nodiscard]] Status restore_end() {
    RETURN_IF_ERROR(table_.restore_end());
    count_ = table_.size();
    return Status::success();
  }
  [[nodiscard]] uint64_t steps() const {
    return table_.steps() + slow_calls_ * kEntryOwnServiceStepsMax / 2;
  }
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const { table_.check_invariants(); }
  [[nodiscard]] size_t memory_bytes() const { return table_.memory_bytes(); }

  void prefetch_self(int step) const { fetched += "self" + std::to_string(step) + " "; }
  [[nodiscard]] uint64_t prefetch(std::string_view command) const {
    fetched += std::string(command) + " ";
    return command.size();
  }
  void prefetch_more(uint64_t hint) const { fetched += "more" + std::to_string(hint) + " "; }
  uint8_t level = 0;            // ApplyContext::level of the last command
  mutable std::string fetched;  // a log of the prefetch calls
  static inline std::string_view words = "not a word for the journal";

 private:
  Table table_;
  uint64_t count_ = 0;
  mutable uint64_t slow_calls_ = 0;
};
static_assert(Machine<AppendLogMachine>);

inline Registry diary_registry() {
  Registry registry;
  registry.add(ServiceId::kKv, [] { return make_machine_adapter<AppendLogMachine>(); });
  registry.add(ServiceId::kMeta,
               [] { return make_machine_adapter<AppendLogMachine>(); });  // only in group 0
  return registry;
}

inline constexpr SessionId kSession = session_of_node(7);

// Applies one command per entry and shows the answers.
class Group final : public AnswerSink {
 public:
  Group() : machine(diary_registry(), GroupId(1)) {}

  std::string apply(const BatchCommand& command) {
    BatchWriter batch;
    batch.add(command);
    EXPECT_TRUE(machine.apply(batch.build(), {now, ++index}, this).ok());
    return last;
  }
  std::string word(std::string_view word, SessionId session = {}, uint64_t sequence = 0) {
    return apply(
        {.service = ServiceId::kKv, .session = session, .sequence = sequence, .body = word});
  }
  std::string keyed(std::string_view word, std::string_view key) {
    return apply({.service = ServiceId::kKv, .key = IdempotencyKey::of(key), .body = word});
  }
  // Sends the command in a slot of a node's session.
  std::string in_slot(std::string_view text, uint32_t slot, SessionId session = kSession) {
    return word(text, session, SessionSlot{slot, 1}.sequence());
  }
  // Simulates a new leader whose clock is ahead by `jump_by`.
  void change_leader(Duration jump_by) {
    machine.on_new_leader({now, ++index});
    now = now + jump_by;
  }
  void run_due() {
    BatchWriter batch;
    machine.add_due_commands(now, batch);
    if (!batch.empty()) {
      EXPECT_TRUE(machine.apply(batch.build(), {now, ++index}, nullptr).ok());
    }
  }

  void on_answer(size_t, const Status& status, std::string_view bytes) override {
    ++answers;
    answer = bytes;
    if (!status.ok()) {
      last = status.to_string();
      return;
    }
    Reader reader(bytes);
    const Status response = decode_status(reader);
    last = response.ok() ? std::string(reader.rest()) : response.to_string();
  }

  GroupMachine machine;
  Stamp now = Stamp::from_millis(1'000'000);
  Index index;
  std::string answer;
  std::string last;
  size_t answers = 0;
};

inline std::string image_of(GroupMachine& machine, size_t piece) {
  std::string image;
  const std::unique_ptr<SnapshotSource> source = machine.freeze();
  while (source->next(piece, image)) {
  }
  return image;
}

inline Status restore(GroupMachine& machine, std::string_view image, Prng& prng) {
  machine.restore_begin();
  while (!image.empty()) {
    const size_t size = std::min<size_t>(1 + prng.below(300), image.size());
    RETURN_IF_ERROR(machine.restore_piece(image.substr(0, size)));
    image.remove_prefix(size);
  }
  return machine.restore_end();
}

inline bool contains(const std::string& text, std::string_view part) { return text.contains(part); }

}  // namespace quorate::state
