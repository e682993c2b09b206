// SPDX-License-Identifier: Apache-2.0
// Promises: the votes and acknowledgements that a replica has sent, which must hold even after a
// crash.
//
//   a vote              no other candidate gets it in that term, and a restart remembers it
//   an acknowledgement  the entries are in the log of the next process, unless a later term's
//                       leader had them replaced
//
// Promises are read from the frames that leave a node, so they are exactly those on which its peers
// rely, whatever the node itself believes. A broken promise only does harm if several things go
// wrong together; here it is found at once.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "base/ids.h"
#include "raft/message.h"
#include "raft/node.h"

namespace quorate::sim {

class Promises {
 public:
  // Records a frame that leaves `from`. Returns "" or the promise that it breaks.
  [[nodiscard]] std::string note(NodeId from, NodeId to, std::string_view frame);
  // Called for the first look at a replica of a new process. Returns "" or the promise that it has
  // forgotten.
  [[nodiscard]] std::string check(NodeId id, GroupId group, const raft::Node& raft) const;
  // The replica or its disk was lost, so its promises do not count any more. It will not vote
  // before it has entries of the last term in which it may have voted, and then it only votes for
  // candidates that have them too.
  void forget(NodeId id, GroupId group) { made_.erase({id, group}); }

 private:
  struct Made {
    Term voted_in;
    NodeId candidate;
    Term acked_in;
    Index acked;
  };

  [[nodiscard]] std::string note(NodeId from, GroupId group, const raft::Message& message);

  std::map<std::pair<NodeId, GroupId>, Made> made_;
};

}  // namespace quorate::sim
