// SPDX-License-Identifier: Apache-2.0
// Call: the context of one running command: its arguments, its reply, and access to the keys.
//
// A command's function reads its arguments, changes keys and writes one reply, in any order. If it
// or one of its callees calls fail(), all its changes are undone and the error replaces its partial
// reply. So a command needs no cleanup code of its own. This is implemented with exceptions, which
// never leave execute().
//
// Commands must be deterministic: now() is their only clock, and random() their only randomness.
//
// A WorkBudget limits the work and memory of a command; exceeding it fails with TOOLARGE. Accesses
// to keys and collections are charged to the budget automatically. In addition, a command must call
// maybe_yield() during a long computation, and charge_memory() when it collects data. These charges
// decide whether a write succeeds, so they must be the same on all replicas. They must not depend
// on container capacities, on sizeof, or on the standard library's sort algorithm.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/hash.h"
#include "base/text.h"
#include "redis/command.h"
#include "redis/store.h"
#include "redis/wire/reply.h"

namespace quorate::state {
class Yielder;
}  // namespace quorate::state

namespace quorate::redis {

class Interpreter;
class ScanCursors;

inline constexpr char kSyntaxError[] = "ERR syntax error";
inline constexpr char kNotAFloat[] = "ERR value is not a valid float";
inline constexpr char kNotAnInteger[] = "ERR value is not an integer or out of range";
inline constexpr char kNotPositive[] = "ERR value is out of range, must be positive";
inline constexpr char kNoSuchKey[] = "ERR no such key";
inline constexpr char kPatternTooLong[] = "TOOLARGE the pattern is too long";
inline constexpr char kWrongType[] =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
inline constexpr char kCrossSlot[] = "CROSSSLOT Keys in request don't hash to the same slot";
inline constexpr char kClockSkewed[] =
    "ERR absolute expiry times are refused until the cluster's time has caught up with a jump of "
    "the system clocks; use a relative TTL";

// The client's permissions, and the hash slots that this group serves. The node that received the
// request has already checked the top-level command. These fields are for nested commands, such as
// those that a script calls, whose keys are not known in advance.
struct ClientAccess {
  struct Grant {
    std::string_view prefix = {};
    uint8_t rights = 0;
    static void fields(auto& self, auto& io) {
      io("prefix", self.prefix);
      io("rights", self.rights);
    }
    bool operator==(const Grant&) const = default;
  };
  std::string_view user = {};
  bool is_restricted_to_grants = false;  // if false, `grants` is ignored and everything is allowed
  std::vector<Grant> grants = {};
  uint32_t first_slot = 0;
  uint32_t end_slot = kSlots;
  // The command categories that the user must not run, as bits such as rights::kDangerous
  // (base/caller.h). Only set if `user` is set.
  uint8_t denied_categories = 0;

