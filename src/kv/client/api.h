// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to the keys of a cluster, for protocol frontends and embedded nodes.
//
// Api routes a request to the key's Raft group, runs it there as a write or a read, and decodes the
// answer. The answer or the error is passed to a callback of this form, where T is the request's
// Answer type:
//
//   done(const Result<T>& answer, const AnswerOrigin&)
//
// Commands on one key accept any callable and do not wrap it, so a callback with small captures
// needs no allocation. A read is served directly from the local replica if its consistency level
// allows that. Operations that span several groups are split and merged in api.cc.
//
// `done` may run before the function returns. The string_views in an answer are only valid while
// `done` runs. All calls must come from the node's event loop, and the Api must outlive them.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/caller.h"
#include "base/function.h"
#include "base/hash.h"
#include "kv/client/redis_translator.h"
#include "kv/machine/state.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "state/routing.h"
#include "state/slots.h"
#include "state/volatile_group.h"
#include "verb/call.h"

namespace quorate::kv {

struct WriteOptions {
  // The session by which a group detects retries of this write. A session is only valid in one
  // group. With kOwnSession, the node assigns the session itself.
  SessionId session = {};
  IdempotencyKey key = {};  // idempotency key; unlike a session, it works across groups
  Duration timeout = Duration::seconds(10);
  // An optional fencing token (see kMayBeFenced). The strings that it points to must stay valid
  // until the call returns.
  Fence fence = {};
  // The client whose rights are checked, or null to allow everything. The rights are checked before
  // the Api function returns.
  const Caller* caller = nullptr;
  bool is_internal = false;     // see state::Command::is_internal
  std::string_view claim = {};  // see state::Command::claim
};

struct ReadOptions {
  ReadMode mode = {};
  Duration timeout = Duration::seconds(10);
  const Caller* caller = nullptr;  // see WriteOptions
};

// Decodes the answer of a group. Returns kCorrupted if it is not of type T.
template <class T>
[[nodiscard]] Result<T> result_of(const Status& status, std::string_view bytes) {
  if (!status.ok()) {
    return status;
  }
  Answer answer = decode_answer(bytes);
  if (T* const fields = std::get_if<T>(&answer)) {
    return std::move(*fields);
  }
  const Status* const error = std::get_if<Status>(&answer);
  if (error == nullptr) {
    return Status(Code::kCorrupted, "the response belongs to another operation");
  }
  return *error;
}

// Returns the error for a feature that a volatile keyspace lacks, such as "indexes".
[[nodiscard]] Status volatile_keyspace_error(std::string_view feature);

class Api {
 public:
  explicit Api(Proposer& proposer) : proposer_(proposer) {}
  Api(const Api&) = delete;
  Api& operator=(const Api&) = delete;

  // --- One key -------------------------------------------------------------------------------

  // Runs a Put, Delete, Touch, Increment, Append, SetRange or RateLimit.
  template <class Single, class F>
  void write(const Single& command, const WriteOptions& options, F&& done) {
    if (const auto checked = check_request(command, options.caller, done)) {
      propose(route(*checked), *checked, options, std::forward<F>(done));
    }
  }
  // Like write(), for a caller that already knows the group of the key.
  template <class F>
  void write_to_group(GroupId group, const Put& command, const WriteOptions& options, F&& done) {
    if (const auto checked = check_request(command, options.caller, done)) {
      propose(group, *checked, options, std::forward<F>(done));
    }
  }

  // Returns not_found if the key does not exist.
  template <class F>
  void get(const Get& query, const ReadOptions& options, F&& done) {
    const auto checked = check_request(query, options.caller, done);
    if (!checked) {
      return;
    }
    const GroupId group = route(*checked);
    if (!try_serve_locally(group, *checked, options, done)) {
      send_query(group, *checked, options, std::forward<F>(done));
    }
  }
  // Like get(), but never waits or sends a message. It calls `done` before it returns, or not at
  // all if the local replica cannot serve the read right now.
  template <class F>
  void try_get_locally(const Get& query, const ReadOptions& options, F done) {
    if (const auto checked = check_request(query, options.caller, done)) {
      try_serve_locally(route(*checked), *checked, options, done);
    }
  }

  // --- Commands of Redis ---------------------------------------------------------------------

