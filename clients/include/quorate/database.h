// SPDX-License-Identifier: Apache-2.0
// Database: a node inside your process. On its own, it is a durable key-value store. With other
// nodes, in this process or elsewhere, it forms a replicated store. When put() returns, a majority
// of the replicas have the value on disk.
//
//   auto opened = quorate::Database::open({.directory = "data"});
//   if (!opened.ok()) { ... opened.status().to_string() ... }
//   quorate::Database& database = **opened;
//   database.put("greeting", "hello");
//   auto entry = database.get("greeting");          // entry->value == "hello"
//
// Each Database runs its node on a dedicated thread. You can make blocking calls from any other
// thread, and from several at once. The callbacks of asynchronous calls run on the node's thread,
// so they must not block. The destructor hands Raft leadership over to other nodes and waits for
// pending operations. No other thread may be calling the Database while it is destroyed.
#pragma once

#include <cstdint>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/status.h"
#include "base/time.h"
#include "quorate/cache.h"
#include "quorate/fence.h"
#include "quorate/keys.h"
#include "quorate/txn.h"
#include "quorate/watch.h"

namespace quorate {

namespace service::lock {
class Api;
}

struct DatabaseOptions {
  std::string directory = "data";
  uint32_t node = 1;
  // Any settings from docs/reference/config.md, as strings: {"storage.sync", "interval"},
  // {"cluster.nodes", "1=10.0.0.1:9001,2=10.0.0.2:9001,3=10.0.0.3:9001"}. A single node does not
  // listen for other nodes unless "raft.listen" is set.
  std::map<std::string, std::string> settings = {};
  bool http = false;  // also serve the HTTP API, at the address http.listen
  std::function<void(std::string_view line)> log = {};  // called on the node's thread
};

// The options of put() and remove_if(). You can set at most one of the if_... conditions. The
// fields mean the same as in the ChangeOptions of a Client.
struct PutOptions {
  Duration ttl = {};        // zero: no expiry
  bool keep_ttl = false;    // leave the expiry as it is
  bool if_absent = false;   // fails with already_exists
  bool if_present = false;  // fails with not_found
  // The write fails with precondition_failed if the key does not match `if_version`, `if_revision`
  // or `if_value`. A version or revision of zero means no condition.
  uint64_t if_version = 0;
  uint64_t if_revision = 0;  // the revision that the key's last change must have
  std::optional<std::string> if_value = {};
  Fence fence = {};
  std::string idempotency_key = {};  // retries with the same key are applied once
  Duration timeout = Duration::seconds(10);
};

struct WriteOptions {
  Fence fence = {};  // not supported by rate_limit()
  std::string idempotency_key = {};
  Duration timeout = Duration::seconds(10);
};

class Database {
 public:
  using Keys = std::vector<std::string>;
  using Pairs = std::vector<std::pair<std::string, std::string>>;
  template <class T>
  using Done = UniqueFunction<void(Result<T>)>;

  // Starts a node in this process. Blocks until the node has recovered its data directory.
  [[nodiscard]] static Result<std::unique_ptr<Database>> open(const DatabaseOptions& options);
  // Starts `nodes` nodes in this process, in directory/node1 and so on, on free ports of the
  // loopback interface.
  [[nodiscard]] static Result<std::vector<std::unique_ptr<Database>>> open_cluster(
      const DatabaseOptions& options, uint32_t nodes);
  // Returns another Database object for the same node, whose calls use the keys of the named
  // keyspace. Fails with not_found if there is no such keyspace. The node runs until the last of
  // its Database objects is destroyed.
  [[nodiscard]] Result<std::unique_ptr<Database>> keyspace(std::string name);
  // Returns a Cache for the keyspace named `region`, or not_found if there is no such keyspace.
  [[nodiscard]] Result<std::unique_ptr<Cache>> cache(std::string region = "default");
  ~Database();
  Database(const Database&) = delete;
  Database& operator=(const Database&) = delete;

  // Waits until every Raft group with a replica on this node has a leader.
  [[nodiscard]] Status wait_ready(Duration timeout);

