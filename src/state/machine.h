// SPDX-License-Identifier: Apache-2.0
// Machine: the interface of a replicated state machine. Every service has one, and its state is a
// pure function of its commands.
//
// Rules, which tidy and the simulator enforce:
//   1. apply() and the state depend on nothing but the commands, their stamps and their order.
//   2. A machine must not use clocks, threads, files, sockets, random numbers, global variables,
//      floating point, or the iteration order of a hash table.
//   3. apply() may reject a command or assert, but it never fails for a local reason such as I/O.
//   4. Equal state gives equal digest() and equal snapshot bytes on every replica.
//
// There are two interfaces. A service implements a class that satisfies the concept Machine
// (registry.h). make_machine_adapter<M>() wraps that class in the virtual interface AnyMachine,
// which the node uses.
#pragma once

#include <concepts>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/format.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "state/changes.h"
#include "state/namespaces.h"

namespace quorate::state {

// These values are stored in the log and must not change.
enum class ServiceId : uint8_t {
  kNode = 0,  // the group's own commands: the expiry of sessions, and restores
  kKv = 1,
  kLock = 2,
  kQueue = 3,
  kCache = 4,
  kTask = 5,
  kStream = 6,
  kMeta = 7,  // members, groups, placement, catalogue; in group 0 only
};
inline constexpr size_t kServicesMax = 16;
// The service that issues fencing tokens. A client that attaches a token to a write needs rights on
// the token's lock in this service, in addition to the rights for the write itself.
inline constexpr ServiceId kFenceIssuer = ServiceId::kLock;

// The format level is a version number for the set of commands that a release understands. A
// release that adds a service, a command, a field or a larger limit raises it by one, and a command
// that needs the addition carries that level (Command::level). Releases with different levels may
// run in one cluster:
//
//   - a node refuses a command above the cluster's active level (Proposer::active_level()), which
//     only rises when the operator finalizes an upgrade. Until then any node can be downgraded;
//   - if a replica gets an entry above its own level, it stops applying its group instead of
//     skipping the entry and differing from the others from then on.
inline constexpr uint8_t kFormatLevel = 6;
// The lowest level that a log entry or a stored record can have. A command that needs no later
// level may leave Command::level unset.
inline constexpr uint8_t kBaselineLevel = 1;

// Returns the error message for a request that uses a new feature before the cluster's upgrade has
// been finalized. `what` names the request, and `level` is the format level that it needs.
[[nodiscard]] inline std::string not_finalized_error(std::string_view what, uint8_t level) {
  return str_format(
      "{} needs format level {}, which is not active yet; upgrade all nodes, then run 'quorate "
      "cluster upgrade finalize'",
      what, level);
}

// The maximum work of one command, counted in table lookups and cursor steps (Table::work()). It
// corresponds to about a tenth of a second. The limit exists because an ordinary command blocks all
// other groups on the thread while it runs. An operation that could need more must be split into
// several commands, or refuse such requests. The simulator and the fuzzer fail if a command exceeds
// the limit.
inline constexpr uint64_t kCommandWorkMax = 500'000;

// The work budget of a log entry, in steps of about 100 ns (AnyMachine::steps()). A command is
// refused as overloaded if the earlier commands of its entry have exceeded one of these limits. The
// first is for the command's own service. The second is for all other services together, and is
// larger, so that an overloaded service rarely affects the others. Both are part of the log's
// format.
inline constexpr uint64_t kEntryOwnServiceStepsMax = 5'000'000;
inline constexpr uint64_t kEntryOtherServicesStepsMax = 20'000'000;

// Lets the event loop run in the middle of a long command. The command calls maybe_yield() after
// each small amount of work. The call may suspend the command while the loop serves other groups;
// meanwhile nothing changes or reads this state machine.
class Yielder {
 public:
  virtual ~Yielder() = default;
  // Returns false if the command must abort: its speculative execution timed out or was stopped, or
  // the machine is about to be replaced.
  [[nodiscard]] virtual bool maybe_yield() = 0;
};

// Counts the work of a command that is usually short and cannot be aborted, and yields once that
// work gets long. A machine with such commands declares kMayYield (registry.h).
class YieldCounter {
 public:
  // Called at the start of a command, and with null at its end.
  void reset(Yielder* yielder) {
    yielder_ = yielder;
    steps_ = 0;
  }
  // A step is about 100 ns. Heartbeats and snapshots may read the machine during this call.
  void add(uint64_t steps) {
    total_ += steps;
    if ((steps_ += steps) >= kStepsPerYield && yielder_ != nullptr) {
      steps_ = 0;
      (void)yielder_->maybe_yield();
    }
  }
  // The sum of all steps so far, for AnyMachine::steps().
  [[nodiscard]] uint64_t total() const { return total_; }

