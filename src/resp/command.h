// SPDX-License-Identifier: Apache-2.0
// Command: a row of the table of commands. Parsing, COMMAND, COMMAND DOCS and the guide are all
// generated from it.
//
// Redis's commands on keys run in the machine (redis/command.h), and the table makes their rows.
// Every other row has one function, of one of the kinds below: Run, Start, Pipelined or Prefix.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "base/time.h"
#include "kv/answers.h"
#include "kv/commands.h"
#include "redis/call.h"
#include "redis/wire/reply.h"
#include "resp/protocol/connection.h"
#include "resp/protocol/parser.h"
#include "resp/protocol/session.h"

namespace quorate::resp {

class Client;

// Replies at once, when all earlier commands have ended.
using Run = void (*)(Client& client, Arguments arguments, Reply& reply);
// Like Run, but replies later with the ticket. The next command waits until then.
using Start = void (*)(Client& client, Arguments arguments, Ticket ticket);
// Like Start, but runs in parallel with similar commands: it begins when Client::begin_read() or
// begin_write() allows it.
using Pipelined = Session::Taken (*)(Client& client, Arguments arguments);
// ONCE, FENCE and READ: sets an option, and runs the command that follows in the arguments.
using Prefix = Session::Taken (Client::*)(Arguments arguments);

using enum redis::Flag;
using redis::kReadFast;
using redis::kStore;
using redis::kStoreFast;
// The flags that only a connection knows.
constexpr uint32_t kOwnInMulti = kFirstFrontendFlag;  // done at once in a MULTI: EXEC, WATCH, QUIT
constexpr uint32_t kWhileWatching = kFirstFrontendFlag << 1;  // over RESP2, beside a watch
constexpr uint32_t kOnceToo = kFirstFrontendFlag << 2;    // ONCE may stand before it, without keys
constexpr uint32_t kFencedToo = kFirstFrontendFlag << 3;  // likewise FENCE
// It looks at the whole cluster, behind the writes of a MULTI.
constexpr uint32_t kBehindMulti = kFirstFrontendFlag << 4;
constexpr uint32_t kAnyTime = kLoading | kStale | kNoScript;

// The function of a command, or its subcommands.
struct Row;
struct Action {
  constexpr Action() = default;
  constexpr Action(Run function) : run(function) {}      // NOLINT: a row just names its function
  constexpr Action(Start function) : start(function) {}  // NOLINT
  constexpr Action(Pipelined function) : pipelined(function) {}  // NOLINT
  constexpr Action(Prefix function) : prefix(function) {}        // NOLINT
  template <size_t kCount>
  constexpr Action(const Row (&rows)[kCount]) : subcommands(rows) {}  // NOLINT
  // COMMAND, which also runs without a subcommand.
  template <size_t kCount>
  constexpr Action(Run function, const Row (&rows)[kCount]) : run(function), subcommands(rows) {}

  [[nodiscard]] bool is_none() const {
    return run == nullptr && start == nullptr && pipelined == nullptr && prefix == nullptr;
  }

  Run run = nullptr;
  Start start = nullptr;
  Pipelined pipelined = nullptr;
  Prefix prefix = nullptr;
  std::span<const Row> subcommands = {};
};

struct VerbCommand;

struct Row {
  std::string_view name;  // lower case
  int arity;              // with the name; negative: at least so many
  uint32_t flags;
  int first_key;  // position of the first key, 0: none
  int last_key;   // negative: counted from the end
  int key_step;
  std::string_view group;  // "string", as COMMAND DOCS has it
  std::string_view since;  // the version of Redis that brought it
  std::string_view summary;
  Action action = {};
  const VerbCommand* verb = nullptr;  // of a row that verb_rows() has made
};

// The row of a command of the machine. It has no action.
[[nodiscard]] Row row_from(const redis::Command& command);

// MULTI, EXEC and related commands; the other families are in resp/families.h.
[[nodiscard]] std::span<const Row> transaction_rows();

// ---- texts and words that several families need -------------------------------------------------
using redis::error_text;
using redis::kCrossSlot;
using redis::kNotAnInteger;
using redis::kSyntaxError;
using redis::kWrongType;
inline constexpr char kTransactionsBusy[] =
    "BUSY too many unfinished transactions wait at this node; try again later";

// Writes a refusal or an environment error. If Redis has no text for it, that of the code table is
// used.
void write_failure(const Status& status, Reply& reply);
// Writes the refusal of a whole transaction. Its conditions are no numbers, and a refusal by a
// fence has a code of its own.
void write_refusal(const Status& status, Reply& reply);

}  // namespace quorate::resp
