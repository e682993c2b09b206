// SPDX-License-Identifier: Apache-2.0
// CommandSpec: one command of the command table. It says how the command is parsed, routed and
// ordered, and provides the data for COMMAND and COMMAND DOCS.
//
// Redis's data commands run in the state machine, and spec_from() derives their rows from
// redis/command.h. Every other row names a handler function, and the handler's signature determines
// the row's ExecutionKind.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "base/time.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"
#include "redis/call.h"
#include "redis/wire/reply.h"
#include "resp/protocol/connection.h"
#include "resp/protocol/parser.h"
#include "resp/protocol/session.h"

namespace quorate::resp {

class Client;

// ExecutionKind says where a command runs, and how it is ordered relative to the connection's other
// commands. Client::dispatch() has one case for each value.
enum class ExecutionKind : uint8_t {
  kContainer,  // only its subcommands can run

  // For the next four values, a handler function in this folder runs the command.
  kPrefix,      // sets an option for the command in its arguments: ONCE, FENCE, READ
  kImmediate,   // waits for all earlier commands, and replies at once
  kExclusive,   // waits for all earlier commands and replies later; later commands wait for it
  kConcurrent,  // replies later; may overlap with others of its kind, such as reads

  // For the remaining values, the state machine of a group runs the command.
  kLocalRead,   // on the local replica if possible, otherwise like kPipeline
  kPipeline,    // batched with the client's other commands for the same group
  kBlocking,    // alone, as a BlockedPop: BLPOP, XREAD
  kEveryGroup,  // alone, in each group of the keyspace: SCRIPT LOAD
  kStopScript,  // alone, as a query that does not wait for a running script
};

// The handler of a kImmediate command.
using ImmediateHandler = void (*)(Client& client, Arguments arguments, ReplyWriter& reply);
// The handler of a kExclusive command. `ticket` is the slot that is reserved for its reply, and the
// handler must eventually pass it to Connection::finish().
using ExclusiveHandler = void (*)(Client& client, Arguments arguments, ReplyTicket ticket);
// The handler of a kConcurrent command. It reserves the slot for its reply with
// Client::begin_read() or begin_write(). If those return nothing, it must return kDeferred, and is
// called again later.
using ConcurrentHandler = Session::AcceptResult (*)(Client& client, Arguments arguments);
// Returns true if a kImmediate or kExclusive command need not wait for the data commands in flight,
// because it neither depends on their results nor changes how they run.
using OverlapCondition = bool (*)(Client& client, Arguments arguments);
[[nodiscard]] inline bool always_overlaps(Client&, Arguments) { return true; }

using enum redis::CommandFlag;
using redis::kReadFast;
using redis::kWriteDenyOom;
using redis::kWriteDenyOomFast;
// Flags for CommandSpec::flags in addition to those of redis::CommandFlag. The state machine does
// not know them.
constexpr uint32_t kNotQueued = kFirstFrontendFlag;          // runs at once inside a MULTI
constexpr uint32_t kCommitsMulti = kFirstFrontendFlag << 1;  // EXEC
// Marks a read that the connection handles itself, such as INFO. Inside a MULTI, it runs after the
// data commands have been committed.
constexpr uint32_t kAfterCommit = kFirstFrontendFlag << 2;
constexpr uint32_t kAllowedInPushMode = kFirstFrontendFlag << 3;  // allowed for a RESP2 subscriber
// The command accepts the prefix ONCE (an idempotency key), although it is not a data command.
constexpr uint32_t kAcceptsOnce = kFirstFrontendFlag << 4;
// The command accepts the prefix FENCE (a fencing token), although it does not write keys.
constexpr uint32_t kAcceptsFence = kFirstFrontendFlag << 5;
constexpr uint32_t kNoInline = kFirstFrontendFlag << 6;       // must arrive as a RESP array
constexpr uint32_t kManyArguments = kFirstFrontendFlag << 7;  // exempt from kHandlerArgumentsMax
static_assert(kManyArguments != 0, "the flags must fit into 32 bits");
constexpr uint32_t kLoadingStaleNoScript = kLoading | kStale | kNoScript;

// The maximum number of arguments for blocking commands and for commands with a handler. Both kinds
// process their arguments on the event loop without yielding. The limit is enough for a command
// with limits::kBatchItemsMax items of three arguments each.
inline constexpr size_t kHandlerArgumentsMax = 32 * 1024;

struct CommandSpec;

// DispatchSpec says how a command is run: its ExecutionKind, and its handler or subcommands. The
// constructors are implicit, so that a table row only needs to name the handler.
struct DispatchSpec {
  constexpr DispatchSpec() = default;
  constexpr explicit DispatchSpec(ExecutionKind kind, ConcurrentHandler handler = nullptr)
      : execution_kind(kind), run_concurrent(handler) {}
  constexpr DispatchSpec(ImmediateHandler handler)
      : execution_kind(ExecutionKind::kImmediate), run(handler) {}  // NOLINT
  constexpr DispatchSpec(ExclusiveHandler handler)
      : execution_kind(ExecutionKind::kExclusive), start(handler) {}  // NOLINT
  // This constructor is for a command that may wait, except inside a MULTI.
  constexpr DispatchSpec(ExclusiveHandler handler, ImmediateHandler in_transaction)
      : execution_kind(ExecutionKind::kExclusive), run(in_transaction), start(handler) {}
  constexpr DispatchSpec(ConcurrentHandler handler)
      : DispatchSpec(ExecutionKind::kConcurrent, handler) {}  // NOLINT
  template <size_t kCount>
  constexpr DispatchSpec(const CommandSpec (&subcommand_specs)[kCount])
      : subcommands(subcommand_specs) {}  // NOLINT
  // This constructor is for a command that has subcommands but also runs without one.
  template <size_t kCount>
  constexpr DispatchSpec(ImmediateHandler handler, const CommandSpec (&subcommand_specs)[kCount])
      : execution_kind(ExecutionKind::kImmediate), run(handler), subcommands(subcommand_specs) {}

