// SPDX-License-Identifier: Apache-2.0
// Machine: the interface of a replicated state machine. Every service has one, and its state is a
// pure function of its commands.
//
// Rules, which tidy and the simulator enforce:
//   1. apply() and the state depend on nothing but the commands, their stamps and their order.
//   2. No clock, thread, file, socket, random, global, floating point, or order of a hash table.
//   3. apply() may reject a command or assert, but it has no environment errors.
//   4. Equal state gives equal digest() and equal snapshot bytes on every replica.
//
// There are two interfaces: a service writes a class that meets the concept Machine; the node uses
// it through the virtual interface Hosted, made by host<M>() in registry.h.
#pragma once

#include <concepts>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "state/namespaces.h"

namespace quorate::state {

// The numbers are stored in the log and must not change.
enum class ServiceId : uint8_t {
  kNode = 0,  // the group's own command: the expiry of sessions and idempotency keys
  kKv = 1,
  kLock = 2,
  kQueue = 3,
  kCache = 4,
  kTask = 5,
  kStream = 6,
  kMeta = 7,  // members, groups, placement, catalogue; in group 0 only
};
inline constexpr size_t kServicesMax = 16;
// The service that issues fencing tokens. A fenced write needs a permission in that service.
inline constexpr ServiceId kFenceIssuer = ServiceId::kLock;

// The format level of this release: the set of commands that it understands, as one number. A
// release that adds a service, a verb, a field or a larger limit raises it by one, and a command
// that needs the addition names that level (Command::level). Releases with different levels may run
// in one cluster:
//
//   - a leader refuses a command until every member of the group has reported its level or a later
//     one, so that no member gets an entry that it cannot apply;
//   - if a replica gets such an entry nevertheless, it stops applying its group instead of skipping
//     the entry and differing from the others from then on.
inline constexpr uint8_t kFormatLevel = 0;

// The budget of one command of any service, in lookups and steps of its table (Table::work()): a
// replica yields to other groups only between two commands, and this is about a tenth of a second.
// A verb that could need more must run in steps, or have limits that refuse such a request. The
// simulator and the fuzzer of the machines fail if a command has needed more.
inline constexpr uint64_t kCommandWorkMax = 500'000;

// Lets the loop run in the middle of a long command. The command calls maybe_yield() after each
// small amount of work. The call may return several loop turns later; meanwhile nothing changes or
// reads the machine.
class Yielder {
 public:
  virtual ~Yielder() = default;
  // Returns false if the command must abort: its speculative execution timed out or was stopped, or
  // the machine is about to be replaced.
  [[nodiscard]] virtual bool maybe_yield() = 0;
};

enum class Effort : uint8_t {
  kShort,  // within kCommandWorkMax
  kLong,   // calls ApplyContext::yielder
  // The result may differ between replicas, so only the leader executes the command, speculatively.
  // A replacement command that reproduces its effects is logged.
  kSpeculative,
};

// The result of a speculative execution.
struct SpeculationResult {
  std::string command = {};  // the replacement to log
  std::string answer = {};   // the answer that the replacement will return
  bool changes = false;      // if false, the answer can be served as a linearizable read
};

// The position of a command in the history.
//
// Timestamps come from the current leader's clock, so they may jump when the leader changes, and a
// jump looks like elapsed time. A deadline that must never expire early therefore uses measured(),
// which advances only while one leader measures time with its monotonic clock. It may lag behind
// real time, but is never ahead of it.
struct ApplyContext {
  Stamp at;
  Index index;
  Duration leapt = {};         // total of the timestamp jumps at leader changes
  Yielder* yielder = nullptr;  // null: a long command does not pause

