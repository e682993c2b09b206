// SPDX-License-Identifier: Apache-2.0
// The hand-written Redis commands LOCK.*. The others are generated from the lock service's request
// structs (verb_commands.h). If a lock is not free, the reply is null, as for SET NX. An invalid
// request, a deadlock and a lost lease are errors.
#include "base/format.h"
#include "service/lock/frontend/protocols.h"

#include <optional>

#include "base/limits.h"
#include "base/text.h"
#include "http/json_fields.h"
#include "meta/state.h"
#include "resp/client/reply_target.h"
#include "resp/commands/command_spec.h"
#include "resp/commands/verb_commands.h"
#include "resp/protocol/argument_field_source.h"
#include "resp/protocol/reply_field_sink.h"
#include "service/lock/answers.h"
#include "service/lock/api.h"
#include "service/lock/commands.h"

namespace quorate::resp {

// The named options of the LOCK.* commands. Shared options, such as DOMAIN, are in base structs.
struct DomainOption {
  service::lock::DomainId domain = {};
  static void fields(auto& self, auto& io) { io("domain", self.domain, service::lock::kDomain); }
};
struct ReleaseOptions : DomainOption {
  uint64_t count = 1;
  Token token = {};
  static void fields(auto& self, auto& io) {
    DomainOption::fields(self, io);
    io("count", self.count);
    io("token", self.token, service::lock::Release::kToken);
  }
};
struct LockOptions : DomainOption {
  Duration wait = {};
  static void fields(auto& self, auto& io) {
    DomainOption::fields(self, io);
    io("wait", self.wait, service::lock::kWaitLimit);
  }
};
struct OwnerOptions : LockOptions {
  Duration lease = {};
  service::lock::Ticket ticket = {};
  static void fields(auto& self, auto& io) {
    LockOptions::fields(self, io);
    io("lease", self.lease, service::lock::kImplicitOwnerLease);
    io("ticket", self.ticket, service::lock::Acquire::kTicket);
  }
};
struct AcquireOptions : OwnerOptions {
  std::optional<uint64_t> count = {};  // permits of a semaphore
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) {
    OwnerOptions::fields(self, io);
    io("count", self.count);
    io("limit", self.limit);
  }
};

// Parses SHARED, EXCLUSIVE or PERMITS into `mode`. Returns false for any other word.
[[nodiscard]] bool parse_lock_mode(std::string_view word, service::lock::Mode& mode);
// Parses the next lock in a list, and removes its words from the front of `words`. The syntax is
// "name SHARED", "name EXCLUSIVE" or "name PERMITS [COUNT n] LIMIT n". Returns false on a syntax
// error.
[[nodiscard]] bool consume_lock_item(Arguments& words, service::lock::Acquire::Item& item);

void write_owner(const service::lock::OwnerDetails& details, ReplyWriter& reply);

namespace lock = service::lock;

namespace {

void write_wait(const lock::WaitStatus& wait, ReplyWriter& reply) {
  const bool is_deadlock = wait.state == lock::WaitState::kDeadlock;
  reply.map(is_deadlock ? 5 : 4);
  reply.field("state", lock::name_of(wait.state));
  reply.field("ticket", wait.ticket.value());
  reply.field("token", wait.token.value());
  reply.field("ahead", wait.waiters_ahead);
  if (is_deadlock) {
    reply.field("cycle", wait.cycle);
  }
}

// Parses a named number, such as "COUNT n", and removes both words from the front.
bool consume_named_number(Arguments& words, std::string_view name, uint64_t& number) {
  if (words.size() < 2 || !equals_ignore_case(words[0], name) ||
      !parse_whole_number(words[1], number)) {
    return false;
  }
  words = words.subspan(2);
  return true;
}

}  // namespace

