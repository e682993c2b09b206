// SPDX-License-Identifier: Apache-2.0
// Caches: the typed interface to the caches of a cluster, for protocols and embedded nodes. It
// converts the cache requests (verbs.h) to commands and queries on keys:
//
//   get, get_many --> kv::Api --> CachingProposer --> this node's memory, or the group's leader
//   the others    --> kv::Api --> CachingProposer --> the key's group
//
// A region is a named cache: a keyspace, with settings for its copies and its backing store.
//
//   caches.call(cache::Get{"sessions", "user-7"}, {.caller = caller},
//               [](const Result<cache::Entry>& entry, const AnswerOrigin& origin) { ... });
//
// As in any Api, `done` is called exactly once, possibly before call() returns. The views in a
// response are valid only while `done` runs. Everything runs on the loop of the Proposer, which
// must outlive this object.
#pragma once

#include <algorithm>
#include <concepts>
#include <memory>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/caller.h"
#include "base/status.h"
#include "kv/client/api.h"
#include "kv/client/keyspaces.h"
#include "kv/verbs/commands.h"
#include "service/cache/backing.h"
#include "service/cache/backing_client.h"
#include "service/cache/backing_worker.h"
#include "service/cache/caching_proposer.h"
#include "service/cache/region_catalog.h"
#include "service/cache/verbs.h"
#include "verb/api.h"
#include "verb/permit.h"

namespace quorate::service::cache {

// KeyPermissions: checks that the caller has the rights to the keys that a request accesses.

class KeyPermissions {
 public:
  // Returns an error if the caller lacks a right. A null `caller` means no access control.
  template <class V>
  [[nodiscard]] static Status permit(const Caller* caller, kv::KeyspaceId keyspace, const V& verb) {
    if (caller == nullptr) {
      return Status::success();
    }
    KeyPermissions permissions(*caller, keyspace, V::kVerb.name);
    verb.need(permissions);
    return permissions.status_;
  }

  void key(int required_rights, std::string_view name) {
    record_check(caller_.is_allowed(static_cast<uint8_t>(required_rights), scope_, name), name);
  }
  void prefix(int required_rights, std::string_view begin) {
    record_check(caller_.is_range_allowed(static_cast<uint8_t>(required_rights), scope_, begin,
                                          kv::prefix_end(begin)),
                 begin);
  }

 private:
  KeyPermissions(const Caller& caller, kv::KeyspaceId keyspace, std::string_view verb)
      : caller_(caller),
        scope_{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()},
        verb_name_(verb) {}

  void record_check(bool is_allowed, std::string_view name) {
    if (!is_allowed && status_.ok()) {
      status_ = permission_error(caller_, verb_name_, name);
    }
  }

  const Caller& caller_;
  const Caller::AccessScope scope_;
  const std::string_view verb_name_;
  Status status_;
};

class Caches;

// Lists the cache's commands and queries for the code that generates routes and commands. Other
// services declare this list in their state machine. The cache has no such machine, because its
// requests reach the log only as key-value commands. (ServiceId::kCache does occur in the log, but
// for the cache coherence protocol, coherence::State.)
struct Verbs {
  using Command = cache::Command;
  using Query = cache::Query;
  using Api = Caches;
  static constexpr ServiceId kService = ServiceId::kCache;
  static constexpr ServiceName kName = {"cache", "caches", "Caches",
                                        "read values from the memory of every node, never stale",
                                        "cache"};
};

// Return this node's cache statistics. They include the keys of the backed keyspaces that it leads.
[[nodiscard]] coherence::NodeCacheStats stats_of(Proposer& node,
                                                 const coherence::NodeCacheApi& front);
[[nodiscard]] RegionUsageStats usage_of(Proposer& node, const coherence::NodeCacheApi& front,
                                        kv::KeyspaceId region);

class Caches final : public PolledApi {
 public:
  using Machine = Verbs;
  template <class V>
  using Done = UniqueFunction<void(const Result<typename V::Answer>&, const AnswerOrigin&)>;
  using UsageCallback = UniqueFunction<void(std::vector<RegionUsageStats>)>;
  // A function that collects a region's cache statistics from all nodes.
  using StatsCollector = UniqueFunction<void(kv::KeyspaceId region, UsageCallback done)>;

  explicit Caches(Proposer& proposer);

