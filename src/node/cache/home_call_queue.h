// SPDX-License-Identifier: Apache-2.0
// HomeCallQueue: the queue of requests for unreplicated cache values. These values are not in the
// Raft log. They exist only in the memory of the group's leader, their "home"
// (coherence/home_store.h).
//
// A request first waits until this node has a valid leader lease. Next, it waits until the cache
// leases that earlier leaders granted have expired. A write also waits until no other node can
// serve the old value from its cache.
//
//   submit() --> leading? --> ready? --> holders have dropped the key? --> apply --> done
//                 ^            ^             ^
//                 +------------+-------------+---- retry_group(): time has passed, or a message
//                 came
//
// Changes of one key keep their order. If this node stops leading a group, it drops the group's
// unreplicated values and forwards the waiting requests to the new leader.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"
#include "coherence/holder.h"
#include "coherence/home.h"
#include "coherence/home_store.h"
#include "coherence/messages.h"
#include "coherence/state.h"
#include "node/serving/cache_gate.h"
#include "state/proposer.h"

namespace quorate::node {

// The interface through which CacheProtocol (this node's part of the cache protocol,
// cache_protocol.h) calls its node. NodeCache and tests implement it.
class CacheProtocolHost : public coherence::LeadershipCheck {
 public:
  virtual void send(NodeId peer, const coherence::Message& message) = 0;
  // Sends a cacheable read to the group's leader. The response starts with a header
  // (coherence::FillHeader) that says whether, and for how long, it may be cached.
  virtual void fetch(const state::Query& query, state::Done done) = 0;
  // Forwards a write of an unreplicated cache value to the leader. The write bypasses the Raft log.
  virtual void forward_write(const state::Query& request, state::Done done) = 0;
  // A log entry may be held back until cached copies of its keys are invalidated (cache_gate.h).
  // This function retries such entries of the group.
  virtual void retry_blocked_writes(GroupId group) = 0;
  // See RequestDispatcher::refuses_clients().
  [[nodiscard]] virtual bool refuses_clients() const { return false; }
  [[nodiscard]] virtual bool is_leader_of(GroupId group) const = 0;
  // Returns the applied index of this node's replica, or nothing if it has no usable replica.
  [[nodiscard]] virtual std::optional<Index> applied_index(GroupId group) const = 0;
  // Runs a cacheable query on that replica. Returns nothing if that is not possible now, as in the
  // middle of a log entry. REQUIRES: applied_index() has a value.
  [[nodiscard]] virtual std::optional<coherence::CacheHolder::ReplicaResponse> read_replica(
      const state::Query& query) const = 0;
  // A leader grants leases that let other nodes serve its responses from their caches, and these
  // can outlast its leadership. knows_prior_leases() returns true once this node knows when the
  // cache leases of earlier leaders expire. is_cacheable() returns true if other nodes may cache
  // the group's responses. REQUIRES, for both: this node leads the group under a valid leader
  // lease.
  [[nodiscard]] virtual bool knows_prior_leases(GroupId group) = 0;
  [[nodiscard]] virtual bool is_cacheable(GroupId group) = 0;
  // Returns where the values of a cache region are stored, according to the group's applied state.
  [[nodiscard]] virtual coherence::RegionEpoch region_epoch(GroupId group,
                                                            uint32_t region) const = 0;
  [[nodiscard]] virtual Instant now() const = 0;
  [[nodiscard]] virtual Stamp wall() const = 0;  // the clock for timestamps
};

class HomeCallQueue {
 public:
  // Decides for how long `reader` may cache the response that it is about to receive.
  using MakeFillHeader = UniqueFunction<coherence::FillHeader(
      GroupId, const coherence::CacheableResponse&, NodeId reader)>;

  HomeCallQueue(CacheProtocolHost& host, coherence::CacheHome& home, NodeId self,
                MakeFillHeader make_fill_header)
      : host_(host), home_(home), self_(self), make_fill_header_(std::move(make_fill_header)) {}

  // REQUIRES: this node leads the group.
  void submit(HomeCall call);
  void retry_group(GroupId group);
  void retry_all_groups();
  // Called after a change of leadership. Drops the group's unreplicated cache values, which only a
  // leader holds, and returns the waiting requests for resubmission. `term` is the term in which
  // this node now leads, or zero if it does not lead.
  [[nodiscard]] std::vector<HomeCall> on_leadership_changed(GroupId group, Term term);
  [[nodiscard]] bool empty() const { return waiting_count_ == 0; }
  [[nodiscard]] coherence::HomeStore& store() { return store_; }
  [[nodiscard]] const coherence::HomeStore& store() const { return store_; }

 private:
  struct WaitingCall {
    HomeCall call;
    coherence::HomeRequest request = {};  // points into call.body
    bool is_invalidating = false;         // true once cached copies are being invalidated
    coherence::CacheHome::Ticket ticket = 0;
    Status status = {};  // the status of the response, once the request has been served
    std::string answer = {};
  };
  using Queue = std::list<WaitingCall>;
  struct Group {
    Term term = {};           // zero if this node does not lead the group
    bool is_serving = false;  // HomeStore::begin() has been called
    Queue queue = {};
    std::map<std::string, size_t, std::less<>> queued_writes = {};  // queued writes per key
  };
  enum class ServeResult : uint8_t { kMustWait, kServed, kChanged };

  [[nodiscard]] bool may_serve(GroupId id, Group& group, Instant now);
  // Scans the group's waiting requests once, serves those that are ready, and moves them to
  // `finished`. Returns true if a request has changed a cache value, which may unblock the
  // remaining requests.
  [[nodiscard]] bool serve_ready_calls(GroupId id, Group& group, Queue& finished);
  [[nodiscard]] bool try_serve_newest(GroupId id, Group& group, Queue& finished);
  // Serves one request if possible, and moves it to `finished`. `is_blocked` is true if an earlier
  // write of its key still waits.
  [[nodiscard]] ServeResult serve(GroupId id, Group& group, Queue::iterator at, bool is_blocked,
                                  Queue& finished);
  void respond_all(GroupId id, Queue finished);
  [[nodiscard]] bool try_write(GroupId id, WaitingCall& waiting, Instant now);
  void serve_read(GroupId id, WaitingCall& waiting);

  CacheProtocolHost& host_;
  coherence::CacheHome& home_;
  const NodeId self_;
  MakeFillHeader make_fill_header_;
  coherence::HomeStore store_;
  std::map<GroupId, Group> groups_;
  size_t waiting_count_ = 0;
};

}  // namespace quorate::node