bool parse_lock_mode(std::string_view word, lock::Mode& mode) {
  for (size_t at = 0; at < verb::kNamesOf<lock::Mode>.size(); ++at) {
    if (equals_ignore_case(word, verb::kNamesOf<lock::Mode>[at])) {
      mode = static_cast<lock::Mode>(at);
      return true;
    }
  }
  return false;
}

bool consume_lock_item(Arguments& words, lock::Acquire::Item& item) {
  if (words.size() < 2 || !parse_lock_mode(words[1], item.mode)) {
    return false;
  }
  item.name = words[0];
  words = words.subspan(2);
  if (item.mode != lock::Mode::kPermits) {
    return true;
  }
  if (!consume_named_number(words, "count", item.permits)) {
    item.permits = 1;
  }
  return consume_named_number(words, "limit", item.limit);
}

void write_owner(const lock::OwnerDetails& details, ReplyWriter& reply) {
  reply.map(6);
  reply.field("lease_ms", details.lease.millis());
  reply.field("lease_end_ms", details.wait.lease_end.millis());
  reply.field("broken", details.force_released_count);
  reply.field("held_count", details.held_count);
  reply.bulk("held");
  reply.array(details.held_locks.size());
  for (const lock::HeldLock& held : details.held_locks) {
    reply.map(4);
    reply.field("name", held.name);
    reply.field("mode", lock::name_of(held.mode));
    reply.field("count", held.count);
    reply.field("token", held.token.value());
  }
  reply.bulk("wait");
  write_wait(details.wait, reply);
}

