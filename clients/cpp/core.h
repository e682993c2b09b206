// SPDX-License-Identifier: Apache-2.0
// ClientCore: the I/O thread of a client, with its connections and the retry logic for all calls.
//
// Calls are queued under a lock, which is held only for the push. The thread takes all queued
// calls, passes each to the connection of its node, and then flushes each connection once. A failed
// attempt is retried at another node with exponential backoff. A node gets calls once it has passed
// a health check, until its connection fails. A periodic sweep ends the calls that have timed out.
#pragma once

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/steady_timer.hpp>

#include <atomic>
#include <chrono>
#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "clients/cpp/node_connection.h"
#include "clients/cpp/options.h"
#include "clients/cpp/router.h"
#include "quorate/client.h"

namespace quorate::wire {

class ClientCore final : public NodeConnection::ReplyHandler {
 public:
  // A lock session makes no calls on keys, and is more careful with discovered nodes.
  enum class User : uint8_t { kClient, kLockSession };

  // Fails only for invalid options.
  [[nodiscard]] static Result<std::unique_ptr<ClientCore>> open(const ClientOptions& options,
                                                                User user);
  ClientCore(const ClientOptions& options, User user, Router router,
             const NodeConnection::Settings& settings);
  ~ClientCore() override;
  ClientCore(const ClientCore&) = delete;
  ClientCore& operator=(const ClientCore&) = delete;

  // May be called on any thread.
  void submit(RequestRef request);
  // resume() continues reading from a watch's connection, which was paused because the watch's
  // event queue was full. cancel() cancels a call.
  void resume(const RequestRef& request);
  void cancel(const RequestRef& request);
  // Returns a new idempotency key for a write, unique among all clients.
  [[nodiscard]] std::string next_idempotency_key();
  [[nodiscard]] Duration timeout() const { return options_.timeout; }
  [[nodiscard]] std::vector<Address> nodes();
  // Returns the hash slot for routing a call that covers a key prefix, such as a scan, or -1 if any
  // node will do. For an empty prefix, the result depends on the keyspace:
  // - A named keyspace uses slot 0. If the keyspace is stored in one Raft group, every slot routes
  //   to that group's leader.
  // - The default keyspace uses -1, because its keys may be spread over all groups.
  [[nodiscard]] int slot_for_prefix(std::string_view prefix) const;

 private:
  using RetryPolicy = Request::RetryPolicy;

  void on_reply(const RequestRef& request, ParsedReply reply) override;
  void on_connection_lost(NodeConnection& connection, std::vector<RequestRef> requests,
                          const Status& status, bool is_permanent) override;

  void dispatch_submitted();
  void send(const RequestRef& request);
  [[nodiscard]] bool must_hold(const Request& request) const;
  void send_held();
  [[nodiscard]] size_t pick_node(const Request& request);
  void retry(const RequestRef& request, const Status& status);
  void complete_request(const RequestRef& request, ParsedReply result);
  // Ends a call that has no response. The error has the code `code`, unless the call is a write
  // that may have been executed.
  void abandon_request(const RequestRef& request, Code code, std::string message);
  [[nodiscard]] std::shared_ptr<NodeConnection> connect_to(
      size_t node, const NodeConnection::Settings& settings);
  void send_shared(const RequestRef& request);
  // Sends the request over a dedicated connection. This is for streams and blocking calls.
  void send_dedicated(const RequestRef& request);
  void close_dedicated(Request& request);
  // Moves the dedicated connection of a request that has its reply to idle_connections_, if
  // allowed.
  void pool_connection(Request& request);
  void flush();
  void sweep();
  void probe(Request& blocking_request);
  // Sends a command that is meant for one node, and is never retried.
  void send_probe(size_t node, const std::vector<std::string_view>& command, Time deadline,
                  UniqueFunction<void(ParsedReply)> done);
  void check_unhealthy_nodes();
  void identify_seeds();
  void on_health_check(size_t node, bool has_passed);
  void hold_until_earlier_calls_complete();
  void request_slot_map(const std::vector<std::string_view>& command, int first_slot);

  const ClientOptions options_;
  const bool is_lock_session_;
  const NodeConnection::Settings settings_;
  boost::asio::io_context loop_{1};
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work_guard_;
  boost::asio::steady_timer timer_;
  Router router_;  // the I/O thread changes its node list under mutex_, for nodes()
  // Shared connections, by the router's node number.
  std::vector<std::shared_ptr<NodeConnection>> connections_;
  // Dedicated connections of single requests.
  std::vector<std::shared_ptr<NodeConnection>> dedicated_connections_;
  // Dedicated connections without a request, by node number; see Request::reuses_connection.
  std::multimap<size_t, std::shared_ptr<NodeConnection>> idle_connections_;
  std::list<RequestRef> in_flight_;
  std::vector<RequestRef> backing_off_;  // requests that wait for their backoff
  std::vector<RequestRef> held_;         // requests that wait in order; see must_hold()
  int pending_barriers_ = 0;             // see hold_until_earlier_calls_complete()
  bool is_idle_ = true;                  // no call was in progress at the last sweep
  Time slots_refresh_at_;
  Time health_checks_at_;
  Time identify_seeds_at_ = Time::clock::now() + client::kFirstNodeHeadStart;
  std::set<size_t> nodes_being_checked_;
  int slot_map_requests_ = 0;  // the number of KV.SLOTS requests in progress

