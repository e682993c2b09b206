// SPDX-License-Identifier: Apache-2.0
#include "service/cache/caches.h"

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/when_all.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/markers.h"
#include "service/cache/caching_proposer.h"
#include "service/cache/redis_address.h"

namespace quorate::service::cache {
namespace {

kv::ReadOptions make_read_options(const CallOptions& options) {
  ReadMode mode = options.mode;
  mode.allows_minority = false;  // a cache must never return a stale value
  return {.mode = mode, .timeout = options.timeout, .caller = options.caller};
}

kv::WriteOptions make_write_options(const CallOptions& options) {
  return {.key = options.key, .timeout = options.timeout, .caller = options.caller};
}

kv::Expiration expiration_of(Duration ttl, const Region& region) {
  return expiration_after(ttl == Duration() ? region.settings.ttl : ttl);
}

// The version of a value is the revision of its last write. The key-value store's per-key version
// counter is unsuitable, because it starts at 1 again after the key has expired or was deleted.
Entry entry_of(std::string_view key, const kv::Item& item) {
  if (kv::marker_of(item.value) == kv::Marker::kLoading || item.is_collection()) {
    return Entry{.key = key};
  }
  return Entry{key, item.value, item.modified.value(), item.expires};
}

// Returns the options for item `at` of a batch, whose idempotency key is derived from that of the
// whole call. An idempotency key also carries an age: the time since the request was first sent.
// The age is copied, because a group needs it to refuse a retry that is too old to be deduplicated.
CallOptions item_options(CallOptions options, size_t at) {
  if (!options.key.none()) {
    const std::string text = std::string(options.key.name()) + std::to_string(at);
    std::string bytes(IdempotencyKey::of(text).name());
    bytes.append(options.key.age());
    options.key = IdempotencyKey::from_bytes(bytes);
  }
  return options;
}

// The outcome of a batch whose items are written one by one.
template <class Answer>
struct BatchResult {
  // A definite failure must not hide an unknown outcome.
  void add(const Status& status, bool has_written, const AnswerOrigin& item_origin) {
    if (!status.ok() && failure.code() != Code::kUnknownOutcome) {
      failure = status;
    }
    has_write = has_write || has_written;
    origin = item_origin;
  }
  // A batch that was only partly written has an unknown outcome. The client may retry it with its
  // idempotency key.
  [[nodiscard]] Result<Answer> result() const {
    if (failure.ok()) {
      return answer;
    }
    if (!has_write) {
      return failure;
    }
    return with_code(failure, Code::kUnknownOutcome,
                     "some keys were written, and others were not: ");
  }