  // Sets this node's cache, which must outlive this object. Without one, every read goes to the
  // cluster.
  void set_front(coherence::NodeCacheApi& front) {
    front_ = &front;
    caching_proposer_.set_front(front);
    regions_.set_front(front);
    worker_.set_front(front);
  }
  // `store` must outlive this object.
  void set_redis_store(BackingStore& store) { worker_.set_redis_store(store); }

  template <class V, class F>
  uint64_t call(const V& verb, const CallOptions& options, F done) {
    const Result<Validated<V>> validated = authorize_and_validate(verb, options);
    if (!validated.ok()) {
      done(Result<typename V::Answer>(validated.status()), AnswerOrigin{});
      return 0;
    }
    if constexpr (std::same_as<V, Load>) {
      return load(verb, options, Done<V>(std::move(done)));
    } else if constexpr (std::same_as<V, Configure>) {
      regions_.configure(verb, options.caller,
                         [done = std::move(done)](const Status& status, bool created) mutable {
                           done(status.ok() ? Result<ConfigureResult>(ConfigureResult{created})
                                            : Result<ConfigureResult>(status),
                                AnswerOrigin{});
                         });
      return 0;
    } else if constexpr (std::same_as<V, Drop>) {
      regions_.drop(verb, [done = std::move(done)](const Status& status, bool) mutable {
        done(status.ok() ? Result<RemoveResult>(RemoveResult()) : Result<RemoveResult>(status),
             AnswerOrigin{});
      });
      return 0;
    } else if constexpr (std::same_as<V, ListSettings>) {
      regions_.list(verb, options.mode, Done<V>(std::move(done)));
      return 0;
    } else {
      return resolve_region_and_serve(*validated, options, std::move(done));
    }
  }

  // Sets the function that collects cache statistics from all nodes. Without it, a node reports
  // only its own statistics.
  void set_stats_collector(StatsCollector collector) { stats_collector_ = std::move(collector); }
  // A write-back region acknowledges a write from memory and saves it later. This makes all such
  // regions save at once, because the node is stopping.
  void expedite_flush() { worker_.expedite(); }
  // Refuses further writes to the backed keyspaces that this node leads.
  void close_backings() { worker_.close(); }
  [[nodiscard]] size_t unsaved_count() const { return worker_.unsaved_count(); }
  // Looks up a region (a named cache) and passes it to `done`.
  void find_region(std::string_view name, RegionCatalog::FindCallback done) {
    regions_.find(name, std::move(done));
  }
  // False if the region is known to have no backing store.
  [[nodiscard]] bool may_be_backed(std::string_view name) {
    const Region* const region = regions_.find_cached(name);
    return region == nullptr || is_backed(*region);
  }
  // Reads a value from the local replica, if this node leads the key's group under a lease.
  // A leader keeps no cache lines of such values, so peek() cannot find them. Never waits.
  [[nodiscard]] PeekResult peek_as_leader(const Get& verb, std::string& value);
  // True if this node has a copy of the key that it may serve now.
  [[nodiscard]] bool is_cached(kv::KeyspaceId region, std::string_view key) const {
    return front_ != nullptr && front_->is_cached(coherence::line_of_key(region.value(), key));
  }
  [[nodiscard]] RegionUsageStats local_usage(kv::KeyspaceId region) const {
    return front_ == nullptr ? RegionUsageStats() : usage_of(cluster_, *front_, region);
  }
  // A key-value API whose reads go through this node's cache.
  [[nodiscard]] kv::Api& kv_api() { return kv_; }

  // The protocol frontends expect the following members in the API of every service (verb/api.h).
  template <class V>
  static constexpr bool kIsQuery = kIsAlternative<V, Verbs::Query>;
  template <class V>
  static constexpr bool can_be_fenced() {
    return false;
  }
  void cancel_call(uint64_t call) override { waiters_.cancel(call); }
  void poll(Instant now) override {
    waiters_.poll(now);
    worker_.poll(now);
  }
  [[nodiscard]] Instant next_poll() const override {
    return std::min(waiters_.next_poll(), worker_.next_poll());
  }
  void set_wake_callback(UniqueFunction<void()> wake) override {
    const auto shared = std::make_shared<UniqueFunction<void()>>(std::move(wake));
    waiters_.set_wake_callback([shared] { (*shared)(); });
    worker_.set_wake_callback([shared] { (*shared)(); });
  }
  [[nodiscard]] size_t waiting_count() const override { return waiters_.waiting_count(); }
  [[nodiscard]] Waiters& waiters() { return waiters_; }
  [[nodiscard]] const Waiters& waiters() const { return waiters_; }

