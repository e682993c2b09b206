// SPDX-License-Identifier: Apache-2.0
#include "redis/call.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "redis/collection.h"
#include "redis/messages.h"
#include "state/decimal.h"
#include "state/machine.h"

namespace quorate::redis {
namespace {

// The exception that aborts a command. Only execute() catches it.
struct CommandAborted {
  Outcome outcome;
  std::string error;
};

// The cost of the exception that aborts a failed command, in steps of its WorkBudget. Unwinding the
// stack takes about ten microseconds.
constexpr uint64_t kExceptionSteps = 100;

constexpr char kScriptStoppedError[] =
    "ERR the command was stopped, or ran for more than 5 seconds; it has changed nothing";
constexpr char kTooManySteps[] =
    "TOOLARGE the request needs too much work; nothing was changed. Split it into smaller ones";
constexpr char kTooMuchMemory[] =
    "TOOLARGE the request needs too much memory; nothing was changed. Split it into smaller ones";

constexpr std::string_view kKeyPermissionError =
    "NOPERM this user has no permissions to access one of the keys used as arguments";
constexpr std::string_view kCommandDenied =
    "ERR The user executing the script can't run this command or subcommand";
constexpr std::string_view kEmptyKey = "ERR a key must not be empty";
constexpr std::string_view kMultiplePartitionsError =
    "ERR this keyspace has several partitions, and a script only sees one of them";
constexpr std::string_view kCrossPartitionPublishError =
    "ERR this keyspace has several partitions, and a script can only publish to the channels of "
    "its own; give the channel the hash tag of its keys";

// Returns `error` as a Status if it is a limit error, and ok otherwise. A limit error comes from a
// limit of Quorate that Redis does not have, and rolls back the whole script or transaction (see
// BatchContext::limit_error). A command that rejects input which Redis accepts must use an error
// listed here.
//
// The error EXISTS is a limit error only if a unique index was violated, and not if the client's
// own condition, such as NX, has failed.
Status limit_status_of(std::string_view error) {
  const Status status = parse_error(error);
  const bool is_limit = status.code() == Code::kTooLarge || status.code() == Code::kQuotaExceeded ||
                        status.reason() == Reason::kNotUnique || error == kEmptyKey ||
                        error == kMultiplePartitionsError || error == kCrossPartitionPublishError ||
                        error == kClockSkewed;
  if (is_limit) {
    return status;
  }
  return Status();
}

// Says how to get the data of a reply that is too large.
std::string_view paging_advice(const Command& command) {
  static constexpr std::pair<std::string_view, std::string_view> kAdviceByGroupOrName[] = {
      {"hash", "read the hash in pages with HSCAN"},
      {"set", "read the set in pages with SSCAN"},
      {"sorted-set", "read the sorted set in pages with ZSCAN or ZRANGE"},
      {"list", "read the list in pages with LRANGE"},
      {"stream", "read the stream in pages with XRANGE and COUNT"},
      {"string", "read fewer keys with each MGET or MULTI"},
      {"keys", "read the keys in pages with SCAN, outside a MULTI or script"},
      {"sort", "read the result in pages with LIMIT"},
      {"sort_ro", "read the result in pages with LIMIT"}};
  for (const auto& [subject, advice] : kAdviceByGroupOrName) {
    if (subject == command.group || (command.group == "generic" && subject == command.name)) {
      return advice;
    }
  }
  return "ask for less";
}

void add_effect(BatchContext& context, Arguments arguments) {
  if (context.effects_db != context.db) {
    const std::string db = std::to_string(context.db);
    append_command(std::array<std::string_view, 2>{"select", db}, *context.effects);
    context.effects_db = context.db;
  }
  append_command(arguments, *context.effects);
}

// Charges the budget for the size of a reply. This happens after the command has run, so it cannot
// fail that command. It only leaves less budget for the next commands of a transaction or script.
void charge_reply(BatchContext& context, size_t bytes) {
  if (context.store != nullptr) {
    context.steps += std::min(bytes, limits::kRedisReplyBytesMax) / 64;
  }
}

void invoke_command(BatchContext& context, const Command& command, Arguments arguments,
                    ReplyWriter& reply) {
  const bool is_speculative = (command.flags & kSpeculative) != 0;
  if (is_speculative && context.store != nullptr && context.effects == nullptr) {
    Call::fail("ERR this command must be executed speculatively on the leader");
  }
  const uint64_t revision = context.view.revision();
  Call call(context, command, arguments, reply);
  call.maybe_yield(4);
  if (context.store != nullptr && (command.flags & kWrite) != 0) {
    context.store->note_write(!may_grow_state(command));
  }
  command.function(call);
  Call::require_ok(context.limit_error);
  call.require_reply_within_limit();
  // Only the leader runs a script, and the log gets the commands that changed data. Record this
  // command for that purpose, unless it is itself a command like EVAL (kSpeculative), whose nested
  // commands have been recorded already.
  if (context.effects != nullptr && !is_speculative && context.view.revision() != revision) {
    add_effect(context, arguments);
  }
  if (context.store != nullptr && command.may_change_state()) {
    call.charge_changes();
    Call::require_ok(context.store->commit());
  }
}

// Returns the error text if the client may not run the command here, otherwise an empty string.
std::string_view access_error(const ClientAccess& access, const Command& command,
                              Arguments arguments) {
  if (access.denies(command)) {
    return kCommandDenied;
  }
  if ((command.flags & kAllKeys) != 0) {
    if (!access.has_rights(command.may_change_state() ? rights::kWrite : rights::kRead, {})) {
      return kKeyPermissionError;
    }
    if (!access.has_all_slots()) {
      return kMultiplePartitionsError;
    }
  }
  KeyUses uses;
  command.add_keys(arguments, uses);
  for (const KeyUse& use : uses) {
    if (!access.has_rights(use.rights, use.key)) {
      return kKeyPermissionError;
    }
    if (access.has_all_slots() ||
        (slot_of(use.key) >= access.first_slot && slot_of(use.key) < access.end_slot)) {
      continue;
    }
    if (command.group != kPubsubCommandGroup) {
      return "ERR Script attempted to access a non local key in a cluster node";
    }
    // A channel's messages are ordered by the group that owns its hash slot. This is another group,
    // and a message published here could overtake earlier ones, so refuse it.
    if (command.may_change_state()) {
      return kCrossPartitionPublishError;
    }
  }
  return {};
}

ScriptCallCount& script_calls_of(BatchContext& context, const Command& command, Arguments words) {
  const bool is_subcommand = !equals_ignore_case(words[0], command.name);
  const ScriptCallCount wanted{is_subcommand ? find_command(words[0])->name : command.name,
                               is_subcommand ? command.name : std::string_view()};
  const auto found = std::ranges::find_if(context.script_calls, [&](const ScriptCallCount& calls) {
    return calls.name == wanted.name && calls.subcommand == wanted.subcommand;
  });
  if (found != context.script_calls.end()) {
    return *found;
  }
  return context.script_calls.emplace_back(wanted);
}

}  // namespace

Outcome execute(BatchContext& context, Arguments arguments, ReplyWriter& reply) {
  std::string error;
  const Command* const command = find_command(arguments, error);
  if (command == nullptr) {
    reply.error(error);
    return Outcome::kDone;
  }
  return execute(context, *command, arguments, reply);
}

Outcome execute(BatchContext& context, const Command& command, Arguments arguments,
                ReplyWriter& reply) {
  const ReplyWriter::Savepoint savepoint = reply.savepoint();
  const size_t effects_size = context.effects == nullptr ? 0 : context.effects->size();
  const DbIndex effects_db = context.effects_db;
  const DbIndex db = context.db;
  const LookupCounters lookups = context.lookups;
  const uint64_t temporary_bytes = context.temporary_bytes;
  const bool may_change = context.store != nullptr && command.may_change_state();
  if (may_change) {
    context.store->begin();
  }
  CommandAborted aborted;
  try {
    invoke_command(context, command, arguments, reply);
    context.temporary_bytes = temporary_bytes;
    charge_reply(context, reply.charged_bytes() - savepoint.charged_bytes);
    return Outcome::kDone;
  } catch (CommandAborted& thrown) {
    aborted = std::move(thrown);  // undo() may yield, so it must run outside the catch block
  }
  context.steps += kExceptionSteps;
  if (may_change) {
    context.store->undo();
  }
  if (context.effects != nullptr) {
    context.effects->resize(effects_size);
  }
  if (aborted.outcome != Outcome::kDone) {
    context.lookups = lookups;  // hits and misses are counted when the command is retried
  }
  context.effects_db = effects_db;
  context.db = db;
  context.temporary_bytes = temporary_bytes;
  charge_reply(context, reply.charged_bytes() - savepoint.charged_bytes);
  reply.roll_back_to(savepoint);
  if (context.limit_error.ok()) {
    context.limit_error = limit_status_of(aborted.error);
  }
  if (!aborted.error.empty()) {
    reply.error(aborted.error);
  }
  return aborted.outcome;
}

Outcome Call::run_nested(Arguments words, ReplyWriter& out) noexcept {
  std::string error;
  const Command* const nested_command = find_command(words, error);
  if (nested_command != nullptr && !MUTANT(scripts_have_all_rights)) {
    error = access_error(context.access, *nested_command, words);
  }
  if (nested_command != nullptr && error.empty()) {
    error = level_error(*nested_command, words, context.level);
  }
  const bool is_counted = nested_command != nullptr && (nested_command->flags & kInternal) == 0;
  if (!error.empty()) {
    if (is_counted && (error == kKeyPermissionError || error == kCommandDenied)) {
      ++script_calls_of(context, *nested_command, words).denied;
    }
    if (context.limit_error.ok()) {
      context.limit_error = limit_status_of(error);
    }
    out.error(error);
    return Outcome::kDone;
  }
  if (is_destructive(nested_command->flags) &&
      std::ranges::count(context.destructive_commands, nested_command->name) == 0) {
    context.destructive_commands.push_back(nested_command->name);
  }
  // Nested commands never block, and cannot be run again by themselves.
  const bool may_block = std::exchange(context.may_block, false);
  const bool defers_large_reply = std::exchange(context.defers_large_reply, false);
  const bool is_nested = std::exchange(context.is_nested, true);
  const size_t begin = out.out().size();
  const Outcome outcome = execute(context, *nested_command, words, out);
  context.is_nested = is_nested;
  context.may_block = may_block;
  context.defers_large_reply = defers_large_reply;
  if (is_counted) {
    ScriptCallCount& calls = script_calls_of(context, *nested_command, words);
    ++calls.executed;
    if (out.out()[begin] == '-') {
      ++calls.failed;
    }
  }
  return outcome;
}

bool ClientAccess::has_rights(uint8_t rights, std::string_view name) const {
  for (const Grant& grant : grants) {
    if (name.starts_with(grant.prefix)) {
      rights &= static_cast<uint8_t>(~grant.rights);
    }
  }
  return !is_restricted_to_grants || rights == 0;
}

void write_help_reply(Call& call, std::string_view name, std::span<const Command> subcommands) {
  call.reply.array(1 + 2 * subcommands.size());
  call.reply.simple(std::string(name) + " <subcommand> [<argument> ...]. Subcommands are:");
  for (const Command& subcommand : subcommands) {
    call.reply.simple(upper_case(subcommand.name));
    call.reply.simple("    " + std::string(subcommand.summary));
  }
}

std::string_view key_error(std::string_view key) {
  static_assert(limits::kKeyBytesMax == 4096);
  if (key.empty()) {
    return kEmptyKey;
  }
  if (key.size() > limits::kKeyBytesMax) {
    return "TOOLARGE a key is over 4096 bytes";
  }
  return "";
}

std::string error_text(const Status& status) {
  switch (status.reason()) {
      // Clients recognize these errors by Redis's own texts.
    case Reason::kWrongType: return std::string(kWrongType);
    case Reason::kOutOfMemory:
      return "OOM command not allowed when used memory > 'maxmemory'. Cause: " + status.message();
    case Reason::kDiskFull: return "OOM command not allowed: " + status.message();
    default: break;
  }
  std::string text = std::string(info_of(status.code()).resp_prefix) + " " + status.message();
  if (status.reason() != Reason::kNone) {
    text.append(" [").append(info_of(status.reason()).name).append("]");
  }
  return text;
}

Status parse_error(std::string_view text) {
  if (text == kWrongType) {
    return Status(Reason::kWrongType);
  }
  const std::string_view word = text.substr(0, text.find(' '));
  const auto codes = code_table().subspan(1);  // without kOk
  const auto code_info = std::ranges::find(codes, word, &StatusCodeInfo::resp_prefix);
  if (code_info == codes.end() || word.size() == text.size()) {
    return Status(Code::kInvalidArgument, std::string(text));
  }
  const std::string_view message = text.substr(word.size() + 1);
  if (const size_t open = message.rfind(" ["); open != message.npos && message.ends_with(']')) {
    const Reason reason = reason_from_name(message.substr(open + 2, message.size() - open - 3));
    if (info_of(reason).code == code_info->code) {
      return Status(code_info->code, std::string(message.substr(0, open)), reason);
    }
  }
  return Status(code_info->code, std::string(message));
}

int64_t Call::integer(size_t at, std::string_view error) const {
  int64_t value = 0;
  require(state::parse_int64((*this)[at], value), error);
  return value;
}

void Call::fail(std::string_view error) {
  throw CommandAborted{Outcome::kDone, std::string(error)};
}

void Call::require_ok(const Status& status) {
  if (!status.ok()) {
    fail(error_text(status));
  }
}

void Call::require_string_size(uint64_t bytes) {
  constexpr uint64_t kRedisBytesMax = 512 * 1024 * 1024;
  require(bytes <= kRedisBytesMax, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
  require(bytes <= limits::kValueBytesMax, "TOOLARGE a string has at most 8 MiB");
}

void Call::require_reply_within_limit(size_t bytes) const {
  if (reply.charged_bytes() + bytes <= reply.charged_bytes_max()) {
    return;
  }
  if (context.defers_large_reply && command.is_plain_read()) {
    abort_with(Outcome::kLargeReply);
  }
  std::string limit = str_format("{} MiB", reply.charged_bytes_max() >> 20);
  std::string_view advice = paging_advice(command);
  if (context.store != nullptr && reply.charged_bytes_max() == limits::kRedisReplyBytesMax) {
    limit += ", the limit for scripts and for requests that write";
    if (command.group == "list" && context.level >= kLevel3.number()) {
      advice = "to drain the list, repeat LPOP with a count, and neither DEL nor LTRIM it";
    }
  }
  fail(str_format("TOOLARGE the response would have more than {}; {}", limit, advice));
}

void Call::abort_with(Outcome outcome) {
  throw CommandAborted{outcome, outcome == Outcome::kStopped ? kScriptStoppedError : ""};
}

uint64_t Call::random() {
  if ((command.flags & kWrite) == 0 || MUTANT(writes_draw_by_the_seed)) {
    return mix64(++context.seed);
  }
  // Every replica must draw the same numbers for a write, so they derive from the revision.
  return mix64(mix64(context.view.revision()) + ++random_count_);
}

void Call::yield_now() {
  require_reply_within_limit();
  if (context.steps > context.steps_max) {
    // The command has exceeded its work budget. A write fails with TOOLARGE. A read does not fail:
    // the outcome kNeedsSlowPath makes it run again on the write path. That path has a much larger
    // budget, because a command there can yield to the event loop.
    require(context.store == nullptr, kTooManySteps);
    abort_with(Outcome::kNeedsSlowPath);
  }
  yield_after_cold_read();
}

void Call::yield_after_cold_read() {
  if (context.store == nullptr && context.view.table().is_read_limit_reached()) {
    abort_with(Outcome::kNeedsSlowPath);
  }
  maybe_yield_prepaid(kStepsPerYield);
}

void Call::maybe_yield_prepaid(uint64_t steps) {
  prepaid_steps_ += steps;
  if (prepaid_steps_ >= kStepsPerYield) {
    prepaid_steps_ = 0;
    if (context.yielder != nullptr && !context.yielder->maybe_yield()) {
      abort_with(Outcome::kStopped);
    }
  }
}

void Call::charge_memory(uint64_t bytes) {
  context.temporary_bytes += bytes;
  require(context.write_memory_bytes + context.temporary_bytes <= context.memory_bytes_max,
          kTooMuchMemory);
}

void Call::charge_changes() {
  const Store::WriteCost cost = store().take_write_cost();
  context.write_memory_bytes = cost.memory_bytes;
  charge_memory(0);
  maybe_yield(cost.steps);
}

// ---- keys ---------------------------------------------------------------------------------------

// No key can exist under an invalid name, such as an empty one. So a read reports the key as
// missing, and only a write fails with an error.
KeyEntry Call::peek(DbKey db_key, bool with_value) {
  const KeyEntry key =
      key_error(db_key.key).empty() ? context.view.find(db_key, with_value) : KeyEntry();
  if (lookups_to_count_ > 0) {
    --lookups_to_count_;
    ++(key.found ? context.lookups.hits : context.lookups.misses);
  }
  if (key.is_cold) [[unlikely]] {
    yield_after_cold_read();
    if (with_value && context.store == nullptr) {
      maybe_yield(key.bytes / 1024);  // the checksum is verified at each lookup
    }
  }
  maybe_yield(kLookupSteps + db_key.key.size() / 128 + (key.was_decompressed ? key.bytes / 32 : 0));
  return key;
}

// A read cannot yield to the event loop, so it must not return many large values. The charge is
// capped, so that a single value never exceeds the budget. A write pays for its reply instead.
void Call::charge_read(size_t bytes) {
  constexpr size_t kChargedBytesMax = 1024 * 1024;
  if (context.store == nullptr) {
    maybe_yield(std::min(bytes, kChargedBytesMax) / 128);
  }
}

KeyEntry Call::find(DbKey db_key, bool with_value) {
  const KeyEntry key = peek(db_key, with_value);
  if (with_value) {
    charge_read(key.value.size());
  }
  return key;
}

KeyEntry Call::peek_string(std::string_view key) {
  const KeyEntry found = peek(db_key(key), true);
  require(found.type == Type::kString, kWrongType);
  return found;
}

KeyEntry Call::find(std::string_view key, Type type) {
  const KeyEntry found = find(db_key(key), true);
  require(!found.found || found.type == type, kWrongType);
  return found;
}

Store& Call::store() const {
  ASSERT(command.may_change_state(), "a command that writes must be flagged as changing the state");
  if (context.store == nullptr) {
    abort_with(Outcome::kNeedsWrite);
  }
  return *context.store;
}

void Call::put(DbKey db_key, const KeyEntry& key) {
  require(key_error(db_key.key).empty(), key_error(db_key.key));
  require_string_size(key.value.size());
  if (key.expires <= now()) {
    remove(db_key);
    return;
  }
  const bool is_new = context.view.has_subscriptions() && !find(db_key).found;
  require_ok(store().put(db_key, key));
  if (is_new) {
    notify(KeyspaceEventClass::kNew, "new", db_key);
  }
  charge_changes();
}

void Call::patch_string(std::string_view key, StringPatches patches) {
  for (const StringPatch& patch : patches) {
    require_string_size(patch.end());
  }
  require(key_error(key).empty(), key_error(key));
  const bool is_new = context.view.has_subscriptions() && !find(key).found;
  require_ok(store().patch(db_key(key), patches));
  if (is_new) {
    notify(KeyspaceEventClass::kNew, "new", key);
  }
  charge_changes();
}

bool Call::remove(DbKey key) {
  drop_unacked_pops(key.db, key.key);
  return remove_emptied(key);
}

bool Call::remove_emptied(DbKey key) {
  if (!find(key).found) {
    return false;
  }
  store().remove(key, false);
  charge_changes();
  return true;
}

bool Call::expire(std::string_view key, Stamp expires) {
  if (expires <= now()) {
    return remove(key);
  }
  const KeyEntry found = find(key);
  if (found.found) {
    store().expire(db_key(key), expires);
    charge_changes();
  }
  return found.found;
}

void Call::move(DbKey source, DbKey target) {
  KeyEntry key = find(source, true);
  ASSERT(key.found && (source.db != target.db || source.key != target.key));
  // Copy the value, because the removals below invalidate the view.
  const std::string value(key.value);
  key.value = value;
  store().remove(source, true);
  remove(target);
  put(target, key);
  store().move_unacked_pops(source, target);
}

void Call::copy(DbKey source, DbKey target) {
  remove(target);
  const KeyEntry key = find(source, true);
  ASSERT(key.found, "the source must exist, and must not be the target");
  if (key.type == Type::kString) {
    const std::string value(key.value);
    return put(target, {.value = value, .expires = key.expires});
  }
  Collection from(*this, source, key.type);
  Collection to(*this, target, key.type, Collection::kReplace);
  RowLoader rows(to.rows(""));
  for (CollectionRows::Cursor at = from.rows("").first(); at.valid(); at.next()) {
    rows.add({at.name()}, at.value());
  }
  rows.flush();
  to.count = from.count;
  to.header_payload = from.header_payload;
  to.expires = from.expires;
  to.field_expiry = from.field_expiry;
  to.save();
}

// ---- other clients ------------------------------------------------------------------------------

void Call::notify(KeyspaceEventClass event, std::string_view name, DbKey key) {
  if (context.view.has_subscriptions()) {
    redis::notify(store(), event, name, key, [this](uint64_t steps) { maybe_yield(steps); });
  }
}

void Call::block(BlockedResult blocked) {
  if (context.may_block) {
    context.blocked = std::move(blocked);
  }
}

void Call::add_unacked_pop(Arguments undo_command, Stamp expires) {
  if (context.may_block && context.effects == nullptr) {
    std::string bytes;
    append_command(undo_command, bytes);
    require(bytes.size() <= limits::kValueBytesMax + limits::kKeyBytesMax * 2,
            "TOOLARGE a blocking pop takes at most 8 MiB; ask for less");
    store().add_unacked_pop(context.db, bytes, expires);
  }
}

void Call::drop_unacked_pops(DbIndex db, std::optional<std::string_view> key) {
  if (context.store != nullptr) {
    store().drop_unacked_pops(db, key);
  }
}

}  // namespace quorate::redis