  // Checks the caller's rights for the keys of a Redis command, and rejects internal commands.
  // REQUIRES: the arguments match the command's arity.
  [[nodiscard]] static Status check_permission(const Caller* caller, KeyspaceId keyspace,
                                               const redis::Command& command,
                                               redis::Arguments arguments);
  // Returns the data that the state machine needs to check nested Redis commands, such as those in
  // a script: the caller's rights, and the slot range of the partition that contains `slot`.
  // `with_grants` adds the user's name and all grants; set it if the request may run a script. The
  // result points into `caller`.
  [[nodiscard]] redis::ClientAccess client_access_of(const Caller* caller, KeyspaceId keyspace,
                                                     uint16_t slot, bool with_grants) const;
  // propose_redis_batch(), query_redis_batch() and renew_subscriptions() send a request to the
  // given group. They do not check the client's rights for the keys; call check_permission() first.
  // propose_redis_batch() proposes Redis commands to the log, and query_redis_batch() runs them as
  // a read. renew_subscriptions() is the heartbeat that keeps a node's Pub/Sub subscriptions alive.
  template <class F>
  void propose_redis_batch(GroupId group, const RedisBatch& command, const WriteOptions& options,
                           F&& done) {
    if (proposer_.is_clock_skewed() && !command.is_clock_skewed) {
      RedisBatch marked_batch = command;
      marked_batch.is_clock_skewed = true;
      return propose_redis_batch(group, marked_batch, options, std::forward<F>(done));
    }
    if (const auto checked = check_request(command, nullptr, done)) {
      propose(group, *checked, options, std::forward<F>(done));
    }
  }
  void query_redis_batch(GroupId group, const RedisBatch& query, const ReadOptions& options,
                         DoneOf<RedisBatch> done);
  void renew_subscriptions(GroupId group, const RenewSubscriptions& query,
                           DoneOf<RenewSubscriptions> done);

  // --- Several keys --------------------------------------------------------------------------

  // Sends one command per group. A batch that spans groups is not atomic: after a partial failure
  // the status is unknown_outcome, and a retry with the same idempotency key completes it. Such a
  // batch must not use a session, if_all_absent or a fence, because these only work within one
  // group.
  void put_many(const PutMany& command, const WriteOptions& options, DoneOf<PutMany> done);
  void delete_many(const DeleteMany& command, const WriteOptions& options, DoneOf<DeleteMany> done);
  void touch_many(const TouchMany& command, const WriteOptions& options, DoneOf<TouchMany> done);
  // Runs in every group that may hold keys of the range.
  void delete_range(const DeleteRange& command, const WriteOptions& options,
                    DoneOf<DeleteRange> done);
  // Runs in every group of the keyspace, and is atomic within each.
  void flush(const Flush& command, const WriteOptions& options, DoneOf<Flush> done);
  void reset_fence(const ResetFence& command, const WriteOptions& options, DoneOf<ResetFence> done);
  // All keys of the transaction must be in one group, which is guaranteed if they have the same
  // {tag}.
  void txn(const Txn& command, const WriteOptions& options, DoneOf<Txn> done);

  // Returns the items in the order of the requested keys, even if they come from several groups.
  void get_many(const GetMany& query, const ReadOptions& options, DoneOf<GetMany> done);
  // Returns one page in key order, merged from all groups. The groups are read at different times,
  // so a page from several groups has no common revision and reports zero.
  void scan(const Scan& query, const ReadOptions& options, DoneOf<Scan> done);
  // Returns the statistics of the keyspace, summed over all its groups. The revision fields are
  // zero.
  void stats(const Stats& query, const ReadOptions& options, DoneOf<Stats> done);
  // stats_of() and changes() query a single group, because each group counts revisions separately.
  void stats_of(GroupId group, const Stats& query, const ReadOptions& options, DoneOf<Stats> done);
  void changes(GroupId group, const Changes& query, const ReadOptions& options,
               DoneOf<Changes> done);

  // ---- Indexes ----------------------------------------------------------------------------------

  // These run in every group of the keyspace. They are idempotent, so repeat the call if it has
  // failed in some groups. A unique index needs a keyspace that lives in a single group.
  void create_index(const CreateIndex& command, const WriteOptions& options,
                    DoneOf<CreateIndex> done);
  void drop_index(const DropIndex& command, const WriteOptions& options, DoneOf<DropIndex> done);
  void indexes(const Indexes& query, const ReadOptions& options, DoneOf<Indexes> done);
  // Looks keys up in an index. It returns pages like scan(), sorted by indexed value and then by
  // key.
  void find_by_index(const Find& query, const ReadOptions& options, DoneOf<Find> done);

  // Reads the recent changes of one group in all keyspaces, without checking rights.
  void read_change_feed(GroupId group, const ReadChangeFeed& query, const ReadOptions& options,
                        DoneOf<ReadChangeFeed> done);

  // ---- Keyspaces --------------------------------------------------------------------------------

