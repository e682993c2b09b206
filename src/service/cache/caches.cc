// SPDX-License-Identifier: Apache-2.0
#include "service/cache/caches.h"

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/limits.h"
#include "kv/commands.h"
#include "service/cache/caching_proposer.h"
#include "service/cache/redis_address.h"
#include "state/sessions.h"

namespace quorate::service::cache {
namespace {

RoutingHeader to_log(kv::KeyspaceId keyspace) { return Region{.keyspace = keyspace}.routing(); }

kv::ReadOptions reading(const Region& region, const CallOptions& options) {
  ReadMode mode = options.mode;
  mode.allows_minority = false;  // a cache must never return a stale value
  return {.mode = mode,
          .timeout = options.timeout,
          .caller = options.caller,
          .routing = region.routing()};
}

kv::WriteOptions writing(const Region& region, const CallOptions& options) {
  return {.key = options.key,
          .timeout = options.timeout,
          .caller = options.caller,
          .routing = region.routing()};
}

kv::Expiration lifetime_of(Duration ttl, const Region& region) {
  const Duration chosen = ttl == Duration() ? region.settings.ttl : ttl;
  if (chosen == Duration()) {
    return kv::Expiration();
  }
  return kv::Expiration::lasting(chosen);
}

// The version of a value is the revision of its last write. The key-value store's per-key version
// counter is unsuitable, because it starts at 1 again after the key has expired or was deleted.
Entry entry_of(std::string_view key, const kv::Item& item) {
  if (item.value == kLoadingMark || item.is_collection()) {
    return Entry{.key = key};
  }
  return Entry{key, item.value, item.modified.value(), item.expires};
}

// Derives an idempotency key for item `at` of a batch from the idempotency key of the whole call.
// An idempotency key also carries an age: the time since the request was first sent. The age is
// copied, because a group needs it to refuse a retry that is too old to be deduplicated.
IdempotencyKey key_of_item(const IdempotencyKey& key, size_t at) {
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
Status worse_of(const Status& earlier, const Status& next) {
  if (next.ok() || earlier.code() == Code::kUnknownOutcome) {
    return earlier;
  }
  return next;
}

// Returns the error for a batch that was only partly written, which is always an unknown outcome.
Status partly_done(const Status& failure) {
  return recoded(failure, Code::kUnknownOutcome, "some keys were written, and others were not: ");
}

// Returns a callback that takes a response of the key-value store, and passes its `count` (or its
// error) to `done`.
template <class T>
auto counting(Caches::Done<Delete> done) {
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
      reader_(proposer),
      keys_(reader_),
      keyspaces_(keys_, reader_),
      homes_(keys_),
      migrator_(keys_, homes_),
      regions_(proposer, keyspaces_, migrator_),
      keyspace_backing_(keys_, regions_),
      flusher_(proposer, regions_, homes_) {
  homes_.set_backing(BackingKind::kKeyspace, keyspace_backing_);
}

// ---- values -------------------------------------------------------------------------------------

uint64_t Caches::run(const Get& verb, const Region& region, const CallOptions& options,
                     Done<Get> done) {
  keys_.get({region.keyspace, verb.key}, reading(region, options),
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
  const Region* const region = regions_.find_here(verb.region);
  if (region == nullptr || region->settings.is_at_home() || !admit(verb, {}).ok()) {
    return PeekResult::kNothing;
  }
  PeekResult result = PeekResult::kNothing;
  const auto copy = [&](const Result<kv::GetResult>& found, const AnswerOrigin&) {
    if (found.ok() && entry_of({}, found->item).version != 0) {
      value = found->item.value;
      result = PeekResult::kFound;
    } else if (found.ok() || found.status().code() == Code::kNotFound) {
      result = PeekResult::kAbsent;
    }
  };
  keys_.try_get_here({region->keyspace, verb.key}, reading(*region, {}), copy);
  return result;
}

uint64_t Caches::run(const GetMany& verb, const Region& region, const CallOptions& options,
                     Done<GetMany> done) {
  keys_.get_many({region.keyspace, verb.keys}, reading(region, options),
                 [kept = OwnedVerb<GetMany>(verb), done = std::move(done)](
                     const Result<kv::GetManyResult>& items, const AnswerOrigin& origin) mutable {
                   if (!items.ok()) {
                     return done(items.status(), origin);
                   }
                   EntryList entries;
                   for (size_t at = 0; at < items->items.size(); ++at) {
                     entries.entries.push_back(entry_of(kept->keys[at], items->items[at]));
                   }
                   done(std::move(entries), origin);
                 });
  return 0;
}

uint64_t Caches::run(const Put& verb, const Region& region, const CallOptions& options,
                     Done<Put> done) {
  keys_.write(kv::Put{.keyspace = region.keyspace,
                      .key = verb.key,
                      .value = verb.value,
                      .lifetime = lifetime_of(verb.ttl, region)},
              writing(region, options),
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
  const kv::WriteCondition condition{.kind = verb.version == 0 ? Kind::kAbsent : Kind::kModified,
                                     .number = verb.version};
  keys_.write(kv::Put{.keyspace = region.keyspace,
                      .key = verb.key,
                      .value = verb.value,
                      .lifetime = lifetime_of(verb.ttl, region),
                      .condition = condition},
              writing(region, options),
              [done = std::move(done)](const Result<kv::PutResult>& written,
                                       const AnswerOrigin& origin) mutable {
                const bool has_changed = written.status().code() == Code::kPreconditionFailed ||
                                         written.status().code() == Code::kAlreadyExists;
                if (written.ok()) {
                  done(CasResult{true, written->revision.value()}, origin);
                } else if (has_changed) {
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
    size_t left;
    Status failure;
    bool is_partly_done;
    Done<CasMany> done;
  };
  const auto all =
      std::make_shared<FanOut>(FanOut{{}, verb.items.size(), {}, false, std::move(done)});
  all->answer.results.resize(verb.items.size());
  for (size_t at = 0; at < verb.items.size(); ++at) {
    const CasMany::Item& item = verb.items[at];
    CallOptions each = options;
    each.key = key_of_item(options.key, at);
    serve(Cas{verb.region, item.key, item.value, item.version, item.ttl}, region, each,
          Done<Cas>([all, at](const Result<CasResult>& swapped, const AnswerOrigin& origin) {
            if (swapped.ok()) {
              all->answer.results[at] = *swapped;
            } else {
              all->failure = worse_of(all->failure, swapped.status());
            }
            all->is_partly_done = all->is_partly_done || (swapped.ok() && swapped->swapped);
            if (--all->left != 0) {
              return;
            }
            if (!all->failure.ok() && all->is_partly_done) {
              all->failure = partly_done(all->failure);
            }
            if (all->failure.ok()) {
              all->done(std::move(all->answer), origin);
            } else {
              all->done(all->failure, origin);
            }
          }));
  }
  return 0;
}

uint64_t Caches::run(const PutMany& verb, const Region& region, const CallOptions& options,
                     Done<PutMany> done) {
  kv::PutMany many{.keyspace = region.keyspace};
  for (const PutMany::Item& item : verb.items) {
    many.items.push_back({item.key, item.value, lifetime_of(item.ttl, region)});
  }
  keys_.put_many(many, writing(region, options), counting<kv::PutManyResult>(std::move(done)));
  return 0;
}

uint64_t Caches::run(const Delete& verb, const Region& region, const CallOptions& options,
                     Done<Delete> done) {
  if (verb.keys.size() == 1) {
    keys_.write(kv::Delete{.keyspace = region.keyspace, .key = verb.keys.front()},
                writing(region, options), counting<kv::DeleteResult>(std::move(done)));
    return 0;
  }
  keys_.delete_many({region.keyspace, verb.keys}, writing(region, options),
                    counting<kv::DeleteResult>(std::move(done)));
  return 0;
}

// ---- get or load --------------------------------------------------------------------------------

struct Caches::PendingLoad {
  OwnedVerb<Load> verb;
  Duration timeout;
  std::unique_ptr<Caller> caller;  // null: no access control
  Done<Load> done;
  std::optional<kv::KeyspaceId> keyspace = {};  // not set until the region is found
  UnloggedRegions::KeyLocationRef place = {};   // null if the value is in the log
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
  const auto loading = std::make_shared<PendingLoad>(
      PendingLoad{OwnedVerb<Load>(verb), options.timeout,
                  options.caller == nullptr ? nullptr : std::make_unique<Caller>(*options.caller),
                  std::move(done)});
  // A client that waits for another client to load the value must poll, because this node is not
  // notified. `group` is only set because waiters_.add() requires it.
  return waiters_.add(
      {.group = keys_.group_of(verb.key),
       .subject = std::string(verb.key),
       .until = options.until,
       .attempt = [this, loading](uint64_t id) { try_load(id, loading); },
       .expire = [loading] { loading->done(Result<LoadResult>(LoadResult()), AnswerOrigin{}); }});
}

void Caches::find_region(uint64_t id, const std::shared_ptr<PendingLoad>& loading) {
  regions_.find(
      loading->verb->region, [this, id, loading](const Status& found, const Region& region) {
        const std::string_view key = loading->verb->key;
        const bool is_at_home = found.ok() && region.settings.is_at_home();
        Status status;
        if (found.ok()) {
          status = KeyPermissions::permit(loading->caller.get(), region.keyspace, *loading->verb);
        } else {
          status = found;
        }
        if (!status.ok()) {
          end_attempt(id, loading, Result<LoadResult>(status), AnswerOrigin{});
          return;
        }
        loading->keyspace = region.keyspace;
        if (is_at_home) {
          loading->place = homes_.place_of(region, key, loading->timeout);
        } else {
          loading->place = nullptr;
        }
        try_load(id, loading);
      });
}

void Caches::try_load(uint64_t id, const std::shared_ptr<PendingLoad>& loading) {
  if (!loading->keyspace.has_value()) {
    return find_region(id, loading);
  }
  if (loading->place != nullptr) {
    return load_at_home(id, loading);
  }
  keys_.get({*loading->keyspace, loading->verb->key},
            {.timeout = loading->timeout,
             .caller = loading->caller.get(),
             .routing = to_log(*loading->keyspace)},
            [this, id, loading, alive = waiters_.alive()](const Result<kv::GetResult>& found,
                                                          const AnswerOrigin& origin) {
              if (!alive) {
                return;
              }
              if (found.status().code() == Code::kNotFound) {
                claim(id, loading);
              } else if (!found.ok()) {
                end_attempt(id, loading, Result<LoadResult>(found.status()), origin);
              } else {
                const Entry entry = entry_of({}, found->item);
                end_attempt(id, loading,
                            Result<LoadResult>(
                                LoadResult{entry.version != 0, entry.value, entry.version, {}}),
                            origin);
              }
            });
}

void Caches::load_at_home(uint64_t id, const std::shared_ptr<PendingLoad>& loading) {
  using coherence::HomeAnswer;
  homes_.get(loading->place, [this, id, loading, alive = waiters_.alive()](
                                 const Status& status, const HomeAnswer& found,
                                 const AnswerOrigin& origin) {
    if (!alive) {
      return;
    }
    const bool has_value = found.state == HomeAnswer::KeyState::kValue;
    if (!status.ok() || has_value) {
      if (status.ok()) {
        end_attempt(id, loading, LoadResult{true, found.value, found.number, {}}, origin);
      } else {
        end_attempt(id, loading, status, origin);
      }
      return;
    }
    homes_.claim(loading->place, loading->verb->lease,
                 [this, id, loading, alive](const Status& claimed, const HomeAnswer& answer,
                                            const AnswerOrigin& from) {
                   if (alive) {
                     const LoadAttemptId load(answer.is_done ? answer.number : 0);
                     if (claimed.ok()) {
                       end_attempt(id, loading, LoadResult{.load = load}, from);
                     } else {
                       end_attempt(id, loading, claimed, from);
                     }
                   }
                 });
  });
}

// After a cache miss, only one client should load the value. Clients compete for that right by
// writing a placeholder (kLoadingMark) if the key is absent. The placeholder expires with the
// lease.
void Caches::claim(uint64_t id, const std::shared_ptr<PendingLoad>& loading) {
  keys_.write(kv::Put{.keyspace = *loading->keyspace,
                      .key = loading->verb->key,
                      .value = kLoadingMark,
                      .lifetime = kv::Expiration::lasting(loading->verb->lease),
                      .condition = {.kind = kv::WriteCondition::Kind::kAbsent}},
              {.timeout = loading->timeout,
               .caller = loading->caller.get(),
               .routing = to_log(*loading->keyspace)},
              [this, id, loading, alive = waiters_.alive()](const Result<kv::PutResult>& written,
                                                            const AnswerOrigin& origin) {
                if (!alive) {
                  return;
                }
                const bool is_late = written.status().code() == Code::kAlreadyExists;
                if (written.ok()) {
                  end_attempt(id, loading,
                              LoadResult{.load = LoadAttemptId(written->revision.value())}, origin);
                } else if (is_late) {
                  end_attempt(id, loading, LoadResult{}, origin);
                } else {
                  end_attempt(id, loading, written.status(), origin);
                }
              });
}

void Caches::end_attempt(uint64_t id, const std::shared_ptr<PendingLoad>& loading,
                         const Result<LoadResult>& answer, const AnswerOrigin& origin) {
  if (is_misrouted(answer.status()) && loading->keyspace.has_value()) {
    regions_.learn(*std::exchange(loading->keyspace, std::nullopt), answer.status());
  }
  const bool is_busy = answer.ok() && Load::is_empty(*answer);
  const Waiters::NextAction next = waiters_.end_attempt(
      id, is_busy ? Waiters::Outcome::kFailed : Waiters::Outcome::kServed, origin.index);
  if (next == Waiters::NextAction::kAnswer) {
    loading->done(answer, origin);
  } else if (next == Waiters::NextAction::kUndo && answer.ok() && !answer->load.none()) {
    // The client was chosen to load the missing value, but has disconnected. Release its claim, so
    // that the next client need not wait for the claim's lease to expire.
    if (loading->place != nullptr) {
      return homes_.release(loading->place, answer->load.value());
    }
    keys_.write(kv::Delete{.keyspace = *loading->keyspace,
                           .key = loading->verb->key,
                           .condition = {.kind = kv::WriteCondition::Kind::kModified,
                                         .number = answer->load.value()}},
                {}, [](const Result<kv::DeleteResult>&, const AnswerOrigin&) {});
  }
}

uint64_t Caches::run(const CompleteLoad& verb, const Region& region, const CallOptions& options,
                     Done<CompleteLoad> done) {
  keys_.write(kv::Put{.keyspace = region.keyspace,
                      .key = verb.key,
                      .value = verb.value,
                      .lifetime = lifetime_of(verb.ttl, region),
                      .condition = {.kind = kv::WriteCondition::Kind::kModified,
                                    .number = verb.load.value()}},
              writing(region, options),
              [done = std::move(done)](const Result<kv::PutResult>& written,
                                       const AnswerOrigin& origin) mutable {
                const bool is_void = written.status().code() == Code::kPreconditionFailed;
                if (written.ok()) {
                  done(PutResult{written->revision.value()}, origin);
                } else if (is_void) {
                  done(Status(Code::kPreconditionFailed, kLoadAgain), origin);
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
  const auto steps =
      std::make_shared<InvalidationSweep>(InvalidationSweep{.begin = std::string(verb.prefix),
                                                            .end = kv::prefix_end(verb.prefix),
                                                            .keyspace = region.keyspace,
                                                            .timeout = options.timeout,
                                                            .done = std::move(done),
                                                            .step = {}});
  steps->step = [this](const std::shared_ptr<InvalidationSweep>& all, const Caller* caller) {
    keys_.delete_range(
        {.keyspace = all->keyspace, .range = {all->begin, all->end}},
        {.timeout = all->timeout, .caller = caller, .routing = to_log(all->keyspace)},
        [all, alive = waiters().alive()](const Result<kv::DeleteResult>& removed,
                                         const AnswerOrigin& origin) {
          if (!removed.ok()) {
            return all->done(removed.status(), origin);
          }
          all->count += removed->count;
          if (removed->more && alive) {
            all->step(all, nullptr);  // the first step has checked the caller's rights
            return;
          }
          all->done(CountResult{all->count}, origin);
        });
  };
  steps->step(steps, options.caller);
  return 0;
}

// ---- regions ------------------------------------------------------------------------------------

RegionUsageStats usage_of(const coherence::CacheFront& front, kv::KeyspaceId region) {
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
  const Settings& settings = region.settings;
  const Result<RedisAddress> redis = parse_redis(settings.redis);
  auto tell = [settings, has_own = region.birth != 0,
               address = redis.ok() ? redis->shown() : std::string(),
               done = std::move(done)](std::vector<RegionUsageStats> nodes) mutable {
    done(Result<RegionInfo>(RegionInfo{settings.entries_max, settings.bytes_max, settings.eviction,
                                       settings.ttl, settings.backing, address, settings.write_back,
                                       has_own, std::move(nodes)}),
         AnswerOrigin{});
  };
  if (gather_) {
    gather_(region.keyspace, std::move(tell));
  } else {
    if (front_ == nullptr) {
      tell(std::vector<RegionUsageStats>());
    } else {
      tell(std::vector<RegionUsageStats>{usage_of(*front_, region.keyspace)});
    }
  }
  return 0;
}

// ---- regions whose values are not in the Raft log -----------------------------------------------
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;

bool has_value(const HomeAnswer& answer) { return answer.state == HomeAnswer::KeyState::kValue; }

Entry home_entry(std::string_view key, const HomeAnswer& answer) {
  if (has_value(answer)) {
    return Entry{key, answer.value, answer.number, answer.expires};
  }
  return Entry{.key = key};
}

Duration home_ttl(Duration ttl, const Region& region) {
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
  WriteFanOut(size_t calls, UniqueFunction<void(const Result<Answer>&, const AnswerOrigin&)> finish)
      : left(calls), done(std::move(finish)) {}

  void arrive(const Status& status, const AnswerOrigin& origin) {
    is_partly_done = is_partly_done || status.ok();
    failure = worse_of(failure, status);
    if (--left != 0) {
      return;
    }
    if (!failure.ok() && is_partly_done) {
      failure = partly_done(failure);
    }
    done(failure.ok() ? Result<Answer>(answer) : Result<Answer>(failure), origin);
  }

  size_t left;
  Answer answer = {};
  Status failure = {};
  bool is_partly_done = false;
  UniqueFunction<void(const Result<Answer>&, const AnswerOrigin&)> done;
};

class HomeReadFanOut final : public ReadFanOut,
                             public std::enable_shared_from_this<HomeReadFanOut> {
 public:
  using Finish = UniqueFunction<void(const Result<EntryList>&, const AnswerOrigin&)>;
  HomeReadFanOut(UnloggedRegions& homes, const Region& region, const GetMany& verb,
                 Duration timeout, Finish done)
      : ReadFanOut(verb.keys.size()),
        homes_(homes),
        region_(region),
        timeout_(timeout),
        keys_(verb.keys.begin(), verb.keys.end()),
        values_(verb.keys.size()),
        done_(std::move(done)) {
    answer_.entries.resize(keys_.size());
  }

 private:
  void start(size_t at) override {
    homes_.get(homes_.place_of(region_, keys_[at], timeout_),
               [all = shared_from_this(), at](const Status& status, const HomeAnswer& answer,
                                              const AnswerOrigin& origin) {
                 if (all->add_result(status, answer.value.size())) {
                   Entry entry = home_entry(all->keys_[at], answer);
                   all->values_[at] = entry.value;
                   entry.value = all->values_[at];
                   all->answer_.entries[at] = entry;
                 }
                 all->origin_ = origin;
                 all->ended();
               });
  }
  void finish(const Status& failure) override {
    done_(failure.ok() ? Result<EntryList>(answer_) : Result<EntryList>(failure), origin_);
  }

  UnloggedRegions& homes_;
  const Region region_;
  const Duration timeout_;
  const std::vector<std::string> keys_;
  std::vector<std::string> values_;  // the entries point into these
  EntryList answer_;
  AnswerOrigin origin_;
  Finish done_;
};

}  // namespace

void Caches::run_at_home(const Get& verb, const Region& region, const CallOptions& options,
                         Done<Get> done) {
  homes_.get(homes_.place_of(region, verb.key, options.timeout),
             [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                      const AnswerOrigin& origin) mutable {
               if (!status.ok()) {
                 done(status, origin);
               } else if (has_value(answer)) {
                 done(home_entry({}, answer), origin);
               } else {
                 done(Status(Reason::kNoSuchKey), origin);
               }
             });
}

void Caches::run_at_home(const GetMany& verb, const Region& region, const CallOptions& options,
                         Done<GetMany> done) {
  std::make_shared<HomeReadFanOut>(homes_, region, verb, options.timeout, std::move(done))->go_on();
}

void Caches::run_at_home(const Put& verb, const Region& region, const CallOptions& options,
                         Done<Put> done) {
  homes_.write(
      homes_.place_of(region, verb.key, options.timeout),
      {.value = verb.value, .ttl = home_ttl(verb.ttl, region), .once = write_id_of(verb, options)},
      [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                               const AnswerOrigin& origin) mutable {
        done(status.ok() ? Result<PutResult>(PutResult{answer.number}) : Result<PutResult>(status),
             origin);
      });
}

void Caches::run_at_home(const PutMany& verb, const Region& region, const CallOptions& options,
                         Done<PutMany> done) {
  const auto all = std::make_shared<WriteFanOut<CountResult>>(verb.items.size(), std::move(done));
  coherence::WriteId id = write_id_of(verb, options);
  for (const PutMany::Item& item : verb.items) {
    ++id.item;
    homes_.write(homes_.place_of(region, item.key, options.timeout),
                 {.value = item.value, .ttl = home_ttl(item.ttl, region), .once = id},
                 [all](const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) {
                   if (answer.is_done) {
                     ++all->answer.count;
                   }
                   all->arrive(status, origin);
                 });
  }
}

void Caches::run_at_home(const Delete& verb, const Region& region, const CallOptions& options,
                         Done<Delete> done) {
  const auto all = std::make_shared<WriteFanOut<CountResult>>(verb.keys.size(), std::move(done));
  coherence::WriteId id = write_id_of(verb, options);
  for (const std::string_view key : verb.keys) {
    ++id.item;
    homes_.write(homes_.place_of(region, key, options.timeout), {.removes = true, .once = id},
                 [all](const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) {
                   all->answer.count += answer.count;
                   all->arrive(status, origin);
                 });
  }
}

void Caches::run_at_home(const Cas& verb, const Region& region, const CallOptions& options,
                         Done<Cas> done) {
  using Condition = HomeRequest::Condition;
  homes_.write(homes_.place_of(region, verb.key, options.timeout),
               {.value = verb.value,
                .ttl = home_ttl(verb.ttl, region),
                .condition = verb.version == 0 ? Condition::kAbsent : Condition::kNumber,
                .number = verb.version,
                .once = write_id_of(verb, options)},
               [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                        const AnswerOrigin& origin) mutable {
                 const CasResult swapped{answer.is_done, answer.is_done ? answer.number : 0};
                 done(status.ok() ? Result<CasResult>(swapped) : Result<CasResult>(status), origin);
               });
}

void Caches::run_at_home(const CompleteLoad& verb, const Region& region, const CallOptions& options,
                         Done<CompleteLoad> done) {
  homes_.write(homes_.place_of(region, verb.key, options.timeout),
               {.value = verb.value,
                .ttl = home_ttl(verb.ttl, region),
                .condition = HomeRequest::Condition::kNumber,
                .number = verb.load.value(),
                .once = write_id_of(verb, options)},
               [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                        const AnswerOrigin& origin) mutable {
                 if (!status.ok()) {
                   done(status, origin);
                 } else if (answer.is_done) {
                   done(PutResult{answer.number}, origin);
                 } else {
                   done(Status(Code::kPreconditionFailed, kLoadAgain), origin);
                 }
               });
}

void Caches::run_at_home(const Invalidate& verb, const Region& region, const CallOptions& options,
                         Done<Invalidate> done) {
  homes_.sweep(region, {.verb = HomeRequest::Verb::kSweep, .key = verb.prefix}, options.timeout,
               [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                        const AnswerOrigin& origin) mutable {
                 done(status.ok() ? Result<CountResult>(CountResult{answer.count})
                                  : Result<CountResult>(status),
                      origin);
               });
}

}  // namespace quorate::service::cache
