// SPDX-License-Identifier: Apache-2.0
#include "service/cache/caches.h"

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/limits.h"
#include "kv/verbs/commands.h"
#include "service/cache/caching_proposer.h"
#include "service/cache/redis_address.h"
#include "state/sessions.h"

namespace quorate::service::cache {
namespace {

RoutingHeader logged_routing(kv::KeyspaceId keyspace) {
  return Region{.keyspace = keyspace}.routing();
}

kv::ReadOptions make_read_options(const Region& region, const CallOptions& options) {
  ReadMode mode = options.mode;
  mode.allows_minority = false;  // a cache must never return a stale value
  return {.mode = mode,
          .timeout = options.timeout,
          .caller = options.caller,
          .routing = region.routing()};
}

kv::WriteOptions make_write_options(const Region& region, const CallOptions& options) {
  return {.key = options.key,
          .timeout = options.timeout,
          .caller = options.caller,
          .routing = region.routing()};
}

kv::Expiration expiration_of(Duration ttl, const Region& region) {
  const Duration ttl_or_default = ttl == Duration() ? region.settings.ttl : ttl;
  if (ttl_or_default == Duration()) {
    return kv::Expiration();
  }
  return kv::Expiration::with_ttl(ttl_or_default);
}

// The version of a value is the revision of its last write. The key-value store's per-key version
// counter is unsuitable, because it starts at 1 again after the key has expired or was deleted.
Entry entry_of(std::string_view key, const kv::Item& item) {
  if (item.value == kLoadingPlaceholder || item.is_collection()) {
    return Entry{.key = key};
  }
  return Entry{key, item.value, item.modified.value(), item.expires};
}

// Derives an idempotency key for item `at` of a batch from the idempotency key of the whole call.
// An idempotency key also carries an age: the time since the request was first sent. The age is
// copied, because a group needs it to refuse a retry that is too old to be deduplicated.
IdempotencyKey item_idempotency_key(const IdempotencyKey& key, size_t at) {
  if (key.none()) {
    return key;
  }
  const std::string text = std::string(key.name()) + std::to_string(at);
  std::string bytes(IdempotencyKey::of(text).name());
  bytes.append(key.age());
  return IdempotencyKey::from_bytes(bytes);
}

// Combines the failures of two parts of a batch. A definite failure must not hide an unknown
// outcome.
Status merge_errors(const Status& earlier, const Status& next) {
  if (next.ok() || earlier.code() == Code::kUnknownOutcome) {
    return earlier;
  }
  return next;
}

// Returns the error for a batch that was only partly written, which is always an unknown outcome.
Status partial_write_error(const Status& failure) {
  return with_code(failure, Code::kUnknownOutcome, "some keys were written, and others were not: ");
}

// Returns a callback that takes a response of the key-value store, and passes its `count` (or its
// error) to `done`.
template <class T>
auto count_callback(Caches::Done<Delete> done) {
  return [done = std::move(done)](const Result<T>& answer, const AnswerOrigin& origin) mutable {
    if (answer.ok()) {
      done(CountResult{answer->count}, origin);
    } else {
      done(answer.status(), origin);
    }
  };
}

}  // namespace

Caches::Caches(Proposer& proposer)
    : waiters_(proposer, Verbs::kService, limits::kQueueWaitersMax),
      caching_proposer_(proposer),
      kv_(caching_proposer_),
      keyspaces_(kv_, caching_proposer_),
      unlogged_regions_(kv_),
      migrator_(kv_, unlogged_regions_),
      regions_(proposer, keyspaces_, migrator_),
      keyspace_backing_(kv_, regions_),
      flusher_(proposer, regions_, unlogged_regions_) {
  unlogged_regions_.set_backing(BackingKind::kKeyspace, keyspace_backing_);
}

// ---- values -------------------------------------------------------------------------------------

uint64_t Caches::run(const Get& verb, const Region& region, const CallOptions& options,
                     Done<Get> done) {
  kv_.get({region.keyspace, verb.key}, make_read_options(region, options),
          [done = std::move(done)](const Result<kv::GetResult>& found,
                                   const AnswerOrigin& origin) mutable {
            if (!found.ok()) {
              return done(found.status(), origin);
            }
            const Entry entry = entry_of({}, found->item);
            if (entry.version != 0) {
              done(entry, origin);
            } else {
              done(Status(Reason::kNoSuchKey), origin);
            }
          });
  return 0;
}

PeekResult Caches::peek_as_leader(const Get& verb, std::string& value) {
  const Region* const region = regions_.find_cached(verb.region);
  if (region == nullptr || region->settings.is_unlogged() ||
      !authorize_and_validate(verb, {}).ok()) {
    return PeekResult::kNotCached;
  }
  PeekResult result = PeekResult::kNotCached;
  const auto copy_value = [&](const Result<kv::GetResult>& found, const AnswerOrigin&) {
    if (found.ok() && entry_of({}, found->item).version != 0) {
      value = found->item.value;
      result = PeekResult::kFound;
    } else if (found.ok() || found.status().code() == Code::kNotFound) {
      result = PeekResult::kAbsent;
    }
  };
  kv_.try_get_locally({region->keyspace, verb.key}, make_read_options(*region, {}), copy_value);
  return result;
}

uint64_t Caches::run(const GetMany& verb, const Region& region, const CallOptions& options,
                     Done<GetMany> done) {
  kv_.get_many({region.keyspace, verb.keys}, make_read_options(region, options),
               [owned_verb = OwnedVerb<GetMany>(verb), done = std::move(done)](
                   const Result<kv::GetManyResult>& items, const AnswerOrigin& origin) mutable {
                 if (!items.ok()) {
                   return done(items.status(), origin);
                 }
                 EntryList entries;
                 for (size_t at = 0; at < items->items.size(); ++at) {
                   entries.entries.push_back(entry_of(owned_verb->keys[at], items->items[at]));
                 }
                 done(std::move(entries), origin);
               });
  return 0;
}

uint64_t Caches::run(const Put& verb, const Region& region, const CallOptions& options,
                     Done<Put> done) {
  kv_.write(kv::Put{.keyspace = region.keyspace,
                    .key = verb.key,
                    .value = verb.value,
                    .expiration = expiration_of(verb.ttl, region)},
            make_write_options(region, options),
            [done = std::move(done)](const Result<kv::PutResult>& written,
                                     const AnswerOrigin& origin) mutable {
              if (written.ok()) {
                done(PutResult{written->revision.value()}, origin);
              } else {
                done(written.status(), origin);
              }
            });
  return 0;
}

uint64_t Caches::run(const Cas& verb, const Region& region, const CallOptions& options,
                     Done<Cas> done) {
  using Kind = kv::WriteCondition::Kind;
  const kv::WriteCondition condition{.kind = verb.version == 0 ? Kind::kAbsent : Kind::kModRevision,
                                     .number = verb.version};
  kv_.write(kv::Put{.keyspace = region.keyspace,
                    .key = verb.key,
                    .value = verb.value,
                    .expiration = expiration_of(verb.ttl, region),
                    .condition = condition},
            make_write_options(region, options),
            [done = std::move(done)](const Result<kv::PutResult>& written,
                                     const AnswerOrigin& origin) mutable {
              const bool is_version_mismatch =
                  written.status().code() == Code::kPreconditionFailed ||
                  written.status().code() == Code::kAlreadyExists;
              if (written.ok()) {
                done(CasResult{true, written->revision.value()}, origin);
              } else if (is_version_mismatch) {
                done(CasResult{false, 0}, origin);
              } else {
                done(written.status(), origin);
              }
            });
  return 0;
}

// Runs one compare-and-swap per item. The batch is not atomic. If an item gets an error and no item
// was written, the call returns that error. If an item gets an error but others were written, the
// call reports an unknown outcome, and the client may retry with its idempotency key.
uint64_t Caches::run(const CasMany& verb, const Region& region, const CallOptions& options,
                     Done<CasMany> done) {
  struct FanOut {
    CasManyResult answer;
    size_t pending;
    Status failure;
    bool has_partial_write;
    Done<CasMany> done;
  };
  const auto fan_out =
      std::make_shared<FanOut>(FanOut{{}, verb.items.size(), {}, false, std::move(done)});
  fan_out->answer.results.resize(verb.items.size());
  for (size_t at = 0; at < verb.items.size(); ++at) {
    const CasMany::Item& item = verb.items[at];
    CallOptions item_options = options;
    item_options.key = item_idempotency_key(options.key, at);
    serve(Cas{verb.region, item.key, item.value, item.version, item.ttl}, region, item_options,
          Done<Cas>([fan_out, at](const Result<CasResult>& swapped, const AnswerOrigin& origin) {
            if (swapped.ok()) {
              fan_out->answer.results[at] = *swapped;
            } else {
              fan_out->failure = merge_errors(fan_out->failure, swapped.status());
            }
            fan_out->has_partial_write =
                fan_out->has_partial_write || (swapped.ok() && swapped->swapped);
            if (--fan_out->pending != 0) {
              return;
            }
            if (!fan_out->failure.ok() && fan_out->has_partial_write) {
              fan_out->failure = partial_write_error(fan_out->failure);
            }
            if (fan_out->failure.ok()) {
              fan_out->done(std::move(fan_out->answer), origin);
            } else {
              fan_out->done(fan_out->failure, origin);
            }
          }));
  }
  return 0;
}

uint64_t Caches::run(const PutMany& verb, const Region& region, const CallOptions& options,
                     Done<PutMany> done) {
  kv::PutMany put_many{.keyspace = region.keyspace};
  for (const PutMany::Item& item : verb.items) {
    put_many.items.push_back({item.key, item.value, expiration_of(item.ttl, region)});
  }
  kv_.put_many(put_many, make_write_options(region, options),
               count_callback<kv::PutManyResult>(std::move(done)));
  return 0;
}

uint64_t Caches::run(const Delete& verb, const Region& region, const CallOptions& options,
                     Done<Delete> done) {
  if (verb.keys.size() == 1) {
    kv_.write(kv::Delete{.keyspace = region.keyspace, .key = verb.keys.front()},
              make_write_options(region, options),
              count_callback<kv::DeleteResult>(std::move(done)));
    return 0;
  }
  kv_.delete_many({region.keyspace, verb.keys}, make_write_options(region, options),
                  count_callback<kv::DeleteResult>(std::move(done)));
  return 0;
}

// ---- get or load --------------------------------------------------------------------------------

struct Caches::PendingLoad {
  OwnedVerb<Load> verb;
  Duration timeout;
  std::unique_ptr<Caller> caller;  // null: no access control
  Done<Load> done;
  std::optional<kv::KeyspaceId> keyspace = {};    // not set until the region is found
  UnloggedRegions::KeyLocationRef location = {};  // null if the value is in the log
};

// A Load reads a key; after a miss, one client is told to load the value while the others wait.
// Starts a Load and immediately returns an id with which the client can cancel it. The region is
// looked up later, in the first load attempt, because that lookup is asynchronous.
uint64_t Caches::load(const Load& verb, const CallOptions& options, Done<Load> done) {
  if (waiters_.is_full()) {
    done(Result<LoadResult>(
             Status(Code::kResourceExhausted, "too many clients are waiting at this node")),
         AnswerOrigin{});
    return 0;
  }
  const auto pending_load = std::make_shared<PendingLoad>(
      PendingLoad{OwnedVerb<Load>(verb), options.timeout,
                  options.caller == nullptr ? nullptr : std::make_unique<Caller>(*options.caller),
                  std::move(done)});
  // A client that waits for another client to load the value must poll, because the value may
  // bypass the log.
  return waiters_.add({.subject = std::string(verb.key),
                       .deadline = options.wait_until,
                       .attempt = [this, pending_load](uint64_t id) { try_load(id, pending_load); },
                       .expire =
                           [pending_load](const Status&) {
                             pending_load->done(Result<LoadResult>(LoadResult()), AnswerOrigin{});
                           }});
}

void Caches::find_region(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  regions_.find(pending_load->verb->region, [this, id, pending_load](const Status& lookup_status,
                                                                     const Region& region) {
    const std::string_view key = pending_load->verb->key;
    const bool is_unlogged = lookup_status.ok() && region.settings.is_unlogged();
    Status status;
    if (lookup_status.ok()) {
      status =
          KeyPermissions::permit(pending_load->caller.get(), region.keyspace, *pending_load->verb);
    } else {
      status = lookup_status;
    }
    if (!status.ok()) {
      end_attempt(id, pending_load, Result<LoadResult>(status), AnswerOrigin{});
      return;
    }
    pending_load->keyspace = region.keyspace;
    if (is_unlogged) {
      pending_load->location = unlogged_regions_.locate(region, key, pending_load->timeout);
    } else {
      pending_load->location = nullptr;
    }
    try_load(id, pending_load);
  });
}

void Caches::try_load(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  if (!pending_load->keyspace.has_value()) {
    return find_region(id, pending_load);
  }
  if (pending_load->location != nullptr) {
    return load_unlogged(id, pending_load);
  }
  kv_.get({*pending_load->keyspace, pending_load->verb->key},
          {.timeout = pending_load->timeout,
           .caller = pending_load->caller.get(),
           .routing = logged_routing(*pending_load->keyspace)},
          [this, id, pending_load, alive = waiters_.alive()](const Result<kv::GetResult>& found,
                                                             const AnswerOrigin& origin) {
            if (!alive) {
              return;
            }
            if (found.status().code() == Code::kNotFound) {
              claim_load(id, pending_load);
            } else if (!found.ok()) {
              end_attempt(id, pending_load, Result<LoadResult>(found.status()), origin);
            } else {
              const Entry entry = entry_of({}, found->item);
              end_attempt(id, pending_load,
                          Result<LoadResult>(
                              LoadResult{entry.version != 0, entry.value, entry.version, {}}),
                          origin);
            }
          });
}

void Caches::load_unlogged(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  using coherence::HomeAnswer;
  unlogged_regions_.get(pending_load->location, [this, id, pending_load, alive = waiters_.alive()](
                                                    const Status& status, const HomeAnswer& found,
                                                    const AnswerOrigin& origin) {
    if (!alive) {
      return;
    }
    const bool has_value = found.state == HomeAnswer::KeyState::kValue;
    if (!status.ok() || has_value) {
      if (status.ok()) {
        end_attempt(id, pending_load, LoadResult{true, found.value, found.version, {}}, origin);
      } else {
        end_attempt(id, pending_load, status, origin);
      }
      return;
    }
    unlogged_regions_.claim_load(
        pending_load->location, pending_load->verb->lease,
        [this, id, pending_load, alive](const Status& claim_status, const HomeAnswer& answer,
                                        const AnswerOrigin& claim_origin) {
          if (alive) {
            const LoadAttemptId load(answer.succeeded ? answer.version : 0);
            if (claim_status.ok()) {
              end_attempt(id, pending_load, LoadResult{.load_token = load}, claim_origin);
            } else {
              end_attempt(id, pending_load, claim_status, claim_origin);
            }
          }
        });
  });
}

// After a cache miss, only one client should load the value. Clients compete for that right by
// writing a placeholder (kLoadingPlaceholder) if the key is absent. The placeholder expires with
// the lease.
void Caches::claim_load(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  kv_.write(kv::Put{.keyspace = *pending_load->keyspace,
                    .key = pending_load->verb->key,
                    .value = kLoadingPlaceholder,
                    .expiration = kv::Expiration::with_ttl(pending_load->verb->lease),
                    .condition = {.kind = kv::WriteCondition::Kind::kAbsent}},
            {.timeout = pending_load->timeout,
             .caller = pending_load->caller.get(),
             .routing = logged_routing(*pending_load->keyspace)},
            [this, id, pending_load, alive = waiters_.alive()](const Result<kv::PutResult>& written,
                                                               const AnswerOrigin& origin) {
              if (!alive) {
                return;
              }
              const bool is_already_claimed = written.status().code() == Code::kAlreadyExists;
              if (written.ok()) {
                end_attempt(id, pending_load,
                            LoadResult{.load_token = LoadAttemptId(written->revision.value())},
                            origin);
              } else if (is_already_claimed) {
                end_attempt(id, pending_load, LoadResult{}, origin);
              } else {
                end_attempt(id, pending_load, written.status(), origin);
              }
            });
}

void Caches::end_attempt(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load,
                         const Result<LoadResult>& answer, const AnswerOrigin& origin) {
  if (is_misrouted(answer.status()) && pending_load->keyspace.has_value()) {
    regions_.invalidate_if_misrouted(*std::exchange(pending_load->keyspace, std::nullopt),
                                     answer.status());
  }
  const bool is_loading_elsewhere = answer.ok() && Load::is_empty(*answer);
  const Waiters::NextAction next = waiters_.end_attempt(
      id, is_loading_elsewhere ? Waiters::Outcome::kFailed : Waiters::Outcome::kServed,
      origin.index);
  if (next == Waiters::NextAction::kAnswer) {
    pending_load->done(answer, origin);
  } else if (next == Waiters::NextAction::kUndo && answer.ok() && !answer->load_token.none()) {
    // The client was chosen to load the missing value, but has disconnected. Release its claim, so
    // that the next client need not wait for the claim's lease to expire.
    if (pending_load->location != nullptr) {
      return unlogged_regions_.release_claim(pending_load->location, answer->load_token.value());
    }
    kv_.write(kv::Delete{.keyspace = *pending_load->keyspace,
                         .key = pending_load->verb->key,
                         .condition = {.kind = kv::WriteCondition::Kind::kModRevision,
                                       .number = answer->load_token.value()}},
              {}, [](const Result<kv::DeleteResult>&, const AnswerOrigin&) {});
  }
}

uint64_t Caches::run(const CompleteLoad& verb, const Region& region, const CallOptions& options,
                     Done<CompleteLoad> done) {
  kv_.write(kv::Put{.keyspace = region.keyspace,
                    .key = verb.key,
                    .value = verb.value,
                    .expiration = expiration_of(verb.ttl, region),
                    .condition = {.kind = kv::WriteCondition::Kind::kModRevision,
                                  .number = verb.load_token.value()}},
            make_write_options(region, options),
            [done = std::move(done)](const Result<kv::PutResult>& written,
                                     const AnswerOrigin& origin) mutable {
              const bool is_claim_lost = written.status().code() == Code::kPreconditionFailed;
              if (written.ok()) {
                done(PutResult{written->revision.value()}, origin);
              } else if (is_claim_lost) {
                done(Status(Code::kPreconditionFailed, kStaleLoadError), origin);
              } else {
                done(written.status(), origin);
              }
            });
  return 0;
}

// Deletes all keys with the prefix. One log entry deletes only a limited number of keys, so `step`
// is repeated until none are left.
uint64_t Caches::run(const Invalidate& verb, const Region& region, const CallOptions& options,
                     Done<Invalidate> done) {
  struct InvalidationSweep {
    std::string begin;
    std::string end;
    kv::KeyspaceId keyspace;
    Duration timeout;
    uint64_t count = 0;
    Done<Invalidate> done;
    UniqueFunction<void(const std::shared_ptr<InvalidationSweep>&, const Caller*)> step;
  };
  const auto sweep_state =
      std::make_shared<InvalidationSweep>(InvalidationSweep{.begin = std::string(verb.prefix),
                                                            .end = kv::prefix_end(verb.prefix),
                                                            .keyspace = region.keyspace,
                                                            .timeout = options.timeout,
                                                            .done = std::move(done),
                                                            .step = {}});
  sweep_state->step = [this](const std::shared_ptr<InvalidationSweep>& sweep,
                             const Caller* caller) {
    kv_.delete_range(
        {.keyspace = sweep->keyspace, .range = {sweep->begin, sweep->end}},
        {.timeout = sweep->timeout, .caller = caller, .routing = logged_routing(sweep->keyspace)},
        [sweep, alive = waiters().alive()](const Result<kv::DeleteResult>& removed,
                                           const AnswerOrigin& origin) {
          if (!removed.ok()) {
            return sweep->done(removed.status(), origin);
          }
          sweep->count += removed->count;
          if (removed->more && alive) {
            sweep->step(sweep, nullptr);  // the first step has checked the caller's rights
            return;
          }
          sweep->done(CountResult{sweep->count}, origin);
        });
  };
  sweep_state->step(sweep_state, options.caller);
  return 0;
}

// ---- regions ------------------------------------------------------------------------------------

RegionUsageStats usage_of(const coherence::NodeCacheApi& front, kv::KeyspaceId region) {
  const coherence::NodeCacheStats stats = front.stats();
  const auto found = stats.regions.find(region.value());
  if (found == stats.regions.end()) {
    return {};
  }
  const coherence::RegionStats& counts = found->second;
  return {.entries = counts.entries,
          .bytes = counts.bytes,
          .hits = counts.hits,
          .misses = counts.misses,
          .evictions = counts.evictions,
          .invalidations = counts.invalidations,
          .messages = counts.messages,
          .modified = counts.modified,
          .exclusive = counts.exclusive,
          .shared = counts.shared,
          .invalid = counts.entries - counts.modified - counts.exclusive - counts.shared};
}

uint64_t Caches::run(const Info&, const Region& region, const CallOptions&, Done<Info> done) {
  Settings settings = region.settings;
  if (kv_.is_volatile(region.keyspace)) {
    settings.backing = BackingKind::kNone;
  }
  const Result<RedisAddress> redis = parse_redis_url(settings.redis_url);
  auto respond = [settings, is_configured = region.created_at_micros != 0,
                  address = redis.ok() ? redis->to_redacted_string() : std::string(),
                  done = std::move(done)](std::vector<RegionUsageStats> nodes) mutable {
    done(Result<RegionInfo>(RegionInfo{settings.entries_max, settings.bytes_max, settings.eviction,
                                       settings.ttl, settings.backing, address,
                                       settings.write_back_delay, is_configured, std::move(nodes)}),
         AnswerOrigin{});
  };
  if (stats_collector_) {
    stats_collector_(region.keyspace, std::move(respond));
  } else {
    if (front_ == nullptr) {
      respond(std::vector<RegionUsageStats>());
    } else {
      respond(std::vector<RegionUsageStats>{usage_of(*front_, region.keyspace)});
    }
  }
  return 0;
}

// ---- regions whose values are not in the Raft log -----------------------------------------------
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;

bool has_value(const HomeAnswer& answer) { return answer.state == HomeAnswer::KeyState::kValue; }

Entry unlogged_entry(std::string_view key, const HomeAnswer& answer) {
  if (has_value(answer)) {
    return Entry{key, answer.value, answer.version, answer.expires_at};
  }
  return Entry{.key = key};
}

Duration effective_ttl(Duration ttl, const Region& region) {
  return ttl == Duration() ? region.settings.ttl : ttl;
}

// A write to a leader's memory bypasses the Raft log and its deduplication. Returns the id by which
// the leader itself recognizes a retry. It is empty if the call has no idempotency key. For a
// batch, the caller must also set WriteId::item.
template <class V>
coherence::WriteId write_id_of(const V& verb, const CallOptions& options) {
  if (options.key.none()) {
    return {};
  }
  std::string bytes;
  write_verb<Command>(verb, bytes);
  // An idempotency key also carries the time since the first attempt, which differs for each retry.
  // name() returns the key without that time.
  return {.key = IdempotencyKey::of(options.key.name()),
          .fingerprint = hash64(bytes, 0),
          .age = state::age_of(options.key)};
}

// Collects the results of writes to several keys. If only some succeed, the outcome is reported as
// unknown, and the client may retry with its idempotency key.
template <class Answer>
struct WriteFanOut {
  WriteFanOut(size_t write_count,
              UniqueFunction<void(const Result<Answer>&, const AnswerOrigin&)> finish)
      : pending(write_count), done(std::move(finish)) {}