  // ---- one key ------------------------------------------------------------------------------
  Result<WriteResult> put(std::string key, std::string value, PutOptions options = {});
  // Returns not_found if the key does not exist. The read runs on the calling thread if the local
  // replica can serve it at once: normally at the key's leader, and with kEventual at any replica.
  [[nodiscard]] Result<Entry> get(std::string key, GetOptions options = {});
  // Returns true if the key existed.
  Result<bool> remove(std::string key, WriteOptions options = {});
  // Removes the key if `conditions` are met, including the fencing token if one is given. Returns
  // true if the key existed.
  Result<bool> remove_if(std::string key, PutOptions conditions);
  // Sets a new TTL. Returns true if the key existed. A TTL of zero or less expires it at once.
  Result<bool> touch(std::string key, Duration ttl, WriteOptions options = {});
  // Removes the TTL. Returns true if the key had one.
  Result<bool> persist(std::string key, WriteOptions options = {});
  // Returns the new number. A missing key counts as 0.
  Result<int64_t> increment(std::string key, int64_t by = 1, WriteOptions options = {});
  // A token-bucket rate limiter that all clients share: atomically takes `limit.cost` tokens from
  // the bucket `name` if it has enough.
  Result<RateLimitResult> rate_limit(std::string name, RateLimit limit, WriteOptions options = {});

  // ---- many keys ----------------------------------------------------------------------------
  // These calls need one round of consensus for each Raft group that the keys belong to. They are
  // atomic within a group, but not across groups. With a fence or if_absent, all keys must be in
  // one group. Other conditions are not supported.
  Result<uint64_t> put_many(Pairs pairs, PutOptions options = {});
  [[nodiscard]] Result<std::vector<std::optional<Entry>>> get_many(Keys keys,
                                                                   GetOptions options = {});
  // Returns how many of the keys existed.
  Result<uint64_t> remove_many(Keys keys, WriteOptions options = {});
  Result<uint64_t> touch_many(Keys keys, Duration ttl, WriteOptions options = {});
  Result<TxnResult> txn(Txn txn, WriteOptions options = {});
  [[nodiscard]] Result<Page> scan(ScanOptions options, GetOptions how = {});

  // ---- indexes on a field of JSON values -----------------------------------------------------
  // create_index() and drop_index() return true if they changed anything.
  Result<bool> create_index(std::string index, std::string field, bool unique = false);
  Result<bool> drop_index(std::string index);
  [[nodiscard]] Result<std::vector<IndexInfo>> indexes();
  [[nodiscard]] Result<Page> find(std::string index, FindOptions options, GetOptions how = {});

  // ---- changes ------------------------------------------------------------------------------
  // Watches the keys that begin with the prefix. By default, the watch starts now. To resume an
  // earlier watch, pass its Watch::cursor() as `after`. If all the keys are in one Raft group,
  // `after` may also be a revision.
  [[nodiscard]] Result<std::unique_ptr<Watch>> watch(std::string prefix, std::string after = {});

  // ---- keyspaces ----------------------------------------------------------------------------
  Result<KeyspaceInfo> create_keyspace(std::string name, KeyspaceOptions options = {});
  Result<KeyspaceInfo> change_keyspace(std::string name, KeyspaceOptions options);
  // Removes the keyspace and all of its keys.
  Result<KeyspaceInfo> drop_keyspace(std::string name);
  [[nodiscard]] Result<std::vector<KeyspaceInfo>> keyspaces();

  // ---- futures ------------------------------------------------------------------------------
  [[nodiscard]] std::future<Result<WriteResult>> put_future(std::string key, std::string value,
                                                            PutOptions options = {});
  [[nodiscard]] std::future<Result<Entry>> get_future(std::string key, GetOptions options = {});

  // ---- callbacks, on the node's thread --------------------------------------------------------
  void put_async(std::string key, std::string value, PutOptions options, Done<WriteResult> done);
  void get_async(std::string key, GetOptions options, Done<Entry> done);
  void remove_async(std::string key, WriteOptions options, Done<bool> done);
  void touch_async(std::string key, Duration ttl, WriteOptions options, Done<bool> done);
  void increment_async(std::string key, int64_t by, WriteOptions options, Done<int64_t> done);
  void rate_limit_async(std::string name, RateLimit limit, WriteOptions options,
                        Done<RateLimitResult> done);
  void put_many_async(Pairs pairs, PutOptions options, Done<uint64_t> done);
  void get_many_async(Keys keys, GetOptions options, Done<std::vector<std::optional<Entry>>> done);
  void txn_async(Txn txn, WriteOptions options, Done<TxnResult> done);

  // For internal use by quorate/locks.h: runs `action` on the node's thread.
  void run_with_locks(UniqueFunction<void(service::lock::Api&)> action);

  // The port for HTTP; 0 if it is off.
  [[nodiscard]] uint16_t http_port() const;
  // The port for Redis clients; 0 unless "resp.listen" is set.
  [[nodiscard]] uint16_t resp_port() const;

 private:
  struct State;
  explicit Database(std::unique_ptr<State> state);

  std::unique_ptr<State> state_;
};

}  // namespace quorate
