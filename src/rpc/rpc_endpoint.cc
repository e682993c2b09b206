// SPDX-License-Identifier: Apache-2.0
#include "rpc/rpc_endpoint.h"

#include <iterator>
#include <optional>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/codec.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"

namespace quorate::rpc {
namespace {

constexpr size_t kCallHeaderBytes = 9;  // the call id (8 bytes) and the status code (1 byte)

}  // namespace

RpcEndpoint::ResponseHandle::ResponseHandle(RpcEndpoint* endpoint, NodeId peer, uint64_t id)
    : endpoint_(endpoint), endpoint_alive_(endpoint->lifetime_.observe()), peer_(peer), id_(id) {}

RpcEndpoint::ResponseHandle& RpcEndpoint::ResponseHandle::operator=(
    ResponseHandle&& other) noexcept {
  std::swap(endpoint_, other.endpoint_);
  std::swap(endpoint_alive_, other.endpoint_alive_);
  std::swap(peer_, other.peer_);
  std::swap(id_, other.id_);
  return *this;
}

RpcEndpoint::ResponseHandle::~ResponseHandle() {
  if (endpoint_ != nullptr) {
    send(Status(Code::kUnknownOutcome, "the request was dropped by the node that served it"), {});
  }
}

void RpcEndpoint::ResponseHandle::send(const Status& status, std::string_view body) {
  ASSERT(endpoint_ != nullptr, "the response to this request was already sent");
  RpcEndpoint* const endpoint = std::exchange(endpoint_, nullptr);
  if (endpoint_alive_) {
    endpoint->on_request_answered(peer_);
    endpoint->write_answer(peer_, id_, status, body);
  }
}

RpcEndpoint::RpcEndpoint(const env::Clock& clock, env::Timer& timer, Outbox& outbox)
    : timer_(timer),
      clock_(clock),
      outbox_(outbox),
      next_id_(mix64(static_cast<uint64_t>(clock.wall().micros()) ^
                     mix64(static_cast<uint64_t>(clock.now().nanos())))) {
  outbox_.set_drop_handler([this](NodeId peer, uint64_t frame) { on_drop(peer, frame); });
}

RpcEndpoint::~RpcEndpoint() {
  outbox_.set_drop_handler(nullptr);
  for (auto& [key, pending] : pending_) {
    timer_.cancel(pending.timer);
  }
}

void RpcEndpoint::call(NodeId peer, std::string_view request, Duration timeout, Done done) {
  ++counters_.calls;
  if (request.size() > kItemBytesMax - kCallHeaderBytes) {
    return refuse(std::move(done), Code::kTooLarge, "the request does not fit into a frame");
  }
  if (pending_.size() >= limits::kOutgoingRpcsMax) {
    return refuse(std::move(done), Code::kResourceExhausted, "too many pending calls to peers");
  }
  const CallId key{peer, next_id_++};
  const uint64_t frame = outbox_.add(peer, GroupId(), ItemKind::kRequest, [&](std::string& out) {
    Writer writer(out);
    writer.u64(key.id);
    writer.raw(request);
  });
  const env::TimerId timer = timer_.start(clock_.now() + timeout, [this, key] {
    ++counters_.unknown_outcomes;
    complete_call(key, Status(Code::kUnknownOutcome, "no response in time"), {});
  });
  pending_.emplace(key, PendingCall{frame, timer, std::move(done)});
  // If the request filled its frame, add() has already tried to send the frame. If sending failed,
  // on_drop() missed this call, which was not yet in pending_. So fail the call here.
  if (dropped_peer_ == peer && dropped_frame_ == frame) {
    fail_unsent(peer, frame);
  }
}

void RpcEndpoint::refuse(Done done, Code code, std::string message) {
  ++counters_.refused;
  fail_async(std::move(done), Status(code, std::move(message)));
}

void RpcEndpoint::on_request(NodeId from, std::string_view bytes) {
  Reader in(bytes);
  const uint64_t id = in.u64();
  if (!in.ok()) {
    ++counters_.malformed;
    return;
  }
  if (!deduplicator_of(from).try_mark_seen(id)) {
    ++counters_.duplicates;
    return;
  }
  size_t& open_requests = open_requests_[from];
  if (open_requests >= limits::kIncomingRpcsPerPeerMax || !handler_) {
    ++counters_.refused;
    write_answer(
        from, id,
        Status(Code::kResourceExhausted, "the other node has too many requests in progress"), {});
    return;
  }
  ++open_requests;
  ++counters_.served;
  handler_(from, in.rest(), ResponseHandle(this, from, id));
}

// Returns the record of request ids seen from `peer`, which detects duplicates, and creates it if
// necessary. A full map is simply cleared, because most of its records then belong to peers that
// are gone. The records of connected peers are lost too, but that only matters if the network
// duplicates a frame at that very instant.
RequestDeduplicator& RpcEndpoint::deduplicator_of(NodeId peer) {
  if (deduplicators_.size() >= limits::kPeersMax && !deduplicators_.contains(peer)) {
    deduplicators_.clear();
  }
  std::unique_ptr<RequestDeduplicator>& deduplicator = deduplicators_[peer];
  if (deduplicator == nullptr) {
    deduplicator = std::make_unique<RequestDeduplicator>();
  }
  return *deduplicator;
}

void RpcEndpoint::on_answer(NodeId from, std::string_view bytes) {
  Reader in(bytes);
  const uint64_t id = in.u64();
  const std::optional<Code> code = code_from_number(in.u8());
  if (!in.ok() || !code.has_value()) {
    ++counters_.malformed;
    return;
  }
  const CallId key{from, id};
  if (!pending_.contains(key)) {
    ++counters_.orphan_responses;
    return;
  }
  ++counters_.answered;
  const std::string_view body = in.rest();
  if (*code == Code::kOk) {
    complete_call(key, Status(), body);
  } else {
    complete_call(key, Status(*code, std::string(body)), {});
  }
}

void RpcEndpoint::on_link_up(NodeId peer) {
  const auto deduplicator = deduplicators_.find(peer);
  if (deduplicator != deduplicators_.end()) {
    deduplicator->second->on_reconnect();
  }
}

void RpcEndpoint::on_link_down(NodeId peer) {
  const uint64_t open_frame = outbox_.open_frame_number(peer);
  std::vector<CallId> lost;
  for (auto next = pending_.lower_bound(CallId{peer, 0});
       next != pending_.end() && next->first.peer == peer; ++next) {
    // A request in the frame that is still being filled has not been sent, so it is not lost. The
    // next flush either sends it or fails it.
    if (next->second.frame < open_frame) {
      lost.push_back(next->first);
    }
  }
  counters_.unknown_outcomes += lost.size();
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  for (const CallId& key : lost) {
    complete_call(
        key,
        Status(MUTANT(lost_call_is_called_failed) ? Code::kUnavailable : Code::kUnknownOutcome,
               "the link broke before a response arrived"),
        {});
    // The callback may have destroyed this object.
    if (!alive) {
      return;
    }
  }
}

void RpcEndpoint::on_drop(NodeId peer, uint64_t frame) {
  dropped_peer_ = peer;
  dropped_frame_ = frame;
  fail_unsent(peer, frame);
}

// Fails the calls whose requests were in `frame`, which could not be sent. These are the most
// recent calls to `peer`, so the loop walks backwards through the peer's pending calls.
void RpcEndpoint::fail_unsent(NodeId peer, uint64_t frame) {
  std::vector<Done> unsent;
  auto last = pending_.upper_bound(CallId{peer, UINT64_MAX});
  while (last != pending_.begin()) {
    const auto current = std::prev(last);
    if (current->first.peer != peer || current->second.frame != frame) {
      break;
    }
    timer_.cancel(current->second.timer);
    unsent.push_back(std::move(current->second.done));
    last = pending_.erase(current);
  }
  for (auto done = unsent.rbegin(); done != unsent.rend(); ++done) {
    fail_async(std::move(*done), Status(Code::kUnavailable, "no link to the node"));
  }
}

// Fails a call later, from the event loop. A failure to send is detected inside flush() or call(),
// and running `done` there could re-enter these functions.
void RpcEndpoint::fail_async(Done done, Status status) {
  timer_.defer(lifetime_.guard(
      [done = std::move(done), status = std::move(status)]() mutable { done(status, {}); }));
}

void RpcEndpoint::complete_call(const CallId& key, const Status& status, std::string_view answer) {
  const auto found = pending_.find(key);
  if (found == pending_.end()) {
    return;
  }
  Done done = std::move(found->second.done);
  timer_.cancel(found->second.timer);
  pending_.erase(found);
  done(status, answer);
}

void RpcEndpoint::write_answer(NodeId peer, uint64_t id, const Status& status,
                               std::string_view body) {
  if (status.ok() && body.size() > kItemBytesMax - kCallHeaderBytes) {
    const Status too_large(Code::kTooLarge,
                           "the request was executed, but its response does not fit into a frame");
    return write_answer(peer, id, too_large, {});
  }
  outbox_.add(peer, GroupId(), ItemKind::kAnswer, [&](std::string& out) {
    Writer writer(out);
    writer.u64(id);
    writer.u8(static_cast<uint8_t>(status.code()));
    writer.raw(status.ok() ? body : std::string_view(status.message()));
  });
}

void RpcEndpoint::on_request_answered(NodeId peer) {
  const auto open_requests = open_requests_.find(peer);
  ASSERT(open_requests != open_requests_.end() && open_requests->second > 0);
  if (--open_requests->second == 0) {
    open_requests_.erase(open_requests);
  }
}

}  // namespace quorate::rpc
