// SPDX-License-Identifier: Apache-2.0
#include "quorate/cache.h"

#include <utility>

#include "clients/embedded/host.h"
#include "service/cache/caches.h"
#include "service/cache/caching_proposer.h"

namespace quorate {

namespace cached = service::cache;

namespace {

uint64_t count_of(const cached::CountResult& answer) { return answer.count; }

Status check_cache_options(const CacheOptions& options) {
  return wire::first_error({wire::require_positive("ttl", options.ttl),
                            wire::require_positive("lease", options.lease),
                            wire::require_positive("timeout", options.timeout)});
}

// The cache service uses zero for "the default of the region".
Duration ttl_of(const CacheOptions& options) {
  return wire::round_up_to_millis(options.ttl.value_or(Duration()));
}

}  // namespace

struct Cache::State {
  std::shared_ptr<Host> host;
  std::string name;
  cached::Region region;
  coherence::NodeCacheApi& cache;

  // Runs the cache request on the node's thread and waits for the result. `convert(answer)`
  // converts the result on that thread, while its string views are still valid.
  template <class T, class V, class Convert>
  [[nodiscard]] Result<T> call(const V& verb, const verb::CallOptions& options,
                               Convert convert) const {
    return start_and_wait<T>([&](Database::Done<T> done) {
      host->post([&, done = std::move(done)]() mutable {
        host->runtime().services().api_of<service::cache::Verbs>().call(
            verb, options,
            adapt_callback<T>(std::move(done),
                              [&convert](const typename V::Answer& answer,
                                         const state::AnswerOrigin&) { return convert(answer); }));
      });
    });
  }

  // Gives up the right to load a key, so that the next caller need not wait for its lease.
  void abandon_load(std::string_view key, uint64_t load_token) const {
    const kv::Delete command{
        region.keyspace, key, {kv::WriteCondition::Kind::kModRevision, load_token}};
    (void)start_and_wait<bool>([&](Database::Done<bool> done) {
      host->post([&, done = std::move(done)]() mutable {
        host->runtime().kv().write(
            command, {},
            adapt_callback<bool>(std::move(done), [](const auto&, const auto&) { return true; }));
      });
    });
  }