 private:
  template <class V>
  [[nodiscard]] static Result<Validated<V>> authorize_and_validate(const V& verb,
                                                                   const CallOptions& options) {
    RETURN_IF_ERROR(permit(options.caller, Verbs::kService, verb));
    if (!options.fence.none()) {
      return Status(Code::kInvalidArgument, "cache commands do not support a fence");
    }
    return Validated<V>::of(verb);
  }
  template <class V, class F>
  uint64_t resolve_region_and_serve(Validated<V> validated, const CallOptions& options, F done) {
    const V& verb = *validated;
    static_assert(!MayBlock<V>,
                  "V must not block: a call cannot be cancelled during region lookup");
    if (const Region* const cached_region = regions_.find_cached(verb.region)) {
      return serve(verb, Region(*cached_region), options, Done<V>(std::move(done)));
    }
    // Copy the Caller: the original is valid only until this function returns, and the region
    // lookup may finish later.
    auto caller = options.caller == nullptr ? nullptr : std::make_unique<Caller>(*options.caller);
    regions_.find(verb.region,
                  [this, owned_verb = OwnedVerb<V>(verb), options = CallOptions(options),
                   caller = std::move(caller),
                   done = std::move(done)](const Status& status, const Region& region) mutable {
                    options.caller = caller.get();
                    if (status.ok()) {
                      serve(*owned_verb, region, options, Done<V>(std::move(done)));
                    } else {
                      done(Result<typename V::Answer>(status), AnswerOrigin{});
                    }
                  });
    return 0;
  }

  template <class V>
  uint64_t serve(const V& verb, const Region& region, const CallOptions& options, Done<V> done) {
    if constexpr (kHooksOf<V>.need) {
      if (Status status = KeyPermissions::permit(options.caller, region.keyspace, verb);
          !status.ok()) {
        done(Result<typename V::Answer>(std::move(status)), AnswerOrigin{});
        return 0;
      }
    }
    run(verb, region, options, std::move(done));
    return 0;
  }
  [[nodiscard]] bool is_backed(const Region& region) const {
    return keyspaces_.backing_of(region.keyspace) != kv::BackingMode::kNone;
  }

  void run(const Put& verb, const Region& region, const CallOptions& options, Done<Put> done);
  void run(const Delete& verb, const Region& region, const CallOptions& options, Done<Delete> done);
  void run(const Cas& verb, const Region& region, const CallOptions& options, Done<Cas> done);
  void run(const PutMany& verb, const Region& region, const CallOptions& options,
           Done<PutMany> done);
  void run(const CasMany& verb, const Region& region, const CallOptions& options,
           Done<CasMany> done);
  void run(const CompleteLoad& verb, const Region& region, const CallOptions& options,
           Done<CompleteLoad> done);
  void run(const Invalidate& verb, const Region& region, const CallOptions& options,
           Done<Invalidate> done);
  void run(const Get& verb, const Region& region, const CallOptions& options, Done<Get> done);
  void run(const GetMany& verb, const Region& region, const CallOptions& options,
           Done<GetMany> done);
  void run(const Info& verb, const Region& region, const CallOptions& options, Done<Info> done);
  void put(const kv::Put& command, const CallOptions& options, DoneOf<kv::Put> done);
  void invalidate(kv::KeyspaceId keyspace, const std::string& prefix, const CallOptions& options,
                  uint64_t count, Done<Invalidate> done);
  uint64_t load(const Load& verb, const CallOptions& options, Done<Load> done);
  struct PendingLoad;
  [[nodiscard]] Waiters::Wait make_wait(const std::shared_ptr<PendingLoad>& pending_load);
  void find_region(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load);
  void try_load(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load);
  void claim_load(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load);
  void end_attempt(uint64_t id, const std::shared_ptr<PendingLoad>& pending_load,
                   const Result<LoadResult>& answer, const AnswerOrigin& origin);

  Proposer& cluster_;
  Waiters waiters_;
  coherence::NodeCacheApi* front_ = nullptr;
  BackingClient backing_;
  CachingProposer caching_proposer_;
  kv::Api kv_;
  kv::Keyspaces keyspaces_;
  RegionCatalog regions_;
  KeyspaceBacking keyspace_backing_;
  BackingWorker worker_;
  StatsCollector stats_collector_;
};

}  // namespace quorate::service::cache
