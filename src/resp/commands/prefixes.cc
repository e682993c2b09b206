// SPDX-License-Identifier: Apache-2.0
// Implements the command prefixes ONCE (an idempotency key), FENCE (a fencing token) and READ (a
// consistency level). Each sets its option, and then runs the command in its remaining arguments.
#include <algorithm>

#include "base/format.h"
#include "base/limits.h"
#include "redis/messages.h"
#include "resp/client/client.h"
#include "resp/commands/families.h"
#include "state/sessions.h"

namespace quorate::resp {
namespace {

constexpr size_t kOnceIdBytesMax = 256;
constexpr uint64_t kOnceAgeMillisMax = 24 * 3'600 * 1'000;

bool is_key_command(const CommandSpec& spec) {
  return spec.action.runs_in_state_machine() ||
         (spec.action.execution_kind == ExecutionKind::kConcurrent &&
          spec.group != redis::kPubsubCommandGroup);
}

// True if the command accepts the prefix ONCE, which is only useful for writes. After FENCE, even a
// read counts as a write, because it records the fencing token. Only commands on keys accept ONCE
// and FENCE together; lock commands, for example, do not.
bool may_follow_once(const CommandSpec& spec, bool is_fenced) {
  if (is_key_command(spec)) {
    return (spec.flags & (kWrite | kMayReplicate)) != 0 || is_fenced;
  }
  return (spec.flags & kAcceptsOnce) != 0 && !is_fenced;
}

bool may_follow_fence(const CommandSpec& spec) {
  return spec.action.runs_in_state_machine() || (spec.flags & kAcceptsFence) != 0 ||
         (is_key_command(spec) && (spec.flags & kWrite) != 0);
}

// ONCE id [AGE ms] command: runs the command at most once. A retry with the same id gets the first
// reply again. AGE is the time since the first attempt. The cluster keeps ids for a limited time,
// so a retry fails if it is so old that its id may have been discarded.
Session::AcceptResult run_once(Client& client, Arguments arguments) {
  const std::string_view id = arguments[1];
  Arguments command = arguments.subspan(2);
  uint64_t age = 0;
  const bool has_age = equals_ignore_case(command[0], "age") && command.size() > 2;
  if (has_age) {
    if (!parse_whole_number(command[1], age)) {
      return client.refuse(kNotAnInteger);
    }
    command = command.subspan(2);
  }
  if (id.empty() || id.size() > kOnceIdBytesMax) {
    return client.refuse(str_format("ERR the id of ONCE must have 1 to {} bytes", kOnceIdBytesMax));
  }
  std::string error;
  const CommandTable::Entry* const entry = client.find(command, error);
  if (entry == nullptr) {
    return client.refuse(error);
  }
  CommandOptions options = client.options();
  if (!may_follow_once(*entry->spec, !options.fence.none())) {
    return client.refuse("ERR ONCE must be followed by a command that writes keys or locks");
  }
  const Caller* const caller = client.caller();
  options.idempotency_key =
      state::scoped_key({caller == nullptr ? std::string_view() : caller->name(), entry->name}, id);
  if (has_age) {
    // The group rejects a retry that is so old that its id may have been discarded. AGE is the time
    // since the client's first attempt. Add the request timeout, because the command may wait at
    // this node for that long before it is applied.
    const auto age_millis = static_cast<int64_t>(std::min(age, kOnceAgeMillisMax));
    options.idempotency_key = state::key_for_retry(
        options.idempotency_key, Duration::millis(age_millis) + state::Command().timeout);
  }
  return client.accept_command_with(options, command);
}

// FENCE lock token [DOMAIN n] command: protects keys from a client that has lost its lock. The
// command is rejected if its Raft group has already received a larger fencing token of that lock.
// `command` must be a command on keys, a ONCE, or an EXEC.
Session::AcceptResult run_fence(Client& client, Arguments arguments) {
  Arguments command = arguments.subspan(3);
  uint64_t token = 0;
  uint32_t domain = 0;
  bool is_valid = parse_whole_number(arguments[2], token);
  if (equals_ignore_case(command[0], "domain") && command.size() > 2) {
    is_valid = is_valid && parse_whole_number(command[1], domain);
    command = command.subspan(2);
  }
  if (!is_valid) {
    return client.refuse(kNotAnInteger);
  }
  const verb::Fence fence{verb::DomainId(domain), arguments[1], Token(token)};
  if (const Status status = verb::check(fence); !status.ok()) {
    return client.refuse("ERR " + status.message());
  }
  std::string error;
  const CommandTable::Entry* const entry = client.find(command, error);
  if (entry == nullptr) {
    return client.refuse(error);
  }
  const bool is_in_multi = client.transaction().is_open();
  if (is_in_multi && (entry->spec->flags & kCommitsMulti) == 0) {
    return client.refuse("ERR inside a MULTI, FENCE must be followed by EXEC");
  }
  if (!is_in_multi && !may_follow_fence(*entry->spec)) {
    return client.refuse("ERR FENCE must be followed by a command on keys");
  }
  return client.accept_command_with({.fence = fence}, command);
}

// READ LINEARIZABLE | FOLLOWER | BOUNDED ms | EVENTUAL command: sets the consistency level.
Session::AcceptResult run_read(Client& client, Arguments arguments) {
  // In the order of state::Consistency.
  static constexpr std::string_view kLevels[] = {"linearizable", "follower", "bounded", "eventual"};
  const auto* const level = std::ranges::find_if(
      kLevels, [&](std::string_view name) { return equals_ignore_case(arguments[1], name); });
  state::ReadMode mode{static_cast<state::Consistency>(level - std::begin(kLevels)), {}};
  Arguments command = arguments.subspan(2);
  bool is_valid = level != std::end(kLevels);
  if (is_valid && mode.consistency == state::Consistency::kBounded) {
    int64_t millis = 0;
    is_valid = command.size() > 1 && parse_whole_number(command[0], millis) && millis >= 0 &&
               millis <= static_cast<int64_t>(limits::kTtlMillisMax);
    mode.staleness_bound = Duration::millis(is_valid ? millis : 0);
    command = command.subspan(1);
  }
  if (!is_valid) {
    return client.refuse("ERR READ takes LINEARIZABLE, FOLLOWER, BOUNDED milliseconds or EVENTUAL");
  }
  std::string error;
  const CommandTable::Entry* const entry = client.find(command, error);
  if (entry == nullptr) {
    return client.refuse(error);
  }
  if ((entry->spec->flags & kReadOnly) == 0 || !is_key_command(*entry->spec)) {
    return client.refuse("ERR READ must be followed by a command that reads keys");
  }
  return client.accept_command_with({.mode = mode}, command);
}

constexpr CommandSpec kPrefixCommands[] = {
    {"once", -3, kWrite | kNoMulti | kAcceptsFence, 0, 0, 0, "generic", "0.1.0",
     "Executes a command at most once for each id: ONCE id [AGE milliseconds since the first "
     "attempt] command.",
     DispatchSpec(ExecutionKind::kPrefix, run_once)},
    {"fence", -4, kWrite | kNoMulti | kNotQueued, 0, 0, 0, "generic", "0.1.0",
     "Executes a command unless a later holder of the lock has written: FENCE lock token "
     "[DOMAIN n] command. In a MULTI, the command must be EXEC.",
     DispatchSpec(ExecutionKind::kPrefix, run_fence)},
    {"read", -3, kReadOnly | kNoMulti, 0, 0, 0, "generic", "0.1.0",
     "Executes a read at a consistency level: LINEARIZABLE, FOLLOWER, BOUNDED milliseconds or "
     "EVENTUAL.",
     DispatchSpec(ExecutionKind::kPrefix, run_read)},
};

}  // namespace

std::span<const CommandSpec> prefix_specs() { return kPrefixCommands; }

}  // namespace quorate::resp