  // Calls `load`, and abandons the load if it fails or throws.
  [[nodiscard]] Result<std::string> run_loader(
      std::string_view key, uint64_t load_token,
      const std::function<Result<std::string>()>& load) const {
    try {
      Result<std::string> value = load();
      if (!value.ok()) {
        abandon_load(key, load_token);
      }
      return value;
    } catch (...) {
      abandon_load(key, load_token);
      throw;
    }
  }
};

Cache::Cache(std::unique_ptr<State> state) : state_(std::move(state)) {}
Cache::~Cache() = default;

Result<std::unique_ptr<Cache>> Database::cache(std::string region) {
  const std::shared_ptr<Host>& host = state_->host;
  RETURN_IF_ERROR(wire::require_not_empty("region", region));
  Result<cached::Region> region_info =
      start_and_wait<cached::Region>([&](Done<cached::Region> done) {
        host->post([&, done = std::move(done)]() mutable {
          host->runtime().services().api_of<service::cache::Verbs>().find_region(
              region,
              [done = std::move(done)](const Status& status, const cached::Region& found) mutable {
                done(status.ok() ? Result<cached::Region>(found) : Result<cached::Region>(status));
              });
        });
      });
  RETURN_IF_ERROR(region_info);
  return std::unique_ptr<Cache>(new Cache(std::make_unique<Cache::State>(Cache::State{
      host, std::move(region), std::move(*region_info), host->runtime().local_cache()})));
}

Result<Cache::Value> Cache::get(std::string_view key) {
  RETURN_IF_ERROR(wire::check_may_block());
  thread_local std::string scratch;
  std::string value;
  cached::PeekResult peeked = cached::peek(state_->cache, state_->region, key, scratch, value);
  if (peeked == cached::PeekResult::kNotCached) {
    state_->host->try_run_inline([&] {
      cached::Caches& caches = state_->host->runtime().services().api_of<cached::Verbs>();
      peeked = caches.peek_as_leader({state_->name, key}, value);
    });
  }
  switch (peeked) {
    case cached::PeekResult::kFound: return Value(std::move(value));
    case cached::PeekResult::kAbsent: return Value();
    case cached::PeekResult::kNotCached: break;
  }
  Result<Value> found = state_->call<Value>(
      cached::Get{state_->name, key}, {},
      [](const cached::Entry& entry) { return Value(std::string(entry.value)); });
  if (found.status().code() == Code::kNotFound) {
    return Result<Value>(Value());
  }
  return found;
}

Result<uint64_t> Cache::put(std::string_view key, std::string_view value,
                            const CacheOptions& options) {
  RETURN_IF_ERROR(check_cache_options(options));
  return state_->call<uint64_t>(cached::Put{state_->name, key, value, ttl_of(options)},
                                {.timeout = options.timeout},
                                [](const cached::PutResult& written) { return written.version; });
}

Result<bool> Cache::delete_key(std::string_view key) {
  return state_->call<bool>(cached::Delete{state_->name, {key}}, {},
                            [](const cached::CountResult& removed) { return removed.count != 0; });
}

Result<std::optional<CacheEntry>> Cache::get_entry(std::string_view key) {
  using OptionalEntry = std::optional<CacheEntry>;
  Result<OptionalEntry> found = state_->call<OptionalEntry>(
      cached::Get{state_->name, key}, {}, [](const cached::Entry& entry) {
        return OptionalEntry(CacheEntry{std::string(entry.value), entry.version});
      });
  if (found.status().code() == Code::kNotFound) {
    return Result<OptionalEntry>(OptionalEntry());
  }
  return found;
}

Result<bool> Cache::cas(std::string_view key, std::string_view value, uint64_t version,
                        const CacheOptions& options) {
  RETURN_IF_ERROR(check_cache_options(options));
  return state_->call<bool>(cached::Cas{state_->name, key, value, version, ttl_of(options)},
                            {.timeout = options.timeout},
                            [](const cached::CasResult& answer) { return answer.swapped; });
}

// ---- many keys ----------------------------------------------------------------------------------

Result<std::vector<Cache::Value>> Cache::get_many(const Keys& keys) {
  if (keys.empty()) {
    return std::vector<Value>();
  }
  return state_->call<std::vector<Value>>(
      cached::GetMany{state_->name, {keys.begin(), keys.end()}}, {},
      [](const cached::EntryList& found) {
        std::vector<Value> values;
        for (const cached::Entry& entry : found.entries) {
          values.push_back(entry.version == 0 ? Value() : Value(std::string(entry.value)));
        }
        return values;
      });
}

Result<uint64_t> Cache::put_many(const Pairs& pairs, const CacheOptions& options) {
  RETURN_IF_ERROR(check_cache_options(options));
  cached::PutMany verb{state_->name, {}};
  for (const auto& [key, value] : pairs) {
    verb.items.push_back({key, value, ttl_of(options)});
  }
  if (pairs.empty()) {
    return 0;
  }
  return state_->call<uint64_t>(verb, {.timeout = options.timeout}, count_of);
}

Result<uint64_t> Cache::delete_many(const Keys& keys) {
  if (keys.empty()) {
    return 0;
  }
  return state_->call<uint64_t>(cached::Delete{state_->name, {keys.begin(), keys.end()}}, {},
                                count_of);
}

Result<uint64_t> Cache::invalidate(std::string_view prefix) {
  return state_->call<uint64_t>(cached::Invalidate{state_->name, prefix}, {}, count_of);
}

Result<std::vector<CacheUsage>> Cache::info() {
  return state_->call<std::vector<CacheUsage>>(
      cached::Info{state_->name}, {}, [](const cached::RegionInfo& region) {
        std::vector<CacheUsage> nodes;
        for (const cached::RegionUsageStats& node : region.nodes) {
          nodes.push_back({node.node, node.entries, node.bytes, node.hits, node.misses,
                           node.evictions, node.invalidations, node.messages, node.modified,
                           node.exclusive, node.shared, node.invalid});
        }
        return nodes;
      });
}

// ---- get or load --------------------------------------------------------------------------------

Result<std::string> Cache::get_or_load(std::string_view key,
                                       const std::function<Result<std::string>()>& load,
                                       const CacheOptions& options) {
  struct LoadedValue {
    Value value;
    uint64_t attempt_id = 0;
  };
  RETURN_IF_ERROR(check_cache_options(options));
  const os::Clock clock;
  const Instant deadline = clock.now() + options.timeout;
  while (clock.now() < deadline) {
    Result<Value> cached_value = get(key);
    if (!cached_value.ok() || cached_value->has_value()) {
      if (!cached_value.ok()) {
        return cached_value.status();
      }
      return std::move(**cached_value);
    }
    // Request a lease for loading the key, so that only one client in the cluster loads it. If
    // another client has the lease, this call waits for that client's value.
    const Result<LoadedValue> load_result = state_->call<LoadedValue>(
        cached::Load{state_->name, key, options.lease}, {.wait_until = deadline},
        [](const cached::LoadResult& answer) {
          return LoadedValue{answer.found ? Value(std::string(answer.value)) : Value(),
                             answer.load_token.value()};
        });
    RETURN_IF_ERROR(load_result);
    if (load_result->value.has_value()) {
      return *load_result->value;
    }
    if (load_result->attempt_id == 0) {
      break;  // another client was still loading the key at the deadline
    }
    Result<std::string> value = state_->run_loader(key, load_result->attempt_id, load);
    RETURN_IF_ERROR(value);
    const Result<uint64_t> stored = state_->call<uint64_t>(
        cached::CompleteLoad{state_->name, key, *value,
                             cached::LoadAttemptId(load_result->attempt_id), ttl_of(options)},
        {}, [](const cached::PutResult& written) { return written.version; });
    if (stored.status().code() != Code::kPreconditionFailed) {
      if (!stored.ok()) {
        return stored.status();
      }
      return value;
    }
    // The key was written or the lease for loading it has expired, so the loaded value may be
    // stale. Start again.
  }
  return Status(Code::kTimeout, "the value was not loaded in time");
}

}  // namespace quorate
