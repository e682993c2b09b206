// SPDX-License-Identifier: Apache-2.0
// Backing: the store behind a region whose values live in the memory of their homes.
//
// The home gives each access a number, larger than those of all accesses before it to the same key.
// Once a store has seen a number it refuses smaller ones of that key: a write that was delayed on
// its way cannot replace what was written or read after it. It may refuse them of other keys, too.
// So who still has the claim to a key takes a new number and tries again.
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
  // Its views are valid until the call returns.
  struct Access {
    const Region& region;
    GroupId group = {};
    std::string_view key = {};
    uint64_t number = 0;
  };
  struct Value {
    bool found = false;
    std::string_view value = {};
    Duration left = {};  // zero: for ever
  };
  using Loaded = UniqueFunction<void(const Status&, const Value&)>;
  // `existed`: there was a value before.
  using Saved = UniqueFunction<void(const Status&, bool existed)>;

  virtual ~Backing() = default;
  // Why the store cannot be used now, as far as that is known without asking it.
  [[nodiscard]] virtual Status ready(const Region& region) = 0;
  // Both are refused with precondition_failed if a larger number came before.
  virtual void load(const Access& access, Loaded done) = 0;
  // If `value` says that there is none, this removes the stored one.
  virtual void save(const Access& access, const Value& value, Saved done) = 0;
};

// KeyspaceBacking: the keyspace behind a region that writes back: durable, but written later.
//
// A fence keeps out what an earlier home still has to save. Its token is the term of the home, with
// which all numbers of that home begin; the first load of a home raises it.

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
  // The largest token that this node has shown to each part of a keyspace.
  std::map<std::pair<kv::KeyspaceId, GroupId>, uint64_t> raised_;
};

}  // namespace quorate::service::cache
