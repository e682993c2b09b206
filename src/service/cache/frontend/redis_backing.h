// SPDX-License-Identifier: Apache-2.0
// RedisBacking: Redis servers as the backing store of cache regions. Keys and values are stored
// unchanged, so other programs can use them too.
//
// A delayed write must not take effect after a newer access. So every access carries a fencing
// token and runs as a Lua script, which rejects the access if it has seen a larger token for the
// same group. The largest token of each group is stored in the keys quorate:fence:*.
//
// A delayed write must not extend a TTL either, so it carries an absolute expiry time. The server's
// clock may differ from this node's, so the time is computed from a preceding TIME command.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "service/cache/backing.h"
#include "service/cache/frontend/redis_link.h"

namespace quorate::server {

class RedisBacking final : public service::cache::BackingStore {
 public:
  explicit RedisBacking(const RedisLink::Environment& environment) : environment_(environment) {}
  ~RedisBacking() override;
  RedisBacking(const RedisBacking&) = delete;
  RedisBacking& operator=(const RedisBacking&) = delete;

  [[nodiscard]] Status check_ready(const service::cache::Region& region) override;
  void load(const StoreRequest& request, LoadCallback done) override;
  void save(const StoreRequest& request, const Value& value, SaveCallback done) override;

 private:
  // Returns the connection to the region's server. It is null only for an invalid address, which
  // RegionCatalog::configure() does not accept.
  [[nodiscard]] RedisLink* connection_for(const service::cache::Region& region);
  [[nodiscard]] std::string next_token(uint64_t fencing_token);
  void save_with_expiry(const StoreRequest& request, const Value& value, SaveCallback done);

  uint64_t call_count_ = 0;
  const RedisLink::Environment environment_;
  std::map<std::string, std::shared_ptr<RedisLink>, std::less<>> connections_;  // by address
};

}  // namespace quorate::server