  [[nodiscard]] bool denies(const Command& command) const {
    return (command.flags & kDangerous) != 0 && (denied_categories & rights::kDangerous) != 0;
  }
  // True if the client has all of `rights` for the key `name`. An empty name asks whether the
  // client has these rights for every key of the keyspace.
  [[nodiscard]] bool has_rights(uint8_t rights, std::string_view name) const;
  [[nodiscard]] bool has_all_slots() const { return first_slot == 0 && end_slot == kSlots; }
  static void fields(auto& self, auto& io) {
    io("user", self.user);
    io("is_limited", self.is_restricted_to_grants);
    io("grants", self.grants);
    io("first_slot", self.first_slot);
    io("end_slot", self.end_slot);
    if (!self.user.empty()) {
      io("denied", self.denied_categories);
    }
  }
  bool operator==(const ClientAccess&) const = default;
};

// The result of a blocking command that found no data and must wait.
struct BlockedResult {
  int64_t timeout_millis = 0;                   // 0: no timeout
  std::vector<std::string> retry_command = {};  // the command to retry; empty: the same command
  // If not 0, the command must be retried after this time even if none of its keys has changed.
  uint64_t retry_millis = 0;
};

// The cost of looking up a key or a collection element, in steps of the command's WorkBudget. In a
// large table, such a lookup is a CPU cache miss.
inline constexpr uint64_t kLookupSteps = 4;

// The limits of one command, one transaction or one script.
struct WorkBudget {
  // The limit on work. A step is about 100 ns of CPU time; Call::maybe_yield() charges the steps.
  uint64_t steps = 56'000'000;
  // The limit on memory. It covers the old records that are saved for a rollback, the growth of the
  // state, and temporary data.
  uint64_t memory_bytes = 448 * 1024 * 1024;
};

// The context of the commands of one pipeline, transaction or script.
struct BatchContext {
  const StoreView& view;
  Store* store = nullptr;  // the same object as `view`; null in a read
  const ClientAccess& access;
  Stamp now = {};
  DbIndex db = 0;
  // The format level (the version of the command set) to run at. During a rolling upgrade, replicas
  // with an older release execute the same commands, so all must behave exactly as at this level.
  uint8_t level = kLevel1.number();
  uint64_t seed = 0;                  // for random() in read-only commands
  state::Yielder* yielder = nullptr;  // may be null
  uint64_t steps_max = UINT64_MAX;
  uint64_t memory_bytes_max = UINT64_MAX;
  bool may_block = false;  // false in transactions and scripts
  // If true, a plain read whose reply is over the limit ends with kLargeReply instead of an error.
  bool defers_large_reply = false;
  // True if the group's time (`now`) is far from the system clocks. Absolute expiry times, as in
  // EXPIREAT, would then take effect at the wrong moment, and are refused. The client's node
  // decides this, and the log carries its decision to all replicas.
  bool is_clock_skewed = false;
  // These three are only set during speculative execution, in which the leader runs a script and
  // then undoes it. Each write command of the script that changes something is appended to
  // `effects`. The log stores these commands instead of the script, so followers never run Lua.
  Interpreter* interpreter = nullptr;
  std::string* effects = nullptr;
  ScanCursors* script_cursors = nullptr;  // in the leader's memory, so only for nested commands

  bool is_nested = false;  // true while Call::run_nested() runs a command of a script
  std::optional<BlockedResult> blocked = {};
  // Holds the error if a command has hit a limit that Redis does not have, such as a quota. Redis
  // applications do not expect such an error in the middle of a script or transaction, so the whole
  // script or transaction is undone. The owner of the session must reset this field before it runs
  // the next script or transaction.
  Status limit_error = {};
  uint64_t steps = 0;
  // The interpreter's own work, which is limited by time, not by the budget.
  uint64_t lua_steps = 0;
  uint64_t write_memory_bytes = 0;  // the store's WriteCost::memory_bytes at the last charge
  uint64_t temporary_bytes = 0;     // allocated by the running commands
  DbIndex effects_db = 0;           // the database that is selected at the end of `effects`
  LookupCounters lookups = {};
  // The names of the destructive commands, such as FLUSHALL, that scripts have called, without
  // duplicates. The audit log records them.
  std::vector<std::string_view> destructive_commands = {};
  std::vector<ScriptCallCount> script_calls = {};
  std::string header_buffer = {};  // reused by each Collection::save()
};

enum class Outcome : uint8_t {
  kDone,     // the command succeeded or replied with an error
  kStopped,  // stopped by its Yielder: nothing changed, and the reply is an error

  // kNeedsWrite and kNeedsSlowPath only occur if a command was attempted as a read
  // (BatchContext::store is null). No reply was written, and the caller must run the command again
  // as a write.
  kNeedsWrite,  // it needs to change the state
  // It needs more than BatchContext::steps_max, or an interpreter. Or it has waited for the disk
  // too often (Table::BlockingReadLimit), in which case it may also be repeated as a read.
  kNeedsSlowPath,

