// SPDX-License-Identifier: Apache-2.0
// KeyspaceBacking: the keyspace behind a region that writes back: durable, but written later.
//
// A fence keeps out what an earlier home still has to save. Its token is the term of the home, with
// which all numbers of that home begin; the first load of a home raises it.
#pragma once

#include <map>
#include <utility>

#include "kv/api.h"
#include "service/cache/backing.h"

namespace quorate::service::cache {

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
