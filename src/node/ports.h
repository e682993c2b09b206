// SPDX-License-Identifier: Apache-2.0
// CachingPorts: what Caching needs of its node. NodeCache implements it, and so do tests.
#pragma once

#include <string>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/leadership.h"
#include "coherence/messages.h"
#include "coherence/state.h"
#include "state/proposer.h"

namespace quorate::node {

// A request to the values that live in the memory of a group's leader (coherence/home_request.h).
struct HomeCall {
  GroupId group;
  std::string body;
  bool changes = false;  // else the answer stands behind a coherence::Fill
  Instant deadline;
  NodeId keeper;  // of a read: the node that may keep the answer
  service::Done done;
};

class CachingPorts : public coherence::Leadership {
 public:
  virtual void send(NodeId peer, const coherence::Message& message) = 0;
  // A query that the group's leader answers, behind a coherence::Fill.
  virtual void fetch(const service::Query& query, service::Done done) = 0;
  // A change that the leader makes in its memory, not through the log.
  virtual void change(const service::Query& request, service::Done done) = 0;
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

}  // namespace quorate::node
