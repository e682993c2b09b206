// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/core.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <iterator>
#include <random>
#include <set>

#include "base/format.h"
#include "base/hash.h"
#include "clients/cpp/batching.h"
#include "clients/cpp/event_loop_thread.h"
#include "clients/http/tls.h"

namespace quorate::wire {
namespace {

namespace asio = boost::asio;

constexpr auto kSweepInterval = std::chrono::milliseconds(10);
constexpr auto kIdleSweepInterval = std::chrono::seconds(1);
constexpr auto kSlotsRefreshInterval = std::chrono::seconds(5);
// A lock session asks for the slot map this long after its first reply. That reply has pinned the
// cluster by then, and most sessions end sooner.
constexpr auto kSessionFirstSlotsDelay = std::chrono::seconds(1);
// A command that no other call must follow goes to another node if its leader has owed a reply for
// this long. The lease of a stream worker is too short to wait for the read timeout.
constexpr auto kLeaderOverdueAfter = std::chrono::milliseconds(50);
// A frozen node keeps its connections open, so a blocking call could wait on it without noticing.
// If a call may block for longer than this, the client pings the node periodically, and drops the
// connection once the node has not responded for this long.
constexpr std::chrono::milliseconds kBlockingCallIdleTimeout(7'000);
constexpr auto kLivenessProbeInterval = std::chrono::seconds(2);
constexpr auto kHealthCheckInterval = std::chrono::seconds(1);
constexpr auto kRetryBackoffMin = std::chrono::milliseconds(10);
constexpr int kRetryBackoffDoublingsMax = 5;
// A node sends at least one message per second on every watch. If a watch receives nothing for this
// long, the node is considered dead.
constexpr auto kWatchStreamIdleTimeout = std::chrono::seconds(3);
// The maximum number of dedicated connections that stay open for later blocking calls.
constexpr size_t kIdleConnectionsMax = 64;
// The value of Request::retry_at while a call waits for the reply to an earlier batch.
constexpr Time kAwaitingEarlierBatch = Time::max();

// Returns true if the request was a part of a batch, and must now be sent by itself.
bool is_rejected_batch_part(const RequestRef& request) {
  return request->batch_word_count != 0 && request->batch_prefix.empty();
}

// Returns 128 random bits as text. They are the prefix of this client's idempotency keys, so that
// no two clients use the same key.
std::string random_id_prefix() {
  std::random_device device;
  std::string text;
  for (int i = 0; i < 4; ++i) {
    text += std::to_string(device()) + "-";
  }
  return text;
}

// The maximum number of retries after resource_exhausted. The cause may be temporary (a full
// queue), but it may also be permanent (a quota).
constexpr int kExhaustedRetriesMax = 6;

// Returns true if the error is worth a retry.
bool is_retryable(const Request& request, const Status& error) {
  if (error.reason() == Reason::kOutsideDedupWindow) {
    return false;
  }
  if (request.is_retryable != nullptr) {
    return request.is_retryable(error);
  }
  const Code code = error.code();
  if (code == Code::kResourceExhausted && request.is_merged && !request.has_unknown_outcome) {
    return false;  // the queue may have room for some of the parts
  }
  return code == Code::kUnavailable || code == Code::kNotLeader || code == Code::kTimeout ||
         code == Code::kUnknownOutcome ||
         (code == Code::kResourceExhausted && request.attempts < kExhaustedRetriesMax);
}

// Interprets the reply to HELLO, which needs no permission. Unlike PING, it reveals a node that is
// cut off from the majority, because such a node reports the role "replica".
bool is_healthy(const ParsedReply& hello) {
  return hello.ok() &&
         !std::ranges::contains(hello->items, std::string_view("replica"), &Reply::text);
}

// Returns true for errors that suggest that the address belongs to another cluster or program.
bool may_be_other_cluster(const Status& error) {
  return error.code() == Code::kUnauthenticated ||
         error.message().starts_with("ERR unknown command");
}

// Builds the settings of a connection, including the commands that it sends first: AUTH, and KV.USE
// to select the keyspace.
NodeConnection::Settings settings_of(const ClientOptions& options) {
  NodeConnection::Settings settings;
  settings.read_timeout = client::nanos(options.read_timeout);
  const auto add_handshake_command = [&settings](const std::vector<std::string_view>& words) {
    append_command(words, settings.handshake);
    ++settings.handshake_commands;
  };
  if (!options.token.empty()) {
    add_handshake_command({"AUTH", options.token});
  } else if (!options.user.empty()) {
    add_handshake_command({"AUTH", options.user, options.password});
  }
  if (options.keyspace) {
    add_handshake_command({"KV.USE", *options.keyspace});
  }
  return settings;
}

// A discovered address might lead to an unrelated server, which must not get the credentials of a
// lock session. TLS rules that out.
Router::Discovery discovery_of(ClientCore::User user, const NodeConnection::Settings& settings) {
  if (user == ClientCore::User::kClient) {
    return Router::Discovery::kAlways;
  }
  const bool is_safe = settings.tls != nullptr || settings.handshake_commands == 0;
  return is_safe ? Router::Discovery::kUnlessBalanced : Router::Discovery::kNever;
}

Status check_client_options(const ClientOptions& options) {
  return first_error({require_positive("timeout", options.timeout),
                      require_positive("read_timeout", options.read_timeout),
                      require_not_empty("keyspace", options.keyspace),
                      require_not_empty("tls_authority", options.tls_authority),
                      require_not_empty("tls_certificate", options.tls_certificate),
                      require_not_empty("tls_key", options.tls_key)});
}

struct TlsFiles {
  std::string tls_authority;
  std::string tls_certificate;
  std::string tls_key;
};

// Returns true if a node may give this error before it looks up the idempotency key. The error then
// says nothing about the earlier attempts of the call.
bool precedes_deduplication(Code code) {
  return code == Code::kResourceExhausted || code == Code::kQuotaExceeded ||
         code == Code::kUnauthenticated || code == Code::kPermissionDenied;
}

}  // namespace

Result<std::unique_ptr<ClientCore>> ClientCore::open(const ClientOptions& options, User user) {
  RETURN_IF_ERROR(check_client_options(options));
  std::vector<Address> seeds;
  for (const std::string& node : options.nodes) {
    const std::optional<Address> address = parse_address(node);
    if (!address.has_value()) {
      return Status(Code::kInvalidArgument, str_format("'{}' is not host:port", node));
    }
    seeds.push_back(*address);
  }
  if (seeds.empty()) {
    return Status(Code::kInvalidArgument, "'nodes' must not be empty");
  }
  NodeConnection::Settings settings = settings_of(options);
  if (options.tls || options.tls_authority || options.tls_certificate || options.tls_key) {
    const auto tls = client::make_tls_context(TlsFiles{options.tls_authority.value_or(""),
                                                       options.tls_certificate.value_or(""),
                                                       options.tls_key.value_or("")});
    RETURN_IF_ERROR(tls);
    settings.tls = *tls;
  }
  Router router(std::move(seeds), discovery_of(user, settings));
  return std::make_unique<ClientCore>(options, user, std::move(router), settings);
}

ClientCore::ClientCore(const ClientOptions& options, User user, Router router,
                       const NodeConnection::Settings& settings)
    : options_(options),
      is_lock_session_(user == User::kLockSession),
      settings_(settings),
      work_guard_(asio::make_work_guard(loop_)),
      timer_(loop_),
      router_(std::move(router)),
      slots_refresh_at_(is_lock_session_ ? Time::max() : Time()),
      id_prefix_(random_id_prefix()),
      thread_([this] {
        mark_event_loop_thread();
        loop_.run();
      }) {
  asio::post(loop_, [this] { sweep(); });
}

ClientCore::~ClientCore() {
  ASSERT(thread_.get_id() != std::this_thread::get_id(),
         "a Client must not be destroyed on its own thread");
  asio::post(loop_, [this] {
    for (auto* const connections : {&connections_, &dedicated_connections_}) {
      for (const auto& connection : *connections) {
        if (connection != nullptr) {
          connection->close();
        }
      }
    }
    for (const auto& [node, connection] : idle_connections_) {
      connection->close();
    }
    timer_.cancel();
    // Ending a call runs its callback, which may start another call. So loop until no calls remain.
    for (dispatch_submitted(); !in_flight_.empty(); dispatch_submitted()) {
      abandon_request(in_flight_.front(), Code::kUnavailable, "the client is closed");
    }
    work_guard_.reset();
    loop_.stop();
  });
  thread_.join();
}

std::string ClientCore::next_idempotency_key() { return id_prefix_ + std::to_string(++last_id_); }

int ClientCore::slot_for_prefix(std::string_view prefix) const {
  if (!prefix.empty()) {
    return slot_of(prefix);
  }
  if (!options_.keyspace) {
    return -1;
  }
  return 0;
}

std::vector<Address> ClientCore::nodes() {
  const std::lock_guard lock(mutex_);
  return router_.nodes();
}

void ClientCore::submit(RequestRef request) {
  bool was_empty = false;
  {
    const std::lock_guard lock(mutex_);
    was_empty = submitted_.empty();
    submitted_.push_back(std::move(request));
  }
  // Wake the I/O thread, unless an earlier request in the queue has already done so. An idle client
  // checks for timeouts only rarely, so sweep() also restores the normal interval.
  if (was_empty) {
    asio::post(loop_, [this] {
      dispatch_submitted();
      if (is_idle_) {
        sweep();
      } else {
        flush();
      }
    });
  }
}

void ClientCore::dispatch_submitted() {
  std::vector<RequestRef> submitted;
  {
    const std::lock_guard lock(mutex_);
    submitted.swap(submitted_);
  }
  // A refused batch is sent again in parts, which later calls on its hash slot must not overtake.
  // So these calls are held back. in_flight_ begins with the batches, followed by the held calls.
  std::set<int> busy_slots;
  auto next = in_flight_.begin();
  for (; next != in_flight_.end() && (*next)->is_merged; ++next) {
    busy_slots.insert((*next)->slot);
  }
  std::vector<RequestRef> ready;
  std::ranges::copy_if(submitted, std::back_inserter(ready), is_rejected_batch_part);
  std::erase_if(submitted, is_rejected_batch_part);
  while (next != in_flight_.end() && (*next)->retry_at == kAwaitingEarlierBatch) {
    const auto current = next++;
    if (!busy_slots.contains((*current)->slot)) {
      (*current)->retry_at = Time();
      ready.push_back(*current);
      in_flight_.erase(current);
    }
  }
  for (RequestRef& request : submitted) {
    if (request->block_time.count() == 0 && busy_slots.contains(request->slot)) {
      request->retry_at = kAwaitingEarlierBatch;
      request->in_flight_position = in_flight_.insert(next, request);
    } else {
      ready.push_back(std::move(request));
    }
  }
  for (RequestRef& request : merge_requests(*this, std::move(ready))) {
    const auto insert_at = request->is_merged ? in_flight_.begin() : in_flight_.end();
    request->in_flight_position = in_flight_.insert(insert_at, request);
    send(request);
  }
}

std::shared_ptr<NodeConnection> ClientCore::connect_to(size_t node,
                                                       const NodeConnection::Settings& settings) {
  const auto& [host, port] = router_.nodes()[node];
  return std::make_shared<NodeConnection>(loop_, host, std::to_string(port), settings, *this);
}

void ClientCore::send(const RequestRef& request) {
  if (must_hold(*request)) {
    return held_.push_back(request);
  }
  request->node = pick_node(*request);
  const bool is_dedicated = request->stream != nullptr || request->block_time.count() != 0;
  if (is_dedicated) {
    send_dedicated(request);
  } else {
    send_shared(request);
  }
}

bool ClientCore::must_hold(const Request& request) const {
  const bool keeps_order = request.slot >= 0 && request.attempts == 0 &&
                           request.retry_policy == RetryPolicy::kIdempotent;
  return router_.awaits_first_node() || (keeps_order && pending_barriers_ > 0);
}

void ClientCore::send_held() {
  for (const RequestRef& request : std::exchange(held_, {})) {
    if (request->done) {
      send(request);
    }
  }
  flush();
}

size_t ClientCore::pick_node(const Request& request) {
  const size_t node = router_.pick_node(request.slot, request.attempts);
  if (request.retry_policy != RetryPolicy::kIfNotApplied || node >= connections_.size() ||
      connections_[node] == nullptr ||
      !connections_[node]->is_silent_since(now() - kLeaderOverdueAfter)) {
    return node;
  }
  const size_t next = router_.pick_node(-1, 1);
  return next != node ? next : router_.pick_node(-1, 1);
}

void ClientCore::send_shared(const RequestRef& request) {
  connections_.resize(router_.nodes().size());
  std::shared_ptr<NodeConnection>& connection = connections_[request->node];
  if (connection == nullptr) {
    connection = connect_to(request->node, settings_);
  }
  connection->add(request);
}

// ---- dedicated connections ----------------------------------------------------------------------

void ClientCore::send_dedicated(const RequestRef& request) {
  close_dedicated(*request);
  NodeConnection::Settings settings = settings_;
  settings.read_timeout += std::min(request->block_time, kBlockingCallIdleTimeout);
  request->next_probe_at = now() + kLivenessProbeInterval;
  if (request->stream != nullptr) {
    settings.read_timeout =
        std::max<std::chrono::nanoseconds>(settings.read_timeout, kWatchStreamIdleTimeout);
    request->bytes = request->stream->command();
  }
  if (request->reuses_connection) {
    // The next request on this connection may wait longer.
    request->read_timeout =
        std::exchange(settings.read_timeout, settings_.read_timeout + kBlockingCallIdleTimeout);
    if (auto idle = idle_connections_.extract(request->node)) {
      request->connection = std::move(idle.mapped());
    }
  }
  if (request->connection == nullptr) {
    request->connection = connect_to(request->node, settings);
  }
  dedicated_connections_.push_back(request->connection);
  request->connection->add(request);
}

void ClientCore::close_dedicated(Request& request) {
  if (request.connection != nullptr) {
    request.connection->close();
    std::erase(dedicated_connections_, request.connection);
    request.connection.reset();
  }
}

void ClientCore::pool_connection(Request& request) {
  if (!request.reuses_connection || request.connection == nullptr) {
    return;
  }
  if (idle_connections_.size() == kIdleConnectionsMax) {
    // Prefer to close a connection to another node, which may have lost its leadership.
    const auto first = idle_connections_.begin();
    const auto victim = first->first == request.node ? std::prev(idle_connections_.end()) : first;
    idle_connections_.extract(victim).mapped()->close();
  }
  std::erase(dedicated_connections_, request.connection);
  idle_connections_.emplace(request.node, std::move(request.connection));
}

// Checks that the node on which a call is blocked is still alive.
void ClientCore::probe(Request& blocking_request) {
  blocking_request.next_probe_at = now() + kLivenessProbeInterval;
  send_probe(blocking_request.node, {"PING"}, now() + kBlockingCallIdleTimeout,
             [connection = blocking_request.connection](const ParsedReply& reply) {
               if (reply.ok()) {
                 connection->reset_read_timeout();
               }
             });
}

// ---- the health of nodes ------------------------------------------------------------------------

void ClientCore::send_probe(size_t node, const std::vector<std::string_view>& command,
                            Time deadline, UniqueFunction<void(ParsedReply)> done) {
  const auto request = std::make_shared<Request>();
  append_command(command, request->bytes);
  request->node = node;
  request->retry_policy = RetryPolicy::kNever;
  request->deadline = deadline;
  request->done = std::move(done);
  request->in_flight_position = in_flight_.insert(in_flight_.end(), request);
  send_shared(request);
}

// A check needs no deadline, because the read timeout of its connection applies. Its result is
// posted, so that a client that is being closed sends no held call.
void ClientCore::check_unhealthy_nodes() {
  health_checks_at_ = now() + kHealthCheckInterval;
  for (size_t node = 0; node < router_.nodes().size(); ++node) {
    if (!router_.is_healthy(node) && nodes_being_checked_.insert(node).second) {
      send_probe(node, {"HELLO"}, Time::max(), [this, node](const ParsedReply& reply) {
        nodes_being_checked_.erase(node);
        asio::post(loop_, [this, node, ok = is_healthy(reply)] { on_health_check(node, ok); });
      });
    }
  }
}

// The first seed is slow or silent. If most seeds are in one cluster, calls need not wait for it.
void ClientCore::identify_seeds() {
  identify_seeds_at_ = now() + client::kFirstNodeHeadStart;
  for (size_t seed = 0; seed < router_.nodes().size(); ++seed) {
    const auto done = [this, seed](ParsedReply slots) {
      asio::post(loop_, [this, seed, slots = std::move(slots)] {
        router_.identify(seed, slots.ok() ? *slots : Reply());
        send_held();
      });
    };
    if (router_.is_healthy(seed)) {
      send_probe(seed, {"KV.SLOTS", "QUEUES"}, Time::max(), done);
    }
  }
}

void ClientCore::on_health_check(size_t node, bool has_passed) {
  if (has_passed) {
    hold_until_earlier_calls_complete();
    router_.restore(node);
  } else {
    router_.avoid(node);
  }
  send_held();
}

// A node that becomes usable takes over slots from the others. Its first calls must not overtake
// the earlier calls on the same keys, so they wait for a PING behind those.
void ClientCore::hold_until_earlier_calls_complete() {
  for (size_t node = 0; node < connections_.size() && !is_lock_session_; ++node) {
    if (router_.is_healthy(node) && connections_[node] != nullptr &&
        connections_[node]->is_busy()) {
      ++pending_barriers_;
      send_probe(node, {"PING"}, Time::max(), [this](const ParsedReply&) {
        asio::post(loop_, [this] {
          --pending_barriers_;
          send_held();
        });
      });
    }
  }
}

// ---- replies, retries and timeouts --------------------------------------------------------------

void ClientCore::resume(const RequestRef& request) {
  asio::post(loop_, [request] {
    if (request->connection != nullptr) {
      request->connection->resume();
    }
  });
}

void ClientCore::cancel(const RequestRef& request) {
  asio::post(loop_, [this, request] {
    if (request->done) {
      abandon_request(request, Code::kUnavailable, "the call was cancelled");
    }
  });
}

void ClientCore::flush() {
  for (auto* const connections : {&connections_, &dedicated_connections_}) {
    // Iterate by index and copy each pointer, because a callback may modify the list.
    for (size_t i = 0; i < connections->size(); ++i) {
      if (const std::shared_ptr<NodeConnection> connection = (*connections)[i];
          connection != nullptr) {
        connection->flush();
      }
    }
  }
}

void ClientCore::on_reply(const RequestRef& request, ParsedReply reply) {
  if (!request->done) {
    return;  // the call has already timed out
  }
  if (request->retry_policy == RetryPolicy::kNever) {
    return complete_request(request, std::move(reply));
  }
  if (reply.ok() && request->stream != nullptr) {
    // A stream that delivers events is healthy, so its backoff and deadline are reset.
    request->attempts = 0;
    request->deadline = Time::max();
    return request->stream->on_event(std::move(*reply));
  }
  if (reply.ok() && slots_refresh_at_ == Time::max()) {
    slots_refresh_at_ = now() + kSessionFirstSlotsDelay;
  }
  const bool is_foreign_node = is_lock_session_ && router_.is_discovered(request->node) &&
                               may_be_other_cluster(reply.status());
  if (reply.ok() || !(is_foreign_node || is_retryable(*request, reply.status()))) {
    pool_connection(*request);
    if (request->is_write && request->has_unknown_outcome &&
        precedes_deduplication(reply.status().code())) {
      return abandon_request(request, reply.status().code(), reply.status().message());
    }
    return complete_request(request, std::move(reply));
  }
  const bool was_not_applied = reply.status().code() != Code::kUnknownOutcome;
  if (request->retry_policy == RetryPolicy::kIfNotApplied && !was_not_applied) {
    return complete_request(request, std::move(reply));
  }
  request->has_unknown_outcome = request->has_unknown_outcome || !was_not_applied;
  // `may_have_executed` means that the request may have been executed. Now that this attempt has
  // failed, that is true only if some attempt has ended with an unknown outcome
  // (`has_unknown_outcome`).
  request->may_have_executed = request->has_unknown_outcome;
  if (is_lock_session_) {
    router_.fail_over_from(request->node);  // its next renewal may have no time for this node
  }
  retry(request, reply.status());
}

void ClientCore::on_connection_lost(NodeConnection&, std::vector<RequestRef> requests,
                                    const Status& status, bool is_permanent) {
  // A connection without requests may have been closed because it was idle.
  if (!requests.empty() && router_.nodes().size() > 1) {
    router_.avoid(requests.front()->node);
  }
  // An error such as a rejected certificate may concern only this address.
  const bool is_final =
      is_permanent && (router_.nodes().size() == 1 || !router_.has_healthy_node());
  bool had_only_checks = !requests.empty();
  for (const RequestRef& request : requests) {
    const bool is_check = request->retry_policy == RetryPolicy::kNever;
    had_only_checks = had_only_checks && is_check;
    if (!request->done) {
      continue;
    }
    if (is_check || (is_final && !request->may_have_executed)) {
      complete_request(request, status);
    } else if (request->may_have_executed && request->retry_policy == RetryPolicy::kIfNotApplied) {
      complete_request(request, Status(Code::kUnknownOutcome, status.message()));
    } else {
      request->has_unknown_outcome = request->may_have_executed;
      retry(request, status);
    }
  }
  // A lost connection suggests a failover, so the slot map is refreshed at the next periodic check.
  if (!had_only_checks && slots_refresh_at_ != Time::max()) {
    slots_refresh_at_ = Time();
  }
}

void ClientCore::retry(const RequestRef& request, const Status& status) {
  const auto pause =
      kRetryBackoffMin * (1 << std::min(request->attempts, kRetryBackoffDoublingsMax));
  ++request->attempts;
  request->retry_at = now() + pause;
  const bool is_outcome_unknown = request->is_write && request->may_have_executed;
  // If we know that a write has not been executed, do not retry it just before its deadline. The
  // retry could time out, which would turn a definite failure into an unknown outcome.
  const Time last_retry_at =
      request->deadline - (request->is_write && !is_outcome_unknown ? pause / 2 : pause.zero());
  if (request->retry_at >= last_retry_at) {
    return abandon_request(request, Code::kUnavailable,
                           str_format("{}, after {} tries", status.message(), request->attempts));
  }
  backing_off_.push_back(request);
}

void ClientCore::abandon_request(const RequestRef& request, Code code, std::string message) {
  const bool is_outcome_unknown = request->is_write && request->may_have_executed;
  complete_request(request,
                   Status(is_outcome_unknown ? Code::kUnknownOutcome : code, std::move(message)));
}

void ClientCore::complete_request(const RequestRef& request, ParsedReply result) {
  // Copy the pointer, because `request` may be a reference to the list element that is erased
  // below.
  const RequestRef retained = request;
  in_flight_.erase(retained->in_flight_position);
  close_dedicated(*retained);
  auto done = std::move(retained->done);
  retained->done = nullptr;
  done(std::move(result));
  if (retained->is_merged) {
    asio::post(loop_, [this] {
      dispatch_submitted();  // releases the calls that were held back
      flush();
    });
  }
}

void ClientCore::sweep() {
  const Time time = now();
  for (auto next = in_flight_.begin(); next != in_flight_.end();) {
    const RequestRef request = *next++;
    if (request->deadline <= time) {
      // After a failed attempt, report kUnavailable as retry() does. The error code then does not
      // depend on whether the deadline passed during an attempt or between two attempts.
      abandon_request(request, request->attempts > 0 ? Code::kUnavailable : Code::kTimeout,
                      str_format("no response in time, after {} tries", request->attempts + 1));
    } else if (request->block_time > kBlockingCallIdleTimeout && request->connection != nullptr &&
               request->next_probe_at <= time) {
      probe(*request);
    }
  }
  std::vector<RequestRef> backed_off;
  backed_off.swap(backing_off_);
  for (const RequestRef& request : backed_off) {
    if (request->done && request->retry_at <= time) {
      send(request);
    } else if (request->done) {
      backing_off_.push_back(request);
    }
  }
  for (auto* const connections : {&connections_, &dedicated_connections_}) {
    for (size_t i = 0; i < connections->size(); ++i) {
      if (const std::shared_ptr<NodeConnection> connection = (*connections)[i];
          connection != nullptr) {
        connection->check_timeout(time);
      }
    }
  }
  if (slot_map_requests_ == 0 && time >= slots_refresh_at_) {
    slots_refresh_at_ = time + kSlotsRefreshInterval;
    if (!is_lock_session_) {
      request_slot_map({"KV.SLOTS"}, 0);
    }
    request_slot_map({"KV.SLOTS", "QUEUES"}, kFirstObjectSlot);
  }
  if (time >= health_checks_at_) {
    check_unhealthy_nodes();
  }
  if (router_.awaits_first_node() && time >= identify_seeds_at_) {
    identify_seeds();
  }
  flush();
  is_idle_ = in_flight_.size() == nodes_being_checked_.size();
  timer_.expires_after(is_idle_ ? kIdleSweepInterval : kSweepInterval);
  timer_.async_wait([this](const boost::system::error_code& error) {
    if (!error) {
      sweep();
    }
  });
}

void ClientCore::request_slot_map(const Words& command, int first_slot) {
  ++slot_map_requests_;
  auto request = std::make_shared<Request>();
  append_command(command, request->bytes);
  request->deadline = now() + kSlotsRefreshInterval;
  request->done = [this, first_slot](const ParsedReply& reply) {
    --slot_map_requests_;
    if (reply.ok()) {
      const std::lock_guard lock(mutex_);
      const size_t known_nodes = router_.nodes().size();
      router_.update_slots(*reply, first_slot);
      if (router_.nodes().size() > known_nodes) {
        health_checks_at_ = Time();
      }
    }
  };
  request->in_flight_position = in_flight_.insert(in_flight_.end(), request);
  send(request);
}

}  // namespace quorate::wire
