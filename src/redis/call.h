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
// A command that exceeds its Budget fails with TOOLARGE. Operations on keys and rows charge their
// own work and memory. A function must call maybe_yield() during a long computation, and allocate()
// when it collects data. The charges decide whether a write succeeds, so they must be the same on
// all replicas: they must not depend on capacities, on sizeof, or on how the standard library
// sorts.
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

inline constexpr char kSyntaxError[] = "ERR syntax error";
inline constexpr char kNotAFloat[] = "ERR value is not a valid float";
inline constexpr char kNotAnInteger[] = "ERR value is not an integer or out of range";
inline constexpr char kNotPositive[] = "ERR value is out of range, must be positive";
inline constexpr char kNoSuchKey[] = "ERR no such key";
inline constexpr char kPatternTooLong[] = "TOOLARGE the pattern is too long";
inline constexpr char kWrongType[] =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
inline constexpr char kCrossSlot[] = "CROSSSLOT Keys in request don't hash to the same slot";

// The keys that a client may use in this group. The client's node has already checked its top-level
// commands. This is for nested commands, such as those that a script calls.
struct Access {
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
  bool is_limited = false;  // if false, `grants` is ignored and everything is allowed
  std::vector<Grant> grants = {};
  uint32_t first_slot = 0;
  uint32_t end_slot = kSlots;
  uint8_t denied = 0;  // categories (base/caller.h); only set together with `user`

  [[nodiscard]] bool denies(const Command& command) const {
    return (command.flags & kDangerous) != 0 && (denied & rights::kDangerous) != 0;
  }
  // True if the client has these rights for the key. An empty name asks about all keys.
  [[nodiscard]] bool may(uint8_t rights, std::string_view name) const;
  [[nodiscard]] bool has_all_slots() const { return first_slot == 0 && end_slot == kSlots; }
  static void fields(auto& self, auto& io) {
    io("user", self.user);
    io("is_limited", self.is_limited);
    io("grants", self.grants);
    io("first_slot", self.first_slot);
    io("end_slot", self.end_slot);
    if (!self.user.empty()) {
      io("denied", self.denied);
    }
  }
  bool operator==(const Access&) const = default;
};

// The result of a blocking command that found no data and must wait.
struct Blocked {
  int64_t timeout_millis = 0;           // 0: no timeout
  std::vector<std::string> again = {};  // the command to retry; empty: the same command
};

// The cost of looking up a key or a row, which in a large table is a cache miss.
inline constexpr uint64_t kLookupSteps = 4;

// The limits of one command, one transaction or one script.
struct Budget {
  // See Call::maybe_yield().
  uint64_t steps = 56'000'000;
  // Undo records, growth of the state and temporary data together.
  uint64_t memory_bytes = 448 * 1024 * 1024;
};

// The context of the commands of one pipeline, transaction or script.
struct Session {
  const View& view;
  Store* store = nullptr;  // the same object as `view`; null in a read
  const Access& access;
  Stamp now = {};
  Db db = 0;
  uint64_t seed = 0;                  // for random() in read-only commands
  state::Yielder* yielder = nullptr;  // may be null
  uint64_t steps_max = UINT64_MAX;
  uint64_t memory_bytes_max = UINT64_MAX;
  bool may_block = false;  // false in transactions and scripts
  // These two are set during speculative execution. Each command that changes something is appended
  // to `effects`, which is replicated in place of the script.
  Interpreter* interpreter = nullptr;
  std::string* effects = nullptr;

  std::optional<Blocked> blocked = {};
  // Set if a command has hit a limit that Redis does not have. Applications do not expect such an
  // error in the middle of a script or transaction, so the whole of it is undone. The owner of the
  // session must reset this before the next one.
  Status limit = {};
  uint64_t steps = 0;
  uint64_t changed_bytes = 0;    // the last Store::Cost::memory_bytes
  uint64_t temporary_bytes = 0;  // allocated by the running commands
  Db effects_db = 0;             // the database that is selected at the end of `effects`
  Lookups lookups = {};
  // The names of the destructive commands that scripts have called, each once.
  std::vector<std::string_view> destructive = {};
};

enum class Outcome : uint8_t {
  kDone,     // the command succeeded or replied with an error
  kStopped,  // stopped by its Yielder: nothing changed, and the reply is an error
             // A command that is attempted as a read can end in these ways, without a reply:
  kWrites,   // it needs to change the state
  kTooLong,  // it needs more than Session::steps_max, or an interpreter
};
// Runs a command, and appends its reply.
[[nodiscard]] Outcome execute(Session& session, Arguments arguments, Reply& reply);
// Writes the reply of a HELP subcommand.
void help(Call& call, std::string_view name, std::span<const Command> subcommands);
// Returns the error text if the key name is invalid, otherwise an empty string.
[[nodiscard]] std::string_view key_error(std::string_view key);
// Formats a status as "CODE message". Appends " [reason]" if Redis has no code for its reason.
[[nodiscard]] std::string error_text(const Status& status);
// The inverse of error_text(). An unknown code becomes kInvalidArgument.
[[nodiscard]] Status parse_error(std::string_view text);

