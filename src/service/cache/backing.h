// SPDX-License-Identifier: Apache-2.0
// Backing: the backing store of a cache region whose values are not in the Raft log, but in the
// memory of their group's leader (their "home").
//
// The leader assigns an increasing fencing number to each access. Once the store has seen a number,
// it rejects smaller ones for that key, so a delayed write cannot take effect after a newer read or
// write. A store may track a single number for several keys, so an access to one key can cause a
// rejection for another. A node whose access was rejected gets a new number and retries, provided
// that it still holds its lock on the key (its claim).
#pragma once

#include <cstdint>
#include <map>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "kv/api.h"
#include "service/cache/regions.h"

namespace quorate::service::cache {

class Backing {
 public:
  // The arguments of one load() or save(). The string views are valid until that call returns.
  struct Access {
    const Region& region;
    GroupId group = {};
    std::string_view key = {};
    uint64_t number = 0;
  };
  struct Value {
    bool found = false;
    std::string_view value = {};
    Duration left = {};  // the remaining TTL; zero means no expiry
  };
  using Loaded = UniqueFunction<void(const Status&, const Value&)>;
  // `existed` is true if the key had a value before.
  using Saved = UniqueFunction<void(const Status&, bool existed)>;

  virtual ~Backing() = default;
  // Returns an error if the store is known to be unusable, without contacting it.
  [[nodiscard]] virtual Status ready(const Region& region) = 0;
  // load() and save() fail with kPreconditionFailed if the store has seen a larger fencing number.
  virtual void load(const Access& access, Loaded done) = 0;
  // Removes the stored value if `value.found` is false.
  virtual void save(const Access& access, const Value& value, Saved done) = 0;
};

// KeyspaceBacking: the backing store of a write-back region whose values go to a Quorate keyspace.
//
// The keyspace uses a fencing token to reject delayed saves from a previous group leader. The token
// is the leader's Raft term, taken from the upper bits of the access's fencing number. The first
// load under a new leader sends the new token to the keyspace.

class KeyspaceBacking final : public Backing {
 public:
  KeyspaceBacking(kv::Api& keys, const Regions& regions) : keys_(keys), regions_(regions) {}

  [[nodiscard]] Status ready(const Region&) override { return Status::success(); }
  void load(const Access& access, Loaded done) override;
  void save(const Access& access, const Value& value, Saved done) override;

 private:
  void read(kv::KeyspaceId keyspace, std::string_view key, Loaded done);

  kv::Api& keys_;
  const Regions& regions_;
  // The largest fencing token that this node has sent to each partition of a keyspace.
  std::map<std::pair<kv::KeyspaceId, GroupId>, uint64_t> raised_;
};

}  // namespace quorate::service::cache
