// SPDX-License-Identifier: Apache-2.0
// HomeCalls: requests to the values that live in this node's memory (coherence/home_store.h), while
// they cannot be answered yet. The node must be certain that it leads the group, the leases of
// earlier leaders must be over, and a change waits until no other node serves the old value.
//
//   submit() --> certain? --> ready? --> holders have dropped the key? --> apply --> done
//                 ^            ^             ^
//                 +------------+-------------+---- advance(): time has passed, or a message came
//
// Changes of one key keep their order. If the node stops leading the group, its values are dropped
// and the waiting requests go to the new leader.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"
#include "coherence/home.h"
#include "coherence/home_store.h"
#include "coherence/messages.h"
#include "coherence/state.h"
#include "state/proposer.h"

namespace quorate::node {

// CachingPorts: what Caching needs of its node. NodeCache implements it, and so do tests.

// A request to the values that live in the memory of a group's leader (coherence/home_request.h).
struct HomeCall {
  GroupId group;
  std::string body;
  bool changes = false;  // else the answer stands behind a coherence::Fill
  Instant deadline;
  NodeId keeper;  // of a read: the node that may keep the answer
  state::Done done;
};

class CachingPorts : public coherence::Leadership {
 public:
  virtual void send(NodeId peer, const coherence::Message& message) = 0;
  // A query that the group's leader answers, behind a coherence::Fill.
  virtual void fetch(const state::Query& query, state::Done done) = 0;
  // A change that the leader makes in its memory, not through the log.
  virtual void change(const state::Query& request, state::Done done) = 0;
  // Something that the group's proposals wait for may have happened.
  virtual void go_on(GroupId group) = 0;
  [[nodiscard]] virtual bool leads(GroupId group) const = 0;
  // Before these two: this node leads the group for certain.
  [[nodiscard]] virtual bool knows_earlier_leaders(GroupId group) = 0;
  [[nodiscard]] virtual bool may_be_kept(GroupId group) = 0;
  // According to the applied part of the group's log.
  [[nodiscard]] virtual coherence::Place place_of(GroupId group, uint32_t region) const = 0;
  [[nodiscard]] virtual Instant now() const = 0;
  [[nodiscard]] virtual Stamp wall() const = 0;  // what this node stamps with
};

class HomeCalls {
 public:
  // Says for how long the reader may cache an answer that it is about to receive.
  using MakeFill =
      UniqueFunction<coherence::Fill(GroupId, const coherence::Keepable&, NodeId reader)>;

  HomeCalls(CachingPorts& ports, coherence::Home& home, NodeId self, MakeFill make_fill)
      : ports_(ports), home_(home), self_(self), make_fill_(std::move(make_fill)) {}

  // REQUIRES: this node leads the group.
  void submit(HomeCall call);
  void advance(GroupId group);
  void advance_all();
  // This node now leads the group in `term`, or, if there is no term, does not lead it any more.
  // Returns the waiting requests.
  [[nodiscard]] std::vector<HomeCall> restart(GroupId group, Term term);
  [[nodiscard]] bool empty() const { return count_ == 0; }
  [[nodiscard]] coherence::HomeStore& store() { return store_; }
  [[nodiscard]] const coherence::HomeStore& store() const { return store_; }

 private:
  struct Waiting {
    HomeCall call;
    coherence::HomeRequest request = {};  // views the call's body
    bool is_open = false;                 // the ticket was asked for
    coherence::Home::Ticket ticket = 0;
    Status status = {};  // of the response, once there is one
    std::string answer = {};
  };
  using Queue = std::list<Waiting>;
  struct Group {
    Term term = {};           // none: this node does not lead the group
    bool is_serving = false;  // the store has begun
    Queue queue = {};
    std::map<std::string, size_t, std::less<>> changes = {};  // in the queue, by key
  };
  enum class Step : uint8_t { kWaits, kServed, kChanged };

  [[nodiscard]] bool may_serve(GroupId id, Group& group, Instant now);
  // Moves requests that have a response to `finished`. True if a value changed, so that other
  // requests may continue.
  [[nodiscard]] bool pass(GroupId id, Group& group, Queue& finished);
  [[nodiscard]] bool begin(GroupId id, Group& group, Queue& finished);
  // Serves one request if it may go on; then it moves to `finished`. `is_blocked`: an earlier
  // change of its key waits.
  [[nodiscard]] Step serve(GroupId id, Group& group, Queue::iterator at, bool is_blocked,
                           Queue& finished);
  void tell(GroupId id, Queue finished);
  [[nodiscard]] bool try_change(GroupId id, Waiting& waiting, Instant now);
  void serve_read(GroupId id, Waiting& waiting);

  CachingPorts& ports_;
  coherence::Home& home_;
  const NodeId self_;
  MakeFill make_fill_;
  coherence::HomeStore store_;
  std::map<GroupId, Group> groups_;
  size_t count_ = 0;
};

}  // namespace quorate::node
