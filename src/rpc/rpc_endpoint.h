// SPDX-License-Identifier: Apache-2.0
// RpcEndpoint: request-response RPC between nodes.
//
//   kRequest item = id u64, body
//   kAnswer item  = id u64, code u8, body (the message, if the call failed)
//
// Every call completes exactly once, unless the RpcEndpoint object is destroyed first:
//   the answer            success, or the code that the other side returned
//   kUnavailable          certainly not served: no link, or the queue was full
//   kUnknownOutcome       sent, then the link broke or the time ran out: it may have been served
//   kResourceExhausted    too many calls are open, here or there; not served
//   kTooLarge             the request does not fit into a frame; not served
//
// The class RequestDeduplicator drops a request that the network delivers twice.
//
// Each process starts its ids at a number derived from its clocks, so that it ignores responses
// meant for an earlier process of the same node.
#pragma once

#include <bitset>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "env/clock.h"
#include "env/timer.h"
#include "rpc/frame.h"

namespace quorate::rpc {

// Deduplicates the requests of one peer, in case the network delivers a frame twice.
// Duplicate Raft messages are harmless, but a command without a client session would run twice.
//
// A peer numbers its calls in increasing order, starting at a random id after each restart. The
// last kWindow ids are remembered, and older ids are rejected. The exception is the first id on a
// new connection: the peer may have restarted with lower ids, so that id may move the window
// backwards.
class RequestDeduplicator {
 public:
  // The number of recent request ids that are remembered.
  static constexpr uint64_t kWindow = 65'536;

  // Called when the peer has reconnected. It may have restarted, so its next id may be anything.
  void on_reconnect() { is_new_link_ = true; }

  // Marks the id as served. Returns false if it is a duplicate or too old.
  [[nodiscard]] bool try_mark_seen(uint64_t id) {
    const bool is_new_link = std::exchange(is_new_link_, false);
    const bool is_newer = static_cast<int64_t>(id - newest_) > 0;
    const bool is_in_window = !is_newer && newest_ - id < kWindow;
    if (!is_newer && !is_in_window && !is_new_link) {
      return false;
    }
    if (!is_in_window) {
      advance(id);
    }
    if (seen_[id % kWindow]) {
      return false;
    }
    seen_.set(id % kWindow);
    return true;
  }

 private:
  void advance(uint64_t id) {
    if (id - newest_ >= kWindow) {
      seen_.reset();
    } else {
      for (uint64_t i = newest_ + 1; i != id + 1; ++i) {
        seen_.reset(i % kWindow);
      }
    }
    newest_ = id;
  }

  bool is_new_link_ = true;
  uint64_t newest_ = 0;
  std::bitset<kWindow> seen_;
};

class RpcEndpoint {
 public:
  // `answer` is valid only during the callback.
  using Done = UniqueFunction<void(const Status&, std::string_view answer)>;

  // A handle for responding to one request, exactly once. If it is destroyed unused, the caller
  // gets kUnknownOutcome. It may safely outlive the RpcEndpoint.
  class ResponseHandle {
   public:
    ResponseHandle() = default;
    ResponseHandle(ResponseHandle&& other) noexcept { *this = std::move(other); }
    ResponseHandle& operator=(ResponseHandle&& other) noexcept;
    ~ResponseHandle();
    void operator()(std::string_view body) { send(Status(), body); }
    void fail(const Status& status) { send(status, {}); }
    [[nodiscard]] explicit operator bool() const { return endpoint_ != nullptr; }

   private:
    friend class RpcEndpoint;
    ResponseHandle(RpcEndpoint* endpoint, NodeId peer, uint64_t id);
    void send(const Status& status, std::string_view body);

    RpcEndpoint* endpoint_ = nullptr;
    ObjectLifetime::AliveToken endpoint_alive_;
    NodeId peer_;
    uint64_t id_ = 0;
  };
  using Handler =
      UniqueFunction<void(NodeId from, std::string_view request, ResponseHandle answer)>;

  struct Counters {
    uint64_t calls = 0;
    uint64_t answered = 0;
    uint64_t unknown_outcomes = 0;
    uint64_t refused = 0;  // outgoing or incoming calls rejected by a limit
    uint64_t served = 0;
    uint64_t duplicates = 0;        // duplicate requests, which were ignored
    uint64_t orphan_responses = 0;  // responses without a pending call
    uint64_t malformed = 0;
  };

  // Requests and responses are queued in `outbox`, which the caller must flush. The constructor
  // sets the outbox's drop handler, so that a call fails if its frame cannot be sent.
  RpcEndpoint(const env::Clock& clock, env::Timer& timer, Outbox& outbox);
  ~RpcEndpoint();
  RpcEndpoint(const RpcEndpoint&) = delete;
  RpcEndpoint& operator=(const RpcEndpoint&) = delete;

  void set_handler(Handler handler) { handler_ = std::move(handler); }
  // `done` never runs inside call().
  void call(NodeId peer, std::string_view request, Duration timeout, Done done);

  // The node must call these for each received kRequest or kAnswer item, and when a link comes up
  // or goes down.
  void on_request(NodeId from, std::string_view bytes);
  void on_answer(NodeId from, std::string_view bytes);
  void on_link_up(NodeId peer);
  void on_link_down(NodeId peer);
  // Drops the deduplication state of a peer that was removed from the cluster.
  void remove_peer(NodeId peer) { deduplicators_.erase(peer); }

  [[nodiscard]] size_t pending() const { return pending_.size(); }
  // The number of peers with deduplication state.
  [[nodiscard]] size_t tracked_peer_count() const { return deduplicators_.size(); }
  [[nodiscard]] const Counters& counters() const { return counters_; }

 private:
  // Identifies a pending call. Keys sort by peer, and the calls to one peer in the order of
  // sending.
  struct CallId {
    NodeId peer;
    uint64_t id;
    auto operator<=>(const CallId&) const = default;
  };
  struct PendingCall {
    uint64_t frame;  // the number of the frame that carries the request
    env::TimerId timer;
    Done done;
  };

  [[nodiscard]] RequestDeduplicator& deduplicator_of(NodeId peer);
  void refuse(Done done, Code code, std::string message);
  void on_drop(NodeId peer, uint64_t frame);
  void fail_unsent(NodeId peer, uint64_t frame);
  void fail_async(Done done, Status status);
  void complete_call(const CallId& key, const Status& status, std::string_view answer);
  void write_answer(NodeId peer, uint64_t id, const Status& status, std::string_view body);
  void on_request_answered(NodeId peer);

  env::Timer& timer_;
  const env::Clock& clock_;
  Outbox& outbox_;
  Handler handler_;
  uint64_t next_id_;
  std::map<CallId, PendingCall> pending_;
  NodeId dropped_peer_;  // the peer and number of the last frame that the outbox could not send
  uint64_t dropped_frame_ = 0;
  std::map<NodeId, size_t> open_requests_;  // unanswered requests per peer
  // At most limits::kPeersMax.
  std::map<NodeId, std::unique_ptr<RequestDeduplicator>> deduplicators_;
  Counters counters_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::rpc
