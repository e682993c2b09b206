// SPDX-License-Identifier: Apache-2.0
// RedisBacking: Redis servers as the backing store of cache regions. Keys and values are stored
// unchanged, so other programs can use them too.
//
// A delayed write must not take effect after a newer access. So every access carries a fencing
// token and runs as a Lua script, which rejects the access if it has seen a larger token for the
// same hash slot. The largest token of each slot is stored in the keys quorate:fence:*.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "service/cache/api/redis_link.h"
#include "service/cache/backing.h"

namespace quorate::server {

class RedisBacking final : public service::cache::BackingStore {
 public:
  explicit RedisBacking(const RedisLink::Environment& world) : world_(world) {}
  ~RedisBacking() override;
  RedisBacking(const RedisBacking&) = delete;
  RedisBacking& operator=(const RedisBacking&) = delete;

  [[nodiscard]] Status ready(const service::cache::Region& region) override;
  void load(const StoreRequest& access, Loaded done) override;
  void save(const StoreRequest& access, const Value& value, Saved done) override;

 private:
  // Returns the connection to the region's server. It is null only for an invalid address, which
  // Regions::configure() does not accept.
  [[nodiscard]] RedisLink* link_of(const service::cache::Region& region);

  const RedisLink::Environment world_;
  std::map<std::string, std::shared_ptr<RedisLink>, std::less<>> links_;  // by address
};

}  // namespace quorate::server