  [[nodiscard]] Stamp measured() const { return at - leapt; }
};

// The heartbeats that a leader has received from the owners of leases. They are not logged.
class Heard {
 public:
  virtual ~Heard() = default;
  // Returns the time since the subject's last heartbeat, but at most the time since the election. A
  // new leader cannot know which owners have died, so it renews every lease.
  [[nodiscard]] virtual Duration silence_of(ServiceId service, std::string_view subject) const = 0;
};

// A query that every leader understands: it stops the group's running speculative execution. The
// answer is a status: ok, or not_found if nothing is running.
inline constexpr std::string_view kStopSpeculationQuery = "\xfe";

// The next step for records that are due.
struct DueStep {
  std::string command = {};  // the command to propose; empty if there is none yet
  Duration pause = {};       // if there is none: how long to wait, unless the state changes
  uint8_t level = 0;         // the format level of the command
};

// Produces a frozen image piece by piece while the machine continues to change: the machine keeps
// the old value of each record that changes before it was written. Destroying the source ends the
// freeze.
class SnapshotSource {
 public:
  virtual ~SnapshotSource() = default;
  // Appends about `bytes_target` bytes to `out`. It may append fewer, or none, to bound the time of
  // one call. Returns false when the image is complete.
  virtual bool next(size_t bytes_target, std::string& out) = 0;
};

// The interface through which the node uses a service's machine.
class Hosted {
 public:
  virtual ~Hosted() = default;
  // Decodes and applies a command, and appends the encoded answer, unless `answer` is null because
  // no client waits. A command over the limits is refused in the same way on every replica. Returns
  // false if this release does not know the command: then nothing was done, and the replica must
  // stop.
  virtual bool apply(std::string_view command, const ApplyContext& context,
                     std::string* answer) = 0;
  [[nodiscard]] virtual Effort effort_of(std::string_view) const { return Effort::kShort; }
  // Speculative execution runs the commands of a batch before it is proposed, and then undoes them.
  // Between begin_speculation() and end_speculation(), nothing else may change, freeze or read the
  // machine. speculate() is called for each command of the service in order, and fills `result` for
  // those of Effort::kSpeculative. A replacement fails with kUnavailable and has no effect, unless
  // it is applied to the same state and with the same timestamp as in the speculation.
  virtual void begin_speculation() {}
  virtual void speculate(std::string_view, const ApplyContext&, SpeculationResult&) {}
  virtual void end_speculation(Yielder*) {}
  // Prefetches the memory that apply() uses for any command, in steps 0, 1, 2 with other work
  // between them. Each step uses the data that the previous one has fetched. Changes nothing.
  virtual void prefetch_self(int) const {}
  // Prefetches the memory that apply() will use for this command, in two steps: the first returns
  // the hint for the second. Both are optional.
  [[nodiscard]] virtual uint64_t prefetch(std::string_view) const { return 0; }
  virtual void prefetch_more(uint64_t) const {}
  // Runs a query; `now` is the newest stamp of the group, or the leader's wall time if that is
  // later.
  virtual void query(std::string_view query, Stamp now, std::string& answer) const = 0;
  // The earliest stamp at which something is due (expiry); Stamp::never() if nothing is. When the
  // leader's wall time passes it, the node proposes due_command().
  [[nodiscard]] virtual Stamp next_due() const = 0;
  [[nodiscard]] virtual std::string due_command(Stamp now) const = 0;
  // ---- for machines with leases that heartbeats renew -------------------------------------------
  // The same as due_command(), but keeps the leases that heartbeats have renewed.
  [[nodiscard]] virtual DueStep due_step(Stamp now, const Heard&) const {
    return {.command = due_command(now)};
  }
  // Appends the existing subjects whose leases a heartbeat query renews.
  virtual void subjects(std::string_view, std::vector<std::string>&) const {}
  [[nodiscard]] virtual bool has_subject(std::string_view) const { return false; }
  // A counter that grows whenever a command ends the wait of a client on any replica. It is not
  // part of the replicated state.
  [[nodiscard]] virtual uint64_t wake_count() const { return 0; }
  // The number of clients waiting for this subject (a queue, say) that may continue now.
  [[nodiscard]] virtual uint64_t ready(std::string_view) const { return 0; }
  // Grows with the work of commands and queries; see kCommandWorkMax.
  [[nodiscard]] virtual uint64_t work() const { return 0; }
  // The epoch that requests about this subject must carry (routing.h).
  [[nodiscard]] virtual uint64_t epoch_of(uint64_t) const { return 0; }
  // There may be one source at a time.
  [[nodiscard]] virtual std::unique_ptr<SnapshotSource> freeze() = 0;
  // restore_begin() empties the machine; the pieces may have any size; restore_end() returns an
  // error if the image was incomplete. After a failure the machine is empty.
  virtual void restore_begin() = 0;
  [[nodiscard]] virtual Status restore_piece(std::string_view piece) = 0;
  [[nodiscard]] virtual Status restore_end() = 0;
  [[nodiscard]] virtual uint64_t digest() const = 0;
  virtual void check_invariants() const = 0;
  [[nodiscard]] virtual size_t memory_bytes() const = 0;
  // compact() frees unused memory for a few milliseconds, and does not change the state. It
  // invalidates all views into the machine. REQUIRES: no command or speculation is in progress.
  [[nodiscard]] virtual bool wants_compaction() const { return false; }
  virtual void compact() {}
};

}  // namespace quorate::state
