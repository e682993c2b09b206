// SPDX-License-Identifier: Apache-2.0
#include "resp/client/client.h"

#include <algorithm>
#include <array>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/when_all.h"
#include "redis/messages.h"

namespace quorate::resp {
namespace {

// A node may throttle a write that is larger than this, in favour of other clients (pacer.h).
constexpr size_t kPacingThresholdBytes = 1'000'000;
// A reply up to this size is sent without checking the node's memory limit for unsent replies.
constexpr size_t kSmallReplyBytes = 16 * 1024;
// Limits on the number and length of the error codes in INFO errorstats. They are needed because a
// script can return arbitrary codes.
constexpr size_t kErrorCodesMax = 128;
constexpr size_t kErrorCodeBytesMax = 32;

constexpr char kScriptDeniedPrefix[] = "ERR The user executing the script can't";
constexpr char kReplyBuffersFullError[] =
    "BUSY the reply buffers of this node are full because clients do not read their replies; try "
    "again";
constexpr char kCannotBlockError[] =
    "ERR a command after ONCE, FENCE or READ cannot wait for data; use a non-blocking command";

// Runs a handler that replies at once, and times it for SLOWLOG, because some handlers are slow,
// such as COMMAND DOCS. Logins and administrative commands may contain passwords, and are not
// timed. Fast commands are timed only if the threshold is so low that they can exceed it.
void run_timed(Client& client, const CommandSpec& spec, Arguments arguments, ReplyWriter& reply) {
  constexpr Duration kFastCommandTimeMax = Duration::micros(100);
  Context& context = client.context();
  if ((spec.flags & (kNoAuth | kAdmin)) != 0 ||
      ((spec.flags & kFast) != 0 && context.slow_threshold > kFastCommandTimeMax)) {
    return spec.action.run(client, arguments, reply);
  }
  const Instant started_at = context.clock.now();
  spec.action.run(client, arguments, reply);
  if (const Duration elapsed = context.clock.now() - started_at;
      elapsed >= context.slow_threshold) {
    context.slow_log.add(client, elapsed, arguments);
  }
}

// True if the command can create state on which later commands of the connection rely.
bool creates_session_state(const CommandTable::Entry& entry) {
  constexpr std::string_view kNames[] = {"client|tracking", "kv.use",     "kv.watch",
                                         "monitor",         "psubscribe", "select",
                                         "ssubscribe",      "subscribe",  "watch"};
  return std::ranges::count(kNames, entry.name) > 0;
}

// Frees a large list of keys at the end of a command. An idle connection would otherwise keep up to
// 24 MB, which no memory limit accounts for.
struct KeyUsesTrimmer {
  static constexpr size_t kReusedCapacityMax = 1'024;

  ~KeyUsesTrimmer() {
    if (uses.capacity() > kReusedCapacityMax) {
      uses = redis::KeyUses();
    }
  }

