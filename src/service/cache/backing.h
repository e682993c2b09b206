// SPDX-License-Identifier: Apache-2.0
// BackingStore: the backing store of a cache region whose values are not in the Raft log, but in
// the memory of their group's leader (their "home").
//
// To load or save a key, a node gets a short lock on it from the leader, with an increasing fencing
// number. The store rejects a number that is smaller than one it has seen for the same key. So a
// delayed write cannot take effect after a newer read or write. A store may track one number for
// several keys, which can cause needless rejections. After a rejection, a node retries with a new
// number if it still holds its lock on the key.
#pragma once

#include <cstdint>
#include <map>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "kv/client/api.h"
#include "service/cache/region_catalog.h"

namespace quorate::service::cache {

class BackingStore {
 public:
  // The arguments of one load() or save(). The string views are valid until that call returns.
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
  // `existed` is true if the key had a value before.
  using SaveCallback = UniqueFunction<void(const Status&, bool existed)>;

  virtual ~BackingStore() = default;
  // Returns an error if the store is known to be unusable, without contacting it.
  [[nodiscard]] virtual Status check_ready(const Region& region) = 0;
  // load() and save() fail with kPreconditionFailed if the store has already seen a fencing number
  // larger than `request.number`.
  virtual void load(const StoreRequest& request, LoadCallback done) = 0;
  // Removes the stored value if `value.found` is false.
  virtual void save(const StoreRequest& request, const Value& value, SaveCallback done) = 0;
};

// KeyspaceBacking: the backing store of a write-back region whose values go to a Quorate keyspace.
//
// The keyspace must reject delayed saves from a previous leader of the group. So the leader's Raft
// term (the upper bits of StoreRequest::fencing_token) serves as a fencing token. The first load
// under a new leader sends the new term to the keyspace, which rejects older terms from then on.

class KeyspaceBacking final : public BackingStore {
 public:
  static constexpr std::string_view kFenceLock = "quorate-cache-write-back";

  KeyspaceBacking(kv::Api& kv_api, const RegionCatalog& regions) : kv_(kv_api), regions_(regions) {}

  [[nodiscard]] Status check_ready(const Region&) override { return Status::success(); }
  void load(const StoreRequest& request, LoadCallback done) override;
  void save(const StoreRequest& request, const Value& value, SaveCallback done) override;

 private:
  void read(kv::KeyspaceId keyspace, std::string_view key, LoadCallback done);

  kv::Api& kv_;
  const RegionCatalog& regions_;
  // The largest fencing token that this node has sent to each partition of a keyspace.
  std::map<std::pair<kv::KeyspaceId, GroupId>, uint64_t> sent_fence_tokens_;
};

}  // namespace quorate::service::cache