  // No reply was written, and the caller must run the read again with a higher limit for its reply.
  // See BatchContext::defers_large_reply.
  kLargeReply,
};
// Runs a command, and appends its reply.
[[nodiscard]] Outcome execute(BatchContext& context, Arguments arguments, ReplyWriter& reply);
// The same, if the caller already has the result of find_command() for these arguments.
[[nodiscard]] Outcome execute(BatchContext& context, const Command& command, Arguments arguments,
                              ReplyWriter& reply);
// Writes the reply of a HELP subcommand.
void write_help_reply(Call& call, std::string_view name, std::span<const Command> subcommands);
// Returns the error text if the key name is invalid, otherwise an empty string.
[[nodiscard]] std::string_view key_error(std::string_view key);
// Formats a status as the text of a Redis error: "CODE message". If the status has a reason for
// which Redis has no error code, the name of the reason is appended in square brackets.
[[nodiscard]] std::string error_text(const Status& status);
// The inverse of error_text(). An unknown code becomes kInvalidArgument.
[[nodiscard]] Status parse_error(std::string_view text);

// The classes of keyspace notifications, by their letters in notify-keyspace-events.
enum class KeyspaceEventClass : char {
  kGeneric = 'g',
  kString = '$',
  kList = 'l',
  kSet = 's',
  kHash = 'h',
  kSortedSet = 'z',
  kStream = 't',
  kExpired = 'x',
  kEvicted = 'e',
  kNew = 'n',
};

class Call {
 public:
  Call(BatchContext& batch_context, const Command& spec, Arguments words, ReplyWriter& out)
      : context(batch_context), command(spec), arguments(words), reply(out) {}

  BatchContext& context;
  const Command& command;
  const Arguments arguments;
  ReplyWriter& reply;

  // ---- arguments --------------------------------------------------------------------------------
  [[nodiscard]] size_t size() const { return arguments.size(); }
  // Fails with a syntax error if there is no such argument.
  [[nodiscard]] std::string_view operator[](size_t at) const {
    require(at < size(), kSyntaxError);
    return arguments[at];
  }
  // True if the argument exists and equals this word, ignoring case.
  [[nodiscard]] bool is_keyword(size_t at, std::string_view lower_word) const {
    return at < size() && equals_ignore_case(arguments[at], lower_word);
  }
  [[nodiscard]] int64_t integer(size_t at, std::string_view error = kNotAnInteger) const;

  // ---- ending -----------------------------------------------------------------------------------
  [[noreturn]] static void fail(std::string_view error);
  static void require(bool condition, std::string_view error) {
    if (!condition) {
      fail(error);
    }
  }
  static void require_ok(const Status& status);
  static void require_string_size(uint64_t bytes);
  // Ends the command if its reply is over the limit, or would be with `bytes` more.
  void require_reply_within_limit(size_t bytes = 0) const;
  // Aborts this command with `outcome`. Call it when run_nested() returns an outcome other than
  // kDone for a nested command.
  [[noreturn]] static void abort_with(Outcome outcome);

  // ---- time, randomness and work ----------------------------------------------------------------
  [[nodiscard]] Stamp now() const { return context.now; }
  // Fails the command if the group's time is far from the system clocks. A command must call this
  // before it uses an absolute expiry time from its arguments.
  void require_accurate_clock() const { require(!context.is_clock_skewed, kClockSkewed); }
  // Returns the next random number. In a write, it depends only on the replicated state.
  [[nodiscard]] uint64_t random();
  // Charges `steps` to the command's budget. A step is about 100 ns, or 256 copied bytes. The call
  // may pause the command so that the event loop can serve other groups. It aborts the command if
  // the budget is used up, or if the command was told to stop.
  void maybe_yield(uint64_t steps = 1) {
    const uint64_t previous_steps = context.steps;
    context.steps += steps;
    if (previous_steps / kStepsPerYield != context.steps / kStepsPerYield) {
      yield_now();
    }
  }
  void maybe_yield_for_bytes(size_t bytes) { maybe_yield(1 + bytes / 256); }
  // Like maybe_yield(), but charges nothing. It is for work whose exact amount may differ between
  // replicas, such as the comparisons of a sort. The caller has charged an estimate in advance.
  void maybe_yield_prepaid(uint64_t steps);
  // Must be called after each cold record, which may have taken as long as thousands of steps. It
  // charges nothing, because other replicas may have the record in memory.
  void yield_after_cold_read();
  // Counts `bytes` of temporary data against the memory budget, until refund_memory() or the end of
  // the command. It allocates nothing itself, and fails the command if the budget is exceeded.
  void charge_memory(uint64_t bytes);
  void refund_memory(uint64_t bytes) { context.temporary_bytes -= bytes; }
  // Charges the budget for the work and memory that the store has used for changes since the last
  // call.
  void charge_changes();

