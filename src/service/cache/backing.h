// SPDX-License-Identifier: Apache-2.0
// Backing: the backing store of a region whose values live in the memory of their home nodes.
//
// The home gives each access a fencing number, larger than those of all earlier accesses to the
// key. Once the store has seen a number, it rejects smaller ones for that key. So a delayed write
// cannot overwrite what was written or read after it. A store may share one fence among several
// keys. So a node that is rejected but still has its claim takes a new number and retries.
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
  // The views are valid until the call returns.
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
  // Both fail with kPreconditionFailed if the store has seen a larger number.
  virtual void load(const Access& access, Loaded done) = 0;
  // Removes the stored value if `value.found` is false.
  virtual void save(const Access& access, const Value& value, Saved done) = 0;
};

// KeyspaceBacking: the backing store of a write-back region whose values go to a Quorate keyspace.
//
// A fence rejects late saves of an earlier home. Its token is the home's term, which is the prefix
// of all numbers of that home. The first load of a new home raises the fence.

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
  // The largest token that this node has sent to each partition of a keyspace.
  std::map<std::pair<kv::KeyspaceId, GroupId>, uint64_t> raised_;
};

}  // namespace quorate::service::cache
