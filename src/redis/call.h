// SPDX-License-Identifier: Apache-2.0
// Call: one command while it runs: its arguments, its reply, and the keys.
//
// A command's function reads its arguments, changes keys and writes one reply, in any order. If it
// calls fail(), or something that it calls fails, all its changes are undone and the error replaces
// what it has written. So a refused command changes nothing, without any care of its own. That is
// done with exceptions, which never leave execute().
//
// A function must not read a clock or other randomness than now() and random().
//
// A command that exceeds its Budget fails with TOOLARGE. Keys and rows charge their own work and
// memory. A function that computes for long by itself calls maybe_yield(), and one that collects
// data calls allocate(). The charges decide what a write does, so they must be the same on all
// replicas: they must not depend on capacities, on sizeof, or on how the standard library sorts.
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

// The keys that a client may use in this group. Its node has checked those of its own commands;
// this is for the commands that they run.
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
  bool is_limited = false;  // to the grants
  std::vector<Grant> grants = {};
  uint32_t first_slot = 0;
  uint32_t end_slot = kSlots;

  // With an empty name: for every name.
  [[nodiscard]] bool may(uint8_t rights, std::string_view name) const;
  [[nodiscard]] bool has_all_slots() const { return first_slot == 0 && end_slot == kSlots; }
  static void fields(auto& self, auto& io) {
    io("user", self.user);
    io("is_limited", self.is_limited);
    io("grants", self.grants);
    io("first_slot", self.first_slot);
    io("end_slot", self.end_slot);
  }
  bool operator==(const Access&) const = default;
};

// A blocking command has found nothing.
struct Blocked {
  int64_t timeout_millis = 0;           // 0: for ever
  std::vector<std::string> again = {};  // the command to repeat; empty: the same one
};

// The cost of reaching a key or a row, which in a large table is not in the processor's cache.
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
  uint64_t seed = 0;                  // of the chance of reads
  state::Yielder* yielder = nullptr;  // may be null
  uint64_t steps_max = UINT64_MAX;
  uint64_t memory_bytes_max = UINT64_MAX;
  bool may_block = false;  // false in transactions and scripts
  // These are set in a trial. `effects` gets each command that has changed something.
  Interpreter* interpreter = nullptr;
  std::string* effects = nullptr;

  std::optional<Blocked> blocked = {};
  // A command has met a limit that Redis does not have. A program does not expect that in the
  // middle of a script or a transaction, so these are undone. The owner resets it before the next.
  Status limit = {};
  uint64_t steps = 0;
  uint64_t changed_bytes = 0;    // the last Store::Cost::memory_bytes
  uint64_t temporary_bytes = 0;  // of the commands that are running
  Lookups lookups = {};
  Db effects_db = 0;  // that the effects so far have selected
};

enum class Outcome : uint8_t {
  kDone,     // or refused
  kStopped,  // by its Breath: it has changed nothing, and the reply is an error
  // A read ends in these ways without a reply:
  kWrites,   // it would change something
  kTooLong,  // it needs more than Session::steps_max, or an interpreter
};
// Runs a command, and appends its reply.
[[nodiscard]] Outcome execute(Session& session, Arguments arguments, Reply& reply);
// Writes the reply of a HELP subcommand.
void help(Call& call, std::string_view name, std::span<const Command> subcommands);
// The error in a key's name, or nothing.
[[nodiscard]] std::string_view key_error(std::string_view key);
// "CODE message", and " [reason]" if the failure has one for which Redis has no word.
[[nodiscard]] std::string error_text(const Status& status);
// The inverse of error_text(). A code that is unknown becomes kInvalidArgument.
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
  // True if there is such an argument, and it is this word in any case.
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
  // Ends the command like one inside it, whose outcome was not kDone.
  [[noreturn]] static void end_like(Outcome outcome);

  // ---- time, chance and work --------------------------------------------------------------------
  [[nodiscard]] Stamp now() const { return session.now; }
  // Another number with each call. For a write, they depend on nothing but the state.
  [[nodiscard]] uint64_t random();
  // Counts work, in steps of about 100 ns or 256 copied bytes; may pause, or end the command.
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
  void breathe_prepaid(uint64_t steps);
  // Charges temporary memory, until deallocate() or the end of the command.
  void allocate(uint64_t bytes);
  void deallocate(uint64_t bytes) { session.temporary_bytes -= bytes; }
  // Charges the changes of the store since the last call.
  void charge_changes();

  // ---- keys -------------------------------------------------------------------------------------
  // A name is a key of the selected database; an Address may name another.
  [[nodiscard]] Address address(std::string_view key) const { return {session.db, key}; }
  // find() may leave out the value of a string; the others fail for a key of another type.
  [[nodiscard]] Key find(std::string_view key) { return find(address(key)); }
  [[nodiscard]] Key find(Address at, bool with_value = false);
  [[nodiscard]] Key find(std::string_view key, Type type);
  [[nodiscard]] Key find_string(std::string_view key) { return find(key, Type::kString); }
  // Replaces a key of any type by a string, which must not be longer than limits::kValueBytesMax.
  // A time that has passed removes the key.
  void put_string(std::string_view key, std::string_view value, Stamp expires) {
    put(address(key), {.value = value, .expires = expires});
  }
  void put(Address at, const Key& key);
  // These return false if the key is not found.
  bool remove(std::string_view key) { return remove(address(key)); }
  bool remove(Address at);
  bool expire(std::string_view key, Stamp expires);
  // Both replace the target, and keep the time of expiry. REQUIRES: the source is found, and is not
  // the target.
  void move(Address source, Address target);
  void copy(Address source, Address target);
  // The store, for a change; this ends a read.
  [[nodiscard]] Store& store() const;

  // ---- other clients ----------------------------------------------------------------------------
  void notify(Event event, std::string_view name, std::string_view key) {
    notify(event, name, address(key));
  }
  void notify(Event event, std::string_view name, Address at);
  // Asks the client's node to repeat the command whenever one of its keys has changed. The command
  // still writes the reply that the client gets when the time is over, or if it may not block.
  void block(Blocked blocked);
  // A blocking pop names the command that puts back what it took, in case its response is lost.
  void add_unacked_pop(Arguments putting_back);

  // Runs another command with the client's rights, and appends its reply or error. This never
  // throws; after another outcome than kDone, the caller must call end_like().
  [[nodiscard]] Outcome run(Arguments words, Reply& out) noexcept;

 private:
  static constexpr uint64_t kStepsPerYield = 256;
  void pause();

  uint64_t random_count_ = 0;
  uint64_t prepaid_steps_ = 0;  // since the last pause
};

}  // namespace quorate::redis
