// SPDX-License-Identifier: Apache-2.0
#include "resp/client/pipeline.h"

#include <algorithm>
#include <numeric>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/mutant.h"
#include "base/shrink.h"
#include "redis/db_index.h"
#include "resp/client/large_replies.h"
#include "resp/commands/command_spec.h"
#include "state/slots.h"

namespace quorate::resp {
namespace {

// The size limits for batching commands into one request. A single command may be larger.
constexpr size_t kRequestCommandsMax = 1'000;
constexpr size_t kBatchedBytesMax = 1024 * 1024;
// How long a batch is retried while its group has no leader. It is long enough for several
// elections.
constexpr Duration kLeaderTimeout = Duration::seconds(10);
// A batch that has spent that time waiting for earlier subscriptions still gets one short attempt.
constexpr Duration kRequestTimeoutMin = Duration::seconds(1);
constexpr Duration kRetryPauseStep = Duration::millis(2);
constexpr Duration kRetryPauseMax = Duration::millis(50);
// A restarted node refuses absolute expiry times until it has checked its clock against the
// cluster's time. For up to this long after startup, writes wait for that check, so that clients
// normally never see that error.
constexpr Duration kClockCheckTimeout = Duration::seconds(5);

bool is_short_of_space(const Status& status) {
  return status.reason() == Reason::kOutOfMemory || status.reason() == Reason::kDiskFull;
}

// True if the client may not write any key of its keyspace.
bool is_read_only_user(const LoginState& login) {
  if (login.caller() == nullptr || login.has_rights(rights::kWrite, "")) {
    return false;
  }
  const Caller::AccessScope scope{static_cast<uint8_t>(state::ServiceId::kKv),
                                  login.keyspace().value()};
  return std::ranges::none_of(login.caller()->grants_in(scope), [](const Caller::Grant* grant) {
    return (grant->rights & rights::kWrite) != 0;
  });
}

// While memory is short, a script is run but undone if it adds data. Refusing all scripts would
// also stop those that release a lock or drain a queue.
kv::RedisBatch::GrowthPolicy growth_policy(const Backend& backend, bool can_be_undone) {
  using enum kv::RedisBatch::GrowthPolicy;
  if (!can_be_undone || !backend.is_short_of_memory()) {
    return kAny;
  }
  return backend.kv.proposer().has_memory_reserve() ? kOnlyIfDraining : kNone;
}

// True if the client has asked for a weaker consistency, or if this node serves minority reads now.
bool may_read_stale_data(Backend& backend, GroupId group, state::ReadMode mode) {
  return mode.consistency != state::Consistency::kLinearizable ||
         backend.kv.proposer().read_local(group, state::ServiceId::kKv, mode).origin.staleness >
             Duration();
}

bool runs_lua(std::string_view commands) {
  std::vector<std::string_view> words;
  for (Reader reader(commands); redis::read_command(reader, words);) {
    const redis::Command* const command = redis::find_command(words.front());
    if (command != nullptr && (command->flags & kRunsLua) != 0) {
      return true;
    }
  }
  return false;
}

// Returns the database in which the scripts of a batch have run, or nullopt if there may be
// several. A transaction can select another database before and after each script.
std::optional<redis::DbIndex> database_of_scripts(const CommandBatch& sent,
                                                  const kv::RedisBatchResult& result) {
  if (std::ranges::count(result.script_calls, "select", &redis::ScriptCallCount::name) > 0) {
    return std::nullopt;
  }
  std::optional<redis::DbIndex> found;
  redis::DbIndex db = sent.batch.db;
  std::vector<std::string_view> words;
  for (Reader reader(sent.commands); redis::read_command(reader, words);) {
    const redis::Command* const command = redis::find_command(words.front());
    if (command != nullptr && command->name == "select" && words.size() == 2) {
      db = redis::parse_db_index(words[1]).value_or(db);
    } else if (command != nullptr && (command->flags & kRunsLua) != 0) {
      if (found.value_or(db) != db) {
        return std::nullopt;
      }
      found = db;
    }
  }
  return found.value_or(db);  // the script may be in the ELSE branch of KV.TXN
}

}  // namespace

void CommandBatch::add(const redis::Command& command, Arguments arguments) {
  redis::append_command(arguments, commands);
  // Replicas might compute different results for a kSpeculative command: a script, or a geo
  // command, which depends on the machine's libm. If the batch writes, only the leader runs it, and
  // replicates the effects. A batch of geo reads replicates nothing, so it stays a query.
  has_speculative = has_speculative || (command.flags & kSpeculative) != 0;
  writes = writes || !command.is_plain_read();
  ends_with_simple_set = (command.flags & kConvertibleToPut) != 0 && arguments.size() == 3;
}

std::vector<kv::RedisBatch::CommandRange> CommandBatch::transaction_ranges() const {
  std::vector<kv::RedisBatch::CommandRange> ranges;
  ranges.reserve(transactions.size());
  uint32_t position = 0;
  for (auto ticket = tickets.begin(); ranges.size() < transactions.size(); ++ticket) {
    const SharedTransaction& transaction = transactions[ranges.size()];
    if (*ticket != transaction.ticket) {
      ++position;
      continue;
    }
    ranges.push_back({position, position + static_cast<uint32_t>(transaction.command_count)});
    position = ranges.back().end;
  }
  return ranges;
}

size_t CommandBatch::first_ticket_bytes() const {
  Reader reader(commands);
  std::vector<std::string_view> words;
  for (size_t count = begins_with_transaction() ? transactions.front().command_count : 1;
       count > 0 && redis::read_command(reader, words); --count) {
  }
  return commands.size() - reader.remaining();
}

// ---- batching -----------------------------------------------------------------------------------

bool Pipeline::can_add(Arguments arguments) const {
  // A node that is short of memory still accepts a SET that does not enlarge its value. It only
  // checks for this case if the SET is sent alone (as a kv::Put), so do not batch commands then.
  if (!is_idle() && backend_.is_short_of_memory()) {
    return false;
  }
  if (next_batch_.tickets.empty()) {
    return true;
  }
  size_t bytes = 0;
  for (const std::string_view argument : arguments) {
    bytes += argument.size() + 1;
  }
  return has_room_for(bytes);
}

bool Pipeline::has_room_for(size_t bytes) const {
  return next_batch_.tickets.size() < kRequestCommandsMax &&
         next_batch_.commands.size() + bytes <= kBatchedBytesMax;
}

// A script may only use the keys of its partition. A keyspace has at most one partition in a group,
// so the slot of any command identifies that partition for the whole batch.
inline void Pipeline::add_ticket(ReplyTicket ticket, uint16_t slot) {
  ASSERT(next_batch_.tickets.size() < kRequestCommandsMax);
  ASSERT(next_batch_.tickets.empty() || next_batch_.tickets.back() < ticket,
         "commands must keep their order");
  if (next_batch_.tickets.empty()) {
    next_batch_.rights_checked_at = login_.rights_checked_at();
  }
  next_batch_.slot = slot;
  next_batch_.tickets.push_back(ticket);
}

void Pipeline::add(const redis::Command& command, Arguments arguments, uint16_t slot,
                   ReplyTicket ticket) {
  add_ticket(ticket, slot);
  const bool had_write = next_batch_.writes;
  next_batch_.add(command, arguments);
  // XREADGROUP is first tried as a read, so that polling an idle stream does not fill the log.
  if ((command.flags & kBlocking) != 0) {
    next_batch_.writes = had_write;
  }
}

void Pipeline::add_transaction(const CommandBatch& commands,
                               CommandBatch::SharedTransaction transaction) {
  add_ticket(transaction.ticket, commands.slot);
  next_batch_.commands += commands.commands;
  next_batch_.writes = next_batch_.writes || commands.writes;
  next_batch_.has_speculative = next_batch_.has_speculative || commands.has_speculative;
  next_batch_.ends_with_simple_set = false;  // a kv::Put would not get the reply of EXEC
  next_batch_.transactions.push_back(std::move(transaction));
}

bool Pipeline::flush() {
  if (state_ != State::kIdle || next_batch_.tickets.empty()) {
    return false;
  }
  ASSERT(in_flight_batch_.tickets.empty() && !in_flight_batch_.done,
         "at most one batch may be in flight");
  // The two batches swap their buffers, so that a steady pipeline allocates nothing.
  in_flight_batch_.commands.swap(next_batch_.commands);
  in_flight_batch_.tickets.swap(next_batch_.tickets);
  in_flight_batch_.transactions.swap(next_batch_.transactions);
  in_flight_batch_.slot = next_batch_.slot;
  in_flight_batch_.rights_checked_at = next_batch_.rights_checked_at;
  in_flight_batch_.mode = state::kUnspecifiedRead;  // commands with a READ prefix never get here
  in_flight_batch_.ends_with_simple_set = next_batch_.ends_with_simple_set;
  in_flight_batch_.writes = std::exchange(next_batch_.writes, false);
  in_flight_batch_.has_speculative = std::exchange(next_batch_.has_speculative, false);
  begin_batch();
  return true;
}

void Pipeline::start(CommandBatch batch) {
  ASSERT(batch.done && batch.tickets.empty());
  if (state_ != State::kIdle) {
    queued_.push_back(std::move(batch));
    return;
  }
  ASSERT(in_flight_batch_.tickets.empty() && !in_flight_batch_.done,
         "at most one batch may be in flight");
  in_flight_batch_ = std::move(batch);
  begin_batch();
}

// ---- sending ------------------------------------------------------------------------------------

void Pipeline::begin_batch() {
  deadline_ = Instant::never();
  uses_other_resp_version_ = false;
  is_behind_subscriptions_ = false;
  is_split_ = false;
  send();
}

// Checks the user's rights again before a batch is sent, because the batch may have waited for an
// hour behind slow scripts. Returns true if it may be sent now. If the check is still running, the
// batch is sent later. If the rights were revoked, the connection is closed, as Redis does when a
// user is deleted.
bool Pipeline::confirm_rights() {
  // The caller of start() has just checked the rights, so only a retry needs a check.
  const bool is_standalone_batch = in_flight_batch_.tickets.empty();
  if (is_standalone_batch && deadline_ == Instant::never()) {
    revocations_at_start_ = login_.revocations();
    return true;
  }
  login_.recheck_credentials();
  if (login_.is_checking_rights()) {
    state_ = State::kPaused;
    login_.when_rights_current([this] { send_later({}); });
    return false;
  }
  if (is_standalone_batch && revocations_at_start_ != login_.revocations()) {
    connection_.close();
    on_failure(Status(Code::kPermissionDenied, "the user's permissions have changed"));
    return false;
  }
  if (is_standalone_batch ||
      std::exchange(in_flight_batch_.rights_checked_at, login_.rights_checked_at()) ==
          login_.rights_checked_at()) {
    return true;
  }
  std::vector<std::string_view> words;
  std::string error;
  for (Reader reader(in_flight_batch_.commands); redis::read_command(reader, words);) {
    const redis::Command& command = *redis::find_command(words, error);
    const Status status =
        kv::Api::check_permission(login_.caller(), login_.keyspace(), command, words);
    if (!status.ok()) {
      login_.audit(command.name, "403");
      next_batch_ = {};  // these commands must not run without their predecessors
      connection_.close();
      on_failure(status);
      return false;
    }
  }
  return true;
}

// Lets the node's earlier subscriptions go first. Returns true if the batch may be sent now, and
// otherwise sends it later. Without a leader, both the subscriptions and the batch wait for one, so
// the first wait is deducted from the batch's timeout.
bool Pipeline::follow_subscriptions() {
  const bool is_write = in_flight_batch_.needs_log();
  if ((!is_write && may_read_stale_data(backend_, group_, in_flight_batch_.mode)) ||
      std::exchange(is_behind_subscriptions_, true)) {
    return true;
  }
  auto resume = [this, connection_ref = connection_.shared_from_this(),
                 paused_at = backend_.clock.now()] {
    Duration& timeout = in_flight_batch_.options.timeout;
    timeout = std::max(timeout - (backend_.clock.now() - paused_at), kRequestTimeoutMin);
    send();
  };
  const auto kind = is_write ? Backend::RequestKind::kWrite : Backend::RequestKind::kRead;
  if (backend_.try_admit(login_.keyspace(), group_, kind, std::move(resume))) {
    return true;
  }
  state_ = State::kPaused;
  return false;
}

// Sends the batch `in_flight_batch_` to its group. Handing the batch to the Api must be the last
// step here, because the completion callback may run synchronously and send the next batch.
void Pipeline::send() {
  // Backpressure: produce no more replies until the client has read the earlier ones.
  if (!in_flight_batch_.tickets.empty() && !connection_.is_closed() &&
      connection_.is_congested(in_flight_batch_.tickets.front())) {
    state_ = State::kPaused;
    return connection_.notify_on_progress([this] { send_later({}); });
  }
  state_ = State::kSent;
  if (backend_.authenticator != nullptr && !confirm_rights()) {
    return;
  }
  if (deadline_ == Instant::never()) {
    deadline_ = backend_.clock.now() + kLeaderTimeout;
    in_flight_batch_.options.timeout = kLeaderTimeout;
    retries_ = 0;
  }
  if (backend_.pending_subscription_batches != 0 && !follow_subscriptions()) {
    return;
  }
  // The node retries a write internally, for example after a change of leader. The group recognizes
  // those retries by the client's ONCE id if there is one, and otherwise by this node's Raft client
  // session.
  const bool has_idempotency_key = !in_flight_batch_.options.key.none();
  const SessionId session = has_idempotency_key ? SessionId() : state::kOwnSession;
  if (in_flight_batch_.ends_with_simple_set && send_as_put(session)) {
    return;
  }
  if (in_flight_batch_.writes && backend_.kv.proposer().is_clock_skewed() &&
      backend_.clock.now() < backend_.created_at + kClockCheckTimeout) {
    return send_later(kRetryPauseMax);
  }
  kv::WriteOptions options = in_flight_batch_.options;
  options.session = session;
  options.caller = login_.caller();
  const bool writes = in_flight_batch_.needs_log();
  kv::RedisBatch& batch = in_flight_batch_.batch;
  // A reader's commands can need the log too, after ONCE, or because SORT counts as a write. Only
  // the leader runs them, so that a reader cannot occupy every replica.
  batch.is_speculative = writes && (in_flight_batch_.has_speculative || is_read_only_user(login_));
  batch.keyspace = login_.keyspace();
  batch.db = login_.db();
  batch.level = backend_.active_level();
  batch.is_resp3 = (connection_.protocol() == 3) != uses_other_resp_version_;
  // The seed is for commands such as SPOP. With an idempotency key (ONCE), it must be constant,
  // because the group only recognizes a client's retry if the request has the same bytes.
  batch.seed = has_idempotency_key ? 0 : backend_.random() >> 40;
  batch.growth = growth_policy(backend_, batch.is_speculative && !has_idempotency_key);
  // The group stores the answer to a ONCE command for retries, but a large reply is not kept.
  batch.accepts_large_reply = backend_.large_replies != nullptr && !has_idempotency_key;
  batch.commands = in_flight_batch_.commands;
  batch.transactions = in_flight_batch_.transaction_ranges();
  if (is_split_) {
    batch.commands = batch.commands.substr(0, in_flight_batch_.first_ticket_bytes());
    batch.transactions.resize(in_flight_batch_.begins_with_transaction() ? 1 : 0);
  }
  // A retry with ONCE has the same user, but may come from another address.
  batch.client =
      batch.is_speculative && !has_idempotency_key ? connection_.peer() : std::string_view();
  batch.user = batch.is_speculative && options.caller ? options.caller->name() : std::string_view();
  batch.access = backend_.kv.client_access_of(options.caller, batch.keyspace, in_flight_batch_.slot,
                                              batch.is_speculative);
  submit(options);
}

void Pipeline::submit(const kv::WriteOptions& options) {
  auto done = [this, connection_ref = connection_.shared_from_this()](
                  const Result<kv::RedisBatchResult>& result, const state::AnswerOrigin& origin) {
    on_result(result, origin.node);
  };
  if (in_flight_batch_.needs_log()) {
    backend_.kv.propose_redis_batch(group_, in_flight_batch_.batch, options, std::move(done));
  } else {
    backend_.kv.query_redis_batch(
        group_, in_flight_batch_.batch,
        {.mode = in_flight_batch_.mode, .timeout = options.timeout, .caller = options.caller},
        std::move(done));
  }
}

// Sends a batch that consists of one plain SET as a kv::Put, for which the state machine has a fast
// path. Returns false if the batch does not qualify.
bool Pipeline::send_as_put(SessionId session) {
  if (in_flight_batch_.tickets.size() != 1 || in_flight_batch_.commands.size() > kBatchedBytesMax) {
    return false;
  }
  Reader reader(in_flight_batch_.commands);
  (void)reader.varint();  // the number of words
  (void)reader.bytes();   // the name
  const kv::Put put{.keyspace = login_.database(), .key = reader.bytes(), .value = reader.bytes()};
  if (!redis::key_error(put.key).empty()) {
    return false;
  }
  backend_.kv.write_to_group(
      group_, put, {.session = session, .timeout = in_flight_batch_.options.timeout},
      [this, connection_ref = connection_.shared_from_this()](
          const Result<kv::PutResult>& put_result, const state::AnswerOrigin&) {
        if (!put_result.ok()) {
          return on_failure(put_result.status());
        }
        report_if_slow(1);
        record_write(put_result->revision, put_result->revision);
        connection_.finish(in_flight_batch_.tickets.front(),
                           [](ReplyWriter& reply) { reply.ok(); });
        end_batch(put_result.status(), {});
      });
  return true;
}

void Pipeline::send_later(Duration delay) {
  ASSERT(state_ != State::kIdle);
  state_ = State::kPaused;
  backend_.run_after(delay, [this, connection_ref = connection_.shared_from_this()] {
    ASSERT(state_ == State::kPaused, "a paused batch must be resumed only once");
    send();
  });
}

// ---- answers ------------------------------------------------------------------------------------

void Pipeline::record_write(Revision first, Revision last) {
  if (backend_.on_written && !first.none() && first <= last) {
    backend_.on_written(connection_.id(), {group_, first, last});
  }
}

void Pipeline::record_script_calls(const kv::RedisBatchResult& result) {
  const auto audit = [this](std::string_view name, std::string_view outcome) {
    login_.audit(str_format("{} {} in a script", name, login_.keyspace_name()), outcome);
  };
  for (const std::string_view name : result.destructive_commands) {
    const auto calls = std::ranges::find(result.script_calls, name, &redis::ScriptCallCount::name);
    if (calls != result.script_calls.end() && calls->failed == calls->executed) {
      audit(name, "refused");
      continue;
    }
    audit(name, "requested");
    login_.report_flush(name, database_of_scripts(in_flight_batch_, result),
                        deadline_ - kLeaderTimeout);
  }
  for (const redis::ScriptCallCount& calls : result.script_calls) {
    if (calls.denied > 0) {
      audit(calls.name, "403");  // the script may have hidden the error with pcall
    }
    if (backend_.on_script_calls) {
      backend_.on_script_calls(calls);
    }
  }
}

void Pipeline::on_result(const Result<kv::RedisBatchResult>& result, NodeId node) {
  if (!result.ok()) {
    on_failure(result.status());
  } else if (result->outcome == kv::RedisBatchResult::Outcome::kNoReplyMemory) {
    wait_for_reply_memory();
  } else if (result->large_reply_id != 0) {
    fetch_large_reply(*result, node);
  } else {
    on_batch_response(*result);
  }
}

// Only reads have run, so `batch_result` has no views that could dangle, and the batch is safe to
// repeat.
void Pipeline::fetch_large_reply(const kv::RedisBatchResult& batch_result, NodeId node) {
  auto done = [this, connection_ref = connection_.shared_from_this(),
               result = batch_result](Result<std::string> replies) mutable {
    if (replies.status().reason() == Reason::kOverloaded) {
      return wait_for_reply_memory();
    }
    if (!replies.ok()) {
      return on_failure(replies.status());
    }
    result.replies = *replies;
    connection_.set_movable_buffer(&*replies);
    on_batch_response(result);
    connection_.set_movable_buffer(nullptr);
  };
  const size_t bytes =
      std::accumulate(batch_result.reply_sizes.begin(), batch_result.reply_sizes.end(), size_t{0});
  backend_.large_replies->fetch({node, batch_result.large_reply_id, bytes},
                                backend_.lifetime.guard(std::move(done)));
}

// The pause is long, because each attempt occupies the partition. After it, clients that have read
// nothing can be disconnected to make room.
void Pipeline::wait_for_reply_memory() {
  if (backend_.clock.now() < deadline_ && !connection_.is_closed()) {
    return send_later(listener::kSlowReaderTimeout);
  }
  on_failure(LargeReplies::out_of_memory_error());
}

void Pipeline::on_batch_response(const kv::RedisBatchResult& result) {
  ASSERT(state_ == State::kSent && deadline_ != Instant::never());
  record_write(result.first_revision, result.revision);
  record_script_calls(result);
  if (in_flight_batch_.is_probe && result.outcome == kv::RedisBatchResult::Outcome::kNeedsWrite) {
    return end_batch(Status(), result);
  }
  const bool is_large = result.outcome == kv::RedisBatchResult::Outcome::kLargeReply;
  const bool needs_log = is_large || result.outcome == kv::RedisBatchResult::Outcome::kNeedsWrite ||
                         result.outcome == kv::RedisBatchResult::Outcome::kTooLong;
  if (needs_log && result.reply_sizes.empty()) {
    // A read-only query stops at a command that needs to write or takes too long. Here that was the
    // first command, so resend the batch as a write. Mark a slow read as speculative: the leader
    // then runs it in time slices, and logs only its effects, of which there are none. Blocking
    // commands are the exception, because a speculative pop could not be put back. A read with a
    // large reply takes the same path as a slow one.
    in_flight_batch_.writes = true;
    in_flight_batch_.has_speculative =
        in_flight_batch_.has_speculative || is_large ||
        (result.outcome == kv::RedisBatchResult::Outcome::kTooLong &&
         in_flight_batch_.batch.kind != kv::RedisBatch::Kind::kBlocking);
    // Each attempt scans the arguments several times, so a large batch yields to others first.
    if (in_flight_batch_.commands.size() > kBatchedBytesMax) {
      return send_later(kRetryPauseStep);
    }
    return send();
  }
  report_if_slow(result.reply_sizes.size());
  backend_.lookups += result.lookups;
  if (uses_other_resp_version_) {
    ASSERT(in_flight_batch_.tickets.empty(), "a command with ONCE must be sent alone");
    const std::string replies = convert_replies(result.replies, connection_.protocol());
    kv::RedisBatchResult converted = result;
    converted.replies = replies;
    return end_batch(Status(), converted);
  }
  if (!in_flight_batch_.done) {
    deliver(result);
  }
  if (in_flight_batch_.tickets.empty()) {
    return end_batch(Status(), result);
  }
  // If the connection was closed, for example by CLIENT KILL, drop the rest of the batch, since
  // each command may take seconds. Drop the next batch too: it must not run without its
  // predecessors.
  if (connection_.is_closed()) {
    next_batch_ = {};
    return end_batch(Status(), result);
  }
  // The group has stopped partway through the batch, for example at a slow command. Send the rest
  // from a timer instead of directly, which is fair to other clients and avoids deep recursion.
  deadline_ = Instant::never();
  send_later({});
}

// Reports the batch to SLOWLOG if it took too long. `count` is the number of commands that the
// group has run.
void Pipeline::report_if_slow(size_t count) {
  const Duration elapsed = backend_.clock.now() - deadline_ + kLeaderTimeout;
  if (elapsed >= backend_.slow_threshold && backend_.on_slow_request) {
    backend_.on_slow_request(connection_, elapsed, in_flight_batch_.commands, count);
  }
}

// Writes the replies, and removes their commands from the batch.
void Pipeline::deliver(const kv::RedisBatchResult& result) {
  std::vector<ReplyTicket>& tickets = in_flight_batch_.tickets;
  std::vector<CommandBatch::SharedTransaction>& transactions = in_flight_batch_.transactions;
  auto ticket = tickets.begin();
  auto transaction = transactions.begin();
  std::string_view replies = result.replies;
  size_t count = 0;  // of commands
  for (; ticket != tickets.end() && count < result.reply_sizes.size(); ++ticket) {
    if (transaction != transactions.end() && transaction->ticket == *ticket) {
      deliver_transaction(*transaction++, result, count, replies);
      continue;
    }
    const std::string_view bytes = replies.substr(0, result.reply_sizes[count++]);
    replies.remove_prefix(bytes.size());
    connection_.finish(*ticket,
                       [&](ReplyWriter& reply) { connection_.end_reply_with(bytes, reply); });
  }
  tickets.erase(tickets.begin(), ticket);
  transactions.erase(transactions.begin(), transaction);
  if (!tickets.empty()) {
    Reader reader(in_flight_batch_.commands);
    std::vector<std::string_view> words;
    for (size_t at = 0; at < count && redis::read_command(reader, words); ++at) {
    }
    in_flight_batch_.commands.erase(0, in_flight_batch_.commands.size() - reader.remaining());
  }
}

// The transaction begins at `position` and at the front of `replies`. Both move past it.
void Pipeline::deliver_transaction(CommandBatch::SharedTransaction& transaction,
                                   const kv::RedisBatchResult& result, size_t& position,
                                   std::string_view& replies) {
  const bool was_undone = std::ranges::binary_search(result.undone_transactions, position);
  const size_t end = std::min(position + transaction.command_count, result.reply_sizes.size());
  kv::RedisBatchResult part{.db = result.db};
  part.reply_sizes.assign(result.reply_sizes.data() + position, result.reply_sizes.data() + end);
  part.replies = replies.substr(
      0, std::accumulate(part.reply_sizes.begin(), part.reply_sizes.end(), size_t{0}));
  position = end;
  replies.remove_prefix(part.replies.size());
  if (!was_undone) {
    return transaction.on_commit(part);
  }
  connection_.finish(transaction.ticket,
                     [&](ReplyWriter& reply) { connection_.end_reply_with(part.replies, reply); });
}

bool is_timeout_caused_by_cluster(const Caller* caller, RequestKind kind) {
  const auto allows_writes = [kind](const Caller::Grant& grant) {
    const bool is_for_keys = grant.service == static_cast<uint8_t>(state::ServiceId::kKv);
    return (grant.rights & rights::kWrite) != 0 &&
           (grant.service == Caller::kEveryService || is_for_keys == (kind == RequestKind::kKeys));
  };
  return kind != RequestKind::kCache &&
         (caller == nullptr || std::ranges::any_of(caller->grants(), allows_writes));
}

void report_failure(Backend& backend, const LoginState& login, const FailedRequest& request,
                    const Status& status) {
  if (info_of(status.code()).retry != RetrySafety::kNo && !is_short_of_space(status) &&
      backend.on_timeout) {
    // Any client can cause its own refusals, and a reader must not be able to make nodes unready.
    backend.on_timeout(request.group, request.started_at, login.caller(),
                       status.code() == Code::kResourceExhausted ||
                           !is_timeout_caused_by_cluster(login.caller(), request.kind) ||
                           (request.kind == RequestKind::kKeys && is_read_only_user(login)));
  }
}

// A node that is short of memory or disk space refuses a whole batch for one command that adds
// data. But a transaction must fail alone, so the parts of the batch are then sent one at a time.
void Pipeline::split_batch(const Status& status) {
  CommandBatch& batch = in_flight_batch_;
  if (std::exchange(is_split_, true)) {  // only the first part was sent
    const ReplyTicket ticket = batch.tickets.front();
    batch.commands.erase(0, batch.first_ticket_bytes());
    if (batch.begins_with_transaction()) {
      batch.transactions.erase(batch.transactions.begin());
    }
    batch.tickets.erase(batch.tickets.begin());
    connection_.finish(ticket, [&](ReplyWriter& reply) { write_redis_error(status, reply); });
  }
  deadline_ = Instant::never();
  send_later({});
}

void Pipeline::on_failure(const Status& status) {
  ASSERT(state_ == State::kSent);
  if (is_short_of_space(status) && in_flight_batch_.tickets.size() > 1 &&
      (is_split_ || !in_flight_batch_.transactions.empty())) {
    return split_batch(status);
  }
  if (may_be_protocol_mismatch(in_flight_batch_.options, status) &&
      !std::exchange(uses_other_resp_version_, true)) {
    return send();
  }
  const bool was_not_executed =
      info_of(status.code()).retry == RetrySafety::kSafe && !is_short_of_space(status);
  if (was_not_executed && backend_.clock.now() < deadline_ && !connection_.is_closed()) {
    return send_later(std::min(kRetryPauseStep * retries_++, kRetryPauseMax));
  }
  if (MUTANT(pipeline_retries_unknown_outcomes) && status.code() == Code::kUnknownOutcome &&
      !connection_.is_closed()) {
    return send_later(kRetryPauseMax);
  }
  report_failure(backend_, login_, {group_, deadline_ - kLeaderTimeout}, status);
  // The script may have called a command such as FLUSHALL, but the response that would say so is
  // lost. So write an audit log entry to be safe.
  if (status.code() == Code::kUnknownOutcome && runs_lua(in_flight_batch_.commands) &&
      login_.has_rights(rights::kWrite | rights::kDangerous, "")) {
    login_.audit(str_format("a script in {} with an unknown outcome", login_.keyspace_name()),
                 "requested");
  }
  if (is_outcome_unknown(status) && !in_flight_batch_.done &&
      !MUTANT(pipeline_reports_lost_leader)) {
    connection_.close();
    // Drop the queued commands too: they must not overtake a batch that may still be applied.
    next_batch_ = {};
  }
  for (const ReplyTicket ticket : in_flight_batch_.tickets) {
    connection_.finish(ticket, [&](ReplyWriter& reply) { write_redis_error(status, reply); });
  }
  end_batch(status, {});
}

void Pipeline::end_batch(const Status& status, const kv::RedisBatchResult& result) {
  ASSERT(state_ == State::kSent);
  state_ = State::kIdle;
  if (in_flight_batch_.done) {
    // The callback may start another batch.
    CommandBatch finished_batch = std::exchange(in_flight_batch_, {});
    finished_batch.done(status, result);
  } else {
    in_flight_batch_.tickets.clear();
    in_flight_batch_.transactions.clear();
    in_flight_batch_.commands.clear();
    if (in_flight_batch_.commands.capacity() > kBatchedBytesMax / 16) {
      shrink_to_fit(in_flight_batch_.commands);
    }
    flush();
  }
  if (state_ == State::kIdle && !queued_.empty()) {
    CommandBatch next = std::move(queued_.front());
    queued_.erase(queued_.begin());
    start(std::move(next));
  }
}

// If the cluster gives no definite answer, for example because it has no leader, the client's
// connection is closed, as if a Redis server had failed. Rejections for overload or lack of memory
// are excluded: the client must see these errors, or it would reconnect and resend the command.
// The same holds for a retry whose id was forgotten.
bool is_outcome_unknown(const Status& status) {
  return info_of(status.code()).retry != RetrySafety::kNo && !is_short_of_space(status) &&
         status.reason() != Reason::kOverloaded && status.reason() != Reason::kOutsideDedupWindow;
}

// Re-encodes `replies` in the RESP version `protocol`. Nested values need no recursion, because an
// array or map is just a header with a size, followed by its elements as ordinary values.
std::string convert_replies(std::string_view replies, int protocol) {
  constexpr size_t kVerbatimPrefixBytes = 4;  // "txt:"
  std::string out;
  ReplyWriter reply(out, protocol);
  const auto consume = [&replies](size_t bytes) {
    const std::string_view part = replies.substr(0, bytes);
    replies.remove_prefix(std::min(part.size() + 2, replies.size()));
    return part;
  };
  while (!replies.empty()) {
    const char type = replies.front();
    replies.remove_prefix(1);
    const std::string_view text = consume(replies.find("\r\n"));
    uint64_t size = 0;
    const bool has_size = parse_whole_number(text, size);
    if (type == '_' || ((type == '$' || type == '*') && !has_size)) {
      reply.null();
    } else if (type == '$') {
      reply.bulk(consume(size));
    } else if (type == '=') {
      const std::string_view verbatim = consume(size);
      reply.verbatim(verbatim.substr(std::min(verbatim.size(), kVerbatimPrefixBytes)));
    } else if (type == '%') {
      reply.map(size);
    } else if (type == '~') {
      reply.set(size);
    } else if (type == '#') {
      reply.boolean(text == "t");
    } else if (type == ',' || type == '(') {
      reply.number(text);
    } else {
      out.append(1, type).append(text).append("\r\n");
    }
  }
  return out;
}

}  // namespace quorate::resp
