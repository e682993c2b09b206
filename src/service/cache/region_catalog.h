// SPDX-License-Identifier: Apache-2.0
// RegionCatalog: finds the keyspace and the settings of a region by its name.
//
// The settings are stored as a named object in the meta group, which is replicated to every node. A
// keyspace without such an object acts as a region with the default settings. When a region's
// settings change, each node applies them to its cache the next time it uses the region.
//
// The local replica may lag, so each data group checks that a request was routed by the current
// settings (region_migrator.h). A node whose request is rejected asks the meta group's leader for
// the settings, and completes any change to them that was interrupted.
#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function.h"
#include "base/lifetime.h"
#include "coherence/front.h"
#include "kv/client/keyspaces.h"
#include "meta/api.h"
#include "service/cache/verbs.h"
#include "state/proposer.h"
#include "state/routing.h"
#include "verb/bytes.h"

namespace quorate::service::cache {

// The settings of a cache region, as stored in the catalogue of the meta group.
struct Settings {
  uint64_t entries_max = coherence::RegionOptions().entries_max;
  uint64_t bytes_max = coherence::RegionOptions().bytes_max;
  coherence::EvictionPolicy eviction = coherence::EvictionPolicy::kS3Fifo;
  Duration ttl = {};  // zero means no expiry
  // Only regions from before format level 3 store kNone. Later ones have a volatile keyspace.
  BackingKind backing = BackingKind::kKeyspace;
  std::string redis_url = {};      // the address of the server
  Duration write_back_delay = {};  // zero: write-through
  bool is_dropping = false;        // the settings are being removed, and never change again

  // Returns true if the values live in the memory of their group's leader (their "home"), and are
  // written to a Raft log only later or never.
  [[nodiscard]] bool is_unlogged() const {
    return backing != BackingKind::kKeyspace || write_back_delay != Duration();
  }
  static void fields(auto& self, auto& io) {
    io("entries_max", self.entries_max);
    io("bytes_max", self.bytes_max);
    io("eviction", self.eviction);
    io("ttl", self.ttl);
    io("backing", self.backing);
    io("redis", self.redis_url);
    io("write_back", self.write_back_delay);
    io("leaving", self.is_dropping);
  }
  bool operator==(const Settings&) const = default;
};
[[nodiscard]] std::string encode(const Settings& settings);
[[nodiscard]] Result<Settings> decode_settings(std::string_view bytes);

struct Region {
  kv::KeyspaceId keyspace = {};
  Settings settings = {};
  std::string name = {};
  uint64_t created_at_micros = 0;  // when its settings were created or restored
  uint64_t settings_id = 0;        // the id of its settings in the catalogue; never reused

  // Returns the id of the settings. Each request carries this id, so that the group can detect a
  // sender with stale settings. Stale settings only matter if they point to the wrong storage, so
  // all regions whose writes go directly through the Raft log use zero.
  [[nodiscard]] uint64_t epoch() const { return settings.is_unlogged() ? settings_id : 0; }
  [[nodiscard]] RoutingHeader routing() const {
    return {ServiceId::kCache, keyspace.value(), epoch()};
  }
};

class RegionMigrator;

class RegionCatalog {
 public:
  using FindCallback = UniqueFunction<void(const Status&, const Region&)>;
  using ConfigureCallback = UniqueFunction<void(const Status&, bool created)>;

  // `cluster`, `keyspaces` and `migrator` must outlive this object and every call.
  RegionCatalog(Proposer& cluster, kv::Keyspaces& keyspaces, RegionMigrator& migrator)
      : cluster_(cluster), keyspaces_(keyspaces), migrator_(migrator), meta_(cluster) {}
  RegionCatalog(const RegionCatalog&) = delete;
  RegionCatalog& operator=(const RegionCatalog&) = delete;

  // Sets this node's in-memory cache. RegionCatalog passes the size limits of each region to that
  // cache.
  void set_front(coherence::NodeCacheApi& front) { front_ = &front; }

  // Looks up a region and passes it to `done`. The status is kNotFound if no keyspace has this
  // name. If this node already knows the region, `done` runs before find() returns.
  void find(std::string_view name, FindCallback done);
  // Returns the region if its settings are available on this node. If the result is null, the
  // caller must use the asynchronous find().
  [[nodiscard]] const Region* find_cached(std::string_view name);
  // Finds the region to which an unsaved write-back value belongs. Its settings must be at least as
  // new as `epoch`, under which the value was written (see Region::epoch()). Unlike find(), this
  // also returns settings that are being removed.
  void find_with_min_epoch(const std::string& name, uint64_t epoch, FindCallback done);
  // Must be called with the outcome of each request for this region. If a group has rejected the
  // settings as stale, the next lookup fetches them from the meta group's leader.
  void invalidate_if_misrouted(kv::KeyspaceId keyspace, const Status& outcome) {
    if (!outcome.ok() && is_misrouted(outcome)) {
      stale_regions_.insert(keyspace);
      cache_.clear();
    }
  }

  // Returns the current time, as reported by a local read of the meta group.
  [[nodiscard]] Stamp now() const { return read_local_catalog().now; }

  // Creates or changes the region's settings. Also creates the region's keyspace if that is
  // missing: a volatile one for the backing 'none', and otherwise one with a partition in each
  // group.
  void configure(const Configure& verb, ConfigureCallback done);
  // Returns the regions that have settings. The page is valid while `done` runs.
  using ListCallback = UniqueFunction<void(const Result<SettingsPage>&, const AnswerOrigin&)>;
  void list(const ListSettings& verb, ReadMode mode, ListCallback done);
  // Removes the region's settings. Fails with kNotFound if it has none.
  void drop(const Drop& verb, ConfigureCallback done);

 private:
  struct NameHash {
    using is_transparent = void;
    size_t operator()(std::string_view name) const { return std::hash<std::string_view>()(name); }
  };

  [[nodiscard]] LocalReadView read_local_catalog() const;
  [[nodiscard]] Region read_local_region(const std::string& name, kv::KeyspaceId keyspace) const;
  // Reads the settings from the meta group.
  void fetch(const std::string& name, kv::KeyspaceId keyspace, FindCallback done,
             bool is_internal = false);
  void refresh(const std::string& name, kv::KeyspaceId keyspace);
  void complete_lookups(const std::string& name, const Status& status, const Region& region);
  void cache_region(const Region& region);
  using SettingsUpdate = std::shared_ptr<const OwnedVerb<Configure>>;
  [[nodiscard]] bool needs_volatile_keyspace(const Configure& update) const;
  void update_settings(SettingsUpdate update, kv::KeyspaceId keyspace, ConfigureCallback done);
  // Stores `settings` if the region's current settings are still those in `current`
  // (compare-and-swap).
  void store_settings(const Region& current, const Settings& settings, FindCallback done);
  void remove(const Region& region, bool force, ConfigureCallback done);

  Proposer& cluster_;
  coherence::NodeCacheApi* front_ = nullptr;
  kv::Keyspaces& keyspaces_;
  RegionMigrator& migrator_;
  meta::Api meta_;
  // The regions looked up so far, by name. Their settings come from the meta group, so the map is
  // cleared when that group's local replica advances beyond the index cache_index_.
  std::unordered_map<std::string, Region, NameHash, std::equal_to<>> cache_;
  Index cache_index_;
  std::set<kv::KeyspaceId> stale_regions_;  // regions whose settings a group has rejected as stale
  // Callers that wait for refresh().
  std::map<std::string, std::vector<FindCallback>> pending_lookups_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
