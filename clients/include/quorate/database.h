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
// so they must not block: a blocking call fails there with kInvalidArgument. The destructor hands
// Raft leadership over to other nodes and waits for pending operations. It must not run in a
// callback, and no other thread may be calling the Database at that time.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "quorate/cache.h"
#include "quorate/duration.h"
#include "quorate/keys.h"
#include "quorate/status.h"
#include "quorate/task.h"
#include "quorate/txn.h"
#include "quorate/watch.h"

namespace quorate {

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

class Database {
 public:
  template <class T>
  using Done = std::move_only_function<void(Result<T>)>;

  // Starts a node in this process. Blocks until the node has recovered its data directory.
  [[nodiscard]] static Result<std::unique_ptr<Database>> open(const DatabaseOptions& options);
  // Starts `nodes` nodes in this process, in directory/node1 and so on, on free ports of the
  // loopback interface.
  [[nodiscard]] static Result<std::vector<std::unique_ptr<Database>>> open_cluster(
      const DatabaseOptions& options, uint32_t nodes);
  // Returns another Database object for the same node, whose calls use the keys of the named
  // keyspace. Fails with kNotFound if there is no such keyspace. The node runs until the last of
  // its Database, Cache and LockSession objects is destroyed.
  [[nodiscard]] Result<std::unique_ptr<Database>> keyspace(std::string name);
  // Returns a Cache for the keyspace named `region`, or kNotFound if there is no such keyspace.
  [[nodiscard]] Result<std::unique_ptr<Cache>> cache(std::string region = "default");
  ~Database();
  Database(const Database&) = delete;
  Database& operator=(const Database&) = delete;

  // Waits until every Raft group with a replica on this node has a leader.
  [[nodiscard]] Status wait_ready(Duration timeout);

  // ---- one key ------------------------------------------------------------------------------
  Result<WriteResult> put(std::string key, std::string value, PutOptions options = {});
  // Returns kNotFound if the key does not exist. The read runs on the calling thread if the local
  // replica can serve it at once: normally at the key's leader, and with kEventual at any replica.
  [[nodiscard]] Result<Entry> get(std::string key, GetOptions options = {});
  // Returns true if the key existed.
  Result<bool> delete_key(std::string key, DeleteOptions options = {});
  // Sets a new TTL. Returns true if the key existed.
  Result<bool> touch(std::string key, Duration ttl, WriteOptions options = {});
  // Removes the TTL. Returns true if the key had one.
  Result<bool> persist(std::string key, WriteOptions options = {});
  // Returns the new number. A missing key counts as 0.
  Result<int64_t> increment(std::string key, int64_t by = 1, WriteOptions options = {});
  // A token-bucket rate limiter that all clients share: atomically takes `limit.cost` tokens from
  // the bucket `name` if it has enough. It does not support a fence.
  Result<RateLimitResult> rate_limit(std::string name, RateLimit limit, WriteOptions options = {});

  // ---- many keys ----------------------------------------------------------------------------
  // These calls need one round of consensus for each Raft group that the keys belong to. They are
  // atomic within a group, but not across groups. With a fence, all keys must be in one group.
  Result<uint64_t> put_many(Pairs pairs, PutManyOptions options = {});
  [[nodiscard]] Result<std::vector<std::optional<Entry>>> get_many(Keys keys,
                                                                   GetOptions options = {});
  // Returns how many of the keys existed.
  Result<uint64_t> delete_many(Keys keys, WriteOptions options = {});
  Result<uint64_t> touch_many(Keys keys, Duration ttl, WriteOptions options = {});
  Result<TxnResult> txn(Txn txn, WriteOptions options = {});
  [[nodiscard]] Result<Page> scan(ScanOptions options, GetOptions get_options = {});

  // ---- indexes on a field of JSON values -----------------------------------------------------
  // create_index() and delete_index() return true if they changed anything.
  Result<bool> create_index(std::string index, std::string field, IndexOptions options = {});
  Result<bool> delete_index(std::string index);
  [[nodiscard]] Result<std::vector<IndexInfo>> indexes();
  [[nodiscard]] Result<Page> find(std::string index, FindOptions options,
                                  GetOptions get_options = {});

  // ---- changes ------------------------------------------------------------------------------
  [[nodiscard]] Result<std::unique_ptr<Watch>> watch(WatchOptions options);

  // ---- keyspaces ----------------------------------------------------------------------------
  Result<KeyspaceInfo> create_keyspace(std::string name, KeyspaceOptions options = {});
  Result<KeyspaceInfo> configure_keyspace(std::string name, KeyspaceOptions options);
  // Deletes the keyspace and all of its keys.
  Result<KeyspaceInfo> delete_keyspace(std::string name);
  [[nodiscard]] Result<std::vector<KeyspaceInfo>> keyspaces();

  // ---- futures ------------------------------------------------------------------------------
  Pending<WriteResult> put_future(std::string key, std::string value, PutOptions options = {});
  Pending<Entry> get_future(std::string key, GetOptions options = {});

  // ---- callbacks, on the node's thread --------------------------------------------------------
  void put_async(std::string key, std::string value, PutOptions options, Done<WriteResult> done);
  void get_async(std::string key, GetOptions options, Done<Entry> done);
  void delete_key_async(std::string key, DeleteOptions options, Done<bool> done);
  void touch_async(std::string key, Duration ttl, WriteOptions options, Done<bool> done);
  void increment_async(std::string key, int64_t by, WriteOptions options, Done<int64_t> done);
  void rate_limit_async(std::string name, RateLimit limit, WriteOptions options,
                        Done<RateLimitResult> done);
  void put_many_async(Pairs pairs, PutManyOptions options, Done<uint64_t> done);
  void get_many_async(Keys keys, GetOptions options, Done<std::vector<std::optional<Entry>>> done);
  void txn_async(Txn txn, WriteOptions options, Done<TxnResult> done);

  // The port for HTTP; 0 if it is off.
  [[nodiscard]] uint16_t http_port() const;
  // The port for Redis clients; 0 unless "resp.listen" is set.
  [[nodiscard]] uint16_t resp_port() const;

 private:
  friend class LockSession;
  struct State;
  explicit Database(std::unique_ptr<State> state);

  std::unique_ptr<State> state_;
};

}  // namespace quorate
