// SPDX-License-Identifier: Apache-2.0
// Regions: finds the keyspace and the settings of a region by its name.
//
// The settings are an object of the catalogue, of which each node has a copy. A region without one
// has the default settings, so every keyspace is a region. When a node uses a region whose settings
// have changed, it first passes them to its memory.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>

#include "base/function.h"
#include "coherence/front.h"
#include "meta/api.h"
#include "service/cache/verbs.h"
#include "service/kv/keyspaces.h"
#include "state/proposer.h"
#include "verb/bytes.h"

namespace quorate::service::cache {

// The settings of a region in the catalogue.
struct Settings {
  uint64_t entries_max = coherence::RegionOptions().entries_max;
  uint64_t bytes_max = coherence::RegionOptions().bytes_max;
  coherence::Eviction eviction = coherence::Eviction::kS3Fifo;
  Duration ttl = {};  // zero: for ever
  BackingKind backing = BackingKind::kKeyspace;
  std::string redis = {};    // the address of the server
  Duration write_back = {};  // zero: write-through

  // True if the values live in the memory of the leaders of their groups, and get into a log later
  // or never.
  [[nodiscard]] bool is_at_home() const {
    return backing != BackingKind::kKeyspace || write_back != Duration();
  }
  static void fields(auto& self, auto& io) {
    io("entries_max", self.entries_max);
    io("bytes_max", self.bytes_max);
    io("eviction", self.eviction);
    io("ttl", self.ttl);
    io("backing", self.backing);
    io("redis", self.redis);
    io("write_back", self.write_back);
  }
  bool operator==(const Settings&) const = default;
};
[[nodiscard]] std::string encode(const Settings& settings);
[[nodiscard]] Result<Settings> decode_settings(std::string_view bytes);

struct Region {
  kv::KeyspaceId keyspace = {};
  Settings settings = {};
  std::string name = {};
  uint64_t birth = 0;  // when it got its settings, in microseconds: no two regions have the same
};

class Regions {
 public:
  using Found = UniqueFunction<void(const Status&, const Region&)>;
  using Configured = UniqueFunction<void(const Status&, bool created)>;

  // All of them must outlive this object and every call.
  Regions(Proposer& cluster, kv::Keyspaces& keyspaces)
      : cluster_(cluster), keyspaces_(keyspaces), meta_(cluster) {}

  // Sets the memory that receives the settings.
  void set_front(coherence::Front& front) { front_ = &front; }

  // Calls `found` at once if this node knows the keyspace. Returns not_found if there is none.
  void find(std::string_view name, Found found);
  // Returns the region at once, or null if only find() can get it.
  [[nodiscard]] const Region* find_here(std::string_view name);

  // The time by the clock with which this node stamps entries.
  [[nodiscard]] Stamp now() const { return catalogue().now; }

  // Also creates the keyspace if there is none, with a partition in each group.
  void configure(const Configure& verb, Configured done);
  // Returns the regions that have settings. The page is valid while `listed` runs.
  using Listed = UniqueFunction<void(const Result<SettingsPage>&, const Origin&)>;
  void list(const ListSettings& verb, ReadMode mode, Listed listed);
  // Returns not_found if the region has default settings.
  void drop(std::string_view name, Configured done);

 private:
  struct Hash {
    using is_transparent = void;
    size_t operator()(std::string_view name) const { return std::hash<std::string_view>()(name); }
  };

  [[nodiscard]] LocalRead catalogue() const;
  const Region& keep(std::string_view name, kv::KeyspaceId keyspace, const meta::Object& object);
  using Wishes = std::shared_ptr<const OwnedVerb<Configure>>;
  void write_settings(const Wishes& wishes, Configured done);

  Proposer& cluster_;
  coherence::Front* front_ = nullptr;
  kv::Keyspaces& keyspaces_;
  meta::Api meta_;
  // The regions according to the catalogue at index known_at_.
  std::unordered_map<std::string, Region, Hash, std::equal_to<>> known_;
  Index known_at_;
};

}  // namespace quorate::service::cache
