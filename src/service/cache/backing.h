// SPDX-License-Identifier: Apache-2.0
// BackingStore: the store behind a volatile keyspace. Only the leader of a key's group accesses it.
//
// Each access has the leader's fencing token. The store rejects a token that is smaller than one it
// has seen from the same group, with kPreconditionFailed. So a write of a former leader cannot take
// effect after the next leader has read or written the key.
#pragma once

#include <cstdint>
#include <map>
#include <string_view>
#include <tuple>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "kv/client/api.h"
#include "kv/client/keyspaces.h"
#include "service/cache/region_catalog.h"

namespace quorate::service::cache {

class BackingStore {
 public:
  // The arguments of one load() or save(). They are valid until that call returns.
  struct StoreRequest {
    const Region& region;
    GroupId group = {};
    std::string_view key = {};
    uint64_t fencing_token = 0;
  };
  struct Value {
    bool found = false;
    std::string_view value = {};
    Duration ttl = {};  // the remaining TTL; zero means no expiry
  };
  using LoadCallback = UniqueFunction<void(const Status&, const Value&)>;
  using SaveCallback = UniqueFunction<void(const Status&)>;

  virtual ~BackingStore() = default;
  // Returns an error if the store is known to be unusable, without contacting it.
  [[nodiscard]] virtual Status check_ready(const Region& region) = 0;
  virtual void load(const StoreRequest& request, LoadCallback done) = 0;
  // Removes the stored value if `value.found` is false. The TTL counts from this call, however late
  // the store performs the write. Otherwise a value could return after it has expired in the cache.
  virtual void save(const StoreRequest& request, const Value& value, SaveCallback done) = 0;
};

// KeyspaceBacking: a durable keyspace as the backing store.
class KeyspaceBacking final : public BackingStore {
 public:
  KeyspaceBacking(kv::Api& kv_api, kv::Keyspaces& keyspaces, const RegionCatalog& regions)
      : kv_(kv_api), keyspaces_(keyspaces), regions_(regions) {}

  [[nodiscard]] Status check_ready(const Region& region) override {
    return find_keyspace(region).status();
  }
  void load(const StoreRequest& request, LoadCallback done) override;
  void save(const StoreRequest& request, const Value& value, SaveCallback done) override;

 private:
  [[nodiscard]] Result<kv::KeyspaceId> find_keyspace(const Region& region);
  void read(kv::KeyspaceId keyspace, std::string_view key, LoadCallback done);

  kv::Api& kv_;
  kv::Keyspaces& keyspaces_;
  const RegionCatalog& regions_;
  // The largest token that this node has recorded in a partition of a keyspace, for each volatile
  // group.
  std::map<std::tuple<kv::KeyspaceId, GroupId, GroupId>, uint64_t> recorded_tokens_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
