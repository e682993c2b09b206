// SPDX-License-Identifier: Apache-2.0
// Command: a row of the table of commands. Parsing, COMMAND, COMMAND DOCS and the guide are all
// generated from it.
//
// Most commands are a few operations on keys and a function that writes their answers. Such a row
// builds operations of a kv transaction and names that function; it neither sends nor waits. So the
// same row works alone, in a pipeline and in a MULTI, and is atomic in each of them:
//
//   GETEX k PERSIST   build:  { Get k, Touch k for ever }      tell:  answer 0 as a bulk string
//
// All other commands run at once (run), or use the cluster themselves (start).
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "base/time.h"
#include "edge/resp/connection.h"
#include "edge/resp/parser.h"
#include "redis/wire/reply.h"
#include "edge/resp/session.h"
#include "service/kv/answers.h"
#include "service/kv/commands.h"

namespace quorate::edge::resp {

class Client;

using Ops = std::vector<service::kv::Txn::Op>;

// The input of a function that writes an answer. It is small, because the callback of each command
// in flight contains it.
struct Form;
struct Told {
  const Form& form;
  std::span<const service::kv::OpAnswer> answers;  // one per operation that was built
  Stamp now;
  Duration staleness = {};  // of what was read
};
struct Form {
  using Tell = void (*)(const Told& told, Reply& reply);
  Tell tell = nullptr;
  int64_t first = 0;  // whatever the builder left for the teller
  int64_t second = 0;
};

struct Task {
  Ops& ops;             // empty at first; views of the arguments
  uint64_t chance = 0;  // differs from task to task
  Form form = {};
};

// Returns the text of an error, or nothing.
using Build = std::string (*)(Arguments arguments, Task& task);
using Run = void (*)(Client& client, Arguments arguments, Reply& reply);
using Start = void (*)(Client& client, Arguments arguments, Ticket ticket);
// Like Start, but runs in parallel with similar commands: it begins when Client::begin_read() or
// begin_write() allows it.
using Flow = Session::Taken (*)(Client& client, Arguments arguments);

// The flags, with their names in COMMAND.
enum Flag : uint32_t {
  kWrite = 1u << 0,
  kReadOnly = 1u << 1,
  kDenyOom = 1u << 2,
  kFast = 1u << 3,
  kAdmin = 1u << 4,
  kNoAuth = 1u << 5,
  kLoading = 1u << 6,
  kStale = 1u << 7,
  kNoScript = 1u << 8,
  kNoMulti = 1u << 9,  // not allowed inside a MULTI
  kAllowBusy = 1u << 10,
  kOwnInMulti = 1u << 11,     // done at once also inside a MULTI: EXEC, DISCARD, WATCH, QUIT, RESET
  kPrefix = 1u << 12,         // stands before another command: ONCE, FENCE, READ
  kSpread = 1u << 13,         // its keys may live in several groups
  kWhileWatching = 1u << 14,  // over RESP2, beside a watch
  kOnceToo = 1u << 15,        // ONCE may stand before it, although it writes no keys
  kFencedToo = 1u << 16,      // likewise FENCE
  kBehindMulti = 1u << 17,    // looks at the whole cluster, behind the writes of a MULTI
  kMovableKeys = 1u << 18,    // their number is its second argument, and they stand behind it
  kInternalMask =
      kOwnInMulti | kPrefix | kSpread | kWhileWatching | kOnceToo | kFencedToo | kBehindMulti,
};

// Combinations that many commands use.
constexpr uint32_t kStore = kWrite | kDenyOom;
constexpr uint32_t kStoreFast = kStore | kFast;
constexpr uint32_t kLookFast = kReadOnly | kFast;
constexpr uint32_t kAnyTime = kLoading | kStale | kNoScript;

// The function of a command, which is one of four kinds, or its subcommands. A prefix such as ONCE
// has none: the client itself does it.
struct Row;
struct Action {
  constexpr Action() = default;
  constexpr Action(Build function) : build(function) {}  // NOLINT: a row just names its function
  constexpr Action(Run function) : run(function) {}      // NOLINT
  constexpr Action(Start function) : start(function) {}  // NOLINT
  constexpr Action(Flow function) : flow(function) {}    // NOLINT
  template <size_t kCount>
  constexpr Action(const Row (&rows)[kCount]) : subcommands(rows) {}  // NOLINT
  // COMMAND, which also runs without a subcommand.
  template <size_t kCount>
  constexpr Action(Run function, const Row (&rows)[kCount]) : run(function), subcommands(rows) {}

  Build build = nullptr;
  Run run = nullptr;
  Start start = nullptr;
  Flow flow = nullptr;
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

// One of several commands that run together: its operations are in their common list.
struct Part {
  const Row* row = nullptr;
  Arguments arguments = {};
  Form form = {};
  size_t begin = 0;
  size_t count = 0;
  std::string error = {};  // it cannot be done, and says so at its place
};
// `chance` is the one of Task. The operations are those of the default keyspace: see place_in().
[[nodiscard]] Part build_part(const Row& row, Arguments arguments, uint64_t chance, Ops& all);
// Before: its row has operations, or it has an error.
void tell_part(const Part& part, std::span<const service::kv::OpAnswer> answers, Stamp now,
               Reply& reply);

// MULTI, EXEC and related commands; the other families are in service/kv/edge/resp/families.h.
[[nodiscard]] std::span<const Row> transaction_rows();

// ---- texts and words that several families need -------------------------------------------------
inline constexpr char kSyntaxError[] = "ERR syntax error";
inline constexpr char kNotAFloat[] = "ERR value is not a valid float";
inline constexpr char kNotAnInteger[] = "ERR value is not an integer or out of range";
inline constexpr char kWrongType[] =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
inline constexpr char kTransactionsBusy[] =
    "BUSY too many unfinished transactions wait at this node; try again later";
inline constexpr char kCrossSlot[] = "CROSSSLOT Keys in request don't hash to the same slot";

// True for "inf" and similar words, which Redis reads as a number and refuses with another error.
[[nodiscard]] bool is_infinite(std::string_view argument);
// Writes a refusal or an environment error. If Redis has no text for it, that of the code table is
// used.
void tell_failure(const Status& status, Reply& reply);
// Writes the refusal of a whole transaction. Its conditions are no numbers, and a refusal by a
// fence has a code of its own.
void tell_refusal(const Status& status, Reply& reply);

}  // namespace quorate::edge::resp
