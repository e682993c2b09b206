// SPDX-License-Identifier: Apache-2.0
// Registry: the list of services. The program that creates a node (the server, the simulator or the
// embedding API) fills a registry and passes it in, so that src/node knows services only by their
// numbers.
//
// make_machine_adapter<M>() converts a typed machine to AnyMachine: decode the command, apply,
// encode the answer. Every service's encoded answer begins with its status, so that refusals have
// the same form everywhere:
//
//   success = code u8 (kOk), the service's payload
//   failure = code u8, optional reason u8, message bytes, optional payload of the service
#pragma once

#include <algorithm>
#include <array>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <typeinfo>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/codec.h"
#include "base/status.h"
#include "state/machine.h"

namespace quorate::state {

// The requirements for a service's machine. Commands and queries are decoded as views of the given
// bytes. An Answer may contain views into the machine, valid until its next change, and must be
// constructible from a Status. decode_command() fails with kCorrupted if this release does not
// recognise the bytes as a command, and with another code if the command is recognised but invalid.
template <class M>
concept Machine = requires(M machine, const M& const_machine, const typename M::Command& command,
                           const typename M::Query& query, const typename M::Answer& answer,
                           const ApplyContext& context, Stamp now, std::string_view bytes,
                           std::string& out, Status status) {
  requires std::constructible_from<typename M::Answer, Status>;
  { M::decode_command(bytes) } -> std::same_as<Result<typename M::Command>>;
  { M::decode_query(bytes) } -> std::same_as<Result<typename M::Query>>;
  { M::encode_answer(answer, out) } -> std::same_as<void>;
  { machine.apply(command, context) } -> std::same_as<typename M::Answer>;
  { const_machine.query(query, now) } -> std::same_as<typename M::Answer>;
  { const_machine.next_due() } -> std::same_as<Stamp>;
  { const_machine.due_command(now) } -> std::same_as<std::string>;
  { machine.freeze() } -> std::same_as<std::unique_ptr<SnapshotSource>>;
  { machine.restore_begin() } -> std::same_as<void>;
  { machine.restore_piece(bytes) } -> std::same_as<Status>;
  { machine.restore_end() } -> std::same_as<Status>;
  { const_machine.steps() } -> std::same_as<uint64_t>;
  { const_machine.digest() } -> std::same_as<uint64_t>;
  { const_machine.check_invariants() } -> std::same_as<void>;
  { const_machine.memory_bytes() } -> std::same_as<size_t>;
};

// A machine whose commands can unblock waiting clients; see AnyMachine::wake_count().
template <class M>
concept WakesClients = requires(const M& const_machine) {
  { const_machine.wake_count() } -> std::same_as<uint64_t>;
};

// A machine whose reads hide expired data; see AnyMachine::take_observed_expiry().
template <class M>
concept HidesExpiredKeys = requires(const M& const_machine) {
  { const_machine.take_observed_expiry() } -> std::same_as<Stamp>;
};

// A machine that can defragment its memory; see AnyMachine::compact().
template <class M>
concept SupportsCompaction = requires(M& machine) { machine.compact(); };

// A machine whose commands and queries may have to read records from disk; see Table::spill().
template <class M>
concept HasColdRecords = requires(const M& const_machine) {
  { const_machine.table().has_spilled() } -> std::same_as<bool>;
  &M::try_cold_query;
};

// A machine that reports how many blocked clients could continue; see AnyMachine::ready_count().
template <class M>
concept CountsReadyWaiters = requires(const M& const_machine, std::string_view subject) {
  { const_machine.ready_count(subject) } -> std::same_as<uint64_t>;
};

// A machine with leases that client heartbeats renew; see AnyMachine::expiry_decision().
template <class M>
concept HasLeases = requires(const M& const_machine, const typename M::Query& query,
                             const HeartbeatView& heartbeats, Stamp now, std::string_view subject,
                             std::vector<std::string>& subjects) {
  { const_machine.expiry_decision(now, heartbeats) } -> std::same_as<ExpiryDecision>;
  { const_machine.append_renewed_leases(query, subjects) } -> std::same_as<void>;
  { const_machine.has_lease(subject) } -> std::same_as<bool>;
};

// A machine with a fast path for its most frequent command. For any other command, or an invalid
// one, try_fast_apply() must do nothing and return false; the normal path then handles it.
// is_fast_command() is true if the bytes are a valid command of that kind.
template <class M>
concept HasFastPath = requires(M machine, std::string_view command, const ApplyContext& context,
                               std::string* answer) {
  { machine.try_fast_apply(command, context, answer) } -> std::same_as<bool>;
  { M::is_fast_command(command) } -> std::same_as<bool>;
};

// A machine with commands that may run for long, or that only the leader executes, such as scripts;
// see AnyMachine::speculate().
template <class M>
concept SupportsSpeculation = requires(M machine, std::string_view command,
                                       const ApplyContext& context, SpeculationResult& result) {
  { M::execution_mode_of(command) } -> std::same_as<ExecutionMode>;
  machine.begin_speculation();
  machine.speculate(command, context, result);
  machine.end_speculation(context.yielder);
};

// A machine that can load a command's data into the CPU cache in advance; see
// AnyMachine::prefetch().
template <class M>
concept SupportsPrefetch =
    requires(const M& const_machine, std::string_view command, uint64_t hint, int step) {
      { const_machine.prefetch_self(step) } -> std::same_as<void>;
      { const_machine.prefetch(command) } -> std::same_as<uint64_t>;
      { const_machine.prefetch_more(hint) } -> std::same_as<void>;
    };

// Writes the status that begins every encoded answer.
void encode_status(const Status& status, std::string& out);
// Reads the status and advances the reader past it. Returns kCorrupted if the bytes are not an
// answer.
[[nodiscard]] Status decode_status(Reader& reader);

// Writes the status of a successful answer. Such an answer may still contain errors, for example
// those of single operations in a batch. `error_messages` holds the messages of those errors. They
// are stored separately, so that without_error_messages() can strip them.
void encode_ok(std::string_view error_messages, std::string& out);
// Returns the error messages inside a successful answer, such as those of failed operations in a
// batch (see encode_ok()). The result is empty if there are none or they were stripped.
[[nodiscard]] std::string_view error_messages_of(std::string_view answer);
// Strips the error messages from an answer before it is stored for retries. Their wording may
// differ between releases, so they must not become part of the replicated state. The result points
// into `answer` or into the buffer `storage`.
[[nodiscard]] std::string_view without_error_messages(std::string_view answer,
                                                      std::string& storage);
// Returns the status code of an encoded answer.
[[nodiscard]] Code code_of(std::string_view answer);

// Encodes a query that asks how many blocked clients could continue now
// (AnyMachine::ready_count()). Each subject names an object that clients wait for, such as a queue.
// All services support this query.
//
//   query  = 0xff, subjects: count varint, bytes each
//   answer = status, count varint each, in the same order
[[nodiscard]] std::string encode_ready_query(const std::vector<std::string>& subjects);
// If `query` was made by encode_ready_query(), appends its answer and returns true. Otherwise
// returns false.
[[nodiscard]] bool answer_ready_query(std::string_view query, const AnyMachine& machine,
                                      std::string& answer);
// Decodes the answer to a query from encode_ready_query(). `subject_count` is the number of objects
// in that query. Returns one count per object, or an empty vector if the answer is an error or
// malformed.
[[nodiscard]] std::vector<uint64_t> decode_ready_answer(std::string_view answer,
                                                        size_t subject_count);

template <Machine M>
class MachineAdapter final : public AnyMachine {
 public:
  template <class... Args>
  explicit MachineAdapter(Args&&... args) : machine_(std::forward<Args>(args)...) {}