  // ---- keys -------------------------------------------------------------------------------------
  // Returns the address of a key in the selected database. The functions below take either a key
  // name in that database, or a DbKey, which can refer to any database.
  [[nodiscard]] DbKey db_key(std::string_view key) const { return {context.db, key}; }
  // These functions look up a key. find(key, type) and find_string() include the value of a string,
  // and fail with WRONGTYPE if the key has another type. The other two functions may omit the
  // value, unless `with_value` is true.
  [[nodiscard]] KeyEntry find(std::string_view key) { return find(db_key(key)); }
  [[nodiscard]] KeyEntry find(DbKey key, bool with_value = false);
  [[nodiscard]] KeyEntry find(std::string_view key, Type type);
  [[nodiscard]] KeyEntry find_string(std::string_view key) { return find(key, Type::kString); }
  // Like find() and find_string(), for a command that reads only part of the value, and charges
  // that part itself.
  [[nodiscard]] KeyEntry peek(DbKey key, bool with_value);
  [[nodiscard]] KeyEntry peek_string(std::string_view key);
  // Charges for returning this many bytes of a string.
  void charge_read(size_t bytes);
  // Sets how many of the command's next key lookups are counted in keyspace_hits or
  // keyspace_misses. By default, a read command counts all its lookups, and a write command none.
  // To match Redis, a write should count the keys that it only reads, and no key should be counted
  // twice.
  void count_next_lookups(size_t count = SIZE_MAX) { lookups_to_count_ = count; }
  // Stores a string under the key, and replaces any existing value of any type. The string must not
  // be longer than limits::kValueBytesMax, or point into a stored value. An expiry time in the past
  // removes the key.
  void put_string(std::string_view key, std::string_view value, Stamp expires) {
    put(db_key(key), {.value = value, .expires = expires});
  }
  void put(DbKey db_key, const KeyEntry& key);
  // Changes parts of a string; see Store::patch().
  void patch_string(std::string_view key, StringPatches patches);
  // These return false if the key is not found.
  bool remove(std::string_view key) { return remove(db_key(key)); }
  bool remove(DbKey key);
  // Removes a collection that has lost its last element. Unlike remove(), this keeps the key's
  // unacknowledged pops.
  bool remove_emptied(DbKey key);
  bool expire(std::string_view key, Stamp expires);
  // move() and copy() both replace the target and keep the source's expiry time. REQUIRES: the
  // source exists and is not the target.
  void move(DbKey source, DbKey target);
  void copy(DbKey source, DbKey target);
  // Returns the store for writing. If the command is being attempted as a read, there is no store,
  // and this aborts the command with Outcome::kNeedsWrite so that the caller can run it as a write.
  [[nodiscard]] Store& store() const;

  // ---- other clients ----------------------------------------------------------------------------
  void notify(KeyspaceEventClass event, std::string_view name, std::string_view key) {
    notify(event, name, db_key(key));
  }
  void notify(KeyspaceEventClass event, std::string_view name, DbKey key);
  // Asks the client's node to retry the command whenever one of its keys changes. The command must
  // still write a reply, which the client gets on timeout or if blocking is not allowed.
  void block(BlockedResult blocked);
  // A blocking pop calls this with the command that would put the popped elements back, such as an
  // LPUSH. The group runs that command if the reply of the pop may not have reached the client.
  // `expires` is the key's expiry time before the pop.
  void add_unacked_pop(Arguments undo_command, Stamp expires);
  // See Store::drop_unacked_pops().
  void drop_unacked_pops(DbIndex db, std::optional<std::string_view> key);

  // Runs a nested command, such as one that a script calls, with the client's rights, and appends
  // its reply or error. Never throws. If the outcome is not kDone, the caller must pass it to
  // abort_with().
  [[nodiscard]] Outcome run_nested(Arguments words, ReplyWriter& out) noexcept;

 private:
  static constexpr uint64_t kStepsPerYield = 256;
  void yield_now();

  size_t lookups_to_count_ = (command.flags & kWrite) != 0 ? 0 : SIZE_MAX;
  uint64_t random_count_ = 0;
  uint64_t prepaid_steps_ = 0;  // since the last pause
};

}  // namespace quorate::redis