namespace {

namespace lock = service::lock;

// Returns true if the lock did not become free in time. The reply is then null, not an error.
bool is_lock_unavailable(const Status& status) {
  return status.code() == Code::kTimeout || status.reason() == Reason::kLockNotFree;
}

// Sends an Acquire or an Upgrade. Like any blocking command, it blocks the connection while it
// waits. If the client disconnects, the wait is cancelled.
template <class V>
void acquire_and_reply(const ReplyTarget& target, const V& verb) {
  lock::Api& locks = target.client().context().api_of<lock::State>();
  const auto is_done = std::make_shared<bool>(false);
  const uint64_t wait_id = locks.call(
      verb, call_options(target.client()),
      [target, is_done](const Result<lock::AcquireResult>& acquired, const state::AnswerOrigin&) {
        *is_done = true;
        target.end_wait();
        target.finish([&](ReplyWriter& reply) {
          if (acquired.ok()) {
            reply.integer(static_cast<int64_t>(acquired->token.value()));
          } else if (is_lock_unavailable(acquired.status())) {
            reply.null();
          } else {
            write_redis_error(acquired.status(), reply);
          }
        });
      });
  if (!*is_done) {
    target.client().begin_wait([&locks, wait_id, target] {
      locks.cancel_call(wait_id);
      target.fail(Status(Code::kUnknownOutcome, "the wait was cancelled"));
    });
  }
}

// Parses the options after the fixed arguments. If they are invalid, sends an error to the client
// and returns false.
template <class Options>
bool parse_options_or_fail(const ReplyTarget& target, Arguments arguments, Options& options) {
  const Status status = parse_arguments(arguments, options);
  if (!status.ok()) {
    target.fail(status);
  }
  return status.ok();
}

// Calls the lock service, and lets `write_reply` turn the result into the Redis reply.
template <class V, class Write>
void call_and_reply(const ReplyTarget& target, const V& verb, Write write_reply) {
  constexpr bool kIsQuery = lock::Api::kIsQuery<V>;
  target.client().context().api_of<lock::State>().call(
      verb, call_options(target.client()),
      [target, write_reply](const Result<typename V::Answer>& answer,
                            const state::AnswerOrigin& origin) {
        target.report_if_timed_out(answer, origin, RequestKind::kService);
        if (answer.ok()) {
          target.finish([&](ReplyWriter& reply) { write_reply(*answer, reply); });
        } else if (kIsQuery && answer.status().code() == Code::kNotFound) {
          target.finish([](ReplyWriter& reply) { reply.null(); });
        } else {
          target.fail(answer.status());
        }
      });
}

// ---- command handlers ---------------------------------------------------------------------------

// LOCK.ACQUIRE name mode owner [options]
void start_acquire(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  lock::Acquire::Item item{.name = arguments[1]};
  AcquireOptions options;
  if (!parse_lock_mode(arguments[2], item.mode)) {
    return target.fail(kSyntaxError);
  }
  if (!parse_options_or_fail(target, arguments.subspan(4), options)) {
    return;
  }
  const bool is_semaphore = item.mode == lock::Mode::kPermits;
  if (!is_semaphore && (options.count.has_value() || options.limit != 0)) {
    return target.fail(kSyntaxError);
  }
  item.permits = is_semaphore ? options.count.value_or(1) : 0;
  item.limit = options.limit;
  acquire_and_reply(target, lock::Acquire{.owner = {options.domain, arguments[3]},
                                          .items = {item},
                                          .wait = options.wait,
                                          .lease = options.lease,
                                          .ticket = options.ticket});
}

// LOCK.ACQUIREMANY owner count name mode [name mode ...] [options]
// Each mode is "SHARED", "EXCLUSIVE" or "PERMITS [COUNT n] LIMIT n".
void start_acquire_many(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  uint64_t count = 0;
  if (!parse_whole_number(arguments[2], count) || count == 0 || count > limits::kLockItemsMax) {
    return target.fail("ERR the number of locks must be between 1 and 64");
  }
  Arguments rest = arguments.subspan(3);
  lock::Acquire acquire;
  while (acquire.items.size() < count) {
    if (!consume_lock_item(rest, acquire.items.emplace_back())) {
      return target.fail(kSyntaxError);
    }
  }
  OwnerOptions options;
  if (parse_options_or_fail(target, rest, options)) {
    acquire.owner = {options.domain, arguments[1]};
    acquire.wait = options.wait;
    acquire.lease = options.lease;
    acquire.ticket = options.ticket;
    acquire_and_reply(target, acquire);
  }
}

// LOCK.UPGRADE name owner [WAIT ms]
void start_upgrade(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  LockOptions options;
  if (parse_options_or_fail(target, arguments.subspan(3), options)) {
    acquire_and_reply(target,
                      lock::Upgrade{{options.domain, arguments[2]}, arguments[1], options.wait});
  }
}

void start_downgrade(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  DomainOption options;
  if (parse_options_or_fail(target, arguments.subspan(3), options)) {
    call_and_reply(target, lock::Downgrade{{options.domain, arguments[2]}, arguments[1]},
                   [](const lock::AcquireResult& acquired, ReplyWriter& reply) {
                     reply.integer(static_cast<int64_t>(acquired.token.value()));
                   });
  }
}

// LOCK.RELEASE name owner [COUNT n] [TOKEN n]
void start_release(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  ReleaseOptions options;
  if (parse_options_or_fail(target, arguments.subspan(3), options)) {
    call_and_reply(
        target,
        lock::Release{{options.domain, arguments[2]}, arguments[1], options.count, options.token},
        [](const lock::ReleaseResult& released, ReplyWriter& reply) {
          reply.integer(static_cast<int64_t>(released.remaining_count));
        });
  }
}

void write_remaining_lease(const lock::OwnerLease& lease, const ReplyTarget& target,
                           ReplyWriter& reply) {
  const Stamp now = target.client().context().clock.wall();
  reply.integer(lease.lease_end > now ? (lease.lease_end - now).millis() : 0);
}

// LOCK.OPEN owner [LEASE ms]
void start_open(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  lock::OpenOwner open;
  if (parse_options_or_fail(target, arguments.subspan(1), open)) {
    call_and_reply(target, open, [target](const lock::OwnerLease& lease, ReplyWriter& reply) {
      write_remaining_lease(lease, target, reply);
    });
  }
}

// LOCK.RENEW owner [WITHBROKEN]. With the option, the reply also says how many of the owner's locks
// were force-released.
struct RenewArguments {
  lock::OwnerRef owner = {};
  bool with_broken = false;
  static void fields(auto& self, auto& io) {
    io("", self.owner);
    io("withbroken", self.with_broken);
  }
};
void start_renew(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  RenewArguments parsed;
  if (!parse_options_or_fail(target, arguments.subspan(1), parsed)) {
    return;
  }
  call_and_reply(target, lock::Renew{parsed.owner},
                 [target, with_broken = parsed.with_broken](const lock::OwnerLease& lease,
                                                            ReplyWriter& reply) {
                   if (with_broken) {
                     reply.array(2);
                   }
                   write_remaining_lease(lease, target, reply);
                   if (with_broken) {
                     reply.integer(static_cast<int64_t>(lease.force_released_count));
                   }
                 });
}

// LOCK.BREAK name [owner]
void start_break(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const bool has_owner = arguments.size() % 2 == 1;
  DomainOption options;
  if (parse_options_or_fail(target, arguments.subspan(has_owner ? 3 : 2), options)) {
    call_and_reply(
        target,
        lock::Break{options.domain, arguments[1], has_owner ? arguments[2] : std::string_view()},
        [](const lock::BreakResult& result, ReplyWriter& reply) {
          reply.integer(static_cast<int64_t>(result.count));
        });
  }
}

void start_owner(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  lock::GetOwner owner;
  if (parse_options_or_fail(target, arguments.subspan(1), owner)) {
    call_and_reply(target, owner, write_owner);
  }
}

// Returns the cluster's identity as 16 hex digits, or an empty string if this node does not know it
// yet.
std::string cluster_identity_of(state::Proposer& proposer) {
  const state::LocalReadView view = proposer.read_local(meta::kMetaGroup, state::ServiceId::kMeta,
                                                        {state::Consistency::kEventual, {}});
  const meta::State* const state = state::machine_cast<meta::State>(view.machine);
  if (state == nullptr || state->map().settings.cluster_id == 0) {
    return {};
  }
  return str_format("{:016x}", state->map().settings.cluster_nonce);
}

// LOCK.CALL cluster verb domain json
// Runs any lock command or query with all its fields, and returns the complete result, as HTTP
// does. The lock sessions of the C++ client use it. The call fails unless `cluster` is the id of
// this cluster, so that a session cannot continue on a different cluster by mistake. The value
// "any" matches every cluster.
void start_call(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  lock::Api& locks = client.context().api_of<lock::State>();
  const verb::AnyApi api(locks);
  const auto verb = std::ranges::find_if(api.verbs(), [&](const verb::VerbInfo& info) {
    return equals_ignore_case(arguments[2], info.verb.name);
  });
  if (verb == api.verbs().end()) {
    return target.fail("ERR no such lock operation");
  }
  std::string cluster_identity = cluster_identity_of(locks.proposer());
  if (cluster_identity.empty() || (arguments[1] != "any" && arguments[1] != cluster_identity)) {
    return target.fail(
        Status(Code::kUnavailable, cluster_identity.empty()
                                       ? "this node does not know yet which cluster it belongs to"
                                       : "this node belongs to another cluster"));
  }
  http::Request request;
  request.query.emplace_back("domain", arguments[3]);
  request.body = arguments[4];
  http::JsonFieldSource source(request, http::JsonFieldSource::FieldLocation::kBody);
  if (verb->is_administrative()) {
    client.audit_start(target.ticket, str_format("lock.{} {}", verb->verb.name,
                                                 arguments[4].substr(0, limits::kNameBytesMax)));
  }
  const auto is_done = std::make_shared<bool>(false);
  const auto done = [target, is_done, cluster_identity = std::move(cluster_identity)](
                        const Result<verb::AnyAnswerRef>& answer, const state::AnswerOrigin&) {
    *is_done = true;
    target.audit_end(answer.status().code());
    target.end_wait();
    target.finish([&](ReplyWriter& reply) {
      if (!answer.ok()) {
        return write_status_error(answer.status(), reply);
      }
      reply.array(2);
      reply.bulk(cluster_identity);
      ReplyFieldSink::write(*answer, {}, reply);
    });
  };
  const uint64_t wait_id = api.call(*verb, source, call_options(client), done);
  if (verb->verb.may_block && wait_id != 0 && !*is_done) {
    client.begin_wait([&locks, wait_id, target] {
      locks.cancel_call(wait_id);
      target.fail(Status(Code::kUnknownOutcome, "the wait was cancelled"));
    });
  }
}

constexpr std::string_view kGroup = "lock";
constexpr std::string_view kSinceVersion = "7.0.15";
constexpr uint32_t kHeartbeatFlags = kWrite | kNoScript | kNoMulti;
constexpr uint32_t kWriteFlags = kHeartbeatFlags | kAcceptsOnce;
constexpr uint32_t kReadFlags = kReadOnly | kNoScript | kNoMulti;

constexpr CommandSpec kLockCommands[] = {
    {"lock.acquire", -4, kWriteFlags, 1, 1, 1, kGroup, kSinceVersion,
     "Acquires a lock for an owner. The mode is SHARED, EXCLUSIVE or PERMITS. PERMITS acquires "
     "COUNT permits of a semaphore that has LIMIT permits in total. LEASE sets the owner's lease. "
     "Returns the fencing token, or null if the lock does not become free within WAIT.",
     start_acquire},
    {"lock.acquiremany", -5, kWriteFlags, 0, 0, 0, kGroup, kSinceVersion,
     "Takes several locks for an owner, all or none. Pass the number of locks, then the name and "
     "mode of each lock. For a semaphore, the mode has the form PERMITS COUNT 2 LIMIT 5.",
     start_acquire_many},
    {"lock.upgrade", -3, kWriteFlags, 1, 1, 1, kGroup, kSinceVersion,
     "Upgrades a shared lock to exclusive, ahead of all waiters. Returns the new token.",
     start_upgrade},
    {"lock.downgrade", -3, kWriteFlags, 1, 1, 1, kGroup, kSinceVersion,
     "Downgrades an exclusive lock to shared. The token is unchanged.", start_downgrade},
    {"lock.release", -3, kWriteFlags, 1, 1, 1, kGroup, kSinceVersion,
     "Releases a lock. COUNT is the number of re-entrant holds or semaphore permits to release "
     "(default: 1; 0 releases all). Returns how many the owner still has.",
     start_release},
    {"lock.open", -2, kWriteFlags, 0, 0, 0, kGroup, kSinceVersion,
     "Creates an owner, or renews it with this LEASE. Returns the remaining lease in milliseconds.",
     start_open},
    {"lock.renew", -2, kHeartbeatFlags, 0, 0, 0, kGroup, kSinceVersion,
     "Renews the lease of an owner. Returns the remaining milliseconds and, with WITHBROKEN, how "
     "many of its locks were revoked.",
     start_renew},
    {"lock.break", -2, kWriteFlags, 1, 1, 1, kGroup, kSinceVersion,
     "Revokes a lock from its holders. Returns the number of holders.", start_break},
    {"lock.owner", -2, kReadFlags, 0, 0, 0, kGroup, kSinceVersion,
     "Returns the locks that an owner holds and waits for.", start_owner},
    {"lock.call", 5, kWriteFlags, 0, 0, 0, kGroup, kSinceVersion,
     "Calls any lock operation. Takes the expected cluster id (or 'any'), the operation, the "
     "domain, and the fields as JSON. Returns the cluster id and the operation's response.",
     start_call},
};

}  // namespace

std::span<const CommandSpec> lock_resp_commands() { return kLockCommands; }

}  // namespace quorate::resp