  Answer answer = {};
  Status failure = {};
  bool has_write = false;
  AnswerOrigin origin = {};
};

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
    : cluster_(proposer),
      waiters_(proposer, ServiceId::kKv, limits::kQueueWaitersMax),
      backing_(proposer, keyspaces_, waiters_),
      caching_proposer_(proposer, backing_),
      kv_(caching_proposer_),
      keyspaces_(kv_, caching_proposer_),
      regions_(proposer, keyspaces_, backing_),
      keyspace_backing_(kv_, keyspaces_, regions_),
      worker_(proposer, regions_, keyspace_backing_) {
  keyspaces_.allow_backed_keyspaces();
}

// ---- values -------------------------------------------------------------------------------------

void Caches::run(const Get& verb, const Region& region, const CallOptions& options,
                 Done<Get> done) {
  auto respond = [done = std::move(done)](const Result<kv::GetResult>& found,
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
  };
  // A read that the state machine answers at once never reaches the cache, which counts the others.
  const kv::Get query{region.keyspace, verb.key};
  bool is_answered = false;
  kv_.try_get_locally(query, make_read_options(options),
                      [&](const Result<kv::GetResult>& found, const AnswerOrigin& origin) {
                        is_answered = true;
                        if (front_ != nullptr) {
                          front_->count_leader_read(query.keyspace.value(), found.ok());
                        }
                        respond(found, origin);
                      });
  if (!is_answered) {
    kv_.get(query, make_read_options(options), std::move(respond));
  }
}

PeekResult Caches::peek_as_leader(const Get& verb, std::string& value) {
  const Region* const region = regions_.find_cached(verb.region);
  if (region == nullptr || !authorize_and_validate(verb, {}).ok()) {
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
  kv_.try_get_locally({region->keyspace, verb.key}, make_read_options({}), copy_value);
  return result;
}

void Caches::run(const GetMany& verb, const Region& region, const CallOptions& options,
                 Done<GetMany> done) {
  kv_.get_many({region.keyspace, verb.keys}, make_read_options(options),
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
}

void Caches::put(const kv::Put& command, const CallOptions& options, DoneOf<kv::Put> done) {
  if (kv::marker_of(command.value) != kv::Marker::kNone) {
    return done(reserved_value_error(), {});
  }
  kv_.write(command, make_write_options(options), std::move(done));
}

void Caches::run(const Put& verb, const Region& region, const CallOptions& options,
                 Done<Put> done) {
  put({region.keyspace, verb.key, verb.value, expiration_of(verb.ttl, region)}, options,
      [done = std::move(done)](const Result<kv::PutResult>& written,
                               const AnswerOrigin& origin) mutable {
        if (written.ok()) {
          done(PutResult{written->revision.value()}, origin);
        } else {
          done(written.status(), origin);
        }
      });
}

void Caches::run(const Cas& verb, const Region& region, const CallOptions& options,
                 Done<Cas> done) {
  using Kind = kv::WriteCondition::Kind;
  const kv::WriteCondition condition{.kind = verb.version == 0 ? Kind::kAbsent : Kind::kModRevision,
                                     .number = verb.version};
  put({region.keyspace, verb.key, verb.value, expiration_of(verb.ttl, region), condition}, options,
      [done = std::move(done)](const Result<kv::PutResult>& written,
                               const AnswerOrigin& origin) mutable {
        const Code code = written.status().code();
        if (written.ok()) {
          done(CasResult{true, written->revision.value()}, origin);
        } else if (code == Code::kPreconditionFailed || code == Code::kAlreadyExists) {
          done(CasResult{false, 0}, origin);
        } else {
          done(written.status(), origin);
        }
      });
}

void Caches::run(const CasMany& verb, const Region& region, const CallOptions& options,
                 Done<CasMany> done) {
  using Total = BatchResult<CasManyResult>;
  WhenAll<Total> all;
  all.total().answer.results.resize(verb.items.size());
  for (size_t at = 0; at < verb.items.size(); ++at) {
    const CasMany::Item& item = verb.items[at];
    run(Cas{verb.region, item.key, item.value, item.version, item.ttl}, region,
        item_options(options, at),
        all.add([at](Total& total, const Result<CasResult>& swapped, const AnswerOrigin& origin) {
          total.answer.results[at] = swapped.ok() ? *swapped : CasResult();
          total.add(swapped.status(), total.answer.results[at].swapped, origin);
        }));
  }
  all.then([done = std::move(done)](Total& total) mutable { done(total.result(), total.origin); });
}

void Caches::run(const PutMany& verb, const Region& region, const CallOptions& options,
                 Done<PutMany> done) {
  kv::PutMany put_many{.keyspace = region.keyspace};
  for (const PutMany::Item& item : verb.items) {
    if (kv::marker_of(item.value) != kv::Marker::kNone) {
      return done(reserved_value_error(), {});
    }
    put_many.items.push_back({item.key, item.value, expiration_of(item.ttl, region)});
  }
  kv_.put_many(put_many, make_write_options(options),
               count_callback<kv::PutManyResult>(std::move(done)));
}

// A backed keyspace must remember a deletion, or it would read the key from its store again.
void Caches::run(const Delete& verb, const Region& region, const CallOptions& options,
                 Done<Delete> done) {
  if (!is_backed(region) && verb.keys.size() == 1) {
    return kv_.write(kv::Delete{.keyspace = region.keyspace, .key = verb.keys.front()},
                     make_write_options(options),
                     count_callback<kv::DeleteResult>(std::move(done)));
  }
  if (!is_backed(region)) {
    return kv_.delete_many({region.keyspace, verb.keys}, make_write_options(options),
                           count_callback<kv::DeleteResult>(std::move(done)));
  }
  using Total = BatchResult<CountResult>;
  const auto collect = [](Total& total, const Result<kv::PutResult>& written,
                          const AnswerOrigin& origin) {
    const bool was_absent = written.status().reason() == Reason::kNoSuchKey;
    total.answer.count += written.ok() ? 1 : 0;
    total.add(was_absent ? Status() : written.status(), written.ok(), origin);
  };
  const std::string marker = kv::value_of(kv::Marker::kAbsent);
  WhenAll<Total> all;
  for (size_t at = 0; at < verb.keys.size(); ++at) {
    kv_.write(kv::Put{region.keyspace,
                      verb.keys[at],
                      marker,
                      expiration_after(kv::kResultMarkerTtl),
                      {kv::WriteCondition::Kind::kPresent}},
              make_write_options(item_options(options, at)), all.add(collect));
  }
  all.then([done = std::move(done)](Total& total) mutable { done(total.result(), total.origin); });
}

void Caches::run(const Invalidate& verb, const Region& region, const CallOptions& options,
                 Done<Invalidate> done) {
  invalidate(region.keyspace, std::string(verb.prefix), options, 0, std::move(done));
}

// One entry deletes only a limited number of keys, so this repeats until none are left.
void Caches::invalidate(kv::KeyspaceId keyspace, const std::string& prefix,
                        const CallOptions& options, uint64_t count, Done<Invalidate> done) {
  kv_.delete_range(
      {.keyspace = keyspace, .range = {prefix, kv::prefix_end(prefix)}},
      {.timeout = options.timeout, .caller = options.caller},
      [=, this, timeout = options.timeout, alive = waiters_.alive(), done = std::move(done)](
          const Result<kv::DeleteResult>& removed, const AnswerOrigin& origin) mutable {
        if (!removed.ok()) {
          done(removed.status(), origin);
        } else if (!removed->more) {
          done(CountResult{count + removed->count}, origin);
        } else if (alive) {  // the first step has checked the caller's rights
          invalidate(keyspace, prefix, {.timeout = timeout}, count + removed->count,
                     std::move(done));
        }
      });
}

// ---- get or load --------------------------------------------------------------------------------

struct Caches::PendingLoad {
  OwnedVerb<Load> verb;
  Duration timeout;
  Instant deadline;
  std::unique_ptr<Caller> caller;  // null: no access control
  Done<Load> done;
  std::optional<kv::KeyspaceId> keyspace = {};  // not set until the region is found
  GroupId group = {};                           // set once the client waits for another one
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
  return waiters_.add(make_wait(std::make_shared<PendingLoad>(
      OwnedVerb<Load>(verb), options.timeout, options.wait_until,
      options.caller == nullptr ? nullptr : std::make_unique<Caller>(*options.caller),
      std::move(done))));
}

Waiters::Wait Caches::make_wait(const std::shared_ptr<PendingLoad>& pending_load) {
  const std::string_view key = pending_load->verb->key;
  return {.group = pending_load->group,
          .subject = kv::marker_subject(kv::Marker::kLoading,
                                        pending_load->keyspace.value_or(kv::KeyspaceId()), key),
          .tag = kv::marker_tag(key),
          .items_max = 0,
          .deadline = pending_load->deadline,
          .attempt = [this, pending_load](uint64_t id) { try_load(id, pending_load); },
          .expire =
              [pending_load](const Status& status) {
                pending_load->done(timeout_or_error<LoadResult>(status), AnswerOrigin{});
              }};
}

void Caches::find_region(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  regions_.find(
      pending_load->verb->region, [this, id, pending_load](Status status, const Region& region) {
        if (status.ok()) {
          status = KeyPermissions::permit(pending_load->caller.get(), region.keyspace,
                                          *pending_load->verb);
        }
        if (!status.ok()) {
          return end_attempt(id, pending_load, Result<LoadResult>(status), AnswerOrigin{});
        }
        pending_load->keyspace = region.keyspace;
        try_load(id, pending_load);
      });
}

void Caches::try_load(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  if (!pending_load->keyspace.has_value()) {
    return find_region(id, pending_load);
  }
  kv_.get({*pending_load->keyspace, pending_load->verb->key},
          {.timeout = pending_load->timeout, .caller = pending_load->caller.get()},
          [this, id, pending_load, alive = waiters_.alive()](const Result<kv::GetResult>& found,
                                                             const AnswerOrigin& origin) {
            if (!alive) {
              return;
            }
            const Entry entry = found.ok() ? entry_of({}, found->item) : Entry();
            // A wait needs the log index of the marker, which a copy of it lacks.
            const bool is_copied_marker = found.ok() && entry.version == 0 && origin.index.none() &&
                                          !pending_load->group.none();
            if (found.status().code() == Code::kNotFound || is_copied_marker) {
              claim_load(id, pending_load);
            } else if (!found.ok()) {
              end_attempt(id, pending_load, Result<LoadResult>(found.status()), origin);
            } else {
              end_attempt(id, pending_load,
                          LoadResult{entry.version != 0, entry.value, entry.version, {}}, origin);
            }
          });
}

// After a cache miss, only one client should load the value. Clients compete for that right by
// writing the marker kLoading if the key is absent. The marker expires with the lease.
void Caches::claim_load(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load) {
  kv_.write(kv::Put{.keyspace = *pending_load->keyspace,
                    .key = pending_load->verb->key,
                    .value = kv::value_of(kv::Marker::kLoading),
                    .expiration = kv::Expiration::with_ttl(pending_load->verb->lease),
                    .condition = {.kind = kv::WriteCondition::Kind::kAbsent}},
            {.timeout = pending_load->timeout, .caller = pending_load->caller.get()},
            [this, id, pending_load, alive = waiters_.alive()](const Result<kv::PutResult>& written,
                                                               const AnswerOrigin& origin) {
              if (!alive) {
                return;
              }
              if (written.ok()) {
                end_attempt(id, pending_load,
                            LoadResult{.load_token = LoadAttemptId(written->revision.value())},
                            origin);
              } else if (written.status().code() == Code::kAlreadyExists) {
                end_attempt(id, pending_load, LoadResult{}, origin);
              } else {
                end_attempt(id, pending_load, written.status(), origin);
              }
            });
}

void Caches::end_attempt(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load,
                         const Result<LoadResult>& answer, const AnswerOrigin& origin) {
  Waiters::Outcome outcome = Waiters::Outcome::kServed;
  if (answer.ok() && Load::is_empty(*answer) && pending_load->deadline != Instant()) {
    if (pending_load->group.none()) {
      pending_load->group = kv_.group_of(*pending_load->keyspace, pending_load->verb->key);
      std::vector<Waiters::Wait> waits;
      waits.push_back(make_wait(pending_load));
      return waiters_.replace_waits(id, std::move(waits));
    }
    outcome = Waiters::Outcome::kEmpty;
  }
  const Waiters::NextAction next = waiters_.end_attempt(id, outcome, origin.index);
  if (next == Waiters::NextAction::kAnswer) {
    pending_load->done(answer, origin);
  } else if (next == Waiters::NextAction::kUndo && answer.ok() && !answer->load_token.none()) {
    // The client was chosen to load the missing value, but has disconnected. Release its claim, so
    // that the next client need not wait for the claim's lease to expire.
    kv_.write(kv::Delete{.keyspace = *pending_load->keyspace,
                         .key = pending_load->verb->key,
                         .condition = {.kind = kv::WriteCondition::Kind::kModRevision,
                                       .number = answer->load_token.value()}},
              {}, [](const Result<kv::DeleteResult>&, const AnswerOrigin&) {});
  }
}

void Caches::run(const CompleteLoad& verb, const Region& region, const CallOptions& options,
                 Done<CompleteLoad> done) {
  put({region.keyspace,
       verb.key,
       verb.value,
       expiration_of(verb.ttl, region),
       {kv::WriteCondition::Kind::kModRevision, verb.load_token.value()}},
      options,
      [done = std::move(done)](const Result<kv::PutResult>& written,
                               const AnswerOrigin& origin) mutable {
        if (written.ok()) {
          done(PutResult{written->revision.value()}, origin);
        } else if (written.status().code() == Code::kPreconditionFailed) {
          done(Status(Code::kPreconditionFailed, kStaleLoadError), origin);
        } else {
          done(written.status(), origin);
        }
      });
}

// ---- regions ------------------------------------------------------------------------------------

coherence::NodeCacheStats stats_of(Proposer& node, const coherence::NodeCacheApi& front) {
  coherence::NodeCacheStats stats = front.stats();
  std::map<uint32_t, coherence::RegionStats> led;
  for (const auto& buffer : front.write_buffers()) {
    const bool is_led = !buffer->is_orphaned && !buffer->backlogs.empty();
    const auto* const state = machine_cast<kv::State>(
        is_led ? node.read_if_leader(buffer->group, ServiceId::kKv).machine : nullptr);
    for (const auto& [keyspace, backlog] : buffer->backlogs) {
      const kv::KeyspaceUsage usage =
          state == nullptr ? kv::KeyspaceUsage() : state->usage(kv::KeyspaceId(keyspace));
      led[keyspace].entries += std::max<uint64_t>(usage.keys, backlog.size());
      led[keyspace].bytes += usage.bytes;
      led[keyspace].modified += backlog.size();
    }
  }
  for (const auto& [keyspace, keys] : led) {
    const uint64_t saved = keys.entries - keys.modified;
    const uint64_t shared = std::min(saved, stats.home.backed_lines[keyspace]);
    coherence::RegionStats& region = stats.regions[keyspace];
    region.entries += keys.entries;
    region.bytes += keys.bytes;
    region.modified += keys.modified;
    region.shared += shared;
    region.exclusive += saved - shared;
  }
  return stats;
}

RegionUsageStats usage_of(Proposer& node, const coherence::NodeCacheApi& front,
                          kv::KeyspaceId region) {
  const coherence::NodeCacheStats stats = stats_of(node, front);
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

void Caches::run(const Info&, const Region& region, const CallOptions&, Done<Info> done) {
  Settings settings = region.settings;
  if (kv_.is_volatile(region.keyspace) && !is_backed(region)) {
    settings.backing = BackingKind::kNone;
  }
  const Result<RedisAddress> redis = parse_redis_url(settings.redis_url);
  auto respond = [settings, is_configured = region.created_at_micros != 0,
                  address = redis.ok() ? redis->to_redacted_string() : std::string(),
                  done = std::move(done)](std::vector<RegionUsageStats> nodes) mutable {
    done(Result<RegionInfo>(RegionInfo{settings.entries_max, settings.bytes_max, settings.eviction,
                                       settings.ttl, settings.backing, address,
                                       settings.write_back_delay, settings.backing_keyspace,
                                       is_configured, std::move(nodes)}),
         AnswerOrigin{});
  };
  if (stats_collector_) {
    stats_collector_(region.keyspace, std::move(respond));
  } else if (front_ == nullptr) {
    respond(std::vector<RegionUsageStats>());
  } else {
    respond(std::vector<RegionUsageStats>{local_usage(region.keyspace)});
  }
}

}  // namespace quorate::service::cache