  // Tells the Api which group stores each partition of a keyspace. With an empty list, the keys are
  // spread over all groups by hash slot. Call it before any other call that names the keyspace.
  void set_partitions(KeyspaceId keyspace, const std::vector<GroupId>& partitions);
  // Says whether get() reads the keyspace through this node's coherent cache. That needs
  // set_caching_proposer(), whose argument must outlive the Api.
  void set_local_reads(KeyspaceId keyspace, bool has_local_reads);
  void set_caching_proposer(Proposer& proposer) { caching_proposer_ = &proposer; }
  [[nodiscard]] bool has_local_reads(KeyspaceId keyspace) const {
    return caching_proposer_ != nullptr &&
           local_read_keyspaces_.contains(parent_keyspace(keyspace));
  }
  [[nodiscard]] bool is_volatile(KeyspaceId keyspace) const {
    return state::is_volatile(group_of_slot(keyspace, 0));
  }
  // Returns the groups that store the keyspace's settings. Unlike those of groups_of(), they are
  // never volatile.
  [[nodiscard]] std::vector<GroupId> raft_groups_of(KeyspaceId keyspace) const;
  // Sends an internal command (SetKeyspace, SetCompression, DropKeyspace, AcknowledgePops,
  // DropSubscriptions, SweepDeleted or SetEvictionTarget) to one group, without checking rights.
  void send_internal_command(GroupId group, const Command& command, const WriteOptions& options,
                             DoneOf<SetKeyspace> done);

  [[nodiscard]] GroupId group_of(KeyspaceId keyspace, std::string_view key) const {
    if (keyspace.none()) {
      return group_of(key);
    }
    return group_by_key_slot(keyspace, key);
  }
  [[nodiscard]] GroupId group_of(std::string_view key) const {
    if (default_keyspace_group_.none()) {
      return group_by_key_slot({}, key);
    }
    return default_keyspace_group_;
  }
  // Returns the group of a keyspace that has one partition, and otherwise a zero GroupId.
  [[nodiscard]] GroupId only_group_of(KeyspaceId keyspace) const;
  [[nodiscard]] GroupId group_of_slot(KeyspaceId keyspace, uint16_t slot) const;
  // Returns the groups that may have keys of the range. If the range is a prefix that contains a
  // complete hash tag, such as "{user7}:", that is a single group.
  [[nodiscard]] std::vector<GroupId> groups_of(KeyspaceId keyspace, const Range& range) const;
  [[nodiscard]] Proposer& proposer() { return proposer_; }

 private:
  // Checks the caller's rights and the limits of the request. On failure, it calls `done` with the
  // error and returns nullopt. The functions that route and send a request take a Validated<V>, so
  // that the limits cannot be left unchecked by mistake.
  template <class V, class F>
  [[nodiscard]] static std::optional<Validated<V>> check_request(const V& verb,
                                                                 const Caller* caller, F& done) {
    const Status allowed = kv::permit(caller, verb);
    const Result<Validated<V>> checked = Validated<V>::of(verb);
    if (!allowed.ok() || !checked.ok()) {
      done(Result<typename V::Answer>(allowed.ok() ? checked.status() : allowed), AnswerOrigin{});
      return std::nullopt;
    }
    return *checked;
  }
  template <class Single>
  [[nodiscard]] GroupId route(Validated<Single> verb) const {
    return group_of(verb->keyspace, verb->key);
  }
  [[nodiscard]] GroupId route(Validated<RateLimit> verb) const {
    return group_of(verb->keyspace, verb->name);
  }

  // Returns true if the local replica has served the read.
  template <class F>
  bool try_serve_locally(GroupId group, Validated<Get> query, const ReadOptions& options, F& done) {
    const LocalReadView view = proposer_.read_local(group, ServiceId::kKv, options.mode);
    const State* const state = machine_cast<State>(view.machine);
    if (state == nullptr || state->is_backed(query->keyspace)) {
      return false;
    }
    (void)state->take_observed_expiry();
    GetResult found{state->get(query->keyspace, query->key, view.now)};
    if (state->take_observed_expiry() > view.expiry_final_until) {
      return false;
    }
    if (!query->with_value) {
      found.item.value = {};
    }
    if (query->with_value && found.item.is_collection()) {
      done(Result<GetResult>(Status(Reason::kWrongType)), view.origin);
    } else if (found.item.found()) {
      done(Result<GetResult>(found), view.origin);
    } else {
      done(Result<GetResult>(Status(Reason::kNoSuchKey)), view.origin);
    }
    return true;
  }