  void on_write_done(const Status& status, const AnswerOrigin& origin) {
    has_partial_write = has_partial_write || status.ok();
    failure = merge_errors(failure, status);
    if (--pending != 0) {
      return;
    }
    if (!failure.ok() && has_partial_write) {
      failure = partial_write_error(failure);
    }
    done(failure.ok() ? Result<Answer>(answer) : Result<Answer>(failure), origin);
  }

  size_t pending;
  Answer answer = {};
  Status failure = {};
  bool has_partial_write = false;
  UniqueFunction<void(const Result<Answer>&, const AnswerOrigin&)> done;
};

class UnloggedReadFanOut final : public ReadFanOut,
                                 public std::enable_shared_from_this<UnloggedReadFanOut> {
 public:
  using DoneCallback = UniqueFunction<void(const Result<EntryList>&, const AnswerOrigin&)>;
  UnloggedReadFanOut(UnloggedRegions& regions, const Region& region, const GetMany& verb,
                     Duration timeout, DoneCallback done)
      : ReadFanOut(verb.keys.size()),
        regions_(regions),
        region_(region),
        timeout_(timeout),
        keys_(verb.keys.begin(), verb.keys.end()),
        values_(verb.keys.size()),
        done_(std::move(done)) {
    answer_.entries.resize(keys_.size());
  }

 private:
  void start(size_t at) override {
    regions_.get(regions_.locate(region_, keys_[at], timeout_),
                 [fan_out = shared_from_this(), at](const Status& status, const HomeAnswer& answer,
                                                    const AnswerOrigin& origin) {
                   if (fan_out->add_result(status, answer.value.size())) {
                     Entry entry = unlogged_entry(fan_out->keys_[at], answer);
                     fan_out->values_[at] = entry.value;
                     entry.value = fan_out->values_[at];
                     fan_out->answer_.entries[at] = entry;
                   }
                   fan_out->origin_ = origin;
                   fan_out->on_read_done();
                 });
  }
  void finish(const Status& failure) override {
    done_(failure.ok() ? Result<EntryList>(answer_) : Result<EntryList>(failure), origin_);
  }

  UnloggedRegions& regions_;
  const Region region_;
  const Duration timeout_;
  const std::vector<std::string> keys_;
  std::vector<std::string> values_;  // the entries point into these
  EntryList answer_;
  AnswerOrigin origin_;
  DoneCallback done_;
};

}  // namespace

