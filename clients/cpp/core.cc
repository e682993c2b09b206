// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/core.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <iterator>
#include <random>
#include <set>

#include "base/hash.h"
#include "cli/client/tls.h"
#include "clients/cpp/batching.h"

namespace quorate::wire {
namespace {

namespace asio = boost::asio;

constexpr auto kSweep = std::chrono::milliseconds(10);
constexpr auto kIdleSweep = std::chrono::seconds(1);
constexpr auto kSlotsEvery = std::chrono::seconds(5);
// A client that sends all calls to one node, such as a lock session, waits this long before it asks
// for the cluster's nodes (KV.SLOTS). It needs the other nodes only for failover. Most sessions end
// sooner, and so never send that request.
constexpr auto kNodesFirst = std::chrono::seconds(1);
constexpr auto kNodesEvery = std::chrono::minutes(1);
// A frozen node keeps its connections open, so a blocking call could wait on it without noticing.
// If a call may block for longer than this, the client pings the node periodically, and drops the
// connection once the node has not responded for this long.
constexpr std::chrono::milliseconds kWaitSilenceMax(7'000);
constexpr auto kBetweenProbes = std::chrono::seconds(2);
constexpr auto kPauseMin = std::chrono::milliseconds(10);
constexpr int kPauseDoublingsMax = 5;
// A node sends at least one message per second on every watch. If a watch receives nothing for this
// long, the node is considered dead.
constexpr auto kStreamSilenceMax = std::chrono::seconds(3);
// The maximum number of dedicated connections that stay open for later blocking calls.
constexpr size_t kIdleLinksMax = 64;
// The value of Request::next_try while a call waits for the reply to an earlier batch.
constexpr Time kHeldBack = Time::max();

// Returns true if the request was a part of a batch, and must now be sent by itself.
bool is_refused_part(const RequestRef& request) {
  return request->batch_words != 0 && request->batch_head.empty();
}

// Returns 128 random bits as text. They are the prefix of this client's idempotency keys, so that
// no two clients use the same key.
std::string draw_prefix() {
  std::random_device device;
  std::string text;
  for (int i = 0; i < 4; ++i) {
    text += std::to_string(device()) + "-";
  }
  return text;
}

// The maximum number of retries after resource_exhausted. The cause may be temporary (a full
// queue), but it may also be permanent (a quota).
constexpr int kBusyTriesMax = 6;

// Returns true if the error is worth a retry.
bool passes(const Request& request, const Status& error) {
  if (error.reason() == Reason::kForgotten) {
    return false;
  }
  if (request.passes != nullptr) {
    return request.passes(error);
  }
  const Code code = error.code();
  if (code == Code::kResourceExhausted && request.is_merged && !request.doubtful) {
    return false;  // the queue may have room for some of the parts
  }
  return code == Code::kUnavailable || code == Code::kNotLeader || code == Code::kTimeout ||
         code == Code::kUnknownOutcome ||
         (code == Code::kResourceExhausted && request.tries < kBusyTriesMax);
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
  settings.silence_max = client::nanos(options.silence_max);
  const auto greet_with = [&settings](const std::vector<std::string_view>& words) {
    append_command(words, settings.greeting);
    ++settings.greetings;
  };
  if (!options.token.empty()) {
    greet_with({"AUTH", options.token});
  } else if (!options.user.empty()) {
    greet_with({"AUTH", options.user, options.password});
  }
  if (!options.keyspace.empty()) {
    greet_with({"KV.USE", options.keyspace});
  }
  return settings;
}

}  // namespace

Result<std::unique_ptr<ClientCore>> ClientCore::open(const ClientOptions& options, bool stays) {
  std::vector<Address> seeds;
  for (const std::string& node : options.nodes) {
    const std::optional<Address> address = parse_address(node);
    if (!address.has_value()) {
      return Status(Code::kInvalidArgument, "'" + node + "' is not host:port");
    }
    seeds.push_back(*address);
  }
  if (seeds.empty()) {
    return Status(Code::kInvalidArgument, "'nodes' must not be empty");
  }
  NodeConnection::Settings settings = settings_of(options);
  if (options.tls) {
    const auto tls = client::make_tls(options);
    RETURN_IF_ERROR(tls);
    settings.tls = *tls;
  }
  return std::make_unique<ClientCore>(options, Router(std::move(seeds), stays), settings);
}

ClientCore::ClientCore(const ClientOptions& options, Router router,
                       const NodeConnection::Settings& settings)
    : options_(options),
      settings_(settings),
      work_(asio::make_work_guard(loop_)),
      timer_(loop_),
      router_(std::move(router)),
      slots_due_(router_.stays() ? Time::max() : Time()),
      id_prefix_(draw_prefix()),
      thread_([this] { loop_.run(); }) {
  asio::post(loop_, [this] { sweep(); });
}

ClientCore::~ClientCore() {
  asio::post(loop_, [this] {
    for (auto* const links : {&links_, &own_links_}) {
      for (const auto& link : *links) {
        if (link != nullptr) {
          link->close();
        }
      }
    }
    for (const auto& [node, link] : idle_links_) {
      link->close();
    }
    timer_.cancel();
    // Ending a call runs its callback, which may start another call. So loop until no calls remain.
    for (take_new(); !under_way_.empty(); take_new()) {
      end(under_way_.front(), Status(Code::kUnavailable, "the client is closed"));
    }
    work_.reset();
    loop_.stop();
  });
  thread_.join();
}

std::string ClientCore::next_id() { return id_prefix_ + std::to_string(++last_id_); }

int ClientCore::slot_of_all(std::string_view prefix) const {
  if (!prefix.empty()) {
    return slot_of(prefix);
  }
  if (options_.keyspace.empty()) {
    return -1;
  }
  return 0;
}

std::vector<Address> ClientCore::nodes() {
  const std::lock_guard lock(mutex_);
  return router_.nodes();
}

void ClientCore::submit(RequestRef request) {
  bool first = false;
  {
    const std::lock_guard lock(mutex_);
    first = new_.empty();
    new_.push_back(std::move(request));
  }
  // Wake the I/O thread, unless an earlier request in the queue has already done so. An idle client
  // checks for timeouts only rarely, so sweep() also restores the normal interval.
  if (first) {
    asio::post(loop_, [this] {
      take_new();
      if (is_idle_) {
        sweep();
      } else {
        flush();
      }
    });
  }
}

void ClientCore::take_new() {
  std::vector<RequestRef> taken;
  {
    const std::lock_guard lock(mutex_);
    taken.swap(new_);
  }
  // A refused batch is sent again in parts, which later calls on its hash slot must not overtake.
  // So these calls are held back. under_way_ begins with the batches, followed by the held calls.
  std::set<int> busy_slots;
  auto next = under_way_.begin();
  for (; next != under_way_.end() && (*next)->is_merged; ++next) {
    busy_slots.insert((*next)->slot);
  }
  std::vector<RequestRef> ready;
  std::ranges::copy_if(taken, std::back_inserter(ready), is_refused_part);
  std::erase_if(taken, is_refused_part);
  while (next != under_way_.end() && (*next)->next_try == kHeldBack) {
    const auto held = next++;
    if (!busy_slots.contains((*held)->slot)) {
      (*held)->next_try = Time();
      ready.push_back(*held);
      under_way_.erase(held);
    }
  }
  for (RequestRef& request : taken) {
    if (request->waits.count() == 0 && busy_slots.contains(request->slot)) {
      request->next_try = kHeldBack;
      request->place = under_way_.insert(next, request);
    } else {
      ready.push_back(std::move(request));
    }
  }
  for (RequestRef& request : merge_requests(*this, std::move(ready))) {
    const auto before = request->is_merged ? under_way_.begin() : under_way_.end();
    request->place = under_way_.insert(before, request);
    send(request);
  }
}

size_t ClientCore::node_for(const Request& request) {
  links_.resize(router_.nodes().size());
  size_t number = router_.pick(request.slot, request.tries);
  // Prefer a node whose connection has not failed recently.
  for (size_t i = 0; i < links_.size() && !router_.stays(); ++i) {
    if (links_[number] == nullptr || links_[number]->rests_until() <= now()) {
      break;
    }
    number = (number + 1) % links_.size();
  }
  return number;
}

std::shared_ptr<NodeConnection> ClientCore::link_to(size_t node,
                                                    const NodeConnection::Settings& how) {
  const auto& [host, port] = router_.nodes()[node];
  return std::make_shared<NodeConnection>(loop_, host, port, how, *this);
}

void ClientCore::send(const RequestRef& request) {
  request->node = node_for(*request);
  const bool is_alone = request->stream != nullptr || request->waits.count() != 0;
  if (is_alone) {
    send_alone(request);
  } else {
    send_shared(request);
  }
}

void ClientCore::send_shared(const RequestRef& request) {
  std::shared_ptr<NodeConnection>& link = links_[request->node];
  if (link == nullptr) {
    link = link_to(request->node, settings_);
  }
  link->add(request);
}

// ---- dedicated connections --------------------------------------------------------------------

void ClientCore::send_alone(const RequestRef& request) {
  end_alone(*request);
  NodeConnection::Settings how = settings_;
  how.silence_max += std::min(request->waits, kWaitSilenceMax);
  request->next_probe = now() + kBetweenProbes;
  if (request->stream != nullptr) {
    how.silence_max = std::max<std::chrono::nanoseconds>(how.silence_max, kStreamSilenceMax);
    request->bytes = request->stream->command();
  }
  if (request->reuses_link) {
    // The next request on this connection may wait longer.
    request->silence_max = std::exchange(how.silence_max, settings_.silence_max + kWaitSilenceMax);
    if (auto idle = idle_links_.extract(request->node)) {
      request->link = std::move(idle.mapped());
    }
  }
  if (request->link == nullptr) {
    request->link = link_to(request->node, how);
  }
  own_links_.push_back(request->link);
  request->link->add(request);
}

void ClientCore::end_alone(Request& request) {
  if (request.link != nullptr) {
    request.link->close();
    std::erase(own_links_, request.link);
    request.link.reset();
  }
}

void ClientCore::keep_link(Request& request) {
  if (!request.reuses_link || request.link == nullptr) {
    return;
  }
  if (idle_links_.size() == kIdleLinksMax) {
    // Prefer to close a connection to another node, which may have lost its leadership.
    const auto first = idle_links_.begin();
    const auto victim = first->first == request.node ? std::prev(idle_links_.end()) : first;
    idle_links_.extract(victim).mapped()->close();
  }
  std::erase(own_links_, request.link);
  idle_links_.emplace(request.node, std::move(request.link));
}

void ClientCore::probe(Request& wait) {
  wait.next_probe = now() + kBetweenProbes;
  const auto ping = std::make_shared<Request>();
  append_command({"PING"}, ping->bytes);
  ping->node = wait.node;
  ping->deadline = now() + kWaitSilenceMax;
  // The ping checks that the node on which the call `wait` is blocked is still alive. A retried
  // ping proves nothing, because it may have gone to a different node.
  ping->done = [&tries = ping->tries, link = wait.link](const ParsedReply& reply) {
    if (reply.ok() && tries == 0) {
      link->note_alive();
    }
  };
  ping->place = under_way_.insert(under_way_.end(), ping);
  send_shared(ping);
}

void ClientCore::resume(const RequestRef& request) {
  asio::post(loop_, [request] {
    if (request->link != nullptr) {
      request->link->resume();
    }
  });
}

void ClientCore::drop(const RequestRef& request) {
  asio::post(loop_, [this, request] {
    if (request->done) {
      end(request, Status(Code::kUnavailable, "the call was cancelled"));
    }
  });
}

void ClientCore::flush() {
  for (auto* const links : {&links_, &own_links_}) {
    // Iterate by index and copy each pointer, because a callback may modify the list.
    for (size_t i = 0; i < links->size(); ++i) {
      if (const std::shared_ptr<NodeConnection> link = (*links)[i]; link != nullptr) {
        link->flush();
      }
    }
  }
}

void ClientCore::on_reply(const RequestRef& request, ParsedReply reply) {
  if (!request->done) {
    return;  // the call has already timed out
  }
  if (reply.ok() && request->stream != nullptr) {
    // A stream that delivers events is healthy, so its backoff and deadline are reset.
    request->tries = 0;
    request->deadline = Time::max();
    return request->stream->on_event(std::move(*reply));
  }
  // A client that sends all calls to one node, such as a lock session, now schedules the discovery
  // of other nodes for failover. A discovered address might lead to an unrelated server, which must
  // not get our credentials. So discovery is enabled only if TLS verifies the server, or if we send
  // no credentials.
  if (reply.ok() && slots_due_ == Time::max() && (options_.tls || settings_.greetings == 0)) {
    slots_due_ = now() + kNodesFirst;
  }
  const bool is_stranger = router_.is_spare(request->node) && may_be_other_cluster(reply.status());
  if (reply.ok() || !(is_stranger || passes(*request, reply.status()))) {
    keep_link(*request);
    return end(request, std::move(reply));
  }
  const bool was_not_done = reply.status().code() != Code::kUnknownOutcome;
  if (request->again == RetryPolicy::kIfNotDone && !was_not_done) {
    return end(request, std::move(reply));
  }
  request->doubtful = request->doubtful || !was_not_done;
  // `reached` means that the request may have been executed. Now that this attempt has failed, that
  // is true only if some attempt has ended with an unknown outcome (`doubtful`).
  request->reached = request->doubtful;
  router_.leave(request->node);
  retry(request, reply.status());
}

void ClientCore::on_lost(NodeConnection&, std::vector<RequestRef> requests, const Status& why,
                         bool refused) {
  for (const RequestRef& request : requests) {
    router_.leave(request->node);
    if (!request->done) {
      continue;
    }
    if (refused && !request->reached && !router_.is_spare(request->node)) {
      end(request, why);
    } else if (request->reached && request->again == RetryPolicy::kIfNotDone) {
      end(request, Status(Code::kUnknownOutcome, why.message()));
    } else {
      request->doubtful = request->reached;
      retry(request, why);
    }
  }
  // A lost connection suggests a failover, so the slot map is refreshed at the next periodic check.
  if (!router_.stays()) {
    slots_due_ = Time();
  }
}

void ClientCore::retry(const RequestRef& request, const Status& why) {
  const auto pause = kPauseMin * (1 << std::min(request->tries, kPauseDoublingsMax));
  ++request->tries;
  request->next_try = now() + pause;
  const bool unknown = request->writes && request->reached;
  // If we know that a write has not been executed, do not retry it just before its deadline. The
  // retry could time out, which would turn a definite failure into an unknown outcome.
  const Time latest = request->deadline - (request->writes && !unknown ? pause / 2 : pause.zero());
  if (request->next_try >= latest) {
    return end(request,
               Status(unknown ? Code::kUnknownOutcome : Code::kUnavailable,
                      why.message() + ", after " + std::to_string(request->tries) + " tries"));
  }
  resting_.push_back(request);
}

void ClientCore::end(const RequestRef& request, ParsedReply result) {
  // Copy the pointer, because `request` may be a reference to the list element that is erased
  // below.
  const RequestRef held = request;
  under_way_.erase(held->place);
  end_alone(*held);
  auto done = std::move(held->done);
  held->done = nullptr;
  done(std::move(result));
  if (held->is_merged) {
    asio::post(loop_, [this] {
      take_new();  // releases the calls that were held back
      flush();
    });
  }
}

void ClientCore::sweep() {
  const Time time = now();
  for (auto next = under_way_.begin(); next != under_way_.end();) {
    const RequestRef request = *next++;
    if (request->deadline <= time) {
      const bool unknown = request->writes && request->reached;
      // After a failed attempt, report kUnavailable as retry() does. The error code then does not
      // depend on whether the deadline passed during an attempt or between two attempts.
      const Code otherwise = request->tries > 0 ? Code::kUnavailable : Code::kTimeout;
      end(request,
          Status(unknown ? Code::kUnknownOutcome : otherwise,
                 "no response in time, after " + std::to_string(request->tries + 1) + " tries"));
    } else if (request->waits > kWaitSilenceMax && request->next_probe <= time) {
      probe(*request);
    }
  }
  std::vector<RequestRef> rested;
  rested.swap(resting_);
  for (const RequestRef& request : rested) {
    if (request->done && request->next_try <= time) {
      send(request);
    } else if (request->done) {
      resting_.push_back(request);
    }
  }
  for (auto* const links : {&links_, &own_links_}) {
    for (size_t i = 0; i < links->size(); ++i) {
      if (const std::shared_ptr<NodeConnection> link = (*links)[i]; link != nullptr) {
        link->check(time);
      }
    }
  }
  if (slot_requests_ == 0 && time >= slots_due_) {
    slots_due_ = time + (router_.stays() ? kNodesEvery : kSlotsEvery);
    ask_for_slots({"KV.SLOTS"}, 0);
    if (!router_.stays()) {
      ask_for_slots({"KV.SLOTS", "QUEUES"}, kFirstQueueSlot);
    }
  }
  flush();
  is_idle_ = under_way_.empty();
  timer_.expires_after(is_idle_ ? kIdleSweep : kSweep);
  timer_.async_wait([this](const boost::system::error_code& error) {
    if (!error) {
      sweep();
    }
  });
}

void ClientCore::ask_for_slots(const Words& command, int first_slot) {
  ++slot_requests_;
  auto request = std::make_shared<Request>();
  append_command(command, request->bytes);
  request->deadline = now() + kSlotsEvery;
  request->done = [this, first_slot](const ParsedReply& reply) {
    --slot_requests_;
    if (reply.ok()) {
      const std::lock_guard lock(mutex_);
      router_.learn(*reply, first_slot);
    }
  };
  request->place = under_way_.insert(under_way_.end(), request);
  send(request);
}

}  // namespace quorate::wire
