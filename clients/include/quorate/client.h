// SPDX-License-Identifier: Apache-2.0
// Client: connects to a remote cluster over the Redis protocol.
//
//   auto made = quorate::Client::connect({.nodes = {"10.0.0.1:7001", "10.0.0.2:7002"}});
//   quorate::Client& client = **made;
//   client.set("greeting", "hello").wait();           // blocks
//   auto value = co_await client.get("greeting");     // in a Task
//
// Every call starts at once and returns a Pending, which is a future (task.h). Concurrent calls are
// batched into the same packets and Raft rounds, so for high throughput, start many calls before
// you wait for them. Calls that one thread makes on the same key take effect in order, unless one
// of them has to be retried, or the client learns of another leader between them.
//
// A call goes to the leader for its key. If that node fails or is unavailable, the call is retried
// at another node until its timeout. A write carries an idempotency key, so it is applied at most
// once, however often it is sent. If a write times out and may have been applied, the error is
// unknown_outcome.
//
// A Client uses one background thread for all network traffic. Its methods are thread-safe, but
// must not run concurrently with the destructor. The destructor fails pending calls with
// `unavailable`.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "quorate/fence.h"
#include "quorate/keys.h"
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
  Duration silence_max = Duration::seconds(2);
  std::string keyspace = {};  // empty for the default keyspace
  std::string token = {};     // for access control, set either this, or user and password
  std::string user = {};
  std::string password = {};
  bool tls = false;
  std::string tls_authority = {};    // PEM file; empty: the system's trust store
  std::string tls_certificate = {};  // PEM files, if the servers require client certificates
  std::string tls_key = {};
};

// The option structs hold pointers and views instead of strings. This works around compilers that
// destroy the temporaries in a co_await expression twice.
struct SetOptions {
  Duration ttl = {};      // zero: no expiry
  bool keep_ttl = false;  // leave the expiry as it is
  bool if_absent = false;
  bool if_present = false;
  const Fence* fence = nullptr;  // the pointer only has to stay valid until the call returns
};

// The options of put() and remove_if(). You can set at most one of the if_... conditions.
struct ChangeOptions {
  Duration ttl = {};  // zero: no expiry
  bool keep_ttl = false;
  bool if_absent = false;
  bool if_present = false;
  uint64_t if_version = 0;   // if not zero, the key must have this version
  uint64_t if_revision = 0;  // if not zero, the key's last change must have this revision
  std::optional<std::string_view> if_value = {};
  const Fence* fence = nullptr;
};

struct SetManyOptions {
  Duration ttl = {};       // zero: no expiry
  bool if_absent = false;  // write only if none of the keys exists; all must be in one Raft group
  const Fence* fence = nullptr;  // with a fence, all keys must be in one Raft group
};

class Client {
 public:
  using Keys = std::vector<std::string>;
  using Pairs = std::vector<std::pair<std::string, std::string>>;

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

  // Returns nullopt if the key does not exist. If you can accept a stale value, any node can serve
  // the read, which spreads the load: get(key, {.level = ReadLevel::kEventual}).
  [[nodiscard]] Pending<std::optional<std::string>> get(std::string_view key,
                                                        const GetOptions& options = {});
  // Returns false if a condition of the options does not hold.
  [[nodiscard]] Pending<bool> set(std::string_view key, std::string_view value,
                                  const SetOptions& options = {});
  // Returns true if the key existed.
  [[nodiscard]] Pending<bool> remove(std::string_view key, const Fence* fence = nullptr);
  // Sets a new TTL. Returns true if the key existed. A TTL of zero or less expires it at once.
  [[nodiscard]] Pending<bool> touch(std::string_view key, Duration ttl);
  // Removes the TTL. Returns true if the key had one.
  [[nodiscard]] Pending<bool> persist(std::string_view key);
  // Returns nothing if the key never expires, and not_found if it does not exist.
  [[nodiscard]] Pending<std::optional<Duration>> ttl(std::string_view key);
  // Returns the new number. A missing key counts as 0.
  [[nodiscard]] Pending<int64_t> increment(std::string_view key, int64_t by = 1,
                                           const Fence* fence = nullptr);