  [[nodiscard]] constexpr DispatchSpec overlapping_if(OverlapCondition condition) const {
    DispatchSpec spec = *this;
    spec.may_overlap = condition;
    return spec;
  }
  [[nodiscard]] bool runs_in_state_machine() const {
    return execution_kind >= ExecutionKind::kLocalRead;
  }

  ExecutionKind execution_kind = ExecutionKind::kContainer;
  ImmediateHandler run = nullptr;
  ExclusiveHandler start = nullptr;
  ConcurrentHandler run_concurrent = nullptr;
  OverlapCondition may_overlap = nullptr;
  std::span<const CommandSpec> subcommands = {};
};

struct VerbCommand;

struct CommandSpec {
  std::string_view name;  // lower case
  int arity;              // including the name; -n means at least n
  uint32_t flags;
  int first_key;  // position of the first key, or 0 if there is none
  int last_key;   // a negative position counts from the end
  int key_step;
  std::string_view group;  // for COMMAND DOCS, such as "string"
  std::string_view since;  // the version of Redis that introduced the command
  std::string_view summary;
  DispatchSpec action = {};
  const VerbCommand* verb = nullptr;  // set if verb_specs() has generated this row
};

// Builds the command table entry for a data command, which the state machine executes.
[[nodiscard]] CommandSpec spec_from(const redis::Command& command);

// ---- errors -------------------------------------------------------------------------------------
using redis::error_text;
using redis::kCrossSlot;
using redis::kNotAnInteger;
using redis::kSyntaxError;
using redis::kWrongType;

// Writes the error reply for a standard Redis command. The reply normally begins with the error
// code of `status`. A failed increment (kPreconditionFailed without a Reason) begins with ERR, as
// in Redis.
void write_redis_error(const Status& status, ReplyWriter& reply);
// Writes the error reply for a transaction or a Quorate-specific command. The reply begins with the
// error code of `status`.
void write_status_error(const Status& status, ReplyWriter& reply);

}  // namespace quorate::resp
