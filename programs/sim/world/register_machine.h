// SPDX-License-Identifier: Apache-2.0
// RegisterMachine: a minimal state machine with numbered registers: read, write, delete,
// compare-and-swap and add. Values are padded so that logs and snapshots have a realistic size. It
// exists in an older and a newer version, so that rolling upgrades can be simulated.
//
//   command  = kind u8, key u32, argument u64, expected u64, padding (the rest)
//   answer   = status, ok u8, value u64
//   record   = value u64, padding
//
// The answer to an add has the register's new value. All other answers have its previous value.
#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "programs/sim/world/linearizable.h"
#include "state/machine.h"
#include "state/table.h"

namespace quorate::sim {

// A service id that no real service uses.
inline constexpr state::ServiceId kRegisterServiceId{state::kServicesMax - 1};

struct RegisterCommand {
  OpKind kind = OpKind::kRead;
  uint32_t key = 0;
  int64_t argument = 0;
  int64_t expected = 0;
  std::string_view padding;
};

struct RegisterAnswer {
  RegisterAnswer() = default;
  explicit RegisterAnswer(Status error) : status(std::move(error)) {}
  Status status;
  bool ok = false;
  int64_t value = kAbsent;
};

[[nodiscard]] std::string encode(const RegisterCommand& command);
[[nodiscard]] Result<RegisterAnswer> decode_register_answer(std::string_view bytes);

class RegisterMachine {
 public:
  using Command = RegisterCommand;
  using Query = RegisterCommand;
  using Answer = RegisterAnswer;

  [[nodiscard]] static Result<Command> decode_command(std::string_view bytes);
  [[nodiscard]] static Result<Query> decode_query(std::string_view bytes) {
    return decode_command(bytes);
  }
  static void encode_answer(const Answer& answer, std::string& out);

  [[nodiscard]] Answer apply(const Command& command, const state::ApplyContext& context);
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  [[nodiscard]] Stamp next_due() const { return Stamp::never(); }
  [[nodiscard]] std::string due_command(Stamp) const { return {}; }
  [[nodiscard]] std::unique_ptr<state::SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() { table_.restore_begin(); }
  [[nodiscard]] Status restore_piece(std::string_view piece) { return table_.restore_piece(piece); }
  [[nodiscard]] Status restore_end() { return table_.restore_end(); }
  [[nodiscard]] uint64_t steps() const { return table_.steps(); }
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const { table_.check_invariants(); }
  [[nodiscard]] size_t memory_bytes() const { return table_.memory_bytes(); }

 private:
  [[nodiscard]] int64_t load(uint32_t key) const;
  void store(uint32_t key, int64_t value, std::string_view padding);

  state::Table table_;
};

// The state machine of the older release, which does not support the add command (OpKind::kAdd).
class OlderRegisterMachine : public RegisterMachine {
 public:
  [[nodiscard]] static Result<Command> decode_command(std::string_view bytes);
};

}  // namespace quorate::sim
