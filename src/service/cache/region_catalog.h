// SPDX-License-Identifier: Apache-2.0
// RegionCatalog: finds the keyspace and the settings of a region by its name.
//
// The settings are stored as a named object in the meta group, which is replicated to every node. A
// keyspace without such an object acts as a region with the default settings. When a region's
// settings change, each node applies them to its cache the next time it uses the region.
//
// A region has a backing store from the creation of its keyspace to its removal. So a node with
// outdated settings cannot look for a value in the wrong place.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function.h"
#include "base/lifetime.h"
#include "coherence/front.h"
#include "kv/client/keyspaces.h"
#include "meta/api.h"
#include "service/cache/backing_client.h"
#include "service/cache/verbs.h"
#include "state/proposer.h"
#include "verb/bytes.h"

namespace quorate::service::cache {

// The settings of a cache region, as stored in the catalogue of the meta group.
struct Settings {
  uint64_t entries_max = coherence::RegionOptions().entries_max;
  uint64_t bytes_max = coherence::RegionOptions().bytes_max;
  coherence::EvictionPolicy eviction = coherence::EvictionPolicy::kS3Fifo;
  Duration ttl = {};  // zero means no expiry
  // Only regions of release 0.1 store kNone. Later ones have a volatile keyspace.
  BackingKind backing = BackingKind::kKeyspace;
  std::string redis_url = {};         // the address of the server
  Duration write_back_delay = {};     // zero: write-through
  bool is_dropping = false;           // only release 0.2 and older set this
  std::string backing_keyspace = {};  // encode() stores it apart from the fields below

  // Returns the mode that the region's keyspace must have.
  [[nodiscard]] kv::BackingMode backing_mode() const;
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
};

// A zero `ttl` means no expiry.
[[nodiscard]] inline kv::Expiration expiration_after(Duration ttl) {
  return ttl == Duration() ? kv::Expiration() : kv::Expiration::with_ttl(ttl);
}
// The error for a value that looks like a marker (kv/verbs/markers.h).
[[nodiscard]] Status reserved_value_error();

class RegionCatalog {
 public:
  using FindCallback = UniqueFunction<void(const Status&, const Region&)>;
  using ConfigureCallback = UniqueFunction<void(const Status&, bool created)>;

  // The arguments must outlive this object and every call.
  RegionCatalog(Proposer& cluster, kv::Keyspaces& keyspaces, BackingClient& backing)
      : cluster_(cluster), keyspaces_(keyspaces), backing_(backing), meta_(cluster) {}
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
  // Returns the region of a backed keyspace, or null if this node's catalogue lacks it.
  [[nodiscard]] const Region* find_backed(kv::KeyspaceId keyspace);
  // Asks the leader of the meta group whether the region still exists.
  void confirm(const Region& region, UniqueFunction<void(const Status&)> done);

  // Returns the current time, as reported by a local read of the meta group.
  [[nodiscard]] Stamp now() const { return read_local_catalog().now; }

  // Creates or changes the region's settings. Also creates its keyspace, and a backing keyspace
  // with the default name, if they are missing. The caller must have all rights over a backing
  // keyspace that exists.
  void configure(const Configure& verb, const Caller* caller, ConfigureCallback done);
  // Returns the regions that have settings. The page is valid while `done` runs.
  using ListCallback = UniqueFunction<void(const Result<SettingsPage>&, const AnswerOrigin&)>;
  void list(const ListSettings& verb, ReadMode mode, ListCallback done);
  // Removes the region's settings. Fails with kNotFound if it has none. A backed keyspace first
  // saves its writes, and is then dropped.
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
  [[nodiscard]] Status check_usable(const Region& region) const;
  void cache_region(const Region& region);
  void clear_cache_if_outdated();

  // The steps of configure(), in their order.
  struct Configuration;
  using ConfigurationRef = std::shared_ptr<Configuration>;
  void read_current_settings(const ConfigurationRef& configuration);
  [[nodiscard]] Status plan_settings(Configuration& configuration) const;
  void create_backing_keyspace(const ConfigurationRef& configuration);
  void create_keyspace(const ConfigurationRef& configuration);
  void store_settings(const ConfigurationRef& configuration);

  void close_backing(const Region& region, bool force, ConfigureCallback done);
  void remove_settings(const Region& region, ConfigureCallback done);

  Proposer& cluster_;
  coherence::NodeCacheApi* front_ = nullptr;
  kv::Keyspaces& keyspaces_;
  BackingClient& backing_;
  meta::Api meta_;
  // The regions looked up so far, by name. Their settings come from the meta group, so the map is
  // cleared when that group's local replica advances beyond the index cache_index_.
  std::unordered_map<std::string, Region, NameHash, std::equal_to<>> cache_;
  Index cache_index_;
  std::map<kv::KeyspaceId, Region> backed_regions_;  // a second cache, for find_backed()
  // Callers that wait for the settings from the meta group's leader.
  std::map<std::string, std::vector<FindCallback>> pending_lookups_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