  bool apply(std::string_view command, const ApplyContext& context, std::string* answer) override {
    if constexpr (HasFastPath<M>) {
      if (machine_.try_fast_apply(command, context, answer)) {
        return true;
      }
    }
    const Result<typename M::Command> decoded = M::decode_command(command);
    if (!decoded.ok() && decoded.status().code() == Code::kCorrupted) {
      return false;
    }
    const auto response =
        decoded.ok() ? machine_.apply(*decoded, context) : typename M::Answer(decoded.status());
    if (answer != nullptr) {
      M::encode_answer(response, *answer);
    }
    return true;
  }
  [[nodiscard]] Status check_decodes(std::string_view command) const override {
    if constexpr (HasFastPath<M>) {
      if (M::is_fast_command(command)) {
        return Status::success();
      }
    }
    const Result<typename M::Command> decoded = M::decode_command(command);
    if (!decoded.ok() && decoded.status().code() == Code::kCorrupted) {
      return decoded.status();
    }
    return Status::success();
  }
  [[nodiscard]] ExecutionMode execution_mode_of(std::string_view command) const override {
    if constexpr (HasColdRecords<M>) {
      if (machine_.table().has_spilled()) {  // any command may have to wait for the disk
        return std::max(M::execution_mode_of(command), ExecutionMode::kLong);
      }
    }
    if constexpr (SupportsSpeculation<M>) {
      return M::execution_mode_of(command);
    }
    return requires { M::kMayYield; } ? ExecutionMode::kLong : ExecutionMode::kShort;
  }
  void begin_speculation() override {
    if constexpr (SupportsSpeculation<M>) {
      machine_.begin_speculation();
    }
  }
  void speculate(std::string_view command, const ApplyContext& context,
                 SpeculationResult& result) override {
    if constexpr (SupportsSpeculation<M>) {
      machine_.speculate(command, context, result);
    }
  }
  void end_speculation(Yielder* yielder) override {
    if constexpr (SupportsSpeculation<M>) {
      machine_.end_speculation(yielder);
    }
  }
  void prefetch_self(int step) const override {
    if constexpr (SupportsPrefetch<M>) {
      machine_.prefetch_self(step);
    }
  }
  [[nodiscard]] uint64_t prefetch(std::string_view command) const override {
    if constexpr (SupportsPrefetch<M>) {
      return machine_.prefetch(command);
    }
    return 0;
  }
  void prefetch_more(uint64_t hint) const override {
    if constexpr (SupportsPrefetch<M>) {
      machine_.prefetch_more(hint);
    }
  }
  void query(std::string_view query, Stamp now, std::string& answer) const override {
    const Result<typename M::Query> decoded = M::decode_query(query);
    M::encode_answer(
        decoded.ok() ? machine_.query(*decoded, now) : typename M::Answer(decoded.status()),
        answer);
  }
  [[nodiscard]] Stamp next_due() const override { return machine_.next_due(); }
  [[nodiscard]] std::string due_command(Stamp now) const override {
    return machine_.due_command(now);
  }
  [[nodiscard]] ExpiryDecision expiry_decision(Stamp now,
                                               const HeartbeatView& heartbeats) const override {
    ExpiryDecision decision;
    if constexpr (requires { machine_.expiry_decision(now, heartbeats); }) {
      decision = machine_.expiry_decision(now, heartbeats);
    } else {
      decision.command = machine_.due_command(now);
    }
    if constexpr (requires { M::level_of(std::string_view()); }) {
      decision.level =
          decision.command.empty() ? 0 : std::max(decision.level, M::level_of(decision.command));
    }
    return decision;
  }
  void append_renewed_leases(std::string_view query, std::vector<std::string>& out) const override {
    if constexpr (HasLeases<M>) {
      const Result<typename M::Query> decoded = M::decode_query(query);
      if (decoded.ok()) {
        machine_.append_renewed_leases(*decoded, out);
      }
    }
  }
  [[nodiscard]] bool has_lease(std::string_view subject) const override {
    if constexpr (HasLeases<M>) {
      return machine_.has_lease(subject);
    }
    return false;
  }
  [[nodiscard]] Stamp take_observed_expiry() const override {
    if constexpr (HidesExpiredKeys<M>) {
      return machine_.take_observed_expiry();
    }
    return {};
  }
  [[nodiscard]] uint64_t wake_count() const override {
    if constexpr (WakesClients<M>) {
      return machine_.wake_count();
    }
    return 0;
  }
  [[nodiscard]] ChangeTags* change_tags() override {
    if constexpr (requires { machine_.change_tags(); }) {
      return &machine_.change_tags();
    }
    return nullptr;
  }
  [[nodiscard]] uint64_t ready_count(std::string_view subject) const override {
    if constexpr (CountsReadyWaiters<M>) {
      return machine_.ready_count(subject);
    }
    return 0;
  }
  [[nodiscard]] uint64_t work() const override {
    if constexpr (requires { machine_.work(); }) {
      return machine_.work();
    }
    return 0;
  }
  [[nodiscard]] uint64_t steps() const override { return machine_.steps(); }
  [[nodiscard]] uint64_t epoch_of(uint64_t subject) const override {
    if constexpr (requires { machine_.epoch_of(subject); }) {
      return machine_.epoch_of(subject);
    }
    return 0;
  }
  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() override { return machine_.freeze(); }
  void restore_begin() override { machine_.restore_begin(); }
  [[nodiscard]] Status restore_piece(std::string_view piece) override {
    return machine_.restore_piece(piece);
  }
  [[nodiscard]] Status restore_end() override { return machine_.restore_end(); }
  [[nodiscard]] bool is_in_use() const override {
    if constexpr (requires { machine_.is_in_use(); }) {
      return machine_.is_in_use();
    }
    return false;
  }
  void import_from_backup(const AnyMachine& restored, bool only_users) override {
    if constexpr (requires { machine_.import_missing_from(machine_, only_users); }) {
      machine_.import_missing_from(static_cast<const MachineAdapter&>(restored).machine_,
                                   only_users);
    }
  }
  [[nodiscard]] uint64_t digest() const override { return machine_.digest(); }
  void check_invariants() const override { machine_.check_invariants(); }
  [[nodiscard]] size_t memory_bytes() const override { return machine_.memory_bytes(); }
  [[nodiscard]] bool try_query(std::string_view bytes, Stamp now, std::string& answer,
                               ColdReadProgress& progress) const override {
    if constexpr (HasColdRecords<M>) {
      if (machine_.table().has_spilled()) {
        return machine_.try_cold_query(bytes, now, progress, [&] { query(bytes, now, answer); });
      }
    }
    return AnyMachine::try_query(bytes, now, answer, progress);
  }
  [[nodiscard]] uint64_t spilled_bytes() const override {
    if constexpr (requires { machine_.spilled_bytes(); }) {
      return machine_.spilled_bytes();
    }
    return 0;
  }
  [[nodiscard]] bool wants_compaction() const override {
    if constexpr (SupportsCompaction<M>) {
      return machine_.wants_compaction();
    }
    return false;
  }
  void compact() override {
    if constexpr (SupportsCompaction<M>) {
      machine_.compact();
    }
  }

