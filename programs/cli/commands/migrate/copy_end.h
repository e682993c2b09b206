// SPDX-License-Identifier: Apache-2.0
// CopyEnd: the source or the target of an import or export. It is a Redis server or a keyspace of
// the cluster, and either kind can be at either end.
#pragma once

#include <bitset>
#include <functional>
#include <memory>
#include <set>
#include <string>

#include "base/hash.h"
#include "programs/cli/commands/migrate/redis_endpoint.h"

namespace quorate::cli {

// The keys that have changed, in any database.
struct KeyChanges {
  std::set<std::string> keys;
  std::set<std::string> new_keys;  // those that are known to have been created or emptied
  bool is_incomplete = false;      // any other key may have changed too, for example by a flush
};

class CopyEnd : public RedisEndpoint {
 public:
  // Directs run() and list_keys() to a database. Fails with kPreconditionFailed if there is none.
  [[nodiscard]] virtual Status select(uint32_t db) = 0;
  [[nodiscard]] virtual Status list_keys(const std::function<Status(Strings)>& visit_page) = 0;
  // Returns at least the databases that have keys, as of the last poll().
  [[nodiscard]] virtual Result<std::set<uint32_t>> used_databases() = 0;
  [[nodiscard]] virtual std::string describe_database(uint32_t db) const = 0;

  // Starts to record changes, and forgets earlier ones.
  [[nodiscard]] virtual Status start_tracking() = 0;
  // Adds all changes from before this call. Call it often, because a server buffers only so many.
  [[nodiscard]] virtual Status poll(KeyChanges& changes) = 0;
  // Must precede the poll() that begins a round of copying. Returns true if keys may have changed
  // without being reported.
  [[nodiscard]] virtual bool begin_round(bool /*is_last*/) { return false; }
  // Returns true if the last ID of any stream may have been lowered during the previous round.
  [[nodiscard]] virtual bool may_have_rewound_stream() { return false; }
  // Returns true if a changed stream, just found with this length, may have been replaced since the
  // previous round began, although KeyChanges::new_keys lacks it.
  [[nodiscard]] virtual bool may_have_replaced_stream(uint64_t /*length*/) { return false; }

  bool is_quorate = true;
  // Names the server, such as "Redis 9.0.1", if it is newer than the releases that we have tested.
  std::string untested_release;
  std::bitset<kSlots> slots = ~std::bitset<kSlots>();  // a master of a Redis Cluster has only some
};

// `url` is not set if the end is the RDB file `path`.
[[nodiscard]] Result<std::unique_ptr<CopyEnd>> open_redis_end(CommandContext& context,
                                                              const std::optional<RedisUrl>& url,
                                                              const std::string& path);
// If `keyspace` names a database, such as "shop:db3", the end has only that one, as its database 0.
[[nodiscard]] std::unique_ptr<CopyEnd> open_keyspace_end(CommandContext& context,
                                                         const std::string& keyspace);

}  // namespace quorate::cli