void Caches::run_unlogged(const Get& verb, const Region& region, const CallOptions& options,
                          Done<Get> done) {
  unlogged_regions_.get(unlogged_regions_.locate(region, verb.key, options.timeout),
                        [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                                 const AnswerOrigin& origin) mutable {
                          if (!status.ok()) {
                            done(status, origin);
                          } else if (has_value(answer)) {
                            done(unlogged_entry({}, answer), origin);
                          } else {
                            done(Status(Reason::kNoSuchKey), origin);
                          }
                        });
}

void Caches::run_unlogged(const GetMany& verb, const Region& region, const CallOptions& options,
                          Done<GetMany> done) {
  std::make_shared<UnloggedReadFanOut>(unlogged_regions_, region, verb, options.timeout,
                                       std::move(done))
      ->start_more_reads();
}

void Caches::run_unlogged(const Put& verb, const Region& region, const CallOptions& options,
                          Done<Put> done) {
  unlogged_regions_.write(
      unlogged_regions_.locate(region, verb.key, options.timeout),
      {.value = verb.value,
       .ttl = effective_ttl(verb.ttl, region),
       .write_id = write_id_of(verb, options)},
      [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                               const AnswerOrigin& origin) mutable {
        done(status.ok() ? Result<PutResult>(PutResult{answer.version}) : Result<PutResult>(status),
             origin);
      });
}