  [[nodiscard]] const M& machine() const { return machine_; }

 private:
  M machine_;
};

template <Machine M, class... Args>
[[nodiscard]] std::unique_ptr<AnyMachine> make_machine_adapter(Args&&... args) {
  return std::make_unique<MachineAdapter<M>>(std::forward<Args>(args)...);
}

// Returns the concrete machine inside `any_machine`, so that a caller can read it directly without
// encoding a query. Returns null if `any_machine` is null or wraps another type.
template <Machine M>
[[nodiscard]] const M* machine_cast(const AnyMachine* any_machine) {
  if (any_machine == nullptr || typeid(*any_machine) != typeid(MachineAdapter<M>)) {
    return nullptr;
  }
  return &static_cast<const MachineAdapter<M>*>(any_machine)->machine();
}

// The set of services that a node runs. All copies of a Registry share one list, so it must be
// complete before the first group is created.
class Registry {
 public:
  using Factory = std::function<std::unique_ptr<AnyMachine>()>;

  // `level` is the newest data format version that the registered machines support.
  explicit Registry(uint8_t level = kFormatLevel);
  [[nodiscard]] uint8_t level() const { return level_; }

  // Registers a service. REQUIRES: `id` is not kNode and is not registered yet.
  void add(ServiceId id, Factory factory);
  [[nodiscard]] bool has(ServiceId id) const;
  // Creates an empty state machine for the service. REQUIRES: has(id).
  [[nodiscard]] std::unique_ptr<AnyMachine> make(ServiceId id) const;
  // A machine that is always empty, for reads of services without any data. REQUIRES: has(id).
  [[nodiscard]] const AnyMachine& empty_machine(ServiceId id) const;

 private:
  struct ServiceEntry {
    Factory factory;
    std::unique_ptr<const AnyMachine> empty_machine;
  };
  using ServiceEntries = std::array<ServiceEntry, kServicesMax>;

  uint8_t level_;
  std::shared_ptr<ServiceEntries> services_;
};

}  // namespace quorate::state
