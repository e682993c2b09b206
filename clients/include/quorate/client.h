// SPDX-License-Identifier: Apache-2.0
// Client: connects to a remote cluster over the Redis protocol.
//
//   auto made = quorate::Client::connect({.nodes = {"10.0.0.1:7001", "10.0.0.2:7002"}});
//   quorate::Client& client = **made;
//   client.put("greeting", "hello").wait();           // blocks
//   auto entry = co_await client.get("greeting");     // in a Task
//
// Every call starts at once and returns a Pending, which is a future (task.h). Concurrent calls are
// batched into the same packets and Raft rounds, so for high throughput, start many calls before
// you wait for them. Calls that one thread makes on the same key take effect in order, unless one
// of them has to be retried, or the client learns of another leader between them.
//
// A call goes to the leader for its key. If that node fails or is unavailable, the call is retried
// at another node until its timeout. A write carries an idempotency key, so it is applied at most
// once, however often it is sent. If a write fails and may have been applied, the error is
// kUnknownOutcome.
//
// A Client uses one background thread for all network traffic. Its methods are thread-safe, but
// must not run concurrently with the destructor. The destructor fails pending calls: with
// kUnknownOutcome if they are writes that have been sent, and otherwise with kUnavailable. It must
// not run on the client's own thread.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "quorate/duration.h"
#include "quorate/keys.h"
#include "quorate/status.h"
#include "quorate/task.h"
#include "quorate/txn.h"
#include "quorate/watch.h"

namespace quorate {

namespace wire {
class ClientCore;
}  // namespace wire

// The options of a Client, and of a LockSession (locks.h).
struct ClientOptions {
  // The addresses (host:port) of the Redis ports of some nodes. The client discovers the other
  // nodes.
  std::vector<std::string> nodes = {"127.0.0.1:7001"};
  // The timeout of a call, including all retries.
  Duration timeout = Duration::seconds(10);
  // A connection is dropped if a response is outstanding and the node is silent for this long.
  Duration read_timeout = Duration::seconds(2);
  std::optional<std::string> keyspace = {};  // without it, the keyspace "default" is used
  std::string token = {};  // for access control, set either this, or user and password
  std::string user = {};
  std::string password = {};
  bool tls = false;  // each of the three PEM files below also turns TLS on
  std::optional<std::string> tls_authority = {};    // the default is the system's trust store
  std::optional<std::string> tls_certificate = {};  // if the servers require client certificates
  std::optional<std::string> tls_key = {};
};

// The calls on keys have the names, options and results of those of Database (database.h), which
// documents them.
class Client {
 public:
  // Does not wait for the cluster to be up. Each later call waits for a connection, up to its
  // timeout. Fails only for invalid options, such as an address that is not host:port or an
  // unreadable certificate.
  [[nodiscard]] static Result<std::unique_ptr<Client>> connect(const ClientOptions& options);
  ~Client();
  Client(const Client&) = delete;
  Client& operator=(const Client&) = delete;

  // Returns the addresses (host:port) of the configured nodes, followed by those that the client
  // has discovered.
  [[nodiscard]] std::vector<std::string> nodes() const;

  // ---- one key --------------------------------------------------------------------------------
  Pending<WriteResult> put(std::string_view key, std::string_view value,
                           const PutOptions& options = {});
  // If you can accept a stale value, any node can serve the read, which spreads the load:
  // get(key, {.consistency = ReadConsistency::kEventual}).
  Pending<Entry> get(std::string_view key, const GetOptions& options = {});
  Pending<bool> delete_key(std::string_view key, const DeleteOptions& options = {});
  Pending<bool> touch(std::string_view key, Duration ttl, const WriteOptions& options = {});
  Pending<bool> persist(std::string_view key, const WriteOptions& options = {});
  // Returns nothing if the key never expires, and kNotFound if it does not exist.
  Pending<std::optional<Duration>> ttl(std::string_view key);
  Pending<int64_t> increment(std::string_view key, int64_t by = 1,
                             const WriteOptions& options = {});
  Pending<RateLimitResult> rate_limit(std::string_view name, const RateLimit& limit,
                                      const WriteOptions& options = {});

  // ---- many keys ------------------------------------------------------------------------------
  Pending<uint64_t> put_many(const Pairs& pairs, const PutManyOptions& options = {});
  Pending<std::vector<std::optional<Entry>>> get_many(const Keys& keys,
                                                      const GetOptions& options = {});
  Pending<uint64_t> delete_many(const Keys& keys, const WriteOptions& options = {});
  Pending<uint64_t> touch_many(const Keys& keys, Duration ttl, const WriteOptions& options = {});
  Pending<TxnResult> txn(const Txn& txn, const WriteOptions& options = {});
  Pending<Page> scan(const ScanOptions& options, const GetOptions& get_options = {});

  // ---- indexes on a field of JSON values -------------------------------------------------------
  Pending<bool> create_index(std::string_view index, std::string_view field,
                             const IndexOptions& options = {});
  Pending<bool> delete_index(std::string_view index);
  Pending<std::vector<IndexInfo>> indexes();
  Pending<Page> find(std::string_view index, const FindOptions& options,
                     const GetOptions& get_options = {});

  // ---- changes --------------------------------------------------------------------------------
  Pending<std::unique_ptr<Watch>> watch(const WatchOptions& options);

  // ---- any command ----------------------------------------------------------------------------
  // read() and write() send any Redis command that has one key. `key_index` is the index of that
  // key in `words`, and selects the node. docs/reference/redis.md lists the commands.
  Pending<Reply> read(const std::vector<std::string>& words, size_t key_index = 1);
  Pending<Reply> write(const std::vector<std::string>& words, size_t key_index = 1,
                       const WriteOptions& options = {});
  // Sends a command without a key. It is retried only if it is known not to have been executed.
  Pending<Reply> command(const std::vector<std::string>& words);

 private:
  friend class Queue;
  explicit Client(std::unique_ptr<wire::ClientCore> core);

  std::unique_ptr<wire::ClientCore> core_;
};

}  // namespace quorate