void Caches::run_unlogged(const PutMany& verb, const Region& region, const CallOptions& options,
                          Done<PutMany> done) {
  const auto fan_out =
      std::make_shared<WriteFanOut<CountResult>>(verb.items.size(), std::move(done));
  coherence::WriteId id = write_id_of(verb, options);
  for (const PutMany::Item& item : verb.items) {
    ++id.item;
    unlogged_regions_.write(
        unlogged_regions_.locate(region, item.key, options.timeout),
        {.value = item.value, .ttl = effective_ttl(item.ttl, region), .write_id = id},
        [fan_out](const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) {
          if (answer.succeeded) {
            ++fan_out->answer.count;
          }
          fan_out->on_write_done(status, origin);
        });
  }
}

void Caches::run_unlogged(const Delete& verb, const Region& region, const CallOptions& options,
                          Done<Delete> done) {
  const auto fan_out =
      std::make_shared<WriteFanOut<CountResult>>(verb.keys.size(), std::move(done));
  coherence::WriteId id = write_id_of(verb, options);
  for (const std::string_view key : verb.keys) {
    ++id.item;
    unlogged_regions_.write(
        unlogged_regions_.locate(region, key, options.timeout), {.is_delete = true, .write_id = id},
        [fan_out](const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) {
          fan_out->answer.count += answer.removed_count;
          fan_out->on_write_done(status, origin);
        });
  }
}