  redis::KeyUses& uses;
};

}  // namespace

Client::Client(Context& context, Connection& connection)
    : context_(context),
      connection_(connection),
      login_(context, connection),
      transaction_(context.server.reserve_input()),
      subscriber_(connection, login_),
      pop_state_{.client_id = context.random(),
                 .process_id = mix64(context.process_id) ^
                               static_cast<uint64_t>(context.started_at.nanos())} {}

// ---- from the arguments to the dispatch ---------------------------------------------------------

Session::AcceptResult Client::accept_command(Arguments arguments) {
  const KeyUsesTrimmer trimmer{key_uses_};
  if (context_.authenticator != nullptr && must_wait_for_rights()) {
    return AcceptResult::kDeferred;
  }
  std::string error;
  CommandTable::Entry* const entry = current_entry_ = find(arguments, error);
  if (entry == nullptr) {
    return refuse_unknown(arguments, error);
  }
  const CommandSpec& spec = *entry->spec;
  // In the common case, none of the checks in admission_error() can fail, so skip the call.
  if (context_.authenticator != nullptr || is_in_push_mode() || (spec.flags & kNoInline) != 0 ||
      arguments.size() > kHandlerArgumentsMax ||
      attributes.moving_request == MovingRequest::kSent) {
    error = admission_error(*entry, arguments);
    if (!error.empty()) {
      ++entry->rejected;
      return error == moving_error() ? refuse_and_close(error) : refuse(error);
    }
  }
  if (context_.pause.is_active() && must_wait_for_pause(spec)) {
    return AcceptResult::kDeferred;
  }
  login_.refresh_keyspace();
  // The commands in flight and those of an open transaction were routed for the dropped keyspace.
  if (login_.is_keyspace_recreated() && !transaction_.is_open()) {
    if (!may_begin(ConcurrencyClass::kExclusive)) {
      return AcceptResult::kDeferred;
    }
    login_.use_recreated_keyspace();
  }
  if (transaction_.is_open() && (spec.flags & kNotQueued) == 0) {
    queue_in_transaction(*entry, arguments);
    return AcceptResult::kAccepted;
  }
  // Do not count a prefix such as ONCE in the statistics. Only the command after it is counted.
  if (spec.action.execution_kind == ExecutionKind::kPrefix) {
    return dispatch(*entry, arguments);
  }
  context_.table.ensure_metrics(*entry);
  if (dispatch(*entry, arguments) == AcceptResult::kDeferred) {
    return AcceptResult::kDeferred;
  }
  if (!context_.monitors.empty()) {
    context_.monitors.feed(*this, *entry, arguments);
  }
  context_.count_calls(*entry, connection_.last_active_at());
  ++command_count_;
  return AcceptResult::kAccepted;
}

// Returns the command's action for the audit log, or an empty string if it is not logged.
std::string Client::audit_action_of(const CommandTable::Entry& entry) const {
  if (context_.authenticator == nullptr) {
    return {};
  }
  if (redis::is_destructive(entry.spec->flags) && login_.has_rights(rights::kWrite, "")) {
    return entry.name + " " + login_.database_name();
  }
  if ((entry.spec->flags & kAdmin) != 0) {
    return entry.name;
  }
  return {};
}

ReplyTicket Client::begin_audited(const CommandTable::Entry& entry,
                                  ConcurrencyClass concurrency_class) {
  const ReplyTicket ticket = begin(concurrency_class);
  if (std::string action = audit_action_of(entry); !action.empty()) {
    audit_start(ticket, std::move(action));
  }
  return ticket;
}

void Client::audit_start(ReplyTicket ticket, std::string action) {
  if (context_.authenticator == nullptr) {
    return;
  }
  if (caller() == nullptr || caller()->may_destroy_or_configure()) {
    audit(action, "started");
  }
  started_actions_.emplace(ticket, std::move(action));
}

void Client::log_outcome(ReplyTicket ticket, Code outcome) {
  const auto [begin, end] = started_actions_.equal_range(ticket);
  for (auto started = begin; started != end; ++started) {
    login_.audit_outcome(started->second, outcome);
  }
  started_actions_.erase(begin, end);
}

void Client::audit_end_oldest(ReplyTicket ticket, Code outcome) {
  if (const auto [oldest, end] = started_actions_.equal_range(ticket); oldest != end) {
    login_.audit_outcome(oldest->second, outcome);
    started_actions_.erase(oldest);
  }
}

Code code_of_error(std::string_view text) {
  const std::string_view prefix = text.substr(0, text.find_first_of(" \r"));
  const auto info = std::ranges::find(code_table(), prefix, &StatusCodeInfo::resp_prefix);
  return info == code_table().end() ? Code::kInvalidArgument : info->code;
}

Code code_of_reply(std::string_view reply) {
  return reply.starts_with('-') ? code_of_error(reply.substr(1)) : Code::kOk;
}

void Client::run_immediate(CommandTable::Entry& entry, Arguments arguments) {
  const uint64_t failed_before = entry.stats.failed;
  connection_.reply_in_order(
      &entry.stats, [&](ReplyWriter& reply) { run_timed(*this, *entry.spec, arguments, reply); });
  if (const std::string action = audit_action_of(entry); !action.empty()) {
    const bool has_failed = entry.stats.failed != failed_before;
    login_.audit_outcome(action, has_failed ? Code::kInvalidArgument : Code::kOk);
  }
}

// Counts errors, and writes denied requests to the audit log. Every error reply passes through
// here, so the handlers need not do that themselves.
void Client::on_error(std::string_view command, std::string_view text) {
  ++context_.error_count;
  const std::string_view code = text.substr(0, text.find_first_of(" \r"));
  auto& counts = context_.errors_by_code;
  if (const auto count = counts.find(code); count != counts.end()) {
    ++count->second;
  } else if (counts.size() < kErrorCodesMax && code.size() <= kErrorCodeBytesMax &&
             std::ranges::all_of(code, [](char c) { return (c >= 'A' && c <= 'Z') || c == '_'; })) {
    counts.emplace(code, 1);
  }
  if (text.starts_with("NOPERM ") || text.starts_with(kScriptDeniedPrefix)) {
    audit(command.empty() ? last_command() : command, "403");
  }
}

Session::AcceptResult Client::dispatch(CommandTable::Entry& entry, Arguments arguments) {
  const DispatchSpec& action = entry.spec->action;
  ExecutionKind execution_kind = action.execution_kind;
  // Without the option BLOCK, XREAD and XREADGROUP can share a batch with other commands.
  if (execution_kind == ExecutionKind::kBlocking && entry.command->group == "stream" &&
      !redis::has_option(arguments, 1, "block")) {
    execution_kind = ExecutionKind::kPipeline;
  }
  // A kPrefix or kConcurrent handler decides itself whether to wait for the commands in flight.
  if (execution_kind == ExecutionKind::kPrefix || execution_kind == ExecutionKind::kConcurrent) {
    return action.run_concurrent(*this, arguments);
  }
  const bool is_pipelined = execution_kind == ExecutionKind::kLocalRead ||
                            execution_kind == ExecutionKind::kPipeline ||
                            (action.may_overlap != nullptr && action.may_overlap(*this, arguments));
  const ConcurrencyClass concurrency_class =
      is_pipelined ? ConcurrencyClass::kPipelined : ConcurrencyClass::kExclusive;
  if (!may_begin(concurrency_class)) {
    return AcceptResult::kDeferred;
  }
  Route route;
  if (action.runs_in_state_machine() && !check_and_route(*entry.command, arguments, route)) {
    return AcceptResult::kAccepted;
  }
  switch (execution_kind) {
    case ExecutionKind::kLocalRead:
      if (read_locally(entry, arguments, route.group)) {
        break;
      }
      [[fallthrough]];
    case ExecutionKind::kPipeline: return send(entry, arguments, route);
    case ExecutionKind::kImmediate: run_immediate(entry, arguments); break;
    case ExecutionKind::kExclusive:
      action.start(*this, arguments, begin_audited(entry, concurrency_class));
      break;
    case ExecutionKind::kBlocking:
      if (!context_.wait_queues.has_capacity(key_uses_.size())) {
        refuse("BUSY clients are blocked on too many keys on this node; name at most 64 keys");
      } else if (options_.are_default()) {
        block(*entry.command, arguments, route);
      } else {
        send_unbatched(entry, arguments, route);
      }
      break;
    case ExecutionKind::kEveryGroup:
      run_in_groups(context_.kv.groups_of(keyspace(), {}), arguments,
                    make_reply_callback(begin_audited(entry, ConcurrencyClass::kExclusive)));
      break;
    case ExecutionKind::kStopScript: stop_scripts(begin(ConcurrencyClass::kExclusive)); break;
    case ExecutionKind::kContainer:
    case ExecutionKind::kPrefix:
    case ExecutionKind::kConcurrent:
      ASSERT(false, "this kind of command must be resolved before routing");
  }
  return AcceptResult::kAccepted;
}

Session::AcceptResult Client::accept_command_with(const CommandOptions& options,
                                                  Arguments arguments) {
  options_ = options;
  const AcceptResult accept_result = accept_command(arguments);
  options_ = {};
  return accept_result;
}

// Clients usually repeat the same command with the same spelling, so the last lookup is cached.
// Commands with subcommands are not cached, because their first word does not identify them.
CommandTable::Entry* Client::find(Arguments arguments, std::string& error) {
  if (cached_entry_ != nullptr && arguments[0] == cached_name_ &&
      redis::has_arity(cached_entry_->spec->arity, arguments)) {
    return cached_entry_;
  }
  CommandTable::Entry* const entry = context_.table.find(arguments, error);
  if (entry != nullptr && entry->parent == nullptr && entry->subcommands.empty()) {
    cached_entry_ = entry;
    cached_name_ = arguments[0];
  }
  return entry;
}

// Returns true if the command must wait because the client's credentials are being rechecked. The
// connection retries a waiting command only when a pending reply completes. If no reply is pending,
// this function adds an empty dummy reply that completes after the check, to trigger the retry.
bool Client::must_wait_for_rights() {
  login_.recheck_credentials();
  if (login_.is_checking_rights() && connection_.in_flight() == 0) {
    login_.when_rights_current([this, ticket = connection_.begin_reply(nullptr)] {
      connection_.finish(ticket, [](ReplyWriter&) {});
    });
  }
  return login_.is_checking_rights();
}

// Returns true if the command must wait for the end of a CLIENT PAUSE. The connection retries a
// waiting command only when a pending reply completes. To trigger the retry, this function adds an
// empty dummy reply that completes after the pause. Logins and administrative commands never wait,
// so that an operator can end the pause.
bool Client::must_wait_for_pause(const CommandSpec& spec) {
  constexpr uint32_t kMayWrite = kWrite | kMayReplicate | kRunsLua | kCommitsMulti;
  if ((spec.flags & (kNoAuth | kAdmin)) != 0 ||
      ((spec.flags & kMayWrite) == 0 && !context_.pause.blocks_reads())) {
    return false;
  }
  if (connection_.in_flight() == 0) {
    context_.pause.retry_after_pause(connection_, connection_.begin_reply(nullptr));
    // As in Redis, a paused command never runs if its client disconnects meanwhile.
    begin_wait([this] {
      if (!connection_.is_closed()) {
        context_.timer.defer(
            [connection_ref = connection_.shared_from_this()] { connection_ref->close(); });
      }
    });
  }
  return true;
}

std::string Client::rights_error(const CommandTable::Entry& entry) const {
  const uint32_t flags = entry.spec->flags;
  if (context_.authenticator == nullptr || (flags & kNoAuth) != 0) {
    return {};
  }
  if (login_.is_anonymous()) {
    return "NOAUTH Authentication required.";
  }
  if ((flags & kAdmin) != 0 && !caller()->is_cluster_admin()) {
    return "NOPERM only administrators of the cluster may use this command";
  }
  if (const uint8_t categories = redis::deniable_categories(flags, entry.spec->group);
      categories != 0 && !login_.has_rights(categories, "")) {
    return str_format("NOPERM this user has no permissions to run the '{}' command", entry.name);
  }
  if ((flags & kAdmin) == 0) {
    return {};
  }
  return login_.stale_rights_error();
}

// Returns the error text if this client may not send the command, otherwise an empty string.
std::string Client::admission_error(const CommandTable::Entry& entry, Arguments arguments) {
  const CommandSpec& spec = *entry.spec;
  if (std::string error = rights_error(entry); !error.empty()) {
    return error;
  }
  if (is_in_push_mode() && (spec.flags & kAllowedInPushMode) == 0) {
    return str_format(
        "ERR Can't execute '{}': only {} / PING / QUIT / RESET are allowed in this context",
        entry.name, key_watch_id != 0 ? "KV.UNWATCH" : "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE");
  }
  if (!moving_error().empty() && creates_session_state(entry)) {
    return std::string(moving_error());
  }
  // Commands with kNoInline can start programs on other machines, so they must arrive as a RESP
  // array. An attacker who can make another service connect to this port can smuggle in a line of
  // text much more easily than an array.
  if ((spec.flags & kNoInline) != 0 && connection_.is_inline()) {
    return str_format("ERR '{}' must be sent as a RESP array, not as an inline command",
                      entry.name);
  }
  // Limit the number of arguments, so that a handler cannot block the event loop for long. Commands
  // that run in the state machine are exempt, because the state machine limits their work. A prefix
  // such as ONCE is exempt, because the command after it is checked separately.
  const ExecutionKind execution_kind = spec.action.execution_kind;
  const bool runs_on_loop =
      execution_kind == ExecutionKind::kBlocking ||
      (!spec.action.runs_in_state_machine() && execution_kind != ExecutionKind::kPrefix);
  if (arguments.size() > kHandlerArgumentsMax && runs_on_loop &&
      (spec.flags & kManyArguments) == 0) {
    return str_format("TOOLARGE '{}' accepts at most {} arguments", entry.name,
                      kHandlerArgumentsMax);
  }
  return {};
}

Session::AcceptResult Client::refuse(std::string_view error) {
  transaction_.abort(error);
  connection_.reply_in_order(nullptr, [error](ReplyWriter& reply) { reply.error(error); });
  return AcceptResult::kAccepted;
}

// The commands behind the refused one may rely on it, for example on its database, so none runs.
Session::AcceptResult Client::refuse_and_close(std::string_view error) {
  refuse(error);
  connection_.close_after_replies();
  return AcceptResult::kAccepted;
}

// As in Redis, an EXEC with the wrong number of arguments ends the transaction.
Session::AcceptResult Client::refuse_unknown(Arguments arguments, const std::string& error) {
  const CommandTable::Entry* const entry = context_.table.find_by_arguments(arguments);
  if (entry == nullptr || (entry->spec->flags & kCommitsMulti) == 0) {
    return refuse(error);
  }
  transaction_.extract();
  return refuse("EXECABORT Transaction discarded because of: " + error.substr(error.find(' ') + 1));
}

void Client::queue_in_transaction(CommandTable::Entry& entry, Arguments arguments) {
  // A transaction runs in the state machine of a single Raft group. In a partitioned keyspace, that
  // group has only some of the keys, so it cannot run a command such as KEYS. transaction_.queue()
  // either refuses such a command or queues it to run outside the state machine.
  const bool has_partitions = context_.kv.only_group_of(keyspace()).none();
  const bool runs_in_state_machine =
      entry.command != nullptr &&
      !(has_partitions && (entry.command->flags & (kAllKeys | kRunsInEveryGroup)) != 0);
  std::string error;
  if (runs_in_state_machine) {
    error = command_error(*entry.command, arguments);
  }
  if (error.empty()) {
    error = transaction_.queue(entry, arguments, runs_in_state_machine);
  }
  if (!error.empty()) {
    refuse(error);
    return;
  }
  connection_.reply_in_order(nullptr, [](ReplyWriter& reply) { reply.simple("QUEUED"); });
}

// ---- tickets for concurrent handlers ------------------------------------------------------------

std::optional<ReplyTicket> Client::begin_read(size_t expected_bytes) {
  if (!may_begin(ConcurrencyClass::kReads)) {
    return std::nullopt;
  }
  return begin(ConcurrencyClass::kReads, expected_bytes);
}

std::optional<ReplyTicket> Client::begin_write(kv::KeyspaceId keyspace, Arguments keys,
                                               size_t bytes) {
  // A large write runs alone, because later writes could overtake it while the node throttles it.
  const ConcurrencyClass concurrency_class =
      bytes > kPacingThresholdBytes ? ConcurrencyClass::kExclusive : ConcurrencyClass::kWrites;
  if (!may_begin(concurrency_class) || must_wait_for_subscriptions(keyspace, keys)) {
    return std::nullopt;
  }
  if (connection_.in_flight() == 0) {
    slots_with_remote_writes_.clear();
  }
  // A write that is forwarded to a leader on another node may have to be sent again. So a later
  // write to the same hash slot must wait, or it could overtake the retry.
  const auto is_forwarded = [this](std::string_view key) {
    return slots_with_remote_writes_.contains(slot_of(key));
  };
  if (!slots_with_remote_writes_.empty() && std::ranges::any_of(keys, is_forwarded)) {
    return std::nullopt;
  }
  for (const std::string_view key : keys) {
    if (!context_.topology.is_leader_of(
            state::raft_group_of(context_.kv.group_of(keyspace, key)))) {
      slots_with_remote_writes_.insert(slot_of(key));
    }
  }
  groups_behind_subscriptions_.clear();
  return begin(concurrency_class);
}

// An empty reply keeps the command deferred until the subscriptions are proposed.
bool Client::must_wait_for_subscriptions(kv::KeyspaceId keyspace, Arguments keys) {
  if (context_.pending_subscription_batches == 0) {
    return false;
  }
  return std::ranges::any_of(keys, [&](std::string_view key) {
    const GroupId group = context_.kv.group_of(keyspace, key);
    if (!groups_behind_subscriptions_.insert(group).second) {
      return false;
    }
    const auto resume = [ticket = connection_.open_tickets().second,
                         connection = connection_.shared_from_this()] {
      connection->finish(ticket, [](ReplyWriter&) {});
    };
    if (context_.try_admit(this->keyspace(), group, Backend::RequestKind::kWrite, resume)) {
      return false;
    }
    (void)connection_.begin_reply(nullptr);
    in_flight_class_ = ConcurrencyClass::kExclusive;
    return true;
  });
}

std::optional<ReplyTicket> Client::begin_exclusive() {
  if (!may_begin(ConcurrencyClass::kExclusive)) {
    return std::nullopt;
  }
  return begin(ConcurrencyClass::kExclusive);
}

std::optional<ReplyTicket> Client::begin_subscription_change() {
  if (!may_begin(ConcurrencyClass::kSubscriptions)) {
    return std::nullopt;
  }
  return begin(ConcurrencyClass::kSubscriptions);
}

// ---- data commands: checks and routes -----------------------------------------------------------

// Checks a data command and finds its route. Returns false if it has refused the command.
bool Client::check_and_route(const redis::Command& command, Arguments arguments, Route& route) {
  if (const std::string error = command_error(command, arguments); !error.empty()) {
    refuse(error);
    return false;
  }
  if (!add_route(command, arguments, route)) {
    // For an MSET whose last key has no value, Redis reports the wrong arity instead of CROSSSLOT.
    const bool lacks_value = command.keys.step == 2 && arguments.size() % 2 == 0;
    refuse(lacks_value ? redis::wrong_arity_error(command.name) : kCrossSlot);
    return false;
  }
  track_reads(command, key_uses_);
  return true;
}

std::string Client::command_error(const redis::Command& command, Arguments arguments) {
  if (login_.is_keyspace_dropped()) {
    return error_text(Status(Reason::kKeyspaceDropped));
  }
  if (caller() != nullptr) {
    if (const Status status = kv::Api::check_permission(caller(), keyspace(), command, arguments);
        !status.ok()) {
      return "NOPERM " + status.message();
    }
  }
  if (const uint8_t active_level = context_.active_level(); active_level < state::kFormatLevel) {
    if (std::string error = redis::level_error(command, arguments, active_level); !error.empty()) {
      return error;
    }
  }
  // Refuse commands that add data while memory is short. A SET may shrink a value and a script may
  // delete keys, so those are checked later, when their effect is known.
  if (!redis::may_grow_state(command) ||
      (command.flags & (kSpeculative | kConvertibleToPut)) != 0) {
    return {};
  }
  if (context_.is_short_of_memory()) {
    return error_text(context_.kv.proposer().memory_shortage_error(state::ServiceId::kKv));
  }
  // Producers are refused before that. The check is made here, and not for a whole batch, so that
  // the other commands of a pipeline still run.
  if (redis::is_list_push(command)) {
    if (const Status status = context_.kv.proposer().check_room_for_producers(); !status.ok()) {
      return error_text(status);
    }
  }
  return {};
}

bool Client::add_route(const redis::Command& command, Arguments arguments, Route& route) {
  key_uses_.clear();
  command.add_keys(arguments, key_uses_);
  if (const GroupId only_group = context_.kv.only_group_of(keyspace()); !only_group.none()) {
    route = {.group = only_group, .slot = 0, .has_keys = true};
    return true;
  }
  // PUBLISH goes to the Raft group that owns its channel, so that the channel's messages stay in
  // order. Queries such as PUBSUB NUMSUB can run in any group, because every group knows all
  // subscribers. Their channels may therefore belong to different groups.
  const bool can_run_anywhere =
      command.group == redis::kPubsubCommandGroup && !command.may_change_state();
  for (const redis::KeyUse& use : key_uses_) {
    if (!can_run_anywhere && !add_route(use.key, route)) {
      return false;
    }
    if (route.group.none()) {
      route.slot = slot_of(use.key);
      route.group = context_.kv.group_of_slot(keyspace(), route.slot);
    }
  }
  if (route.group.none()) {
    route.group = context_.kv.group_of_slot(keyspace(), 0);
  }
  return true;
}

bool Client::add_route(std::string_view key, Route& route) const {
  const uint16_t slot = slot_of(key);
  const GroupId group = context_.kv.group_of_slot(keyspace(), slot);
  if (!route.has_keys) {
    route = {group, slot, true};
  }
  return group == route.group;
}

Pipeline& Client::pipeline_of(GroupId group) {
  for (const std::unique_ptr<Pipeline>& pipeline : pipelines_) {
    if (pipeline->group() == group) {
      return *pipeline;
    }
  }
  return *pipelines_.emplace_back(std::make_unique<Pipeline>(context_, connection_, login_, group));
}

// ---- data commands: one function for each ExecutionKind -----------------------------------------

// Serves a read directly from this node's replica. Returns false if the caller must send the
// command to the Raft group, which happens in these cases:
// - This node has no replica that can serve the requested consistency level, and no cached copy.
// - An earlier command to the group is still in flight, or this one would overtake a SUBSCRIBE.
// - The command turns out to write, to take long, or to have a large reply.
// - Such reads have already made this turn of the event loop long. The group queues reads fairly.
bool Client::read_locally(CommandTable::Entry& entry, Arguments arguments, GroupId group) {
  constexpr Duration kReadTimePerIteration = Duration::millis(10);
  const bool would_overtake_subscription =
      context_.pending_subscription_batches != 0 &&
      (entry.command->may_change_state() ||
       options_.mode.consistency == state::Consistency::kLinearizable) &&
      context_.subscribers.has_pending_changes(keyspace());
  if (options_.needs_raft_log() || would_overtake_subscription ||
      context_.last_local_read_at - context_.first_local_read_at >= kReadTimePerIteration ||
      (!pipeline_of(group).is_idle() && !MUTANT(pipeline_reads_overtake_writes))) {
    return false;
  }
  const state::LocalReadView view =
      context_.kv.proposer().read_local(group, state::ServiceId::kKv, options_.mode);
  const kv::State* const state = state::machine_cast<kv::State>(view.machine);
  if (state != nullptr) {
    prefetch_pipelined_keys(*state);
  } else if (!context_.cached_reads.may_serve(*entry.command, database())) {
    return false;
  }
  kv::RedisBatch batch{
      .keyspace = keyspace(), .db = login_.db(), .seed = context_.random_state += 1 << 20};
  batch.level = context_.active_level();
  batch.accepts_large_reply = context_.large_replies != nullptr;
  if ((entry.command->flags & kReadsOtherKeys) != 0) {
    batch.access = context_.kv.client_access_of(caller(), keyspace(), 0, false);
  }
  // Replies must keep the order of their commands, so buffer this one if others are pending.
  const bool is_first_in_order = connection_.in_flight() == 0;
  std::string buffer;
  std::string& out = is_first_in_order ? connection_.reply().out() : buffer;
  const size_t begin = out.size();
  ReplyWriter reply(out, connection_.protocol(), limits::kRedisReplyBytesMax);
  const bool is_done =
      state != nullptr
          ? state->read(batch, arguments, view, reply, context_.lookups) == redis::Outcome::kDone
          : context_.cached_reads.try_read(*entry.command, database(), arguments.subspan(1), reply,
                                           context_.lookups);
  if (std::exchange(context_.last_local_read_at, context_.clock.now()) == Instant()) {
    context_.first_local_read_at = context_.last_local_read_at;
    context_.timer.defer(context_.lifetime.guard(
        [&context = context_] { context.first_local_read_at = context.last_local_read_at = {}; }));
  }
  if (!is_done) {
    return false;
  }
  if (const size_t bytes = out.size() - begin;
      bytes > kSmallReplyBytes && !connection_.try_make_room_for(is_first_in_order ? 0 : bytes)) {
    out.resize(begin);
    reply.error(kReplyBuffersFullError);
  }
  ++context_.local_reads;
  if (!is_first_in_order) {
    connection_.finish(connection_.begin_reply(&entry.stats),
                       [&](ReplyWriter& writer) { writer.out().append(buffer); });
    return true;
  }
  connection_.report_if_error(&entry.stats, out, begin);
  if (entry.stats.seconds != nullptr) {
    // Pipelined commands arrive together. Measure each read from the end of the previous one, so
    // that its latency does not include the earlier reads.
    const Instant started_at = std::max(connection_.last_active_at(), read_ended_at_);
    read_ended_at_ = context_.last_local_read_at;
    entry.stats.seconds->record(read_ended_at_ - started_at);
    if (read_ended_at_ - started_at >= context_.slow_threshold) {
      context_.slow_log.add(*this, read_ended_at_ - started_at, arguments);
    }
  }
  return true;
}

// Local reads run one by one as they are parsed, so each would wait for its own cache misses. The
// first argument of a read is nearly always its key, and a wrong guess does no harm.
void Client::prefetch_pipelined_keys(const kv::State& state) {
  if (command_count_ < prefetched_until_ || connection_.pipelined_input().empty()) {
    return;
  }
  std::array<std::string_view, kv::kPrefetchedKeysMax> keys;
  const size_t count = peek_first_arguments(connection_.pipelined_input(), keys);
  state.prefetch_keys(database(), std::span(keys).first(count));
  prefetched_until_ = command_count_ + count;
}

Session::AcceptResult Client::send(const CommandTable::Entry& entry, Arguments arguments,
                                   Route route) {
  // The options of ONCE, FENCE and READ apply to a whole request to the group. So a command with
  // such a prefix cannot be batched with others, and is sent alone.
  if (!options_.are_default()) {
    if (!may_begin(ConcurrencyClass::kExclusive)) {
      return AcceptResult::kDeferred;
    }
    send_unbatched(entry, arguments, route);
    return AcceptResult::kAccepted;
  }
  Pipeline& pipeline = pipeline_of(route.group);
  if (!pipeline.can_add(arguments)) {
    return AcceptResult::kDeferred;
  }
  pipeline.add(*entry.command, arguments, route.slot, begin(ConcurrencyClass::kPipelined));
  return AcceptResult::kAccepted;
}

bool Client::has_room_in_every_batch(size_t bytes) const {
  return std::ranges::all_of(
      pipelines_, [bytes](const auto& pipeline) { return pipeline->has_room_for(bytes); });
}

bool Client::flush_batches() {
  bool has_sent = false;
  for (size_t at = 0; at < pipelines_.size(); ++at) {
    has_sent = pipelines_[at]->flush() || has_sent;
  }
  return has_sent;
}

void Client::send_unbatched(const CommandTable::Entry& entry, Arguments arguments, Route route) {
  // Send the canonical command name, because a client may write "set" first and "SET" in a retry.
  // The group recognizes the retry of a ONCE command only if both requests have identical bytes.
  std::vector<std::string_view> words(arguments.begin(), arguments.end());
  words.front() = entry.parent == nullptr ? entry.spec->name : entry.parent->name;
  CommandBatch batch{.slot = route.slot};
  batch.add(*entry.command, words);
  // A blocking command waits by retrying, but after a prefix such as ONCE it gets only one attempt.
  // If that attempt finds no data, the client gets an error. The usual timeout reply would be
  // misleading, since the command has not waited.
  if (entry.spec->action.execution_kind == ExecutionKind::kBlocking) {
    batch.batch.kind = kv::RedisBatch::Kind::kBlocking;
  }
  start(route.group, std::move(batch),
        [done = make_reply_callback(begin(ConcurrencyClass::kExclusive))](
            const Status& status, const kv::RedisBatchResult& result) mutable {
          if (result.outcome == kv::RedisBatchResult::Outcome::kBlocked) {
            done(status, "-" + std::string(kCannotBlockError) + "\r\n");
          } else {
            done(status, result.replies);
          }
        });
}

void Client::block(const redis::Command& command, Arguments arguments, Route route) {
  ASSERT(blocked_pop_ == nullptr || connection_.is_closed());
  const BlockedPop::Dependencies deps{context_,
                                      context_.wait_queues,
                                      context_.unacked_pops,
                                      connection_,
                                      login_,
                                      pipeline_of(route.group),
                                      pop_state_};
  const auto on_blocked = [this] { context_.tracking.resume(connection_.id()); };
  const auto done = [this, ticket = begin(ConcurrencyClass::kExclusive)](const Status& status,
                                                                         std::string_view bytes) {
    blocked_pop_.reset();
    finish(ticket, status, NoResponsePolicy::kClose,
           [&](ReplyWriter& reply) { connection_.end_reply_with(bytes, reply); });
  };
  const auto pop = std::make_shared<BlockedPop>(deps, command, on_blocked, done);
  blocked_pop_ = pop;
  pop->start(arguments, key_uses_, route.slot);
  if (is_disconnected_) {
    pop->abandon();
  }
}

void Client::run_in_groups(const std::vector<GroupId>& groups, Arguments words,
                           ResponseCallback done) {
  std::string error;
  const redis::Command* const command = redis::find_command(words, error);
  ASSERT(command != nullptr);
  struct Total {
    Status failure = {};
    std::string reply = {};
  };
  const auto collect = [](Total& total, const Status& status, const kv::RedisBatchResult& result) {
    // The client gets one error for all groups. Once a group's outcome is unknown, keep that error:
    // a definite failure would suggest that the command had no effect.
    if (!status.ok() && !is_outcome_unknown(total.failure) &&
        total.failure.code() != Code::kUnknownOutcome) {
      total.failure = status;
    }
    if (!total.reply.starts_with('-')) {
      total.reply = result.replies;
    }
  };
  WhenAll<Total> all;
  for (const GroupId group : groups) {
    CommandBatch batch;
    batch.add(*command, words);
    start(group, std::move(batch), all.add(collect));
  }
  all.then([done = std::move(done)](Total& total) mutable { done(total.failure, total.reply); });
}

// Implements SCRIPT KILL and FUNCTION KILL. They stop whichever script runs in a group, and several
// keyspaces may share that group. So they need the right to write the keys of every keyspace.
void Client::stop_scripts(ReplyTicket ticket) {
  // No keyspace has this id, so only a grant for all keyspaces covers it.
  constexpr Caller::AccessScope kAnyKeyspace{static_cast<uint8_t>(state::ServiceId::kKv),
                                             UINT64_MAX};
  if (caller() != nullptr && !caller()->is_allowed(rights::kWrite, kAnyKeyspace, "")) {
    return connection_.finish(ticket, [](ReplyWriter& reply) {
      reply.error(
          "NOPERM stopping a script requires permission to write all keys of all keyspaces");
    });
  }
  // Reply OK as soon as any group has stopped a script, and NOTBUSY only if all groups have said
  // that they run none. finish() does nothing if the reply is already OK.
  const auto connection = connection_.shared_from_this();
  const auto collect = [connection, ticket](Status& failure, const Status& status,
                                            std::string_view answer, const state::AnswerOrigin&) {
    if (!status.ok()) {
      failure = status;
    } else if (state::code_of(answer) == Code::kOk) {
      connection->finish(ticket, [](ReplyWriter& reply) { reply.ok(); });
    }
  };
  WhenAll<Status> all;
  for (const GroupId group : context_.kv.groups_of(keyspace(), {})) {
    context_.kv.proposer().query({group, state::ServiceId::kKv, {}, state::kStopSpeculationQuery},
                                 all.add(collect));
  }
  all.then([connection, ticket](Status& failure) {
    connection->finish(ticket, [&failure](ReplyWriter& reply) {
      if (failure.ok()) {
        reply.error("NOTBUSY No scripts in execution right now.");
      } else {
        write_redis_error(failure, reply);
      }
    });
  });
}

void Client::start(GroupId group, CommandBatch batch, CommandBatch::Done done) {
  // Copy the fence's lock name, because it points into the command's arguments. Those no longer
  // exist when the Pipeline retries the request.
  auto lock_name = std::make_unique<const std::string>(options_.fence.lock);
  batch.options = {.key = options_.idempotency_key, .fence = options_.fence};
  batch.options.fence.lock = *lock_name;
  batch.mode = options_.mode;
  // The conditions of KV.TXN must never be checked against the stale data of a minority.
  batch.mode.allows_minority = batch.mode.allows_minority && batch.batch.compares.empty();
  batch.done = [done = std::move(done), lock_name = std::move(lock_name)](
                   const Status& status, const kv::RedisBatchResult& result) mutable {
    done(status, result);
  };
  pipeline_of(group).start(std::move(batch));
}

// Returns the callback that ends the current command with an encoded reply.
Client::ResponseCallback Client::make_reply_callback(ReplyTicket ticket) {
  const NoResponsePolicy policy =
      options_.needs_raft_log() ? NoResponsePolicy::kReplyWithError : NoResponsePolicy::kClose;
  return [this, ticket, policy](const Status& status, std::string_view bytes) {
    if (status.ok()) {
      audit_end(ticket, code_of_reply(bytes));
    }
    finish(ticket, status, policy,
           [&](ReplyWriter& reply) { connection_.end_reply_with(bytes, reply); });
  };
}

void Client::finish(ReplyTicket ticket, const Status& status, NoResponsePolicy policy,
                    UniqueFunction<void(ReplyWriter&)> write) {
  audit_end(ticket, status.code());
  if (status.ok()) {
    return connection_.finish(ticket, write);
  }
  if (policy == NoResponsePolicy::kClose && is_outcome_unknown(status)) {
    return connection_.close();
  }
  connection_.finish(ticket, [&](ReplyWriter& reply) { write_status_error(status, reply); });
}

// ---- reset and disconnection --------------------------------------------------------------------

std::string_view Client::last_command() const {
  if (current_entry_ == nullptr) {
    return std::string_view("NULL");
  }
  return current_entry_->name;
}

bool Client::has_session_state() {
  return login_.db() != 0 || attributes.has_chosen_keyspace || !subscriber_.is_unused() ||
         key_watch_id != 0 || context_.tracking.find(connection_.id()) != nullptr ||
         context_.monitors.contains(*this);
}

bool Client::may_create_session_state() const {
  const bool is_waiting = blocked_pop_ != nullptr || cancel_wait_;
  return connection_.in_flight() > 0 && in_flight_class_ != ConcurrencyClass::kPipelined &&
         in_flight_class_ != ConcurrencyClass::kWrites && !is_waiting;
}

std::string_view Client::moving_error() const {
  if (attributes.moving_request != MovingRequest::kSent || !may_be_node_redis()) {
    return {};
  }
  return "TRYAGAIN this node is stopping; repeat the command on the new connection";
}

void Client::end_key_watch() {
  if (key_watch_id != 0) {
    context_.key_watches.loop().stop(std::exchange(key_watch_id, 0));
  }
}

void Client::stop_pushes() {
  context_.subscribers.remove(subscriber_);
  context_.tracking.stop(connection_.id());
  context_.monitors.remove(*this);
}

// As in Redis, RESET keeps the library name and version from CLIENT SETINFO.
void Client::reset() {
  transaction_.extract();
  end_key_watch();
  stop_pushes();
  login_.reset();
  attributes.name.clear();
  attributes.read_only = attributes.no_evict = attributes.no_touch = false;
  attributes.has_chosen_keyspace = false;
  attributes.moving_request = MovingRequest::kOff;
  connection_.set_protocol(2);
  connection_.mute(false);
}

// The services check a caller's rights only when its wait begins, and a wait can last for days.
void Client::on_sweep() {
  if (cancel_wait_) {
    login_.recheck_credentials();
  }
  if (cancel_wait_ && login_.revocations() != revocations_before_wait_) {
    std::exchange(cancel_wait_, nullptr)();
  }
}

void Client::on_disconnect() {
  is_disconnected_ = true;
  if (blocked_pop_ != nullptr) {
    blocked_pop_->abandon();
  }
  if (connection_.is_closed()) {
    context_.unacked_pops.on_closed(pop_state_);
    stop_pushes();
    end_key_watch();
    // Still run the batched commands: a client may disconnect without waiting for its replies.
    (void)flush_batches();
    if (!std::ranges::all_of(pipelines_, &Pipeline::is_idle)) {
      std::vector<std::weak_ptr<Connection>>& closed = context_.closed_connections;
      if (closed.size() == closed.capacity()) {
        std::erase_if(closed, [](const auto& connection) { return connection.expired(); });
      }
      closed.push_back(connection_.weak_from_this());
    }
  }
  if (cancel_wait_) {
    std::exchange(cancel_wait_, nullptr)();
  }
}

void Client::drop_callbacks() {
  for (const std::unique_ptr<Pipeline>& pipeline : pipelines_) {
    pipeline->drop_callbacks();
  }
}

bool Client::is_waiting_for(GroupId group, std::string_view encoded_commands) const {
  return std::ranges::any_of(pipelines_, [&](const std::unique_ptr<Pipeline>& pipeline) {
    return pipeline->group() == group && pipeline->is_waiting_for(encoded_commands);
  });
}

}  // namespace quorate::resp