  std::mutex mutex_;
  std::vector<RequestRef> submitted_;  // guarded by mutex_
  std::string id_prefix_;
  std::atomic<uint64_t> last_id_ = 0;
  std::thread thread_;
};

// ---- building calls

using Words = std::vector<std::string_view>;

[[nodiscard]] inline Status unexpected_reply(const Reply& reply) {
  return Status(Code::kInternal, "unexpected response from the node" +
                                     (reply.text.empty() ? "" : ": " + reply.text.substr(0, 100)));
}

template <class T>
[[nodiscard]] Result<T> as_number(Reply reply) {
  if (reply.kind != Reply::Kind::kInteger) {
    return unexpected_reply(reply);
  }
  return static_cast<T>(reply.integer);
}

[[nodiscard]] inline Time deadline_after(Duration timeout) {
  return now() + client::nanos(timeout);
}

// Encodes the command into the request. A fence adds the prefix "FENCE lock token DOMAIN n", and an
// idempotency key (`id`) adds "ONCE id". A caller that will append more words must first set
// `request.words` to their number.
inline void set_command(const Words& words, const std::optional<Fence>& fence, std::string_view id,
                        Request& request) {
  std::string token;
  std::string domain;
  Words prefix;
  if (fence.has_value()) {
    token = std::to_string(fence->token);
    domain = std::to_string(fence->domain);
    prefix = {"FENCE", fence->lock, token, "DOMAIN", domain};
  }
  if (!id.empty()) {
    prefix.insert(prefix.end(), {"ONCE", id});
  }
  request.is_write = !id.empty();
  request.word_count += prefix.size() + words.size();
  append_array_header(request.word_count, request.bytes);
  append_words(prefix, request.bytes);
  request.age_offset = id.empty() ? 0 : request.bytes.size();
  append_words(words, request.bytes);
}

// Returns a Pending that has already failed. Nothing is sent.
template <class T>
Pending<T> failed_call(Status error) {
  auto slot = std::make_shared<typename Pending<T>::Slot>();
  slot->fill(std::move(error));
  return Pending<T>(std::move(slot));
}

template <class T>
Pending<T> invalid_call(std::string message) {
  return failed_call<T>(Status(Code::kInvalidArgument, std::move(message)));
}

template <class T>
using Decoder = typename Pending<T>::Outcome (*)(Reply);

// A request, together with the state that delivers its result to the caller's Pending (a future).
// `decode` converts the Redis reply to that result.
template <class T>
struct RequestWithResult {
  RequestRef request = std::make_shared<Request>();
  std::shared_ptr<typename Pending<T>::Slot> slot = std::make_shared<typename Pending<T>::Slot>();

  RequestWithResult(Decoder<T> decode, Duration timeout) {
    request->deadline = deadline_after(timeout);
    request->done = [slot = slot, decode](ParsedReply reply) {
      if (reply.ok()) {
        slot->fill(decode(std::move(*reply)));
      } else {
        slot->fill(reply.status());
      }
    };
  }
  Pending<T> pending() const { return Pending<T>(slot); }
};

// Sends a read. A linearizable read goes to the leader of the slot; weaker reads go round-robin to
// any node.
template <class T>
Pending<T> send_read_to_slot(ClientCore& core, const Words& words, int slot,
                             const GetOptions& options, Result<T> (*decode)(Reply)) {
  if (Status status = check_options(options); !status.ok()) {
    return failed_call<T>(std::move(status));
  }
  const RequestWithResult<T> call(decode, options.timeout.value_or(core.timeout()));
  const std::string bound = std::to_string(options.bound.millis());
  const bool reads_keys = words.front() == "GET" || words.front() == "PTTL" ||
                          (words.front().starts_with("KV.") && words.front() != "KV.SLOTS");
  Words full_command;
  switch (options.consistency) {
    // Ask for a linearizable read explicitly. Otherwise a node that is configured with
    // `minority_reads` could return a stale value.
    case ReadConsistency::kLinearizable:
      full_command = reads_keys ? Words{"READ", "LINEARIZABLE"} : Words();
      break;
    case ReadConsistency::kFollower: full_command = {"READ", "FOLLOWER"}; break;
    case ReadConsistency::kBounded: full_command = {"READ", "BOUNDED", bound}; break;
    case ReadConsistency::kEventual: full_command = {"READ", "EVENTUAL"}; break;
  }
  call.request->slot = options.consistency == ReadConsistency::kLinearizable ? slot : -1;
  full_command.append_range(words);
  append_command(full_command, call.request->bytes);
  core.submit(call.request);
  return call.pending();
}

template <class T>
Pending<T> send_read(ClientCore& core, const Words& words, std::string_view key,
                     const GetOptions& options, Result<T> (*decode)(Reply)) {
  return send_read_to_slot(core, words, slot_of(key), options, decode);
}

// The key that determines which node receives a write.
struct WriteTarget {
  std::string_view key = {};  // empty: any node
  int first_slot = 0;         // kFirstObjectSlot if `key` names a queue, a lock domain or a pool

  [[nodiscard]] int slot() const { return key.empty() ? -1 : first_slot + slot_of(key); }
};

template <class T>
Pending<T> send_write(ClientCore& core, const Words& words, const WriteTarget& target,
                      const WriteOptions& options, Decoder<T> decode) {
  if (Status status = check_options(options); !status.ok()) {
    return failed_call<T>(std::move(status));
  }
  const RequestWithResult<T> call(decode, options.timeout.value_or(core.timeout()));
  call.request->slot = target.slot();
  const std::string id =
      options.idempotency_key ? *options.idempotency_key : core.next_idempotency_key();
  set_command(words, options.fence, id, *call.request);
  core.submit(call.request);
  return call.pending();
}

}  // namespace quorate::wire