void Caches::run_unlogged(const Cas& verb, const Region& region, const CallOptions& options,
                          Done<Cas> done) {
  using Condition = HomeRequest::Condition;
  unlogged_regions_.write(
      unlogged_regions_.locate(region, verb.key, options.timeout),
      {.value = verb.value,
       .ttl = effective_ttl(verb.ttl, region),
       .condition = verb.version == 0 ? Condition::kAbsent : Condition::kVersion,
       .expected_version = verb.version,
       .write_id = write_id_of(verb, options)},
      [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                               const AnswerOrigin& origin) mutable {
        const CasResult swapped{answer.succeeded, answer.succeeded ? answer.version : 0};
        done(status.ok() ? Result<CasResult>(swapped) : Result<CasResult>(status), origin);
      });
}

void Caches::run_unlogged(const CompleteLoad& verb, const Region& region,
                          const CallOptions& options, Done<CompleteLoad> done) {
  unlogged_regions_.write(unlogged_regions_.locate(region, verb.key, options.timeout),
                          {.value = verb.value,
                           .ttl = effective_ttl(verb.ttl, region),
                           .condition = HomeRequest::Condition::kVersion,
                           .expected_version = verb.load_token.value(),
                           .write_id = write_id_of(verb, options)},
                          [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                                   const AnswerOrigin& origin) mutable {
                            if (!status.ok()) {
                              done(status, origin);
                            } else if (answer.succeeded) {
                              done(PutResult{answer.version}, origin);
                            } else {
                              done(Status(Code::kPreconditionFailed, kStaleLoadError), origin);
                            }
                          });
}

void Caches::run_unlogged(const Invalidate& verb, const Region& region, const CallOptions& options,
                          Done<Invalidate> done) {
  unlogged_regions_.sweep_all_groups(
      region, {.verb = HomeRequest::Verb::kRemovePrefix, .key = verb.prefix}, options.timeout,
      [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                               const AnswerOrigin& origin) mutable {
        done(status.ok() ? Result<CountResult>(CountResult{answer.removed_count})
                         : Result<CountResult>(status),
             origin);
      });
}

}  // namespace quorate::service::cache
