// SPDX-License-Identifier: Apache-2.0
// CachedReads: answers GET and MGET from this node's coherent cache, in keyspaces with local reads.
//
// A command is answered only if all its keys are cached at that instant. So MGET stays atomic, and
// pipelined commands keep their order. After a miss, the command goes to the leader as usual, and
// the cache fetches the missing keys in the background.
#pragma once

#include <cstddef>
#include <cstdint>

#include "base/lifetime.h"
#include "kv/client/api.h"
#include "redis/command.h"

namespace quorate::resp {

class CachedReads {
 public:
  explicit CachedReads(kv::Api& kv) : kv_(kv) {}

  [[nodiscard]] bool may_serve(const redis::Command& command, kv::KeyspaceId database) const {
    return kv_.has_local_reads(database) && (command.name == "get" || command.name == "mget");
  }
  // Writes the reply and returns true, or writes nothing and returns false.
  // REQUIRES: may_serve(), and the client may read the keys.
  [[nodiscard]] bool try_read(const redis::Command& command, kv::KeyspaceId database,
                              redis::Arguments keys, redis::ReplyWriter& reply,
                              redis::LookupCounters& lookups);

 private:
  // The lookup of a key that may still complete synchronously.
  struct Lookup {
    uint64_t id;
    bool is_mget;
    redis::ReplyWriter& reply;
    redis::LookupCounters& counters;
    bool is_answered = false;
  };

  void on_result(uint64_t id, const Result<kv::GetResult>& result);

  kv::Api& kv_;
  Lookup* lookup_ = nullptr;
  uint64_t last_id_ = 0;
  size_t pending_fetches_ = 0;  // lookups that have not completed
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