  // ---- with versions and revisions ------------------------------------------------------------
  // Writes the value. Unlike set(), it returns an error if a condition is not met: already_exists,
  // not_found or precondition_failed. For compare-and-swap, use put(key, value, {.if_version =
  // seen.version}).
  [[nodiscard]] Pending<WriteResult> put(std::string_view key, std::string_view value,
                                         const ChangeOptions& options = {});
  // Returns the value with its version, revision and expiry, or not_found if the key does not
  // exist. Entry::staleness says how far behind the replica may have been.
  [[nodiscard]] Pending<Entry> entry(std::string_view key, const GetOptions& options = {});
  // Removes the key if `conditions` are met, including the fencing token if one is given. Returns
  // true if the key existed.
  [[nodiscard]] Pending<bool> remove_if(std::string_view key, const ChangeOptions& conditions);
  [[nodiscard]] Pending<TxnResult> txn(const Txn& txn, const Fence* fence = nullptr);
  // A token-bucket rate limiter that all clients share: atomically takes `limit.cost` tokens from
  // the bucket `name` if it has enough.
  [[nodiscard]] Pending<RateLimitResult> rate_limit(std::string_view name, const RateLimit& limit);

  // ---- many keys ------------------------------------------------------------------------------
  // These calls need one round of consensus for each Raft group that the keys belong to. They are
  // atomic within a group, but not across groups. In a coroutine, pass the lists as named
  // variables, because some compilers destroy the temporaries in a co_await expression twice.
  [[nodiscard]] Pending<uint64_t> put_many(const Pairs& pairs, const SetManyOptions& options = {});
  [[nodiscard]] Pending<std::vector<std::optional<Entry>>> get_many(const Keys& keys,
                                                                    const GetOptions& options = {});
  // Returns how many of the keys existed.
  [[nodiscard]] Pending<uint64_t> remove_many(const Keys& keys, const Fence* fence = nullptr);
  [[nodiscard]] Pending<uint64_t> touch_many(const Keys& keys, Duration ttl);
  [[nodiscard]] Pending<Page> scan(const ScanOptions& options, const GetOptions& how = {});

  // ---- indexes on a field of JSON values -------------------------------------------------------
  // create_index() and drop_index() return true if they changed anything.
  [[nodiscard]] Pending<bool> create_index(std::string_view index, std::string_view field,
                                           bool unique = false);
  [[nodiscard]] Pending<bool> drop_index(std::string_view index);
  [[nodiscard]] Pending<std::vector<IndexInfo>> indexes();
  [[nodiscard]] Pending<Page> find(std::string_view index, const FindOptions& options,
                                   const GetOptions& how = {});

  // ---- changes --------------------------------------------------------------------------------
  // Watches the keys that begin with the prefix, from now on or from the cursor `after`.
  [[nodiscard]] Pending<std::unique_ptr<Watch>> watch(std::string_view prefix,
                                                      std::string_view after = {});

  // ---- any command ----------------------------------------------------------------------------
  // read() and write() send any Redis command that has one key. `key_at` is the index of that key
  // in `words`, and selects the node. docs/reference/redis.md lists the commands.
  [[nodiscard]] Pending<Reply> read(const std::vector<std::string>& words, size_t key_at = 1);
  [[nodiscard]] Pending<Reply> write(const std::vector<std::string>& words, size_t key_at = 1,
                                     const Fence* fence = nullptr);
  // Sends a command without a key. It is retried only if it is known not to have been executed.
  [[nodiscard]] Pending<Reply> command(const std::vector<std::string>& words);

 private:
  friend class Queue;
  explicit Client(std::unique_ptr<wire::ClientCore> core);

  std::unique_ptr<wire::ClientCore> core_;
};

}  // namespace quorate