 private:
  static constexpr uint64_t kStepsPerYield = 8'192;

  Yielder* yielder_ = nullptr;
  uint64_t steps_ = 0;  // since the last yield
  uint64_t total_ = 0;
};

// Says how a command must be executed.
enum class ExecutionMode : uint8_t {
  kShort,  // runs without a pause, and stays within kCommandWorkMax
  kLong,   // may run for long, and lets the event loop run through ApplyContext::yielder
  // The command could give different results on different replicas, so only the leader executes it,
  // speculatively. The leader then logs a replacement command that reproduces the effects.
  kSpeculative,
};

// The result of a speculative execution.
struct SpeculationResult {
  std::string command = {};  // the command to log in place of the original
  std::string answer = {};   // the answer that applying `command` will return
  bool has_changes = false;  // if false, nothing need be logged: `answer` can be served like a read
};

// The log index and the timestamp of the entry that contains a command.
//
// Timestamps come from the current leader's clock, so they may jump when the leader changes, and a
// jump looks like elapsed time. A deadline that must never expire early therefore uses
// time_without_jumps(), which advances only while one leader measures time with its monotonic
// clock. It may lag behind real time, but is never ahead of it.
//
// `token_floor` is zero, or the time of the group's last restore in microseconds. It is already
// included in `index`. A machine must take its tokens from a TokenSource (token_source.h).
struct ApplyContext {
  Stamp at;
  Index index;
  Duration clock_jumps = {};   // total of the timestamp jumps at leader changes
  Yielder* yielder = nullptr;  // null: a long command does not pause
  uint64_t token_floor = 0;
  // The highest format level in the group's log so far. A limit that an older release lacks applies
  // only from its own level on, because all replicas must reach the same result.
  uint8_t level = kFormatLevel;