  // Writes such as Delete and Txn (see TranslatedRequest) have no command of their own in the log.
  // This overload sends them as Redis commands, and converts the replies back to the typed answer.
  template <class V, class F>
    requires kIsTranslatedRequest<V>
  void propose(GroupId group, Validated<V> checked, const WriteOptions& options, F&& done) {
    propose_request(
        group, *checked, options,
        [done = std::forward<F>(done)](const TranslatedResult& answer,
                                       const AnswerOrigin& origin) mutable {
          using T = typename V::Answer;
          const T* const fields = std::get_if<T>(&answer);
          done(fields != nullptr ? Result<T>(*fields) : Result<T>(std::get<Status>(answer)),
               origin);
        });
  }
  void propose_request(GroupId group, const TranslatedRequest& request, const WriteOptions& options,
                       UniqueFunction<void(const TranslatedResult&, const AnswerOrigin&)> done);
  template <class V, class F>
  void propose(GroupId group, Validated<V> checked, const WriteOptions& options, F&& done) {
    const V& command = *checked;
    const bool is_short_of_memory = proposer_.is_short_of_memory(ServiceId::kKv);
    if (is_short_of_memory && ((may_grow(command) && !std::is_same_v<V, Put>) ||
                               (!proposer_.has_memory_reserve() &&
                                (uses_memory_reserve(command) || !options.fence.none())))) {
      return done(Result<typename V::Answer>(proposer_.memory_shortage_error(ServiceId::kKv)),
                  AnswerOrigin{});
    }
    if (has_absolute_expiry(command) && proposer_.is_clock_skewed()) {
      // An absolute expiry time needs an accurate clock. The error must be retryable. The clock
      // also counts as skewed for a moment after a restart, when a client may be retrying a write
      // that was applied before the restart.
      const Status error(Code::kUnavailable, redis::parse_error(redis::kClockSkewed).message());
      return done(Result<typename V::Answer>(error), AnswerOrigin{});
    }
    // Move the buffer out of scratch_ while it is in use, because a callback may reenter this
    // function.
    std::string body = std::exchange(scratch_, {});
    body.clear();
    if (!options.fence.none()) {
      Status status = state::is_volatile(group) ? volatile_keyspace_error("fences")
                                                : append_fence_prefix<V>(options, body);
      if (!status.ok()) {
        return done(Result<typename V::Answer>(std::move(status)), AnswerOrigin{});
      }
    }
    if constexpr (std::is_same_v<V, RedisBatch>) {
      if ((command.level != state::kBaselineLevel || command.is_clock_skewed) &&
          !options.key.none()) {
        insert_fingerprint(command, body);
      }
    }
    uint8_t level = 0;
    if constexpr (std::is_same_v<V, Put> || std::is_same_v<V, RedisBatch>) {
      level = encode(command, body);
    } else {
      level = encode(Command(command), body);
    }
    if constexpr (std::is_same_v<V, Put>) {
      if (is_short_of_memory) {
        return send_unless_growing(group, checked, {body, level}, options, std::forward<F>(done));
      }
    }
    send<typename V::Answer>(group, {body, level}, options, std::forward<F>(done));
    scratch_ = std::move(body);
  }
  // A group checks that a retry with an idempotency key equals the original request. But the node
  // may set RedisBatch::level and RedisBatch::is_clock_skewed differently in a retry. So this
  // inserts a hash of the other fields of `batch` at the front of `body`, and the group
  // compares that hash (see "stand-in" in state/batch.h). REQUIRES: `body` has the
  // fence prefix, but not yet the encoded RedisBatch.
  static void insert_fingerprint(RedisBatch batch, std::string& body);
  // True for commands that add only a little data. A node that is short of memory has a reserve for
  // such commands, and rejects them only when the reserve is used up. A command with a fencing
  // token needs the reserve too (see propose()), because the group stores the token.
  [[nodiscard]] static bool uses_memory_reserve(const RedisBatch& command) {
    return command.uses_reserve();
  }
  [[nodiscard]] static bool uses_memory_reserve(const RateLimit&) { return true; }
  [[nodiscard]] static bool uses_memory_reserve(const auto&) { return false; }
  // True if the command gives an expiry as an absolute time instead of a TTL. It is always false
  // for a batch of Redis commands (a RedisBatch), because each Redis command checks its own expiry
  // arguments.
  [[nodiscard]] static bool has_absolute_expiry(const Put& command) {
    return command.expiration.kind() == Expiration::Kind::kUntil;
  }
  [[nodiscard]] static bool has_absolute_expiry(const PutMany& command);
  [[nodiscard]] static bool has_absolute_expiry(const auto&) { return false; }
  struct EncodedCommand {
    std::string_view bytes;
    uint8_t level;  // the format version that every replica must support to decode it
  };
  // Sends a Put only if it replaces a value by one that is no larger, judging by any replica. Such
  // a write is allowed even while the node is short of memory.
  void send_unless_growing(GroupId group, Validated<Put> put, const EncodedCommand& command,
                           const WriteOptions& options, DoneOf<Put> done);
  template <class T, class F>
  void send(GroupId group, const EncodedCommand& command, const WriteOptions& options, F&& done) {
    // The active level enables the limits that older releases lack (ApplyContext::level).
    const state::Command proposal = {.group = group,
                                     .service = ServiceId::kKv,
                                     .session = options.session,
                                     .body = command.bytes,
                                     .timeout = options.timeout,
                                     .key = options.key,
                                     .level = std::max(command.level, proposer_.active_level()),
                                     .is_internal = options.is_internal,
                                     .claim = options.claim};
    auto on_answer = [done = std::forward<F>(done)](const Status& status, std::string_view answer,
                                                    const AnswerOrigin& origin) mutable {
      done(result_of<T>(status, answer), origin);
    };
    // Commands with kOwnSession need not keep their order.
    if (std::same_as<T, AdminResult> && options.is_internal &&
        options.session == state::kOwnSession) {
      proposer_.propose_despite_overload(proposal, std::move(on_answer));
    } else {
      proposer_.propose(proposal, std::move(on_answer));
    }
  }
  // Checks the fencing token in `options`, and appends the prefix that turns the following command
  // into a Fenced command.
  template <class Verb>
  [[nodiscard]] static Status append_fence_prefix(const WriteOptions& options, std::string& out) {
    if constexpr (!kMayBeFenced<Verb>) {
      return Status(Code::kInvalidArgument, "this command does not support a fence");
    }
    RETURN_IF_ERROR(check(options.fence));
    RETURN_IF_ERROR(permit_fence(options.caller, options.fence));
    if (options.fence.domain == kCacheFenceDomain && !options.is_internal) {
      return Status(Code::kInvalidArgument, "there is no such lock domain");
    }
    begin_fenced(options.fence, out);
    return Status::success();
  }
  template <class Verb, class F>
  void send_query(GroupId group, Validated<Verb> query, const ReadOptions& options, F&& done) {
    using T = typename Verb::Answer;
    std::string body;
    Proposer* proposer = &proposer_;
    if constexpr (std::is_same_v<Verb, Get>) {
      encode(*query, body);
      if (query->with_value && has_local_reads(query->keyspace)) {
        proposer = caching_proposer_;
      }
    } else {
      encode(Query(*query), body);
    }
    proposer->query({.group = group,
                     .service = ServiceId::kKv,
                     .mode = options.mode,
                     .body = body,
                     .timeout = options.timeout,
                     .user_hash = user_hash_of(options.caller)},
                    [done = std::forward<F>(done)](const Status& status, std::string_view answer,
                                                   const AnswerOrigin& origin) mutable {
                      done(result_of<T>(status, answer), origin);
                    });
  }