// The classes of keyspace notifications, by their letters in notify-keyspace-events.
enum class Event : char {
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
  Call(Session& of, const Command& row, Arguments words, Reply& out)
      : session(of), command(row), arguments(words), reply(out) {}

  Session& session;
  const Command& command;
  const Arguments arguments;
  Reply& reply;

  // ---- arguments --------------------------------------------------------------------------------
  [[nodiscard]] size_t size() const { return arguments.size(); }
  // Fails with a syntax error if there is no such argument.
  [[nodiscard]] std::string_view operator[](size_t at) const {
    require(at < size(), kSyntaxError);
    return arguments[at];
  }
  // True if the argument exists and equals this word, ignoring case.
  [[nodiscard]] bool is(size_t at, std::string_view lower_word) const {
    return at < size() && is_word(arguments[at], lower_word);
  }
  [[nodiscard]] int64_t integer(size_t at, std::string_view error = kNotAnInteger) const;

  // ---- ending -----------------------------------------------------------------------------------
  [[noreturn]] static void fail(std::string_view error);
  static void require(bool holds, std::string_view error) {
    if (!holds) {
      fail(error);
    }
  }
  static void require_ok(const Status& status);
  static void require_string_size(uint64_t bytes);
  // Propagates the outcome of a nested command that was not kDone.
  [[noreturn]] static void end_like(Outcome outcome);

  // ---- time, randomness and work ----------------------------------------------------------------
  [[nodiscard]] Stamp now() const { return session.now; }
  // Returns the next random number. In a write, it depends only on the replicated state.
  [[nodiscard]] uint64_t random();
  // Charges work, in steps of about 100 ns or 256 copied bytes. May yield, or abort the command.
  void maybe_yield(uint64_t steps = 1) {
    const uint64_t before = session.steps;
    session.steps += steps;
    if (before / kStepsPerYield != session.steps / kStepsPerYield) {
      pause();
    }
  }
  void maybe_yield_for(size_t bytes) { maybe_yield(1 + bytes / 256); }
  // Like maybe_yield(), for work that was charged in advance because its exact amount may differ
  // between replicas.
  void maybe_yield_prepaid(uint64_t steps);
  // Charges temporary memory, until deallocate() or the end of the command.
  void allocate(uint64_t bytes);
  void deallocate(uint64_t bytes) { session.temporary_bytes -= bytes; }
  // Charges the changes of the store since the last call.
  void charge_changes();

  // ---- keys -------------------------------------------------------------------------------------
  // A name is a key of the selected database; an Address may name another.
  [[nodiscard]] Address address(std::string_view key) const { return {session.db, key}; }
  // find(key) and find(at) may omit the value of a string. The overload with a type, and
  // find_string(), fail with WRONGTYPE if the key has another type.
  [[nodiscard]] Key find(std::string_view key) { return find(address(key)); }
  [[nodiscard]] Key find(Address at, bool with_value = false);
  [[nodiscard]] Key find(std::string_view key, Type type);
  [[nodiscard]] Key find_string(std::string_view key) { return find(key, Type::kString); }
  // Replaces a key of any type by a string, which must not be longer than limits::kValueBytesMax.
  // An expiry time in the past removes the key.
  void put_string(std::string_view key, std::string_view value, Stamp expires) {
    put(address(key), {.value = value, .expires = expires});
  }
  void put(Address at, const Key& key);
  // These return false if the key is not found.
  bool remove(std::string_view key) { return remove(address(key)); }
  bool remove(Address at);
  bool expire(std::string_view key, Stamp expires);
  // Both replace the target and keep the source's expiry time. REQUIRES: the source exists and is
  // not the target.
  void move(Address source, Address target);
  void copy(Address source, Address target);
  // Returns the store for writing. In a read, this aborts the command with Outcome::kWrites.
  [[nodiscard]] Store& store() const;

  // ---- other clients ----------------------------------------------------------------------------
  void notify(Event event, std::string_view name, std::string_view key) {
    notify(event, name, address(key));
  }
  void notify(Event event, std::string_view name, Address at);
  // Asks the client's node to retry the command whenever one of its keys changes. The command must
  // still write a reply, which the client gets on timeout or if blocking is not allowed.
  void block(Blocked blocked);
  // A blocking pop registers the command that restores the popped elements, in case its response is
  // lost.
  void add_unacked_pop(Arguments putting_back);

  // Runs a nested command with the client's rights, and appends its reply or error. Never throws.
  // If the outcome is not kDone, the caller must pass it to end_like().
  [[nodiscard]] Outcome run(Arguments words, Reply& out) noexcept;

 private:
  static constexpr uint64_t kStepsPerYield = 256;
  void pause();

  uint64_t random_count_ = 0;
  uint64_t prepaid_steps_ = 0;  // since the last pause
};

}  // namespace quorate::redis