  [[nodiscard]] Stamp time_without_jumps() const { return at - clock_jumps; }
};

// Gives a state machine access to the client heartbeats that renew its leases. Heartbeats are kept
// only in the leader's memory, and are not written to the log.
class HeartbeatView {
 public:
  virtual ~HeartbeatView() = default;
  // Returns the time since the last heartbeat for the lease named `subject`. If this leader has
  // received none, returns the time since its election: a new leader cannot know which clients have
  // died, so it treats every lease as just renewed.
  [[nodiscard]] virtual Duration silence_of(ServiceId service, std::string_view subject) const = 0;
};

// The special query that SCRIPT KILL sends. It makes the leader abort its current speculative
// execution, such as a running script. The answer is ok, or not_found if nothing is running.
inline constexpr std::string_view kStopSpeculationQuery = "\xfe";
// The special query that WAIT sends, followed by a log index as a varint. The leader answers with
// the status ok, the number of followers that have persisted that entry as a varint, and a boolean
// that says whether it has persisted the entry itself.
inline constexpr std::string_view kReplicationQuery = "\xfb";
// Any replica answers this query with the status ok, and GroupMachine::state_bytes() as a varint.
inline constexpr std::string_view kGroupSizeQuery = "\xfa";

// A state machine's response when one of its deadlines has passed: either an expiry command for the
// leader to propose, or a time to wait.
struct ExpiryDecision {
  std::string command = {};  // the command to propose; empty if there is none yet
  // If there is no command, or its level is not active yet: how long to wait, unless the state
  // changes.
  Duration retry_delay = {};
  uint8_t level = 0;  // the format level of the command
};

// Produces a snapshot of the state as it was at freeze(), piece by piece, while the machine keeps
// applying commands. This is copy-on-write: the machine saves the old value of each record that
// changes before the snapshot has reached it. Destroying the source stops the copying.
class SnapshotSource {
 public:
  virtual ~SnapshotSource() = default;
  // Appends about `bytes_target` bytes to `out`. It may append fewer, or none, to bound the time of
  // one call. Returns false when the snapshot is complete.
  virtual bool next(size_t bytes_target, std::string& out) = 0;
};

// The state of a query between its attempts; see AnyMachine::try_query(). If each attempt began
// again, a query of many cold records would take quadratic time.
struct ColdReadProgress {
  // The query may return stale data, so it must not depend on a leader.
  bool accepts_stale = false;
  bool has_given_up = false;  // the last attempt has
  // The records to load into the page cache before the next attempt, and how many of them are done.
  std::vector<std::string> table_keys = {};
  size_t loaded_keys = 0;
  uint64_t extra_blocking_reads = 0;  // see Table::BlockingReadLimit
};

// The interface through which the node uses a service's machine.
class AnyMachine {
 public:
  virtual ~AnyMachine() = default;
  // Decodes and applies a command, and appends the encoded answer to `answer`. `answer` is null if
  // no client is waiting. Every replica rejects a command that exceeds the limits in the same way.
  // Returns false, without changing anything, if this release does not know the command. The
  // replica must then stop.
  virtual bool apply(std::string_view command, const ApplyContext& context,
                     std::string* answer) = 0;
  // Fails with kCorrupted if apply() would return false for the command. The result does not depend
  // on the state.
  [[nodiscard]] virtual Status check_decodes(std::string_view) const { return Status::success(); }
  [[nodiscard]] virtual ExecutionMode execution_mode_of(std::string_view) const {
    return ExecutionMode::kShort;
  }
  // Speculative execution runs the commands of a batch before the batch is proposed, and then
  // undoes their changes. Between begin_speculation() and end_speculation(), nothing else may
  // change, freeze or read the machine. speculate() is called for each command of the service in
  // order, and fills `result` for those of ExecutionMode::kSpeculative. The command in `result` is
  // logged instead of the original. If this replacement is applied to another state or at another
  // timestamp than the speculation saw, it fails with kUnavailable and has no effect.
  virtual void begin_speculation() {}
  virtual void speculate(std::string_view, const ApplyContext&, SpeculationResult&) {}
  virtual void end_speculation(Yielder*) {}
  // Loads the memory that every apply() uses into the CPU cache. A pointer cannot be followed until
  // its own memory has arrived, so there are three calls (steps 0, 1 and 2) with other work in
  // between. Each step follows the pointers that the previous one has fetched. Changes nothing.
  virtual void prefetch_self(int) const {}
  // Prefetches the memory that apply() will use for one particular command. prefetch() returns a
  // hint, which is passed to prefetch_more() a little later. A machine need not implement either.
  [[nodiscard]] virtual uint64_t prefetch(std::string_view) const { return 0; }
  virtual void prefetch_more(uint64_t) const {}
  // Runs a read-only query and appends its encoded answer. `now` is the time against which TTLs are
  // checked: the timestamp of the group's newest entry, or the leader's wall time if that is later.
  virtual void query(std::string_view query, Stamp now, std::string& answer) const = 0;
  // Like query(), but gives up if it has waited for the disk several times, and then returns false.
  // The caller must discard the answer, let the event loop run, and try again with the same
  // `progress`.
  [[nodiscard]] virtual bool try_query(std::string_view bytes, Stamp now, std::string& answer,
                                       ColdReadProgress&) const {
    query(bytes, now, answer);
    return true;
  }
  // Returns the latest expiry time of a key that a lookup has found expired since the last call.
  // Such a result is final only once the log has reached that time. Until then, an entry with an
  // earlier timestamp can still extend the TTL, and the key would come back.
  [[nodiscard]] virtual Stamp take_observed_expiry() const { return {}; }
  // Returns the earliest deadline in the state, such as a TTL, or Stamp::never() if there is none.
  // When the leader's wall clock passes it, the node proposes due_command().
  [[nodiscard]] virtual Stamp next_due() const = 0;
  [[nodiscard]] virtual std::string due_command(Stamp now) const = 0;
  // ---- for machines with leases that heartbeats renew -------------------------------------------
  // Like due_command(), but does not expire leases that client heartbeats have renewed.
  [[nodiscard]] virtual ExpiryDecision expiry_decision(Stamp now, const HeartbeatView&) const {
    return {.command = due_command(now)};
  }
  // Takes a client's heartbeat query, and appends the names ("subjects") of the existing leases
  // that this heartbeat renews.
  virtual void append_renewed_leases(std::string_view, std::vector<std::string>&) const {}
  [[nodiscard]] virtual bool has_lease(std::string_view) const { return false; }
  // Returns a counter that increases whenever a command unblocks a client waiting on any node. The
  // counter is not part of the replicated state.
  [[nodiscard]] virtual uint64_t wake_count() const { return 0; }
  // Returns the tags of the recent changes (changes.h), or null if the machine does not tag them.
  [[nodiscard]] virtual ChangeTags* change_tags() { return nullptr; }
  // Returns how many blocked clients the given object, such as a queue, could serve now.
  [[nodiscard]] virtual uint64_t ready_count(std::string_view) const { return 0; }
  // A running total of the table lookups and cursor steps of all commands and queries; see
  // kCommandWorkMax.
  [[nodiscard]] virtual uint64_t work() const { return 0; }
  // A running total of the estimated processor time; see kEntryOwnServiceStepsMax. Queries may add
  // to it, but the amount that apply() adds must be the same on every replica and in every release.
  [[nodiscard]] virtual uint64_t steps() const = 0;
  // Returns the current settings version (epoch) of the given object, such as a keyspace. Requests
  // routed with a different version are rejected; see routing.h.
  [[nodiscard]] virtual uint64_t epoch_of(uint64_t) const { return 0; }
  // Starts a snapshot of the current state. The previous SnapshotSource must have been destroyed.
  [[nodiscard]] virtual std::unique_ptr<SnapshotSource> freeze() = 0;
  // These load a snapshot. restore_begin() empties the machine, restore_piece() takes the bytes in
  // pieces of any size, and restore_end() fails if the snapshot was incomplete. After any failure
  // the machine is empty.
  virtual void restore_begin() = 0;
  [[nodiscard]] virtual Status restore_piece(std::string_view piece) = 0;
  [[nodiscard]] virtual Status restore_end() = 0;
  // True if the machine holds user data, such as a key or a lock, which restoring a backup must not
  // overwrite.
  [[nodiscard]] virtual bool is_in_use() const { return false; }
  // Merges cluster metadata from a backup (`restored`) into this machine: the users and, unless
  // `only_users` is set, the catalogue of named objects such as keyspaces. Unlike other machines,
  // the meta machine cannot simply be replaced by the backup, because it also describes the running
  // cluster.
  virtual void import_from_backup(const AnyMachine& /*restored*/, bool /*only_users*/) {}
  [[nodiscard]] virtual uint64_t digest() const = 0;
  virtual void check_invariants() const = 0;
  [[nodiscard]] virtual size_t memory_bytes() const = 0;
  // The size of the data that is in spill files (spill.h), and so not part of memory_bytes().
  [[nodiscard]] virtual uint64_t spilled_bytes() const { return 0; }
  // compact() defragments memory or moves data to disk, for a few milliseconds per call. It does
  // not change the logical state. It invalidates all views into the machine. REQUIRES: no command
  // or speculative execution is in progress.
  [[nodiscard]] virtual bool wants_compaction() const { return false; }
  virtual void compact() {}
};

}  // namespace quorate::state