  template <class Verb>
  void query_group(GroupId group, const Verb& query, const ReadOptions& options, DoneOf<Verb> done);
  // Sends the command to every group that may hold keys of the range.
  template <class Verb>
  void broadcast_to_range(const Verb& command, const Range& range, const WriteOptions& options,
                          DoneOf<Verb> done);
  // Splits the command's keys by group, and sends each group a copy of the command with its own
  // keys.
  template <class Verb>
  void split_keys(const Verb& command, const WriteOptions& options, DoneOf<Verb> done);
  template <class Verb>
  void split_write(std::vector<std::pair<GroupId, Verb>> parts, const WriteOptions& options,
                   DoneOf<Verb> done);

  [[nodiscard]] GroupId group_by_key_slot(KeyspaceId keyspace, std::string_view key) const;

  // Returns null if set_partitions() was not called for the keyspace.
  [[nodiscard]] const std::vector<GroupId>* find_partitions(KeyspaceId keyspace) const;

  Proposer& proposer_;
  // The partitions by keyspace id. A dropped keyspace stays, because a late write must reach a
  // group that rejects it. So keyspaces with the same partitions share one element of
  // partition_layouts_.
  std::vector<const std::vector<GroupId>*> partitions_;
  std::set<std::vector<GroupId>> partition_layouts_;
  // The only group of the default keyspace, or zero if that keyspace has several partitions.
  GroupId default_keyspace_group_;
  Proposer* caching_proposer_ = nullptr;
  std::set<KeyspaceId> local_read_keyspaces_;
  std::string scratch_;  // encoding buffer, reused to avoid allocations
};

}  // namespace quorate::kv
